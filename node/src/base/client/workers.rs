//! The external workers that have asked this node for jobs while it was the dispatcher. A waiting request is repeated every few
//! seconds, so a new dispatcher soon knows all workers that have room.

use crate::base::client::DispatcherClient;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::lease::{LeaseRequest, WORKER_GONE_MS, WorkerGroup};
use relais_protocol::time::Mono;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The most groups that are kept, and the most workers in each. Those that have asked last stay.
const GROUPS_MAX: usize = 200;
const WORKERS_MAX: usize = 2_000;

/// Each different request, the latest first, with the workers that have sent it, and when.
#[derive(Default)]
pub(super) struct SeenWorkers(VecDeque<(LeaseRequest, BTreeMap<String, Mono>)>);

impl DispatcherClient {
    pub(super) fn note_worker(&self, ask: &LeaseRequest) {
        let (SeenWorkers(groups), now) = (&mut *self.workers.lock(), self.node.clock.mono());
        let is_same = |known: &LeaseRequest| {
            (&known.queues, &known.kinds, &known.labels) == (&ask.queues, &ask.kinds, &ask.labels)
        };
        let known = groups.iter().position(|(known, _)| is_same(known)).and_then(|at| groups.remove(at));
        let (ask_of_group, mut workers) = known.unwrap_or_else(|| (ask.clone(), BTreeMap::new()));
        workers.insert(ask.worker.clone(), now);
        if workers.len() > WORKERS_MAX {
            let oldest = workers.iter().min_by_key(|(_, at)| **at).map(|(name, _)| name.clone());
            oldest.map(|name| workers.remove(&name));
        }
        groups.push_front((ask_of_group, workers));
        groups.truncate(GROUPS_MAX);
    }

    /// Returns the workers that have asked lately, or that run a job.
    pub(crate) fn live_workers(&self) -> Vec<WorkerGroup> {
        let busy: BTreeSet<String> = {
            let ledger = self.node.ledger.read();
            let running = ledger.running_on(NodeId::EXTERNAL_WORKER);
            running.filter_map(|(job, fence)| Some(ledger.external_worker(job, fence)?.0.worker.clone())).collect()
        };
        let now = self.node.clock.mono();
        let group = |(ask, workers): &(LeaseRequest, BTreeMap<String, Mono>)| {
            let ages = workers.iter().map(|(name, at)| (name.clone(), now.since(*at)));
            let workers: Vec<_> = ages.filter(|(name, age)| *age < WORKER_GONE_MS || busy.contains(name)).collect();
            (!workers.is_empty()).then(|| WorkerGroup { ask: ask.clone(), workers })
        };
        self.workers.lock().0.iter().filter_map(group).collect()
    }
}
