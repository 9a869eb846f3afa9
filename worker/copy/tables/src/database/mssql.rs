//! SQL Server and Azure SQL.

mod catalog;
mod client;
mod counts;
mod dates;
mod decode;
mod encode;
mod errors;
mod isolation;
mod load;
mod messages;
mod read_ahead;
mod round_trip;
mod second_read;
mod statements;
mod stream;
mod types;

use super::{Login, SILENCE_MAX_SECONDS, Savepoint, Session, Target};
use crate::error::{Error, Result};
use crate::row::{Column, Row, Type};
use crate::tally::Tally;
use client::Client;
use isolation::Isolation;
use read_ahead::Outbox;
use relais_formats::statement::Dialect;
use relais_formats::{DatabaseServer, Export, Relation};
use second_read::Digest;
use std::collections::{BTreeMap, BTreeSet};
use tiberius::QueryItem;
use types::{Definition, SqlType};

pub(super) struct Mssql {
    client: Client,
    /// The columns of the tables that were described for a load, by their quoted names.
    targets: BTreeMap<String, Vec<Definition>>,
    /// The columns of the query that was described last.
    selected: Vec<Definition>,
    stages: load::Stages,
    /// The lowest row version that was not committed when the reading began. Only a cursor on such a column needs it.
    first_open_version: Option<Result<u64>>,
    /// Set while the session reads for an export.
    isolation: Option<Isolation>,
    /// Whether the export reads a snapshot.
    has_snapshot: bool,
    warnings: BTreeSet<&'static str>,
    is_in_script_transaction: bool,
}

impl Mssql {
    pub(super) fn connect(server: &DatabaseServer, login: &Login) -> Result<Self> {
        Ok(Self {
            client: Client::connect(server, login)?,
            targets: BTreeMap::new(),
            selected: Vec::new(),
            stages: load::Stages::default(),
            first_open_version: None,
            isolation: None,
            has_snapshot: false,
            warnings: BTreeSet::new(),
            is_in_script_transaction: false,
        })
    }

    /// If the isolation level made the last query fail, switches to a weaker one. Returns whether to run the query again.
    fn relax_isolation(&mut self) -> Result<bool> {
        let (Some(current), Some(error)) = (self.isolation, self.client.last_error) else { return Ok(false) };
        let Some(weaker) = current.after(error) else { return Ok(false) };
        self.isolation = Some(weaker);
        self.has_snapshot = false;
        self.execute(&format!("IF @@TRANCOUNT > 0 ROLLBACK; {}", weaker.begin()))?;
        Ok(true)
    }

    /// Runs a request that can be repeated, at the strongest isolation level that its sources accept.
    fn ask<T>(&mut self, request: impl Fn(&mut Client) -> Result<T>) -> Result<T> {
        loop {
            let answer = request(&mut self.client);
            if answer.is_ok() || !self.relax_isolation()? {
                return answer;
            }
        }
    }
}

/// Brackets work with each setting of `QUOTED_IDENTIFIER`.
fn quote(name: &str) -> String {
    format!("[{}]", name.replace(']', "]]"))
}

/// What a query has returned so far.
#[derive(Default)]
struct Received {
    has_rows: bool,
    may_be_altered: bool,
}

fn read_result(
    client: &mut Client,
    query: &str,
    columns: &[Column],
    outbox: &mut Outbox,
    received: &mut Received,
) -> Result<()> {
    let mut row = Row::default();
    client.query_aloud(query, &[], |item| match item {
        QueryItem::Metadata(result) if result.result_index() > 0 => {
            Err(Error::Fatal("the query returns multiple result sets; use exactly one SELECT statement".to_owned()))
        }
        QueryItem::Metadata(result) if result.columns().len() != columns.len() => {
            Err(Error::Failed("the columns changed during the export; retry the job".to_owned()))
        }
        QueryItem::Metadata(_) => Ok(()),
        QueryItem::Row(sent) => {
            received.has_rows = true;
            received.may_be_altered |= decode::may_be_altered(&sent);
            decode::row(&sent, &mut row);
            outbox.push(&row)
        }
    })
}

