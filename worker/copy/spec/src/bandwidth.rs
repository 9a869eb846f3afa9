//! Bandwidth limits that depend on the time of day.

use crate::json::{Field, Parsed};
use jiff::Timestamp;
use jiff::civil::Time;
use jiff::tz::TimeZone;
use relais_protocol::size::parse_bytes;
use relais_protocol::time::UnixMs;

/// Bandwidth limits by the time of day. The first entry that matches counts.
#[derive(Clone, Debug, Default)]
pub struct Timetable {
    entries: Vec<Entry>,
    zone: Option<TimeZone>,
}

#[derive(Clone, Debug)]
struct Entry {
    hours: Option<(Time, Time)>,
    limit: u64,
}

impl Timetable {
    /// Reads the fields `bandwidth` and `time_zone` of `object`.
    pub(crate) fn parse(object: &Field) -> Parsed<Self> {
        let entries = object.optional("bandwidth", |field| match field.value.is_array() {
            true => field.list(entry),
            false => Ok(vec![Entry { hours: None, limit: field.parsed(rate)? }]),
        })?;
        let zone = |name: &str| {
            TimeZone::get(name).map_err(|_| format!("{name:?} is not a valid time zone; use a name like Europe/Paris"))
        };
        Ok(Self { entries: entries.unwrap_or_default(), zone: object.optional("time_zone", |f| f.parsed(zone))? })
    }

    /// Returns whether there is never a limit.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the limit at a time, in bytes per second.
    #[must_use]
    pub fn limit_at(&self, time: UnixMs) -> Option<u64> {
        let time = Timestamp::from_millisecond(time.0.try_into().ok()?).ok()?;
        let time = time.to_zoned_datetime(self.zone.clone().unwrap_or(TimeZone::UTC)).time();
        let matches = |(from, to)| if from < to { from <= time && time < to } else { from <= time || time < to };
        self.entries.iter().find(|entry| entry.hours.is_none_or(matches)).map(|entry| entry.limit)
    }
}

fn entry(field: &Field) -> Parsed<Entry> {
    field.only(&["from", "to", "limit"])?;
    let time = |name| field.required(name, |f| f.parsed(time_of_day));
    let hours = if field.has("from") || field.has("to") { Some((time("from")?, time("to")?)) } else { None };
    Ok(Entry { hours, limit: field.required("limit", |f| f.parsed(rate))? })
}

fn time_of_day(text: &str) -> Result<Time, String> {
    Time::strptime("%H:%M", if text == "24:00" { "00:00" } else { text })
        .map_err(|_| format!("{text:?} is not a valid time of day; use a time like 08:00"))
}

fn rate(text: &str) -> Result<u64, String> {
    let bytes = parse_bytes(text.strip_suffix("/s").unwrap_or(text)).ok().filter(|bytes| *bytes >= 1_024);
    bytes.ok_or_else(|| format!("{text:?} is not a valid bandwidth; use a rate of at least 1KiB/s, such as 20MiB/s"))
}
