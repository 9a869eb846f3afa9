//! MySQL and MariaDB. Rows are read in the binary protocol, because the text protocol rounds a `FLOAT`.

mod statements;
mod update;
mod zone;

use super::network::{Driver, authorities};
use super::{Login, SILENCE_MAX_SECONDS, Session, Target, messages};
use crate::error::{Error, Result};
use crate::row::{Column, Guard, Row, Type};
use crate::time::MICROSECOND_DIGITS;
use jiff::tz::TimeZone;
use mysql_async::consts::{ColumnFlags, ColumnType};
use mysql_async::prelude::{FromRow, Queryable};
use mysql_async::{Conn, DriverError, OptsBuilder, SslOpts, Value};
use relais_formats::statement::Dialect;
use relais_formats::{DatabaseServer, Relation, Tls};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

const BINARY_CHARACTER_SET: u16 = 63;
const SUBQUERY_HAS_MANY_ROWS: u16 = 1_242;
const DEPRECATED_SYNTAX: u16 = 1_287;
/// The type of a new column of text.
const TEXT: &str = "longtext CHARACTER SET utf8mb4";
/// The collations of MariaDB and of MySQL that tell all texts apart. Even `utf8mb4_bin` ignores spaces at the end.
const EXACT_COLLATIONS: &str = "'utf8mb4_nopad_bin', 'utf8mb4_0900_bin'";

pub(super) struct Mysql {
    connection: Conn,
    driver: Driver,
    /// The zone in which the session began, if its rules are known. A copy may have left it for UTC.
    zone: Option<TimeZone>,
    is_in_utc: bool,
    /// The fixed offset, in seconds, to which a load has moved the session.
    load_offset: Option<i32>,
    /// A time whose offset the server has ignored, although it differs from the session's.
    misread_time: Option<String>,
}

impl Mysql {
    pub(super) fn connect(server: &DatabaseServer, login: &Login) -> Result<Self> {
        let tls = match server.tls {
            Tls::Verify => {
                let roots = authorities(server)?.iter().map(|certificate| certificate.to_vec().into()).collect();
                Some(SslOpts::default().with_disable_built_in_roots(true).with_root_certs(roots))
            }
            Tls::Unverified => Some(SslOpts::default().with_danger_accept_invalid_certs(true)),
            Tls::Off => None,
        };
        let options = OptsBuilder::default()
            .ip_or_hostname(&server.host)
            .tcp_port(server.port)
            .db_name(Some(&server.database))
            .user(Some(&server.user))
            .pass(login.password.as_ref())
            .prefer_socket(false)
            .tcp_keepalive(Some(login.timeout))
            .ssl_opts(tls)
            .init(vec!["SET NAMES utf8mb4", "SET default_storage_engine = InnoDB"]);
        let driver = Driver::new()?;
        let connection = driver.within(login.timeout, Conn::new(options))??;
        let mut session = Self {
            connection,
            driver,
            zone: server.time_zone.clone(),
            is_in_utc: false,
            load_offset: None,
            misread_time: None,
        };
        zone::enter(&mut session)?;
        Ok(session)
    }

    /// Tells the warnings of the last statement, if it has any.
    fn tell_any_warnings(&mut self, ignored_code: Option<u16>) {
        if self.connection.get_warnings() > 0 {
            self.tell_diagnostics(ignored_code);
        }
    }

    /// Tells the errors, warnings and notes of the last statement. A lost connection is left to the next statement.
    fn tell_diagnostics(&mut self, ignored_code: Option<u16>) {
        let count = usize::from(self.connection.get_warnings());
        // A message can quote bytes that are no UTF-8.
        let request = self.connection.query::<(String, u16, Vec<u8>), _>("SHOW WARNINGS");
        let Ok(found) = self.driver.run(request) else { return };

        for (level, code, message) in found.iter().filter(|(_, code, _)| Some(*code) != ignored_code) {
            let message = String::from_utf8_lossy(message);
            messages::tell(&format!("{level} (Code {code})"), &message);
            zone::note_misread_time(self, *code, &message);
        }
        if count > found.len() {
            messages::tell("warning", &format!("the server kept only {} of {count} warnings", found.len()));
        }
    }

