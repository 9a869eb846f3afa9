//! Logs in, and sends requests through the driver. The stream blocks, so the driver needs no runtime.

use super::counts::ChangedRows;
use super::stream::{self, Stream};
use super::{decode, errors, messages};
use crate::database::{Interrupt, Login};
use crate::error::{Error, Result};
use crate::row::Row;
use futures::TryStreamExt;
use futures::executor::block_on;
use futures::io::AllowStdIo;
use relais_formats::DatabaseServer;
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use tiberius::error::Error as DriverError;
use tiberius::{AuthMethod, Config, EncryptionLevel, QueryItem, ToSql, TokenRow};
use tracing::Dispatch;

const REDIRECTS_MAX: usize = 3;
/// Microsoft's own client has this size. An encrypted packet may have at most 16,383 bytes.
const PACKET_BYTES: u32 = 8_000;
/// A server can have other defaults, with which values are cut or changes stay uncommitted without an error.
const SETTINGS: &str = "SET ANSI_WARNINGS ON; SET ARITHABORT ON; SET IMPLICIT_TRANSACTIONS OFF; SET NOCOUNT OFF; \
    SET TEXTSIZE 2147483647";

pub(super) struct Client {
    driver: tiberius::Client<AllowStdIo<Stream>>,
    socket: Arc<TcpStream>,
    listener: Dispatch,
    pub(super) changed_rows: ChangedRows,
    /// The line of a script in which the running batch begins.
    pub(super) first_line: Option<usize>,
    /// The number of the server error that ended the last query.
    pub(super) last_error: Option<u32>,
}

impl Client {
    pub(super) fn connect(server: &DatabaseServer, login: &Login) -> Result<Self> {
        let mut server = server.clone();
        let mut name_in_login = server.host.clone();
        let mut is_read_only = false;

        for _ in 0..=REDIRECTS_MAX {
            let socket = stream::connect(&server, login.timeout)?;
            let changed_rows = ChangedRows::default();
            let stream = Stream::open(socket.try_clone().map_err(stream::failed)?, &server, changed_rows.clone())?;

            let mut config = config(&server, &name_in_login, login);
            config.readonly(is_read_only);
            match block_on(tiberius::Client::connect(config, AllowStdIo::new(stream))) {
                Ok(driver) => {
                    let listener = messages::listener();
                    return Self {
                        driver,
                        socket: Arc::new(socket),
                        listener,
                        changed_rows,
                        first_line: None,
                        last_error: None,
                    }
                    .prepare();
                }
                // The gateway of Azure SQL names the machine that has the database, perhaps as `host\instance`.
                Err(DriverError::Routing { host, port }) => {
                    let machine = host.split_once('\\').map_or(host.as_str(), |(machine, _)| machine);
                    server = DatabaseServer { host: machine.to_owned(), port, instance: None, ..server };
                    name_in_login = host;
                }
                // Declaring the intent up front would let a listener route loads and scripts to a replica.
                Err(error) if error.code() == Some(errors::NEEDS_READ_ONLY_INTENT) && !is_read_only => {
                    is_read_only = true
                }
                Err(error) => return Err(errors::of_login(error)),
            }
        }
        Err(Error::of_network("the server redirected too many times"))
    }

    fn prepare(mut self) -> Result<Self> {
        self.query_aloud(&format!("{SETTINGS}; PRINT '{}'", messages::PROBE), &[], |_| Ok(()))?;
        self.socket.set_read_timeout(None).map_err(stream::failed)?;
        Ok(self)
    }

    /// The server ends the batch of a client that has left, and rolls its transaction back. Unlike `KILL`, that needs no right.
    pub(super) fn interrupter(&self) -> Interrupt {
        // The session must end with its owner, or it would keep its locks.
        let socket = Arc::downgrade(&self.socket);
        Box::new(move || {
            // The call fails only if the connection has ended already.
            drop(socket.upgrade().map(|socket| socket.shutdown(Shutdown::Both)));
            Ok(())
        })
    }

    /// Runs a batch to its end, because the driver reports an error only there. The parameters are `@P1`, `@P2` and so on.
    pub(super) fn query(
        &mut self,
        sql: &str,
        params: &[&dyn ToSql],
        mut each: impl FnMut(QueryItem) -> Result<()>,
    ) -> Result<()> {
        let first_line = self.first_line;
        self.last_error = None;
        let mut failed = |error: DriverError| {
            self.last_error = error.code();
            errors::of_request(error, first_line)
        };
        block_on(async {
            // A batch with parameters runs like a procedure, so its settings and temporary tables end with it.
            let answer = match params {
                [] => self.driver.simple_query(sql).await,
                _ => self.driver.query(sql, params).await,
            };

            let mut answer = answer.map_err(&mut failed)?;
            while let Some(item) = answer.try_next().await.map_err(&mut failed)? {
                each(item)?;
            }
            Ok(())
        })
    }

    /// Like [`Client::query`], and the server's messages reach the job's output.
    pub(super) fn query_aloud(
        &mut self,
        sql: &str,
        params: &[&dyn ToSql],
        each: impl FnMut(QueryItem) -> Result<()>,
    ) -> Result<()> {
        let _listening = tracing::dispatcher::set_default(&self.listener);
        self.query(sql, params, each)
    }

    pub(super) fn execute(&mut self, sql: &str) -> Result<()> {
        self.query(sql, &[], |_| Ok(()))
    }

    /// Returns the rows of a small answer.
    pub(super) fn rows(&mut self, query: &str, params: &[&dyn ToSql]) -> Result<Vec<tiberius::Row>> {
        let mut rows = Vec::new();
        self.query(query, params, |item| {
            rows.extend(item.into_row());
            Ok(())
        })?;
        Ok(rows)
    }

    /// Returns all values of a small answer.
    pub(super) fn values(&mut self, query: &str, params: &[&dyn ToSql]) -> Result<Vec<Option<String>>> {
        let mut values = Vec::new();
        let mut row = Row::default();
        for sent in self.rows(query, params)? {
            decode::row(&sent, &mut row);
            row.check()?;
            values.extend(row.values().map(|value| value.map(str::to_owned)));
        }
        Ok(values)
    }

    pub(super) fn number<T: std::str::FromStr>(&mut self, query: &str) -> Result<T> {
        let number = self.values(query, &[])?.pop().flatten().and_then(|text| text.parse().ok());
        number.ok_or_else(|| Error::Fatal(format!("the server didn't return a number for `{query}`")))
    }

    /// Fills all columns of a table.
    pub(super) fn bulk_insert(&mut self, table: &str, rows: Vec<TokenRow<'_>>) -> Result<()> {
        let sent = block_on(async {
            let mut request = self.driver.bulk_insert(table).await?;
            for row in rows {
                request.send(row).await?;
            }
            request.finalize().await
        });
        sent.map(drop).map_err(|error| errors::of_request(error, None))
    }
}

fn config(server: &DatabaseServer, name_in_login: &str, login: &Login) -> Config {
    let mut config = Config::new();
    config.host(name_in_login);
    config.database(&server.database);
    config.authentication(AuthMethod::sql_server(&server.user, login.password.as_deref().unwrap_or_default()));
    config.application_name("relais");
    config.packet_size(PACKET_BYTES);
    // Otherwise one value that was cut in the middle of an emoji would end the whole result.
    config.lossy_utf16_decoding(true);
    // The stream has the encryption, the socket limits the login, and the job's timeout limits the rest.
    config.encryption(EncryptionLevel::NotSupported);
    config.handshake_timeout(None);
    config.command_timeout(None);
    config
}
