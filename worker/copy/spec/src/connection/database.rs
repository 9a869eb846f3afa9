//! The connection types `postgres`, `mysql`, `mssql` and `sqlite`.

use super::{Secret, Service, secret};
use crate::json::{Field, Parsed};
use crate::path;
use jiff::tz::TimeZone;

/// The reason to refuse `time_zone` for SQLite.
pub(crate) const NO_ZONE_IN_SQLITE: &str = "SQLite has no time zone setting: its functions use UTC, or the node's time zone with 'localtime'; remove `time_zone`";
/// The same for SQL Server.
pub(crate) const NO_ZONE_IN_SQL_SERVER: &str =
    "SQL Server sessions always use the server's time zone; remove `time_zone`, and convert times with AT TIME ZONE";

const ONLY_SQL_LOGINS: &str = "Windows, Kerberos and Microsoft Entra logins are not supported; create a SQL login, and set \
    its `user` and `password`";
/// The names with which other clients ask for those logins.
const OF_OTHER_LOGINS: [&str; 7] =
    ["authentication", "integrated_security", "trusted_connection", "domain", "tenant_id", "client_id", "token"];

/// A database.
#[derive(Clone, Debug)]
pub enum Database {
    /// PostgreSQL.
    Postgres(DatabaseServer),
    /// MySQL or MariaDB.
    Mysql(DatabaseServer),
    /// SQL Server or Azure SQL.
    Mssql(DatabaseServer),
    /// A file of SQLite, by its absolute path.
    Sqlite(String),
}

/// The fields of the types `postgres`, `mysql` and `mssql`.
#[derive(Clone, Debug)]
pub struct DatabaseServer {
    /// The server's name or address.
    pub host: String,
    /// The server's port.
    pub port: u16,
    /// The named instance of SQL Server. Its port is looked up, and replaces `port`.
    pub instance: Option<String>,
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
    /// The time zone of its sessions, which has an IANA name. Without it, they are in UTC.
    pub time_zone: Option<TimeZone>,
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
            Self::Postgres(server) | Self::Mysql(server) | Self::Mssql(server) => server.password.as_ref(),
            Self::Sqlite(_) => None,
        }
    }

    /// Returns the time zone that the user has chosen.
    #[must_use]
    pub fn time_zone(&self) -> Option<&TimeZone> {
        match self {
            Self::Postgres(server) | Self::Mysql(server) | Self::Mssql(server) => server.time_zone.as_ref(),
            Self::Sqlite(_) => None,
        }
    }

    /// Replaces the time zone of the connection with that of a job.
    pub fn set_time_zone(&mut self, zone: TimeZone) {
        match self {
            Self::Postgres(server) | Self::Mysql(server) | Self::Mssql(server) => server.time_zone = Some(zone),
            Self::Sqlite(_) => {}
        }
    }
}

/// Takes only names, because PostgreSQL and MySQL read the sign of an offset like `+02:00` in opposite ways.
pub(crate) fn time_zone(field: &Field) -> Parsed<TimeZone> {
    field.parsed(|name| match TimeZone::get(name) {
        Ok(zone) if zone.iana_name().is_some() => Ok(zone),
        _ => Err(format!("\"{name:.80}\" is not a valid time zone; use a name like Europe/Paris or UTC")),
    })
}

pub(super) fn postgres(root: &Field) -> Parsed<Service> {
    server(root, 5_432, "time_zone").map(Database::Postgres).map(Service::Database)
}

pub(super) fn mysql(root: &Field) -> Parsed<Service> {
    server(root, 3_306, "time_zone").map(Database::Mysql).map(Service::Database)
}

pub(super) fn mssql(root: &Field) -> Parsed<Service> {
    let has_any = |name: &str, signs: &[char]| root.value[name].as_str().is_some_and(|text| text.contains(signs));
    let refused = |name: &str, why: &str| Err(root.get(name).invalid(why));

    if let Some(name) = OF_OTHER_LOGINS.iter().find(|name| root.has(name)) {
        return refused(name, ONLY_SQL_LOGINS);
    }
    if has_any("user", &['\\']) {
        return refused("user", ONLY_SQL_LOGINS);
    }
    if has_any("host", &['\\', ',']) {
        return refused("host", "specify only the hostname here, and put the rest in `instance` or `port`");
    }
    if root.has("instance") && root.has("port") {
        return refused("instance", "`instance` is only used to look up the port; remove either `instance` or `port`");
    }
    if root.has("time_zone") {
        return refused("time_zone", NO_ZONE_IN_SQL_SERVER);
    }

    let server = server(root, 1_433, "instance")?;
    if server.password.is_none() {
        return refused("password", &format!("`password` is missing, and {ONLY_SQL_LOGINS}"));
    }
    Ok(Service::Database(Database::Mssql(server)))
}

pub(super) fn sqlite(root: &Field) -> Parsed<Service> {
    if root.has("time_zone") {
        return Err(root.get("time_zone").invalid(NO_ZONE_IN_SQLITE));
    }
    root.only(&["path", "sql", "timeout", "type", "nodes"])?;
    root.required("path", |f| f.parsed(path::absolute)).map(Database::Sqlite).map(Service::Database)
}

/// `own_field` is the one that not each type has.
fn server(root: &Field, port: u32, own_field: &str) -> Parsed<DatabaseServer> {
    root.only(&[
        "host", "port", "database", "user", "password", "tls", "ca", own_field, "sql", "timeout", "type", "nodes",
    ])?;
    let modes = [("verify", Tls::Verify), ("unverified", Tls::Unverified), ("off", Tls::Off)];
    let tls = root.get("tls").choice_or_first(&modes)?;
    let ca = |text: &str| {
        if tls != Tls::Verify {
            Err("`ca` applies only when `tls` is set to `verify`; remove `ca` or `tls`".to_owned())
        } else if !text.contains("-----BEGIN CERTIFICATE-----") || text.contains("PRIVATE KEY") {
            Err("`ca` must contain certificates and no private key; use the contents of the CA's PEM file".to_owned())
        } else {
            Ok(text.to_owned())
        }
    };
    Ok(DatabaseServer {
        host: root.required("host", Field::host)?,
        port: root.optional("port", |f| f.number(1..=65_535))?.unwrap_or(port) as u16,
        instance: root.optional("instance", |f| f.word("_$#-"))?,
        database: root.required("database", Field::identifier)?,
        user: root.required("user", Field::identifier)?,
        password: root.optional("password", secret)?,
        tls,
        ca: root.optional("ca", |f| f.parsed(ca))?,
        time_zone: root.optional("time_zone", time_zone)?,
    })
}
