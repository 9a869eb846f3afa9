//! Runs the statements of a job in PostgreSQL.
//!
//! Values are sent as text, which the server reads as the type of their place. The driver asks for rows in binary form only. So
//! their values go back to the server, which knows all of its types and turns them into JSON.

use super::Postgres;
use super::reports::{told, told_in};
use crate::answer::{self, Answer};
use crate::database::network::Driver;
use crate::database::{Interrupt, Login, SILENCE_MAX_SECONDS, Session, Statements, tls};
use crate::error::{Error, Result};
use bytes::BytesMut;
use futures::TryStreamExt;
use relais_formats::Database;
use relais_formats::statement::{Statement, text_of};
use serde_json::Value;
use std::pin::pin;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{Format, FromSql, IsNull, Kind, ToSql, Type, to_sql_checked};
use tokio_postgres_rustls::MakeRustlsConnect;

type Converted<T> = std::result::Result<T, Box<dyn std::error::Error + Sync + Send>>;

/// A query can have 1664 columns.
const VALUES_PER_QUERY: usize = 1_000;

/// A value of any type, as it travels.
#[derive(Debug)]
struct Wire(Format, Vec<u8>);

impl ToSql for Wire {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Converted<IsNull> {
        out.extend_from_slice(&self.1);
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        self.0
    }

    to_sql_checked!();
}

impl FromSql<'_> for Wire {
    fn from_sql(_: &Type, raw: &[u8]) -> Converted<Self> {
        Ok(Self(Format::Binary, raw.to_vec()))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

/// The ways to give values their types, in the order in which they are tried.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Typing {
    /// Each value has the type that it would have as a constant.
    AsWritten,
    /// Each value has the type of its place, so a number can be compared with a column of text.
    ByPlace,
    /// Equal values are one parameter, so that `GROUP BY` recognizes an expression.
    Shared,
}

impl Statements for Postgres {
    fn interrupter(&self, login: &Login) -> Interrupt {
        let token = self.client.cancel_token();
        let login = login.clone();
        Box::new(move || {
            let Database::Postgres(server) = &login.database else { return Ok(()) };
            let tls = MakeRustlsConnect::new(tls::config(server)?);
            Ok(Driver::new()?.within(login.timeout, token.cancel_query(tls))??)
        })
    }

    fn begin_script(&mut self, is_transaction: bool, _: bool) -> Result<()> {
        // This ends the query of a node that was killed. Versions before 14 and servers on Windows refuse it.
        drop(self.execute("SET client_connection_check_interval = 1000"));

        let settings = self.settings();
        if !is_transaction {
            return self.execute(&settings.replace("SET LOCAL", "SET"));
        }
        self.execute(&format!(
            "BEGIN; {settings}; SET LOCAL idle_in_transaction_session_timeout = '{SILENCE_MAX_SECONDS}s'"
        ))
    }

    fn run(&mut self, statement: &Statement, is_transaction: bool, answer: &mut Answer) -> Result<u64> {
        let (prepared, values) = self.prepare(statement, is_transaction)?;
        let columns = prepared.columns();
        answer.begin(columns.iter().map(|column| column.name().to_owned()).collect());

        let mut cells = Vec::new();
        let count = self.driver.run(async {
            let values = values.iter().zip(prepared.params()).map(|(value, kind)| sent(value, kind));
            let mut rows = pin!(self.client.query_raw(&prepared, values).await.map_err(told)?);
            let mut bytes = 0;
            while let Some(row) = rows.try_next().await.map_err(told)? {
                bytes += row.raw_size_bytes();
                // The binary form can be longer than the JSON.
                if bytes > 8 * answer::BYTES_MAX || cells.len() > answer.rows_max * columns.len() {
                    answer.overflow()?;
                    continue;
                }
                for (index, column) in columns.iter().enumerate() {
                    cells.push((row.try_get::<_, Option<Wire>>(index)?, column.type_().clone()));
                }
            }
            Ok::<_, Error>(rows.rows_affected().unwrap_or(0))
        })?;

        for row in self.shown(&cells)?.chunks(columns.len().max(1)) {
            answer.push(row.to_vec())?;
        }
        let changes = statement.begins_with(&["insert", "update", "delete", "merge"])
            || statement.begins_with(&["with", "create", "select", "copy"]) && columns.is_empty()
            || statement.begins_with(&["with"]) && statement.changes_at_top;
        Ok(if changes { count } else { 0 })
    }

    fn end_script(&mut self) -> Result<()> {
        // Deferred constraints and triggers fail only now.
        self.driver.run(self.client.batch_execute("COMMIT")).map_err(told)
    }
}