impl Session for Mssql {
    fn dialect(&self) -> Dialect {
        Dialect::Mssql
    }

    fn test(&mut self) -> Result<Vec<String>> {
        round_trip::inexact_types(self)
    }

    fn execute(&mut self, sql: &str) -> Result<()> {
        self.client.execute(sql)
    }

    fn values(&mut self, query: &str) -> Result<Vec<Option<String>>> {
        self.ask(|client| client.values(query, &[]))
    }

    fn has_rows(&mut self, source: &str) -> Result<bool> {
        Ok(!self.values(&format!("SELECT TOP 1 1 FROM {source}"))?.is_empty())
    }

    fn savepoint(&mut self, action: Savepoint, name: &str) -> Result<()> {
        match action {
            Savepoint::Set => self.execute(&format!("SAVE TRANSACTION {name}")),
            Savepoint::RollBack => self.execute(&format!("ROLLBACK TRANSACTION {name}")),
            // There is no such statement. A later savepoint with the same name hides this one.
            Savepoint::Release => Ok(()),
        }
    }

    fn describe(&mut self, query: &str) -> Result<Vec<Column>> {
        self.selected = self.ask(|client| catalog::of_query(client, query))?;
        self.selected.iter().map(Definition::as_source).collect()
    }

    fn begin_reading(&mut self, _: &Relation) -> Result<()> {
        // The function ignores snapshots. Asked later, it would pass over rows that have committed since the snapshot.
        self.first_open_version = Some(self.client.number("SELECT CAST(MIN_ACTIVE_ROWVERSION() AS bigint)"));

        let has = |setting| format!("sys.databases WHERE name = DB_NAME() AND {setting} = 1");
        // An export is one statement, so both options give it a consistent view. More sources accept this one.
        let has_statement_snapshots = self.has_rows(&has("is_read_committed_snapshot_on"))?;
        let needs_level = !has_statement_snapshots && self.has_rows(&has("snapshot_isolation_state"))?;
        let isolation = if needs_level { Isolation::Snapshot } else { Isolation::ReadCommitted };
        self.has_snapshot = has_statement_snapshots || needs_level;
        self.isolation = Some(isolation);
        self.execute(isolation.begin())
    }

    fn relation_of(&mut self, export: &Export) -> Result<Relation> {
        let Relation::Query(query) = &export.relation else { return Ok(export.relation.clone()) };
        let typed = dates::typed_query(query, export.params.as_ref());
        let has_dates = typed.text != *query || typed.has_ambiguous_literal;
        if !has_dates || !dates::may_swap(&mut self.client)? {
            return Ok(export.relation.clone());
        }
        if typed.has_ambiguous_literal {
            return Err(Error::Fatal(dates::AMBIGUOUS_LITERAL.to_owned()));
        }
        Ok(Relation::Query(typed.text))
    }

    fn hand_over_warnings(&self, tally: &Tally) {
        self.warnings.iter().for_each(|warning| tally.warn(warning));
    }

    fn first_open_version(&mut self, column: &str) -> Result<Option<u64>> {
        let is_version = |one: &Definition| one.name == column && one.kind == SqlType::RowVersion;
        if !self.selected.iter().any(is_version) {
            return Ok(None);
        }

        let updateability =
            self.values("SELECT CAST(DATABASEPROPERTYEX(DB_NAME(), 'Updateability') AS nvarchar(20))")?;
        if updateability == [Some("READ_ONLY".to_owned())] {
            return Err(Error::Fatal(
                "a read-only replica does not know which row versions are still uncommitted, so the cursor could skip \
                 rows; connect to the primary, or use a timestamp column with `lookback`"
                    .to_owned(),
            ));
        }

        self.first_open_version.clone().transpose()
    }

