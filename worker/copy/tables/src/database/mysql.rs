//! MySQL and MariaDB. Rows are read in the binary protocol, because the text protocol rounds a `FLOAT`.

use super::network::{Driver, authorities};
use super::{Login, SILENCE_MAX_SECONDS, Session};
use crate::error::{Error, Result};
use crate::row::{Column, Row, Type};
use mysql_async::consts::{ColumnFlags, ColumnType};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, DriverError, OptsBuilder, SslOpts, Value};
use relais_copy_spec::{DatabaseServer, Tls};
use std::fmt;

const BINARY_CHARACTER_SET: u16 = 63;

pub(super) struct Mysql {
    connection: Conn,
    driver: Driver,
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
            .init(vec!["SET NAMES utf8mb4", "SET time_zone = '+00:00', default_storage_engine = InnoDB"]);
        let driver = Driver::new()?;
        Ok(Self { connection: driver.within(login.timeout, Conn::new(options))??, driver })
    }
}

impl Session for Mysql {
    fn execute(&mut self, sql: &str) -> Result<()> {
        Ok(self.driver.run(self.connection.query_drop(sql))?)
    }

    fn describe(&mut self, query: &str) -> Result<Vec<Column>> {
        Ok(self.driver.run(self.connection.prep(query))?.columns().iter().map(column).collect())
    }

    fn begin_reading(&mut self) -> Result<()> {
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
            Ok(())
        })
    }

    fn describe_target(&mut self, table: &[String]) -> Result<Vec<Column>> {
        let query = "SELECT engine FROM information_schema.tables JOIN information_schema.engines USING (engine) \
            WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ? AND transactions <> 'YES'";
        let names = (table.iter().rev().nth(1), table.last());
        if let Some(engine) = self.driver.run(self.connection.exec_first::<String, _, _>(query, names))? {
            return Err(Error::Fatal(format!("the table's engine {engine} has no transactions; change it to InnoDB")));
        }
        self.describe(&format!("SELECT * FROM {}", self.quote_table(table)))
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

    fn insert(&mut self, target: &str, columns: &[Column], rows: &[Row]) -> Result<()> {
        let mut sql = format!("INSERT INTO {target} VALUES ");
        for row in rows {
            for (index, (column, value)) in columns.iter().zip(row.values()).enumerate() {
                sql.push(if index == 0 { '(' } else { ',' });
                encode(value, &column.kind, &mut sql);
            }
            sql.push_str("),");
        }
        sql.pop();
        self.execute(&sql)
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
