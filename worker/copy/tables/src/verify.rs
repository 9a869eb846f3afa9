//! Compares the keys and `since` values of an upsert's destination with those of its source, and finds the rows to repair.
//!
//! This catches whatever a cursor can miss: late commits, clocks that went back, cached sequences, and rows that were removed
//! from the destination.

mod findings;
mod removal;

pub(crate) use findings::Findings;
pub use findings::Verification;
pub(crate) use removal::Removal;

use crate::compare::{self, Create, Destination, NO_VERSION, Normalizer, Picks, Spool};
use crate::database::{Login, Session};
use crate::error::{Error, Result};
use crate::load::Mapping;
use crate::row::{self, Column, Type};
use crate::selection::Selection;
use findings::{Judge, Limits};
use jiff::tz::TimeZone;
use relais_formats::{DELETED_AT, Deleted, Export, Load};
use serde::{Deserialize, Serialize};

/// Tables with up to this many rows are compared on every run.
const CHEAP_ROWS_MAX: u64 = 250_000;
/// Less than a day, so that every nightly run compares.
const INTERVAL_SECONDS: i64 = 20 * 3_600;

/// What a cursor's destination stores about its comparisons.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct History {
    /// When the tables were last compared, in seconds since 1970.
    pub(crate) compared_at: i64,
    /// The size of the larger table then, plus the rows that were loaded since. It is 0 if no row was ever loaded.
    pub(crate) rows: u64,
    /// Whether the table has kept its rows from one run to the next, unlike a staging table.
    pub(crate) keeps_rows: bool,
    /// The source's lowest `since` value then. An older row was never loaded, so it can't have been pruned.
    pub(crate) lowest: Option<String>,
    /// Hashes the versions that a load with bad rows has tried. Those that are still missing aren't tried again.
    pub(crate) tried: Vec<u32>,
}

impl History {
    pub(crate) fn is_due(&self, now: i64) -> bool {
        self.rows <= CHEAP_ROWS_MAX || !(0..INTERVAL_SECONDS).contains(&(now - self.compared_at))
    }
}

/// How far the run copies by itself. The values are the source's.
pub(crate) struct Progress<'a> {
    /// It copies all rows above this value.
    pub(crate) start: Option<&'a str>,
    pub(crate) mark: Option<&'a str>,
    pub(crate) has_new_columns: bool,
    /// Whether its late rows could be old versions from a replica that lags.
    pub(crate) may_be_outdated: bool,
}

pub(crate) struct Verifier {
    login: Login,
    load: Load,
    mapping: Mapping,
    zone: Option<TimeZone>,
    /// The name of the `since` column in the source, if the destination has that column too.
    since: Option<String>,
    /// The field `since.after`.
    first_after: Option<String>,
    history: History,
    /// Whether a table without any of the source's rows has been emptied by mistake.
    pub(crate) may_reload: bool,
    is_due: bool,
}

/// The key and the version among the columns of some rows.
#[derive(Clone)]
struct Layout {
    key: Picks,
    version: Option<(usize, Type)>,
}

impl Verifier {
    /// Returns `None` if there is nothing to compare. `history` is `None` without a cursor.
    pub(crate) fn new(
        session: &mut dyn Session,
        login: &Login,
        (export, load): (&Export, &Load),
        history: Option<&History>,
        now: i64,
    ) -> Result<Option<Self>> {
        let mapping = Mapping::new(session, load)?;
        // A `rowversion` is binary, and misses no row anyway.
        let is_stored = |name: &String| mapping.in_destination(name).is_some_and(|column| column.kind != Type::Bytes);
        let since = export.since.clone().filter(is_stored);
        let follows_deletes = load.deleted != Deleted::Keep;
        if follows_deletes && export.since.is_some() && since.is_none() {
            let why =
                "`deleted` needs the `since` column in the destination, as a number or a time; load that column too";
            return Err(Error::Fatal(why.to_owned()));
        }
        if !follows_deletes && (since.is_none() || history.is_none()) {
            return Ok(None);
        }

        Ok(Some(Self {
            login: login.clone(),
            load: load.clone(),
            mapping,
            zone: session.zone()?,
            since,
            first_after: export.after.clone(),
            history: history.cloned().unwrap_or_default(),
            may_reload: false,
            is_due: history.is_none_or(|history| history.is_due(now)),
        }))
    }

    pub(crate) fn compares_versions(&self) -> bool {
        self.since.is_some()
    }

