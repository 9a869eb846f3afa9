//! Calculates with dates and times in a time zone: the filters `add`, `format` and `start_of`.
//!
//! A date stays a date. A time is written in UTC like `run.time`, so that two times compare as texts.

use crate::names::unknown;
use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Span, Timestamp, ZonedDateTime};
use relais_protocol::time::UnixMs;

const PERIODS: [&str; 7] = ["minute", "hour", "day", "week", "month", "quarter", "year"];
const PATTERN_BYTES_MAX: usize = 200;
const OUT_OF_RANGE: &str = "the result is outside the years 1 to 9999";

/// Reads a time, or a date as its start.
pub(crate) fn parse(text: &str, zone: &str) -> Result<UnixMs, String> {
    let start_of_date = || if text.contains(':') { None } else { Some(UnixMs::bounds_of_date(text, zone)?.0) };
    let time = UnixMs::parse_rfc3339(text).ok().or_else(start_of_date);
    time.ok_or_else(|| format!("`{text:.80}` is neither a date like 2026-12-31 nor a time like 2026-12-31T02:30:00Z"))
}

/// A time, or the first moment of a date.
struct Moment {
    local: ZonedDateTime,
    is_date: bool,
}

impl Moment {
    fn parse(text: &str, time_zone: &str) -> Result<Self, String> {
        let zone = TimeZone::get(time_zone).unwrap_or(TimeZone::UTC);
        if let Ok(time) = text.parse::<Timestamp>() {
            return Ok(Self { local: time.to_zoned_datetime(zone), is_date: false });
        }

        // Databases give times without an offset.
        let civil: DateTime = text.parse().map_err(|_| {
            format!("`{text:.60}` is neither a date like 2026-12-31 nor a time like 2026-12-31T02:30:00Z")
        })?;
        let local = civil.to_zoned_datetime(zone).map_err(|_| OUT_OF_RANGE)?;
        Ok(Self { local, is_date: !text.contains(['T', 't', ' ']) })
    }

    fn into_text(self) -> Result<String, String> {
        if self.local.year() < 1 {
            return Err(OUT_OF_RANGE.to_owned());
        }
        Ok(if self.is_date { self.local.date().to_string() } else { format!("{:.3}", self.local.timestamp()) })
    }
}

/// An amount like `-1d` or `1mo12h`. Months and days follow the calendar, and seconds are time that passes.
#[derive(Default)]
struct Amount {
    months: i64,
    days: i64,
    seconds: Option<i64>,
}

impl Amount {
    fn parse(text: &str) -> Result<Self, String> {
        Self::read(text.trim()).ok_or_else(|| {
            format!(
                "`{text:.60}` is not a valid time offset; use a value like -1d or 1h30m, with the units y, mo, w, d, h, m and s"
            )
        })
    }

    fn read(text: &str) -> Option<Self> {
        let sign = if text.starts_with('-') { -1 } else { 1 };
        let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
        let mut amount = Self::default();
        loop {
            let (digits, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit())?);
            let (unit, after) = after.split_at(after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len()));
            let (total, factor) = match unit.trim() {
                "y" | "year" | "years" => (&mut amount.months, 12),
                "mo" | "month" | "months" => (&mut amount.months, 1),
                "w" | "week" | "weeks" => (&mut amount.days, 7),
                "d" | "day" | "days" => (&mut amount.days, 1),
                "h" | "hour" | "hours" => (amount.seconds.get_or_insert(0), 3_600),
                "m" | "min" | "minute" | "minutes" => (amount.seconds.get_or_insert(0), 60),
                "s" | "second" | "seconds" => (amount.seconds.get_or_insert(0), 1),
                _ => return None,
            };
            *total = total.checked_add(digits.parse::<i64>().ok()?.checked_mul(sign * factor)?)?;

            if after.is_empty() {
                return Some(amount);
            }
            rest = after;
        }
    }

    fn after(&self, start: &ZonedDateTime) -> Result<ZonedDateTime, jiff::Error> {
        let of_calendar = Span::new().try_months(self.months)?.try_days(self.days)?;
        start.checked_add(of_calendar)?.checked_add(SignedDuration::from_secs(self.seconds.unwrap_or(0)))
    }
}

/// Moves a time by an amount like `-1d`.
pub(crate) fn shift(time: UnixMs, by: &str, time_zone: &str) -> Result<UnixMs, String> {
    let shifted = Amount::parse(by)?.after(&time.in_zone(time_zone)).map_err(|_| OUT_OF_RANGE)?;
    u64::try_from(shifted.timestamp().as_millisecond()).map(UnixMs).map_err(|_| "the result is before 1970".to_owned())
}