    fn read(&mut self, query: &str, columns: &[Column], each: &mut dyn FnMut(&Row) -> Result<()>) -> Result<()> {
        loop {
            let mut received = Received::default();
            let interrupt = self.client.interrupter();
            let read = |outbox: &mut Outbox| read_result(&mut self.client, query, columns, outbox, &mut received);
            let ended = read_ahead::rows(read, interrupt, each);
            self.warnings.extend(received.may_be_altered.then_some(decode::ALTERED_TEXT));
            // Running the query again after its first row would deliver rows twice.
            if ended.is_ok() || received.has_rows || !self.relax_isolation()? {
                return ended;
            }
        }
    }

    fn read_one_state(
        &mut self,
        query: &str,
        columns: &[Column],
        each: &mut dyn FnMut(&Row) -> Result<()>,
    ) -> Result<()> {
        // The source may still reject the snapshot, so the digest is needed in any case.
        let mut first = Digest::default();
        self.read(query, columns, &mut |row| {
            first.add(row);
            each(row)
        })?;
        if self.has_snapshot {
            return Ok(());
        }

        let mut second = Digest::default();
        self.read(query, columns, &mut |row| {
            second.add(row);
            Ok(())
        })?;
        first.confirm(&second)
    }

    fn all_of(&mut self, table: &[String]) -> Result<String> {
        let table = self.quote_table(table);
        let columns = self.ask(|client| catalog::of_table(client, &table))?;
        catalog::reject_hidden_data(&mut self.client, &table, &columns)?;
        Ok(columns.iter().map(Definition::exact_selection).collect::<Vec<_>>().join(", "))
    }

    fn describe_target(&mut self, table: &[String]) -> Result<Vec<Column>> {
        // Each load begins here. Without snapshots, even its first reads wait for the load before it.
        self.execute(&format!("SET LOCK_TIMEOUT {}", 5 * SILENCE_MAX_SECONDS * 1_000))?;

        let table = self.quote_table(table);
        let definitions = catalog::of_table(&mut self.client, &table)?;
        let columns = definitions.iter().map(Definition::as_target).collect();
        self.targets.insert(table, definitions);
        Ok(columns)
    }

    fn drops_duplicates(&mut self, table: &[String]) -> Result<bool> {
        let table = self.quote_table(table);
        catalog::ignores_duplicates(&mut self.client, &table)
    }

    fn primary_key(&mut self, table: &[String]) -> Result<Vec<String>> {
        let table = self.quote_table(table);
        catalog::primary_key(&mut self.client, &table)
    }

    fn cascades(&mut self, table: &[String]) -> Result<Vec<String>> {
        let table = self.quote_table(table);
        catalog::cascades(&mut self.client, &table)
    }

    fn check_key(&mut self, table: &[String], key: &[String]) -> Result<()> {
        let table = self.quote_table(table);
        if catalog::unique_keys(&mut self.client, &table)?.contains(&key.iter().cloned().collect()) {
            return Ok(());
        }
        Err(Error::no_unique_index(key))
    }

    fn type_name(&self, kind: &Type) -> String {
        types::name_for(kind)
    }

    fn key_type_name(&mut self, kind: &Type) -> Result<String> {
        Ok(types::name_for_key(kind))
    }

    fn begin_writing(&mut self) -> Result<()> {
        // With XACT_ABORT, which a server can set for all, the first bad row would end the transaction.
        self.execute("SET XACT_ABORT OFF; BEGIN TRANSACTION")
    }

    fn insert(&mut self, target: &Target, rows: &[Row]) -> Result<()> {
        if !self.targets.contains_key(&target.table) {
            self.targets.insert(target.table.clone(), catalog::of_table(&mut self.client, &target.table)?);
        }
        load::rows(&mut self.client, &mut self.stages, &self.targets[&target.table], target, rows)
    }

    fn quote(&self, name: &str) -> String {
        quote(name)
    }

    /// SQL Server's tools write a table like `[dbo].[Order Lines]`.
    fn quote_table(&self, names: &[String]) -> String {
        let quoted =
            |name: &String| quote(name.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(name));
        names.iter().map(quoted).collect::<Vec<_>>().join(".")
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_name_cannot_leave_its_brackets() {
        assert_eq!(super::quote("a]; DROP [b\""), "[a]]; DROP [b\"]");
    }
}
