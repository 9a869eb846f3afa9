//! Moves the times of a skipped date to a working day, and warns of the runs that skipped dates take away.
//!
//! A moved time is a scheduled time like any other. So the dispatcher, previews and backfills need not know of moves.

use super::{SKIPPED_DAYS_MAX, Timetable};
use jiff::civil::{Date, Weekday};
use jiff::{Span, Timestamp, ToSpan};
use relais_protocol::schedules::date_move::DateMove;
use relais_protocol::time::UnixMs;
use std::collections::BTreeSet;

/// The search for a working day ends after so many days.
const MOVED_DAYS_MAX: usize = 366;
/// Later dates get their warnings when the earlier ones have passed.
const WARNINGS_MAX: usize = 3;
const DAY_MS: u64 = 86_400_000;

/// A time before 1970 becomes the earliest one.
fn unix(time: Timestamp) -> UnixMs {
    UnixMs(time.as_millisecond().max(0).unsigned_abs())
}

impl Timetable {
    fn date_of(&self, time: UnixMs) -> Date {
        time.in_zone(&self.zone).date()
    }

    /// Returns the first time of the rule on this date or later, skipped or not.
    fn first_from(&self, date: Date) -> Option<UnixMs> {
        let start = unix(date.in_tz(&self.zone).ok()?.timestamp());
        self.rule.next_after(UnixMs(start.0.saturating_sub(1)))
    }

    fn first_on(&self, date: Date) -> Option<UnixMs> {
        self.first_from(date).filter(|time| self.date_of(*time) == date)
    }

    /// Returns the nearest other working day in the direction of `step`.
    fn working_day(&self, date: Date, step: Span) -> Option<Date> {
        let mut days = date.series(step).skip(1).take(MOVED_DAYS_MAX);
        days.find(|day| !matches!(day.weekday(), Weekday::Saturday | Weekday::Sunday) && !self.is_skipped(*day))
    }

    /// Returns the day that gets the times of a skipped date. A day with times of its own gets no more.
    fn substitute(&self, skipped: Date) -> Option<Date> {
        let step = match self.move_skipped? {
            DateMove::Before => (-1).day(),
            DateMove::After => 1.day(),
            DateMove::Never => return None,
        };
        self.working_day(skipped, step).filter(|day| self.first_on(*day).is_none())
    }

    /// Returns the same time of day on another date.
    fn moved_to(&self, date: Date, time: UnixMs) -> Option<UnixMs> {
        let local = date.to_datetime(time.in_zone(&self.zone).time());
        Some(unix(local.in_tz(&self.zone).ok()?.timestamp()))
    }

    /// Returns the first moved time after `time`, if it comes before the next `unmoved` one.
    pub(super) fn next_moved(&self, time: UnixMs, unmoved: Option<UnixMs>) -> Option<UnixMs> {
        // No time moves across a working day. So only the dates between these two working days matter.
        let mut date = self.working_day(self.date_of(time), (-1).day())?;
        let end = unmoved.and_then(|unmoved| self.working_day(self.date_of(unmoved), 1.day()));

        let mut last_substitute = None;
        for _ in 0..SKIPPED_DAYS_MAX {
            let first = self.first_from(date.tomorrow().ok()?)?;
            date = self.date_of(first);
            if end.is_some_and(|end| date >= end) {
                return None;
            }

            // Of several dates that move to one day, the first gives the times.
            if self.is_skipped(date)
                && let Some(substitute) = self.substitute(date)
                && last_substitute.replace(substitute) != Some(substitute)
                && let Some(moved) = self.next_on_substitute(first, substitute, time)
            {
                return unmoved.is_none_or(|unmoved| moved < unmoved).then_some(moved);
            }
        }
        None
    }