/// Moves a date or a time. Hours, minutes and seconds make a time of a date.
pub(crate) fn add(value: &str, by: &str, time_zone: &str) -> Result<String, String> {
    let start = Moment::parse(value, time_zone)?;
    let amount = Amount::parse(by)?;
    if start.is_date && by.trim_matches(|c: char| !c.is_alphabetic()) == "m" {
        return Err("`m` is ambiguous for a date; write `mo` for months, or `min` for minutes".to_owned());
    }

    let local = amount.after(&start.local).map_err(|_| OUT_OF_RANGE)?;
    Moment { local, is_date: start.is_date && amount.seconds.is_none() }.into_text()
}

/// Writes a date or a time with a pattern of `strftime`.
pub(crate) fn format(value: &str, pattern: &str, time_zone: &str) -> Result<String, String> {
    let wrong = || format!("`{pattern:.60}` is not a valid date format; use one like %Y-%m-%d or %d.%m.%Y %H:%M");
    // `YYYY-MM-DD` would come out as it is.
    if !pattern.contains('%') || pattern.len() > PATTERN_BYTES_MAX {
        return Err(wrong());
    }
    jiff::fmt::strtime::format(pattern, &Moment::parse(value, time_zone)?.local).map_err(|_| wrong())
}

/// Returns the beginning of the period in which a date or a time lies. A week begins on Monday.
pub(crate) fn start_of(value: &str, period: &str, time_zone: &str) -> Result<String, String> {
    let Moment { local, is_date } = Moment::parse(value, time_zone)?;
    let date = local.date();
    let midnight = |date: Date| date.to_zoned_datetime(local.time_zone().clone());
    // To set the clock instead would lose which of two repeated hours is meant.
    let back = |minutes: i8| {
        let seconds = i64::from(minutes) * 60 + i64::from(local.second());
        local.checked_sub(SignedDuration::new(seconds, local.subsec_nanosecond()))
    };

    let start = match period {
        "minute" => back(0),
        "hour" => back(local.minute()),
        "day" => midnight(date),
        "week" => date.checked_sub(Span::new().days(date.weekday().to_monday_zero_offset())).and_then(midnight),
        "month" => midnight(date.first_of_month()),
        "quarter" => Date::new(date.year(), (date.month() - 1) / 3 * 3 + 1, 1).and_then(midnight),
        "year" => midnight(date.first_of_year()),
        _ => return Err(unknown("period", period, PERIODS)),
    };
    Moment { local: start.map_err(|_| OUT_OF_RANGE)?, is_date }.into_text()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARIS: &str = "Europe/Paris";

    #[test]
    fn days_and_months_follow_the_calendar_and_hours_pass() {
        for (value, by, expected) in [
            ("2028-03-31", "-1mo", "2028-02-29"),
            ("2028-02-29", "+1y", "2029-02-28"),
            ("2026-03-30", "-1 day", "2026-03-29"),
            ("2026-12-31", "1w1d", "2027-01-08"),
            ("2026-07-01", "6h", "2026-07-01T04:00:00.000Z"),
            ("2026-03-28T11:00:00Z", "1d", "2026-03-29T10:00:00.000Z"),
            ("2026-03-28T11:00:00Z", "24h", "2026-03-29T11:00:00.000Z"),
            ("2026-03-28 02:30", "1d", "2026-03-29T01:30:00.000Z"),
            ("2026-10-25T01:30:00Z", "10m", "2026-10-25T01:40:00.000Z"),
        ] {
            assert_eq!(add(value, by, PARIS).as_deref(), Ok(expected), "{value} {by}");
        }
        for by in ["", "-", "1", "d", "1M", "-1m", "1.5d", "1mo-1d", "9000y", "-3000y", "9223372036854775807w"] {
            assert!(add("2026-01-01", by, PARIS).is_err(), "{by}");
        }
    }

    #[test]
    fn periods_and_patterns_are_those_of_the_zone() {
        for (value, period, zone, expected) in [
            ("2027-01-03", "week", PARIS, "2026-12-28"),
            ("2026-09-30", "quarter", PARIS, "2026-07-01"),
            ("2026-03-31T22:30:00Z", "month", PARIS, "2026-03-31T22:00:00.000Z"),
            ("2026-10-25T01:30:00Z", "hour", PARIS, "2026-10-25T01:00:00.000Z"),
            ("2026-10-25T01:10:00Z", "hour", "Asia/Kolkata", "2026-10-25T00:30:00.000Z"),
            ("2024-09-08T15:00:00Z", "day", "America/Santiago", "2024-09-08T04:00:00.000Z"),
        ] {
            assert_eq!(start_of(value, period, zone).as_deref(), Ok(expected), "{value} {period}");
        }
        assert_eq!(format("2026-12-31T23:30:00Z", "%d.%m.%Y %H:%M", PARIS).as_deref(), Ok("01.01.2027 00:30"));
        assert_eq!(format("2027-01-01", "%G-W%V", "America/Lima").as_deref(), Ok("2026-W53"));
    }
}
