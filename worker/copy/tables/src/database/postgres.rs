//! PostgreSQL. Rows travel in the text format of `COPY`.
//!
//! Behind a connection pool, each transaction may get another connection to the server. So no prepared statement may outlive
//! one. The driver keeps some to look up the types of a query, which is why a load reads its types from the catalog.

mod reports;
mod snapshot;
mod statements;
mod upsert;

use super::network::Driver;
use super::{Heirs, Login, OpenTransactions, SILENCE_MAX_SECONDS, Session, Target, tls};
use crate::error::{Error, Result};
use crate::row::{Column, Guard, Row, Type};
use crate::time::MICROSECOND_DIGITS;
use crate::time::in_utc;
use bytes::Bytes;
use futures::{SinkExt, TryStreamExt};
use jiff::tz::TimeZone;
use relais_formats::statement::Dialect;
use relais_formats::statement::names::{POSTGRES_BYTES_MAX, too_long_for_postgres};
use relais_formats::{DatabaseServer, Relation, Tls};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio_postgres::config::SslMode;
use tokio_postgres::types::Kind;
use tokio_postgres::{AsyncMessage, Client, Config, SimpleQueryMessage};
use tokio_postgres_rustls::MakeRustlsConnect;

/// These hold only for a transaction, so they don't reach the other clients of a connection pool.
const SETTINGS: &str = "SET LOCAL DateStyle = 'ISO'; SET LOCAL IntervalStyle = 'postgres'; \
    SET LOCAL extra_float_digits = 3; SET LOCAL bytea_output = 'hex'; SET LOCAL tcp_keepalives_idle = 60; \
    SET LOCAL tcp_keepalives_interval = 10";
const UTC: &str = "+00";
/// The bit in `pg_trigger.tgtype` of a trigger that an insert fires.
const ON_INSERT: u8 = 4;

pub(super) struct Postgres {
    client: Client,
    driver: Driver,
    zone: Option<TimeZone>,
    /// By quoted name.
    upsert_tables: BTreeMap<String, Arc<upsert::Table>>,
}

impl Postgres {
    pub(super) fn connect(server: &DatabaseServer, login: &Login) -> Result<Self> {
        let mut config = Config::new();
        config.host(&server.host).port(server.port).dbname(&server.database).user(&server.user);
        config.application_name("relais").password(login.password.as_deref().unwrap_or_default());
        config.keepalives_idle(login.timeout).keepalives_interval(Duration::from_secs(10));
        config.ssl_mode(if server.tls == Tls::Off { SslMode::Disable } else { SslMode::Require });
        let (driver, tls) = (Driver::new()?, MakeRustlsConnect::new(tls::config(server)?));
        let (client, mut connection) = driver.within(login.timeout, config.connect(tls))??;
        driver.run(async {
            tokio::spawn(async move {
                while let Some(Ok(message)) = poll_fn(|context| connection.poll_message(context)).await {
                    if let AsyncMessage::Notice(notice) = message {
                        reports::tell_notice(&notice);
                    }
                }
            });
        });
        Ok(Self { client, driver, zone: server.time_zone.clone(), upsert_tables: BTreeMap::new() })
    }

    fn settings(&self) -> String {
        match self.zone.as_ref().and_then(TimeZone::iana_name) {
            Some(zone) => format!("SET LOCAL TimeZone = '{zone}'; {SETTINGS}"),
            None => SETTINGS.to_owned(),
        }
    }

    /// Gives the instants in rows the offset of UTC, if the server would read them in another zone.
    fn with_offsets<'a>(&self, target: &Target, rows: &'a [Row]) -> Cow<'a, [Row]> {
        if self.zone == Some(TimeZone::UTC) || !target.columns.iter().any(|column| column.kind.is_instant()) {
            return Cow::Borrowed(rows);
        }

        let with_offset = |row: &Row| {
            let mut changed = Row::default();
            for (column, value) in target.columns.iter().zip(row.values()) {
                match value {
                    // A load passes `infinity` and the years BC on as they are.
                    Some(text) if column.kind.is_instant() && !text.ends_with(char::is_alphabetic) => {
                        changed.push_display(format_args!("{text}{UTC}"));
                    }
                    Some(text) => changed.push(text),
                    None => changed.push_null(),
                }
            }
            changed
        };
        Cow::Owned(rows.iter().map(with_offset).collect())
    }

    /// Returns the expression for a table's row in the catalog.
    fn class(&self, table: &[String]) -> String {
        format!("{}::regclass", literal(&self.quote_table(table)))
    }

    fn texts(&mut self, query: &str) -> Result<Vec<String>> {
        Ok(self.values(query)?.into_iter().flatten().collect())
    }
}

