//! A PostgreSQL server from which single nodes can be cut off. Each node finds it through an `/etc/hosts` of its own.

use super::work::Outcome;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use relais_tests::cluster::free_address;
use relais_tests::cluster::wait::look_for;
use serde_json::{Value, json};
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;
use tempfile::TempDir;

const HOST: &str = "database.test";
const ADDRESS: &str = "127.0.0.1";
/// The server does not listen here.
const DEAD_ADDRESS: &str = "127.0.0.2";
const START_LIMIT: Duration = Duration::from_secs(60);

const START: &str = r#"
exec > log 2>&1
chown 65534 .
as='setpriv --reuid=65534 --regid=65534 --clear-groups --pdeathsig=QUIT'
bin=$(dirname "$(realpath "$(command -v postgres)")")
$as "$bin/initdb" -D data -U tests -A trust -E UTF8 --no-locale --no-sync
exec $as "$bin/postgres" -D data -h 127.0.0.1 -p "$PORT" -k '' -F --dynamic_shared_memory_type=mmap"#;

/// A gate is a file, because a transaction with a snapshot would never see a new row.
const SCHEMA: &str = "
create table effects (owner text, effect text);
create function await_gate(gate text) returns text language plpgsql as $$
begin
    perform set_config('application_name', gate, true);
    while (pg_stat_file(gate || '.open', true)).size is null loop
        perform pg_sleep(0.2);
    end loop;
    return 'passed';
end $$";

pub(crate) struct Database {
    /// The words that start a command on its machine.
    under: Vec<String>,
    server: Child,
    port: u16,
    folder: TempDir,
}

impl Database {
    pub(super) fn start() -> Self {
        Self::start_under(Vec::new())
    }

    pub(crate) fn start_under(under: Vec<String>) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let port = free_address().port();
        let mut command = Command::new("env");
        command.args(&under).args(["sh", "-ec", START]).env("PORT", port.to_string()).current_dir(folder.path());
        let database = Self { under, server: command.spawn().expect("a shell"), port, folder };

        let answer = look_for(START_LIMIT, || database.query("select 1").ok());
        assert!(answer.is_some(), "PostgreSQL does not start: {:?}", fs::read_to_string(database.path("log")));
        database.query(SCHEMA).expect("the schema");
        database
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(crate) fn connection(&self) -> Value {
        json!({"type": "postgres", "host": HOST, "port": self.port, "user": "tests", "database": "postgres", "tls": "off"})
    }

    /// Returns a line for each row.
    pub(super) fn query(&self, sql: &str) -> Outcome<Vec<String>> {
        let mut command = Command::new("env");
        command.args(&self.under).arg("psql");
        command.args(["-XqAt", "-h", ADDRESS, "-p", &self.port.to_string(), "-Utests", "-dpostgres", "-c", sql]);
        let output = command.output().expect("psql is installed");
        if !output.status.success() {
            return Err(format!("psql: {}", String::from_utf8_lossy(&output.stderr)));
        }
        Ok(String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect())
    }

    pub(super) fn open_gate(&self, gate: &str) {
        fs::write(self.path(&format!("data/{gate}.open")), "").expect("a gate can be opened");
    }

    /// Returns the command under which a node must start.
    pub(super) fn add_node(&self, node: usize) -> Vec<String> {
        self.set_address(node, ADDRESS);
        let hosts = self.hosts_file(node).display().to_string();
        let script = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
        ["unshare", "--mount", "sh", "-c", script, hosts.as_str()].map(str::to_owned).into()
    }

    /// Fails the new connections of a node. Its open transactions go on, and so compete with their repeats on other nodes.
    pub(super) fn cut_off(&self, node: usize) {
        self.set_address(node, DEAD_ADDRESS);
    }

    pub(super) fn reconnect(&self, node: usize) {
        self.set_address(node, ADDRESS);
    }

    /// Returns a shell command that ends its script with a failure on a node that is cut off.
    pub(super) fn needed_by_script() -> String {
        format!("grep -q '{ADDRESS} {HOST}' /etc/hosts || exit 7")
    }

    /// Returns the file that fails the health command of a node.
    pub(super) fn sick_file(&self, node: usize) -> PathBuf {
        self.path(&format!("sick-{node}"))
    }

    fn hosts_file(&self, node: usize) -> PathBuf {
        self.path(&format!("hosts-{node}"))
    }

    fn set_address(&self, node: usize, address: &str) {
        // The file is mounted, and no reader may find it empty. So it is overwritten in place, with the same length.
        let file = File::options().create(true).write(true).truncate(false).open(self.hosts_file(node));
        let text = format!("127.0.0.1 localhost\n{address} {HOST}\n");
        file.and_then(|mut file| file.write_all(text.as_bytes())).expect("a hosts file");
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        // Unlike SIGKILL, this also ends the sessions. The server may have exited already.
        let _ = kill(Pid::from_raw(self.server.id().cast_signed()), Signal::SIGQUIT);
        let _ = self.server.wait();
    }
}
