//! Clients that submit at a steady rate during a fault. Like good clients, they send the same job with the same key to
//! the next node until it is acknowledged, or done. They avoid the node that is hit.

use crate::Failed;
use crate::cluster::{Cluster, until};
use crate::ids::ids_in;
use crate::record::Record;
use crate::workloads::job;
use relais_test_support::http::{Http, request};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::time::Instant;

/// The number of clients that wait for the acknowledgement, and of those that wait for the completion.
pub const CLIENTS: usize = 8;
/// The time between two submits of a client.
const SUBMIT_INTERVAL: Duration = Duration::from_millis(20);
/// The delay before the client tries the next node.
const RETRY_DELAY: Duration = Duration::from_millis(5);
const REQUEST_LIMIT: Duration = Duration::from_secs(5);
const SETTLE_LIMIT: Duration = Duration::from_secs(30);
const NO_NODE: usize = usize::MAX;

/// The event that a client waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// The acknowledgement of the job.
    Acknowledged,
    /// The completion of the job.
    Done,
}

/// A submit that reached its client's goal.
#[derive(Clone, Copy, Debug)]
pub struct Sent {
    client: usize,
    goal: Goal,
    /// The time of the first attempt.
    pub at: Instant,
    /// The time of the acknowledgement or completion.
    pub answered: Instant,
    id: u128,
}

#[derive(Debug)]
struct Shared {
    nodes: Vec<SocketAddr>,
    avoided: AtomicUsize,
    stop: AtomicBool,
    sent: Mutex<Vec<Sent>>,
}

/// Running clients. They stop when the value is dropped or finished.
#[derive(Debug)]
pub struct Load {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

struct Client {
    number: usize,
    goal: Goal,
    node: usize,
    connection: Option<Http>,
    shared: Arc<Shared>,
}

impl Load {
    #[must_use]
    pub fn start(cluster: &Cluster) -> Self {
        let shared = Arc::new(Shared {
            nodes: cluster.voters().iter().map(|node| node.http).collect(),
            avoided: AtomicUsize::new(NO_NODE),
            stop: AtomicBool::new(false),
            sent: Mutex::default(),
        });
        let goal = |number| if number < CLIENTS { Goal::Acknowledged } else { Goal::Done };
        let client =
            |number| Client { number, goal: goal(number), node: number, connection: None, shared: shared.clone() };
        let threads = (0..2 * CLIENTS).map(client).map(|client| std::thread::spawn(move || client.run())).collect();
        Self { shared, threads }
    }

    /// Keeps all clients away from a node, and waits until another node has answered each of them.
    ///
    /// # Errors
    /// When that takes too long.
    pub fn avoid(&self, node: usize) -> Result<(), Failed> {
        self.shared.avoided.store(node, Ordering::Release);
        let since = Instant::now();
        until("clients to be served by the other nodes", SETTLE_LIMIT, || {
            let sent = self.shared.sent();
            let served = |client| sent.iter().any(|sent| sent.client == client && sent.at > since);
            (0..2 * CLIENTS).all(served).then_some(())
        })
    }

    /// Lets the clients use all nodes again.
    pub fn use_all_nodes(&self) {
        self.shared.avoided.store(NO_NODE, Ordering::Release);
    }

    /// Returns the submits after `at` that have reached the goal.
    #[must_use]
    pub fn sent_after(&self, at: Instant, goal: Goal) -> Vec<Sent> {
        self.shared.sent().iter().copied().filter(|sent| sent.at > at && sent.goal == goal).collect()
    }

    /// Returns the times since `at` at which submits reached the goal, in order.
    #[must_use]
    pub fn answers_from(&self, at: Instant, goal: Goal) -> Vec<Instant> {
        let sent = self.shared.sent();
        let wished = sent.iter().filter(|sent| sent.goal == goal);
        let mut answered: Vec<Instant> = wished.map(|sent| sent.answered).filter(|answered| *answered >= at).collect();
        answered.sort_unstable();
        answered
    }

    /// Stops each client after the acknowledgement of its last job, and adds all jobs to the record.
    ///
    /// # Errors
    /// When a client did not end well.
    pub fn finish(mut self, record: &Record) -> Result<(), Failed> {
        self.shared.stop.store(true, Ordering::Release);
        for thread in self.threads.drain(..) {
            thread.join().map_err(|_| Failed::Answer("a client panicked".to_owned()))?;
        }
        record.note(self.shared.sent().iter().map(|sent| sent.id));
        Ok(())
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Release);
    }
}

impl Shared {
    fn sent(&self) -> MutexGuard<'_, Vec<Sent>> {
        self.sent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Client {
    fn run(mut self) {
        for count in 0u64.. {
            if self.shared.stop.load(Ordering::Acquire) {
                return;
            }
            let headers = format!("Content-Type: application/json\r\nIdempotency-Key: {}-{count}\r\n", self.number);
            let target = if self.goal == Goal::Done { "/v1/jobs?wait=4s" } else { "/v1/jobs" };
            let whole = request("POST", target, &headers, job().as_bytes());
            let at = Instant::now();
            let id = self.until_answered(&whole);
            let answered = Instant::now();
            self.shared.sent().push(Sent { client: self.number, goal: self.goal, at, answered, id });
            std::thread::sleep(SUBMIT_INTERVAL.saturating_sub(answered - at));
        }
    }

    /// Repeats a submit until a node answers. Without the answer, the cluster could have a job that the record does not
    /// know.
    fn until_answered(&mut self, whole: &[u8]) -> u128 {
        loop {
            if let Some(id) = self.attempt(whole) {
                return id;
            }
            self.connection = None;
            self.node += 1;
            std::thread::sleep(RETRY_DELAY);
        }
    }

    fn attempt(&mut self, whole: &[u8]) -> Option<u128> {
        let nodes = &self.shared.nodes;
        if self.node % nodes.len() == self.shared.avoided.load(Ordering::Acquire) {
            self.node += 1;
            self.connection = None;
        }
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Http::open(nodes[self.node % nodes.len()], REQUEST_LIMIT).ok()?,
        };
        let answer = connection.send_built(whole).ok().filter(|answer| matches!(answer.status, 200 | 201))?;
        self.connection = Some(connection);
        let come_true = self.goal == Goal::Acknowledged || answer.json()["state"] == "succeeded";
        ids_in(&answer.body).next().filter(|_| come_true)
    }
}
