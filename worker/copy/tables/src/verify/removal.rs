//! Removes or marks the rows that the source no longer has.

use super::findings::KEYS_MAX;
use crate::compare::Destination;
use crate::database::Session;
use crate::error::{Error, Result};
use crate::number::Number;
use crate::row::{Row, Type};
use crate::selection::Spelling;
use crate::time::Moment;
use relais_formats::statement::Dialect;
use relais_formats::{DELETED_AT, Deleted, Load};

/// SQLite limits the depth of an expression to 1,000.
const KEYS_PER_STATEMENT: usize = 500;
/// Losing this many rows is plausible even for a tiny table.
const FEW_ROWS: u64 = 10;

pub(crate) struct Removal {
    /// Each selects some of the rows.
    conditions: Vec<String>,
    rows: u64,
}

/// A source that lost most of its rows is more likely to be broken, or to feed only a part of the table.
pub(super) fn check_size(load: &Load, gone: u64, source_rows: u64, destination_rows: u64) -> Result<()> {
    if gone > KEYS_MAX as u64 {
        return Err(Error::Fatal(format!(
            "the source no longer has {gone} of the table's rows, and one run can delete {KEYS_MAX}; empty the table, \
             and the next run will reload it"
        )));
    }

    let is_suspect = source_rows == 0 || (gone > FEW_ROWS && gone * 2 >= destination_rows);
    if is_suspect && !load.allow_empty {
        return Err(Error::Fatal(format!(
            "the source lacks {gone} of the table's {destination_rows} rows, so nothing was changed. Check the source, \
             and that no other load writes to this table. If those rows really are gone, set `allow_empty`"
        )));
    }
    Ok(())
}

impl Removal {
    /// The destination's first columns are `key`.
    pub(super) fn plan(
        destination: &mut Destination,
        load: &Load,
        key: &[String],
        mut is_gone: impl FnMut(&Row) -> bool,
    ) -> Result<Self> {
        let session = &*destination.session;
        let (dialect, spelling) = (session.dialect(), Spelling::of(session));
        let names: Vec<String> = key.iter().map(|name| session.quote(name)).collect();
        let kinds: Vec<Type> = destination.selection.columns.iter().map(|column| column.kind.clone()).collect();

        let mut keys: Vec<String> = Vec::new();
        destination.read(&mut |row| {
            if is_gone(row) {
                let values = row.values().zip(&kinds).map(|(value, kind)| literal(value, kind, dialect, &spelling));
                let parts = names.iter().zip(values).map(|(name, value)| match value {
                    Some(value) => format!("{name} = {value}"),
                    None => format!("{name} IS NULL"),
                });
                keys.push(parts.collect::<Vec<_>>().join(" AND "));
            }
            Ok(())
        })?;

        let mut conditions: Vec<String> = keys.chunks(KEYS_PER_STATEMENT).map(|chunk| chunk.join(" OR ")).collect();
        if load.deleted == Deleted::Mark {
            conditions.iter_mut().for_each(|condition| *condition = format!("{DELETED_AT} IS NULL AND ({condition})"));
        }
        Ok(Self { conditions, rows: keys.len() as u64 })
    }

    /// Call it in the load's transaction, before the inserts: a new row may reuse a unique value of a deleted one.
    pub(crate) fn run(&self, session: &mut dyn Session, load: &Load) -> Result<()> {
        let table = session.quote_table(&load.table);
        let (statement, remaining) = match load.deleted {
            Deleted::Mark => (
                format!("UPDATE {table} SET {DELETED_AT} = CURRENT_TIMESTAMP"),
                format!("{table} WHERE {DELETED_AT} IS NULL"),
            ),
            Deleted::Keep | Deleted::Remove => (format!("DELETE FROM {table}"), table),
        };
        let count = |session: &mut dyn Session| -> Result<u64> {
            let text = session.values(&format!("SELECT count(*) FROM {remaining}"))?.pop().flatten();
            text.and_then(|text| text.parse().ok())
                .ok_or_else(|| Error::Failed("the database didn't count the rows".to_owned()))
        };

        let before = count(session)?;
        self.conditions.iter().try_for_each(|condition| session.execute(&format!("{statement} WHERE {condition}")))?;
        let affected = before.saturating_sub(count(session)?);
        if affected != self.rows {
            return Err(Error::Failed(format!(
                "{} rows are gone from the source, but their keys matched {affected} in the table, so nothing was \
                 changed; check whether a trigger or another writer changes the table",
                self.rows
            )));
        }
        Ok(())
    }
}

fn literal(value: Option<&str>, kind: &Type, dialect: Dialect, spelling: &Spelling) -> Option<String> {
    let text = value?;
    let digits = text.trim_start_matches("\\x");
    Some(match (kind, dialect) {
        (Type::Bytes, Dialect::Mysql | Dialect::Sqlite) => format!("X'{digits}'"),
        (Type::Bytes, Dialect::Mssql) => format!("0x{digits}"),
        // MariaDB has no literal with an offset.
        (_, Dialect::Mysql)
            if kind.is_instant()
                && let Some(moment) = Moment::parse(text) =>
        {
            format!("FROM_UNIXTIME({}.{:06})", moment.seconds, moment.nanos / 1_000)
        }
        _ if kind.has_date()
            && let Some(time) = spelling.literal(text, kind) =>
        {
            time
        }
        _ if kind.is_number() && Number::parse(text).is_some() => text.to_owned(),
        _ => dialect.literal(&text.into()),
    })
}
