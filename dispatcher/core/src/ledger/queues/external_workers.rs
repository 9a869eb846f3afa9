//! Chooses the jobs that an external worker gets when it asks for leases.

use crate::ledger::Ledger;
use relais_protocol::ids::{Fence, Incarnation, JobId, NodeId};
use relais_protocol::jobs::job::ExternalWorker;
use relais_protocol::jobs::lease::LeaseRequest;
use relais_protocol::jobs::spec::{QueueName, Requires};
use relais_protocol::record::Outcome;
use std::sync::Arc;

impl Ledger {
    /// Grants leases for queued jobs that match the request, in scheduling order.
    pub(in crate::ledger) fn grant_leases(&mut self, ask: &LeaseRequest) -> Outcome {
        // First apply the changes that are due at the timestamp of this entry.
        self.process_due();
        self.queues.end_throttling(self.now());
        let mut granted = Vec::new();
        if self.settings().paused {
            return Outcome::Leased(granted);
        }
        self.serve_queues(
            &ask.queues,
            |_, requires| ask.takes(requires),
            |ledger, queue| {
                let lease = (granted.len() < usize::from(ask.max)).then(|| ledger.grant_next_of(queue, ask))?;
                granted.extend(lease);
                Some(lease.is_some())
            },
        );
        Outcome::Leased(granted)
    }

    fn grant_next_of(&mut self, queue: &QueueName, ask: &LeaseRequest) -> Option<(JobId, Fence)> {
        let mut previous = None;
        while let Some((key, requires)) = self.queues.next_class(queue, previous) {
            previous = Some(key);
            if !ask.takes(&requires) {
                continue;
            }
            let Some(job) = self.take_job(key.2) else { continue };
            if self.has_expired(&job) {
                self.jobs.put_back(job);
                return None;
            }
            if self.peer_that_may_start(&job).is_some() {
                self.hold_for_peer(job);
                continue;
            }
            let external_worker = ExternalWorker { worker: ask.worker.clone(), ask: ask.id, lease_ms: ask.lease_ms };
            self.charge_start(&job);
            let fence =
                self.start_attempt(job, NodeId::EXTERNAL_WORKER, Incarnation(0), Some(Box::new(external_worker)));
            return Some((key.2, fence));
        }
        None
    }

    /// Returns the different requirements of the jobs in a queue that wait for an external worker.
    pub fn external_demand(&self, queue: &QueueName) -> impl Iterator<Item = Arc<Requires>> {
        let first = self.queues.next_class(queue, None);
        let classes = std::iter::successors(first, move |(key, _)| self.queues.next_class(queue, Some(*key)));
        classes.map(|(_, requires)| requires).filter(|requires| requires.is_external())
    }

    /// Returns roughly how many jobs a request could lease now, up to `limit`. The result is 0 only if there is none.
    #[must_use]
    pub fn count_leasable(&self, ask: &LeaseRequest, limit: usize) -> usize {
        let limit = if self.settings().paused { 0 } else { limit };
        self.queues.count_startable(&ask.queues, limit, |requires| ask.takes(requires))
    }
}
