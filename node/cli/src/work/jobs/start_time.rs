//! The time of `--at`.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use relais_host::clock::Clock;
use relais_protocol::time::{Day, UnixMs, parse_local};
use std::str::FromStr;

/// The earliest start of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StartTime {
    /// The time as the API expects it.
    pub(crate) text: String,
    /// How the time was understood, if the user wrote local time.
    pub(crate) understood: Option<String>,
}

impl FromStr for StartTime {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text, &TimeZone::system(), Clock::from_env().unix())
    }
}

impl StartTime {
    fn parse(text: &str, zone: &TimeZone, now: UnixMs) -> Result<Self, String> {
        let time = parse_local(text, zone, now, Day::Next)?;
        if UnixMs::parse_rfc3339(text).is_ok() {
            // All versions of the API accept this form, so it is sent as it was written.
            let is_plain = text.parse::<Timestamp>().is_ok();
            return Ok(Self { text: if is_plain { text.to_owned() } else { time.rfc3339() }, understood: None });
        }
        let ms = i64::try_from(time.0).map_err(|_| format!("`{text}` is too far in the future"))?;
        let local = Timestamp::from_millisecond(ms).map_err(|error| error.to_string())?.to_zoned_datetime(zone.clone());
        let local = local.strftime("%Y-%m-%d %H:%M %Z");
        let understood = if time > now {
            format!("runs at {local}")
        } else {
            format!("runs immediately, because {local} is in the past")
        };
        Ok(Self { text: time.rfc3339(), understood: Some(understood) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_times_are_repeated_with_their_zone() {
        let zone = TimeZone::get("Europe/Paris").expect("a zone");
        let now = UnixMs::parse_rfc3339("2026-12-19T08:30:00Z").expect("a time");
        let parse = |text: &str| {
            let time = StartTime::parse(text, &zone, now).expect("a time");
            (time.text, time.understood.unwrap_or_default())
        };
        let expected = |text: &str, understood: &str| (text.to_owned(), understood.to_owned());
        assert_eq!(parse("2026-12-19 10:00"), expected("2026-12-19T09:00:00.000Z", "runs at 2026-12-19 10:00 CET"));
        assert_eq!(parse("9:00"), expected("2026-12-20T08:00:00.000Z", "runs at 2026-12-20 09:00 CET"));
        assert_eq!(
            parse("2026-07-01"),
            expected("2026-06-30T22:00:00.000Z", "runs immediately, because 2026-07-01 00:00 CEST is in the past")
        );
        assert_eq!(parse("2026-12-19T10:00:00+01:00"), expected("2026-12-19T10:00:00+01:00", ""));
        assert_eq!(parse("2026-12-19 10:00 +0100"), expected("2026-12-19T09:00:00.000Z", ""));
        assert!(StartTime::parse("tomorrow", &zone, now).is_err());
    }
}
