//! Gives each run of a workflow the time of the last success with the same parameters: `run.last_success_time`.
//!
//! The run stores that time when it begins, so all its steps and rounds read the same value. The log of the workflow has the
//! last successes, so they outlast retention.

use super::predates;
use crate::ledger::Ledger;
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::jobs::state::{JobState, StateName};
use relais_protocol::schedules::run::{LastSuccesses, ParamHashes};
use relais_protocol::schedules::schedule::ScheduleName;
use relais_protocol::time::UnixMs;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

fn hashes(params: &str) -> Option<ParamHashes> {
    let values: BTreeMap<String, &RawValue> = serde_json::from_str(params).ok()?;
    Some(values.iter().map(|(name, value)| (xxh3_64(name.as_bytes()), xxh3_64(value.get().as_bytes()))).collect())
}

fn params_of(run: &JobSpec) -> Option<ParamHashes> {
    hashes(run.role().workflow_run()?.params().unwrap_or("{}"))
}

impl Ledger {
    /// Must be called before a job enters `state`.
    pub(in crate::ledger) fn track_last_success(&mut self, job: &mut Job, state: &JobState) {
        let Some(run) = job.role().workflow_run().and_then(|run| run.scheduled()) else { return };
        let time = run.time;
        let begins = *state == JobState::Queued && job.attempts.is_empty();
        // A run for a future time has not seen the data up to that time.
        let succeeds = *state == JobState::Succeeded && time <= self.now();
        if !(self.entry_has(Feature::FollowedWork) && (begins || succeeds)) {
            return;
        }
        if self
            .owner_of_name(&run.schedule)
            .is_some_and(|owner| predates(owner, job.created_at, job.spec.queue.as_str()))
        {
            return;
        }
        let (Ok(name), Some(params)) = (ScheduleName::parse(&run.schedule), params_of(&job.spec)) else { return };

        // The log lacks the successes from before an upgrade.
        if self.schedules.find(&name).is_some_and(|(_, log)| log.fields.last_successes().is_none()) {
            let earlier = self.stored_successes(&name, self.now()).collect();
            self.add_successes(&name, earlier);
        }

        if succeeds {
            self.add_successes(&name, vec![(time, params)]);
        } else if let Some(last) = self.last_success_before(&name, time, &params) {
            job.spec_mut().fields.set(field::LastSuccessTime(last));
        }
    }

    fn add_successes(&mut self, name: &ScheduleName, further: Vec<(UnixMs, ParamHashes)>) {
        let stamp = self.stamp();
        if let Some(log) = self.schedules.log(name, stamp) {
            let known = log.fields.last_successes().cloned().unwrap_or_default();
            log.fields.set(field::LastSuccesses(known.with(further)));
        }
    }

    /// Returns the last successes among the runs and summaries up to a time, latest first.
    fn stored_successes<'a>(
        &'a self,
        name: &'a ScheduleName,
        until: UnixMs,
    ) -> impl Iterator<Item = (UnixMs, ParamHashes)> {
        let runs = self.runs_for(name.as_str(), UnixMs(0)..=until).rev();
        let successes = runs.filter(|(_, run)| run.state == StateName::Succeeded && run.finished_at >= Some(run.time));
        successes
            .take(LastSuccesses::MAX)
            .filter_map(move |(id, run)| Some((run.time, hashes(&self.params_of_run(id)?)?)))
    }

    fn last_success_before(&self, name: &ScheduleName, time: UnixMs, params: &[(u64, u64)]) -> Option<UnixMs> {
        let (row, log) = self.schedules.find(name)?;
        let of_schedule = params_of(&row.schedule.job)?;
        // A parameter that was added since has the schedule's value, so that such an edit does not start a load anew.
        let is_same = |earlier: &[(u64, u64)]| {
            params
                .iter()
                .all(|param| earlier.iter().chain(&of_schedule).find(|known| known.0 == param.0) == Some(param))
        };

        let (latest, _) = log.fields.last_successes()?.0.iter().find(|(_, earlier)| is_same(earlier))?;
        if *latest < time {
            return Some(*latest);
        }

        // A run for the past must get a range that ends at its own time.
        let mut before = self.stored_successes(name, UnixMs(time.0.checked_sub(1)?));
        before.find(|(_, earlier)| is_same(earlier)).map(|(time, _)| time)
    }
}