    /// Moves the times of the day that begins with `first`, and returns the next one after `time`.
    fn next_on_substitute(&self, first: UnixMs, substitute: Date, time: UnixMs) -> Option<UnixMs> {
        let skipped = self.date_of(first);
        let local = time.in_zone(&self.zone);

        // A day can have 86,400 times, so the search begins at the same time of day. If the clocks have changed, it begins
        // at the earlier reading.
        let offset = local.offset().min(UnixMs(time.0.saturating_sub(DAY_MS)).in_zone(&self.zone).offset());
        let on_skipped = offset.to_datetime(local.timestamp()).checked_add(skipped.duration_since(substitute)).ok()?;
        let from = unix(local.time_zone().to_ambiguous_timestamp(on_skipped).earlier().ok()?);

        let start = if from < first { Some(first) } else { self.rule.next_after(from) };
        std::iter::successors(start, |planned| self.rule.next_after(*planned))
            .take_while(|planned| self.date_of(*planned) == skipped)
            .filter_map(|planned| self.moved_to(substitute, planned))
            .find(|moved| *moved > time)
    }

    /// Returns warnings about the coming runs that skipped dates take away. The schedule was last changed at `set_at`.
    #[must_use]
    pub fn lost_runs(&self, set_at: UnixMs, now: UnixMs) -> Vec<String> {
        if self.move_skipped == Some(DateMove::Never) {
            return Vec::new();
        }

        // A day of each year is no date in a year that lacks it, as 02-29 often is.
        let today = self.date_of(now);
        let in_full = |text: &String| {
            if text.len() > "12-31".len() {
                return vec![text.clone()];
            }
            (today.year()..=today.year() + 1).map(|year| format!("{year}-{text}")).collect()
        };
        let dates: BTreeSet<Date> =
            self.skip_dates.iter().flat_map(in_full).filter_map(|text| text.parse().ok()).collect();
        dates.range(today..).filter_map(|date| self.lost_run(*date, set_at)).take(WARNINGS_MAX).collect()
    }

    fn lost_run(&self, skipped: Date, set_at: UnixMs) -> Option<String> {
        let first = self.first_on(skipped)?;
        let month = skipped.strftime("%B %Y");
        let is_monthly = self.is_only_day(skipped, skipped.first_of_month(), skipped.last_of_month());

        if self.move_skipped.is_some() {
            let substitute = self.substitute(skipped)?;
            if self.moved_to(substitute, first)? <= set_at {
                return Some(format!(
                    "the run for {skipped} would move to {substitute}, but that time has already passed; if it hasn't run, start it manually"
                ));
            }
            return (is_monthly && substitute.month() != skipped.month()).then(|| {
                format!("the only run in {month} moves to {substitute}, which is in a different month; check that the job can handle that")
            });
        }

        let monday = skipped.checked_sub(skipped.weekday().to_monday_zero_offset().days()).ok()?;
        let period = if is_monthly {
            month.to_string()
        } else if self.is_only_day(skipped, monday, monday.checked_add(6.days()).ok()?) {
            format!("the week of {monday}")
        } else {
            return None;
        };
        Some(format!(
            "{period} will have no run, because {skipped} is skipped. To move the run to a working day, set `move_skipped` to \
             `before` or `after`; if you meant to skip it, set it to `never`"
        ))
    }

