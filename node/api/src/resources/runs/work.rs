//! Finds out whether a piece of work is done or under way. A piece of work is a workflow, a [period](Period) and its parameters.

use crate::Api;
use crate::http::problem::{Problem, ProblemKind};
use relais_core::timetable::Timetable;
use relais_protocol::fields::Fields;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::state::StateName;
use relais_protocol::schedules::schedule::{Firing, FiringOutcome, Schedule};
use relais_protocol::time::UnixMs;
use relais_spec::json::Json;
use relais_workflow::Workflow;
use relais_workflow::definition::params;
use relais_workflow::links::periods::{PERIOD_MS_MAX, Period};
use relais_workflow::links::same_work;
use std::collections::HashSet;

/// A workflow without a schedule has each midnight.
pub(crate) fn timetable_of(schedule: &Schedule) -> Result<Timetable, Problem> {
    let has_times = !schedule.cron.is_empty() || schedule.fields.every().is_some();
    let timetable = if has_times {
        Timetable::of(schedule)
    } else {
        Timetable::new("0 0 * * *", &schedule.time_zone, &Fields::default())
    };
    timetable.map_err(|error| Problem::new(ProblemKind::Conflict, error.to_string()))
}

/// A workflow with its parameters, in any period.
pub(crate) struct Work<'a> {
    pub(crate) schedule: &'a Schedule,
    pub(crate) workflow: &'a Workflow,
    pub(crate) params: &'a Json,
    pub(crate) repeats_successes: bool,
}

impl Work<'_> {
    fn is_covered_in(&self, state: StateName) -> bool {
        !state.is_terminal() || state == StateName::Succeeded && !self.repeats_successes
    }

    fn has_params(&self, of_run: &Json) -> bool {
        params::carried_over(&self.workflow.params, of_run).is_ok_and(|values| values == *self.params)
    }

    /// Returns the times near these for which a stored run or a summary covers the work.
    fn stored_times(&self, api: &Api, wanted: &[UnixMs]) -> Vec<UnixMs> {
        let Some((first, last)) = wanted.first().zip(wanted.last()) else { return Vec::new() };
        let near = UnixMs(first.0.saturating_sub(PERIOD_MS_MAX))..=last.plus(PERIOD_MS_MAX);

        let candidates: Vec<(JobId, UnixMs)> = {
            let ledger = api.backend.ledger();
            let own = ledger.runs_for(self.schedule.name.as_str(), near);
            let covering = own.filter(|(_, run)| self.is_covered_in(run.state));
            covering.map(|(id, run)| (id, run.time)).collect()
        };

        let does_the_same = |id: JobId| {
            self.workflow.params.is_empty()
                || same_work::params_of(&api.backend.ledger(), self.workflow, id).as_ref() == Some(self.params)
        };
        candidates.into_iter().filter(|(id, _)| does_the_same(*id)).map(|(_, time)| time).collect()
    }

    /// Returns the times of runs that have left no summary, and that the log still knows. It has no parameters, so it speaks only
    /// for those of the schedule.
    fn logged_times(&self, api: &Api) -> Vec<UnixMs> {
        let ledger = api.backend.ledger();
        let is_as_scheduled = self.has_params(&params::stored(&self.schedule.job));
        let covers = |firing: &&Firing| {
            let is_deleted = matches!(firing.outcome, FiringOutcome::Job(id) if ledger.state_of_work(id).is_none() && ledger.stored_summary(id).is_none());
            let does_the_same = self.workflow.params.is_empty() || firing.by_hand.is_none() && is_as_scheduled;
            is_deleted && does_the_same && firing.fields.ended().is_some_and(|end| self.is_covered_in(end.state))
        };

        let firings = ledger.schedule(&self.schedule.name).into_iter().flat_map(|(_, log)| &log.firings);
        firings.filter(covers).map(|firing| firing.fields.time().copied().unwrap_or(firing.scheduled_at)).collect()
    }

    /// Returns whether a run covers the period in which a time lies.
    pub(crate) fn is_covered_at(&self, api: &Api, timetable: &Timetable, time: UnixMs) -> bool {
        let period = Period::containing(time, timetable, &self.schedule.time_zone);
        period.is_some_and(|(scheduled, _)| self.missing(api, timetable, &[scheduled]).is_empty())
    }

    /// Returns the times whose period no run covers.
    pub(crate) fn missing(&self, api: &Api, timetable: &Timetable, times: &[UnixMs]) -> Vec<UnixMs> {
        let zone = &self.schedule.time_zone;
        let done = self.stored_times(api, times).into_iter().chain(self.logged_times(api));
        let covered: HashSet<Period> = done.flat_map(|time| Period::around(time, zone)).collect();

        let periods = times.iter().zip(Period::of_times(times, timetable, zone));
        periods.filter(|(_, period)| !covered.contains(period)).map(|(time, _)| *time).collect()
    }
}