    /// Returns `None` unless a comparison is due.
    pub(crate) fn run(
        &self,
        session: &mut dyn Session,
        source: &Selection,
        progress: &Progress<'_>,
        create: Create<'_>,
    ) -> Result<Option<Findings>> {
        let refills =
            progress.has_new_columns || source.columns.iter().any(|column| !self.mapping.accepts(&column.name));
        if !self.is_due && !refills && !progress.may_be_outdated {
            return Ok(None);
        }

        let mut pairs = self.mapping.key_among(&source.columns)?;
        let key_length = pairs.len();
        if let Some(name) = &self.since {
            let name = &row::find(&source.columns, name)?.name;
            pairs.extend(
                self.mapping.pairs(&source.columns).into_iter().find(|(at, _)| source.columns[*at].name == *name),
            );
        }
        let layout_of = |position: &dyn Fn(usize) -> usize| {
            let mut key: Picks =
                pairs.iter().enumerate().map(|(at, (_, column))| (position(at), column.kind.clone())).collect();
            Layout { version: key.split_off(key_length).pop(), key }
        };
        let (narrow, whole) = (layout_of(&|at| at), layout_of(&|at| pairs[at].0));

        let mut normalizer = Normalizer::new(self.zone.clone());
        let mut version_of = |value: Option<&str>| Some(normalizer.version(Some(value?), &narrow.version.as_ref()?.1));
        let values = [progress.start, progress.mark, self.first_after.as_deref(), self.history.lowest.as_deref()];
        let [start, mark, floor, lowest_loaded] = values.map(&mut version_of);

        let deleted_at = self.mapping.in_destination(DELETED_AT).filter(|_| self.load.deleted == Deleted::Mark);
        let stored = pairs.iter().map(|(_, column)| column).chain(&deleted_at);
        let mut destination = Destination::open(&self.login, &self.load.table, stored)?;
        let marked_at = deleted_at.as_ref().map(|_| pairs.len());

        let columns: Vec<Column> = pairs.iter().map(|(at, _)| source.columns[*at].clone()).collect();
        let ((in_source, newest, lowest), (in_destination, oldest)) = compare::both(
            || self.read_source(session, source, &columns, &narrow, mark, create),
            || self.read_destination(&mut destination, &narrow, marked_at, create),
        )?;

        let limits = Limits { start, mark, floor, lowest_loaded, newest, oldest, tolerance: tolerance(&narrow) };
        let (source_rows, destination_rows) = (in_source.rows(), in_destination.rows());
        let mut judge = Judge::new(limits, &self.history.tried, refills, self.load.deleted != Deleted::Keep);
        in_source.join(in_destination, &mut |key, version, stored| judge.visit(key, version, stored))?;

        if self.may_reload {
            judge.reload_if_emptied();
        }

        let (mut findings, gone) = judge.finish(whole, Normalizer::new(self.zone.clone()), session.is_replica()?);
        (findings.rows, findings.lowest) = (source_rows.max(destination_rows), lowest);
        if self.load.deleted != Deleted::Keep && findings.counts.deleted > 0 {
            removal::check_size(&self.load, findings.counts.deleted, source_rows, destination_rows)?;
            findings.counts.removed = findings.counts.deleted;
            let is_gone = |row: &row::Row| gone.contains(&normalizer.hash(row, &narrow.key));
            findings.removal = Some(Removal::plan(&mut destination, &self.load, &self.mapping.key, is_gone)?);
        }
        Ok(Some(findings))
    }

    /// Also returns the highest version up to the mark, and the lowest `since` value.
    fn read_source<'a>(
        &self,
        session: &mut dyn Session,
        source: &Selection,
        columns: &[Column],
        layout: &Layout,
        mark: Option<i128>,
        create: Create<'a>,
    ) -> Result<(Spool<'a>, i128, Option<String>)> {
        let (mut spool, mut normalizer, mut newest) =
            (Spool::new(create), Normalizer::new(self.zone.clone()), NO_VERSION);
        let mut lowest = (i128::MAX, None);
        session.read(&source.project(session, columns), columns, &mut |row| {
            let (key, version) = layout.of(row, &mut normalizer);
            if Some(version) <= mark {
                newest = newest.max(version);
            }
            if version != NO_VERSION && version < lowest.0 {
                lowest = (version, row.values().next_back().flatten().map(str::to_owned));
            }
            spool.add(key, version)
        })?;
        Ok((spool, newest, lowest.1))
    }

    /// Also returns the lowest version. A row that is marked as deleted is left out, so it is repaired if it returns.
    fn read_destination<'a>(
        &self,
        destination: &mut Destination,
        layout: &Layout,
        marked_at: Option<usize>,
        create: Create<'a>,
    ) -> Result<(Spool<'a>, Option<i128>)> {
        let (mut spool, mut normalizer, mut oldest) = (Spool::new(create), Normalizer::new(self.zone.clone()), None);
        destination.read(&mut |row| {
            let (key, version) = layout.of(row, &mut normalizer);
            if version != NO_VERSION && oldest.is_none_or(|oldest| version < oldest) {
                oldest = Some(version);
            }
            if marked_at.is_some_and(|at| row.value(at).is_some()) { Ok(()) } else { spool.add(key, version) }
        })?;
        Ok((spool, oldest))
    }
}

impl Layout {
    fn of(&self, row: &row::Row, normalizer: &mut Normalizer) -> (u128, i128) {
        let version = self.version.as_ref().map_or(NO_VERSION, |(at, kind)| normalizer.version(row.value(*at), kind));
        (normalizer.hash(row, &self.key), version)
    }
}

/// With `allow_inexact`, the destination may have rounded a time by less than this many nanoseconds.
fn tolerance(layout: &Layout) -> u128 {
    match layout.version {
        Some((_, Type::Timestamp { digits, .. })) => 10_u128.pow(9 - digits.min(9)),
        _ => 1,
    }
}