    /// Runs a query about a table. Its parameters are the schema and the name.
    fn about<T: FromRow + Send + 'static>(&mut self, table: &[String], query: &str) -> Result<Vec<T>> {
        Ok(self.driver.run(self.connection.exec(query, (table.iter().rev().nth(1), table.last())))?)
    }

    /// Returns the name, the type and the other properties of each column, also of the invisible ones.
    fn definitions(&mut self, table: &[String]) -> Result<Vec<(String, String, String)>> {
        let query = "SELECT column_name, column_type, extra FROM information_schema.columns \
            WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ? ORDER BY ordinal_position";
        self.about(table, query)
    }
}

impl Session for Mysql {
    fn dialect(&self) -> Dialect {
        Dialect::Mysql
    }

    fn zone(&mut self) -> Result<Option<TimeZone>> {
        Ok(self.zone.clone())
    }

    fn with_instants_in_utc(&mut self, query: &str, columns: &[Column]) -> Result<Option<String>> {
        zone::with_instants_in_utc(self, query, columns)
    }

    fn execute(&mut self, sql: &str) -> Result<()> {
        Ok(self.driver.run(self.connection.query_drop(sql))?)
    }

    fn describe(&mut self, query: &str) -> Result<Vec<Column>> {
        Ok(self.driver.run(self.connection.prep(query))?.columns().iter().map(column).collect())
    }

    fn is_replica(&mut self) -> Result<bool> {
        self.has_rows("DUAL WHERE @@read_only")
    }

    fn begin_reading(&mut self, relation: &Relation) -> Result<()> {
        zone::prepare_export(self, relation)?;
        // The export reads nothing while it waits for a slow store.
        self.execute("SET net_write_timeout = 86400, sql_select_limit = 18446744073709551615")?;
        self.execute("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY")?;
        self.execute("START TRANSACTION WITH CONSISTENT SNAPSHOT")
    }

    fn read(&mut self, query: &str, columns: &[Column], each: &mut dyn FnMut(&Row) -> Result<()>) -> Result<()> {
        self.driver.run(async {
            let (mut answer, mut row) = (self.connection.exec_iter(query, ()).await?, Row::default());
            while let Some(values) = answer.next().await? {
                row.clear();
                for (index, (column, sent)) in columns.iter().zip(values.columns_ref()).enumerate() {
                    match values.as_ref(index).unwrap_or(&Value::NULL) {
                        Value::Bytes(bits) if sent.column_type() == ColumnType::MYSQL_TYPE_BIT => {
                            row.push_display(bits.iter().fold(0, |sum, byte| (sum << 8) | u64::from(*byte)));
                        }
                        value => decode(value, &column.kind, &mut row),
                    }
                }
                each(&row)?;
            }
            Ok::<_, Error>(())
        })?;
        self.tell_any_warnings(None);
        zone::check_misread_time(self)
    }

    fn all_of(&mut self, table: &[String]) -> Result<String> {
        let definitions = self.definitions(table)?;
        // With `*`, the server refuses a user who may not read each visible column.
        if !definitions.iter().any(|(_, _, extra)| extra.contains("INVISIBLE")) {
            return Ok("*".to_owned());
        }
        self.describe(&format!("SELECT * FROM {}", self.quote_table(table)))?;
        Ok(definitions.iter().map(|(name, ..)| self.quote(name)).collect::<Vec<_>>().join(", "))
    }

