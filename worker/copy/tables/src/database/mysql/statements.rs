//! Runs the statements of a job in MySQL or MariaDB.

use super::zone::{check_misread_time, offset_of};
use super::{Mysql, column, decode};
use crate::answer::{self, Answer};
use crate::database::{Interrupt, Login, SILENCE_MAX_SECONDS, Session, Statements, messages};
use crate::error::{Error, Result};
use crate::row::Type;
use jiff::tz::TimeZone;
use mysql_async::consts::ColumnType;
use mysql_async::prelude::{Protocol, Queryable};
use mysql_async::{QueryResult, Value as Sent};
use relais_formats::statement::{Statement, text_of};
use serde_json::Value;

impl Statements for Mysql {
    fn interrupter(&self, login: &Login) -> Interrupt {
        let login = login.clone();
        let kill = format!("KILL {}", self.connection.id());
        Box::new(move || login.connect()?.execute(&kill))
    }

    fn begin_script(&mut self, is_transaction: bool, may_write: bool) -> Result<()> {
        // Without autocommit, a new transaction begins after a statement that commits by itself.
        self.execute(&format!(
            "SET autocommit = {}, wait_timeout = {SILENCE_MAX_SECONDS}, sql_select_limit = 18446744073709551615",
            u8::from(!is_transaction)
        ))?;
        if is_transaction && !may_write {
            // Otherwise a function could write without a receipt.
            self.execute("START TRANSACTION READ ONLY")?;
        }
        Ok(())
    }

    fn run(&mut self, statement: &Statement, _: bool, answer: &mut Answer) -> Result<u64> {
        check_misread_time(self)?;
        let sql = statement.text(|_| "?".to_owned());
        let connection = &mut self.connection;
        let zone = self.zone.as_ref();
        let counts = self.driver.run(async {
            // Not every statement can be prepared. A query is, because the text protocol rounds a `FLOAT`.
            if statement.values.is_empty() && !statement.begins_with(&["select", "with"]) {
                return collect(connection.query_iter(sql.as_str()).await?, zone, answer).await;
            }

            let prepared = connection.prep(sql.as_str()).await?;
            if usize::from(prepared.num_params()) != statement.values.len() {
                return Err(Error::Fatal(
                    "a parameter has no value; use the form :name for every parameter".to_owned(),
                ));
            }
            let values: Vec<Sent> = statement.values.iter().map(sent).collect();
            collect(connection.exec_iter(prepared, values).await?, zone, answer).await
        });
        // MariaDB names the lines of the failed routines in notes. The request would first read all rows that are left.
        if counts.is_err() && !answer.is_too_large {
            self.tell_diagnostics(None);
        }
        let (affected, returned) = counts?;

        if statement.begins_with(&["insert", "replace", "update", "delete"]) {
            return Ok(affected.max(returned));
        }
        Ok(if statement.begins_with(&["with", "create", "load", "call"]) { affected } else { 0 })
    }

    fn tell_warnings(&mut self, next: Option<&Statement>) {
        // The request for the warnings is a statement, too, so it resets these counts.
        let reads_counts = next.is_some_and(|next| next.has(&["row_count", "found_rows"]));
        match self.connection.get_warnings() {
            0 => {}
            count if reads_counts => messages::tell("warnings", &format!("{count}; SHOW WARNINGS lists them")),
            _ => self.tell_diagnostics(None),
        }
    }

    fn end_script(&mut self) -> Result<()> {
        check_misread_time(self)?;
        self.execute("COMMIT")
    }
}

/// Returns the numbers of affected and of returned rows. A procedure can have several results, and fail after any of them.
async fn collect<P: Protocol>(
    mut results: QueryResult<'_, 'static, P>,
    zone: Option<&TimeZone>,
    answer: &mut Answer,
) -> Result<(u64, u64)> {
    let mut returned = 0;
    loop {
        answer.begin(results.columns_ref().iter().map(|column| column.name_str().into_owned()).collect());
        while let Some(row) = results.next().await? {
            let columns = row.columns_ref().iter().enumerate();
            let values = columns.map(|(index, column)| shown(row.as_ref(index).unwrap_or(&Sent::NULL), column, zone));
            answer.push(values.collect::<Result<_>>()?)?;
            returned += 1;
        }
        if results.is_empty() {
            let affected = results.affected_rows();
            results.drop_result().await?;
            return Ok((affected, returned));
        }
    }
}

fn sent(value: &Value) -> Sent {
    match value {
        Value::Null => Sent::NULL,
        Value::Bool(flag) => Sent::Int((*flag).into()),
        _ => {
            let number =
                value.as_i64().map(Sent::Int).or(value.as_u64().map(Sent::UInt)).or(value.as_f64().map(Sent::Double));
            number.unwrap_or_else(|| Sent::Bytes(text_of(value).into_bytes()))
        }
    }
}

fn shown(value: &Sent, of: &mysql_async::Column, zone: Option<&TimeZone>) -> Result<Value> {
    if let (Sent::Bytes(bits), ColumnType::MYSQL_TYPE_BIT) = (value, of.column_type()) {
        return Ok(bits.iter().fold(0_u64, |sum, byte| (sum << 8) | u64::from(*byte)).into());
    }

    let kind = column(of).kind;
    let Some(text) = answer::text_of(|row| decode(value, &kind, row))? else { return Ok(Value::Null) };
    Ok(match kind {
        Type::Float32 | Type::Float64 => answer::float(&text),
        Type::Timestamp { has_zone, .. } => {
            let local = text.trim_end_matches("+00").replace(' ', "T");
            let offset = if has_zone { offset_of(&local, zone) } else { None };
            (local + offset.as_deref().unwrap_or_default()).into()
        }
        _ if kind.is_number() => answer::decimal(&text),
        _ if of.column_type() == ColumnType::MYSQL_TYPE_JSON => answer::json(&text),
        _ => text.into(),
    })
}
