//! Plans the queries of a run that reads its cursor's [boundary](crate::export::boundary) again.
//!
//! ```text
//!   ──────── old edge ───────── start ──────── new edge ───────── new mark
//!    counted │ compared with the  │    copied     │  copied and remembered
//!            │ remembered rows    │               │
//! ```
//!
//! The new edge can also lie below the start. Each range has its own query, so only the database ever compares values.

use super::{Selection, Since, earlier};
use crate::database::Session;
use crate::error::{Error, Result};
use crate::export::boundary::{self, Boundary, Comparison, Fingerprint, NULL_ROWS_MAX, ROWS_MAX, Rows};
use crate::row::{self, Row};
use crate::time::Moment;
use parking_lot::Mutex;
use relais_copy_spec::statement::Dialect;

/// How far below the mark rows are counted if there are too many to remember: in time, and in whole numbers.
const RECENT_SECONDS: u32 = 600;
const RECENT_VALUES: i128 = 100_000;

/// A query, and what to do with its rows.
pub(crate) struct Slice {
    pub(crate) query: String,
    /// The rows to copy, unless all are.
    wanted: Option<Rows>,
    is_remembered: bool,
}

impl Slice {
    pub(crate) fn whole(query: String) -> Self {
        Self { query, wanted: None, is_remembered: false }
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
    remembered: Mutex<Vec<Fingerprint>>,
}

impl Overlap {
    /// Returns whether to copy a row of a slice.
    pub(crate) fn admits(&self, slice: &mut Slice, row: &Row) -> bool {
        if slice.wanted.is_none() && !slice.is_remembered {
            return true;
        }
        let fingerprint = Fingerprint::of(row, &self.identity);
        let is_wanted = slice.wanted.as_mut().is_none_or(|wanted| boundary::take(wanted, fingerprint));
        if is_wanted && slice.is_remembered {
            self.remembered.lock().push(fingerprint);
        }
        is_wanted
    }

    /// Returns the text for the next run. Call it after all slices were read.
    pub(crate) fn into_boundary(self) -> Option<String> {
        Some(self.next?.write(self.remembered.into_inner()))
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
        // A lookback copies recent rows anyway, and the rows of a date wait until their day has ended.
        let is_date = mark.len() == "2026-12-31".len() && Moment::parse(mark).is_some();
        let Some(edge) = edge.filter(|_| self.since.lookback.is_none() && !is_date) else { return Ok(None) };

        let lower_number = || Some(mark.parse::<i128>().ok()?.saturating_sub(RECENT_VALUES).to_string());
        let start = earlier(mark, RECENT_SECONDS).or_else(lower_number).unwrap_or_else(|| mark.to_owned());
        Ok(Some(format!("{} >= {} AND {}", self.column, (self.literal)(&start)?, self.between(&[], &[edge])?)))
    }
}

struct Planner<'a> {
    selection: &'a Selection,
    session: &'a mut dyn Session,
    window: &'a Window<'a>,
    overlap: Overlap,
    /// The rows that the last run remembered.
    known: Rows,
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
        let stored = Boundary::read(stored, since.after)?;
        let runs_at_mark = stored.as_ref().map_or(0, |stored| stored.runs_at_mark);
        // Without a boundary, nothing is known about the rows up to the mark, so they count as copied.
        let last = stored.filter(|stored| stored.layout == layout);
        let old_edge = last.as_ref().map_or(since.after, |last| last.edge.as_deref());

        let known = last.as_ref().map(Boundary::remembered).transpose()?.unwrap_or_default();
        let overlap = Overlap { identity, ..Overlap::default() };
        let mut planner = Planner { selection: self, session, window, overlap, known, left_out: 0 };
        let raised_edge = planner.raised_edge(old_edge)?;
        let edge = raised_edge.as_deref().or(old_edge);

        if let Some(last) = &last {
            planner.check_recent_rows(last)?;
            let start = start.unwrap_or(mark);
            if let Some(raised) = &raised_edge {
                planner.compare(window.between(&[old_edge], &[raised, start])?, false)?;
            }
            planner.compare(window.between(&[edge], &[start])?, true)?;
        }
        let covers_nulls = planner.add_nulls(last.as_ref().is_some_and(|last| last.covers_nulls))?;
        if start != Some(mark) {
            let query = planner.selection.query(Some(&window.between(&[start, edge], &[mark])?));
            planner.overlap.newer.push(Slice { query, wanted: None, is_remembered: true });
        }

        let recent_below_edge = window.recent(mark, edge)?.map_or(Ok(0), |recent| planner.count(&recent))?;
        let has_moved = since.after != Some(mark);
        let runs_at_mark = if has_moved { 0 } else { runs_at_mark + u32::from(!planner.overlap.older.is_empty()) };
        let mut overlap = planner.finish();
        overlap.next = Some(Boundary {
            mark: mark.to_owned(),
            runs_at_mark,
            layout,
            edge: edge.map(str::to_owned),
            recent_below_edge,
            covers_nulls,
            rows: String::new(),
        });

        self.conditions.push(edge.map_or(Ok("1 = 0".to_owned()), |edge| window.between(&[start], &[edge]))?);
        Ok(overlap)
    }

    /// Returns the positions of the cursor column and the primary key, and a hash that changes with them or the other columns.
    fn identity(&self, since: &Since<'_>) -> Result<(Vec<usize>, u32)> {
        let cursor_column = &row::find(&self.columns, since.column)?.name;
        let is_identifying =
            |at: &usize| self.columns[*at].name == *cursor_column || since.key.contains(&self.columns[*at].name);
        let identity: Vec<usize> = (0..self.columns.len()).filter(is_identifying).collect();

        let names = self.columns.iter().chain(identity.iter().map(|at| &self.columns[*at]));
        let layout = boundary::hash(names.map(|column| Some(column.name.as_str())));
        Ok((identity, layout))
    }
}

