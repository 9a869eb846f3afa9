//! The field `expect`, which makes a job with SQL a check of the data.

use super::SqlResult;
use crate::written::{Input, Parsed};
use serde_json::Value;
use std::cmp::Ordering;

const FORMS: &str = "use {rows: 0}, {changed: {min: 1}}, {COLUMN: {min: 1, max: 9}} or true";

/// What a result must be like.
#[derive(Clone, Debug, Default)]
pub struct Expect(Vec<Check>);

#[derive(Clone, Debug)]
enum Check {
    Rows(Bound),
    Changed(Bound),
    /// There is a row, and each row has such a value in this column.
    Column(String, Bound),
    /// There is a row, and no value is false, 0, empty or null.
    AllTrue,
}

#[derive(Clone, Debug)]
enum Bound {
    Exactly(Value),
    Min(Value),
    Max(Value),
}

impl Bound {
    fn parse(field: &Input) -> Parsed<Vec<Self>> {
        if !field.json().is_map() {
            return Ok(vec![Self::Exactly(field.tree())]);
        }

        field.only(&["min", "max"])?;
        let limits = field.object()?;
        if limits.is_empty() || limits.values().any(|limit| !limit.is_number() && !limit.is_string()) {
            return Err(field.invalid("requires `min` or `max`, and each must be a number or a string"));
        }
        Ok(limits
            .get("min")
            .cloned()
            .map(Self::Min)
            .into_iter()
            .chain(limits.get("max").cloned().map(Self::Max))
            .collect())
    }

    fn check(&self, subject: &str, found: &Value) -> Result<(), String> {
        let (wanted, words, holds): (_, _, fn(Ordering) -> bool) = match self {
            Self::Exactly(wanted) => (wanted, "", Ordering::is_eq),
            Self::Min(wanted) => (wanted, "at least ", Ordering::is_ge),
            Self::Max(wanted) => (wanted, "at most ", Ordering::is_le),
        };
        let holds = match self {
            // The codes `007` and `7` differ.
            Self::Exactly(Value::String(_)) if found.is_string() => found == wanted,
            _ => compare(found, wanted).is_some_and(holds),
        };
        if holds {
            return Ok(());
        }
        Err(format!("{subject} is {:.200}, but must be {words}{:.200}", found.to_string(), wanted.to_string()))
    }
}

/// MySQL and SQLite have 0 and 1 for booleans, and a number with many digits is a string.
fn number(value: &Value) -> Option<f64> {
    value.as_f64().or_else(|| value.as_bool().map(f64::from)).or_else(|| value.as_str()?.parse().ok())
}

fn compare(one: &Value, other: &Value) -> Option<Ordering> {
    let whole = |value: &Value| crate::statement::text_of(value).parse::<i128>().ok();
    if let Some((one, other)) = whole(one).zip(whole(other)) {
        return Some(one.cmp(&other));
    }
    if let Some((one, other)) = number(one).zip(number(other)) {
        return one.partial_cmp(&other);
    }
    one.as_str().zip(other.as_str()).map(|(one, other)| one.cmp(other)).or((one == other).then_some(Ordering::Equal))
}

impl Expect {
    pub(super) fn parse(field: &Input) -> Parsed<Self> {
        let value = field.tree();
        let names = match &value {
            Value::Bool(true) => return Ok(Self(vec![Check::AllTrue])),
            Value::String(word) if word == "empty" => return Ok(Self(vec![Check::Rows(Bound::Exactly(0.into()))])),
            Value::Object(members) if !members.is_empty() => members.keys(),
            _ => return Err(field.invalid(format!("this is not a valid check; {FORMS}"))),
        };

        let mut checks = Vec::new();
        for name in names {
            checks.extend(Bound::parse(&field.member(name))?.into_iter().map(|bound| match name.as_str() {
                "rows" => Check::Rows(bound),
                "changed" => Check::Changed(bound),
                _ => Check::Column(name.clone(), bound),
            }));
        }
        Ok(Self(checks))
    }

    /// Returns whether it looks at the rows, and not only at the count of changes.
    #[must_use]
    pub fn reads_rows(&self) -> bool {
        self.0.iter().any(|check| !matches!(check, Check::Changed(_)))
    }

    pub(super) fn reads_changes(&self) -> bool {
        self.0.iter().any(|check| matches!(check, Check::Changed(_)))
    }

    /// Checks a result.
    ///
    /// # Errors
    /// Says what was found, and what was expected.
    pub fn check(&self, result: &SqlResult) -> Result<(), String> {
        let has_column = |name: &str| {
            result.rows.first().is_some_and(|row| row.0.iter().any(|(key, _)| key.eq_ignore_ascii_case(name)))
        };
        let unclear = |name: &str| {
            Err(format!(
                "`{name}` is ambiguous because it is both a built-in count and a column name; rename \
                the column"
            ))
        };

        self.0.iter().try_for_each(|check| match check {
            Check::Rows(_) if has_column("rows") => unclear("rows"),
            Check::Changed(_) if has_column("changed") => unclear("changed"),
            Check::Rows(bound) => bound.check("the number of rows", &result.rows.len().into()),
            Check::Changed(bound) => bound.check("the number of changed rows", &result.changed.into()),
            _ if result.rows.is_empty() => Err("the query returned no rows".to_owned()),
            Check::Column(name, bound) => result.rows.iter().try_for_each(|row| {
                let value = row.get(name).ok_or_else(|| format!("the result has no column `{name:.80}`"))?;
                bound.check(&format!("`{name:.80}`"), value)
            }),
            Check::AllTrue => {
                let is_false =
                    |value: &Value| value.is_null() || value == "" || value == "false" || number(value) == Some(0.0);
                let wrong = result.rows.iter().flat_map(|row| &row.0).find(|(_, value)| is_false(value));
                wrong.map_or(Ok(()), |(name, value)| Err(format!("`{name:.80}` is {value}")))
            }
        })
    }
}
