//! What the queue of a service limits: the slots that all its services take together, and the user of their instances.

use super::Open;
use crate::ledger::Ledger;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::spec::{QueueName, Requires};
use relais_protocol::queues::confinement::named_user;
use relais_protocol::reason::why;

/// An instance takes no slot by default. It counts as one here, or a queue could run any number of them.
pub(super) fn counted_slots(requires: &Requires) -> u64 {
    u64::from(requires.slots.max(1))
}

impl Ledger {
    fn running_instances(&self, queue: &QueueName) -> impl Iterator<Item = &Open> {
        self.services.all().filter(move |open| open.node.is_some() && open.queue == *queue)
    }

    /// Returns the queue's `service_slots` if they leave no room for one more instance with these requirements.
    pub(super) fn reached_service_slots(&self, queue: &QueueName, requires: &Requires) -> Option<u64> {
        let limit = self.service_slots(queue)?;
        let used: u64 = self.running_instances(queue).map(|open| counted_slots(&open.requires)).sum();
        (used + counted_slots(requires) > limit).then_some(limit)
    }

    /// Returns whether a running instance must stop, after a lower limit or a merge. The oldest ones stay.
    pub(super) fn exceeds_service_slots(&self, open: &Open) -> bool {
        let Some(limit) = self.service_slots(&open.queue) else { return false };
        let up_to_it = self.running_instances(&open.queue).filter(|other| !other.is_stopping && other.job <= open.job);
        up_to_it.map(|other| counted_slots(&other.requires)).sum::<u64>() > limit
    }

    /// Returns the running instances, each with the user that it would get on its node now.
    pub(in crate::ledger) fn users_of_instances(&self) -> Vec<(JobId, Option<String>)> {
        let running = self.services.all().filter(|open| open.node.is_some() && !open.is_stopping);
        running.map(|open| (open.job, self.user_of_instance(open.job))).collect()
    }

    /// Returns `None` for the user of the node, and for an instance that names a forbidden user.
    fn user_of_instance(&self, id: JobId) -> Option<String> {
        let job = self.job(id)?;
        let rule = self.users_of_queue(&job.spec.queue);
        if let Some(named) = named_user(&job.spec.kind, &job.spec.payload) {
            return rule.allows(&named).then_some(named);
        }

        let listed = self.node(job.attempts.last()?.node)?.job_users();
        rule.default_among(listed.into_iter().flatten()).map(str::to_owned)
    }

    /// An instance does not end by itself, so it would keep the user of another team for ever.
    pub(in crate::ledger) fn stop_instances_of_wrong_users(&mut self, before: Vec<(JobId, Option<String>)>) {
        for (job, user) in before {
            if self.user_of_instance(job) != user {
                self.cancel(job, why::users_changed());
            }
        }
    }
}