impl Planner<'_> {
    fn count(&mut self, condition: &str) -> Result<u64> {
        // The `count` of SQL Server overflows at two billion rows.
        let count =
            if self.session.dialect() == Dialect::Mssql { "coalesce(sum(CAST(1 AS bigint)), 0)" } else { "count(*)" };
        let text = self.session.values(&self.selection.select(count, Some(condition)))?.pop().flatten();
        let count = text.and_then(|text| text.parse().ok());
        count.ok_or_else(|| Error::Failed("the database didn't return a row count; retry the job".to_owned()))
    }

    /// Returns a new edge if too many rows lie above the old one. The rows that share its value are all forgotten together.
    fn raised_edge(&mut self, old_edge: Option<&str>) -> Result<Option<String>> {
        let Window { column, mark, as_mark, .. } = *self.window;
        let above = self.window.between(&[old_edge], &[mark])?;
        if self.count(&above)? <= ROWS_MAX {
            return Ok(None);
        }
        let sorted = format!("{} ORDER BY {column} DESC", self.selection.select(column, Some(&above)));
        let query = match self.session.dialect() {
            Dialect::Mssql => format!("{sorted} OFFSET {ROWS_MAX} ROWS FETCH NEXT 1 ROWS ONLY"),
            _ => format!("{sorted} LIMIT 1 OFFSET {ROWS_MAX}"),
        };
        Ok(self.session.values(&query)?.pop().flatten().map(as_mark))
    }

    /// Notices if rows were added among the recent ones that were too many to remember.
    fn check_recent_rows(&mut self, last: &Boundary) -> Result<()> {
        let Some(recent) = self.window.recent(&last.mark, last.edge.as_deref())? else { return Ok(()) };
        let count = self.count(&recent)?;
        // An update moves a row to a later time, and so can hide a late one from the count. It doesn't change an id.
        let may_hide_rows = count < last.recent_below_edge && Moment::parse(&last.mark).is_some();

        if count <= last.recent_below_edge && !may_hide_rows {
            return Ok(());
        }
        if self.window.since.upserts {
            self.overlap.older.push(Slice::whole(self.selection.query(Some(&recent))));
        } else if may_hide_rows {
            self.overlap.warnings.push(
                "the source changed too many rows around the cursor to check them all, so rows that committed late may have \
                 been left out; to be sure, use `upsert` or `since.lookback`"
                    .to_owned(),
            );
        } else {
            self.left_out += count - last.recent_below_edge;
        }
        Ok(())
    }

    fn fingerprints(&mut self, query: &str) -> Result<Vec<Fingerprint>> {
        let mut found = Vec::new();
        self.session.read(query, &self.selection.columns, &mut |row| {
            found.push(Fingerprint::of(row, &self.overlap.identity));
            Ok(())
        })?;
        Ok(found)
    }

    /// Reads a range that the last run remembered, and adds a slice for its unknown rows.
    fn compare(&mut self, condition: String, is_remembered: bool) -> Result<()> {
        let query = self.selection.query(Some(&condition));
        let Comparison { known, mut new, mut changed, surplus } =
            Comparison::of(self.known.clone(), self.fingerprints(&query)?);

        let changed_count: u64 = changed.values().sum();
        // A cursor on the primary key isn't meant to follow updates.
        let follows_updates = self.overlap.identity.len() > 1 || self.window.since.key.is_empty();
        if follows_updates && self.window.since.upserts {
            new.append(&mut changed);
        } else if follows_updates {
            // If all rows differ, the query has a column like `now()`, and only their number means anything.
            self.left_out += if known.is_empty() && changed_count > 1 { surplus } else { changed_count };
        }

        if is_remembered {
            let passed = known.into_iter().chain(changed);
            self.overlap
                .remembered
                .get_mut()
                .extend(passed.flat_map(|(row, count)| std::iter::repeat_n(row, count as usize)));
        }
        if !new.is_empty() {
            self.overlap.older.push(Slice { query, wanted: Some(new), is_remembered });
        }
        Ok(())
    }

    /// Handles the rows without a value. Returns whether they will be remembered.
    fn add_nulls(&mut self, were_remembered: bool) -> Result<bool> {
        let since = self.window.since;
        let condition = format!("{} IS NULL", self.window.column);
        let count = self.count(&condition)?;
        let is_remembered = count <= NULL_ROWS_MAX;
        let query = self.selection.query(Some(&condition));

        if count == 0 {
            return Ok(true);
        } else if were_remembered {
            self.compare(condition, is_remembered)?;
        } else if since.after.is_none() || since.upserts && is_remembered {
            self.overlap.older.push(Slice { query, wanted: None, is_remembered });
        } else {
            self.overlap.warnings.push(format!(
                "left out {} with NULL in `{column}`, because it isn't known whether earlier runs copied them; use a query \
                 that always gives the column a value, as with `coalesce({column}, created_at)`",
                rows_in_words(count),
                column = since.column,
            ));
            if is_remembered {
                let passed = self.fingerprints(&query)?;
                self.overlap.remembered.get_mut().extend(passed);
            }
        }
        Ok(is_remembered)
    }

    fn finish(mut self) -> Overlap {
        if self.left_out > 0 {
            self.overlap.warnings.push(format!(
                "left out {} that the source added or changed without a newer value in `{}`, to avoid duplicates; `upsert` or \
                 `since.lookback` copies such rows, and `relais cursors set` moves the cursor back",
                rows_in_words(self.left_out),
                self.window.since.column
            ));
        }
        self.overlap
    }
}

fn rows_in_words(count: u64) -> String {
    if count == 1 { "1 row".to_owned() } else { format!("{count} rows") }
}
