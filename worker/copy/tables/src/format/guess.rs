//! Finds the types of the columns of a text file from all its values. A value that another type would change makes its column text.

use super::Reader;
use crate::error::Result;
use crate::number::Number;
use crate::row::{Column, Row, Type};
use crate::time::{Moment, to_iso};
use relais_formats::{FileType, Format};

const DATE_LENGTH: usize = "2026-12-31".len();

pub(super) fn columns(reader: &mut dyn Reader, format: &Format) -> Result<Vec<Column>> {
    let (mut columns, mut row) = (reader.columns().to_vec(), Row::default());
    while reader.read(&mut row)?.is_some() {
        let values = columns.iter_mut().zip(row.values()).filter(|_| row.problem.is_none());
        for (column, value) in values.filter(|(column, _)| column.kind != Type::Text) {
            if let Some(text) = value.filter(|text| !text.is_empty()) {
                column.kind = wider(&column.kind, kind(text, format));
            }
        }
    }
    columns.iter_mut().filter(|column| column.kind == Type::Unknown).for_each(|column| column.kind = Type::Text);
    Ok(columns)
}

pub(super) fn wider(known: &Type, new: Type) -> Type {
    match (known, new) {
        (known, new) if *known == new || *known == Type::Unknown => new,
        (Type::Int64, Type::Numeric) | (Type::Numeric, Type::Int64) => Type::Numeric,
        _ => Type::Text,
    }
}

fn kind(text: &str, format: &Format) -> Type {
    let is_json = matches!(format.kind, FileType::Json | FileType::Ndjson);
    if is_json && text.starts_with('"') {
        return time(text.trim_matches('"'), format);
    }
    let point = if format.decimal_comma { ',' } else { '.' };
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_decimal = text.split_once(point).is_some_and(|(whole, fraction)| {
        let whole = whole.strip_prefix('-').unwrap_or(whole);
        is_digits(whole) && is_digits(fraction) && (whole == "0" || !whole.starts_with('0'))
    });
    if text.parse::<i64>().is_ok_and(|number| number.to_string() == text) {
        Type::Int64
    } else if is_decimal || (is_json && Number::parse(text).is_some()) {
        Type::Numeric
    } else if text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false") {
        Type::Bool
    } else {
        time(text, format)
    }
}

pub(super) fn time(text: &str, format: &Format) -> Type {
    let iso = format.date.as_deref().map_or_else(|| Some(text.to_owned()), |pattern| to_iso(text, pattern));
    let iso = iso.unwrap_or_default();
    match Moment::parse(&iso) {
        Some(_) if iso.len() == DATE_LENGTH => Type::Date,
        Some(moment) if moment.nanos % 1_000 == 0 => {
            Type::Timestamp { digits: 6, has_zone: iso[DATE_LENGTH + 1..].contains(['+', '-', 'Z', 'U', 'G']) }
        }
        _ => Type::Text,
    }
}
