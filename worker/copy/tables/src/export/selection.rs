//! Builds the queries of an export: only the new rows, in ranges of a column.

mod overlap;
mod row_versions;

use crate::database::Session;
use crate::error::{Error, Result};
use crate::number::Number;
use crate::row::{self, Column, Type};
use crate::tally::Tally;
use crate::time::{Moment, in_utc};
pub(super) use overlap::{Overlap, Slice};
use overlap::{Window, rows_in_words};
use relais_formats::statement::{Dialect, split_with_clause};
use relais_formats::{Lookback, Relation};

/// By so many seconds, the clocks of the easternmost zone are ahead of UTC, and those of the westernmost are behind.
const AHEAD_MAX: i64 = 14 * 3_600;
const BEHIND_MAX: i64 = 12 * 3_600;

/// The values of the column `since` that a run has read.
#[derive(Clone, Debug, Default)]
pub struct RowRange {
    /// The rows lie above this value. A first run has none.
    pub from: Option<String>,
    /// The high-water mark: the highest value that this run or an earlier one has read.
    pub to: Option<String>,
    /// What the next run needs in order to recognize the newest of these rows.
    pub boundary: Option<String>,
    /// Says which rows were left out.
    pub warnings: Vec<String>,
}

/// Which rows are new.
pub(super) struct Since<'a> {
    pub(super) column: &'a str,
    /// The mark of the last run.
    pub(super) after: Option<&'a str>,
    pub(super) lookback: Option<Lookback>,
    /// The seconds since 1970.
    pub(super) now: i64,
    /// SQLite has its times as text.
    pub(super) takes_text: bool,
    /// The boundary that the last run stored, or an empty text. It is `None` if this run can't store one.
    pub(super) boundary: Option<&'a str>,
    /// The query before its parameters and placeholders were filled in. It is empty for a table.
    pub(super) written_query: &'a str,
    /// The columns of the source's primary key, if they are known.
    pub(super) key: Vec<String>,
    /// Whether the destination can take a row twice.
    pub(super) upserts: bool,
}

impl Since<'_> {
    /// Returns whether a value is a time that no clock has reached.
    fn is_future(&self, value: &str) -> bool {
        Moment::parse(value).is_some_and(|moment| moment.seconds >= self.now + AHEAD_MAX)
    }

    /// If later rows would stay below the mark `highest`, returns the value from which rows must wait, and why.
    fn limit_for(&self, highest: &str) -> Option<(String, &'static str)> {
        let civil = |seconds| Moment::of_ticks(seconds, 1).civil();
        Moment::parse(highest)?;
        if highest.len() == "2026-12-31".len() {
            let open_day = civil(self.now - BEHIND_MAX)?.0.date().to_string();
            let why = "the column contains only dates, so a day's rows aren't copied until that day has ended in all time zones";
            return (highest >= open_day.as_str()).then_some((open_day, why));
        }
        let why = "rows with a future timestamp aren't copied until that time arrives; correct the timestamps if they are wrong";
        self.is_future(highest).then_some((civil(self.now + AHEAD_MAX)?.to_string(), why))
    }
}

pub(super) struct Selection {
    pub(super) columns: Vec<Column>,
    /// The query for all rows. It is not wrapped, because MariaDB drops the order of a subquery.
    whole: String,
    /// The list of all columns.
    all: String,
    /// The same rows, as they stand after `FROM`.
    source: String,
    /// The `WITH` clause of a query of SQL Server, which must stand before the outer query.
    with_clause: String,
    conditions: Vec<String>,
}

impl Selection {
    pub(super) fn of(session: &mut dyn Session, relation: &Relation) -> Result<Self> {
        let mut with_clause = "";
        let (mut whole, all, mut source) = match relation {
            Relation::Table(names) => {
                let (table, all) = (session.quote_table(names), session.all_of(names)?);
                (format!("SELECT {all} FROM {table}"), all, table)
            }
            Relation::Query(query) => {
                let mut inner = query.as_str();
                if session.dialect() == Dialect::Mssql
                    && let Some(parts) = split_with_clause(query)
                {
                    (with_clause, inner) = parts;
                }
                // The query may end with a comment.
                (query.clone(), "*".to_owned(), format!("({inner}\n) AS selected"))
            }
        };
        let columns = session.describe(&whole)?;
        if columns.is_empty() {
            return Err(Error::Fatal("the query returns no columns; use a single SELECT statement".to_owned()));
        }
        row::check_unique(&columns)?;
        if let Some(query) = session.with_instants_in_utc(&whole, &columns)? {
            source = format!("({query}) AS selected");
            whole = query;
        }
        Ok(Self { columns, whole, all, source, with_clause: with_clause.to_owned(), conditions: Vec::new() })
    }

    fn select(&self, what: &str, condition: Option<&str>) -> String {
        let all = self.conditions.iter().map(String::as_str).chain(condition);
        let start = format!("{}SELECT {what} FROM {} WHERE 1 = 1", self.with_clause, self.source);
        all.fold(start, |sql, next| format!("{sql} AND ({next})"))
    }

