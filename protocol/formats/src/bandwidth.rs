//! Bandwidth limits that depend on the time of day.

use crate::description::types::{either, like, list, plain, text};
use crate::written::syntax::{custom, parsed};
use crate::written::{Input, Parsed, Record, Templated};
use crate::{record, schema};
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

/// A limit, and the hours in which it applies.
#[derive(Clone, Debug)]
pub struct Entry {
    hours: Option<(Time, Time)>,
    limit: u64,
}

record! {
    /// The bandwidth of a copy or a connection. The variants are the types of connections.
    pub struct BandwidthFields {
        /// A bandwidth limit such as `20MiB/s`, or a list of limits by time of day.
        bandwidth: Templated<Vec<Entry>> =
            custom(either(vec![plain("string"), list(PeriodFields::describe())]), entries)
                .or(Vec::new())
                .only_for(&["file", "s3", "gcs", "azure", "http", "sftp"]),
        /// The time zone for the `bandwidth` periods, or for database sessions. A new database connection has `server`, which
        /// keeps the server's zone.
        time_zone: Templated<TimeZone> = parsed(like::<schema::TimeZone>(), zone)
            .only_for(&["file", "s3", "gcs", "azure", "http", "sftp", "postgres", "mysql"]),
    }
}

record! {
    struct PeriodFields {
        /// The time of day when the limit starts, such as `08:00`.
        from: Templated<Time> = parsed(text(), time_of_day),
        /// The time of day when the limit ends.
        to: Templated<Time> = parsed(text(), time_of_day),
        /// The bandwidth limit during this period.
        limit: Templated<u64> = parsed(plain("string"), rate).required(),
    }
}

impl Timetable {
    pub(crate) fn read(fields: &BandwidthFields) -> Parsed<Self> {
        Ok(Self { entries: fields.bandwidth.get()?, zone: fields.time_zone.optional()? })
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

fn entries(input: &Input) -> Parsed<Vec<Entry>> {
    if !input.json().is_list() {
        return Ok(vec![Entry { hours: None, limit: input.parsed(rate)? }]);
    }
    input.list(|item| {
        let period = PeriodFields::at(item.clone());
        period.check_names()?;
        let has_hours = period.from.is_given() || period.to.is_given();
        let hours = if has_hours { Some((period.from.get()?, period.to.get()?)) } else { None };
        Ok(Entry { hours, limit: period.limit.get()? })
    })
}

fn zone(name: &str) -> Result<TimeZone, String> {
    TimeZone::get(name).map_err(|_| format!("{name:?} is not a valid time zone; use a name like Europe/Paris"))
}

fn time_of_day(text: &str) -> Result<Time, String> {
    Time::strptime("%H:%M", if text == "24:00" { "00:00" } else { text })
        .map_err(|_| format!("{text:?} is not a valid time of day; use a time like 08:00"))
}

fn rate(text: &str) -> Result<u64, String> {
    let bytes = parse_bytes(text.strip_suffix("/s").unwrap_or(text)).ok().filter(|bytes| *bytes >= 1_024);
    bytes.ok_or_else(|| format!("{text:?} is not a valid bandwidth; use a rate of at least 1KiB/s, such as 20MiB/s"))
}
