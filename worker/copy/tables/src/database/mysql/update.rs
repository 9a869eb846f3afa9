//! Updates rows by their keys. Each row has a statement of its own, in which the literals take the types and collations of
//! their columns. In a join with a list of values, they would not.

use super::{Mysql, encode};
use crate::database::{Session, Target};
use crate::error::{Error, Result};
use crate::number::Number;
use crate::row::{Row, Type};
use mysql_async::prelude::Queryable;
use std::collections::BTreeSet;

/// So many rows share a round trip. The server opens the table once for each of them.
const ROWS_PER_REQUEST: usize = 100;
const ILLEGAL_MIX_OF_COLLATIONS: u16 = 1_267;

/// The parts of the statement for one row.
struct Update {
    /// The position of the row in its batch.
    position: usize,
    has_key: String,
    changes: String,
}

impl Update {
    fn of(session: &Mysql, target: &Target, position: usize, row: &Row) -> Self {
        let mut conditions = Vec::new();
        let mut changes = Vec::new();
        for (column, value) in target.columns.iter().zip(row.values()) {
            let name = session.quote(&column.name);
            let is_key = target.key.contains(&name);
            let is_exact_number = column.kind.is_integer() || matches!(column.kind, Type::Decimal { .. });

            let mut equation = format!("{name} = ");
            match value {
                // In quotes, MySQL would compare it as a float, which neighbouring keys can share.
                Some(text) if is_key && is_exact_number && Number::parse(text).is_some() => equation.push_str(text),
                _ => encode(value, &column.kind, &mut equation),
            }
            let list = if is_key { &mut conditions } else { &mut changes };
            list.push(equation);
        }
        Self { position, has_key: conditions.join(" AND "), changes: changes.join(", ") }
    }
}

/// See [`Session::update_known`].
pub(super) fn known_rows(session: &mut Mysql, table: &str, target: &Target, rows: &[Row]) -> Result<BTreeSet<usize>> {
    let updates: Vec<Update> =
        rows.iter().enumerate().map(|(position, row)| Update::of(session, target, position, row)).collect();

    let mut known = BTreeSet::new();
    for request in updates.chunks(ROWS_PER_REQUEST) {
        known.extend(lock_known(session, table, request)?);

        let statements: Vec<String> = request
            .iter()
            .filter(|update| known.contains(&update.position) && !update.changes.is_empty())
            .map(|update| format!("UPDATE {table} SET {} WHERE {}", update.changes, update.has_key))
            .collect();
        if !statements.is_empty() {
            session.execute(&statements.join(";"))?;
        }
    }
    Ok(known)
}

/// Returns the positions of the rows that exist. The count of an update can't tell: it leaves out a row that stays the same.
fn lock_known(session: &mut Mysql, table: &str, updates: &[Update]) -> Result<Vec<usize>> {
    let select =
        |update: &Update| format!("(SELECT {} FROM {table} WHERE {} FOR UPDATE)", update.position, update.has_key);
    let query = updates.iter().map(select).collect::<Vec<_>>().join(" UNION ALL ");

    match session.driver.run(session.connection.query::<usize, _>(query)) {
        Err(mysql_async::Error::Server(error)) if error.code == ILLEGAL_MIX_OF_COLLATIONS => {
            Err(Error::BadRow("the row's key contains a character that the column can't store".to_owned()))
        }
        result => Ok(result?),
    }
}
