//! The time zone of a session in MySQL.
//!
//! The server sends, compares and reads a `TIMESTAMP` as a time on the session's clock, without an offset. When summer time
//! ends, two instants have the same such time. So the instants of a copy only travel in UTC, or with another fixed offset.

use super::Mysql;
use crate::database::{Session, Target, messages};
use crate::error::{Error, Result};
use crate::row::{Column, Row};
use crate::time::Moment;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{self, AmbiguousOffset, Offset, TimeZone};
use mysql_async::prelude::Queryable;
use relais_formats::Relation;
use std::borrow::Cow;

const TRUNCATED_VALUE: u16 = 1_292;
const UNKNOWN_TIME_ZONE: u16 = 1_298;

/// Moves the session to the zone that the user has chosen, or finds out which one the server has given it.
pub(super) fn enter(session: &mut Mysql) -> Result<()> {
    let name = match session.zone.as_ref().and_then(TimeZone::iana_name) {
        // Without its tables of zones, a server does not even know these names.
        Some("UTC" | "Etc/UTC") => return leave(session),
        Some(name) => name,
        None => {
            session.zone = identify(session)?;
            session.is_in_utc = session.zone == Some(TimeZone::UTC);
            return Ok(());
        }
    };
    match session.driver.run(session.connection.query_drop(format!("SET time_zone = '{name}'"))) {
        Err(mysql_async::Error::Server(error)) if error.code == UNKNOWN_TIME_ZONE => {
            return Err(Error::Fatal(format!(
                "the server doesn't recognise the time zone {name}; load its time zone tables with `mysql_tzinfo_to_sql \
                 /usr/share/zoneinfo | mysql -u root mysql`"
            )));
        }
        result => result?,
    }
    Ok(())
}

fn leave(session: &mut Mysql) -> Result<()> {
    session.is_in_utc = true;
    session.execute("SET time_zone = '+00:00'")
}

/// A stored table has the same rows in each zone, and only in UTC can an index find its instants exactly.
pub(super) fn prepare_export(session: &mut Mysql, relation: &Relation) -> Result<()> {
    let views = "SELECT table_name FROM information_schema.tables \
        WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ? AND table_type = 'VIEW'";
    if !session.is_in_utc
        && let Relation::Table(table) = relation
        && session.about::<String>(table, views)?.is_empty()
    {
        leave(session)?;
    }
    Ok(())
}

/// Returns the rows with their instants as the session reads them. MariaDB has no literal with an offset, so the session moves to
/// its zone's current offset. There no hour repeats, and `NOW()` in defaults and triggers is still the local time.
pub(super) fn prepare_load<'a>(session: &mut Mysql, target: &Target, rows: &'a [Row]) -> Result<Cow<'a, [Row]>> {
    if session.is_in_utc || !target.columns.iter().any(|column| column.kind.is_instant()) {
        return Ok(Cow::Borrowed(rows));
    }
    if session.load_offset.is_none() {
        let query = "SELECT TIMESTAMPDIFF(SECOND, UTC_TIMESTAMP(), NOW())";
        let seconds: i32 = session.driver.run(session.connection.query_first(query))?.unwrap_or_default();
        session.execute(&format!("SET time_zone = '{}'", offset_text(seconds)))?;
        session.load_offset = Some(seconds);
    }

    let ahead = i64::from(session.load_offset.unwrap_or_default());
    let in_session = |row: &Row| {
        let mut changed = Row::default();
        for (column, value) in target.columns.iter().zip(row.values()) {
            // The zero date is no instant, and stays as it is.
            let instant = value.filter(|_| column.kind.is_instant()).and_then(Moment::parse);
            match (instant.and_then(|utc| Moment { seconds: utc.seconds + ahead, ..utc }.civil()), value) {
                (Some(local), _) => changed.push_display(local),
                (None, Some(text)) => changed.push(text),
                (None, None) => changed.push_null(),
            }
        }
        changed
    };
    Ok(Cow::Owned(rows.iter().map(in_session).collect()))
}

/// The server drops the offset of a text like `2026-07-01T01:00:00Z` with only a warning, and reads the rest as local time.
pub(super) fn note_misread_time(session: &mut Mysql, code: u16, message: &str) {
    let Some(text) = message.split('\'').nth(1).filter(|_| code == TRUNCATED_VALUE) else { return };
    let Some(meant) = Moment::parse(text).filter(|moment| moment.has_offset) else { return };

    let local = Moment { seconds: meant.seconds + meant.offset, ..meant };
    let zone = if session.is_in_utc { Some(TimeZone::UTC) } else { session.zone.clone() };
    if zone.and_then(|zone| local.in_zone(&zone)).is_none_or(|read| read.seconds != meant.seconds) {
        session.misread_time = Some(text.to_owned());
    }
}

