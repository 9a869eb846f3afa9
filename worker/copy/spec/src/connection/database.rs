//! The connection types `postgres`, `mysql` and `sqlite`.

use super::{Secret, Service, secret};
use crate::json::{Field, Parsed};
use crate::path;

/// A database.
#[derive(Clone, Debug)]
pub enum Database {
    /// PostgreSQL.
    Postgres(DatabaseServer),
    /// MySQL or MariaDB.
    Mysql(DatabaseServer),
    /// A file of SQLite, by its absolute path.
    Sqlite(String),
}

/// The fields of the types `postgres` and `mysql`.
#[derive(Clone, Debug)]
pub struct DatabaseServer {
    /// The server's name or address.
    pub host: String,
    /// The server's port.
    pub port: u16,
    /// The name of the database.
    pub database: String,
    /// The user who logs in.
    pub user: String,
    /// The user's password.
    pub password: Option<Secret>,
    /// How the connection is protected.
    pub tls: Tls,
    /// The certificate authorities in PEM. They replace those of the machine.
    pub ca: Option<String>,
}

/// The field `tls`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tls {
    /// Encrypts, and checks the server's certificate and name.
    Verify,
    /// Encrypts, and accepts any certificate.
    Unverified,
    /// Does not encrypt.
    Off,
}

impl Database {
    /// Returns the secret that holds the password.
    #[must_use]
    pub fn password(&self) -> Option<&Secret> {
        match self {
            Self::Postgres(server) | Self::Mysql(server) => server.password.as_ref(),
            Self::Sqlite(_) => None,
        }
    }
}

pub(super) fn postgres(root: &Field) -> Parsed<Service> {
    server(root, 5_432).map(Database::Postgres).map(Service::Database)
}

pub(super) fn mysql(root: &Field) -> Parsed<Service> {
    server(root, 3_306).map(Database::Mysql).map(Service::Database)
}

pub(super) fn sqlite(root: &Field) -> Parsed<Service> {
    root.only(&["path", "sql", "timeout", "type", "nodes"])?;
    root.required("path", |f| f.parsed(path::absolute)).map(Database::Sqlite).map(Service::Database)
}

fn server(root: &Field, port: u32) -> Parsed<DatabaseServer> {
    root.only(&["host", "port", "database", "user", "password", "tls", "ca", "sql", "timeout", "type", "nodes"])?;
    let modes = [("verify", Tls::Verify), ("unverified", Tls::Unverified), ("off", Tls::Off)];
    let tls = root.get("tls").choice_or_first(&modes)?;
    let ca = |text: &str| {
        if tls != Tls::Verify {
            Err("`ca` applies only if `tls` is verify; remove one of them".to_owned())
        } else if !text.contains("-----BEGIN CERTIFICATE-----") || text.contains("PRIVATE KEY") {
            Err("`ca` needs certificates and no key; give the content of the authority's PEM file".to_owned())
        } else {
            Ok(text.to_owned())
        }
    };
    Ok(DatabaseServer {
        host: root.required("host", |f| f.word("._-:"))?,
        port: root.optional("port", |f| f.number(1..=65_535))?.unwrap_or(port) as u16,
        database: root.required("database", Field::identifier)?,
        user: root.required("user", Field::identifier)?,
        password: root.optional("password", secret)?,
        tls,
        ca: root.optional("ca", |f| f.parsed(ca))?,
    })
}
