//! The rows that a statement returns, as JSON.

use crate::error::{Error, Result};
use crate::number::Number;
use crate::row::Row;
use relais_formats::ResultRow;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The result of a job has 64 KiB. The rest is for the message of a failed check.
pub(crate) const BYTES_MAX: usize = 60 << 10;

/// The rows of the last statement that has columns.
#[derive(Default)]
pub(crate) struct Answer {
    names: Vec<String>,
    rows: Vec<Vec<Value>>,
    bytes: usize,
    pub(crate) rows_max: usize,
    /// Whether no statement follows that could replace these rows.
    pub(crate) is_last: bool,
    pub(crate) is_too_large: bool,
    /// Whether these rows have replaced those of another statement.
    pub(crate) has_replaced: bool,
}

impl Answer {
    pub(crate) fn new(rows_max: usize) -> Self {
        Self { rows_max, ..Self::default() }
    }

    /// Begins the rows of a statement, if it has columns.
    pub(crate) fn begin(&mut self, names: Vec<String>) {
        if !names.is_empty() {
            let has_replaced = !self.names.is_empty();
            *self = Self { names, has_replaced, rows_max: self.rows_max, is_last: self.is_last, ..Self::default() };
        }
    }

    pub(crate) fn push(&mut self, values: Vec<Value>) -> Result<()> {
        let member_bytes = |(name, value): (&String, &Value)| {
            Value::from(name.as_str()).to_string().len() + value.to_string().len() + 2
        };
        self.bytes += 2 + self.names.iter().zip(&values).map(member_bytes).sum::<usize>();
        if self.bytes > BYTES_MAX || self.rows.len() >= self.rows_max {
            return self.overflow();
        }

        self.rows.push(values);
        Ok(())
    }

    pub(crate) fn overflow(&mut self) -> Result<()> {
        self.is_too_large = true;
        if self.is_last { Err(self.too_large()) } else { Ok(()) }
    }

    fn too_large(&self) -> Error {
        Error::Fatal(format!(
            "the query result is too large: more than {} rows (`max_rows`) or more than 60 KiB; count or limit the rows in \
             the query, or export them with a copy",
            self.rows_max
        ))
    }

    pub(crate) fn into_rows(self) -> Result<Vec<ResultRow>> {
        if self.is_too_large {
            return Err(self.too_large());
        }
        if !self.rows.is_empty()
            && let Some(at) = (0..self.names.len()).find(|at| self.names[..*at].contains(&self.names[*at]))
        {
            return Err(Error::Fatal(format!("two columns have the name {:?}; rename one with AS", self.names[at])));
        }
        Ok(self.rows.into_iter().map(|values| ResultRow(self.names.iter().cloned().zip(values).collect())).collect())
    }
}

/// Returns a decimal as a number if that keeps all of its digits, and else as a string.
pub(crate) fn decimal(text: &str) -> Value {
    let digits = |text: &str| Number::parse(text).map(|number| number.significant().collect::<Vec<_>>());
    let short = if text.contains('.') && !text.contains(['e', 'E']) {
        text.trim_end_matches('0').trim_end_matches('.')
    } else {
        text
    };
    match short.parse::<serde_json::Number>() {
        Ok(number) if digits(&number.to_string()) == digits(text) => number.into(),
        _ => text.into(),
    }
}

/// JSON has no number for infinity.
pub(crate) fn float(text: &str) -> Value {
    text.parse().ok().and_then(serde_json::Number::from_f64).map_or_else(|| text.into(), Value::from)
}

/// Returns the text that a copy would write for a value.
pub(crate) fn text_of(push: impl FnOnce(&mut Row)) -> Result<Option<String>> {
    let mut row = Row::default();
    push(&mut row);
    row.check()?;
    let text = row.values().next().flatten();
    Ok(text.map(str::to_owned))
}

/// Reads JSON text, and each number in it as a [`decimal`].
pub(crate) fn json(text: &str) -> Value {
    const DEPTH_MAX: usize = 32;
    nested(text.trim(), DEPTH_MAX)
}

fn nested(text: &str, levels: usize) -> Value {
    let inner = |raw: &RawValue| nested(raw.get(), levels - 1);
    let parsed = match text.bytes().next() {
        Some(b'-' | b'0'..=b'9') => return decimal(text),
        Some(b'[' | b'{') if levels == 0 => return text.into(),
        Some(b'[') => {
            serde_json::from_str::<Vec<&RawValue>>(text).map(|items| Value::from_iter(items.into_iter().map(inner)))
        }
        Some(b'{') => serde_json::from_str::<BTreeMap<String, &RawValue>>(text)
            .map(|members| Value::from_iter(members.into_iter().map(|(name, raw)| (name, inner(raw))))),
        _ => serde_json::from_str(text),
    };
    parsed.unwrap_or_else(|_| text.into())
}
