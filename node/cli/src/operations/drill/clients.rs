//! The clients of a drill. Each submits one small job after another, and retries it at the next node until one
//! acknowledges it.

use crate::shared::args::TOOL_LABEL;
use crate::shared::failure::Failure;
use crate::shared::peers::Peers;
use relais_client::{Client, Request, types};
use serde_json::json;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::{Instant, sleep, timeout};

/// The delay between two jobs of a client.
const SUBMIT_DELAY: Duration = Duration::from_millis(5);
/// The queue of the jobs.
pub(super) const QUEUE: &str = "relais-drill";
/// The delay after a failed attempt.
const RETRY_DELAY: Duration = Duration::from_millis(10);
/// The timeout of an attempt. While there is no dispatcher, a node holds a submit for up to 3 s.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);
/// The time that the last job of each client has at the end.
const FINISH_TIMEOUT: Duration = Duration::from_secs(30);

/// The observations of all clients.
#[derive(Default)]
pub(super) struct Observations {
    /// The value of the label `drill` of all their jobs.
    pub(super) label: String,
    /// The number of submitted jobs, each with a key of its own.
    pub(super) submitted: u64,
    /// For each acknowledged key, the job id and the time.
    pub(super) acknowledged: BTreeMap<String, (String, Instant)>,
    /// The number of attempts that failed and were repeated.
    pub(super) failed_attempts: u64,
    /// Permanent errors. They mean that the drill itself is at fault, not the cluster.
    pub(super) refused: Vec<String>,
    /// The number of keys that got two different job ids.
    pub(super) conflicting_ids: u64,
}

/// Running clients.
pub(super) struct LoadClients {
    local: LocalSet,
    tasks: Vec<JoinHandle<()>>,
    stop: Rc<Cell<bool>>,
    observations: Rc<RefCell<Observations>>,
}

impl LoadClients {
    /// Starts `count` clients that submit to the nodes in turn.
    pub(super) fn start(peers: &Peers, count: u16) -> Result<Self, Failure> {
        let label = format!("{:x}", relais_host::entropy::random_u64());
        let (local, stop) = (LocalSet::new(), Rc::new(Cell::new(false)));
        let observations = Rc::new(RefCell::new(Observations { label: label.clone(), ..Observations::default() }));
        let mut tasks = Vec::new();
        for number in 0..count {
            let nodes: Result<Vec<Client>, Failure> =
                peers.addresses().iter().map(|node| peers.client(vec![node.clone()], Duration::ZERO)).collect();
            let client = LoadClient {
                nodes: nodes?,
                label: label.clone(),
                number,
                stop: stop.clone(),
                observations: observations.clone(),
            };
            tasks.push(local.spawn_local(client.run()));
        }
        Ok(Self { local, tasks, stop, observations })
    }

    /// Runs `work` while the clients submit jobs.
    pub(super) async fn run_during<T>(&self, work: impl Future<Output = T>) -> T {
        self.local.run_until(work).await
    }

    /// Stops the clients after their current jobs, and returns their observations.
    pub(super) async fn finish(self) -> Observations {
        self.stop.set(true);
        let all = self.local.run_until(async {
            for task in self.tasks {
                // A client that does not finish leaves a key without an acknowledgement.
                let _ = task.await;
            }
        });
        let _ = timeout(FINISH_TIMEOUT, all).await;
        self.observations.take()
    }
}

struct LoadClient {
    /// A client of each node.
    nodes: Vec<Client>,
    label: String,
    number: u16,
    stop: Rc<Cell<bool>>,
    observations: Rc<RefCell<Observations>>,
}

impl LoadClient {
    async fn run(self) {
        let mut node = usize::from(self.number);
        for count in 0u64.. {
            if self.stop.get() {
                return;
            }
            let key = format!("drill-{}-{}-{count}", self.label, self.number);
            self.observations.borrow_mut().submitted += 1;
            node = self.submit(&key, node + 1).await;
            sleep(SUBMIT_DELAY).await;
        }
    }

    /// Submits a job to one node after another, beginning with `first`, until one acknowledges it. Returns that node.
    async fn submit(&self, key: &str, first: usize) -> usize {
        let labels = json!({ TOOL_LABEL: "drill", "drill": self.label });
        let body = json!({ "kind": "noop", "payload": {}, "queue": QUEUE, "labels": labels }).to_string();
        let request = Request::post("/v1/jobs", body).idempotency_key(key);
        for node in first.. {
            match timeout(ATTEMPT_TIMEOUT, self.nodes[node % self.nodes.len()].send(&request)).await {
                Ok(Ok(response)) => {
                    match response.json::<types::Job>() {
                        Ok(job) => self.record_acknowledgement(key, job.id),
                        Err(failure) => self.observations.borrow_mut().refused.push(failure.to_string()),
                    }
                    return node;
                }
                Ok(Err(relais_client::Error::Refused(problem))) if problem.status < 500 && problem.status != 429 => {
                    self.observations.borrow_mut().refused.push(crate::shared::failure::one_line(&problem.to_string()));
                    return node;
                }
                _ => {
                    self.observations.borrow_mut().failed_attempts += 1;
                    sleep(RETRY_DELAY).await;
                }
            }
        }
        first
    }

    fn record_acknowledgement(&self, key: &str, id: String) {
        let mut observations = self.observations.borrow_mut();
        let now = Instant::now();
        let previous = observations.acknowledged.insert(key.to_owned(), (id.clone(), now));
        if previous.is_some_and(|(other, _)| other != id) {
            observations.conflicting_ids += 1;
        }
    }
}
