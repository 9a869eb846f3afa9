//! Reads and prints dates and times of ISO 8601, for the years 1 to 9999.
//!
//! jiff's parser takes twice as long per value, and would silently load `20260304` as a date and `23:59:60` as `23:59:59`.

use jiff::SignedDuration;
use jiff::civil::{Date, DateTime};
use jiff::fmt::strtime::BrokenDownTime;
use jiff::tz::{AmbiguousOffset, TimeZone};
use std::fmt;

pub(crate) const DAY: i64 = 86_400;
/// PostgreSQL and MySQL keep so many digits of a second.
pub(crate) const MICROSECOND_DIGITS: u32 = 6;
const EPOCH: Date = Date::constant(1970, 1, 1);

/// The time since 1970 in UTC, or since midnight.
#[derive(Clone, Copy, Default)]
pub(crate) struct Moment {
    pub(crate) seconds: i64,
    pub(crate) nanos: u32,
    /// The seconds by which the text was ahead of UTC.
    pub(crate) offset: i64,
    /// Whether the text had an offset, or named UTC.
    pub(crate) has_offset: bool,
}

fn number(digits: &[u8]) -> Option<i64> {
    digits.iter().try_fold(0, |sum, digit| digit.is_ascii_digit().then(|| sum * 10 + i64::from(digit - b'0')))
}

/// Takes a separator and two digits from the front.
fn sixtieths(rest: &mut &[u8], separator: &[u8]) -> Option<i64> {
    let (digits, after) = rest.strip_prefix(separator)?.split_at_checked(2)?;
    let value = number(digits).filter(|value| *value < 60)?;
    *rest = after;
    Some(value)
}

impl Moment {
    /// Parses a date, which may have a time, which may have an offset.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (year, mut rest) = text.as_bytes().split_at_checked(4)?;
        let year = number(year).filter(|year| *year > 0)?;
        let date = Date::new(year as i16, sixtieths(&mut rest, b"-")? as i8, sixtieths(&mut rest, b"-")? as i8).ok()?;
        let time = match rest {
            [] => Self::default(),
            [b' ' | b'T', ..] => Self::parse_time(&text[11..])?,
            _ => return None,
        };
        Some(Self { seconds: date.duration_since(EPOCH).as_secs() + time.seconds, ..time })
    }

    /// Parses a time of day, which may have an offset.
    pub(crate) fn parse_time(text: &str) -> Option<Self> {
        let mut rest = text.as_bytes();
        let minutes = sixtieths(&mut rest, b"").filter(|hour| *hour < 24)? * 60 + sixtieths(&mut rest, b":")?;
        let (second, mut nanos) = (sixtieths(&mut rest, b":"), 0);
        if let (Some(_), [b'.', fraction @ ..]) = (second, rest) {
            let length = fraction.iter().take(9).take_while(|byte| byte.is_ascii_digit()).count();
            nanos = number(&fraction[..length])? as u32 * 10_u32.pow(9 - length as u32);
            rest = &fraction[length..];
        }
        rest = rest.strip_prefix(b" ").unwrap_or(rest);
        let has_offset = !rest.is_empty();
        let offset = match *rest {
            [] | [b'Z'] | [b'U', b'T', b'C'] | [b'G', b'M', b'T'] => 0,
            [sign @ (b'+' | b'-'), ..] => {
                let hours = sixtieths(&mut rest, &[sign])?;
                let minutes = sixtieths(&mut rest, b":").or_else(|| sixtieths(&mut rest, b"")).unwrap_or(0);
                rest.is_empty().then_some((hours * 60 + minutes) * if sign == b'+' { 60 } else { -60 })?
            }
            _ => return None,
        };
        Some(Self { seconds: minutes * 60 + second.unwrap_or(0) - offset, nanos, offset, has_offset })
    }

    pub(crate) fn of_ticks(ticks: i64, per_second: i64) -> Self {
        let nanos = ticks.rem_euclid(per_second) * (1_000_000_000 / per_second);
        Self { seconds: ticks.div_euclid(per_second), nanos: nanos as u32, offset: 0, has_offset: false }
    }

    /// Reads a time without an offset on the clock of a zone. Around a clock change it takes the later instant, as PostgreSQL does.
    pub(crate) fn in_zone(self, zone: &TimeZone) -> Option<Self> {
        let offset = match zone.to_ambiguous_timestamp(self.civil()?.0).offset() {
            AmbiguousOffset::Unambiguous { offset }
            | AmbiguousOffset::Gap { before: offset, .. }
            | AmbiguousOffset::Fold { after: offset, .. } => i64::from(offset.seconds()),
        };
        let instant = Self { seconds: self.seconds - offset, offset, has_offset: true, ..self };
        // 0001-01-01 and 9999-12-31 stand for "always" and "never", and must stay in range.
        Some(if instant.civil().is_some() { instant } else { self })
    }

    pub(crate) fn micros(self) -> i64 {
        self.seconds * 1_000_000 + i64::from(self.nanos / 1_000)
    }

    /// Prints the local time and its offset, if both it and the time in UTC are in range.
    pub(crate) fn with_offset(self) -> Option<String> {
        let local = self.civil().and(Self { seconds: self.seconds + self.offset, ..self }.civil())?;
        let sign = if self.offset < 0 { '-' } else { '+' };
        let minutes = self.offset.abs() / 60;
        Some(format!("{local}{sign}{:02}:{:02}", minutes / 60, minutes % 60))
    }

    pub(crate) fn civil(self) -> Option<Civil> {
        let time = DateTime::from(EPOCH).checked_add(SignedDuration::new(self.seconds, self.nanos as i32));
        time.ok().filter(|time| time.year() > 0).map(Civil)
    }
}

