//! The field `to.add_columns`: values that a load adds to every row.

use crate::description::types::{self, either, map, plain};
use crate::description::{Field, Type};
use crate::written::{Input, Parsed};
use serde_json::Value;

const SOURCES: [&str; 2] = ["file_name", "load_time"];

/// The value of an added column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Added {
    /// The file's name, without its directories.
    FileName,
    /// The time at which the load began.
    LoadTime,
    /// A string, a number or a boolean.
    Constant(Value),
}

pub(super) fn description() -> Type {
    let source = Field::new("from", types::choice(&SOURCES), "The file's name, or the time at which the load began.");
    map(either(vec![types::verbatim(), plain("number"), types::flag(), types::record(vec![source.required()])]))
}

pub(super) fn read(field: &Input) -> Parsed<Vec<(String, Added)>> {
    field.require_map()?;
    field.members().map(|column| Ok((column.name().to_owned(), read_value(&column)?))).collect()
}

fn read_value(column: &Input) -> Parsed<Added> {
    let wrong = || column.invalid("must be a constant, {from: file_name} or {from: load_time}");
    match serde_json::from_str(column.json().text()).map_err(|_| wrong())? {
        Value::Object(source) if source.len() == 1 => match source.get("from").and_then(Value::as_str) {
            Some("file_name") => Ok(Added::FileName),
            Some("load_time") => Ok(Added::LoadTime),
            _ => Err(wrong()),
        },
        Value::Object(_) | Value::Array(_) | Value::Null => Err(wrong()),
        constant => Ok(Added::Constant(constant)),
    }
}
