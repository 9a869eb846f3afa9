//! Finds the successes that a follower still waits for. Nothing of this is stored, so it holds through failovers and merges.

use crate::links::followers::Follower;
use crate::links::run_times::{RunsInPeriod, Standing, Upstream, Window};
use crate::links::same_work::Catalog;
use crate::run::versions::Versions;
use relais_core::ledger::Ledger;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::state::StateName;
use relais_protocol::schedules::schedule::ScheduleRow;
use relais_protocol::time::UnixMs;
use std::collections::BTreeSet;

/// So many of a workflow's last runs are read to find one that counts.
const RUNS_READ_MAX: usize = 100;

/// A success that a follower lacks.
#[derive(Debug)]
pub struct Awaited {
    /// The followed workflow.
    pub workflow: String,
    /// The time for which that workflow must succeed.
    pub time: UnixMs,
    /// How that workflow stands, in words.
    pub reason: String,
    /// When the follower should start. `None` if one of its workflows is not scheduled in this period.
    pub(crate) due: Option<UnixMs>,
}

/// Returns the missing successes for the latest periods that have begun by `until`, earliest first.
#[must_use]
pub fn successes(ledger: &Ledger, versions: &Versions, row: &ScheduleRow, until: UnixMs) -> Vec<Awaited> {
    if row.paused {
        return Vec::new();
    }
    let Some(follower) = Follower::read(Catalog { ledger, versions }, &row.schedule) else { return Vec::new() };

    let mut times = BTreeSet::new();
    for upstream in &follower.upstreams {
        let zone = upstream.cadence.zone().or(follower.cadence.zone()).unwrap_or("UTC");
        let latest = latest_times(upstream, row.created_at, until);
        times.extend(latest.into_iter().filter_map(|time| Some((upstream.link.follower_time(time, zone)?, zone))));
    }

    let mut windows = Vec::new();
    let mut awaited = Vec::new();
    for (time, zone) in times {
        // As with a schedule, a later run makes up for a time.
        if follower.has_run_for(time..=time.max(ledger.now())) {
            continue;
        }
        let window = follower.cadence.window(time, zone);
        if !windows.contains(&window) {
            windows.push(window);
            awaited.extend(missing_in(&follower, window, time, zone));
        }
    }
    awaited
}

/// Returns the followed workflows whose last success does not count because of its parameters, each with that run.
#[must_use]
pub fn passed_over(ledger: &Ledger, versions: &Versions, row: &ScheduleRow) -> Vec<(String, JobId)> {
    let Some(follower) = Follower::read(Catalog { ledger, versions }, &row.schedule) else { return Vec::new() };

    let mut found = Vec::new();
    // A follower that chooses parameters passes over the others on purpose.
    for upstream in follower.upstreams.iter().filter(|upstream| upstream.link.params.is_null()) {
        let mut runs = ledger.runs_for(&upstream.link.name, UnixMs(0)..=ledger.now());
        if let Some((run, _)) = runs.rfind(|(_, run)| run.state == StateName::Succeeded)
            && !upstream.selection.counts(run)
        {
            found.push((upstream.link.name.clone(), run));
        }
    }
    found
}

/// Returns the last scheduled time of a workflow and the time of its last run, unless they were over before `since`.
fn latest_times(upstream: &Upstream<'_>, since: UnixMs, until: UnixMs) -> Vec<UnixMs> {
    let timetables = upstream.cadence.timetables();
    let scheduled = timetables.iter().filter_map(|timetable| timetable.last_before(until.plus(1)));

    let runs = upstream.selection.catalog.ledger.runs_for(&upstream.link.name, UnixMs(0)..=until);
    let last_run = runs.rev().take(RUNS_READ_MAX).find(|(id, run)| {
        run.state != StateName::Cancelled
            && run.finished_at.is_none_or(|at| at >= since)
            && upstream.selection.counts(*id)
    });
    scheduled.filter(|time| *time >= since).chain(last_run.map(|(_, run)| run.time)).collect()
}

/// Returns the time in the window for each schedule behind a workflow, or `None` if a schedule has none there.
fn scheduled_times(upstream: &Upstream<'_>, window: Window, near: UnixMs, zone: &str) -> Option<Vec<UnixMs>> {
    let is_inside =
        |own: &UnixMs| upstream.link.follower_time(*own, zone).is_some_and(|time| window.contains(time, zone));

    let mut times = Vec::new();
    for timetable in upstream.cadence.timetables() {
        let nearest = [timetable.last_before(near.plus(1)), timetable.next_after(near)];
        times.push(nearest.into_iter().flatten().find(is_inside)?);
    }
    Some(times)
}

fn missing_in(follower: &Follower<'_>, window: Window, time: UnixMs, zone: &str) -> Vec<Awaited> {
    let mut missing = Vec::new();
    let mut last_scheduled = None;
    let mut is_expected = true;
    for upstream in &follower.upstreams {
        let runs = RunsInPeriod::read(upstream, window, time, zone);
        // A follower of several workflows gets one run in a period.
        if follower.upstreams.len() > 1 && runs.times().any(|other| follower.has_run_for(other..=other)) {
            return Vec::new();
        }

        let own_zone = upstream.cadence.zone().unwrap_or(zone);
        let Some(near) = upstream.link.own_time(time, own_zone) else { continue };
        let scheduled = scheduled_times(upstream, window, near, own_zone);
        let note = if scheduled.is_some() { "" } else { ", and none is scheduled" };
        is_expected &= scheduled.is_some();
        let own_time = scheduled.into_iter().flatten().max();
        last_scheduled = last_scheduled.max(own_time);

        if !matches!(runs.standing(time), Standing::Succeeded(..)) {
            missing.push((upstream.link.name.clone(), own_time.unwrap_or(near), runs.describe(time) + note));
        }
    }

    let due = is_expected.then_some(last_scheduled.unwrap_or(time));
    missing.into_iter().map(|(workflow, time, reason)| Awaited { workflow, time, reason, due }).collect()
}
