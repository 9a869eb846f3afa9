//! Shows where a cursor stands, and lets a person move or delete it.

use super::schedules::position_of;
use super::store::{
    Cursor, MARK, Pending, Position, batch_id, cursor_id, new_key, pending_id, position_id, put, read, remove, seen_id,
};
use relais_core::ledger::Ledger;
use relais_formats::FILES_REMEMBERED;
use relais_protocol::ids::JobId;
use relais_protocol::record::Record;
use relais_protocol::time::UnixMs;
use serde_json::json;

const VALUE_BYTES_MAX: usize = 200;

/// The position of a cursor, for people.
#[derive(Debug, Default)]
pub struct Status {
    /// The highest value of its column, or the time of its newest file. It is `None` at the start.
    pub value: Option<String>,
    /// When it was last moved or set.
    pub moved_at: Option<UnixMs>,
    /// The copy that has moved it.
    pub job: Option<JobId>,
    /// The token or person that has set it, if no copy has moved it since.
    pub set_by: Option<String>,
    /// A run that has read further without moving it, and the value up to which it has read.
    pub pending: Option<(JobId, Option<String>)>,
}

impl Status {
    /// Reads it.
    ///
    /// # Errors
    /// If a document of the cursor can't be read.
    pub fn of(ledger: &Ledger, cursor: &Cursor) -> Result<Self, String> {
        let pending: Option<Pending> = read(ledger, &pending_id(&cursor.key))?;
        let pending = pending.and_then(|pending| Some((pending.run.parse().ok()?, pending.position.value())));

        let position = position_of(ledger, cursor)?.unwrap_or_default();
        let has_moved = position.submitted_at.0 > 0 || position.set_by.is_some();
        let stored_at = ledger.document(&position_id(&cursor.key)).map(|(row, _)| row.updated_at);
        Ok(Self {
            value: position.value(),
            moved_at: has_moved.then(|| stored_at.unwrap_or(position.submitted_at)),
            job: position.job.and_then(|id| id.parse().ok()),
            set_by: position.set_by,
            pending,
        })
    }
}

fn remove_position(ledger: &Ledger, key: &str) -> impl Iterator<Item = Record> {
    [position_id(key), seen_id(key), pending_id(key), batch_id(key)]
        .into_iter()
        .filter(|id| ledger.document(id).is_some())
        .map(remove)
}

/// Reads a date or a time. Without an offset, it is in UTC.
fn time_of(text: &str) -> Option<UnixMs> {
    let in_utc = || text.parse::<jiff::civil::DateTime>().ok()?.in_tz("UTC").ok().map(|time| time.timestamp());
    let time = text.parse::<jiff::Timestamp>().ok().or_else(in_utc)?;
    text.contains('-').then(|| UnixMs(time.as_millisecond().max(0) as u64))
}

fn check_value(cursor: &Cursor, before: Option<&str>, value: &str, now: UnixMs) -> Result<(), String> {
    let is_ordered = |text: &str| time_of(text).is_some() || text.parse::<f64>().is_ok_and(f64::is_finite);
    // A column without a zone can have the time of a place that is ahead of UTC.
    let latest = if cursor.column.is_some() { now.plus(14 * 3_600_000) } else { now };

    let why = match time_of(value) {
        _ if value.is_empty() || value.len() > VALUE_BYTES_MAX => "must be 1 to 200 bytes long",
        Some(time) if time > latest => "is in the future, so new data would be missed",
        None if cursor.column.is_none() => {
            "must be a time like 2026-12-31T23:00:00Z; older files are treated as already copied"
        }
        // Only SQLite can have other texts.
        None if !is_ordered(value) && before.is_none_or(is_ordered) => {
            "must match the column's type: a number, or a time like `2026-12-31 23:00:00`"
        }
        _ => return Ok(()),
    };
    Err(why.to_owned())
}

/// SQLite compares times as text, so a `T` in place of a space would skip the rest of that day.
fn spelt_like(value: &str, before: Option<&str>) -> String {
    let at = "2026-12-31".len();
    let separator = |text: &str| time_of(text).and_then(|_| text.chars().nth(at));
    match (separator(value), before.and_then(separator)) {
        (Some(given), stored) => value.replacen(given, &stored.unwrap_or(' ').to_string(), 1),
        (None, _) => value.to_owned(),
    }
}

/// Returns the records that put a cursor at a value, or at its start. The next copy takes the rows above that value, or the files
/// from that time on.
///
/// # Errors
/// Says what is wrong with the value, in words that can follow its name.
pub fn set(
    ledger: &Ledger,
    cursor: &Cursor,
    value: Option<&str>,
    by: &str,
    now: UnixMs,
) -> Result<Vec<Record>, String> {
    let key = new_key(&format!("{} {}", cursor.key, now.0));
    let mut position =
        Position { result: json!({FILES_REMEMBERED: true}), set_by: Some(by.to_owned()), ..Position::default() };
    let mut records = Vec::new();

    if let Some(value) = value.map(str::trim) {
        let before = Status::of(ledger, cursor)?.value;
        check_value(cursor, before.as_deref(), value, now)?;
        match (&cursor.column, time_of(value)) {
            (None, Some(time)) => {
                position.submitted_at = time;
                position.newest_file = Some(time.rfc3339());
                // This is the engine's list without a file, in which all files before the time count as taken.
                records.push(put(seen_id(&key), format!("{} \n", time.0), cursor.owner()));
            }
            _ => {
                let mark = spelt_like(value, before.as_deref());
                // This is how a stopped copy is told to continue. It must still recognise the rows near its position.
                if before.as_ref() == Some(&mark) {
                    let Position { former_target_key, target_key, .. } =
                        position_of(ledger, cursor)?.unwrap_or_default();
                    position.former_target_key = former_target_key.or(target_key).or_else(|| Some(cursor.key.clone()));
                    let window = ledger.own_document(&seen_id(&cursor.key));
                    records.extend(window.map(|text| put(seen_id(&key), text.to_owned(), cursor.owner())));
                }
                position.result[MARK] = mark.into();
            }
        }
    }
    records.push(position.record(&key, cursor.owner()));

    // A copy that begins just now may write the next version, with the old key.
    let version = ledger.next_version(&cursor_id(cursor.slot())) + 1;
    records.push(Cursor { key, problem: None, ..cursor.clone() }.record(version));
    records.extend(remove_position(ledger, &cursor.key));
    Ok(records)
}

/// Returns the records that delete a named cursor. A copy with that name then begins anew.
#[must_use]
pub fn delete(ledger: &Ledger, cursor: &Cursor) -> Vec<Record> {
    [remove(cursor_id(cursor.slot()))].into_iter().chain(remove_position(ledger, &cursor.key)).collect()
}
