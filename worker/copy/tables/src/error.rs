//! Errors, by what can be done about them.

use std::{fmt, io};

/// The result of work with tables.
pub type Result<T> = std::result::Result<T, Error>;

/// Why rows were not copied.
#[derive(Clone, Debug)]
pub enum Error {
    /// A row can't be read or stored. Others may be fine.
    BadRow(String),
    /// Another attempt may succeed.
    Failed(String),
    /// No attempt can succeed.
    Fatal(String),
}

impl Error {
    #[cfg(not(all(
        feature = "postgres",
        feature = "mysql",
        feature = "mssql",
        feature = "sqlite",
        feature = "parquet",
        feature = "xlsx"
    )))]
    pub(crate) fn not_built(feature: &str) -> Self {
        Self::Fatal(format!(
            "this program was built without {feature}; build it with `--features {feature}` or `--features tables`"
        ))
    }

    pub(crate) fn bad_value(column: &str, text: &str, problem: &str) -> Self {
        Self::BadRow(format!("\"{text:.60}\" in column {column:?} {problem}"))
    }

    /// Classifies the error of a server by its SQLSTATE.
    pub(crate) fn of_state(state: &str, message: &str) -> Self {
        let says = format!("the database says: {message:.1000}");
        match state.get(..2).unwrap_or_default() {
            "01" | "22" | "23" | "44" | "45" | "P0" => Self::BadRow(says),
            "28" | "3D" => Self::Fatal(format!("{says}; check the connection's user, password, database and `tls`")),
            "0A" | "21" | "25" | "3F" | "42" => {
                Self::Fatal(format!("{says}; check the names, the query and the user's privileges"))
            }
            _ => Self::Failed(format!("{says}; check the server and retry the job")),
        }
    }

    pub(crate) fn of_network(cause: &str) -> Self {
        if cause.contains("certificate") {
            Self::Fatal(format!(
                "{cause}; set `host` to a name in the certificate, and `ca` to the certificate of the CA \
                that issued it"
            ))
        } else {
            Self::Failed(format!("database connection failed: {cause}; check the address and your firewall rules"))
        }
    }

    /// A success would hide that the job's work is not done, and a second commit could double the rows.
    pub(crate) fn other_work(delete_receipt: &str) -> Self {
        Self::Fatal(format!(
            "an earlier attempt already committed its changes, but since then the job was modified or an earlier step \
             was rerun. Check the data. To keep it as it is, mark the step as done. To commit again, run \
                 `{delete_receipt}` and retry"
        ))
    }

    pub(crate) fn no_unique_index(key: &[String]) -> Self {
        Self::Fatal(format!("the table has no unique index on {}; create one, or correct `upsert`", key.join(", ")))
    }

    /// Says that a bad row of an upsert has failed as an insert.
    pub(crate) fn of_new_key(self) -> Self {
        match self {
            Self::BadRow(why) => {
                Self::BadRow(format!("no existing row has this key, and inserting the row failed: {why}"))
            }
            other => other,
        }
    }

    pub(crate) fn no_tls() -> Self {
        Self::Fatal(
            "the server doesn't support TLS; enable TLS on the server, or set the connection's `tls` to off".to_owned(),
        )
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::BadRow(message) | Self::Failed(message) | Self::Fatal(message)) = self;
        f.write_str(message)
    }
}

impl std::error::Error for Error {}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Failed(format!("I/O error on a temporary file: {error}; check the node's disk"))
    }
}
