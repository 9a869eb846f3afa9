//! Finds out where an incremental export begins and ends.

use super::boundary::Boundary;
use super::columns::Columns;
use super::fingerprint;
use super::reach::{self, BEHIND_MAX, Reach};
use super::window::Window;
use crate::database::{OpenTransactions, Session};
use crate::error::{Error, Result};
use crate::position::Position;
use crate::row::{self, Column, Type};
use crate::selection::{Selection, Spelling};
use crate::time::{Moment, in_utc};
use relais_formats::Lookback;

/// The clocks of the easternmost zone are this many seconds ahead of UTC.
const AHEAD_MAX: i64 = 14 * 3_600;
/// A window has at least this many rows, however old they are.
const WINDOW_ROWS_MIN: usize = 1_000;

/// The values of the column `since` that a run has read.
#[derive(Clone, Debug, Default)]
pub struct RowRange {
    /// The rows lie above this value, apart from late ones. A first run has none.
    pub from: Option<String>,
    /// The high-water mark: the highest value that this run or an earlier one has read.
    pub to: Option<String>,
    /// What the next run needs in order to recognise the newest of these rows.
    pub boundary: Option<String>,
    /// Says why some rows were left out.
    pub warning: Option<&'static str>,
}

/// Which rows are new.
pub(super) struct Since<'a> {
    pub(super) column: &'a str,
    /// The mark of the last run.
    pub(super) after: Option<&'a str>,
    /// The field `since.after`.
    pub(super) first_after: Option<&'a str>,
    pub(super) lookback: Option<Lookback>,
    /// The seconds since 1970.
    pub(super) now: i64,
    /// SQLite has its times as text.
    pub(super) takes_text: bool,
    /// The boundary that the last run stored, or an empty text. It is `None` if this run can't store one.
    pub(super) boundary: Option<&'a str>,
    /// The cursor's name, for errors.
    pub(super) cursor: &'a str,
    /// Whether somebody has set the cursor since its last run, which is how they tell it to continue.
    pub(super) accepts_changes: bool,
    /// The query before its parameters and placeholders were filled in. It is empty for a table.
    pub(super) written_query: &'a str,
    /// The columns of the source's primary key, if they are known.
    pub(super) key: Vec<String>,
    /// The columns that the load omits, in lower case.
    pub(super) left_out: Vec<String>,
    pub(super) upserts: bool,
    /// Whether the destination is compared with the source from time to time.
    pub(super) is_verified: bool,
    pub(super) open: Option<OpenTransactions>,
}

/// The values that bound a run.
pub(super) struct Marks {
    pub(super) mark: String,
    /// The old mark, minus the lookback.
    pub(super) start: Option<String>,
    /// The value below the newest rows, if there are enough of them.
    pub(super) below_newest_rows: Option<String>,
    /// Whether the source has no row at the old mark or above it, like a replica that lags.
    pub(super) is_source_behind: bool,
}

/// How an incremental export selects its rows.
#[derive(Default)]
pub(super) struct Increment {
    pub(super) range: RowRange,
    /// Only a cursor has one.
    pub(super) window: Option<Window>,
    pub(super) is_source_behind: bool,
}

