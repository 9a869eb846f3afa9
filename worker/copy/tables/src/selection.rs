//! Builds the queries that read a table, or the result of a user's query.

use crate::database::Session;
use crate::error::{Error, Result};
use crate::number::Number;
use crate::row::{self, Column, Type};
use crate::time::Moment;
use relais_formats::Relation;
use relais_formats::statement::{Dialect, split_with_clause};

pub(crate) struct Selection {
    pub(crate) columns: Vec<Column>,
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
    pub(crate) fn of(session: &mut dyn Session, relation: &Relation) -> Result<Self> {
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

    /// Adds a condition to all later queries.
    pub(crate) fn require(&mut self, condition: String) {
        self.conditions.push(condition);
    }

    /// Returns a query for some columns of all rows, whatever was [required](Self::require).
    pub(crate) fn project(&self, session: &dyn Session, columns: &[Column]) -> String {
        let names: Vec<String> = columns.iter().map(|column| session.quote(&column.name)).collect();
        format!("{}SELECT {} FROM {}", self.with_clause, names.join(", "), self.source)
    }

    pub(crate) fn select(&self, what: &str, condition: Option<&str>) -> String {
        let all = self.conditions.iter().map(String::as_str).chain(condition);
        let start = format!("{}SELECT {what} FROM {} WHERE 1 = 1", self.with_clause, self.source);
        all.fold(start, |sql, next| format!("{sql} AND ({next})"))
    }

    pub(crate) fn query(&self, condition: Option<&str>) -> String {
        if self.conditions.is_empty() && condition.is_none() {
            self.whole.clone()
        } else {
            self.select(&self.all, condition)
        }
    }

    /// Returns the quoted name and the type of a column whose values have an exact order.
    pub(crate) fn ordered(&self, session: &dyn Session, name: &str, takes_text: bool) -> Result<(String, Type)> {
        let Column { name, kind } = row::find(&self.columns, name)?;
        if (kind.is_number() && *kind != Type::Float32) || kind.has_date() || (takes_text && *kind == Type::Text) {
            return Ok((session.quote(name), kind.clone()));
        }
        Err(Error::Fatal(format!(
            "the column {name:?} can't be used for `split` or `since`; use an integer, decimal, date or timestamp column"
        )))
    }

    /// Returns a query for the highest values of a quoted column, highest first.
    pub(crate) fn highest(&self, dialect: Dialect, column: &str, condition: &str, count: usize) -> String {
        if dialect != Dialect::Mssql {
            return format!("{} ORDER BY {column} DESC LIMIT {count}", self.select(column, Some(condition)));
        }

        let numbered = self
            .select(&format!("{column}, row_number() OVER (ORDER BY {column} DESC) AS relais_place"), Some(condition));
        let (with_clause, numbered) = numbered.split_at(self.with_clause.len());
        format!(
            "{with_clause}SELECT {column} FROM ({numbered}) AS newest WHERE relais_place <= {count} ORDER BY {column} DESC"
        )
    }

    pub(crate) fn lowest(&self, session: &mut dyn Session, name: &str) -> Result<Option<String>> {
        let (column, mut lowest) = (row::find(&self.columns, name)?, None);
        let query = self.select(&format!("min({})", session.quote(&column.name)), None);
        session.read(&query, std::slice::from_ref(column), &mut |row| {
            lowest = row.value(0).map(str::to_owned);
            Ok(())
        })?;
        Ok(lowest)
    }

    /// Returns up to `parts` queries for ranges of equal width. The outer ranges are open, and the first has the NULLs.
    pub(crate) fn split(&self, session: &mut dyn Session, name: &str, parts: u32) -> Result<Vec<String>> {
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

/// The way in which a database wants its times written.
pub(crate) struct Spelling {
    dialect: Dialect,
    utc_suffix: &'static str,
}

impl Spelling {
    pub(crate) fn of(session: &dyn Session) -> Self {
        Self { dialect: session.dialect(), utc_suffix: session.utc_suffix() }
    }

    pub(crate) fn literal(&self, text: &str, kind: &Type) -> Option<String> {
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
