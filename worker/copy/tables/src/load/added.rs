//! The columns that a load adds to the rows of its files.

use crate::row::{Clock, Column, Guard, Type};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use relais_formats::{Added, Format};
use serde_json::Value;

/// Returns the column that a new table gets for an added value.
pub(super) fn new_column(name: &str, value: &Added) -> Column {
    let kind = match value {
        Added::LoadTime => Type::Timestamp { digits: 6, has_zone: true },
        Added::Constant(Value::Bool(_)) => Type::Bool,
        Added::Constant(Value::Number(number)) if number.is_i64() => Type::Int64,
        Added::Constant(Value::Number(_)) => Type::Numeric,
        Added::FileName | Added::Constant(_) => Type::Text,
    };
    Column { name: name.to_owned(), kind }
}

/// What the added values of one file depend on.
pub(super) struct Context<'a> {
    pub(super) path: &'a str,
    pub(super) format: &'a Format,
    pub(super) began_at: Timestamp,
    pub(super) zone: Option<&'a TimeZone>,
}

impl Context<'_> {
    /// Returns a value as the file would have it, because it is converted like the file's own values.
    pub(super) fn text_of(&self, value: &Added, kind: &Type) -> String {
        let text = match value {
            Added::FileName => return self.path.rsplit('/').next().unwrap_or_default().to_owned(),
            Added::LoadTime => return self.load_time(kind),
            Added::Constant(Value::String(text)) => text.clone(),
            Added::Constant(other) => other.to_string(),
        };
        if self.format.decimal_comma && kind.is_number() { text.replace('.', ",") } else { text }
    }

    fn load_time(&self, kind: &Type) -> String {
        let pattern = match kind {
            Type::Date => "%F",
            Type::Guarded(Guard::Clock(Clock::Minutes)) => "%F %H:%M:00",
            Type::Timestamp { has_zone: false, .. }
            | Type::Guarded(Guard::DateText | Guard::Clock(Clock::ThreeHundredths)) => "%F %T",
            _ => "%F %T%:z",
        };
        let zone = self.zone.cloned().unwrap_or(TimeZone::UTC);
        self.began_at.to_zoned_datetime(zone).strftime(pattern).to_string()
    }
}
