//! The times of a schedule: those of its cron expression or its interval, less the dates on which it does not run.

mod holidays;

use crate::cron::{Cron, CronError};
use jiff::civil::Date;
use jiff::tz::TimeZone;
use relais_protocol::fields::{Fields, of};
use relais_protocol::schedules::date_move::DateMove;
use relais_protocol::schedules::schedule::{DefinitionKind, Schedule};
use relais_protocol::time::{UnixMs, duration_text};

/// After so many skipped days in a row, a schedule counts as one that never runs.
const SKIPPED_DAYS_MAX: usize = 2_000;

/// The times of a schedule.
#[derive(Clone, Debug)]
pub struct Timetable {
    rule: Rule,
    zone: String,
    /// Sorted.
    skip_dates: Vec<String>,
    move_skipped: Option<DateMove>,
}

#[derive(Clone, Debug)]
enum Rule {
    Cron(Cron),
    /// The multiples of so many ms since 1970. So the times depend neither on when it was set nor on a change of the clocks.
    Every(u64),
    /// A service, or a workflow that only starts on request.
    Never,
}

impl Rule {
    fn next_after(&self, time: UnixMs) -> Option<UnixMs> {
        match self {
            Self::Cron(cron) => cron.next_after(time),
            Self::Every(ms) => (time.0 / ms + 1).checked_mul(*ms).map(UnixMs),
            Self::Never => None,
        }
    }
}

impl Timetable {
    /// Returns the times of a stored schedule.
    ///
    /// # Errors
    /// If another version has accepted an expression or a zone that this one can't read.
    pub fn of(schedule: &Schedule) -> Result<Self, CronError> {
        if schedule.kind() != DefinitionKind::Schedule && schedule.cron.is_empty() && schedule.fields.every().is_none()
        {
            return Ok(Self {
                rule: Rule::Never,
                zone: schedule.time_zone.clone(),
                skip_dates: Vec::new(),
                move_skipped: None,
            });
        }
        Self::new(&schedule.cron, &schedule.time_zone, &schedule.fields)
    }

    /// Returns the times of a schedule with these values.
    ///
    /// # Errors
    /// If the expression or the zone is invalid.
    pub fn new(cron: &str, zone: &str, fields: &Fields<of::Schedule>) -> Result<Self, CronError> {
        let rule = match fields.every() {
            Some(_) if TimeZone::get(zone).is_err() => return Err(CronError::Zone(zone.chars().take(80).collect())),
            Some(ms) => Rule::Every((*ms).max(1)),
            None => Rule::Cron(Cron::parse(cron, zone)?),
        };
        let mut skip_dates = fields.skip_dates().cloned().unwrap_or_default();
        skip_dates.sort_unstable();
        Ok(Self { rule, zone: zone.to_owned(), skip_dates, move_skipped: fields.move_skipped().copied() })
    }

    /// Returns the cron expression to store, or an empty text for an interval.
    #[must_use]
    pub fn cron_text(&self) -> &str {
        match &self.rule {
            Rule::Cron(cron) => cron.text(),
            Rule::Every(_) | Rule::Never => "",
        }
    }

    /// Describes the times in English.
    #[must_use]
    pub fn description(&self) -> String {
        let times = match &self.rule {
            Rule::Cron(cron) => cron.description(),
            Rule::Every(ms) => format!("every {}", duration_text(*ms)),
            Rule::Never => "on request".to_owned(),
        };
        let instead = match self.move_skipped {
            Some(DateMove::Before) => " (moved to the previous working day)",
            Some(DateMove::After) => " (moved to the next working day)",
            Some(DateMove::Never) | None => "",
        };
        match self.skip_dates.as_slice() {
            [] => times,
            dates if dates.len() <= 3 => format!("{times}, but not on {}{instead}", dates.join(", ")),
            dates => format!("{times}, but not on {} dates{instead}", dates.len()),
        }
    }

