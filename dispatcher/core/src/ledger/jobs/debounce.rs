//! A job with `debounce` replaces the earlier ones with its key. Together they are one piece of work, so the new job takes over
//! their place in the queue and their failed attempts.
//!
//! An attempt that runs is not stopped, but its job gets no further one. After a split, each side may have such a job. Both then
//! run, unless the next submit replaces them.

use crate::ledger::Ledger;
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::{ErrorKind, Job};
use relais_protocol::jobs::spec::{JobSpec, StartTime};
use relais_protocol::jobs::state::JobState;
use relais_protocol::reason::why;
use relais_protocol::record::Submit;
use std::collections::BTreeSet;

/// The jobs that could still run, if need be by a retry, each after its queue, its share and its key.
#[derive(Debug, Default)]
pub(super) struct Replaceable(BTreeSet<(String, JobId)>);

fn key_of(spec: &JobSpec) -> Option<String> {
    let key = &spec.fields.debounce()?.key;
    let share = spec.fields.share().map_or("", String::as_str);
    Some(format!("{} {} {share}{key}", spec.queue, share.len()))
}

impl Replaceable {
    pub(super) fn add(&mut self, job: &Job) {
        if job.replaced_by.is_none() && job.state != JobState::Succeeded {
            self.0.extend(key_of(&job.spec).map(|key| (key, job.id)));
        }
    }

    pub(super) fn remove(&mut self, job: &Job) {
        if let Some(key) = key_of(&job.spec) {
            self.0.remove(&(key, job.id));
        }
    }

    fn with_key_of(&self, spec: &JobSpec) -> Vec<JobId> {
        let Some(key) = key_of(spec) else { return Vec::new() };
        self.0.range((key.clone(), JobId(0))..=(key, JobId(u128::MAX))).map(|(_, id)| *id).collect()
    }
}

impl Ledger {
    /// Replaces the earlier jobs with the key of an accepted submit, and gives it its start time. Returns the failed attempts that
    /// it takes over. Without them, work that keeps changing could fail for ever without an alert.
    pub(super) fn debounce(&mut self, submit: &mut Submit) -> u16 {
        let Some(mut debounce) = submit.spec.fields.debounce().cloned() else { return 0 };
        let now = self.now();
        let is_one_work = self.entry_has(Feature::WorkByKey);

        let mut failures = 0;
        let mut due_since = None;
        for id in self.jobs.replaceable.with_key_of(&submit.spec) {
            let Some(mut old) = self.take_job(id) else { continue };
            let has_begun = !old.attempts.is_empty() || old.state.is_terminal();
            let is_other_task = self.entry_has(Feature::IsolatedTasks)
                && old.spec.options().requires.task_identity() != submit.spec.options().requires.task_identity();
            if is_other_task || (has_begun && !is_one_work) {
                self.jobs.put_back(old);
                continue;
            }

            old.replaced_by = Some(submit.id);
            if old.state.is_terminal() || matches!(old.state, JobState::Running { .. }) {
                self.jobs.replaceable.remove(&old);
                self.jobs.put(Job { changed: self.stamp(), ..old });
                continue;
            }

            if !has_begun {
                let waited_before = old.spec.fields.debounce().map_or(0, |old| old.waited_ms);
                debounce.waited_ms = debounce.waited_ms.max(waited_before + now.since(old.created_at));
            }
            if old.state == JobState::Queued {
                due_since = due_since.into_iter().chain(old.debounced_until()).min();
            }
            failures = failures.max(old.failures);
            old.cancel = Some(self.cancel_request(why::debounced(submit.id)));
            self.end_cancelled(old);
        }

        let mut wait_ms = debounce.due_at(now).since(now);
        if let Some(since) = due_since.filter(|_| is_one_work) {
            submit.spec.fields.set(field::DueFor(now.since(since)));
            wait_ms = 0;
        }
        submit.spec.options.get_or_insert_default().start = StartTime::After(wait_ms);
        submit.spec.fields.set(field::Debounce(debounce));
        failures
    }

    /// Returns the newer job that has replaced a debounced one, which therefore must not run again.
    pub(super) fn successor_of(&self, job: &Job) -> Option<JobId> {
        job.replaced_by.filter(|_| job.spec.fields.debounce().is_some() && self.entry_has(Feature::WorkByKey))
    }

    /// Returns `state`, or `Cancelled` if the job would wait for another attempt although it was replaced.
    pub(super) fn end_if_replaced(&mut self, job: &mut Job, state: JobState) -> JobState {
        let waits = matches!(state, JobState::Queued | JobState::Retrying { .. });
        let Some(new) = self.successor_of(job).filter(|_| waits) else { return state };

        for id in self.jobs.replaceable.with_key_of(&job.spec) {
            let Some(newest) = self.take_job(id) else { continue };
            if newest.state.is_terminal() || newest.failures >= job.failures {
                self.jobs.put_back(newest);
            } else {
                self.jobs.put(Job { failures: job.failures, changed: self.stamp(), ..newest });
            }
        }

        job.error = Some(self.job_error(ErrorKind::Cancelled, why::cancelled(why::debounced(new))));
        job.cancel = Some(self.cancel_request(why::debounced(new)));
        JobState::Cancelled
    }
}