/// This form does not depend on the setting `standard_conforming_strings`.
fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

impl Session for Postgres {
    fn dialect(&self) -> Dialect {
        Dialect::Postgres
    }

    fn zone(&mut self) -> Result<Option<TimeZone>> {
        if self.zone.is_some() {
            return Ok(self.zone.clone());
        }
        let name = self.texts("SELECT current_setting('TimeZone')")?.pop().unwrap_or_default();
        Ok(TimeZone::get(&name).or_else(|_| TimeZone::posix(&name)).ok())
    }

    fn utc_suffix(&self) -> &'static str {
        UTC
    }

    fn execute(&mut self, sql: &str) -> Result<()> {
        Ok(self.driver.run(self.client.batch_execute(sql))?)
    }

    fn describe(&mut self, query: &str) -> Result<Vec<Column>> {
        let prepared =
            self.driver.run(self.client.prepare(query)).map_err(|error| reports::told_in(error, query, 1))?;
        Ok(prepared.columns().iter().map(column).collect())
    }

    fn values(&mut self, query: &str) -> Result<Vec<Option<String>>> {
        let mut values = Vec::new();
        for message in self.driver.run(self.client.simple_query(query))? {
            if let SimpleQueryMessage::Row(row) = message {
                values.extend((0..row.len()).map(|index| row.get(index).map(str::to_owned)));
            }
        }
        Ok(values)
    }

    fn native_types(&mut self, query: &str) -> Result<BTreeMap<String, String>> {
        let prepared = self.driver.run(self.client.prepare(query))?;
        let native = |column: &tokio_postgres::Column| Some((column.name().to_owned(), native_type(column.type_())?));
        Ok(prepared.columns().iter().filter_map(native).collect())
    }

    fn is_standby(&mut self) -> Result<bool> {
        Ok(self.texts("SELECT pg_is_in_recovery()")? == ["t"])
    }

    fn open_transactions(&mut self) -> Result<Option<OpenTransactions>> {
        snapshot::open_transactions(self).map(Some)
    }

    fn begin_reading(&mut self, relation: &Relation) -> Result<()> {
        snapshot::begin(self, relation)
    }

    fn share_snapshot(&mut self) -> Result<Option<String>> {
        let id = self.values("SELECT pg_export_snapshot()")?.pop().flatten();
        Ok(id.map(|id| format!("SET TRANSACTION SNAPSHOT '{id}'")))
    }

    fn read(&mut self, query: &str, columns: &[Column], each: &mut dyn FnMut(&Row) -> Result<()>) -> Result<()> {
        self.driver.run(async {
            let mut lines = pin!(self.client.copy_out(&format!("COPY ({query}\n) TO STDOUT")).await?);
            let mut row = Row::default();
            // The protocol promises one message for each row.
            while let Some(line) = lines.try_next().await.map_err(reports::told)? {
                decode(&line, columns, &mut row).ok_or_else(|| {
                    Error::Failed("the server sent a row that does not match its columns; retry the job".to_owned())
                })?;
                each(&row)?;
            }
            Ok(())
        })
    }

    fn check_table_name(&mut self, table: &[String]) -> Result<()> {
        // The server has the last word, because the limit applies in its own encoding, and some builds raise it.
        for name in table.iter().filter(|name| name.len() > POSTGRES_BYTES_MAX) {
            if self.texts(&format!("SELECT {}::name::text", literal(name)))? != [name.as_str()] {
                return Err(Error::Fatal(too_long_for_postgres(name)));
            }
        }
        Ok(())
    }

    fn all_of(&mut self, table: &[String]) -> Result<String> {
        self.check_table_name(table)?;
        if self.texts(&format!("SELECT row_security_active({})::text", self.class(table)))? == ["true"] {
            return Err(Error::Fatal(
                "row-level security may hide rows in this table; connect as a user with BYPASSRLS, or export the visible \
                 rows with a `query`"
                    .to_owned(),
            ));
        }
        Ok("*".to_owned())
    }

    fn describe_target(&mut self, table: &[String]) -> Result<Vec<Column>> {
        self.check_table_name(table)?;
        // A domain stands for its base type. Versions before 12 have no `attgenerated`.
        let found = self.texts(&format!(
            "WITH RECURSIVE columns(place, name, id, modifier, is_generated) AS ( \
                 SELECT attnum, attname, atttypid, atttypmod, (to_json(pg_attribute) ->> 'attgenerated' <> '') IS TRUE \
                 FROM pg_attribute WHERE attrelid = {} AND attnum > 0 AND NOT attisdropped \
                 UNION ALL SELECT place, name, typbasetype, typtypmod, is_generated \
                 FROM columns JOIN pg_type ON pg_type.oid = id AND typtype = 'd') \
             SELECT name, CASE WHEN own.typtype = 'e' THEN 'text' ELSE coalesce(item.typname || '[]', own.typname::text) END, \
                 modifier, is_generated \
             FROM columns JOIN pg_type AS own ON own.oid = id AND own.typtype <> 'd' \
             LEFT JOIN pg_type AS item ON item.oid = own.typelem AND own.typcategory = 'A' ORDER BY place",
            self.class(table)
        ))?;
        let target = |[name, type_name, modifier, is_generated]: &[String; 4]| Column {
            name: name.clone(),
            kind: match type_name.as_str() {
                _ if is_generated == "t" => Type::LeftOut,
                "json" | "jsonb" => Type::Guarded(Guard::Json),
                other => kind(other, modifier.parse().unwrap_or(-1)),
            },
        };
        Ok(found.as_chunks().0.iter().map(target).collect())
    }

    fn primary_key(&mut self, table: &[String]) -> Result<Vec<String>> {
        self.texts(&format!(
            "SELECT attname FROM pg_constraint JOIN pg_attribute ON attrelid = conrelid AND attnum = ANY (conkey) \
             WHERE conrelid = {} AND contype = 'p'",
            self.class(table)
        ))
    }

    fn columns_without_default(&mut self, table: &[String]) -> Result<Vec<String>> {
        // A domain can have a default, and a view passes on the defaults of its table.
        self.texts(&format!(
            "SELECT attname FROM pg_attribute JOIN pg_class ON pg_class.oid = attrelid JOIN pg_type ON pg_type.oid = atttypid \
             WHERE attrelid = {} AND relkind IN ('r', 'p') AND NOT atthasdef AND NOT attnotnull AND typdefault IS NULL",
            self.class(table)
        ))
    }

    fn cascades(&mut self, table: &[String]) -> Result<Vec<String>> {
        self.texts(&format!(
            "WITH RECURSIVE parts(id) AS (SELECT {}::oid UNION SELECT inhrelid FROM pg_inherits, parts, pg_class \
                 WHERE inhparent = id AND pg_class.oid = id AND relkind = 'p') \
             SELECT conname || ' of ' || conrelid::regclass FROM pg_constraint \
             WHERE confdeltype IN ('c', 'n', 'd') AND confrelid IN (TABLE parts) AND conrelid NOT IN (TABLE parts)",
            self.class(table)
        ))
    }

    fn heirs(&mut self, table: &[String]) -> Result<Heirs> {
        let class = self.class(table);
        let heirs = self.texts(&format!(
            "SELECT inhrelid FROM pg_inherits JOIN pg_class ON pg_class.oid = inhparent \
             WHERE inhparent = {class} AND relkind <> 'p' LIMIT 1"
        ))?;
        if heirs.is_empty() {
            return Ok(Heirs::None);
        }

        let mut triggers = self.texts(&format!(
            "SELECT tgname FROM pg_trigger \
             WHERE tgrelid = {class} AND NOT tgisinternal AND tgenabled <> 'D' AND tgtype & {ON_INSERT} <> 0"
        ))?;
        Ok(triggers.pop().map_or(Heirs::Separate, Heirs::BehindTrigger))
    }

    fn appends_faster(&mut self, table: &[String]) -> Result<bool> {
        // `COPY` supports neither views nor row-level security.
        let class = self.class(table);
        self.has_rows(&format!(
            "pg_class WHERE oid = {class} AND relkind IN ('r', 'p') AND NOT row_security_active(oid)"
        ))
    }

    fn update_known(&mut self, table: &str, target: &Target, rows: &[Row]) -> Result<BTreeSet<usize>> {
        let rows = self.with_offsets(target, rows);
        upsert::update_known(self, table, target, &rows)
    }

    fn advance_sequences(&mut self, table: &[String], columns: &BTreeSet<String>) -> Result<()> {
        let (quoted, class) = (self.quote_table(table), self.class(table));
        let found = self.texts(&format!(
            "SELECT attname, seqrelid::regclass::text FROM pg_attribute JOIN pg_sequence ON seqincrement > 0 \
             AND seqrelid = CASE WHEN attrelid = {class} AND attnum > 0 AND NOT attisdropped \
             THEN pg_get_serial_sequence({}, attname)::regclass END WHERE attrelid = {class}",
            literal(&quoted)
        ))?;
        for [name, sequence] in found.as_chunks().0.iter().filter(|[name, _]| columns.contains(name)) {
            let highest = format!("max({})", self.quote(name));
            self.execute(&format!(
                "SELECT setval({}, {highest}) FROM {quoted} HAVING {highest} >= (SELECT last_value FROM {sequence})",
                literal(sequence)
            ))?;
        }
        Ok(())
    }

    fn type_name(&self, kind: &Type) -> String {
        match *kind {
            Type::Decimal { precision, scale } if (0..=precision).contains(&scale) => {
                return format!("numeric({precision}, {scale})");
            }
            Type::Time { digits } => return format!("time({})", digits.min(MICROSECOND_DIGITS)),
            Type::Timestamp { digits, has_zone: false } => {
                return format!("timestamp({})", digits.min(MICROSECOND_DIGITS));
            }
            Type::Timestamp { digits, has_zone: true } => {
                return format!("timestamptz({})", digits.min(MICROSECOND_DIGITS));
            }
            Type::Native(ref name) => name,
            Type::Bool => "boolean",
            Type::Int32 => "integer",
            Type::Int64 => "bigint",
            Type::Uint64 => "numeric(20)",
            Type::Float32 => "real",
            Type::Float64 => "double precision",
            Type::Decimal { .. } | Type::Numeric => "numeric",
            Type::Date => "date",
            Type::Bytes => "bytea",
            _ => "text",
        }
        .to_owned()
    }

    fn begin_writing(&mut self) -> Result<()> {
        let settings = self.settings();
        self.execute(&format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; {settings}; \
             SET LOCAL idle_in_transaction_session_timeout = '{SILENCE_MAX_SECONDS}s'"
        ))
    }

    fn insert(&mut self, target: &Target, rows: &[Row]) -> Result<()> {
        let rows = self.with_offsets(target, rows);
        if !target.key.is_empty() {
            return upsert::insert_or_update(self, target, &rows);
        }
        let mut data = Vec::new();
        rows.iter().for_each(|row| encode(row, &mut data));
        self.driver.run(async {
            let mut sink = pin!(self.client.copy_in(&format!("COPY {} FROM STDIN", target.sql)).await?);
            sink.send(Bytes::from(data)).await?;
            sink.finish().await?;
            Ok(())
        })
    }
}

