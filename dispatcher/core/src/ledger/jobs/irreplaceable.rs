//! Attempts that outlive their lease, because nothing could start in their place.
//!
//! Such a job stays `running` until its node returns, so that no retry or rollback starts while it may still be working. An external
//! worker's death is never proven, so its attempt is given up anyway, and its [late result](super::late_results) replaces the failure.

use crate::ledger::Ledger;
use relais_protocol::feature::Feature;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::OnDisconnect;
use relais_protocol::nodes::node::NODE_LABEL;
use relais_protocol::schedules::schedule::{Overlap, ScheduleName};

/// A node enforces timeouts even while it is cut off. This covers the time to prepare the command and to kill it, in ms.
const TIMEOUT_MARGIN_MS: u64 = 120_000;

impl Ledger {
    /// Decides whether the attempt that is about to start [keeps running](Job::keeps_running) without a lease.
    pub(super) fn is_irreplaceable(&self, job: &Job) -> bool {
        let options = job.spec.options();
        let is_candidate = match options.requires.node {
            // These groups finish without the member of an offline node.
            Some(_) => {
                job.role().step().is_none()
                    && job.role().scheduled().is_none()
                    && job.spec.fields.needs_every_node().is_none()
            }
            None => job.runs_at_most_once() || self.is_bound_by_label(job),
        };
        if !is_candidate
            || !self.entry_has(Feature::UndisturbedAttempts)
            || !job.role().takes_slot()
            || options.on_disconnect == OnDisconnect::Continue
            || self.holds_a_lock(job)
        {
            return false;
        }

        let loss_ends_job = job.runs_at_most_once();
        let excludes_others = |job: &Job| self.excludes_other_work(job, loss_ends_job);
        !excludes_others(job) && !self.creators_of(job).any(|creator| excludes_others(&creator))
    }

    /// Returns whether `node` is the only one with the labels that an instance requires. Another node may get them at any time, so
    /// this alone doesn't let the instance outlive its lease.
    pub(super) fn is_immovable_instance(&self, job: &Job, node: NodeId) -> bool {
        let requires = &job.spec.options().requires;
        job.role().instance().is_some()
            && self.entry_has(Feature::UndisturbedAttempts)
            && !requires.labels.is_empty()
            && !self.nodes.has_other_match(node, requires)
    }

    fn is_bound_by_label(&self, job: &Job) -> bool {
        let requires = &job.spec.options().requires;
        let Some(name) = requires.labels.get(NODE_LABEL).filter(|_| !requires.is_external()) else { return false };
        // An operator can give several nodes the same value.
        self.nodes().filter(|row| row.label(NODE_LABEL) == Some(name)).count() == 1
    }

    /// Returns whether the job holds a pool's units, or the only place in its queue. Both serve as locks.
    fn holds_a_lock(&self, job: &Job) -> bool {
        let limits = self.queue_config(&job.spec.queue).limits();
        let uses_pool = job.spec.options().requires.resources().any(|(name, _)| self.nodes.is_pool(name));
        limits.concurrency == Some(1) || limits.per_share.concurrency == Some(1) || uses_pool
    }

    /// Returns whether other work is kept from running at the same time as this job or run, and could begin once it is given up.
    fn excludes_other_work(&self, job: &Job, loss_ends_job: bool) -> bool {
        let options = job.spec.options();
        let schedule = job.role().scheduled().and_then(|run| self.schedule(&ScheduleName::parse(&run.schedule).ok()?));
        let by_overlap = match schedule.map_or(Overlap::Allow, |(row, _)| row.schedule.overlap) {
            Overlap::Allow => false,
            Overlap::Forbid | Overlap::Queue => loss_ends_job,
            Overlap::Replace => true,
        };
        by_overlap || options.concurrency.is_some() || (options.unique.is_some() && loss_ends_job)
    }

    /// Returns whether a running job must stay on its silent node.
    pub(super) fn waits_for_its_node(&self, job: &Job, node: NodeId) -> bool {
        let has_surely_ended = |timeout_ms: u64| {
            let limit_ms = timeout_ms + job.spec.fields.grace().copied().unwrap_or(0) + TIMEOUT_MARGIN_MS;
            self.node(node).is_some_and(|row| row.is_unreachable() && self.now().since(row.since) > limit_ms)
        };
        job.keeps_running()
            && job.cancel.is_none()
            && job.role().instance().is_none()
            && !job.spec.options().timeout_ms.is_some_and(has_surely_ended)
    }

    /// Returns whether an external attempt that was given up may continue, because its result would still count.
    #[must_use]
    pub fn awaits_late_result(&self, id: JobId, fence: Fence) -> bool {
        self.job(id).is_some_and(|job| job.keeps_running() && job.cancel.is_none() && self.lacks_result_of(&job, fence))
    }
}
