//! Databases on the SQL Server that `RELAIS_TEST_MSSQL` names. That server outlives the tests.

use super::{Database, output};
use crate::run::{End, Folder, wait_until};
use crate::servers::program;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::sync::{Mutex, OnceLock};
use xxhash_rust::xxh3::xxh3_64;

const VARIABLE: &str = "RELAIS_TEST_MSSQL";

/// Babelfish can create or drop only one database at a time.
static TURN: Mutex<()> = Mutex::new(());

/// The types of the shared tests that T-SQL spells differently.
const SPELLINGS: [(&str, &str); 4] = [
    (" text", " nvarchar(max)"),
    (" timestamp(", " datetime2("),
    (" float4", " real"),
    (" int GENERATED ALWAYS AS (net * 2) STORED", " AS (net * 2) PERSISTED"),
];

pub(super) fn translated(sql: &str) -> String {
    SPELLINGS.iter().fold(sql.to_owned(), |sql, (common, own)| sql.replace(common, own))
}

pub(super) fn client(database: &str, script: &str) -> Command {
    let mut command = Command::new(program("python-pyarrow"));
    command.args(["-Xutf8", "-c", include_str!("../../../mssql_client.py"), database, script]);
    command.stdin(Stdio::null());
    command
}

pub(crate) fn is_babelfish() -> bool {
    static ANSWER: OnceLock<bool> = OnceLock::new();
    *ANSWER.get_or_init(|| output(&mut client("master", "SELECT @@VERSION")).contains("Babelfish"))
}

pub(crate) fn mssql_if_named() -> Option<Database> {
    std::env::var(VARIABLE).is_ok_and(|text| !text.is_empty()).then(mssql)
}

pub(crate) fn mssql() -> Database {
    let database = mssql_with_defaults();
    // Babelfish always has snapshots, and lacks this option.
    if !is_babelfish() {
        output(&mut client("master", &format!("ALTER DATABASE {} SET ALLOW_SNAPSHOT_ISOLATION ON", database.name())));
    }
    database
}

/// Creates a database without any snapshot option.
pub(crate) fn mssql_with_defaults() -> Database {
    let text =
        std::env::var(VARIABLE).expect("RELAIS_TEST_MSSQL must name a server; see docs/internals/contributing.md");
    let server: Value = serde_json::from_str(&text).expect("RELAIS_TEST_MSSQL must be JSON");

    // The random name of a folder keeps apart the runs that share a server.
    let home = Folder::new();
    let name = format!("relais_{:x}", xxh3_64(home.to_str().unwrap().as_bytes()));
    let _turn = TURN.lock();
    output(&mut client("master", &format!("CREATE DATABASE {name}")));

    // The other end of a copy may have a secret with the name `password`.
    let mut end = End::new(json!({
        "type": "mssql", "host": server["host"], "port": server["port"], "database": name,
        "user": server["user"], "password": {"secret": "mssql_password"},
    }));
    end.secrets.insert("mssql_password".to_owned(), server["password"].as_str().unwrap().to_owned());
    let end = match server["ca_file"].as_str() {
        Some(path) => end.with("ca", std::fs::read_to_string(path).unwrap()),
        None => end.with("tls", "unverified"),
    };
    Database { end, server: None, _home: Some(home) }
}

impl Database {
    pub(crate) fn is_mssql(&self) -> bool {
        self.end.kind() == "mssql"
    }

    /// Chooses between what the other databases take and what SQL Server takes.
    pub(crate) fn or_tsql<T>(&self, common: T, tsql: T) -> T {
        if self.is_mssql() { tsql } else { common }
    }

    fn name(&self) -> &str {
        self.end.connection["database"].as_str().unwrap()
    }

    /// Like `sql`, but translates no type.
    #[track_caller]
    pub(crate) fn tsql(&self, script: &str) -> String {
        output(&mut client(self.name(), script))
    }

    /// Creates a login with this language that is only a `db_datareader`. It has the database's name, and is dropped with it.
    pub(crate) fn reader(&self, language: &str) -> End {
        let (name, password) = (self.name(), "Only-reads-1");
        self.tsql(&format!(
            "CREATE LOGIN {name} WITH PASSWORD = '{password}', CHECK_POLICY = OFF, DEFAULT_LANGUAGE = {language};
             CREATE USER {name} FOR LOGIN {name}; ALTER ROLE db_datareader ADD MEMBER {name}"
        ));
        self.end.with("user", name).secret("password", password)
    }

    /// Waits until no open transaction is older than a rowversion in the column `stamp`. On Babelfish, the
    /// transactions of other tests count, too, because all databases share one counter.
    pub(crate) fn await_rowversions(&self, table: &str) {
        let oldest_open = "CAST(MIN_ACTIVE_ROWVERSION() AS bigint)";
        let held_back = format!("SELECT count(*) FROM {table} WHERE CAST(stamp AS bigint) >= {oldest_open}");
        wait_until("older transactions have ended", || self.tsql(&held_back) == "0");
    }

    /// Runs a statement, and commits it only after `work`.
    pub(crate) fn commit_after(&self, statement: &str, work: impl FnOnce()) {
        let mut command = client(self.name(), &format!("BEGIN TRAN; {statement}; SELECT 'open'"));
        let mut session = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut answer = String::new();
        BufReader::new(session.stdout.as_mut().unwrap()).read_line(&mut answer).unwrap();
        assert_eq!(answer, "open\n");

        work();
        session.stdin.take().unwrap().write_all(b"COMMIT\n").unwrap();
        assert!(session.wait().unwrap().success());
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        if !self.is_mssql() {
            return;
        }

        let name = self.name();
        let mut script = format!("DROP DATABASE {name}");
        // This ends the sessions of killed jobs. Babelfish lacks the option.
        if !is_babelfish() {
            script = format!("ALTER DATABASE {name} SET SINGLE_USER WITH ROLLBACK IMMEDIATE; {script}");
            script += &format!("; IF SUSER_ID('{name}') IS NOT NULL DROP LOGIN {name}");
        }
        let _turn = TURN.lock();
        // A panic here would hide the failure of the test.
        if !client("master", &script).status().is_ok_and(|status| status.success()) {
            eprintln!("the database {name} could not be dropped");
        }
    }
}
