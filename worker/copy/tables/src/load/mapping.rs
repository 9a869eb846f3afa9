//! Matches the columns of files and of their folders with those of the table.

use crate::database::{Session, Target};
use crate::error::{Error, Result};
use crate::row::{self, Column, Row, Type};
use relais_formats::{Added, Load};
use std::collections::BTreeMap;

pub(crate) struct Mapping {
    /// The quoted name of the table.
    table: String,
    /// The columns that a file may have, by their names in it.
    pub(super) accepted: Vec<Column>,
    /// The names in the table for those that differ.
    renamed: BTreeMap<String, String>,
    /// The columns of the key of an upsert, by their names in the table.
    pub(crate) key: Vec<String>,
    /// The columns that get their values from the load, by their names in the table.
    pub(super) added: Vec<(Column, Added)>,
    /// The number of columns that the table does not compute itself.
    writable_columns: usize,
}

impl Mapping {
    pub(crate) fn new(session: &mut dyn Session, load: &Load) -> Result<Self> {
        let columns = session.describe_target(&load.table)?;
        let (mut accepted, mut renamed) = (columns.clone(), BTreeMap::new());
        for (name, in_table) in &load.columns {
            let column = in_table.as_deref().map(|name| row::find(&columns, name)).transpose()?;
            accepted.retain(|other| other.name.to_lowercase() != name.to_lowercase());
            accepted
                .push(Column { name: name.clone(), kind: column.map_or(Type::LeftOut, |column| column.kind.clone()) });
            renamed.extend(column.map(|column| (name.clone(), column.name.clone())));
        }
        let key = load.upsert.iter().map(|name| Ok(row::find(&columns, name)?.name.clone())).collect::<Result<_>>()?;
        let writable_columns = columns.iter().filter(|column| column.kind != Type::LeftOut).count();
        let added = load.added.iter().map(|(name, value)| Ok((row::find(&columns, name)?.clone(), value.clone())));
        let added = added.collect::<Result<_>>()?;
        Ok(Self { table: session.quote_table(&load.table), accepted, renamed, key, added, writable_columns })
    }

    /// Returns whether the load supplies the values of a column.
    pub(super) fn adds(&self, column: &Column) -> bool {
        column.kind != Type::LeftOut && self.added.iter().any(|(added, _)| added.name == *self.in_table(column))
    }

    /// Returns whether the table has a column of the source, or the load leaves it out.
    pub(crate) fn accepts(&self, name: &str) -> bool {
        row::find(&self.accepted, name).is_ok()
    }

    /// Returns the column of the table that gets the values of a source's column.
    pub(crate) fn in_destination(&self, name: &str) -> Option<Column> {
        let column = row::find(&self.accepted, name).ok().filter(|column| column.kind != Type::LeftOut)?;
        Some(Column { name: self.in_table(column).clone(), kind: column.kind.clone() })
    }

    /// Returns the position of each loaded column of a source, together with its column in the table.
    pub(crate) fn pairs(&self, source: &[Column]) -> Vec<(usize, Column)> {
        source.iter().enumerate().filter_map(|(at, column)| Some((at, self.in_destination(&column.name)?))).collect()
    }

    /// Like [`Mapping::pairs`], for the key.
    pub(crate) fn key_among(&self, source: &[Column]) -> Result<Vec<(usize, Column)>> {
        let pairs = self.pairs(source);
        let find = |name: &String| {
            let pair = pairs.iter().find(|(_, column)| column.name == *name).cloned();
            pair.ok_or_else(|| Error::Fatal(format!("the source has no column {name:?}; add it, or correct `upsert`")))
        };
        self.key.iter().map(find).collect()
    }

    /// Returns whether a source fills more than half of the table's columns.
    pub(super) fn is_mostly_filled_by(&self, source: &[Column]) -> bool {
        self.pairs(source).len() * 2 > self.writable_columns
    }

    /// Returns whether this is an upsert that leaves some columns of a known row as they are.
    pub(super) fn updates_some_columns(&self, target: &Target) -> bool {
        !self.key.is_empty() && target.columns.len() < self.writable_columns
    }

    /// Returns whether a column of a file belongs to the key.
    pub(super) fn is_key(&self, column: &Column) -> bool {
        self.key.contains(self.in_table(column))
    }

    /// Adds the columns that only the folders of a file have, such as `country=DE`. Returns their values.
    pub(super) fn add_partition<'a>(
        &self,
        columns: &mut Vec<Column>,
        partition: &'a [(String, Option<String>)],
    ) -> Vec<Option<&'a str>> {
        let mut values = Vec::new();
        // The innermost folder counts.
        for (name, value) in partition.iter().rev() {
            if let Ok(column) = row::find(&self.accepted, name)
                && columns.iter().all(|other| self.in_table(other) != self.in_table(column))
            {
                columns.push(column.clone());
                values.push(value.as_deref());
            }
        }
        values
    }

    pub(super) fn in_table<'a>(&'a self, column: &'a Column) -> &'a String {
        self.renamed.get(&column.name).unwrap_or(&column.name)
    }

    /// Returns where the rows of a file with these columns go.
    pub(super) fn target(&self, session: &dyn Session, of_file: &[Column]) -> Result<Target> {
        let loaded = of_file.iter().filter(|column| column.kind != Type::LeftOut);
        let columns: Vec<Column> =
            loaded.map(|column| Column { name: self.in_table(column).clone(), kind: column.kind.clone() }).collect();
        row::check_unique(&columns)?;
        if columns.is_empty() && !of_file.is_empty() {
            return Err(Error::Fatal(
                "all of the file's columns are excluded or generated; check `columns`".to_owned(),
            ));
        }
        let is_missing = |name: &&String| !columns.is_empty() && columns.iter().all(|column| column.name != **name);
        if let Some(name) = self.key.iter().find(is_missing) {
            return Err(Error::Fatal(format!("the file has no column {name:?}; add it, or correct `upsert`")));
        }
        let quoted = |column: &Column| session.quote(&column.name);
        Ok(Target {
            table: self.table.clone(),
            sql: format!("{} ({})", self.table, columns.iter().map(quoted).collect::<Vec<_>>().join(", ")),
            key: self.key.iter().map(|name| session.quote(name)).collect(),
            updated: columns.iter().filter(|column| !self.key.contains(&column.name)).map(quoted).collect(),
            columns,
        })
    }

    /// Refuses a row without a key, which each run would insert again.
    pub(super) fn check_key(&self, target: &Target, row: &Row) -> Result<()> {
        let mut values = target.columns.iter().zip(row.values());
        match values.find(|(column, value)| value.is_none() && self.key.contains(&column.name)) {
            Some((column, _)) => Err(Error::BadRow(format!("the key column {:?} is empty", column.name))),
            None => Ok(()),
        }
    }
}