/// Turns a date in the form of `pattern` into one of ISO 8601. A time of ISO 8601 may follow it.
pub(crate) fn to_iso(text: &str, pattern: &str) -> Option<String> {
    let (parts, length) = BrokenDownTime::parse_prefix(pattern, text).ok()?;
    // `%Y` would take 26 for the year 26.
    let mut iso = parts.to_date().ok().filter(|date| date.year() >= 1_000)?.to_string();
    if parts.hour().is_some() {
        iso += &format!(" {}", parts.to_time().ok()?);
    }
    iso.extend(parts.offset().map(|offset| offset.to_string()));
    Some(iso + text.get(length..)?)
}

/// Turns an instant as PostgreSQL prints it in any zone into the text that it prints in UTC. Returns `None` without an offset.
///
/// It takes any year, because a zone moves the popular values 0001-01-01 and 9999-12-31 beyond the range of [`Moment`].
pub(crate) fn in_utc(text: &str) -> Option<String> {
    let (year, rest) = text.trim_end_matches(" BC").split_once('-')?;
    let year: i32 = year.parse().ok()?;
    let year = if text.ends_with(" BC") { 1 - year } else { year };

    let sign_at = rest.rfind(['+', '-']).filter(|at| *at > "12-31".len())?;
    let (local, offset) = rest.split_at(sign_at);
    let mut ahead = 0;
    for (digits, unit) in offset[1..].split(':').zip([3_600, 60, 1]) {
        ahead += i64::from(digits.parse::<u8>().ok()?) * unit;
    }

    // The calendar repeats itself after 400 years.
    let like_year = 2_000 + year.rem_euclid(400);
    let mut moment = Moment::parse(&format!("{like_year}-{local}"))?;
    moment.seconds += if offset.starts_with('-') { ahead } else { -ahead };
    let Civil(utc) = moment.civil()?;

    let year = year - like_year + i32::from(utc.year());
    let (year, era) = if year > 0 { (year, "") } else { (1 - year, " BC") };
    Some(format!("{year:04}-{:02}-{:02} {}+00{era}", utc.month(), utc.day(), utc.time()))
}

/// Prints a date and a time with a space between them.
pub(crate) struct Civil(pub(crate) DateTime);

impl fmt::Display for Civil {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.0.date(), self.0.time())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_instant_of_any_zone_and_year_gets_its_text_in_utc() {
        for (local, utc) in [
            ("2025-11-02 01:30:00.25-06", "2025-11-02 07:30:00.25+00"),
            ("2024-03-01 00:00:00+05:30", "2024-02-29 18:30:00+00"),
            ("0001-12-31 18:09:24-05:50:36 BC", "0001-01-01 00:00:00+00"),
            ("10000-01-01 00:59:59+01", "9999-12-31 23:59:59+00"),
            ("0044-03-15 12:00:00+01 BC", "0044-03-15 11:00:00+00 BC"),
        ] {
            assert_eq!(in_utc(local).unwrap(), utc);
        }
        assert_eq!(["-infinity", "2025-11-02 01:30:00"].map(in_utc), [None, None]);
    }

    #[test]
    fn times_become_utc_and_other_texts_are_refused() {
        let utc = |text| Some(Moment::parse(text)?.civil()?.to_string());
        assert_eq!(utc("1970-01-01T05:29:59.25+05:30").unwrap(), "1969-12-31 23:59:59.25");
        assert_eq!(utc("2024-02-29 10:00-0100").unwrap(), "2024-02-29 11:00:00");
        for text in ["2026-07-01 12:00:00.0000000 +02:00", "2026-07-01 10:00:00 UTC", "2026-07-01 03:00:00.000 -0700"] {
            assert_eq!(utc(text).unwrap(), "2026-07-01 10:00:00");
        }
        for text in [
            "2020-01-02 03:04 CET",
            "2023-02-29",
            "01/02/2020",
            "0044-03-15 BC",
            "2020-01-02 03:04:05+00 BC",
            "2020-01-02 24:00",
        ] {
            assert_eq!(utc(text), None, "{text}");
        }
    }
}