impl Since<'_> {
    /// Without a window, this also limits the selection to the new rows.
    pub(super) fn plan(&self, selection: &mut Selection, session: &mut dyn Session) -> Result<Increment> {
        let exact_name = &row::find(&selection.columns, self.column)?.name;
        if let Some(first_open) = session.first_open_version(exact_name)? {
            let column = session.quote(exact_name);
            let range = selection.keep_new_versions(session, &column, self, first_open)?;
            return Ok(Increment { range, ..Increment::default() });
        }
        if let Some(after) = self.after.filter(|after| self.is_future(after)) {
            return Err(Error::Fatal(format!(
                "the high-water mark \"{after:.60}\" is in the future, so new rows would be missed; use `relais cursors \
                 set` to move the mark back to the highest valid value copied so far. If this is the first run, \
                 correct `since.after` instead"
            )));
        }
        let Some(stored) = self.boundary else { return self.plan_without_cursor(selection, session) };

        let stored = Boundary::read(stored, self.after)?;
        let losses = self.lost_columns(&selection.columns, stored.as_ref());
        let increment = self.plan_with_window(selection, session, stored);
        let doubt = increment.as_ref().ok().and_then(|increment| increment.window.as_ref()?.doubt.as_deref());
        match (losses, doubt) {
            _ if self.accepts_changes => increment,
            (Some(losses), doubt) => Err(self.columns_changed(&losses, doubt)),
            (None, Some(doubt)) => Err(self.cannot_tell(doubt)),
            (None, None) => increment,
        }
    }

    fn plan_with_window(
        &self,
        selection: &Selection,
        session: &mut dyn Session,
        stored: Option<Boundary>,
    ) -> Result<Increment> {
        let edge = stored.as_ref().and_then(|stored| stored.edge.as_deref());
        let Some(marks) = self.marks(selection, session, edge)? else { return Ok(Increment::default()) };
        let window = Window::open(selection, session, self, &marks, stored)?;

        let warning = window
            .doubt
            .as_ref()
            .map(|_| "because the cursor was set, rows that can't be told apart count as delivered");
        let range = RowRange { from: marks.start, to: Some(marks.mark), boundary: None, warning };
        Ok(Increment { range, window: Some(window), is_source_behind: marks.is_source_behind })
    }

    /// The caller passes the mark to the next export and nothing else, so no later row may lie below it.
    fn plan_without_cursor(&self, selection: &mut Selection, session: &mut dyn Session) -> Result<Increment> {
        let (column, kind) = selection.ordered(session, self.column, self.takes_text)?;
        let mut highest = self.newest_values(selection, session, None, None, 1)?.pop();
        let limit = highest.as_deref().and_then(|highest| self.limit_for(highest));
        if let Some((limit, _)) = &limit {
            highest = self.newest_values(selection, session, None, Some(limit), 1)?.pop();
        }

        let mark = self.higher(highest, &kind);
        let start = self.start(mark.as_deref())?;
        let condition = match &mark {
            Some(mark) => self.range(selection, session, start.as_deref(), Some(mark))?,
            None => format!("{column} IS NULL"),
        };
        selection.require(condition);
        if start.is_some() {
            selection.require(format!("{column} IS NOT NULL"));
        }
        let range = RowRange { from: start, to: mark, boundary: None, warning: limit.map(|(_, why)| why) };
        Ok(Increment { range, ..Increment::default() })
    }

    pub(super) fn reach(&self) -> Reach {
        Reach { now: self.now, is_verified: self.is_verified, sees_transactions: self.open.is_some() }
    }

    /// Returns whether a value is a time that no clock has reached.
    fn is_future(&self, value: &str) -> bool {
        Moment::parse(value).is_some_and(|moment| moment.seconds >= self.now + AHEAD_MAX)
    }

    fn first_future_time(&self) -> Option<String> {
        Moment::of_ticks(self.now + AHEAD_MAX, 1).civil().map(|time| time.to_string())
    }

    /// If later rows would stay below the mark `highest`, returns the value from which rows must wait, and why.
    fn limit_for(&self, highest: &str) -> Option<(String, &'static str)> {
        Moment::parse(highest)?;
        if reach::is_date(highest) {
            let open_day = Moment::of_ticks(self.now - BEHIND_MAX, 1).civil()?.0.date().to_string();
            let why = "the rows of a day that hasn't ended everywhere are left to the next export; a cursor copies them at once";
            return (highest >= open_day.as_str()).then_some((open_day, why));
        }
        let why = "rows with a future timestamp are left to a later export; a cursor copies them at once";
        self.is_future(highest).then_some((self.first_future_time()?, why))
    }

    /// Returns `None` until a row has a value.
    fn marks(&self, selection: &Selection, session: &mut dyn Session, edge: Option<&str>) -> Result<Option<Marks>> {
        let (_, kind) = selection.ordered(session, self.column, self.takes_text)?;
        let (future, count) = (self.first_future_time(), WINDOW_ROWS_MIN + 1);
        let limit = future.as_deref().filter(|_| kind.has_date());
        let mut newest = self.newest_values(selection, session, edge, limit, count)?;
        // Only now is it clear that this text column has times.
        if limit.is_none() && newest.first().is_some_and(|highest| self.is_future(highest)) {
            newest = self.newest_values(selection, session, edge, future.as_deref(), count)?;
        }

        let Some(mark) = self.higher(newest.first().cloned(), &kind) else { return Ok(None) };
        let is_id = !self.reach().is_time(&mark);
        if is_id
            && !self.accepts_changes
            && newest.is_empty()
            && edge.is_some()
            && !self.newest_values(selection, session, None, None, 1)?.is_empty()
        {
            return Err(self.started_over());
        }

        let position = |value: Option<&str>| Position::of(value, &kind);
        let is_source_behind = position(newest.first().map(String::as_str)) < position(self.after);
        let below_newest_rows = newest.into_iter().nth(WINDOW_ROWS_MIN);
        Ok(Some(Marks { start: self.start(Some(&mark))?, mark, below_newest_rows, is_source_behind }))
    }

    /// A mark never moves back.
    fn higher(&self, highest: Option<String>, kind: &Type) -> Option<String> {
        let has_moved = |highest: &String| Position::of(Some(highest), kind) > Position::of(self.after, kind);
        highest.filter(has_moved).or_else(|| self.after.map(str::to_owned))
    }

    fn start(&self, mark: Option<&str>) -> Result<Option<String>> {
        let Some((value, lookback)) = self.after.or(mark).zip(self.lookback) else {
            return Ok(self.after.map(str::to_owned));
        };
        // A lookback that does not fit its column must not wait for the second night to fail.
        let lower = reach::look_back(value, lookback)?;
        Ok(self.after.map(|_| lower))
    }

    /// Returns the highest values between two others, highest first. They are spelt like marks.
    fn newest_values(
        &self,
        selection: &Selection,
        session: &mut dyn Session,
        above: Option<&str>,
        below: Option<&str>,
        count: usize,
    ) -> Result<Vec<String>> {
        let (column, kind) = selection.ordered(session, self.column, self.takes_text)?;
        let mut conditions = vec![format!("{column} IS NOT NULL")];
        for (sign, value) in [(">", above), ("<", below)] {
            conditions.extend(self.literal(session, value, &kind)?.map(|value| format!("{column} {sign} {value}")));
        }

        let query = selection.highest(session.dialect(), &column, &conditions.join(" AND "), count);
        let values = session.values(&query)?.into_iter().flatten();
        let marks = values.map(|text| if kind.is_instant() { in_utc(&text).unwrap_or(text) } else { text });
        Ok(marks.filter(|mark| Position::of(Some(mark), &kind) != Position::Missing).collect())
    }

    /// Returns the condition for the rows above `lower` and up to `upper`, together with those that have no value.
    pub(super) fn range(
        &self,
        selection: &Selection,
        session: &dyn Session,
        lower: Option<&str>,
        upper: Option<&str>,
    ) -> Result<String> {
        let (column, kind) = selection.ordered(session, self.column, self.takes_text)?;
        let mut conditions = vec!["1 = 1".to_owned()];
        for (sign, value) in [(">", lower), ("<=", upper)] {
            conditions.extend(self.literal(session, value, &kind)?.map(|value| format!("{column} {sign} {value}")));
        }
        // MySQL's zero date can match both sides, so they must stay in one query.
        Ok(format!("({}) OR {column} IS NULL", conditions.join(" AND ")))
    }

    fn literal(&self, session: &dyn Session, value: Option<&str>, kind: &Type) -> Result<Option<String>> {
        let Some(text) = value else { return Ok(None) };
        Spelling::of(session).literal(text, kind).map(Some).ok_or_else(|| {
            Error::Fatal(format!(
                "\"{text:.60}\" is not a valid high-water mark for the column {:?}; correct `since.after` or the cursor, \
                 or exclude that row with a query",
                self.column
            ))
        })
    }

    fn leaves_out(&self, column: &str) -> bool {
        self.left_out.contains(&column.to_lowercase())
    }

    pub(super) fn copied_columns(&self, all: &[Column]) -> Columns {
        Columns::of(all.iter().filter(|column| !self.leaves_out(&column.name)), !self.takes_text)
    }

    /// A merge would overwrite the values of a dropped column with NULL, and mix those of a retyped one.
    fn lost_columns(&self, all: &[Column], stored: Option<&Boundary>) -> Option<String> {
        // Whoever edits the query has chosen its columns.
        let stored =
            stored?.details.as_ref().filter(|stored| stored.query == fingerprint::hash([self.written_query]))?;
        let losses = self.copied_columns(all).losses_since(&stored.columns, |name| self.leaves_out(name));
        (!losses.is_empty()).then(|| losses.join(", and "))
    }

    fn columns_changed(&self, losses: &str, doubt: Option<&str>) -> Error {
        let (name, mark) = (self.cursor, self.after.unwrap_or_default());
        let cost = match doubt {
            Some(doubt) => format!(". Continuing would skip some rows, because {doubt}"),
            None if self.upserts || self.lookback.is_some() => String::new(),
            None => {
                format!(". Continuing delivers all new rows, but skips changes that have kept their `{}`", self.column)
            }
        };
        Error::Fatal(format!(
            "the source has changed: {losses}. Adapt the destination's columns and any merge. Then run `relais cursors \
             set {name} '{mark:.200}'` to continue, or `relais cursors reset {name}` to copy everything again{cost}"
        ))
    }

    fn cannot_tell(&self, why: &str) -> Error {
        let (name, mark) = (self.cursor, self.after.unwrap_or_default());
        Error::Fatal(format!(
            "can't tell which rows are new, because {why}. If the destination can take a row twice, add `upsert` or a \
             `lookback`, and Relais will copy them again. To continue without them, run `relais cursors set {name} \
             '{mark:.200}'`"
        ))
    }

    pub(super) fn started_over(&self) -> Error {
        let (name, mark) = (self.cursor, self.after.unwrap_or_default());
        Error::Fatal(format!(
            "the values of `{}` seem to have started over, so new rows would be missed. To copy everything, run `relais \
             cursors reset {name}`. If the newest rows were only deleted, run `relais cursors set {name} '{mark:.200}'`",
            self.column
        ))
    }
}
