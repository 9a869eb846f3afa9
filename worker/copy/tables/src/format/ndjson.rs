//! Rows that are JSON objects: one in each line, or in an array. Numbers keep all their digits.

use super::json_items::Items;
use super::lines::Lines;
use super::{LineWriter, Reader, Writer};
use crate::error::{Error, Result};
use crate::row::{self, Column, Guard, Row, Type};
use relais_formats::{FileType, Format};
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

/// The rows of a file as JSON text.
enum Objects {
    Lines(Lines),
    Items(Items),
}

impl Objects {
    fn open(file: File, format: &Format) -> Result<Self> {
        let text = Lines::open(file, format)?;
        Ok(if format.kind == FileType::Json {
            Self::Items(Items::new(text, format.path.clone()))
        } else {
            Self::Lines(text)
        })
    }

    /// Returns the next row, after the number of its line.
    fn read(&mut self) -> Result<Option<(u64, &str)>> {
        match self {
            Self::Items(items) => items.read(),
            Self::Lines(lines) => {
                let number = lines.number + 1;
                Ok(lines.read()?.map(|line| (number, line.trim())))
            }
        }
    }
}

struct JsonReader {
    objects: Objects,
    keys: Vec<String>,
    columns: Vec<Column>,
}

fn object(text: &str) -> serde_json::Result<BTreeMap<String, &RawValue>> {
    serde_json::from_str(text)
}

/// Reads the file once to find its keys, because any row can have a new one.
pub(super) fn reader(
    format: &Format,
    table: &[Column],
    file: File,
    keep_alive: &mut dyn FnMut() -> Result<()>,
) -> Result<Box<dyn Reader>> {
    if format.kind == FileType::Json {
        reject_envelope(format, table, file.try_clone()?)?;
    }

    let mut objects = Objects::open(file.try_clone()?, format)?;
    let (mut keys, mut columns) = (Vec::new(), Vec::new());
    let mut count = 0;
    while let Some((_, text)) = objects.read()? {
        for key in object(text).unwrap_or_default().into_keys() {
            let Err(place) = keys.binary_search(&key) else { continue };
            match row::find_or_add(table, &key) {
                Ok(column) => columns.insert(place, column),
                Err(_) if format.ignores_unknown => continue,
                Err(error) => return Err(Error::Fatal(format!("{error}, or set `format.ignore_unknown`"))),
            }
            keys.insert(place, key);
            row::check_unique(&columns)?;
        }
        count += 1;
        if count % 10_000 == 0 {
            keep_alive()?;
        }
    }
    Ok(Box::new(JsonReader { objects: Objects::open(file, format)?, keys, columns }))
}

/// An API's response like `{"items": [...]}` would otherwise be loaded as a single row.
fn reject_envelope(format: &Format, table: &[Column], file: File) -> Result<()> {
    let mut items = Items::new(Lines::open(file, format)?, format.path.clone());
    let first = items.read()?.map(|(_, text)| text.to_owned()).unwrap_or_default();
    if !items.are_documents() {
        return Ok(());
    }

    let holds_rows =
        |value: &RawValue| value.get().strip_prefix('[').is_some_and(|rest| rest.trim_start().starts_with(['{', ']']));
    let members = object(&first).unwrap_or_default();
    match members.iter().find(|(key, value)| holds_rows(value) && row::find(table, key).is_err()) {
        Some((key, _)) => Err(Error::Fatal(format!(
            "the rows seem to be under the key \"{key:.200}\"; set `format.path` to that key. To load each outer object as \
             one row, put the objects in an array, or use ndjson"
        ))),
        None => Ok(()),
    }
}

fn decode(line: &str, keys: &[String], columns: &[Column], row: &mut Row) -> serde_json::Result<()> {
    let object = object(line)?;
    for (key, column) in keys.iter().zip(columns) {
        match object.get(key).map(|value| value.get()) {
            None => row.push_omitted(),
            Some("null") => row.push_null(),
            Some(json) if json.starts_with('"') && column.kind == Type::Guarded(Guard::Json) => push_json(json, row)?,
            Some(json) if json.starts_with('"') && column.kind != Type::Unknown => {
                row.push(&serde_json::from_str::<String>(json)?)
            }
            Some(json) => row.push(json),
        }
    }
    if object.is_empty() {
        row.problem = Some("the object is empty".to_owned());
    } else if row.omitted.len() == keys.len() {
        row.problem = Some("none of the object's keys is a column of the table".to_owned());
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

impl Reader for JsonReader {
    fn columns(&self) -> &[Column] {
        &self.columns
    }

    fn read(&mut self, row: &mut Row) -> Result<Option<u64>> {
        row.clear();
        let is_lines = matches!(self.objects, Objects::Lines(_));
        while let Some((number, line)) = self.objects.read()? {
            if line.is_empty() {
                continue;
            }
            if let Err(error) = decode(line, &self.keys, &self.columns, row) {
                row.clear();
                row.push(line);
                row.problem = Some(match is_lines {
                    false => "the item is not a JSON object".to_owned(),
                    true if line.starts_with('[') => {
                        "the line is not a single JSON object; for an array, set `format` to json".to_owned()
                    }
                    true => format!("the line is not a single JSON object (see character {})", error.column().max(1)),
                });
            }
            return Ok(Some(number));
        }
        Ok(None)
    }
}
