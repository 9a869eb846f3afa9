//! Builds the queries of an export: only the new rows, in ranges of a column.

use crate::database::Session;
use crate::error::{Error, Result};
use crate::number::Number;
use crate::row::{self, Column, Type};
use crate::time::Moment;
use relais_copy_spec::Relation;

pub(super) struct Selection {
    pub(super) columns: Vec<Column>,
    /// The query for all rows. It is not wrapped, because MariaDB drops the order of a subquery.
    whole: String,
    /// The same rows, as they stand after `FROM`.
    source: String,
    conditions: Vec<String>,
}

impl Selection {
    pub(super) fn of(session: &mut dyn Session, relation: &Relation) -> Result<Self> {
        let (whole, source) = match relation {
            Relation::Table(names) => {
                let table = session.quote_table(names);
                (format!("SELECT * FROM {table}"), table)
            }
            // The query may end with a comment.
            Relation::Query(query) => (query.clone(), format!("({query}\n) AS selected")),
        };
        let columns = session.describe(&whole)?;
        if columns.is_empty() {
            return Err(Error::Fatal("the query returns no columns; give one SELECT statement".to_owned()));
        }
        row::check_unique(&columns)?;
        Ok(Self { columns, whole, source, conditions: Vec::new() })
    }

    fn select(&self, what: &str, condition: Option<&str>) -> String {
        let all = self.conditions.iter().map(String::as_str).chain(condition);
        all.fold(format!("SELECT {what} FROM {} WHERE 1 = 1", self.source), |sql, next| format!("{sql} AND ({next})"))
    }

    pub(super) fn query(&self, condition: Option<&str>) -> String {
        if self.conditions.is_empty() && condition.is_none() { self.whole.clone() } else { self.select("*", condition) }
    }

    /// Returns the quoted name and the type of a column whose values have an exact order.
    fn ordered(&self, session: &dyn Session, name: &str, takes_text: bool) -> Result<(String, Type)> {
        let Column { name, kind } = row::find(&self.columns, name)?;
        if (kind.is_number() && *kind != Type::Float32) || kind.has_date() || (takes_text && *kind == Type::Text) {
            return Ok((session.quote(name), kind.clone()));
        }
        Err(Error::Fatal(format!(
            "the column {name:?} does not work for `split` or `since`; use one with integers, decimals, \
             dates or timestamps"
        )))
    }

    /// Keeps the rows above the mark `after`, and returns the next mark. SQLite has its times as text.
    pub(super) fn keep_new(
        &mut self,
        session: &mut dyn Session,
        name: &str,
        after: Option<&str>,
        takes_text: bool,
    ) -> Result<Option<String>> {
        let (column, kind) = self.ordered(session, name, takes_text)?;
        let literal = |text: &str| {
            literal(text, &kind).ok_or_else(|| {
                Error::Fatal(format!(
                    "\"{text:.60}\" can't be the high-water mark of the column {name:?}; correct `since.after`, or \
                     leave out that row with a query"
                ))
            })
        };
        if let Some(after) = after {
            self.conditions.push(format!("{column} > {}", literal(after)?));
        }
        let highest = session.values(&self.select(&format!("max({column})"), None))?.pop().flatten();
        // A part with a later snapshot must leave its newer rows to the next run.
        self.conditions.push(match &highest {
            Some(highest) => format!("{column} <= {} OR {column} IS NULL", literal(highest)?),
            None => format!("{column} IS NULL"),
        });
        Ok(highest.or_else(|| after.map(str::to_owned)))
    }

    /// Returns up to `parts` queries for ranges of equal width. The outer ranges are open, and the first has the NULLs.
    pub(super) fn split(&self, session: &mut dyn Session, name: &str, parts: u32) -> Result<Vec<String>> {
        let (column, kind) = self.ordered(session, name, false)?;
        let range = if kind.has_date() { "'1000-01-01' AND '9999-01-01'" } else { "-1e30 AND 1e30" };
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
            Type::Timestamp { .. } => Some(format!("'{}'", Moment::of_ticks(position as i64, 1).civil()?)),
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

fn literal(text: &str, kind: &Type) -> Option<String> {
    match kind {
        Type::Text => Some(format!("'{}'", text.replace('\'', "''"))),
        _ if kind.has_date() => Some(format!("'{}'", Moment::parse(text)?.civil()?)),
        _ => Number::parse(text).map(|_| text.to_owned()),
    }
}