    fn describe_target(&mut self, table: &[String]) -> Result<Vec<Column>> {
        let query = "SELECT engine FROM information_schema.tables JOIN information_schema.engines USING (engine) \
            WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ? AND transactions <> 'YES'";
        if let Some(engine) = self.about::<String>(table, query)?.first() {
            return Err(Error::Fatal(format!(
                "the table's storage engine, {engine}, doesn't support transactions; change it \
                to InnoDB"
            )));
        }
        let (all, definitions) = (self.all_of(table)?, self.definitions(table)?);
        let mut columns = self.describe(&format!("SELECT {all} FROM {}", self.quote_table(table)))?;
        for (name, definition, extra) in definitions {
            let Some(column) = columns.iter_mut().find(|column| column.name == name) else { continue };
            // MySQL calls a default that is an expression `DEFAULT_GENERATED`.
            if extra.contains(" GENERATED") {
                column.kind = Type::LeftOut;
            } else if definition.starts_with("enum(") || definition.starts_with("set(") {
                column.kind = Type::Guarded(Guard::Choice(definition));
            }
        }
        Ok(columns)
    }

    fn primary_key(&mut self, table: &[String]) -> Result<Vec<String>> {
        let query = "SELECT column_name FROM information_schema.statistics \
            WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ? AND index_name = 'PRIMARY'";
        self.about(table, query)
    }

    fn columns_without_default(&mut self, table: &[String]) -> Result<Vec<String>> {
        // MariaDB shows a missing default as the word NULL, and quotes a default that is text.
        let query = "SELECT column_name FROM information_schema.columns \
            WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ? AND is_nullable = 'YES' \
            AND (column_default IS NULL OR (column_default = 'NULL' AND VERSION() LIKE '%MariaDB%'))";
        self.about(table, query)
    }

    fn cascades(&mut self, table: &[String]) -> Result<Vec<String>> {
        let query = "SELECT CONCAT(constraint_name, ' of ', table_name) FROM information_schema.referential_constraints \
            WHERE unique_constraint_schema = COALESCE(?, DATABASE()) AND referenced_table_name = ? \
            AND (constraint_schema <> unique_constraint_schema OR table_name <> referenced_table_name) \
            AND delete_rule IN ('CASCADE', 'SET NULL', 'SET DEFAULT')";
        self.about(table, query)
    }

    fn check_key(&mut self, table: &[String], key: &[String]) -> Result<()> {
        let query = "SELECT index_name, column_name FROM information_schema.statistics \
            WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ? AND non_unique = 0";
        let mut indexes: BTreeMap<String, BTreeSet<Option<String>>> = BTreeMap::new();
        for (index, column) in self.about::<(String, Option<String>)>(table, query)? {
            indexes.entry(index).or_default().insert(column);
        }
        let wanted: BTreeSet<_> = key.iter().cloned().map(Some).collect();
        if indexes.values().any(|columns| *columns == wanted) {
            return Ok(());
        }
        Err(Error::no_unique_index(key))
    }

    fn type_name(&self, kind: &Type) -> String {
        match *kind {
            Type::Decimal { precision: precision @ ..=65, scale: scale @ 0..=30 } if scale <= precision => {
                return format!("decimal({precision}, {scale})");
            }
            Type::Time { digits } => return format!("time({})", digits.min(MICROSECOND_DIGITS)),
            // A `timestamp` holds only the years 1970 to 2038.
            Type::Timestamp { digits, .. } => return format!("datetime({})", digits.min(MICROSECOND_DIGITS)),
            Type::Bool => "boolean",
            Type::Int32 => "int",
            Type::Int64 => "bigint",
            Type::Uint64 => "bigint unsigned",
            Type::Float32 => "float",
            Type::Float64 => "double",
            Type::Decimal { .. } | Type::Numeric => "decimal(65, 30)",
            Type::Date => "date",
            Type::Bytes => "longblob",
            _ => TEXT,
        }
        .to_owned()
    }

    fn key_type_name(&mut self, kind: &Type) -> Result<String> {
        if *kind == Type::Bytes {
            return Ok("varbinary(255)".to_owned());
        }
        let usual = self.type_name(kind);
        if usual != TEXT {
            return Ok(usual);
        }

        let query = format!(
            "SELECT collation_name FROM information_schema.collations \
             WHERE collation_name IN ({EXACT_COLLATIONS}) ORDER BY 1 DESC"
        );
        let exact: Option<String> = self.driver.run(self.connection.query_first(query))?;
        Ok(format!("varchar(255) CHARACTER SET utf8mb4 COLLATE {}", exact.as_deref().unwrap_or("utf8mb4_bin")))
    }

