//! Finds schedules that pair badly or never, by trying them for a year.

use crate::definition::Workflow;
use crate::definition::links::{Followed, SAMPLE_TIME};
use jiff::civil::Date;
use relais_core::timetable::Timetable;
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};

const HOUR_MS: u64 = 3_600_000;
const YEAR_MS: u64 = 366 * 24 * HOUR_MS;
/// Runs on two dates that are at most so far apart look like the work of one night.
const NIGHT_MS: u64 = 8 * HOUR_MS;

/// The times of a workflow in one year.
pub(super) struct Year {
    followed: Followed,
    timetable: Timetable,
    /// Its first time for each date of the follower.
    times: BTreeMap<Date, UnixMs>,
}

impl Year {
    /// Returns `None` if the schedule of `clock` has no times.
    pub(super) fn of(followed: &Followed, clock: &Workflow) -> Option<Self> {
        let timetable = clock.times.timetable()?;
        let zone = clock.times.time_zone();

        let mut times = BTreeMap::new();
        let mut reached = followed.own_time(SAMPLE_TIME, &zone)?;
        let end = reached.plus(YEAR_MS);
        while let Some(time) = timetable.next_after(reached).filter(|time| *time < end) {
            times.insert(followed.follower_time(time, &zone)?.in_zone(&zone).date(), time);
            let (_, end_of_day) = UnixMs::bounds_of_date(&time.in_zone(&zone).date().to_string(), &zone)?;
            reached = end_of_day.max(time);
        }
        (!times.is_empty()).then(|| Self { followed: followed.clone(), timetable, times })
    }
}

/// Returns the warning for the workflows of one `on.after`.
pub(super) fn of_follower(years: &[Year]) -> Option<String> {
    let mut common: BTreeSet<&Date> = years.first()?.times.keys().collect();
    common.retain(|date| years.iter().all(|year| year.times.contains_key(*date)));
    if common.is_empty() {
        let names: Vec<String> = years.iter().map(|year| format!("`{}`", year.followed.name)).collect();
        return Some(format!(
            "{} are never scheduled for the same date, so their scheduled runs will never trigger this workflow; \
             to pair runs from different dates, use {{workflow: NAME, shift: -1d}}. Alternatively, \
              trigger on one workflow and add a `wait` \
             step for the other",
            names.join(" and ")
        ));
    }

    years.iter().find_map(|evening| years.iter().find_map(|morning| across_midnight(evening, morning)))
}

/// Warns if the run of `evening` is much nearer to the next run of `morning` than to the one of its own date.
pub(super) fn across_midnight(evening: &Year, morning: &Year) -> Option<String> {
    // A shift shows that the author has thought of the dates.
    if evening.followed.shift.is_some() || morning.followed.shift.is_some() {
        return None;
    }

    // The year can begin in the middle of its first date.
    let mut pairs = evening.times.iter().skip(1).filter_map(|(date, late)| Some((*morning.times.get(date)?, *late)));
    let (early, late) = pairs.find(|&(early, late)| {
        let is_same_night = |next: UnixMs| next > late && next.since(late) <= NIGHT_MS;
        late > early.plus(12 * HOUR_MS) && morning.timetable.next_after(early).is_some_and(is_same_night)
    })?;

    let hours = late.since(early) / HOUR_MS;
    let (evening, morning) = (&evening.followed.name, &morning.followed.name);
    Some(format!(
        "each run of `{morning}` is paired with the `{evening}` run for the same date, which starts {hours} hours \
         later; to use the previous evening's run, write {{workflow: {evening}, shift: -1d}}. To keep the \
         current pairing, set `shift: 0d`"
    ))
}
