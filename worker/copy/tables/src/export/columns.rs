//! Notices when the columns of a cursor's source change between two runs.

use crate::row::{Column, Type};
use serde::{Deserialize, Serialize};

/// The name and the family of types of each column that is copied.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Columns(Vec<(String, String)>);

impl Columns {
    /// SQLite's types follow the data, so they don't count.
    pub(super) fn of<'a>(columns: impl Iterator<Item = &'a Column>, has_fixed_types: bool) -> Self {
        let described =
            |column: &Column| (column.name.clone(), if has_fixed_types { family(&column.kind) } else { "" }.to_owned());
        Self(columns.map(described).collect())
    }

    fn family_of(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(own, _)| own == name).map(|(_, family)| family.as_str())
    }

    /// Returns the position of each column among others, unless one is missing.
    pub(super) fn positions_in(&self, all: &[Column]) -> Option<Vec<usize>> {
        self.0.iter().map(|(name, _)| all.iter().position(|column| column.name == *name)).collect()
    }

    pub(super) fn has_more_than(&self, earlier: &Self) -> bool {
        self.0.iter().any(|(name, _)| earlier.family_of(name).is_none())
    }

    /// Describes each column that was dropped or retyped, unless the copy now leaves it out.
    pub(super) fn losses_since(&self, earlier: &Self, is_left_out: impl Fn(&str) -> bool) -> Vec<String> {
        let loss = |(name, before): &(String, String)| match self.family_of(name) {
            None if !is_left_out(name) => Some(format!("the column {name:?} was dropped")),
            Some(now) if now != before && !now.is_empty() && !before.is_empty() => {
                Some(format!("the column {name:?} changed from {before} to {now}"))
            }
            _ => None,
        };
        earlier.0.iter().filter_map(loss).collect()
    }
}

/// A wider type of the same family changes no value, and a load checks that each value fits anyway.
fn family(kind: &Type) -> &str {
    match kind {
        Type::Bool => "boolean",
        Type::Int32 | Type::Int64 | Type::Uint64 => "integer",
        Type::Float32 | Type::Float64 | Type::IntegerOrFloat => "floating point",
        Type::Decimal { .. } | Type::Numeric => "decimal",
        Type::Date => "date",
        Type::Time { .. } => "time",
        Type::Timestamp { has_zone: false, .. } => "timestamp",
        Type::Timestamp { has_zone: true, .. } => "timestamp with time zone",
        Type::Text => "text",
        Type::Bytes => "binary",
        Type::Other(name) | Type::Native(name) => name,
        Type::Guarded(_) | Type::LeftOut | Type::Unknown => "",
    }
}
