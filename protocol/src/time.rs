//! Timestamps and durations. Nothing here reads a clock; callers pass the time in.

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{SpanRelativeTo, Timestamp, ToSpan, ZonedDateTime};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The longest duration: 100 years.
const DURATION_MS_MAX: u64 = 100 * 366 * 86_400_000;

/// Wall-clock time: milliseconds since 1970, UTC. The dispatcher stamps each batch with it. Replicas that apply the
/// batch use that stamp, never their own clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct UnixMs(pub u64);

/// Monotonic time: milliseconds since an arbitrary start of this process. Leases and all other deadlines use it, so a
/// jump of the wall clock does not move them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Mono(pub u64);

impl UnixMs {
    /// Returns what the clocks of a time zone show. An unknown zone counts as UTC.
    #[must_use]
    pub fn in_zone(self, zone: &str) -> jiff::ZonedDateTime {
        let time = i64::try_from(self.0).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        time.unwrap_or(jiff::Timestamp::MAX)
            .to_zoned_datetime(jiff::tz::TimeZone::get(zone).unwrap_or(jiff::tz::TimeZone::UTC))
    }

    /// Returns the time for people, like `2026-12-31 02:30 Europe/Berlin`. Seconds are left out if there are none.
    #[must_use]
    pub fn local_text(self, zone: &str) -> String {
        let local = self.in_zone(zone);
        let pattern = if local.second() == 0 { "%Y-%m-%d %H:%M" } else { "%Y-%m-%d %H:%M:%S" };
        format!("{} {}", local.strftime(pattern), local.time_zone().iana_name().unwrap_or("UTC"))
    }

    /// Returns the first and the last moment of a date like `2026-12-31` in a time zone.
    #[must_use]
    pub fn bounds_of_date(date: &str, zone: &str) -> Option<(Self, Self)> {
        let start =
            date.parse::<jiff::civil::Date>().ok().filter(|parsed| parsed.to_string() == date)?.in_tz(zone).ok()?;
        let ms = |time: &jiff::ZonedDateTime| u64::try_from(time.timestamp().as_millisecond()).ok().map(Self);
        ms(&start).zip(ms(&start.end_of_day().ok()?))
    }

    /// Returns this time plus `ms` milliseconds, without overflow.
    #[must_use]
    pub fn plus(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Returns the milliseconds from `earlier` to this time, or 0 if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Formats the time as RFC 3339 in UTC, with milliseconds.
    #[must_use]
    pub fn rfc3339(self) -> String {
        let ms = i64::try_from(self.0).unwrap_or(i64::MAX);
        jiff::Timestamp::from_millisecond(ms).map(|t| format!("{t:.3}")).unwrap_or_else(|_| self.0.to_string())
    }

    /// Parses an RFC 3339 time with any offset. A space may replace the `T`, and the offset needs no colon. Instead of an
    /// offset, the text may name a time zone: `2026-11-23T02:00[Europe/Paris]`.
    ///
    /// # Errors
    /// Returns an error message if the text is not such a time, or is before 1970.
    pub fn parse_rfc3339(text: &str) -> Result<Self, String> {
        let time = instant(text).ok_or_else(|| match text.trim().parse::<DateTime>() {
            Ok(local) => format!(
                "`{text}` has no offset from UTC; write {local}Z for UTC, or add your own offset, such as \
                 {local}+01:00"
            ),
            Err(_) => not_a_time(text, "2026-11-23T02:00:00Z"),
        })?;
        Self::since_1970(time, text)
    }

    fn since_1970(time: Timestamp, text: &str) -> Result<Self, String> {
        u64::try_from(time.as_millisecond()).map(Self).map_err(|_| format!("`{text}` is before 1970"))
    }
}

/// Parses a time that is complete by itself. Programs write it in several ways: `2026-11-23T02:00:00Z`,
/// `2026-11-23 02:00:00 +0100`.
fn instant(text: &str) -> Option<Timestamp> {
    let joined = || text.trim().replacen(" +", "+", 1).replacen(" -", "-", 1);
    text.parse().or_else(|_| joined().parse()).ok().or_else(|| Some(text.parse::<ZonedDateTime>().ok()?.timestamp()))
}

fn not_a_time(text: &str, example: &str) -> String {
    let numbers: Vec<&str> = text.split([' ', 'T', ',']).next().unwrap_or_default().split(['/', '.', '-']).collect();
    let is_date = numbers.len() == 3 && numbers.iter().all(|n| !n.is_empty() && n.bytes().all(|b| b.is_ascii_digit()));
    if is_date && numbers[0].len() < 4 {
        return format!(
            "`{text}` could be read as either day-first or month-first; put the year first, as in {example}"
        );
    }
    if let Some(time) = unix_time(text) {
        return format!("`{text}` looks like a Unix timestamp; write {time}");
    }
    format!("`{text}` is not an RFC 3339 time, such as {example}")
}

/// The time that a number stands for, if it is one of seconds or milliseconds since 1970.
fn unix_time(text: &str) -> Option<UnixMs> {
    let number: u64 = text.parse().ok()?;
    match text.len() {
        9..=11 => Some(UnixMs(number * 1_000)),
        12..=14 => Some(UnixMs(number)),
        _ => None,
    }
}

/// The day of a time without a date, such as `10:00`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Day {
    /// The next time at which a clock shows it.
    Next,
    /// The last time at which a clock showed it.
    Last,
}

