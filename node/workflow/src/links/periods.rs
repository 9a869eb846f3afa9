//! The periods that scheduled times stand for. A run for any time in a period does the work of that period.
//!
//! The period of a time is the longest unit of the calendar in which the schedule has no other time: the day for a nightly
//! workflow, the hour for an hourly one. So a run by hand for midnight counts for 02:30, and so does a run from before the
//! schedule has moved.

use relais_core::timetable::Timetable;
use relais_protocol::time::UnixMs;

const HOUR_S: i64 = 3_600;
const DAY_S: i64 = 24 * HOUR_S;
/// No period is longer.
pub const PERIOD_MS_MAX: u64 = 32 * 1_000 * DAY_S as u64;

/// A unit of the calendar, in the time zone of the schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Unit {
    Month,
    /// From Monday to Sunday.
    Week,
    Hours(i64),
    Seconds(i64),
}

/// Longest first.
const UNITS: [Unit; 12] = [
    Unit::Month,
    Unit::Week,
    Unit::Hours(24),
    Unit::Hours(12),
    Unit::Hours(6),
    Unit::Hours(3),
    Unit::Seconds(HOUR_S),
    Unit::Seconds(1_800),
    Unit::Seconds(900),
    Unit::Seconds(300),
    Unit::Seconds(60),
    Unit::Seconds(1),
];

/// A certain month, week, day or part of a day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Period {
    unit: Unit,
    number: i64,
}

impl Period {
    /// Returns all periods in which a time lies, longest first.
    #[must_use]
    pub fn around(time: UnixMs, zone: &str) -> [Self; UNITS.len()] {
        let local = time.in_zone(zone);
        let second = local.timestamp().as_second();
        let on_the_clock = second + i64::from(local.offset().seconds());

        UNITS.map(|unit| {
            let number = match unit {
                Unit::Month => i64::from(local.year()) * 12 + i64::from(local.month()),
                // 1970 began on a Thursday.
                Unit::Week => (on_the_clock + 3 * DAY_S) / (7 * DAY_S),
                Unit::Hours(hours) => on_the_clock / (hours * HOUR_S),
                // An hour that the clocks repeat is two periods.
                Unit::Seconds(length) => second - on_the_clock % length,
            };
            Self { unit, number }
        })
    }

    /// Returns the day of a time. Days with the same date are equal, whatever their zones.
    pub(crate) fn day_of(time: UnixMs, zone: &str) -> Self {
        let [_month, _week, day, ..] = Self::around(time, zone);
        day
    }

    /// Returns whether it is a part of a day.
    pub(crate) fn is_shorter_than_a_day(self) -> bool {
        !matches!(self.unit, Unit::Month | Unit::Week | Unit::Hours(24))
    }

    /// Returns whether it is a week or a month.
    pub(crate) fn is_longer_than_a_day(self) -> bool {
        matches!(self.unit, Unit::Month | Unit::Week)
    }

    /// Returns the scheduled times just before and after a time, each with its period.
    pub(crate) fn nearest(time: UnixMs, timetable: &Timetable, zone: &str) -> Vec<(UnixMs, Self)> {
        let times: Vec<UnixMs> =
            timetable.last_before(time.plus(1)).into_iter().chain(timetable.next_after(time)).collect();
        times.iter().copied().zip(Self::of_times(&times, timetable, zone)).collect()
    }

    /// Returns the scheduled time for which a run at `time` counts, with its period.
    #[must_use]
    pub fn containing(time: UnixMs, timetable: &Timetable, zone: &str) -> Option<(UnixMs, Self)> {
        let around = Self::around(time, zone);
        Self::nearest(time, timetable, zone).into_iter().find(|(_, period)| around.contains(period))
    }

    /// Returns the period of each of these times, which follow each other in the timetable.
    #[must_use]
    pub fn of_times(times: &[UnixMs], timetable: &Timetable, zone: &str) -> Vec<Self> {
        let period_at = |at: usize| {
            let before = if at > 0 { Some(times[at - 1]) } else { timetable.last_before(times[at]) };
            let after = times.get(at + 1).copied().or_else(|| timetable.next_after(times[at]));
            let shared: Vec<Self> = before.into_iter().chain(after).flat_map(|time| Self::around(time, zone)).collect();

            let [longer @ .., shortest] = Self::around(times[at], zone);
            longer.into_iter().find(|period| !shared.contains(period)).unwrap_or(shortest)
        };
        (0..times.len()).map(period_at).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts_for(cron: &str, scheduled: &str, run: &str) -> bool {
        const ZONE: &str = "America/New_York";
        let [scheduled, run] = [scheduled, run].map(|text| UnixMs::parse_rfc3339(&format!("2026-{text}")).unwrap());
        let timetable = Timetable::new(cron, ZONE, &Default::default()).unwrap();
        Period::around(run, ZONE).contains(&Period::of_times(&[scheduled], &timetable, ZONE)[0])
    }

    #[test]
    fn a_run_counts_for_the_time_in_whose_period_it_lies() {
        assert!(counts_for("0 23 * * *", "06-10T23:00:00-04:00", "06-10T00:00:00-04:00"));
        assert!(!counts_for("0 23 * * *", "06-10T23:00:00-04:00", "06-11T00:00:00-04:00"));
        assert!(!counts_for("0 6 * * mon-fri", "06-12T06:00:00-04:00", "06-13T06:00:00-04:00"));
        assert!(counts_for("0 6 * * tue", "06-09T06:00:00-04:00", "06-08T06:00:00-04:00"));
        assert!(!counts_for("0 6 * * tue", "06-09T06:00:00-04:00", "06-07T06:00:00-04:00"));
        assert!(counts_for("0 6 2 * *", "06-02T06:00:00-04:00", "06-01T06:00:00-04:00"));
        assert!(counts_for("0 7,19 * * *", "06-10T19:00:00-04:00", "06-10T18:00:00-04:00"));
        assert!(counts_for("30 * * * *", "06-10T08:30:00-04:00", "06-10T08:00:00-04:00"));
        assert!(!counts_for("30 * * * *", "11-01T01:30:00-04:00", "11-01T01:30:00-05:00"));
    }
}