fn column(column: &tokio_postgres::Column) -> Column {
    let kind = match column.type_().kind() {
        Kind::Enum(_) => Type::Text,
        Kind::Array(item) => Type::Other(format!("{}[]", item.name())),
        _ => kind(column.type_().name(), column.type_modifier()),
    };
    Column { name: column.name().to_owned(), kind }
}

/// Every server has the built-in types. `bit` and `char` would be cut short without their length.
fn native_type(kind: &tokio_postgres::types::Type) -> Option<String> {
    let is_built_in = tokio_postgres::types::Type::from_oid(kind.oid()).is_some();
    match kind.kind() {
        _ if !is_built_in => None,
        Kind::Array(item) => (!["bit", "char"].contains(&item.name())).then(|| format!("{}[]", item.name())),
        _ => {
            ["json", "jsonb", "uuid", "inet", "cidr", "interval"].contains(&kind.name()).then(|| kind.name().to_owned())
        }
    }
}

fn kind(name: &str, modifier: i32) -> Type {
    let digits = u32::try_from(modifier).unwrap_or(6);
    match name {
        "bool" => Type::Bool,
        "int2" | "int4" => Type::Int32,
        "int8" | "oid" => Type::Int64,
        "float4" => Type::Float32,
        "float8" => Type::Float64,
        "numeric" if modifier < 4 => Type::Numeric,
        // The scale is in the low 11 bits, with a sign.
        "numeric" => Type::Decimal { precision: (modifier - 4) >> 16, scale: ((modifier - 4) << 21) >> 21 },
        "date" => Type::Date,
        "time" => Type::Time { digits },
        "timestamp" => Type::Timestamp { digits, has_zone: false },
        "timestamptz" => Type::Timestamp { digits, has_zone: true },
        "bytea" => Type::Bytes,
        "text" | "varchar" | "bpchar" | "char" | "name" | "citext" | "uuid" | "json" | "jsonb" | "xml" => Type::Text,
        _ => Type::Other(name.to_owned()),
    }
}

