//! Runs the batches of a job in SQL Server.

use super::dates::{self, DateText};
use super::{Mssql, decode};
use crate::answer::{self, Answer};
use crate::database::messages::tell;
use crate::database::{Interrupt, Login, Session, Statements};
use crate::error::{Error, Result};
use relais_formats::statement::{Dialect, Statement, is_sent_as_text, text_of};
use serde_json::Value;
use std::ops::RangeBounds;
use tiberius::{ColumnData, ColumnType, QueryItem, ToSql};

/// The job begins its transaction so many times. Then a stray `COMMIT` in a procedure commits nothing, and a transaction
/// that begins after a `ROLLBACK` has another depth.
const DEPTH: usize = 3;
/// A request can have 2,100 parameters, and the driver uses two. Further values of a long list become literals.
const PARAMETERS_MAX: usize = 2_098;
const MAY_HAVE_COMMITTED: &str =
    "If a COMMIT ran in a loop or after a ROLLBACK, earlier changes may have been committed";

impl Statements for Mssql {
    fn interrupter(&self, _: &Login) -> Interrupt {
        self.client.interrupter()
    }

    fn begin_script(&mut self, is_transaction: bool, _: bool) -> Result<()> {
        self.is_in_script_transaction = is_transaction;
        if !is_transaction {
            // Otherwise a batch goes on after a failed INSERT, and may delete the rows that it should have copied.
            return self.execute("SET XACT_ABORT ON");
        }
        // With implicit transactions, the statements after a ROLLBACK are not committed one by one.
        self.execute(&format!("{}SET IMPLICIT_TRANSACTIONS ON", "BEGIN TRANSACTION; ".repeat(DEPTH)))
    }

    fn run(&mut self, statement: &Statement, _: bool, answer: &mut Answer) -> Result<u64> {
        let (sql, parameters) = with_parameters(statement, self.needs_typed_dates(statement)?);
        let params: Vec<&dyn ToSql> = parameters.iter().map(|parameter| parameter as &dyn ToSql).collect();

        self.client.first_line = Some(statement.line_of_text);
        self.client.changed_rows.begin();
        let mut may_be_altered = false;
        let mut ended = self.client.query_aloud(&sql, &params, |item| {
            may_be_altered |= item.as_row().is_some_and(decode::may_be_altered);
            collect(item, answer)
        });
        let changed = self.client.changed_rows.end();
        self.client.first_line = None;
        if may_be_altered {
            tell("WARNING", decode::ALTERED_TEXT);
        }

        // The batch may have committed without a receipt, so a person must decide on a retry.
        if self.is_in_script_transaction && statement.may_commit_for_good() {
            ended = ended.map_err(|error| Error::Fatal(format!("{error}. {MAY_HAVE_COMMITTED}")));
        }
        ended?;
        // A script may begin its own transaction in one batch, and commit it in a later one.
        self.check_transaction(DEPTH..)?;
        Ok(changed)
    }

    fn end_script(&mut self) -> Result<()> {
        self.check_transaction(DEPTH..=DEPTH)?;
        self.is_in_script_transaction = false;
        self.execute("SET IMPLICIT_TRANSACTIONS OFF; WHILE @@TRANCOUNT > 0 COMMIT")
    }
}

impl Mssql {
    /// Asks for each batch, because an earlier one may have changed the language. The batch itself may do so, too.
    fn needs_typed_dates(&mut self, statement: &Statement) -> Result<bool> {
        let has_dates = statement.values.iter().filter_map(Value::as_str).any(|text| DateText::parse(text).is_some());
        Ok(has_dates && (statement.has(&["set dateformat", "set language"]) || dates::may_swap(&mut self.client)?))
    }

    fn check_transaction(&mut self, depths: impl RangeBounds<usize>) -> Result<()> {
        if !self.is_in_script_transaction || depths.contains(&self.client.number::<usize>("SELECT @@TRANCOUNT")?) {
            return Ok(());
        }
        Err(Error::Fatal(format!(
            "the SQL ran a ROLLBACK, or its BEGIN TRANSACTION and COMMIT statements don't pair up, so the job didn't \
             commit; add THROW at the end of each CATCH block to see the original error, or set \
             `transaction: false`. {MAY_HAVE_COMMITTED}"
        )))
    }
}

/// A text value of a batch, and the date that is sent in its place, if any.
struct Parameter {
    text: String,
    date: Option<DateText>,
}

impl ToSql for Parameter {
    fn to_sql(&self) -> ColumnData<'_> {
        match self.date {
            Some(date) => date.typed(),
            None => self.text.to_sql(),
        }
    }
}

/// Returns the SQL and its parameters. Equal texts share one, so that an expression matches its twin in `GROUP BY`.
fn with_parameters(statement: &Statement, types_dates: bool) -> (String, Vec<Parameter>) {
    let mut parameters: Vec<Parameter> = Vec::new();
    let sql = statement.text(|value| {
        if !is_sent_as_text(value) {
            return Dialect::Mssql.literal(value);
        }

        let text = text_of(value);
        if let Some(index) = parameters.iter().position(|known| known.text == text) {
            return format!(" @P{} ", index + 1);
        }
        let date = DateText::parse(&text).filter(|_| types_dates);
        if parameters.len() < PARAMETERS_MAX {
            parameters.push(Parameter { text, date });
            return format!(" @P{} ", parameters.len());
        }
        let literal = Dialect::Mssql.literal(value);
        match date {
            Some(date) => format!(" CAST({literal} AS {}) ", date.type_name()),
            None => literal,
        }
    });
    (sql, parameters)
}

fn collect(item: QueryItem, answer: &mut Answer) -> Result<()> {
    match item {
        QueryItem::Metadata(result) => {
            let names =
                result.columns().iter().zip(1..).map(|(column, position)| decode::column_name(column.name(), position));
            answer.begin(names.collect::<Result<_>>()?);
            Ok(())
        }
        QueryItem::Row(row) => {
            let values = row.cells().map(|(column, data)| shown(data, column.column_type()));
            answer.push(values.collect::<Result<_>>()?)
        }
    }
}

fn shown(data: &ColumnData<'_>, sent_as: ColumnType) -> Result<Value> {
    use ColumnData as D;
    let Some(text) = answer::text_of(|row| decode::value(data, sent_as, row))? else { return Ok(Value::Null) };
    Ok(match data {
        D::Bit(flag) => (*flag).into(),
        D::F32(_) | D::F64(_) if !matches!(sent_as, ColumnType::Money | ColumnType::Money4) => answer::float(&text),
        D::U8(_) | D::I16(_) | D::I32(_) | D::I64(_) | D::F64(_) | D::Numeric(_) => answer::decimal(&text),
        D::SmallDateTime(_) | D::DateTime(_) | D::DateTime2(_) | D::DateTimeOffset(_) => text.replace(' ', "T").into(),
        _ => text.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_formats::statement::parse;
    use serde_json::json;

    #[test]
    fn a_long_list_stays_within_the_parameter_limit() {
        let mut codes: Vec<String> = (0..PARAMETERS_MAX).map(|number| format!("c{number}")).collect();
        codes.extend(["it's", "2026-03-04", "c0"].map(String::from));
        let params = json!({"codes": codes});
        let batches = parse("select 1 where x in (:codes)", Dialect::Mssql, params.as_object().unwrap()).unwrap();

        let (sql, parameters) = with_parameters(&batches[0], true);
        assert_eq!(parameters.len(), PARAMETERS_MAX);
        assert!(sql.replace(' ', "").ends_with("@P2098,N'it''s',CAST(N'2026-03-04'ASdate),@P1)"));
    }
}
