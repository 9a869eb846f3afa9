//! Clients that submit jobs at a steady rate, each job with its own idempotency key, and remember every answer.
//!
//! After a 503, a broken connection or a time-out, a client sends the same job with the same key to the next node,
//! until one acknowledges it. It avoids the nodes that the test is about to hit. [`LoadReport`] compares the answers
//! with the record.

pub mod batches;
mod report;

use crate::cluster::Cluster;
use crate::cluster::http::Http;
pub use report::{Gap, LoadReport, Outage};
use serde_json::Value;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::time::Instant;

/// The submitted jobs, the number of clients, and their rate.
#[derive(Clone)]
pub struct Plan {
    /// The number of clients.
    pub clients: usize,
    /// The submits of each client per second.
    pub per_second: f64,
    /// The prefix of each key, so that plans don't share keys.
    pub prefix: &'static str,
    /// The job spec, without a key.
    pub spec: Value,
}

/// A job that a client submitted.
#[derive(Clone, Debug)]
pub struct SentJob {
    /// Its key.
    pub key: String,
    /// When it was first sent.
    pub at: Instant,
    /// The time, the job's id and the number of the node of its acknowledgement.
    pub acked: Option<(Instant, String, usize)>,
    /// How often it was sent.
    pub tries: u32,
    /// The errors before the acknowledgement.
    pub troubles: Vec<String>,
}

/// Running clients.
pub struct LoadGenerator {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    nodes: Vec<SocketAddr>,
    /// The value of the header `Authorization`, if the cluster has tokens.
    authorization: Option<String>,
    stop: AtomicBool,
    /// True if the load was dropped without reading its result.
    abandoned: AtomicBool,
    /// One bit for each avoided node.
    avoided: AtomicU64,
    sent: Mutex<Vec<SentJob>>,
}

impl LoadGenerator {
    /// Starts the clients of all `plans` against all nodes of a cluster.
    #[must_use]
    pub fn start(cluster: &Cluster, plans: &[Plan]) -> Self {
        let nodes = cluster.nodes.iter().map(|node| node.http).collect();
        let shared = Arc::new(Shared {
            nodes,
            authorization: cluster.nodes[0].token.as_ref().map(|token| format!("Bearer {token}")),
            stop: AtomicBool::new(false),
            abandoned: AtomicBool::new(false),
            avoided: AtomicU64::new(0),
            sent: Mutex::default(),
        });
        let mut threads = Vec::new();
        for plan in plans {
            for number in 0..plan.clients {
                let client = Client::new(shared.clone(), plan.clone(), number);
                threads.push(std::thread::spawn(move || client.run()));
            }
        }
        Self { shared, threads }
    }

    /// Stops sending to this node.
    pub fn avoid(&self, number: usize) {
        self.avoid_all(&[number]);
    }

    /// Stops sending to these nodes, and sends to all others again. At least one node must be left.
    pub fn avoid_all(&self, numbers: &[usize]) {
        let bits = numbers.iter().fold(0, |bits, number| bits | 1 << number);
        self.shared.avoided.store(bits, Ordering::Release);
    }

    /// Sends to all nodes again.
    pub fn use_all_nodes(&self) {
        self.avoid_all(&[]);
    }

    /// Returns the number of acknowledged jobs.
    #[must_use]
    pub fn acknowledged(&self) -> usize {
        let sent = self.shared.sent.lock().unwrap_or_else(PoisonError::into_inner);
        sent.iter().filter(|sent| sent.acked.is_some()).count()
    }

    /// Returns the time of the first acknowledgement of a job that was first sent after `at`.
    #[must_use]
    pub fn first_acknowledged_of_those_sent_after(&self, at: Instant) -> Option<Instant> {
        let sent = self.shared.sent.lock().unwrap_or_else(PoisonError::into_inner);
        // The newest jobs are at the end.
        let late = sent.iter().rev().take(20_000).filter(|sent| sent.at > at);
        late.filter_map(|sent| sent.acked.as_ref().map(|(when, ..)| *when)).min()
    }