    /// Returns whether the rule has no times on the other dates from `start` to `end`.
    fn is_only_day(&self, date: Date, start: Date, end: Date) -> bool {
        let day_from = |from: Date| self.first_from(from).map(|time| self.date_of(time));
        day_from(start) == Some(date) && date.tomorrow().ok().and_then(day_from).is_none_or(|next| next > end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use DateMove::{After, Before, Never};
    use relais_protocol::fields::{Fields, field};

    const ZONE: &str = "Europe/Paris";

    fn timetable(cron: &str, dates: &str, direction: Option<DateMove>) -> Timetable {
        let dates = field::SkipDates(dates.split(' ').map(str::to_owned).collect());
        Timetable::new(cron, ZONE, &Fields::of(dates).with_optional(direction.map(field::MoveSkipped))).unwrap()
    }

    fn start_of(date: &str) -> UnixMs {
        UnixMs::bounds_of_date(date, ZONE).unwrap().0
    }

    #[test]
    fn a_skipped_date_moves_past_weekends_and_other_holidays() {
        let cases = [
            ("0 18 LW * *", "2027-05-31", Before, "2027-04-01", "04-30 18, 05-28 18, 06-30 18"),
            ("0 18 LW * *", "2027-05-31 05-28", Before, "2027-04-01", "04-30 18, 05-27 18, 06-30 18"),
            ("0 18 LW * *", "2027-05-31", Never, "2027-04-01", "04-30 18, 06-30 18, 07-30 18"),
            ("0 0 1 * *", "01-01", After, "2026-11-15", "12-01 00, 01-04 00, 02-01 00"),
            ("0 9 25 12 *", "12-25", After, "2026-01-01", "12-28 09, 12-27 09, 12-26 09"),
            // Summer time begins between Good Friday and Easter Monday.
            ("0 9,17 * * fri", "2027-03-26 2027-03-29", After, "2027-03-20", "03-30 09, 03-30 17, 04-02 09"),
            // No day runs twice.
            ("0 9 * * *", "12-25", Before, "2026-12-24", "12-24 09, 12-26 09, 12-27 09"),
            ("0 9 * * thu,fri", "12-24 12-25", Before, "2026-12-20", "12-23 09, 12-31 09, 01-01 09"),
            // A moved time can overtake another one.
            ("0 9 * * sat,mon", "2027-05-31", Before, "2027-05-25", "05-28 09, 05-29 09, 06-05 09"),
            ("0 9 * * fri,sat", "12-25", After, "2026-12-20", "12-26 09, 12-28 09, 01-01 09"),
        ];
        for (cron, dates, direction, from, expected) in cases {
            let timetable = timetable(cron, dates, Some(direction));
            let times = timetable.next_times(start_of(from), 3);
            let shown: Vec<String> =
                times.iter().map(|time| time.in_zone(ZONE).strftime("%m-%d %H").to_string()).collect();
            assert_eq!(shown.join(", "), expected, "{cron}");

            // A new dispatcher or a backfill can begin at any moment, and must find the same times.
            for pair in times.windows(2) {
                assert_eq!(timetable.last_before(pair[1]), Some(pair[0]), "{cron}");
                for between in (pair[0].0..pair[1].0).rev().step_by(5 * 3_600_000).take(30) {
                    assert_eq!(timetable.next_after(UnixMs(between)), Some(pair[1]), "{cron}");
                }
            }
        }
    }

    #[test]
    fn a_warning_names_the_period_that_loses_its_only_run() {
        let now = start_of("2027-01-10");
        let warnings = |cron, dates, direction| timetable(cron, dates, direction).lost_runs(now, now).join("\n");
        assert!(warnings("0 18 LW * *", "05-31", None).starts_with("May 2027 will have no run"));
        assert!(warnings("0 9 * * fri", "2027-03-26", None).starts_with("the week of 2027-03-22 will have no run"));
        assert!(warnings("0 18 LW * *", "05-31", Some(After)).contains("May 2027 moves to 2027-06-01"));

        assert_eq!(warnings("0 18 LW * *", "05-31", Some(Before)), "");
        assert_eq!(warnings("0 18 LW * *", "05-31", Some(Never)), "");
        assert_eq!(warnings("0 18 LW * *", "2026-12-31 2027-05-28", None), "");
        assert_eq!(warnings("0 18 * * mon-fri", "05-31 02-29", None), "");
    }

    #[test]
    fn a_move_that_is_set_too_late_is_a_warning() {
        let timetable = timetable("0 18 LW * *", "2027-05-31", Some(Before));
        let sunday = start_of("2027-05-30");
        assert!(timetable.lost_runs(sunday, sunday)[0].contains("2027-05-28, but that time has already passed"));
        assert!(timetable.lost_runs(start_of("2027-05-28"), sunday).is_empty());
    }
}