    /// Returns the warnings about its cron expression.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        match &self.rule {
            Rule::Cron(cron) => cron.warnings(),
            Rule::Every(_) | Rule::Never => Vec::new(),
        }
    }

    /// Returns the first time after `time`, if there is one.
    #[must_use]
    pub fn next_after(&self, time: UnixMs) -> Option<UnixMs> {
        let unmoved = self.next_unmoved(time);
        match self.move_skipped {
            Some(DateMove::Before | DateMove::After) => self.next_moved(time, unmoved).or(unmoved),
            Some(DateMove::Never) | None => unmoved,
        }
    }

    fn is_skipped(&self, date: Date) -> bool {
        let of_each_year = format!("{:02}-{:02}", date.month(), date.day());
        [date.to_string(), of_each_year].iter().any(|text| self.skip_dates.binary_search(text).is_ok())
    }

    fn next_unmoved(&self, mut time: UnixMs) -> Option<UnixMs> {
        for _ in 0..SKIPPED_DAYS_MAX {
            let next = self.rule.next_after(time)?;
            if self.skip_dates.is_empty() {
                return Some(next);
            }
            let local = next.in_zone(&self.zone);
            if !self.is_skipped(local.date()) {
                return Some(next);
            }
            time = UnixMs(u64::try_from(local.end_of_day().ok()?.timestamp().as_millisecond()).ok()?).max(next);
        }
        None
    }

    /// Returns the last time before `time`, if there was one within the years before it.
    #[must_use]
    pub fn last_before(&self, time: UnixMs) -> Option<UnixMs> {
        const SEARCHED_MS: u64 = 9 * 366 * 86_400_000;
        let next = |after: u64| self.next_after(UnixMs(after)).filter(|next| *next < time);
        let (mut low, mut high) = (time.0.saturating_sub(SEARCHED_MS), time.0);
        while high - low > 1 {
            let middle = low + (high - low) / 2;
            if next(middle).is_some() { low = middle } else { high = middle }
        }
        next(low)
    }

    /// Returns the next `count` times after `time`.
    #[must_use]
    pub fn next_times(&self, time: UnixMs, count: usize) -> Vec<UnixMs> {
        std::iter::successors(self.next_after(time), |time| self.next_after(*time)).take(count).collect()
    }
}

/// Returns whether a text is a date like `2026-12-31`, or a day of each year like `12-31`.
#[must_use]
pub fn is_skip_date(text: &str) -> bool {
    let date = if text.len() == "12-31".len() { format!("2024-{text}") } else { text.to_owned() };
    date.parse::<Date>().is_ok_and(|parsed| parsed.to_string() == date)
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_protocol::fields::{FieldOf, field};

    fn times(cron: &str, fields: impl IntoIterator<Item = impl FieldOf<of::Schedule>>, after: &str) -> Vec<String> {
        let timetable = Timetable::new(cron, "Europe/Paris", &fields.into_iter().collect()).unwrap();
        let times = timetable.next_times(UnixMs::parse_rfc3339(after).unwrap(), 3);
        times.into_iter().map(|time| time.rfc3339()[5..16].to_owned()).collect()
    }

    #[test]
    fn an_interval_goes_on_evenly_through_midnight_and_a_change_of_the_clocks() {
        let every = [field::Every(90 * 60_000)];
        assert_eq!(times("", every, "2026-10-24T23:00:00Z"), ["10-25T00:00", "10-25T01:30", "10-25T03:00"]);
    }

    #[test]
    fn the_time_before_is_found_for_rare_and_frequent_times() {
        let before = |cron: &str, time: &str| {
            let timetable = Timetable::new(cron, "UTC", &Fields::default()).unwrap();
            timetable.last_before(UnixMs::parse_rfc3339(time).unwrap()).unwrap().rfc3339()[..19].to_owned()
        };
        assert_eq!(before("0 0 29 2 *", "2028-02-29T00:00:00Z"), "2024-02-29T00:00:00");
        assert_eq!(before("* * * * * *", "2026-01-01T00:00:00Z"), "2025-12-31T23:59:59");
        assert_eq!(before("30 2 * * *", "2026-01-01T12:00:00Z"), "2026-01-01T02:30:00");
    }

    #[test]
    fn dates_are_skipped_in_the_zone_of_the_schedule() {
        let dates = || field::SkipDates(vec!["12-25".to_owned(), "2026-12-26".to_owned()]);
        assert_eq!(
            times("30 0 * * *", [dates()], "2026-12-23T12:00:00Z"),
            ["12-23T23:30", "12-26T23:30", "12-27T23:30"]
        );
        assert_eq!(times("* * * * * *", [dates()], "2027-12-24T22:59:59Z")[0], "12-25T23:00");
        assert!(times("0 9 25 12 *", [dates()], "2026-01-01T00:00:00Z").is_empty());
        assert_eq!(["02-29", "2026-02-29", "20261231", "1-1"].map(is_skip_date), [true, false, false, false]);
    }
}
