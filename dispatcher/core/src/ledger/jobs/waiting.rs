//! What a person can change in a job that waits: its start and its priority.

use crate::ledger::Ledger;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::role::rules::Repeat;
use relais_protocol::jobs::spec::StartTime;
use relais_protocol::jobs::state::JobState;
use relais_protocol::record::{Outcome, Refusal};
use relais_protocol::time::UnixMs;

/// Returns why nobody may change a job, in whatever way.
fn refusal_of_change(job: &Job) -> Option<Refusal> {
    if job.state.is_terminal() {
        return Some(Refusal::JobEnded(job.state.name()));
    }
    match job.role().repeat() {
        Repeat::ByService(name) => Some(Refusal::PartOfService(name.to_owned())),
        Repeat::Retry | Repeat::Continue | Repeat::WithRun(_) => None,
    }
}

impl Ledger {
    /// A job that is queued or running stays as it is, so the record can be repeated.
    pub(in crate::ledger) fn start_now(&mut self, id: JobId) -> Outcome {
        let Some(mut job) = self.take_job(id) else { return self.missing_job(id) };
        let refusal = refusal_of_change(&job).or((job.state == JobState::Blocked).then_some(Refusal::JobBlocked));
        let waits_for_time = matches!(job.state, JobState::Scheduled { .. } | JobState::Retrying { .. });
        if refusal.is_some() || !waits_for_time {
            self.jobs.put_back(job);
            return refusal.map_or(Outcome::Done, Outcome::Refused);
        }

        self.unindex(&job);
        self.queues.count_out(&job);

        // The queue orders its jobs by their start times. With its old one, the job would come after all that arrive until then.
        if matches!(job.state, JobState::Scheduled { .. }) {
            job.spec_mut().options.get_or_insert_default().start = StartTime::At(self.now());
        }
        self.enter_state(job, JobState::Queued);
        Outcome::Done
    }

    pub(in crate::ledger) fn reschedule(&mut self, id: JobId, at: UnixMs) -> Outcome {
        let Some(mut job) = self.take_job(id) else { return self.missing_job(id) };
        let is_running = matches!(job.state, JobState::Running { .. });
        if let Some(refusal) = refusal_of_change(&job).or(is_running.then_some(Refusal::JobStarted)) {
            self.jobs.put_back(job);
            return Outcome::Refused(refusal);
        }

        self.unindex(&job);
        self.queues.count_out(&job);
        job.spec_mut().options.get_or_insert_default().start = StartTime::At(at);
        job.clear_late_at();
        self.set_late_at(job.spec_mut());

        let state = match job.state {
            JobState::Blocked => JobState::Blocked,
            _ if at <= self.now() => JobState::Queued,
            _ if job.attempts.is_empty() => JobState::Scheduled { at },
            _ => JobState::Retrying { at },
        };
        self.enter_state(job, state);
        Outcome::Done
    }

    pub(in crate::ledger) fn set_priority(&mut self, id: JobId, priority: u8) -> Outcome {
        let Some(mut job) = self.take_job(id) else { return self.missing_job(id) };
        let is_running = matches!(job.state, JobState::Running { .. });
        let refusal = refusal_of_change(&job).or(is_running.then_some(Refusal::JobStarted));

        // After the first of two equal records, the job may have started.
        let is_done = job.spec.priority == priority && !job.state.is_terminal();
        if is_done || refusal.is_some() {
            self.jobs.put_back(job);
            return refusal.filter(|_| !is_done).map_or(Outcome::Done, Outcome::Refused);
        }

        self.unindex(&job);
        self.queues.count_out(&job);

        job.spec_mut().priority = priority;
        // A merge keeps the version whose state is newer.
        job.changed = self.stamp();
        job.state_stamp = job.changed;
        self.index_and_store(job);
        Outcome::Done
    }
}
