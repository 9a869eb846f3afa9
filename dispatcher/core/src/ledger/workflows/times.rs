//! Finds the runs of a stored workflow by the time for which they run, also those of which only a summary is left.

use super::{RunEntry, Workflows};
use crate::ledger::Ledger;
use crate::ledger::schedules::predates;
use relais_protocol::alerts::alert_state::AlertState;
use relais_protocol::ids::JobId;
use relais_protocol::schedules::schedule::ScheduleName;
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use xxhash_rust::xxh3::xxh3_64;

/// The hash of the workflow's name, the time and the id of each run.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct RunTimes(BTreeSet<(u64, UnixMs, JobId)>);

fn key(id: JobId, run: &RunEntry) -> (u64, UnixMs, JobId) {
    (xxh3_64(run.workflow.as_bytes()), run.time, id)
}

impl Workflows {
    fn entry(&self, id: JobId) -> Option<&RunEntry> {
        self.runs.get(&id).or_else(|| self.summaries.get(&id))
    }

    /// Makes a change to the entry or the summary of a run, and keeps this index up to date.
    pub(super) fn change_entry<T>(&mut self, id: JobId, change: impl FnOnce(&mut Self) -> T) -> T {
        if let Some(old) = self.entry(id).map(|run| key(id, run)) {
            self.times.0.remove(&old);
        }
        let changed = change(self);
        for run in [self.runs.get_mut(&id), self.summaries.get_mut(&id)].into_iter().flatten() {
            run.use_current_name(&self.renames);
        }
        self.times.0.extend(self.entry(id).map(|run| key(id, run)));
        changed
    }

    /// Lists all runs under the current names of their workflows.
    pub(in crate::ledger) fn set_renames(&mut self, renames: &BTreeMap<String, ScheduleName>) {
        if self.renames == *renames {
            return;
        }
        self.renames.clone_from(renames);

        let all = self.runs.iter().chain(&self.summaries);
        let affected = all.filter(|(_, run)| run.stored_name.is_some() || renames.contains_key(&run.workflow));
        for id in affected.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.change_entry(id, |_| ());
        }
    }
}

impl RunEntry {
    fn use_current_name(&mut self, renames: &BTreeMap<String, ScheduleName>) {
        if let Some(stored) = self.stored_name.take() {
            self.workflow = stored;
        }
        if let Some(current) = renames.get(&self.workflow) {
            self.stored_name = Some(std::mem::replace(&mut self.workflow, current.to_string()));
        }
    }
}

impl Ledger {
    /// Returns the entry of a run that is stored or has a summary.
    #[must_use]
    pub fn run_entry(&self, id: JobId) -> Option<&RunEntry> {
        self.workflows.entry(id)
    }

    /// Returns the time of a run as the page, the command line and alerts show it: in the time zone of its `run.date`.
    /// `name` is that of its workflow or schedule, whose zone stands in for that of a deleted run.
    #[must_use]
    pub fn local_time_of_run(&self, run: Option<JobId>, name: &str, time: UnixMs) -> String {
        let of_run = || Some(self.job(run?)?.role().scheduled()?.time_zone.clone());
        let of_definition = || Some(self.schedule(&ScheduleName::parse(name).ok()?)?.0.schedule.time_zone.clone());
        time.local_text(&of_run().or_else(of_definition).unwrap_or_else(|| "UTC".to_owned()))
    }

    /// Like [`Ledger::local_time_of_run`], for the run that an alert is about.
    #[must_use]
    pub fn local_time_of_alert(&self, state: &AlertState) -> Option<String> {
        let name = state.alert.subject.name().unwrap_or_default();
        Some(self.local_time_of_run(state.facts.whole, name, state.facts.time?))
    }

    /// Returns the trials that have the workflow and the time of a run, oldest first.
    pub fn trials_beside(&self, run: JobId) -> impl Iterator<Item = JobId> {
        let range = self.run_entry(run).map(|entry| key(JobId(0), entry)..=key(JobId(u128::MAX), entry));
        let all = range.into_iter().flat_map(|range| self.workflows.times.0.range(range)).map(|(.., id)| *id);
        all.filter(|id| self.run_entry(*id).is_some_and(|entry| !entry.is_stored))
    }

    /// Returns the parameters of a run that is stored or has a summary, as a JSON object.
    #[must_use]
    pub fn params_of_run(&self, id: JobId) -> Option<String> {
        match self.job(id) {
            Some(run) => Some(run.role().workflow_run()?.params().unwrap_or("{}").to_owned()),
            None => Some(self.stored_summary(id)?.params),
        }
    }

    /// Returns the runs of a stored workflow for these times, earliest first. Those of a former owner of its name don't count.
    pub fn runs_for<'a>(
        &'a self,
        workflow: &'a str,
        times: RangeInclusive<UnixMs>,
    ) -> impl DoubleEndedIterator<Item = (JobId, &'a RunEntry)> {
        let workflow = self.current_name(workflow);
        let hash = xxh3_64(workflow.as_bytes());
        let owner = self.owner_of_name(workflow);
        let keys =
            self.workflows.times.0.range((hash, *times.start(), JobId(0))..=(hash, *times.end(), JobId(u128::MAX)));
        keys.filter_map(|(.., id)| Some((*id, self.run_entry(*id)?)))
            .filter(move |(_, run)| run.is_stored && run.workflow == workflow)
            .filter(move |(_, run)| !owner.is_some_and(|owner| predates(owner, run.created_at, &run.queue)))
    }
}