    pub(super) fn query(&self, condition: Option<&str>) -> String {
        if self.conditions.is_empty() && condition.is_none() {
            self.whole.clone()
        } else {
            self.select(&self.all, condition)
        }
    }

    /// Returns the quoted name and the type of a column whose values have an exact order.
    fn ordered(&self, session: &dyn Session, name: &str, takes_text: bool) -> Result<(String, Type)> {
        let Column { name, kind } = row::find(&self.columns, name)?;
        if (kind.is_number() && *kind != Type::Float32) || kind.has_date() || (takes_text && *kind == Type::Text) {
            return Ok((session.quote(name), kind.clone()));
        }
        Err(Error::Fatal(format!(
            "the column {name:?} can't be used for `split` or `since`; use an integer, decimal, date or timestamp column"
        )))
    }

    fn highest(&self, session: &mut dyn Session, column: &str, condition: Option<&str>) -> Result<Option<String>> {
        Ok(session.values(&self.select(&format!("max({column})"), condition))?.pop().flatten())
    }

    /// Keeps the rows above the last mark. Returns their range, and the queries for the rows around the boundary.
    pub(super) fn keep_new(
        &mut self,
        session: &mut dyn Session,
        since: &Since,
        tally: &Tally,
    ) -> Result<(RowRange, Overlap)> {
        let Since { column: name, after, takes_text, .. } = *since;
        let exact_name = &row::find(&self.columns, name)?.name;
        if let Some(first_open) = session.first_open_version(exact_name)? {
            let column = session.quote(exact_name);
            return Ok((self.keep_new_versions(session, &column, since, first_open)?, Overlap::default()));
        }

        let (column, kind) = self.ordered(session, name, takes_text)?;
        let spelling = Spelling::of(session);
        let literal = |text: &str| {
            spelling.literal(text, &kind).ok_or_else(|| {
                Error::Fatal(format!(
                    "\"{text:.60}\" is not a valid high-water mark for the column {name:?}; correct `since.after` or the \
                     cursor, or exclude that row with a query"
                ))
            })
        };
        if let Some(after) = after {
            if since.is_future(after) {
                return Err(Error::Fatal(format!(
                    "the high-water mark \"{after:.60}\" is in the future, so new rows would be missed; use `relais \
                     cursors set` to move the mark back to the highest valid value copied so far. If this is the first \
                     run, correct `since.after` instead"
                )));
            }
            let mark = literal(after)?;
            if self.highest(session, &column, Some(&format!("{column} >= {mark}")))?.is_none()
                && self.highest(session, &column, None)?.is_some()
            {
                tally.warn(
                    "all rows are below the high-water mark, so new rows may be missed; if the column's values have \
                     started over, run `relais cursors reset`",
                );
            }
            self.conditions.push(format!("{column} > {mark}"));
        }
        let mut highest = self.highest(session, &column, None)?;
        let mut warnings = Vec::new();
        if let Some((limit, why)) = highest.as_deref().and_then(|highest| since.limit_for(highest)) {
            let waiting = self.count(session, &format!("{column} >= {}", literal(&limit)?))?;
            warnings.push(format!("held back {}: {why}", rows_in_words(waiting)));
            highest = self.highest(session, &column, Some(&format!("{column} < {}", literal(&limit)?)))?;
        }
        self.conditions.clear();
        let as_mark = |text: String| if kind.is_instant() { in_utc(&text).unwrap_or(text) } else { text };

        // The mark was found without the lookback, so it never moves back.
        let mark = highest.map(as_mark).or_else(|| after.map(str::to_owned));
        let mut start = after.map(str::to_owned);
        if let Some((value, lookback)) = after.or(mark.as_deref()).zip(since.lookback) {
            // A lookback that does not fit its column must not wait for the second night to fail.
            let lower = look_back(value, lookback)?;
            start = after.map(|_| lower);
        }

        // A part with a later snapshot must leave its newer rows to the next run.
        let mut overlap = Overlap::default();
        match (mark.as_deref(), since.boundary) {
            (Some(mark), Some(stored)) => {
                let window = Window {
                    since,
                    column: &column,
                    literal: &literal,
                    as_mark: &as_mark,
                    start: start.as_deref(),
                    mark,
                };
                overlap = self.plan_overlap(session, &window, stored)?;
            }
            (Some(mark), None) => {
                self.conditions
                    .extend(start.as_deref().map(literal).transpose()?.map(|start| format!("{column} > {start}")));
                self.conditions.push(format!("{column} <= {} OR {column} IS NULL", literal(mark)?));
            }
            (None, _) => self.conditions.push(format!("{column} IS NULL")),
        }
        Ok((RowRange { from: start, to: mark, boundary: None, warnings }, overlap))
    }

