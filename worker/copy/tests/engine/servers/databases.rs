//! Starts PostgreSQL and MariaDB with TLS. Each test gets a database of its own, and talks to it with its own client.

mod sql_server;

pub(crate) use sql_server::{is_babelfish, mssql, mssql_if_named, mssql_with_defaults};

use super::{KEY, Server, free_port, program};
use crate::run::{Copy, End, Folder, THEN};
use serde_json::json;
use std::iter::once_with;
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

const CERTIFICATES: &str = "
new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
$new -subj /CN=authority -keyout ca.key -out ca.pem
$new -subj /CN=other -keyout other.key -out other.pem
$new -subj /CN=server -keyout server.key -out server.pem -CA ca.pem -CAkey ca.key \
    -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1";

pub(crate) struct Database {
    pub(crate) end: End,
    server: Option<&'static Server>,
    _home: Option<Folder>,
}

fn start(kind: &str, script: &str) -> Server {
    let (home, port) = (Folder::new(), free_port());
    home.write("start", &format!("set -e; port={port}; {CERTIFICATES}\n{script}"), THEN);
    let connection = json!({"type": kind, "host": "127.0.0.1", "port": port, "user": "tests", "database": kind});
    let mut server = Server::start("sh".into(), "start", home, port, End::new(connection).secret("password", KEY));
    server.end = server.end.with("ca", server.home.read("ca.pem"));
    server.until(|server| client(&server.end, "SELECT 1").output().unwrap().status.success());
    server
}

/// All three clients then take names in double quotes, and print tabs between values.
fn client(end: &End, sql: &str) -> Command {
    let (port, name) = (&end.connection["port"], end.connection["database"].as_str().unwrap_or_default());
    let words = match end.kind() {
        "postgres" => format!("psql -XqAt -F\t -Pnull=NULL -h127.0.0.1 -p{port} -Utests -d{name} -c"),
        "mysql" => format!(
            "mariadb --no-defaults -NBr --default-character-set=utf8mb4 -h127.0.0.1 -P{port} -utests -p{KEY} -D{name} -e"
        ),
        _ => "sqlite3 -tabs -nullvalue NULL".to_owned(),
    };
    let settings = if end.kind() == "mysql" { "SET sql_mode = 'ANSI_QUOTES', time_zone = '+00:00';" } else { "" };
    let mut command = Command::new("env");
    command.args(words.split(' ')).args(end.connection["path"].as_str()).arg(format!("{settings}{sql}"));
    command.envs([("PGPASSWORD", KEY), ("PGTZ", "UTC"), ("PGDATESTYLE", "ISO"), ("PGCLIENTENCODING", "UTF8")]);
    command
}

#[track_caller]
pub(crate) fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim_end_matches('\n').replace('\t', "|")
}

/// The servers have unusual zones and styles, which must not show in any copy.
pub(crate) fn postgres() -> Database {
    static SERVER: OnceLock<Server> = OnceLock::new();
    program("postgres");
    let script = format!(
        "echo {KEY} > password
        if [ $(id -u) = 0 ]; then chown -R 65534 .; as='setpriv --reuid=65534 --regid=65534 --clear-groups'; fi
        bin=$(dirname $(realpath $(command -v postgres)))
        $as $bin/initdb -D data -U tests -A scram-sha-256 --pwfile password -E UTF8 --no-locale --no-sync
        exec $as $bin/postgres -D data -h 127.0.0.1 -p $port -k '' -F -l --ssl_cert_file=../server.pem \
            --ssl_key_file=../server.key --timezone=Asia/Kolkata --datestyle=German --dynamic_shared_memory_type=mmap"
    );
    Database::on(SERVER.get_or_init(|| start("postgres", &script)))
}

