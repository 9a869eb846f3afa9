//! Polls the newest jobs of each node during the whole run, and records their terminal states in order.

use crate::cluster::Cluster;
use crate::cluster::http::Http;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::state::StateName;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

/// The time limit for an answer, and the pause between two requests.
const REQUEST_LIMIT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
struct JobLimits {
    end: AtomicBool,
    /// The terminal states of each job, in the order in which they were seen.
    seen: Mutex<BTreeMap<JobId, Vec<StateName>>>,
}

/// Observers, one for each node.
#[derive(Debug)]
pub(crate) struct StateObserver {
    shared: Arc<JobLimits>,
    threads: Vec<JoinHandle<()>>,
}

impl StateObserver {
    /// Starts to watch this number of the newest jobs.
    pub(crate) fn of(cluster: &Cluster, newest: usize) -> Self {
        let shared = Arc::new(JobLimits::default());
        let threads = cluster.nodes.iter().map(|node| {
            let (shared, addr) = (shared.clone(), node.http);
            std::thread::spawn(move || shared.look(addr, newest))
        });
        let threads = threads.collect();
        Self { shared, threads }
    }

    /// Stops the observers, and returns the terminal states of each job.
    pub(crate) fn end(mut self) -> BTreeMap<JobId, Vec<StateName>> {
        self.shared.end.store(true, Ordering::Release);
        for thread in self.threads.drain(..) {
            thread.join().expect("a bystander ends well");
        }
        std::mem::take(&mut self.shared.seen.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Drop for StateObserver {
    fn drop(&mut self) {
        self.shared.end.store(true, Ordering::Release);
    }
}

impl JobLimits {
    fn look(&self, addr: SocketAddr, newest: usize) {
        // It reads the node's own replica, so it works without a dispatcher.
        let question = format!("/v1/jobs?limit={newest}&consistency=local");
        let mut link = Http::new(addr, REQUEST_LIMIT);
        while !self.end.load(Ordering::Acquire) {
            // Nodes can be down or unreachable.
            if let Some(page) = link.send("GET", &question, &[], &[]).ok().filter(|answer| answer.status == 200) {
                self.note(&page.json());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn note(&self, page: &serde_json::Value) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        for row in page["jobs"].as_array().into_iter().flatten() {
            let id = row["id"].as_str().and_then(|text| text.parse().ok());
            let state = row["state"].as_str().and_then(StateName::parse).filter(|state| state.is_terminal());
            let (Some(id), Some(state)) = (id, state) else { continue };
            let states: &mut Vec<StateName> = seen.entry(id).or_default();
            if states.last() != Some(&state) {
                states.push(state);
            }
        }
    }
}
