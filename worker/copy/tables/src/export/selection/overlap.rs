//! Plans the queries of a run that reads its cursor's [boundary] again.
//!
//! ```text
//!   ──────── edge ───────────── old mark ─────────────────────────────── new mark
//!    counted │ compared with the  │ copied in bulk, if there │ copied and
//!            │ remembered rows    │ are too many to remember │ remembered
//! ```
//!
//! Each range has its own query, so only the database ever compares values.

use super::{Selection, Since, earlier};
use crate::database::Session;
use crate::error::{Error, Result};
use crate::export::boundary::{
    self, Boundary, Comparison, Fingerprint, Fingerprints, GENERATION_ROWS_MAX, NULL_ROWS_MAX, ROWS_MAX, Rows,
};
use crate::row::{self, Row};
use crate::time::Moment;
use parking_lot::Mutex;
use relais_formats::statement::Dialect;

/// How far below the mark rows are counted if there are too many to remember: in time, and in whole numbers.
const RECENT_SECONDS: u32 = 600;
const RECENT_VALUES: i128 = 100_000;

/// A query, and what to do with its rows.
pub(crate) struct Slice {
    pub(crate) query: String,
    /// The rows to copy, unless all are.
    wanted: Option<Rows>,
    /// Where to remember the rows that are copied.
    list: Option<List>,
}

#[derive(Clone, Copy)]
enum List {
    Values,
    Nulls,
}

impl Slice {
    pub(crate) fn whole(query: String) -> Self {
        Self { query, wanted: None, list: None }
    }
}

/// The queries that a run adds to those for the bulk of its rows, and the boundary that results from them.
#[derive(Default)]
pub(crate) struct Overlap {
    /// These come before and after the bulk, so that the newest version of a row is written last.
    pub(crate) older: Vec<Slice>,
    pub(crate) newer: Vec<Slice>,
    pub(crate) warnings: Vec<String>,
    /// The positions of the cursor column and the primary key.
    identity: Vec<usize>,
    next: Option<Boundary>,
    /// The rows that this run adds to each [`List`].
    added: Mutex<[Vec<Fingerprint>; 2]>,
}

impl Overlap {
    /// Returns whether to copy a row of a slice.
    pub(crate) fn admits(&self, slice: &mut Slice, row: &Row) -> bool {
        if slice.wanted.is_none() && slice.list.is_none() {
            return true;
        }
        let fingerprint = Fingerprint::of(row, &self.identity);
        let is_wanted = slice.wanted.as_mut().is_none_or(|wanted| boundary::take(wanted, fingerprint));
        if let Some(list) = slice.list.filter(|_| is_wanted) {
            self.added.lock()[list as usize].push(fingerprint);
        }
        is_wanted
    }

    /// Returns the text for the next run. Call it after all slices were read.
    pub(crate) fn into_boundary(self) -> Option<String> {
        let (mut next, [values, nulls]) = (self.next?, self.added.into_inner());
        next.add(values);
        if let Some(Fingerprints(earlier)) = &mut next.nulls {
            earlier.truncate((NULL_ROWS_MAX as usize).saturating_sub(nulls.len()));
            earlier.extend(nulls);
        }
        Some(next.write())
    }
}

/// The column of a cursor, and the values between which a run copies every row.
pub(super) struct Window<'a> {
    pub(super) since: &'a Since<'a>,
    /// Quoted.
    pub(super) column: &'a str,
    pub(super) literal: &'a dyn Fn(&str) -> Result<String>,
    /// Spells a value that the database returned like a mark.
    pub(super) as_mark: &'a dyn Fn(String) -> String,
    pub(super) start: Option<&'a str>,
    pub(super) mark: &'a str,
}