    fn begin_writing(&mut self) -> Result<()> {
        // `encode` depends on NO_BACKSLASH_ESCAPES.
        self.execute(&format!(
            "SET sql_mode = 'STRICT_ALL_TABLES,NO_BACKSLASH_ESCAPES,NO_AUTO_VALUE_ON_ZERO', \
             wait_timeout = {SILENCE_MAX_SECONDS}, innodb_lock_wait_timeout = {}",
            5 * SILENCE_MAX_SECONDS
        ))?;
        self.execute("START TRANSACTION")
    }

    fn insert(&mut self, target: &Target, rows: &[Row]) -> Result<()> {
        let rows = zone::prepare_load(self, target, rows)?;
        let (mut sql, columns) = (format!("INSERT INTO {} VALUES ", target.sql), &target.columns);
        for row in rows.iter() {
            for (index, (column, value)) in columns.iter().zip(row.values()).enumerate() {
                sql.push(if index == 0 { '(' } else { ',' });
                encode(value, &column.kind, &mut sql);
            }
            sql.push_str("),");
        }
        sql.pop();
        let Some(first) = target.key.first() else {
            self.execute(&sql)?;
            self.tell_any_warnings(None);
            return Ok(());
        };
        // The server updates the row that any unique index finds. If that has another key, a subquery with two rows fails.
        let is_same: Vec<String> = target.key.iter().map(|name| format!("{name} <=> VALUES({name})")).collect();
        let is_same = is_same.join(" AND ");
        sql +=
            &format!(" ON DUPLICATE KEY UPDATE {first} = IF({is_same}, {first}, (SELECT NULL UNION ALL SELECT NULL))");
        sql.extend(target.updated.iter().map(|name| format!(", {name} = VALUES({name})")));
        match self.driver.run(self.connection.query_drop(sql)) {
            Err(mysql_async::Error::Server(error)) if error.code == SUBQUERY_HAS_MANY_ROWS => Err(Error::BadRow(
                "this row violates a unique index, because a row with a different key already has the same value"
                    .to_owned(),
            )),
            Err(error) => Err(error.into()),
            Ok(()) => {
                // MySQL 8 warns of `VALUES()`, but MariaDB has no other way to name the new row.
                self.tell_any_warnings(Some(DEPRECATED_SYNTAX));
                Ok(())
            }
        }
    }

    fn update_known(&mut self, table: &str, target: &Target, rows: &[Row]) -> Result<BTreeSet<usize>> {
        let rows = zone::prepare_load(self, target, rows)?;
        update::known_rows(self, table, target, &rows)
    }

    fn quote(&self, name: &str) -> String {
        format!("`{}`", name.replace('`', "``"))
    }
}

fn column(column: &mysql_async::Column) -> Column {
    use ColumnType as C;
    let is_signed = !column.flags().contains(ColumnFlags::UNSIGNED_FLAG);
    let digits = u32::from(column.decimals()).min(6);
    let kind = match column.column_type() {
        C::MYSQL_TYPE_TINY | C::MYSQL_TYPE_SHORT | C::MYSQL_TYPE_INT24 | C::MYSQL_TYPE_YEAR => Type::Int32,
        C::MYSQL_TYPE_LONG if is_signed => Type::Int32,
        C::MYSQL_TYPE_LONG => Type::Int64,
        C::MYSQL_TYPE_LONGLONG if is_signed => Type::Int64,
        C::MYSQL_TYPE_LONGLONG | C::MYSQL_TYPE_BIT => Type::Uint64,
        C::MYSQL_TYPE_FLOAT => Type::Float32,
        C::MYSQL_TYPE_DOUBLE => Type::Float64,
        C::MYSQL_TYPE_DECIMAL | C::MYSQL_TYPE_NEWDECIMAL => {
            // The length counts the point and the sign.
            let scale = i32::from(column.decimals());
            let precision = column.column_length() as i32 - i32::from(scale > 0) - i32::from(is_signed);
            Type::Decimal { precision, scale }
        }
        C::MYSQL_TYPE_DATE => Type::Date,
        C::MYSQL_TYPE_TIME => Type::Time { digits },
        C::MYSQL_TYPE_DATETIME => Type::Timestamp { digits, has_zone: false },
        C::MYSQL_TYPE_TIMESTAMP => Type::Timestamp { digits, has_zone: true },
        C::MYSQL_TYPE_JSON | C::MYSQL_TYPE_NULL => Type::Text,
        _ if column.character_set() == BINARY_CHARACTER_SET => Type::Bytes,
        _ => Type::Text,
    };
    Column { name: column.name_str().into_owned(), kind }
}

