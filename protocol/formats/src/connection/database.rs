//! The connection types `postgres`, `mysql`, `mssql` and `sqlite`.

use super::fields::{ConnectionFields, Tls};
use super::{Secret, Service};
use crate::path;
use crate::written::{Input, Parsed};
use jiff::tz::TimeZone;

/// The value of `time_zone` with which sessions keep the server's zone.
pub const SERVER_ZONE: &str = "server";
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
    /// The time zone of its sessions, which has an IANA name. Without one, they keep the server's.
    pub time_zone: Option<TimeZone>,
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

    /// Replaces the time zone of the connection with that of a job.
    pub fn set_time_zone(&mut self, zone: TimeZone) {
        match self {
            Self::Postgres(server) | Self::Mysql(server) | Self::Mssql(server) => server.time_zone = Some(zone),
            Self::Sqlite(_) => {}
        }
    }
}

/// Takes only names, because PostgreSQL and MySQL read the sign of an offset like `+02:00` in opposite ways.
pub(crate) fn time_zone(field: &Input) -> Parsed<TimeZone> {
    field.parsed(|name| match TimeZone::get(name) {
        Ok(zone) if zone.iana_name().is_some() => Ok(zone),
        _ => Err(format!("\"{name:.80}\" is not a valid time zone; use a name like Europe/Paris or UTC")),
    })
}

pub(super) fn postgres(fields: &ConnectionFields) -> Parsed<Service> {
    server(fields, 5_432).map(Database::Postgres).map(Service::Database)
}

pub(super) fn mysql(fields: &ConnectionFields) -> Parsed<Service> {
    server(fields, 3_306).map(Database::Mysql).map(Service::Database)
}

/// Explains the options that people know from other clients or other databases, before they are reported as unknown fields.
pub(super) fn reject_foreign_options(fields: &ConnectionFields) -> Parsed<()> {
    match fields.r#type.get()?.as_str() {
        "mssql" => {
            OF_OTHER_LOGINS.iter().try_for_each(|name| fields.member(name).forbid(ONLY_SQL_LOGINS))?;
            fields.rate.time_zone.forbid(NO_ZONE_IN_SQL_SERVER)
        }
        "sqlite" => fields.rate.time_zone.forbid(NO_ZONE_IN_SQLITE),
        _ => Ok(()),
    }
}

pub(super) fn mssql(fields: &ConnectionFields) -> Parsed<Service> {
    if fields.user.as_str().is_some_and(|user| user.contains('\\')) {
        return Err(fields.user.invalid(ONLY_SQL_LOGINS));
    }
    if fields.host.as_str().is_some_and(|host| host.contains(['\\', ','])) {
        return Err(fields.host.invalid("specify only the hostname here, and put the rest in `instance` or `port`"));
    }
    if fields.port.is_given() {
        fields.instance.forbid("`instance` is only used to look up the port; remove either `instance` or `port`")?;
    }

    let server = server(fields, 1_433)?;
    if server.password.is_none() {
        return Err(fields.password.invalid(format!("`password` is missing, and {ONLY_SQL_LOGINS}")));
    }
    Ok(Service::Database(Database::Mssql(server)))
}

pub(super) fn sqlite(fields: &ConnectionFields) -> Parsed<Service> {
    fields.path.required(|file| file.parsed(path::absolute)).map(Database::Sqlite).map(Service::Database)
}

fn server(fields: &ConnectionFields, default_port: u32) -> Parsed<DatabaseServer> {
    let tls = fields.tls.get()?;
    if tls != Tls::Verify {
        fields.ca.forbid("`ca` applies only when `tls` is set to `verify`; remove `ca` or `tls`")?;
    }
    Ok(DatabaseServer {
        host: fields.host.get()?,
        port: fields.port.optional()?.unwrap_or(default_port) as u16,
        instance: fields.instance.optional()?,
        database: fields.database.get()?,
        user: fields.user.required(Input::identifier)?,
        password: fields.password.optional()?,
        tls,
        ca: fields.ca.optional()?,
        time_zone: match fields.rate.time_zone.as_str() {
            Some(name) if name == SERVER_ZONE => None,
            // The API stores `server` in a new connection, so only those from before 0.10.0 lack the field.
            _ => Some(fields.rate.time_zone.given(time_zone)?.unwrap_or(TimeZone::UTC)),
        },
    })
}