impl Window<'_> {
    /// Returns the condition for the values above all of `lower`, up to all of `upper`.
    fn between(&self, lower: &[Option<&str>], upper: &[&str]) -> Result<String> {
        let bounds = lower.iter().flatten().map(|value| (">", value)).chain(upper.iter().map(|value| ("<=", value)));
        let conditions = bounds.map(|(sign, value)| Ok(format!("{} {sign} {}", self.column, (self.literal)(value)?)));
        Ok(conditions.collect::<Result<Vec<String>>>()?.join(" AND "))
    }

    /// Returns the condition for the rows up to an edge that were recent at a mark.
    fn recent(&self, mark: &str, edge: Option<&str>) -> Result<Option<String>> {
        // A lookback copies recent rows anyway.
        let Some(edge) = edge.filter(|_| self.since.lookback.is_none()) else { return Ok(None) };

        let lower_number = || Some(mark.parse::<i128>().ok()?.saturating_sub(RECENT_VALUES).to_string());
        let start = earlier(mark, RECENT_SECONDS)
            .filter(|_| has_time_of_day(mark))
            .or_else(lower_number)
            .unwrap_or_else(|| mark.to_owned());
        Ok(Some(format!("{} >= {} AND {}", self.column, (self.literal)(&start)?, self.between(&[], &[edge])?)))
    }
}

/// The rows of a plain date wait until their day has ended, so nothing about them is in flux.
fn has_time_of_day(mark: &str) -> bool {
    mark.len() > "2026-12-31".len() && Moment::parse(mark).is_some()
}

struct Planner<'a> {
    selection: &'a Selection,
    session: &'a mut dyn Session,
    window: &'a Window<'a>,
    overlap: Overlap,
    /// Begins as the last run left it.
    boundary: Boundary,
    /// How many rows this run should have copied, but can't without risking duplicates.
    left_out: u64,
}

impl Selection {
    /// Limits the selection to the bulk of the new rows, and returns the queries for the others.
    pub(super) fn plan_overlap(
        &mut self,
        session: &mut dyn Session,
        window: &Window<'_>,
        stored: &str,
    ) -> Result<Overlap> {
        let Window { since, start, mark, .. } = *window;
        let (identity, layout) = self.identity(since)?;
        let boundary = Boundary::read(stored, since.after)?.unwrap_or_default();
        let is_comparable = boundary.layout == layout && since.after == Some(&boundary.mark);

        let overlap = Overlap { identity, ..Overlap::default() };
        let mut planner = Planner { selection: self, session, window, overlap, boundary, left_out: 0 };
        let late_count = if is_comparable {
            planner.check_recent_rows()?;
            planner.add_late_rows()?
        } else {
            // Nothing is known about the rows up to the mark, so they count as copied.
            planner.boundary.restart_at(since.after);
            planner.boundary.nulls = None;
            0
        };
        planner.add_nulls()?;
        let bulk_end = planner.add_newest_rows(late_count)?;

        let recent = window.recent(mark, planner.boundary.edge.as_deref())?;
        planner.boundary.recent_below_edge = recent.map_or(Ok(0), |recent| planner.count(&recent))?;
        planner.boundary.layout = layout;
        let overlap = planner.finish();

        self.conditions.push(bulk_end.map_or(Ok("1 = 0".to_owned()), |end| window.between(&[start], &[&end]))?);
        Ok(overlap)
    }

    /// Returns the positions of the cursor column and the primary key, and a hash of all that gives the fingerprints their meaning.
    fn identity(&self, since: &Since<'_>) -> Result<(Vec<usize>, u32)> {
        let cursor_column = row::find(&self.columns, since.column)?;
        let is_identifying =
            |at: &usize| self.columns[*at].name == cursor_column.name || since.key.contains(&self.columns[*at].name);
        let identity: Vec<usize> = (0..self.columns.len()).filter(is_identifying).collect();

        let names =
            self.columns.iter().chain(identity.iter().map(|at| &self.columns[*at])).map(|column| column.name.as_str());
        let kind = format!("{:?}", cursor_column.kind);
        let layout = boundary::hash(names.chain([since.written_query, &kind]).map(Some));
        Ok((identity, layout))
    }

    pub(super) fn count(&self, session: &mut dyn Session, condition: &str) -> Result<u64> {
        // The `count` of SQL Server overflows at two billion rows.
        let count =
            if session.dialect() == Dialect::Mssql { "coalesce(sum(CAST(1 AS bigint)), 0)" } else { "count(*)" };
        let text = session.values(&self.select(count, Some(condition)))?.pop().flatten();
        let count = text.and_then(|text| text.parse().ok());
        count.ok_or_else(|| Error::Failed("the database didn't return a row count; retry the job".to_owned()))
    }
}

