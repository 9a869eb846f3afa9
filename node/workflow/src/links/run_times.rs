//! Finds out whether another workflow has succeeded for a time. `on.after` and `wait` ask that.

use crate::definition::links::Followed;
use crate::expression::dates;
use crate::links::periods::{PERIOD_MS_MAX, Period};
use crate::links::same_work::{self, Catalog, Selection, has_times};
use relais_core::ledger::{Ledger, RunEntry};
use relais_core::timetable::Timetable;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::state::StateName;
use relais_protocol::schedules::schedule::Schedule;
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};

/// Two times with the same date are never further apart, in whichever zones.
const SAME_DATE_MS: u64 = 52 * 3_600_000;

/// The times at which a run counts for some time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Window {
    period: Period,
    /// A week or a month counts from its scheduled date on. An earlier run can't have had the data of that date.
    begins: UnixMs,
}

impl Window {
    /// No two of its times are further apart.
    fn reach_ms(self) -> u64 {
        if self.period.is_longer_than_a_day() { PERIOD_MS_MAX } else { SAME_DATE_MS }
    }

    pub(crate) fn contains(self, time: UnixMs, zone: &str) -> bool {
        time >= self.begins && Period::around(time, zone).contains(&self.period)
    }
}

/// The schedules from which the runs of some workflows get their times. A follower has those of the workflows that it follows.
pub(crate) struct Cadence<'a> {
    sources: Vec<&'a Schedule>,
}

impl<'a> Cadence<'a> {
    pub(crate) fn of(catalog: Catalog<'a>, workflows: &[&'a Schedule]) -> Self {
        let mut sources = Vec::new();
        let mut seen = BTreeSet::new();
        let mut open = workflows.to_vec();
        while let Some(workflow) = open.pop() {
            let mut followed = catalog.followed_by(workflow);
            if has_times(workflow) || followed.is_empty() {
                sources.push(workflow);
            } else {
                followed.retain(|other| !other.is_shifted() && seen.insert(other.name.clone()));
                open.extend(followed.iter().filter_map(|other| catalog.ledger.workflow(&other.name)));
            }
        }
        Self { sources }
    }

    pub(crate) fn timetables(&self) -> Vec<Timetable> {
        self.sources.iter().filter(|source| has_times(source)).filter_map(|source| Timetable::of(source).ok()).collect()
    }

    /// Returns the time zone, unless there is no schedule or the schedules disagree.
    pub(crate) fn zone(&self) -> Option<&'a str> {
        let mut zones = self.sources.iter().filter(|source| has_times(source)).map(|source| source.time_zone.as_str());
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
        self.sources.windows(2).all(|pair| next_times(pair[0]) == next_times(pair[1]))
    }

    /// Returns the period of `time` in the common schedule. Without such a period, its date in `zone` counts.
    pub(crate) fn window(&self, time: UnixMs, zone: &str) -> Window {
        self.other_than_day(time, zone)
            .unwrap_or_else(|| Window { period: Period::day_of(time, zone), begins: UnixMs(0) })
    }

    fn other_than_day(&self, time: UnixMs, zone: &str) -> Option<Window> {
        let source = self.sources.first().filter(|source| has_times(source) && self.is_common(time))?;
        let timetable = Timetable::of(source).ok()?;
        let own_zone = source.time_zone.as_str();

        // A time between two periods belongs to the one before it.
        let before = || Period::nearest(time, &timetable, own_zone).first().copied();
        let (_, period) = Period::containing(time, &timetable, own_zone).or_else(before)?;
        if period.is_shorter_than_a_day() {
            return Some(Window { period, begins: UnixMs(0) });
        }
        if !period.is_longer_than_a_day() {
            return None;
        }

        // The first of a month must not turn into the month before in another zone.
        let start_of_date =
            |time: UnixMs, zone: &str| dates::parse(&time.in_zone(zone).date().to_string(), own_zone).ok();
        let date = start_of_date(time, zone)?;
        let (scheduled, period) = Period::containing(date, &timetable, own_zone)?;
        let begins = start_of_date(scheduled, own_zone)?;
        (period.is_longer_than_a_day() && date >= begins).then_some(Window { period, begins })
    }
}

/// A workflow as one follower or wait sees it.
pub(crate) struct Upstream<'a> {
    pub(crate) link: Followed,
    pub(crate) selection: Selection<'a>,
    pub(crate) cadence: Cadence<'a>,
}