pub(super) fn check_misread_time(session: &Mysql) -> Result<()> {
    let Some(time) = &session.misread_time else { return Ok(()) };
    Err(Error::Fatal(format!(
        "the server ignores the offset of \"{time}\", and would read it as a time in the session's zone; pass the time in that \
         zone, or set `time_zone` to the zone of this value"
    )))
}

/// See [`Session::with_instants_in_utc`].
pub(super) fn with_instants_in_utc(session: &mut Mysql, query: &str, columns: &[Column]) -> Result<Option<String>> {
    if session.is_in_utc || !columns.iter().any(|column| column.kind.is_instant()) {
        return Ok(None);
    }

    let selected = |column: &Column| {
        let name = session.quote(&column.name);
        if !column.kind.is_instant() {
            return name;
        }
        // For a column, this function returns the stored value. NULL and the zero date stay as they are.
        let seconds = format!("UNIX_TIMESTAMP({name})");
        format!("IF({seconds} > 0, TIMESTAMP '1970-01-01 00:00:00' + INTERVAL {seconds} SECOND, {name}) AS {name}")
    };
    let list = columns.iter().map(selected).collect::<Vec<_>>().join(", ");
    let wrapped = |limit: &str| format!("SELECT {list} FROM ({query}\n{limit}) AS in_zone");

    // MariaDB keeps the order of a subquery only if that has a limit. The server refuses a second one.
    if query.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word.eq_ignore_ascii_case("order")) {
        let ordered = wrapped("LIMIT 18446744073709551615");
        match session.describe(&ordered) {
            Ok(_) => return Ok(Some(ordered)),
            Err(Error::Fatal(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Some(wrapped("")))
}

/// Returns the session's zone. Most servers call it `SYSTEM`, so this looks for a zone with the same offset in each of the
/// last 1,000 weeks, up to half a year from now.
fn identify(session: &mut Mysql) -> Result<Option<TimeZone>> {
    let name = session.driver.run(session.connection.query_first::<String, _>("SELECT @@session.time_zone"))?;
    if let Some(named) = name.and_then(|name| TimeZone::get(&name).ok()) {
        return Ok(Some(named));
    }

    let digits = (0..10).map(|digit| format!("SELECT {digit} AS digit")).collect::<Vec<_>>().join(" UNION ALL ");
    let query = format!(
        "SELECT instant, TIMESTAMPDIFF(SECOND, '1970-01-01', FROM_UNIXTIME(instant)) - instant FROM \
         (SELECT CAST(UNIX_TIMESTAMP() AS SIGNED) + 604800 * (26 - a.digit - 10 * b.digit - 100 * c.digit) AS instant \
         FROM ({digits}) AS a, ({digits}) AS b, ({digits}) AS c) AS weeks"
    );
    let offsets: Vec<(i64, Option<i32>)> = session.driver.run(session.connection.query(query))?;
    let fits = |zone: &TimeZone| {
        let offset_at = |second: i64| Some(zone.to_offset(Timestamp::from_second(second).ok()?).seconds());
        offsets.iter().all(|(second, offset)| offset.is_none() || offset_at(*second) == *offset)
    };

    let fixed = offsets.iter().find_map(|(_, offset)| Offset::from_seconds((*offset)?).ok()).map(TimeZone::fixed);
    let named = || tz::db().available().filter_map(|name| TimeZone::get(name.as_str()).ok()).find(fits);
    Ok(fixed.filter(fits).or_else(named))
}

/// Returns the offset of a time in the result of a job, like `-05:00`. A time that the clocks repeat has none, nor has
/// one in an unknown zone.
pub(super) fn offset_of(local: &str, zone: Option<&TimeZone>) -> Option<String> {
    let readings = zone?.to_ambiguous_timestamp(local.parse::<DateTime>().ok()?).offset();
    let AmbiguousOffset::Unambiguous { offset } = readings else {
        messages::tell(
            "warning",
            &format!(
                "the local time {local} is ambiguous because of a clock change, so it is \
            returned without an offset"
            ),
        );
        return None;
    };
    Some(offset_text(offset.seconds()))
}

fn offset_text(seconds: i32) -> String {
    let sign = if seconds < 0 { '-' } else { '+' };
    let minutes = seconds.abs() / 60;
    format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_is_never_guessed() {
        let zone = TimeZone::get("America/St_Johns").unwrap();
        assert_eq!(offset_of("2025-11-02T00:30:00.500000", Some(&zone)).unwrap(), "-02:30");
        assert_eq!(offset_of("2025-11-02T01:30:00", Some(&zone)), None);
    }
}
