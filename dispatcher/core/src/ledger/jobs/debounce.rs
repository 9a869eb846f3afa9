//! A job with `debounce` replaces the earlier one with its key, unless that has begun.
//!
//! After a split, each side may have such a job. Both then run, unless the next submit replaces them.

use crate::ledger::Ledger;
use relais_protocol::fields::field;
use relais_protocol::ids::JobId;
use relais_protocol::job::{Cancel, Job};
use relais_protocol::record::Submit;
use relais_protocol::spec::{JobSpec, StartTime};
use std::collections::BTreeSet;

/// The jobs that can still be replaced, each after its queue, its share and its key.
#[derive(Debug, Default)]
pub(super) struct Replaceable(BTreeSet<(String, JobId)>);

fn key_of(spec: &JobSpec) -> Option<String> {
    let key = &spec.fields.debounce()?.key;
    let share = spec.fields.share().map_or("", String::as_str);
    Some(format!("{} {} {share}{key}", spec.queue, share.len()))
}

impl Replaceable {
    pub(super) fn add(&mut self, job: &Job) {
        if job.attempts.is_empty() && !job.state.is_terminal() {
            self.0.extend(key_of(&job.spec).map(|key| (key, job.id)));
        }
    }

    pub(super) fn remove(&mut self, job: &Job) {
        if let Some(key) = key_of(&job.spec) {
            self.0.remove(&(key, job.id));
        }
    }
}

impl Ledger {
    /// Cancels the jobs that an accepted submit replaces, and gives it its start time.
    pub(super) fn debounce(&mut self, submit: &mut Submit) {
        let Some((key, mut debounce)) = key_of(&submit.spec).zip(submit.spec.fields.debounce().cloned()) else {
            return;
        };
        let now = self.now();

        let earlier = self.jobs.replaceable.0.range((key.clone(), JobId(0))..=(key, JobId(u128::MAX)));
        for id in earlier.map(|(_, id)| *id).collect::<Vec<_>>() {
            let Some(mut old) = self.take_job(id) else { continue };
            let waited_before = old.spec.fields.debounce().map_or(0, |old| old.waited_ms);
            debounce.waited_ms = debounce.waited_ms.max(waited_before + now.since(old.created_at));

            old.replaced_by = Some(submit.id);
            old.cancel =
                Some(Cancel { at: now, reason: format!("replaced by job {}, which has its debounce key", submit.id) });
            self.end_cancelled(old);
        }

        submit.spec.options.get_or_insert_default().start = StartTime::After(debounce.due_at(now).since(now));
        submit.spec.fields.set(field::Debounce(debounce));
    }
}