impl<'a> Upstream<'a> {
    pub(crate) fn new(catalog: Catalog<'a>, workflow: &'a Schedule, link: Followed) -> Self {
        Self {
            selection: Selection::new(catalog, workflow, &link.params),
            cadence: Cadence::of(catalog, &[workflow]),
            link,
        }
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

/// The runs of one workflow in one period, by the times that they have for the follower.
pub(crate) struct RunsInPeriod<'a> {
    ledger: &'a Ledger,
    upstream: &'a Upstream<'a>,
    by_time: BTreeMap<UnixMs, Vec<(JobId, &'a RunEntry)>>,
    /// The last run that does not count because of its parameters.
    passed_over: Option<JobId>,
}

impl<'a> RunsInPeriod<'a> {
    /// `near` is the time that is asked for, and counts in any case. `zone` is for a workflow that has none.
    pub(crate) fn read(upstream: &'a Upstream<'a>, window: Window, near: UnixMs, zone: &str) -> Self {
        let Upstream { link, selection, cadence } = upstream;
        let ledger = selection.catalog.ledger;
        let zone = cadence.zone().unwrap_or(zone);
        let mut runs = Self { ledger, upstream, by_time: BTreeMap::new(), passed_over: None };
        let Some(middle) = link.own_time(near, zone) else { return runs };

        let reach_ms = window.reach_ms();
        let times = UnixMs(middle.0.saturating_sub(reach_ms))..=middle.plus(reach_ms);
        for (id, run) in ledger.runs_for(&link.name, times) {
            let time = link.follower_time(run.time, zone);
            match time.filter(|time| *time == near || window.contains(*time, zone)) {
                Some(time) if selection.counts(id) => runs.by_time.entry(time).or_default().push((id, run)),
                Some(_) => runs.passed_over = Some(id),
                None => {}
            }
        }
        runs
    }

    /// Returns the standing in words.
    pub(crate) fn describe(&self, time: UnixMs) -> String {
        match (self.standing(time), self.passed_over) {
            (Standing::NoRun, None) => "there is no such run".to_owned(),
            (Standing::NoRun, Some(run)) => format!("run {run} has different parameters, so it does not count"),
            (Standing::Open(run), _) => format!("run {run} hasn't finished"),
            (Standing::Unsuccessful(run, state), _) => format!("run {run} finished with state {}", state.as_str()),
            (Standing::Succeeded(_, run), _) => format!("run {run} has just succeeded"),
        }
    }

    pub(crate) fn times(&self) -> impl Iterator<Item = UnixMs> {
        self.by_time.keys().copied()
    }

    /// The runs for that very time decide. Without any, the latest time in the period does, unless its run was cancelled.
    pub(crate) fn standing(&self, time: UnixMs) -> Standing {
        if let Some(runs) = self.by_time.get(&time) {
            let standing = self.standing_of(runs);
            return match (standing, runs.as_slice()) {
                (Standing::Unsuccessful(..), [(only, _)]) => self.redone(*only).unwrap_or(standing),
                _ => standing,
            };
        }

        let mut latest_first = self.by_time.values().rev().map(|runs| self.standing_of(runs));
        let counts = |standing: &Standing| !matches!(standing, Standing::Unsuccessful(_, StateName::Cancelled));
        latest_first.find(counts).unwrap_or(Standing::NoRun)
    }

    fn redone(&self, failed: JobId) -> Option<Standing> {
        let selection = &self.upstream.selection;
        let success = redone_by(selection.catalog, selection.workflow, failed)?;
        Some(Standing::Succeeded(self.ledger.run_entry(success)?.time, success))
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
        let selection = &self.upstream.selection;
        let definition = selection.catalog.definition(selection.workflow);
        let current = definition.and_then(|definition| same_work::params_of(self.ledger, &definition, run));
        current.map(|values| values.to_string()).or_else(|| self.ledger.params_of_run(run))
    }
}

/// Returns a run that has done the work of `failed` since that has ended.
pub(crate) fn redone_by(catalog: Catalog<'_>, workflow: &Schedule, failed: JobId) -> Option<JobId> {
    let ledger = catalog.ledger;
    // Each delivery is work of its own.
    if ledger.job(failed).is_some_and(|run| same_work::is_delivery(&run)) {
        return None;
    }

    // Without a schedule, nothing says that two times of one day are the same work.
    let cadence = Cadence::of(catalog, &[workflow]);
    let zone = cadence.zone()?;
    let entry = ledger.run_entry(failed)?;
    let ended_at = entry.finished_at?;
    let window = cadence.window(entry.time, zone);
    let definition = catalog.definition(workflow)?;
    let params = same_work::params_of(ledger, &definition, failed)?;

    let times = UnixMs(entry.time.0.saturating_sub(window.reach_ms()))..=entry.time.plus(window.reach_ms());
    let mut runs = ledger.runs_for(workflow.name.as_str(), times);
    let (success, _) = runs.rfind(|(id, run)| {
        run.state == StateName::Succeeded
            && run.finished_at >= Some(ended_at)
            && window.contains(run.time, zone)
            && same_work::params_of(ledger, &definition, *id).as_ref() == Some(&params)
    })?;
    Some(success)
}

/// Returns whether a run is a child whose step has items that have not ended. Those may not have started their children yet.
pub(crate) fn has_open_siblings(ledger: &Ledger, run: JobId) -> bool {
    let Some(parent) = ledger.run_entry(run).and_then(|run| run.parent.as_ref()) else { return false };
    ledger.open_waits_of(parent.run, Some(GroupId::of(parent.wait))).next().is_some()
}
