//! Reads TOML files. A file has one job, or several as `[[jobs]]`.

use super::tree::{MAX_DEPTH, Node};
use std::rc::Rc;
use toml::Spanned;
use toml::de::{DeInteger, DeTable, DeValue};

/// Returns the values of all jobs.
///
/// # Errors
/// If the text is not TOML. The message has the line.
pub(super) fn read(text: &str) -> Result<Vec<Rc<Node>>, String> {
    let table = DeTable::parse(text).map_err(|error| {
        let start = error.span().map_or(0, |span| span.start);
        let line = 1 + text.bytes().take(start).filter(|byte| *byte == b'\n').count();
        format!("{} at line {line}", error.message().replace('\n', " "))
    })?;
    let job = node(text, &Spanned::new(table.span(), DeValue::Table(table.into_inner())), 0)?;
    match job {
        Node::Map(mut entries) if entries.len() == 1 && entries[0].0 == "jobs" => match &*entries.remove(0).1 {
            Node::List(jobs) => Ok(jobs.clone()),
            _ => Err("`jobs` must be a list; write [[jobs]] before each job".to_owned()),
        },
        Node::Map(entries) if entries.is_empty() => Ok(Vec::new()),
        job => Ok(vec![Rc::new(job)]),
    }
}

fn node(text: &str, value: &Spanned<DeValue<'_>>, depth: usize) -> Result<Node, String> {
    if depth > MAX_DEPTH {
        return Err(format!("arrays and tables are nested more than {MAX_DEPTH} levels deep"));
    }
    let written = || text.get(value.span()).unwrap_or_default().trim().to_owned();
    Ok(match value.get_ref() {
        DeValue::String(string) => Node::Text(string.to_string()),
        DeValue::Integer(integer) => Node::Plain { written: written(), json: decimal(integer) },
        DeValue::Float(float) => Node::Plain { written: written(), json: number(float.as_str()) },
        DeValue::Boolean(boolean) => Node::Plain { written: written(), json: boolean.to_string() },
        DeValue::Datetime(time) => Node::Plain { written: written(), json: format!("\"{time}\"") },
        DeValue::Array(items) => {
            let items = items.iter().map(|item| node(text, item, depth + 1).map(Rc::new));
            Node::List(items.collect::<Result<_, _>>()?)
        }
        DeValue::Table(entries) => {
            let entries = entries.iter().map(|(key, value)| {
                node(text, value, depth + 1).map(|value| (key.get_ref().to_string(), Rc::new(value)))
            });
            Node::Map(entries.collect::<Result<_, _>>()?)
        }
    })
}

fn decimal(integer: &DeInteger<'_>) -> String {
    match i128::from_str_radix(integer.as_str(), integer.radix()) {
        Ok(value) => value.to_string(),
        Err(_) => number(integer.as_str()),
    }
}

/// Returns a number as JSON, or as JSON text if JSON has no such number, like `inf`.
fn number(text: &str) -> String {
    let digits = text.trim_start_matches('+');
    let is_number = serde_json::from_str::<serde_json::Number>(digits).is_ok();
    if is_number { digits.to_owned() } else { serde_json::Value::from(text).to_string() }
}