fn decode(line: &[u8], columns: &[Column], row: &mut Row) -> Option<()> {
    row.clear();
    let mut rest = str::from_utf8(line).ok()?;
    let has_escapes = line.contains(&b'\\');
    for column in columns {
        let end = rest.bytes().position(|byte| matches!(byte, b'\t' | b'\n'))?;
        match &rest[..end] {
            "\\N" => row.push_null(),
            field if matches!(column.kind, Type::Bool) => row.push(if field == "t" { "true" } else { "false" }),
            field if column.kind.is_instant() && !field.ends_with(UTC) => {
                row.push(in_utc(field).as_deref().unwrap_or(field))
            }
            field if has_escapes => row.push_with(|text| unescape(field, text)),
            field => row.push(field),
        }
        rest = &rest[end + 1..];
    }
    rest.is_empty().then_some(())
}

fn unescape(mut field: &str, text: &mut String) {
    while let Some((plain, rest)) = field.split_once('\\') {
        let mut rest = rest.chars();
        text.push_str(plain);
        text.extend(rest.next().map(|letter| match letter {
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            other => other,
        }));
        field = rest.as_str();
    }
    text.push_str(field);
}

fn encode(row: &Row, data: &mut Vec<u8>) {
    for value in row.values() {
        let mut rest = value.unwrap_or_default().as_bytes();
        while let Some(at) = rest.iter().position(|byte| matches!(byte, b'\\' | b'\n' | b'\r' | b'\t')) {
            data.extend_from_slice(&rest[..at]);
            data.extend_from_slice(match rest[at] {
                b'\n' => b"\\n",
                b'\r' => b"\\r",
                b'\t' => b"\\t",
                _ => b"\\\\",
            });
            rest = &rest[at + 1..];
        }
        data.extend_from_slice(rest);
        data.extend_from_slice(if value.is_some() { b"\t" } else { b"\\N\t" });
    }
    data.pop();
    data.push(b'\n');
}

impl From<tokio_postgres::Error> for Error {
    fn from(error: tokio_postgres::Error) -> Self {
        if let Some(error) = error.as_db_error() {
            return Self::of_state(error.code().code(), &reports::summary(error));
        }
        match std::error::Error::source(&error).map(ToString::to_string) {
            Some(cause) if cause.contains("does not support TLS") => Self::no_tls(),
            cause => Self::of_network(&cause.unwrap_or_else(|| error.to_string())),
        }
    }
}
