//! Reduces the rows of a source and of its destination to hashes that are equal if a load would store the same values.

mod spool;

pub(crate) use spool::{Create, Spool};

use crate::database::{Login, Session};
use crate::error::Result;
use crate::load::fit;
use crate::number::Number;
use crate::position;
use crate::row::{Column, Guard, Row, Type};
use crate::selection::Selection;
use crate::time::Moment;
use jiff::tz::TimeZone;
use relais_formats::Relation;
use xxhash_rust::xxh3::xxh3_128;

/// The version of a row whose `since` column is NULL.
pub(crate) const NO_VERSION: i128 = i128::MIN;

/// Some columns of a row: the position of each, and its type in the destination.
pub(crate) type Picks = Vec<(usize, Type)>;

/// Converts values as a load would. It keeps its buffers between rows.
#[derive(Clone, Default)]
pub(crate) struct Normalizer {
    /// The destination's zone for times without an offset.
    zone: Option<TimeZone>,
    fitted: Row,
    bytes: Vec<u8>,
}

impl Normalizer {
    pub(crate) fn new(zone: Option<TimeZone>) -> Self {
        Self { zone, ..Self::default() }
    }

    /// Hashes some values of a row.
    pub(crate) fn hash(&mut self, row: &Row, picks: &[(usize, Type)]) -> u128 {
        self.bytes.clear();
        for (at, kind) in picks {
            let start = self.bytes.len();
            let value = fitted(row.value(*at), kind, self.zone.as_ref(), &mut self.fitted);
            value.into_iter().for_each(|text| spell(text, kind, &mut self.bytes));
            // The length separates the values, and NULL from an empty string.
            let length = value.map_or(u32::MAX, |_| (self.bytes.len() - start) as u32);
            self.bytes.extend(length.to_le_bytes());
        }
        xxh3_128(&self.bytes)
    }

    /// Returns a number that grows with a value of the `since` column.
    pub(crate) fn version(&mut self, value: Option<&str>, kind: &Type) -> i128 {
        let Some(text) = fitted(value, kind, self.zone.as_ref(), &mut self.fitted) else { return NO_VERSION };
        if kind.has_date() || Moment::parse(text).is_some() {
            return position::of_time(text).unwrap_or(NO_VERSION);
        }
        if kind.is_number() || Number::parse(text).is_some() {
            return position::of_number(text);
        }

        let mut start = [0; 16];
        start.iter_mut().skip(1).zip(text.bytes()).for_each(|(place, byte)| *place = byte);
        i128::from_be_bytes(start)
    }
}

/// A value that doesn't fit stays as it is. The load reports it.
fn fitted<'a>(value: Option<&'a str>, kind: &Type, zone: Option<&TimeZone>, out: &'a mut Row) -> Option<&'a str> {
    let text = value?;
    let is_plain_integer = kind.is_integer() && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_plain_time = kind.has_date() && *kind != Type::Date && (!kind.is_instant() || text.ends_with("+00"));
    if is_plain_integer || is_plain_time || *kind == Type::Text {
        return value;
    }

    out.clear();
    match fit::in_zone(text, kind, zone, out) {
        Ok(_) => out.value(0),
        Err(_) => value,
    }
}

/// Writes a value in a form that doesn't depend on how its database prints it.
fn spell(text: &str, kind: &Type, out: &mut Vec<u8>) {
    match kind {
        _ if kind.is_number()
            && let Some(number) = Number::parse(text) =>
        {
            number.write_canonical(out)
        }
        _ if kind.has_date()
            && let Some(nanos) = position::of_time(text) =>
        {
            out.extend(nanos.to_le_bytes())
        }
        Type::Time { .. } if text.contains('.') => out.extend(text.trim_end_matches('0').trim_end_matches('.').bytes()),
        Type::Guarded(Guard::Json) if let Ok(mut json) = serde_json::from_str::<serde_json::Value>(text) => {
            json.sort_all_objects();
            out.extend(json.to_string().bytes());
        }
        _ => out.extend(text.as_bytes()),
    }
}

/// Reads some columns of the destination, from one snapshot.
pub(crate) struct Destination {
    pub(crate) session: Box<dyn Session>,
    pub(crate) selection: Selection,
}

impl Destination {
    pub(crate) fn open<'a>(login: &Login, table: &[String], columns: impl Iterator<Item = &'a Column>) -> Result<Self> {
        let mut session = login.connect()?;
        let mut names: Vec<String> = columns.map(|column| session.quote(&column.name)).collect();
        // The key can include the `since` column.
        names.iter_mut().enumerate().for_each(|(at, name)| *name += &format!(" AS c{at}"));

        let relation = Relation::Query(format!("SELECT {} FROM {}", names.join(", "), session.quote_table(table)));
        session.begin_reading(&relation)?;
        let selection = Selection::of(&mut *session, &relation)?;
        Ok(Self { session, selection })
    }

    pub(crate) fn read(&mut self, each: &mut dyn FnMut(&Row) -> Result<()>) -> Result<()> {
        self.session.read(&self.selection.query(None), &self.selection.columns, each)
    }
}

/// Runs two readers at the same time.
pub(crate) fn both<A, B: Send>(
    one: impl FnOnce() -> Result<A>,
    other: impl FnOnce() -> Result<B> + Send,
) -> Result<(A, B)> {
    std::thread::scope(|scope| {
        let other = scope.spawn(other);
        let one = one();
        Ok((one?, other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?))
    })
}