pub(crate) fn mysql() -> Database {
    static SERVER: OnceLock<Server> = OnceLock::new();
    program("mariadbd");
    let script = format!(
        "echo \"GRANT ALL ON *.* TO tests@'127.0.0.1' IDENTIFIED BY '{KEY}';\" > users.sql
        both=\"--no-defaults --datadir=$PWD/data --user=$(id -un) --skip-name-resolve --innodb-log-file-size=16M \
            --innodb-flush-log-at-trx-commit=0 --debug-no-sync\"
        mariadb-install-db $both --skip-test-db
        exec mariadbd $both --bind-address=127.0.0.1 --port=$port --socket=$PWD/socket --init-file=$PWD/users.sql \
            --ssl-cert=$PWD/server.pem --ssl-key=$PWD/server.key --character-set-server=utf8mb4 \
            --default-time-zone=+05:30 --sql-mode="
    );
    Database::on(SERVER.get_or_init(|| start("mysql", &script)))
}

pub(crate) fn sqlite() -> Database {
    program("sqlite3");
    let home = Folder::new();
    home.write("db", "", THEN);
    Database { end: End::new(json!({"type": "sqlite", "path": home.join("db")})), server: None, _home: Some(home) }
}

pub(crate) fn all() -> impl Iterator<Item = Database> {
    once_with(sqlite).inspect(|_| println!("sqlite")).chain(on_servers())
}

/// SQL Server is among them only if `RELAIS_TEST_MSSQL` names one.
pub(crate) fn on_servers() -> impl Iterator<Item = Database> {
    let started = [postgres, mysql].into_iter().map(|start| start());
    started.chain(once_with(mssql_if_named).flatten()).inspect(|new| println!("{}", new.end.kind()))
}

impl Database {
    fn on(server: &'static Server) -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let name = format!("test{}", NEXT.fetch_add(1, Ordering::Relaxed));
        output(&mut client(&server.end, &format!("CREATE DATABASE {name}")));
        Self { end: server.end.with("database", name), server: Some(server), _home: None }
    }

    /// Starts PgBouncer before this database. Each transaction gets the connection that has waited longest.
    pub(crate) fn pool(&self) -> Server {
        let (pgbouncer, home, port) = (program("pgbouncer"), Folder::new(), free_port());
        let config = format!(
            "[databases]\n* = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n\
             unix_socket_dir =\nauth_type = scram-sha-256\nauth_file = users\npool_mode = transaction\n\
             server_round_robin = 1\nmin_pool_size = 3\n{}",
            self.end.connection["port"],
            if rustix::process::geteuid().is_root() { "user = nobody\n" } else { "" }
        );
        home.write("config", &config, THEN);
        home.write("users", &format!("\"tests\" \"{KEY}\"\n"), THEN);
        let mut end = self.end.with("port", port).with("tls", "off");
        end.connection.as_object_mut().unwrap().remove("ca");
        output(Command::new("chmod").args(["-R", "a+rX"]).arg(&*home));
        Server::start(pgbouncer, "config", home, port, end)
    }

    pub(crate) fn copy(&self, table: &str, to: &Self, into: &str) -> Copy {
        self.export(table, &to.end).set("to.table", into)
    }

    /// Returns an authority that has not signed the server's certificate.
    pub(crate) fn other_authority(&self) -> String {
        self.server.or_else(|| postgres().server).unwrap().home.read("other.pem")
    }

    pub(crate) fn port(&self) -> u16 {
        self.end.connection["port"].as_u64().unwrap().try_into().unwrap()
    }

    /// Returns the answer, with `|` between values.
    #[track_caller]
    pub(crate) fn sql(&self, sql: &str) -> String {
        if self.is_mssql() {
            return self.tsql(&sql_server::translated(sql));
        }
        output(&mut client(&self.end, sql))
    }

    pub(crate) fn export(&self, table: &str, to: &End) -> Copy {
        Copy::new(&self.end, to).set("from.table", table)
    }

    pub(crate) fn query(&self, query: &str, to: &End) -> Copy {
        Copy::new(&self.end, to).set("from.query", query)
    }

    pub(crate) fn load(&self, from: &End, table: &str) -> Copy {
        Copy::new(from, &self.end).set("to.table", table)
    }
}
