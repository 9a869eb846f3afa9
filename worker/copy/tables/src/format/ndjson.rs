//! One JSON object in each line. Numbers keep all their digits.

use super::lines::Lines;
use super::{LineWriter, Reader, Writer};
use crate::error::Result;
use crate::row::{self, Column, Guard, Row, Type};
use relais_formats::Format;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fs::File;

pub(super) fn writer(format: &Format, columns: &[Column], file: File) -> Result<Box<dyn Writer>> {
    let field = |column: &Column| (format!("{}:", serde_json::json!(column.name)), column.kind.clone());
    let fields: Vec<_> = columns.iter().map(field).collect();
    LineWriter::boxed(format, file, move |row, line| {
        for (index, ((key, kind), value)) in fields.iter().zip(row.values()).enumerate() {
            line.push(if index == 0 { b'{' } else { b',' });
            line.extend_from_slice(key.as_bytes());
            match value {
                Some(text) if *kind == Type::Bool || (kind.is_number() && is_number(text)) => {
                    line.extend_from_slice(text.as_bytes());
                }
                _ => serde_json::to_writer(&mut *line, &value).expect("a vector takes any text"),
            }
        }
        line.push(b'}');
    })
}

fn is_number(text: &str) -> bool {
    text.ends_with(|c: char| c.is_ascii_digit())
        && serde_json::from_str::<&RawValue>(text).is_ok_and(|raw| raw.get().len() == text.len())
}

struct NdjsonReader {
    lines: Lines,
    keys: Vec<String>,
    columns: Vec<Column>,
}

fn object(line: &str) -> serde_json::Result<BTreeMap<String, &RawValue>> {
    serde_json::from_str(line)
}

/// Reads the file once to find its keys, because any line can have a new one.
pub(super) fn reader(
    format: &Format,
    table: &[Column],
    file: File,
    keep_alive: &mut dyn FnMut() -> Result<()>,
) -> Result<Box<dyn Reader>> {
    let (mut lines, mut keys, mut columns) = (Lines::open(file.try_clone()?, format)?, Vec::new(), Vec::new());
    while let Some(line) = lines.read()? {
        for key in object(line).unwrap_or_default().into_keys() {
            if let Err(place) = keys.binary_search(&key) {
                columns.insert(place, row::find_or_add(table, &key)?);
                keys.insert(place, key);
                row::check_unique(&columns)?;
            }
        }
        if lines.number % 10_000 == 0 {
            keep_alive()?;
        }
    }
    Ok(Box::new(NdjsonReader { lines: Lines::open(file, format)?, keys, columns }))
}

fn decode(line: &str, keys: &[String], columns: &[Column], row: &mut Row) -> serde_json::Result<()> {
    let object = object(line)?;
    for (key, column) in keys.iter().zip(columns) {
        match object.get(key).map(|value| value.get()) {
            None | Some("null") => row.push_null(),
            Some(json) if json.starts_with('"') && column.kind == Type::Guarded(Guard::Json) => push_json(json, row)?,
            Some(json) if json.starts_with('"') && column.kind != Type::Unknown => {
                row.push(&serde_json::from_str::<String>(json)?)
            }
            Some(json) => row.push(json),
        }
    }
    if keys.is_empty() {
        row.problem = Some("the object is empty".to_owned());
    }
    Ok(())
}

/// Adds a string for a column that holds JSON. Many programs write the JSON of such a column as a string.
fn push_json(string: &str, row: &mut Row) -> serde_json::Result<()> {
    let text: String = serde_json::from_str(string)?;
    match serde_json::from_str::<&RawValue>(&text).map(RawValue::get) {
        Ok(json) if json == "null" || json.starts_with(['{', '[', '"']) => row.push(json),
        Ok(_) => {
            row.push(string);
            row.blame(
                "is ambiguous: it could be a string or a quoted JSON value (remove the quotes to load a value, or \
                 JSON-encode it twice to load a string)",
            );
        }
        Err(_) => row.push(string),
    }
    Ok(())
}

impl Reader for NdjsonReader {
    fn columns(&self) -> &[Column] {
        &self.columns
    }

    fn read(&mut self, row: &mut Row) -> Result<Option<u64>> {
        row.clear();
        while let Some(line) = self.lines.read()?.map(str::trim) {
            if line.is_empty() {
                continue;
            }
            if let Err(error) = decode(line, &self.keys, &self.columns, row) {
                row.clear();
                row.push(line);
                row.problem =
                    Some(format!("the line is not a single JSON object (see character {})", error.column().max(1)));
            }
            return Ok(Some(self.lines.number));
        }
        Ok(None)
    }
}