impl Postgres {
    /// Returns the prepared statement with its values.
    fn prepare(
        &mut self,
        statement: &Statement,
        is_transaction: bool,
    ) -> Result<(tokio_postgres::Statement, Vec<Value>)> {
        let refused = |error, sql: &str| told_in(error, sql, statement.line_of_text);
        if statement.values.is_empty() {
            let sql = statement.text(|_| String::new());
            let prepared = self.driver.run(self.client.prepare(&sql)).map_err(|error| refused(error, &sql))?;
            if !prepared.params().is_empty() {
                return Err(Error::Fatal(
                    "a parameter has no value; use the form :name for every parameter".to_owned(),
                ));
            }
            return Ok((prepared, Vec::new()));
        }

        let guard = |sql: &str| if is_transaction { self.driver.run(self.client.batch_execute(sql)) } else { Ok(()) };
        guard("SAVEPOINT relais_types")?;
        let mut refusals = Vec::new();
        for typing in [Typing::AsWritten, Typing::ByPlace, Typing::Shared] {
            let (sql, values) = numbered(statement, typing);
            let mut types: Vec<Type> = values.iter().map(|value| type_of(value, typing)).collect();
            loop {
                let refusal = match self.driver.run(self.client.prepare_typed(&sql, &types)) {
                    Ok(prepared) => {
                        guard("RELEASE relais_types")?;
                        return Ok((prepared, values));
                    }
                    Err(error) if error.code().is_some_and(|state| state.code().starts_with("42")) => error,
                    Err(error) => return Err(refused(error, &sql)),
                };
                guard("ROLLBACK TO relais_types")?;

                match untyped_parameter(&refusal).and_then(|index| types.get_mut(index)) {
                    Some(kind) if *kind == Type::UNKNOWN => *kind = Type::TEXT,
                    _ => {
                        refusals.push((refusal, sql));
                        break;
                    }
                }
            }
        }
        let (refusal, sql) = refusals.remove(0);
        Err(refused(refusal, &sql))
    }

    fn shown(&self, cells: &[(Option<Wire>, Type)]) -> Result<Vec<Value>> {
        if cells.iter().any(|(_, kind)| [Type::RECORD, Type::RECORD_ARRAY].contains(kind)) {
            return Err(Error::Fatal(
                "a column has the record type; select its fields individually, or use to_json()".to_owned(),
            ));
        }

        let mut values = Vec::new();
        for chunk in cells.chunks(VALUES_PER_QUERY) {
            let list: Vec<String> = (1..=chunk.len()).map(|number| format!("to_json(${number})::text")).collect();
            let typed =
                chunk.iter().map(
                    |(value, kind)| {
                        if *kind == Type::VOID { (None, Type::TEXT) } else { (value.as_ref(), kind.clone()) }
                    },
                );
            let rows: Vec<tokio_postgres::Row> = self.driver.run(async {
                self.client.query_typed_raw(&format!("SELECT {}", list.join(", ")), typed).await?.try_collect().await
            })?;

            for (index, (_, kind)) in chunk.iter().enumerate() {
                values.push(match rows[0].try_get::<_, Option<&str>>(index)? {
                    None => Value::Null,
                    Some(text) if [Type::FLOAT4, Type::FLOAT8].contains(kind) => answer::float(text.trim_matches('"')),
                    Some(text) => answer::json(text),
                });
            }
        }
        Ok(values)
    }
}

fn numbered(statement: &Statement, typing: Typing) -> (String, Vec<Value>) {
    let mut values: Vec<Value> = Vec::new();
    let sql = statement.text(|value| {
        if typing == Typing::Shared
            && let Some(index) = values.iter().position(|known| known == value)
        {
            return format!("${}", index + 1);
        }
        values.push(value.clone());
        format!("${}", values.len())
    });
    (sql, values)
}

fn type_of(value: &Value, typing: Typing) -> Type {
    match (value, value.as_i64()) {
        _ if typing == Typing::ByPlace => Type::UNKNOWN,
        (_, Some(whole)) if i32::try_from(whole).is_ok() => Type::INT4,
        (_, Some(_)) => Type::INT8,
        (Value::Number(_), _) => Type::NUMERIC,
        (Value::Bool(_), _) => Type::BOOL,
        _ => Type::UNKNOWN,
    }
}

/// Returns the index of a parameter whose place takes any type, as in `:day IS NULL`.
fn untyped_parameter(refusal: &tokio_postgres::Error) -> Option<usize> {
    let refusal = refusal.as_db_error().filter(|error| *error.code() == SqlState::INDETERMINATE_DATATYPE)?;
    let digits = refusal.message().split_once('$')?.1.split(|c: char| !c.is_ascii_digit()).next()?;
    digits.parse::<usize>().ok()?.checked_sub(1)
}

fn sent(value: &Value, kind: &Type) -> Option<Wire> {
    let text = match (value, kind.kind()) {
        (Value::Null, _) => return None,
        (Value::Array(_), Kind::Array(_)) => array_text(value),
        _ => text_of(value),
    };
    Some(Wire(Format::Text, text.into_bytes()))
}

fn array_text(value: &Value) -> String {
    match value {
        Value::Null => "NULL".to_owned(),
        Value::Array(items) => format!("{{{}}}", items.iter().map(array_text).collect::<Vec<_>>().join(",")),
        _ => format!("\"{}\"", text_of(value).replace('\\', "\\\\").replace('"', "\\\"")),
    }
}
