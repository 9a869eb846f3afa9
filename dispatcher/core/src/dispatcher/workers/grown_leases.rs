//! Lets the lease of an attempt grow with its age, so that a short outage of the network does not kill hours of work.
//!
//! A longer lease is first committed to the ledger, and then granted with each heartbeat. A silent node goes offline after its own
//! lease, and loses its young attempts. Each old attempt is given up when its own lease has expired.

use super::{DispatcherCore, Worker};
use crate::ledger::Ledger;
use relais_protocol::feature::Feature;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::record::{GrownLease, Record};
use relais_protocol::spec::OnDisconnect;
use relais_protocol::time::Mono;

/// A lease grows by at least this part of itself, because each step writes the row of its job.
const STEP_DIVISOR: u64 = 8;

/// The point at which this dispatcher has taken up the growth of a lease. The stored start of the attempt is not used, because a wall clock
/// that jumps would make a young attempt look old.
#[derive(Clone, Copy)]
pub(super) struct Growth {
    since: Mono,
    from_ms: u64,
}

impl Worker {
    fn end_of(&self, lease: &GrownLease) -> Mono {
        self.lease_until.max(self.heard_at.plus(lease.ms))
    }
}

impl DispatcherCore {
    /// Returns the stored leases of a node's attempts. Like the lease of the node, they count from the last proof of a majority.
    pub(super) fn grown_leases_to_grant(&self, now: Mono, ledger: &Ledger, node: NodeId) -> Vec<GrownLease> {
        let shortened = |lease: GrownLease| GrownLease { ms: self.proof.lease_ms(now, lease.ms), ..lease };
        ledger.grown_leases_on(node).map(shortened).collect()
    }

    /// Proposes longer leases for those attempts of a node that have aged by another step.
    pub(super) fn grow_leases(&mut self, now: Mono, ledger: &Ledger, node: NodeId) {
        let Some(worker) = self.workers.workers.get_mut(&node) else { return };
        worker.growing.retain(|(job, fence), _| ledger.running_job(*job, *fence).is_some());

        let max_ms = ledger.settings().max_lease_ms;
        let mut grown = Vec::new();
        for (job, fence) in ledger.running_on(node).filter(|(job, fence)| may_grow(ledger, *job, *fence)) {
            let stored_ms = ledger.grown_lease_ms(job).unwrap_or(0);
            let growth = *worker.growing.entry((job, fence)).or_insert(Growth { since: now, from_ms: stored_ms });
            let earned_ms = growth.from_ms + now.since(growth.since) * self.config.lease_percent_of_age / 100;

            let current_ms = stored_ms.max(self.config.lease_ms);
            let next_step_ms = max_ms.min(current_ms + current_ms / STEP_DIVISOR);
            if current_ms < max_ms && earned_ms >= next_step_ms {
                grown.push(GrownLease { job, fence, ms: earned_ms.min(max_ms) });
            }
        }

        // A dispatcher of an earlier version would not wait for these leases.
        if !grown.is_empty() && Feature::GrownLeases.is_in(ledger.rules()) {
            self.batches.add_own(vec![Record::LeasesGrown(grown)]);
        }
    }

    /// Gives up those attempts of an offline node whose leases have expired.
    pub(super) fn expire_grown_leases(&mut self, now: Mono, ledger: &Ledger, node: NodeId) {
        if self.next_expiry_at(ledger, node).is_none_or(|at| now < at) {
            return;
        }

        let lost_after_ms = self.lost_after_ms();
        let lease_ms = self.config.lease_ms;
        let worker = self.workers.workers.entry(node).or_insert_with(|| Worker::leased(now, lease_ms));
        let expired: Vec<(JobId, Fence)> = ledger
            .grown_leases_on(node)
            .filter(|lease| now >= worker.end_of(lease).plus(lost_after_ms))
            .map(|lease| (lease.job, lease.fence))
            .collect();
        if expired.is_empty() {
            return;
        }

        // If the record fails, it is due again after `lost_after_ms`.
        worker.lease_until = now;
        worker.expiring.clone_from(&expired);
        self.batches.add_own(vec![Record::LeasesExpired(expired)]);
    }

    /// Returns when the next attempt of an offline node is given up.
    pub(super) fn next_expiry_at(&self, ledger: &Ledger, node: NodeId) -> Option<Mono> {
        let shortest = ledger.grown_leases_on(node).min_by_key(|lease| lease.ms)?;
        // A merge can bring a node that this dispatcher has never heard. Its wait must begin at once.
        let Some(worker) = self.workers.workers.get(&node) else { return Some(Mono(0)) };
        Some(worker.end_of(&shortest).plus(self.lost_after_ms()))
    }
}

/// The instance of a service must move quickly, however old it is. A job that goes on while it is cut off needs no lease.
fn may_grow(ledger: &Ledger, job: JobId, fence: Fence) -> bool {
    let Some((job, _)) = ledger.running_job(job, fence) else { return false };
    job.role().instance().is_none() && job.spec.options().on_disconnect == OnDisconnect::Stop
}
