//! What stays beyond the limits of retention, because somebody on call will ask for it: the last runs of each schedule and
//! workflow, the last crashes of each service, and failed runs whose alert is open.

use crate::ledger::Ledger;
use relais_protocol::alerts::alert_state::AlertState;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::{AttemptOutcome, Job};
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::state::StateName;
use relais_protocol::schedules::schedule::{Schedule, ScheduleName};
use relais_protocol::time::UnixMs;
use std::collections::BTreeMap;

/// A schedule, a workflow or a service. Backfills count apart, or one of them would push out all recent runs.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Series {
    name: String,
    is_backfill: bool,
}

/// The runs that have begun and ended, and the instances that have crashed. Each has the number of its jobs, which are many if it is an array.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::ledger::jobs) struct LastRuns(BTreeMap<Series, BTreeMap<JobId, u32>>);

/// Returns the series of a job, and the id that it has there.
fn place_of(job: &Job) -> Option<(Series, JobId)> {
    if !job.state.is_terminal() || job.attempts.is_empty() {
        return None;
    }

    let (name, id, is_backfill) = match job.role() {
        JobRole::Plain(run) => (job.schedule()?, run.map_or(job.id, |run| run.id), false),
        JobRole::Run(run) => (run.scheduled()?.schedule.as_str(), job.id, run.is_backfill()),
        JobRole::Instance(instance) => (instance.service.as_str(), job.id, false),
        JobRole::Step(_) | JobRole::Approval(_) | JobRole::Wait(..) | JobRole::Scan(_) => return None,
    };
    Some((Series { name: name.to_owned(), is_backfill }, id))
}

fn has_ended_by_itself(job: &Job) -> bool {
    let end = job.attempts.last().and_then(|attempt| attempt.end.as_ref());
    job.cancel.is_none() && end.is_some_and(|end| end.outcome != AttemptOutcome::Lost)
}

impl LastRuns {
    pub(in crate::ledger::jobs) fn add(&mut self, job: &Job) {
        let Some((series, id)) = place_of(job) else { return };
        if job.role().instance().is_none() || has_ended_by_itself(job) {
            *self.0.entry(series).or_default().entry(id).or_default() += 1;
        }
    }

    pub(in crate::ledger::jobs) fn remove(&mut self, job: &Job) {
        let Some((series, id)) = place_of(job) else { return };
        let Some(runs) = self.0.get_mut(&series) else { return };

        match runs.get_mut(&id) {
            Some(jobs) if *jobs > 1 => *jobs -= 1,
            _ => {
                runs.remove(&id);
            }
        }
        if runs.is_empty() {
            self.0.remove(&series);
        }
    }

    fn is_among_last(&self, name: &str, id: JobId, count: usize) -> bool {
        let both = [false, true].map(|is_backfill| self.0.get(&Series { name: name.to_owned(), is_backfill }));
        both.into_iter().flatten().any(|runs| runs.keys().rev().take(count).any(|last| *last == id))
    }

    /// Compares the index with the rows.
    pub(in crate::ledger::jobs) fn check(&self, jobs: &[Job]) -> Option<String> {
        let mut expected = Self::default();
        jobs.iter().for_each(|job| expected.add(job));
        (expected != *self).then(|| format!("the last runs are {expected:?}, but the index has {self:?}"))
    }
}

impl Ledger {
    /// Returns whether a job stays beyond the limits of retention, and its output with it.
    #[must_use]
    pub fn is_kept(&self, job: &Job) -> bool {
        let settings = self.settings();
        if job.finished_at.is_some_and(|at| self.now().since(at) > settings.summary_retention_ms) {
            return false;
        }

        let run = job.spec.run();
        let id = run.map_or(job.id, |run| run.id);
        if let Some(parent) = self.stored_run(id).and_then(|run| self.job(run.parent.as_ref()?.run))
            && self.is_kept(&parent)
        {
            return true;
        }

        let name = match job.role() {
            JobRole::Plain(_) => job.schedule(),
            JobRole::Run(run) => Some(run.version.workflow.as_str()),
            JobRole::Step(step) | JobRole::Approval(step) | JobRole::Wait(step, _) => Some(step.run.schedule.as_str()),
            JobRole::Instance(instance) => Some(instance.service.as_str()),
            JobRole::Scan(_) => None,
        };
        let Some(name) = name else { return false };

        let definition =
            ScheduleName::parse(name).ok().and_then(|name| self.schedule(&name)).map(|(row, _)| &row.schedule);
        if definition.is_some() && self.jobs.last_runs.is_among_last(name, id, settings.retention_runs as usize) {
            return true;
        }

        let is_success = self.stored_run(id).is_some_and(|run| run.state == StateName::Succeeded);
        !is_success && self.has_open_alert(definition, id, run.map(|run| run.time))
    }

    fn has_open_alert(&self, definition: Option<&Schedule>, run: JobId, time: Option<UnixMs>) -> bool {
        let names_run = |alert: &AlertState| alert.facts.whole == Some(run);
        if self.stored_run(run).is_some_and(|run| !run.is_stored) {
            return self.alerts().any(|alert| alert.is_open() && names_run(alert));
        }

        let Some(subject) = definition.map(Self::subject_of_definition) else { return false };
        self.open_alerts_of(&subject)
            .any(|alert| names_run(alert) || time.is_some_and(|time| alert.failed_times.contains(&time)))
    }
}
