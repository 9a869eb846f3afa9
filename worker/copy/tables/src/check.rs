//! Compares whole rows of a source with those of a table, and changes nothing.

use crate::compare::{self, Create, Destination, Normalizer, Picks, Spool};
use crate::database::Login;
use crate::error::{Error, Result};
use crate::load::Mapping;
use crate::row::{Column, Row};
use crate::selection::Selection;
use crate::verify::Verification;
use relais_formats::{DELETED_AT, Deleted, Export, Load};
use std::collections::BTreeSet;

/// An error names this many keys.
const EXAMPLES_MAX: usize = 5;

#[derive(Default)]
struct Differences {
    report: Verification,
    missing: u64,
    changed: u64,
    examples: BTreeSet<u128>,
}

/// Returns the counts if the table has every row of the source.
///
/// # Errors
/// If a row is missing or differs, or if a database fails.
pub fn check(source: &Login, export: &Export, target: &Login, load: &Load, create: Create<'_>) -> Result<Verification> {
    let mut session = source.connect()?;
    session.begin_reading(&export.relation)?;
    let relation = session.relation_of(export)?;
    let selection = Selection::of(&mut *session, &relation)?;

    let (mapping, normalizer) = describe(target, load)?;
    if let Some(column) = selection.columns.iter().find(|column| !mapping.accepts(&column.name)) {
        return Err(Error::Fatal(format!(
            "the table has no column {:?}; add it, or skip it with `columns`",
            column.name
        )));
    }
    let key = mapping.key_among(&selection.columns)?;
    let pairs = [key.clone(), mapping.pairs(&selection.columns)].concat();
    let in_source: Picks = pairs.iter().map(|(at, column)| (*at, column.kind.clone())).collect();
    let in_destination: Picks = pairs.iter().enumerate().map(|(at, (_, column))| (at, column.kind.clone())).collect();

    let deleted_at: Option<Column> = mapping.in_destination(DELETED_AT).filter(|_| load.deleted == Deleted::Mark);
    let mut destination =
        Destination::open(target, &load.table, pairs.iter().map(|(_, column)| column).chain(&deleted_at))?;
    let adder = |picks: &Picks| {
        let (mut normalizer, picks, key_length) = (normalizer.clone(), picks.clone(), key.len());
        move |spool: &mut Spool<'_>, row: &Row| {
            let (key, values) = picks.split_at(key_length);
            spool.add(normalizer.hash(row, key), normalizer.hash(row, values) as i128)
        }
    };

    let (mut add_source, mut add_stored) = (adder(&in_source), adder(&in_destination));
    let (mut read, mut stored) = (Spool::new(create), Spool::new(create));
    let is_marked = |row: &Row| deleted_at.is_some() && row.value(pairs.len()).is_some();
    compare::both(
        || session.read(&selection.query(None), &selection.columns, &mut |row| add_source(&mut read, row)),
        || destination.read(&mut |row| if is_marked(row) { Ok(()) } else { add_stored(&mut stored, row) }),
    )?;

    let mut found = Differences::default();
    read.join(stored, &mut |key, row, stored| found.add(key, row, stored))?;
    let has_leftovers = found.report.deleted > 0 && load.deleted != Deleted::Keep;
    if found.missing + found.changed == 0 && !has_leftovers {
        return Ok(found.report);
    }

    let (mut examples, mut normalizer) = (Vec::new(), normalizer);
    let key_picks = &in_source[..key.len()];
    session.read(&selection.query(None), &selection.columns, &mut |row| {
        if found.examples.remove(&normalizer.hash(row, key_picks)) {
            let part =
                |(at, column): &(usize, Column)| format!("{}={:.60}", column.name, row.value(*at).unwrap_or("NULL"));
            examples.push(key.iter().map(part).collect::<Vec<_>>().join(" "));
        }
        Ok(())
    })?;
    Err(found.into_error(&examples))
}

/// Without `upsert`, the table's primary key matches the rows.
fn describe(target: &Login, load: &Load) -> Result<(Mapping, Normalizer)> {
    let mut session = target.connect()?;
    let normalizer = Normalizer::new(session.zone()?);
    let mut mapping = Mapping::new(&mut *session, load)?;
    if mapping.key.is_empty() {
        mapping.key = session.primary_key(&load.table)?;
    }
    if mapping.key.is_empty() {
        let why =
            "the table has no primary key to match the rows by; name the key columns with `upsert` (--upsert KEY)";
        return Err(Error::Fatal(why.to_owned()));
    }
    Ok((mapping, normalizer))
}

impl Differences {
    fn add(&mut self, key: u128, row: Option<i128>, stored: Option<i128>) {
        self.report.compared += u64::from(row.is_some());
        match (row, stored) {
            (None, _) => return self.report.deleted += 1,
            _ if row == stored => return,
            (_, None) => self.missing += 1,
            _ => self.changed += 1,
        }
        self.examples.extend((self.examples.len() < EXAMPLES_MAX).then_some(key));
    }

    fn into_error(self, examples: &[String]) -> Error {
        let Self { report: Verification { compared, deleted, .. }, missing, changed, .. } = self;
        let examples =
            if examples.is_empty() { String::new() } else { format!(" (for example {})", examples.join(", ")) };
        Error::Fatal(format!(
            "the table doesn't match the source's {compared} rows: {changed} different, {missing} missing{examples}, \
             {deleted} only in the table. To repair it, run the same copy with `upsert` and without --check"
        ))
    }
}