/// Parses a time as a person writes it: like [`UnixMs::parse_rfc3339`], or without an offset as the time in `zone`:
/// `2026-12-19 10:00`, `2026-12-19` (the beginning of the day) or `10:00`.
///
/// # Errors
/// Returns an error message if the text is not such a time, or if it can mean several times.
pub fn parse_local(text: &str, zone: &TimeZone, now: UnixMs, day: Day) -> Result<UnixMs, String> {
    let trimmed = text.trim();
    if let Some(time) = instant(trimmed) {
        return UnixMs::since_1970(time, text);
    }
    let wrong = || not_a_time(text, "2026-11-23 02:00");
    // jiff would ignore an unknown zone in brackets, and an offset after a time of day.
    if trimmed.contains('[') {
        return Err(wrong());
    }
    let is_clock = trimmed.contains(':') && trimmed.bytes().all(|b| b.is_ascii_digit() || matches!(b, b':' | b'.'));
    let local = if is_clock {
        let clock = if trimmed.find(':') == Some(1) { format!("0{trimmed}") } else { trimmed.to_owned() };
        on_day(clock.parse().map_err(|_| wrong())?, zone, now, day).ok_or_else(wrong)?
    } else if let Some(date) = trimmed.parse::<Date>().ok().filter(|_| !trimmed.contains(':')) {
        // Where the clocks change at midnight, the day begins at 1:00.
        let start = date.to_zoned_datetime(zone.clone()).map_err(|_| wrong())?;
        return UnixMs::since_1970(start.timestamp(), text);
    } else {
        trimmed.parse().map_err(|_| wrong())?
    };
    let time = zone.to_ambiguous_timestamp(local);
    match time.offset() {
        AmbiguousOffset::Unambiguous { .. } => UnixMs::since_1970(time.unambiguous().map_err(|_| wrong())?, text),
        AmbiguousOffset::Gap { .. } => {
            Err(format!("`{text}` does not exist, because the clocks go forward at that time; use a later time"))
        }
        AmbiguousOffset::Fold { before, after } => Err(format!(
            "`{text}` occurs twice, because the clocks go back at that time; write {local}{before} or {local}{after}"
        )),
    }
}

/// Adds the date to a time of day.
fn on_day(clock: Time, zone: &TimeZone, now: UnixMs, day: Day) -> Option<DateTime> {
    let now = Timestamp::from_millisecond(i64::try_from(now.0).ok()?).ok()?;
    let today = now.to_zoned_datetime(zone.clone()).date();
    let time = |days: i64| Some(today.checked_add(days.days()).ok()?.to_datetime(clock));
    let is_later = |local: &DateTime| zone.to_timestamp(*local).is_ok_and(|time| time > now);
    match day {
        Day::Next => time(0).filter(is_later).or_else(|| time(1)),
        Day::Last => time(0).filter(|local| !is_later(local)).or_else(|| time(-1)),
    }
}