/// Prints hours, minutes, seconds and microseconds.
struct Clock(u32, u8, u8, u32);

impl fmt::Display for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:02}:{:02}:{:02}", self.0, self.1, self.2)?;
        if self.3 == 0 { Ok(()) } else { write!(f, ".{:06}", self.3) }
    }
}

fn decode(value: &Value, kind: &Type, row: &mut Row) {
    match *value {
        Value::NULL => row.push_null(),
        Value::Bytes(ref bytes) if *kind == Type::Bytes => row.push_bytes(bytes),
        Value::Bytes(ref bytes) => row.push_utf8(bytes),
        Value::Int(number) => row.push_display(number),
        Value::UInt(number) => row.push_display(number),
        Value::Float(number) => row.push_float(number),
        Value::Double(number) => row.push_float(number),
        Value::Date(year, month, day, ..) if *kind == Type::Date => {
            row.push_display(format_args!("{year:04}-{month:02}-{day:02}"));
        }
        Value::Date(year, month, day, hour, minute, second, micros) => {
            let clock = Clock(hour.into(), minute, second, micros);
            let zone = if matches!(kind, Type::Timestamp { has_zone: true, .. }) { "+00" } else { "" };
            row.push_display(format_args!("{year:04}-{month:02}-{day:02} {clock}{zone}"));
        }
        Value::Time(is_negative, days, hours, minutes, seconds, micros) => {
            let clock = Clock(days * 24 + u32::from(hours), minutes, seconds, micros);
            row.push_display(format_args!("{}{clock}", if is_negative { "-" } else { "" }));
        }
    }
}

fn encode(value: Option<&str>, kind: &Type, sql: &mut String) {
    let Some(mut text) = value else { return sql.push_str("NULL") };
    // In quotes, a BIT would get the codes of the digits.
    if kind.is_integer() && text.parse::<u64>().is_ok() {
        return sql.push_str(text);
    }
    if *kind == Type::Bytes {
        sql.push('X');
        text = text.trim_start_matches("\\x");
    }
    // Two pieces meet in two quotes, which stand for one.
    sql.extend(text.split('\'').flat_map(|piece| ["'", piece, "'"]));
}

impl From<mysql_async::Error> for Error {
    fn from(error: mysql_async::Error) -> Self {
        match error {
            // These have no SQLSTATE of their own: no default, a wrong value, no partition, and a failed check.
            mysql_async::Error::Server(error) if matches!(error.code, 1_364 | 1_366 | 1_526 | 3_819) => {
                Self::of_state("22000", &error.message)
            }
            mysql_async::Error::Server(error) => Self::of_state(&error.state, &error.message),
            mysql_async::Error::Driver(DriverError::NoClientSslFlagFromServer) => Self::no_tls(),
            error if error.to_string().to_lowercase().contains("packet too large") => {
                Self::Fatal("a row is too large for the server; raise its `max_allowed_packet`".to_owned())
            }
            error => Self::of_network(error.to_string().trim_start_matches("Input/output error: ")),
        }
    }
}