    /// Stops the clients once their last jobs are acknowledged or given up, and returns all jobs.
    ///
    /// # Panics
    /// When a client panicked.
    #[must_use]
    pub fn finish(mut self) -> Vec<SentJob> {
        self.shared.stop.store(true, Ordering::Release);
        for thread in self.threads.drain(..) {
            thread.join().expect("a client of the load ends well");
        }
        std::mem::take(&mut self.shared.sent.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Drop for LoadGenerator {
    fn drop(&mut self) {
        self.shared.abandoned.store(true, Ordering::Release);
        self.shared.stop.store(true, Ordering::Release);
    }
}

/// The time limit for one answer. A node holds a submit for up to 3 s while there is no dispatcher.
const ANSWER_LIMIT: Duration = Duration::from_secs(4);
/// The time after which a client gives up on a job.
const JOB_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause before the next try.
const RETRY_DELAY: Duration = Duration::from_millis(5);

struct Client {
    shared: Arc<Shared>,
    plan: Plan,
    number: usize,
    /// A connection to each node.
    links: Vec<Http>,
    next_node: usize,
}

impl Client {
    fn new(shared: Arc<Shared>, plan: Plan, number: usize) -> Self {
        let links = shared.nodes.iter().map(|addr| Http::new(*addr, ANSWER_LIMIT)).collect();
        Self { shared, plan, number, links, next_node: number }
    }

    /// Submits jobs at a steady rate until the load stops.
    fn run(mut self) {
        let period = Duration::from_secs_f64(1.0 / self.plan.per_second);
        // The clients of a plan are spread over the period.
        let mut due = Instant::now() + period.mul_f64(self.number as f64 / self.plan.clients as f64);
        let body = self.plan.spec.to_string();
        for count in 0.. {
            let now = Instant::now();
            if self.shared.stop.load(Ordering::Acquire) {
                return;
            }
            if due > now {
                std::thread::sleep(due - now);
            }
            // Submits that an outage delayed are not made up for in a burst.
            due = (due + period).max(now);
            let key = format!("{}-{}-{count}", self.plan.prefix, self.number);
            let sent = self.submit(key, body.as_bytes());
            self.shared.sent.lock().unwrap_or_else(PoisonError::into_inner).push(sent);
        }
    }

    /// Sends a job until it is acknowledged.
    fn submit(&mut self, key: String, body: &[u8]) -> SentJob {
        let mut sent = SentJob { key, at: Instant::now(), acked: None, tries: 0, troubles: Vec::new() };
        let shared = self.shared.clone();
        let mut headers = vec![
            ("Content-Type", "application/json"),
            ("Idempotency-Key", sent.key.as_str()),
            ("Prefer", "return=minimal"),
        ];
        headers.extend(shared.authorization.as_deref().map(|value| ("Authorization", value)));

        while sent.at.elapsed() < JOB_TIMEOUT && !self.shared.abandoned.load(Ordering::Acquire) {
            sent.tries += 1;
            let node = self.pick();
            match self.links[node].send("POST", "/v1/jobs", &headers, body) {
                Ok(answer) if matches!(answer.status, 200 | 201) => {
                    let id = answer.json()["id"].as_str().unwrap_or_default().to_owned();
                    sent.acked = Some((Instant::now(), id, node));
                    return sent;
                }
                Ok(answer) => sent.troubles.push(format!("node {node}: {} {}", answer.status, answer.text())),
                Err(error) => sent.troubles.push(format!("node {node}: {error}")),
            }
            std::thread::sleep(RETRY_DELAY);
        }
        sent
    }

    /// Returns the next node that is not avoided.
    fn pick(&mut self) -> usize {
        let avoided = self.shared.avoided.load(Ordering::Acquire);
        loop {
            self.next_node = (self.next_node + 1) % self.links.len();
            if avoided & 1 << self.next_node == 0 {
                return self.next_node;
            }
        }
    }
}