impl Planner<'_> {
    fn count(&mut self, condition: &str) -> Result<u64> {
        self.selection.count(self.session, condition)
    }

    fn fingerprints(&mut self, query: &str) -> Result<Vec<Fingerprint>> {
        let mut found = Vec::new();
        self.session.read(query, &self.selection.columns, &mut |row| {
            found.push(Fingerprint::of(row, &self.overlap.identity));
            Ok(())
        })?;
        Ok(found)
    }

    /// Notices if rows were added among the recent ones that were too many to remember.
    fn check_recent_rows(&mut self) -> Result<()> {
        let Some(recent) = self.window.recent(&self.boundary.mark, self.boundary.edge.as_deref())? else {
            return Ok(());
        };
        let (count, before) = (self.count(&recent)?, self.boundary.recent_below_edge);
        // An update moves a row to a later time, and so can hide a late one from the count. It doesn't change an id.
        let may_hide_rows = count < before && has_time_of_day(&self.boundary.mark);

        if count <= before && !may_hide_rows {
            return Ok(());
        }
        if self.window.since.upserts {
            self.overlap.older.push(Slice::whole(self.selection.query(Some(&recent))));
        } else if may_hide_rows {
            self.overlap.warnings.push(
                "too many source rows changed near the cursor's position, so they couldn't be checked individually. \
                 Rows that were committed late may have been missed; to copy every row, use a destination with `upsert`"
                    .to_owned(),
            );
        } else {
            self.left_out += count - before;
        }
        Ok(())
    }

    /// Reads the remembered range again, and adds a slice for its new rows. Returns how many rows it adds to the boundary.
    fn add_late_rows(&mut self) -> Result<u64> {
        let (edge, old_mark) = (self.boundary.edge.clone(), self.boundary.mark.clone());
        let start = self.window.start.unwrap_or(&old_mark);
        let query = self.selection.query(Some(&self.window.between(&[edge.as_deref()], &[start])?));
        let current = self.fingerprints(&query)?;
        let mut found = Comparison::of(self.boundary.rows(), current);

        let is_unrecognizable = found.known.is_empty() && !found.gone.is_empty() && found.new.len() > 1;
        if is_unrecognizable && !self.window.since.upserts {
            // A changed view or another source explains this better than late rows do.
            found.surplus += found.new.len() as u64;
            found.changed.append(&mut found.new);
        }
        let mut count = (found.new.len() + found.changed.len()) as u64;
        let mut gone = std::mem::take(&mut found.gone);
        self.add_unknown_rows(query, found, Some(List::Values));

        // The bulk copies the rows of a lookback. They must still be known once the lookback has moved past them.
        if start != old_mark {
            let query =
                self.selection.query(Some(&self.window.between(&[edge.as_deref(), Some(start)], &[&old_mark])?));
            let found = Comparison::of(gone, self.fingerprints(&query)?);
            count += (found.new.len() + found.changed.len()) as u64;
            self.overlap.added.get_mut()[List::Values as usize].extend(found.new.into_iter().chain(found.changed));
            gone = found.gone;
        }
        // An upsert must also follow a row that changes back.
        if self.window.since.upserts {
            self.boundary.forget(boundary::counted(gone));
        }
        Ok(count)
    }

    /// Copies the new rows of a comparison. The changed ones are copied too if that is harmless, and otherwise counted.
    fn add_unknown_rows(&mut self, query: String, found: Comparison, list: Option<List>) {
        let Comparison { known, mut new, mut changed, surplus, .. } = found;
        // A cursor on the primary key isn't meant to follow updates.
        let follows_updates = self.overlap.identity.len() > 1 || self.window.since.key.is_empty();
        if follows_updates && self.window.since.upserts {
            new.append(&mut changed);
        } else if follows_updates && !(known.is_empty() && changed.len() > 1) {
            self.left_out += changed.len() as u64;
        } else {
            // If all rows differ, the query has a column like `now()`, and only their number means anything.
            self.left_out += surplus;
        }

        if let Some(list) = list {
            self.overlap.added.get_mut()[list as usize].append(&mut changed);
        }
        if !new.is_empty() {
            self.overlap.older.push(Slice { query, wanted: Some(boundary::counted(new)), list });
        }
    }

    /// Handles the rows without a value.
    fn add_nulls(&mut self) -> Result<()> {
        let since = self.window.since;
        let condition = format!("{} IS NULL", self.window.column);
        let count = self.count(&condition)?;
        if count == 0 {
            self.boundary.nulls.get_or_insert_default();
            return Ok(());
        }

        let query = self.selection.query(Some(&condition));
        let list = (count <= NULL_ROWS_MAX).then_some(List::Nulls);
        let mut kept = Vec::new();
        if let Some(Fingerprints(remembered)) = self.boundary.nulls.take() {
            let found = Comparison::of(remembered, self.fingerprints(&query)?);
            kept.clone_from(&found.known);
            // Without a key, all these rows share one identity, so a row that is gone would make every later one suspect.
            if !since.key.is_empty() && !since.upserts {
                kept.extend(&found.gone);
            }
            self.add_unknown_rows(query, found, list);
        } else if since.after.is_none() || since.upserts && list.is_some() {
            self.overlap.older.push(Slice { query, wanted: None, list });
        } else {
            self.overlap.warnings.push(format!(
                "skipped {} with NULL in `{column}`, because Relais can't tell whether such rows were already copied; \
                 if new rows can contain NULL, use a query that gives them a value, such as `coalesce({column}, created_at)`",
                rows_in_words(count),
                column = since.column,
            ));
            kept = if list.is_some() { self.fingerprints(&query)? } else { kept };
        }
        self.boundary.nulls = list.map(|_| Fingerprints(kept));
        Ok(())
    }

    /// Adds the slice with the new rows to remember, and raises the edge to make room. Returns the value up to which the bulk goes.
    fn add_newest_rows(&mut self, late_count: u64) -> Result<Option<String>> {
        let Window { since, column, mark, as_mark, .. } = *self.window;
        let new_rows = self.window.between(&[since.after], &[mark])?;
        let count = self.count(&new_rows)?;

        let mut bulk_end = since.after.map(str::to_owned);
        if count > GENERATION_ROWS_MAX {
            let sorted = format!("{} ORDER BY {column} DESC", self.selection.select(column, Some(&new_rows)));
            let query = match self.session.dialect() {
                Dialect::Mssql => format!("{sorted} OFFSET {GENERATION_ROWS_MAX} ROWS FETCH NEXT 1 ROWS ONLY"),
                _ => format!("{sorted} LIMIT 1 OFFSET {GENERATION_ROWS_MAX}"),
            };
            // The rows that share this value are all left to the bulk.
            bulk_end = self.session.values(&query)?.pop().flatten().map(as_mark).or(bulk_end);
        }

        if count > GENERATION_ROWS_MAX || count + late_count > ROWS_MAX {
            self.boundary.restart_at(bulk_end.as_deref());
            self.overlap.added.get_mut()[List::Values as usize].clear();
            let of_values = self.overlap.older.iter_mut().filter(|slice| matches!(slice.list, Some(List::Values)));
            of_values.for_each(|slice| slice.list = None);
        } else {
            self.boundary.make_room(count + late_count);
        }

        if since.after != Some(mark) {
            let query = self.selection.query(Some(&self.window.between(&[bulk_end.as_deref()], &[mark])?));
            self.overlap.newer.push(Slice { query, wanted: None, list: Some(List::Values) });
        }
        Ok(bulk_end)
    }

    fn finish(self) -> Overlap {
        let Self { window, mut overlap, mut boundary, left_out, .. } = self;
        if left_out > 0 {
            overlap.warnings.push(format!(
                "skipped {} that appeared or changed in the source without a newer value in `{}`. Copying \
                 such rows could create duplicates; compare the source with the destination, or use `upsert` to \
                 include these rows",
                rows_in_words(left_out),
                window.since.column
            ));
        }

        let has_moved = window.since.after != Some(window.mark);
        boundary.runs_at_mark =
            if has_moved { 0 } else { boundary.runs_at_mark + u32::from(!overlap.older.is_empty()) };
        window.mark.clone_into(&mut boundary.mark);
        Overlap { next: Some(boundary), ..overlap }
    }
}

pub(super) fn rows_in_words(count: u64) -> String {
    if count == 1 { "1 row".to_owned() } else { format!("{count} rows") }
}
