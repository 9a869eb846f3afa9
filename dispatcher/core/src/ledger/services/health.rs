//! Notes what the node of an instance has seen: that it is healthy, that it has stayed so, and that it is draining.

use super::{LATE_MS, Open};
use crate::ledger::{Event, Ledger};
use relais_protocol::ids::{Fence, JobId};
use relais_protocol::jobs::job::Job;
use relais_protocol::record::{Outcome, Refusal};

/// A failed check begins the time `healthy_for` anew. A deploy has patience for about so many tries.
const TRIES_TO_PROVE: u64 = 3;

impl Ledger {
    pub(in crate::ledger) fn note_healthy(&mut self, id: JobId, fence: Fence) -> Outcome {
        let Some((running, node)) = self.running_job(id, fence) else { return Outcome::Refused(Refusal::StaleFence) };
        let Some(instance) = running.spec.role().instance().cloned() else {
            return Outcome::Refused(Refusal::StaleFence);
        };
        if running.healthy_at().is_some() {
            return Outcome::Done;
        }

        let now = self.now();
        let is_in_deploy = self.deploying(&instance).is_some();
        let check_ms = instance.of.health.as_ref().map_or(0, |health| health.every_ms + health.timeout_ms);
        self.change_instance(id, |job| {
            job.set_healthy_at(now);
            if is_in_deploy && let Some(&healthy_for_ms) = job.spec.fields.healthy_for() {
                job.spec_mut().set_late_at(now.plus(LATE_MS + TRIES_TO_PROVE * (healthy_for_ms + check_ms)));
            }
        });

        if instance.past.healthy_on != Some(node) {
            self.events.push(Event::ServiceMoved { service: instance.service, job: id, node });
        }
        Outcome::Done
    }

    pub(in crate::ledger) fn note_proven(&mut self, id: JobId, fence: Fence) -> Outcome {
        let outcome = self.note_healthy(id, fence);
        if outcome == Outcome::Done && self.running_job(id, fence).is_some_and(|(job, _)| !job.is_proven()) {
            self.change_instance(id, Job::set_proven);
        }
        outcome
    }

    /// Without room for both, the instance keeps its place. A deploy would otherwise fail because its new instance finds no node.
    pub(in crate::ledger) fn note_draining(&mut self, id: JobId, fence: Fence) -> Outcome {
        let running = self.running_job(id, fence).and_then(|(job, _)| Some((Open::of(job)?, job.clone())));
        let Some((open, job)) = running else { return Outcome::Refused(Refusal::StaleFence) };
        let Some((row, service)) = self.service(&open.instance.service) else { return Outcome::Done };

        let mut replacement = Open { requires: row.schedule.job.options().requires.clone(), ..open.clone() };
        replacement.instance.of = service.clone();
        if open.is_stopping && !open.is_draining && self.node_for(&replacement).is_some() {
            self.services.note_end(&job);
            self.change_instance(id, Job::set_draining);
        }
        Outcome::Done
    }

    /// Notes progress of an instance. It can't become late any more, unless `change` sets a new time for that.
    fn change_instance(&mut self, id: JobId, change: impl FnOnce(&mut Job)) {
        let Some(mut job) = self.take_job(id) else { return };
        self.alerts.remove_job(&job);

        job.clear_late_at();
        change(&mut job);
        job.changed = self.stamp();

        self.alerts.add_job(&job);
        self.services.add(&job);
        self.jobs.put(job);
    }
}