    /// Returns up to `parts` queries for ranges of equal width. The outer ranges are open, and the first has the NULLs.
    pub(super) fn split(&self, session: &mut dyn Session, name: &str, parts: u32) -> Result<Vec<String>> {
        let (column, kind) = self.ordered(session, name, false)?;
        let range = match session.dialect() {
            _ if !kind.has_date() => "-1e30 AND 1e30",
            // A literal takes the type of its column, and `smalldatetime` has only these years.
            Dialect::Mssql => "'19000102' AND '20790101'",
            _ => "'1000-01-01' AND '9999-01-01'",
        };
        let finite = (!kind.is_integer()).then(|| format!("{column} BETWEEN {range}"));
        let ends = session.values(&self.select(&format!("min({column}), max({column})"), finite.as_deref()))?;
        let position = |text: &String| match kind.has_date() {
            true => Some(i128::from(Moment::parse(text)?.seconds)),
            false => text.parse().ok().or_else(|| Some(text.parse::<f64>().ok()? as i128)),
        };
        let [low, high] = ends.iter().flatten().filter_map(position).collect::<Vec<_>>()[..] else {
            return Ok(vec![self.query(None)]);
        };
        let bound = |position: i128| match kind {
            Type::Date => Some(format!("'{}'", Moment::of_ticks(position as i64, 1).civil()?.0.date())),
            Type::Timestamp { .. } => {
                Spelling::of(session).literal(&Moment::of_ticks(position as i64, 1).civil()?.to_string(), &kind)
            }
            _ => Some(position.to_string()),
        };
        let positions = (1..parts).map(|part| low + (high - low + 1) * i128::from(part) / i128::from(parts));
        let mut bounds: Vec<String> = positions.filter_map(bound).collect();
        bounds.dedup();
        let (Some(first), Some(last)) = (bounds.first(), bounds.last()) else { return Ok(vec![self.query(None)]) };
        let mut ranges = vec![format!("{column} < {first} OR {column} IS NULL")];
        ranges.extend(bounds.windows(2).map(|pair| format!("{column} >= {} AND {column} < {}", pair[0], pair[1])));
        ranges.push(format!("{column} >= {last}"));
        Ok(ranges.iter().map(|range| self.query(Some(range))).collect())
    }
}

/// Returns the value that lies so far below a mark. It is spelt like the mark, because SQLite compares times as text.
fn look_back(mark: &str, lookback: Lookback) -> Result<String> {
    let (lower, advice) = match lookback {
        Lookback::Seconds(seconds) => {
            (earlier(mark, seconds), "not a date or timestamp; for an integer column, use a number like 1000")
        }
        Lookback::Values(count) => {
            let lower = mark.parse::<i128>().ok().map(|number| number.saturating_sub(count.into()).to_string());
            (lower, "not a whole number; for a timestamp column, use a duration like 10m")
        }
    };
    lower.ok_or_else(|| {
        Error::Fatal(format!("`lookback` doesn't match the column's type, because \"{mark:.60}\" is {advice}"))
    })
}

fn earlier(time: &str, seconds: u32) -> Option<String> {
    let moment = Moment::parse(time)?;
    let local = Moment { seconds: moment.seconds + moment.offset - i64::from(seconds), ..moment }.civil()?.0;

    let after_date = &time["2026-12-31".len()..];
    let Some((separator, of_day)) = after_date.split_at_checked(1) else { return Some(local.date().to_string()) };
    let zone = of_day.trim_start_matches(|c: char| c.is_ascii_digit() || matches!(c, ':' | '.'));
    Some(format!("{}{separator}{}{zone}", local.date(), local.time()))
}

/// The way in which a database wants its times written.
struct Spelling {
    dialect: Dialect,
    utc_suffix: &'static str,
}

impl Spelling {
    fn of(session: &dyn Session) -> Self {
        Self { dialect: session.dialect(), utc_suffix: session.utc_suffix() }
    }

    fn literal(&self, text: &str, kind: &Type) -> Option<String> {
        let time = || Moment::parse(text)?.civil();
        match kind {
            Type::Text => Some(format!("'{}'", text.replace('\'', "''"))),
            // Only with a `T` does the order of day and month not depend on the language of the login.
            _ if kind.has_date() && self.dialect == Dialect::Mssql => Some(format!("'{}'", time()?.0)),
            _ if kind.is_instant() => Some(format!("'{}{}'", time()?, self.utc_suffix)),
            _ if kind.has_date() => Some(format!("'{}'", time()?)),
            _ => Number::parse(text).map(|_| text.to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lookback_keeps_the_spelling_of_its_mark() {
        for (mark, lower) in [
            ("2026-03-01 00:05:00", "2026-02-28 23:55:00"),
            ("2026-03-01T10:00:00.25Z", "2026-03-01T09:50:00.25Z"),
            ("2026-03-01 10:00:00+05:30", "2026-03-01 09:50:00+05:30"),
            ("2026-03-01", "2026-02-28"),
        ] {
            assert_eq!(look_back(mark, Lookback::Seconds(600)).unwrap(), lower);
            assert!(look_back(mark, Lookback::Values(600)).is_err());
        }
        assert_eq!(look_back("7", Lookback::Values(10)).unwrap(), "-3");
        assert!(look_back("1772359200", Lookback::Seconds(600)).is_err());
    }
}