impl Mono {
    /// Returns this time plus `ms` milliseconds, without overflow.
    #[must_use]
    pub fn plus(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Returns the milliseconds from `earlier` to this time, or 0 if `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl fmt::Display for UnixMs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.rfc3339())
    }
}

/// Parses a duration into milliseconds: `90s`, `1h30m`, `250ms`, `1.5 hours`, ISO 8601 such as `PT15M`, or a plain number
/// of seconds. A part of a millisecond is dropped.
///
/// # Errors
/// Returns an error message if the text is not a duration, or is longer than 100 years.
pub fn parse_duration_ms(text: &str) -> Result<u64, String> {
    let bad = || format!("`{text}` is not a duration, such as \"90s\" or \"1h30m\"");
    let trimmed = text.trim();
    let ms = match trimmed.bytes().next() {
        None => return Err(bad()),
        Some(b'P' | b'p') => iso_8601_ms(trimmed).ok_or_else(|| {
            format!("{}; in ISO 8601, use weeks, days, hours, minutes and seconds, such as \"PT15M\"", bad())
        })?,
        Some(_) if is_plain_number(trimmed) => milliseconds(trimmed, 1_000).ok_or_else(bad)?,
        Some(_) => with_units_ms(trimmed).ok_or_else(bad)?,
    };
    if ms > DURATION_MS_MAX {
        return Err(format!("`{text}` is longer than 100 years"));
    }
    Ok(ms)
}

/// Returns whether `text` is a number without a unit, which [`parse_duration_ms`] takes as seconds.
#[must_use]
pub fn is_plain_number(text: &str) -> bool {
    text.trim().bytes().all(|b| b.is_ascii_digit() || b == b'.')
}

fn iso_8601_ms(text: &str) -> Option<u64> {
    let span: jiff::Span = text.parse().ok()?;
    u64::try_from(span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.as_millis()).ok()
}

/// Adds up numbers that each have a unit.
fn with_units_ms(text: &str) -> Option<u64> {
    let mut rest = text;
    let mut ms = 0u64;
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let after = after.trim_start();
        let (unit, after) = after.split_at(after.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(after.len()));
        ms = ms.checked_add(milliseconds(number, unit_ms(unit)?)?)?;
        rest = after.trim_start();
    }
    Some(ms)
}

fn unit_ms(unit: &str) -> Option<u64> {
    Some(match unit.to_ascii_lowercase().as_str() {
        "w" | "week" | "weeks" => 7 * 86_400_000,
        "d" | "day" | "days" => 86_400_000,
        "h" | "hr" | "hrs" | "hour" | "hours" => 3_600_000,
        // A capital M means months elsewhere.
        "m" if unit == "M" => return None,
        "m" | "min" | "mins" | "minute" | "minutes" => 60_000,
        "s" | "sec" | "secs" | "second" | "seconds" => 1_000,
        "ms" | "msec" | "msecs" | "millisecond" | "milliseconds" => 1,
        _ => return None,
    })
}

/// Multiplies a decimal number by the milliseconds of its unit.
fn milliseconds(number: &str, unit_ms: u64) -> Option<u64> {
    let (whole, part) = number.split_once('.').unwrap_or((number, "0"));
    let mut ms = whole.parse::<u64>().ok()?.checked_mul(unit_ms)?;
    if part.is_empty() || !part.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let mut place = unit_ms * 1_000_000_000;
    let mut fraction = 0;
    for digit in part.bytes().take(9) {
        place /= 10;
        fraction += place * u64::from(digit - b'0');
    }
    ms = ms.checked_add(fraction / 1_000_000_000)?;
    Some(ms)
}

/// Formats milliseconds as the shortest duration that [`parse_duration_ms`] accepts: `1h30m`, `250ms`.
#[must_use]
pub fn duration_text(ms: u64) -> String {
    let parts = [
        (ms / 86_400_000, "d"),
        (ms / 3_600_000 % 24, "h"),
        (ms / 60_000 % 60, "m"),
        (ms / 1_000 % 60, "s"),
        (ms % 1_000, "ms"),
    ];
    let text: String = parts.iter().filter(|(n, _)| *n > 0).map(|(n, unit)| format!("{n}{unit}")).collect();
    if text.is_empty() { "0s".to_owned() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_round_trip_through_text() {
        for (text, ms) in [("90s", 90_000), ("1h30m", 5_400_000), ("250ms", 250), ("0s", 0), ("10m", 600_000)] {
            assert_eq!(parse_duration_ms(text), Ok(ms), "{text}");
        }
        for ms in [0, 1, 999, 1_000, 90_061_001] {
            assert_eq!(parse_duration_ms(&duration_text(ms)), Ok(ms));
        }
    }

    #[test]
    fn durations_are_read_in_all_common_spellings() {
        let table = [
            ("5min", 300_000),
            ("90sec", 90_000),
            ("2 hours", 7_200_000),
            ("1 Day", 86_400_000),
            ("1d12h", 129_600_000),
            ("1h 30m", 5_400_000),
            ("1.5h", 5_400_000),
            ("0.1s", 100),
            ("1.0005s", 1_000),
            ("0.30000000000000004s", 300),
            ("2w", 1_209_600_000),
            ("60", 60_000),
            ("1.5", 1_500),
            (" 90s ", 90_000),
            ("30s1h", 3_630_000),
            ("PT15M", 900_000),
            ("P1DT0.5S", 86_400_500),
            ("P1W", 604_800_000),
        ];
        for (text, ms) in table {
            assert_eq!(parse_duration_ms(text), Ok(ms), "{text}");
        }
        let wrong = [
            "",
            " ",
            "x",
            "s",
            "-5s",
            "-5",
            "+5",
            "5 parsecs",
            "5M",
            "5mo",
            "1h30",
            "1,000",
            "1,5h",
            ".",
            ".5s",
            "5.s",
            "1.2.3s",
            "1e3",
            "½h",
            "1:30:00",
            "P",
            "P1M",
            "P1Y",
            "-PT5M",
            "PT",
            "99999999999999999999s",
            "101y",
            "36601d",
            "60000000000",
        ];
        for text in wrong {
            assert!(parse_duration_ms(text).is_err(), "{text}");
        }
    }

    #[test]
    fn timestamps_round_trip_through_text() {
        let time = UnixMs::parse_rfc3339("2026-11-23T04:00:00+02:00").unwrap();
        assert_eq!(time.rfc3339(), "2026-11-23T02:00:00.000Z");
    }

    #[test]
    fn times_are_read_as_programs_write_them() {
        let table = [
            "2026-11-23T02:00:00Z",
            "2026-11-23t02:00:00z",
            "2026-11-23 02:00:00Z",
            "2026-11-23T02:00Z",
            "2026-11-23T02:00:00.0000000+00:00",
            "2026-11-23T04:00:00+0200",
            "2026-11-23 04:00:00 +0200",
            "2026-11-22 21:00:00 -05:00",
            "2026-11-23T03:00:00[Europe/Paris]",
        ];
        for text in table {
            assert_eq!(
                UnixMs::parse_rfc3339(text).map(UnixMs::rfc3339),
                Ok("2026-11-23T02:00:00.000Z".into()),
                "{text}"
            );
        }
        let wrong = [
            ("yesterday", "not an RFC 3339 time"),
            ("2026-11-23 02:00", "write 2026-11-23T02:00:00Z for UTC"),
            ("2026-11-23", "write 2026-11-23T00:00:00Z for UTC"),
            ("03/04/2026", "either day-first or month-first"),
            ("24.12.2026 08:00", "the year first"),
            ("1795399200", "write 2026-11-23T02:00:00.000Z"),
            ("1795399200000", "write 2026-11-23T02:00:00.000Z"),
            ("1969-12-31T23:59:59Z", "before 1970"),
            ("", "not an RFC 3339 time"),
        ];
        for (text, why) in wrong {
            let told = UnixMs::parse_rfc3339(text).unwrap_err();
            assert!(told.contains(why), "{text}: {told}");
        }
    }

    #[test]
    fn times_without_an_offset_are_local() {
        let zone = TimeZone::get("Europe/Paris").unwrap();
        let now = UnixMs::parse_rfc3339("2026-12-19T09:30:00Z").unwrap();
        let parse =
            |text: &str, day| parse_local(text, &zone, now, day).map(|time| time.rfc3339().replace(":00.000Z", "Z"));
        let table = [
            ("2026-12-19 10:00", Day::Next, "2026-12-19T09:00Z"),
            ("2026-06-19T10:00:00", Day::Next, "2026-06-19T08:00Z"),
            ("2026-12-19", Day::Next, "2026-12-18T23:00Z"),
            ("2026-12-19T10:00:00Z", Day::Next, "2026-12-19T10:00Z"),
            ("2026-12-19 10:00 -0500", Day::Next, "2026-12-19T15:00Z"),
            ("2026-12-19T10:00[Asia/Tokyo]", Day::Next, "2026-12-19T01:00Z"),
            ("10:00", Day::Next, "2026-12-20T09:00Z"),
            ("11:00", Day::Next, "2026-12-19T10:00Z"),
            ("10:00", Day::Last, "2026-12-19T09:00Z"),
            ("11:00", Day::Last, "2026-12-18T10:00Z"),
            (" 8:15:00 ", Day::Next, "2026-12-20T07:15Z"),
        ];
        for (text, day, time) in table {
            assert_eq!(parse(text, day), Ok(time.to_owned()), "{text} {day:?}");
        }
        let wrong = [
            ("03/04/2026", "either day-first or month-first"),
            ("3.4.2026 10:00", "either day-first or month-first"),
            ("2026-10-25 02:30", "write 2026-10-25T02:30:00+02 or 2026-10-25T02:30:00+01"),
            ("2026-03-29 02:30", "does not exist"),
            ("25:00", "such as 2026-11-23 02:00"),
            ("10:00+01:00", "such as"),
            ("2026-12-19 10:00[Europe/Atlantis]", "such as"),
            ("2026-12-19 10:00 CET", "such as"),
            ("1000", "such as"),
            ("soon", "such as"),
            ("", "such as"),
        ];
        for (text, why) in wrong {
            let told = parse(text, Day::Next).unwrap_err();
            assert!(told.contains(why), "{text}: {told}");
        }
    }
}
