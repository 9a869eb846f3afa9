//! Finds out whether another workflow has succeeded for a time. `on.after` and `wait` ask that.

use crate::periods::Period;
use relais_core::ledger::{Ledger, RunEntry};
use relais_core::timetable::Timetable;
use relais_protocol::group::GroupId;
use relais_protocol::ids::JobId;
use relais_protocol::schedule::Schedule;
use relais_protocol::state::StateName;
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};

/// Two times with the same date are never further apart, in whichever zones.
const SAME_DATE_MS: u64 = 52 * 3_600_000;

/// Reads a time, or a date as its start.
pub(crate) fn parse(text: &str, zone: &str) -> Result<UnixMs, String> {
    let start_of_date = || if text.contains(':') { None } else { Some(UnixMs::bounds_of_date(text, zone)?.0) };
    let time = UnixMs::parse_rfc3339(text).ok().or_else(start_of_date);
    time.ok_or_else(|| format!("`{text:.80}` is neither a date like 2026-12-31 nor a time like 2026-12-31T02:30:00Z"))
}

fn has_times(schedule: &Schedule) -> bool {
    !schedule.cron.is_empty() || schedule.fields.every().is_some()
}

/// The schedules from which the runs of some workflows get their times. A follower has those of the workflows that it follows.
pub(crate) struct Cadence<'a>(Vec<&'a Schedule>);

impl<'a> Cadence<'a> {
    pub(crate) fn of(ledger: &'a Ledger, workflows: &[&'a Schedule]) -> Self {
        let mut sources = Vec::new();
        let mut seen = BTreeSet::new();
        let mut open = workflows.to_vec();
        while let Some(workflow) = open.pop() {
            let followed = workflow.job.fields.links().map_or(&[][..], |links| &links.follows);
            if has_times(workflow) || followed.is_empty() {
                sources.push(workflow);
            } else {
                open.extend(followed.iter().filter(|name| seen.insert(*name)).filter_map(|name| ledger.workflow(name)));
            }
        }
        Self(sources)
    }

    /// Returns the time zone, unless there is no schedule or the schedules disagree.
    pub(crate) fn zone(&self) -> Option<&'a str> {
        let mut zones = self.0.iter().filter(|source| has_times(source)).map(|source| source.time_zone.as_str());
        let first = zones.next()?;
        zones.all(|zone| zone == first).then_some(first)
    }

    /// Returns whether all have the same times after `time`, however those are written. To have no schedule is one way.
    pub(crate) fn is_common(&self, time: UnixMs) -> bool {
        let next_times = |source: &Schedule| {
            let timetable = Timetable::of(source).ok()?;
            let times = std::iter::successors(timetable.next_after(time), |time| timetable.next_after(*time));
            Some(times.take(24).collect::<Vec<_>>())
        };
        self.0.windows(2).all(|pair| next_times(pair[0]) == next_times(pair[1]))
    }

    /// Returns the period in which a run counts for `time`: its date in `zone`, or a part of that if there are several runs a day.
    pub(crate) fn period(&self, time: UnixMs, zone: &str) -> Period {
        self.part_of_day(time).unwrap_or_else(|| Period::day_of(time, zone))
    }

    fn part_of_day(&self, time: UnixMs) -> Option<Period> {
        let source = self.0.first().filter(|source| has_times(source) && self.is_common(time))?;
        let timetable = Timetable::of(source).ok()?;
        let nearest: Vec<UnixMs> =
            timetable.last_before(time.plus(1)).into_iter().chain(timetable.next_after(time)).collect();

        // A time between two periods belongs to the one before it.
        let around = Period::around(time, &source.time_zone);
        let periods = Period::of_times(&nearest, &timetable, &source.time_zone);
        let period = periods.iter().find(|period| around.contains(period)).or(periods.first())?;
        period.is_shorter_than_a_day().then_some(*period)
    }
}

/// How a workflow stands for a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    NoRun,
    Open(JobId),
    /// This run has ended without success, and no other one has done its work.
    Unsuccessful(JobId, StateName),
    /// With the time of that run.
    Succeeded(UnixMs, JobId),
}

/// The runs of one workflow in one period, by their times.
pub(crate) struct RunsInPeriod<'a> {
    ledger: &'a Ledger,
    by_time: BTreeMap<UnixMs, Vec<(JobId, &'a RunEntry)>>,
}

impl<'a> RunsInPeriod<'a> {
    /// `near` is the time that is asked for, and counts in any case. `zone` is for a workflow that has none.
    pub(crate) fn read(ledger: &'a Ledger, workflow: &'a Schedule, period: Period, near: UnixMs, zone: &str) -> Self {
        let zone = Cadence::of(ledger, &[workflow]).zone().unwrap_or(zone);
        let times = UnixMs(near.0.saturating_sub(SAME_DATE_MS))..=near.plus(SAME_DATE_MS);

        let mut by_time: BTreeMap<UnixMs, Vec<_>> = BTreeMap::new();
        for (id, run) in ledger.runs_for(workflow.name.as_str(), times) {
            by_time.entry(run.time).or_default().push((id, run));
        }
        by_time.retain(|time, _| *time == near || Period::around(*time, zone).contains(&period));
        Self { ledger, by_time }
    }

    pub(crate) fn times(&self) -> impl Iterator<Item = UnixMs> {
        self.by_time.keys().copied()
    }

    /// The runs for that very time decide. Without any, the latest time in the period does, unless its run was cancelled.
    pub(crate) fn standing(&self, time: UnixMs) -> Standing {
        if let Some(runs) = self.by_time.get(&time) {
            return self.standing_of(runs);
        }

        let mut latest_first = self.by_time.values().rev().map(|runs| self.standing_of(runs));
        let counts = |standing: &Standing| !matches!(standing, Standing::Unsuccessful(_, StateName::Cancelled));
        latest_first.find(counts).unwrap_or(Standing::NoRun)
    }

    /// Runs for one time can have different parameters, as the children of one step do. Then each set of them must have succeeded.
    fn standing_of(&self, runs: &[(JobId, &RunEntry)]) -> Standing {
        let open = runs.iter().find(|(_, run)| !run.state.is_terminal());
        if let Some((id, _)) = open.or_else(|| runs.iter().find(|(id, _)| has_open_siblings(self.ledger, *id))) {
            return Standing::Open(*id);
        }

        let (successes, others): (Vec<_>, Vec<_>) =
            runs.iter().copied().partition(|(_, run)| run.state == StateName::Succeeded);
        if !others.is_empty() {
            let done: BTreeSet<_> = successes.iter().map(|(id, _)| self.params_of(*id)).collect();
            if let Some((id, run)) = others.iter().rev().find(|(id, _)| !done.contains(&self.params_of(*id))) {
                return Standing::Unsuccessful(*id, run.state);
            }
        }
        successes.last().map_or(Standing::NoRun, |(id, run)| Standing::Succeeded(run.time, *id))
    }

    fn params_of(&self, run: JobId) -> Option<String> {
        match self.ledger.job(run) {
            Some(run) => Some(crate::params::stored(&run.spec).to_string()),
            None => Some(self.ledger.stored_summary(run)?.params),
        }
    }
}

/// Returns whether a run is a child whose step has items that have not ended. Those may not have started their children yet.
pub(crate) fn has_open_siblings(ledger: &Ledger, run: JobId) -> bool {
    let Some(parent) = ledger.run_entry(run).and_then(|run| run.parent.as_ref()) else { return false };
    ledger.open_waits_of(parent.run, Some(GroupId::of(parent.wait))).next().is_some()
}
