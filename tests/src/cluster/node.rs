//! A node: a `relais start` process that a test can kill, pause, stop and restart with the same data directory and
//! ports.

use super::http::{Answer, Http};
use super::program::program;
use super::wait::look_for;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use std::fs::{File, OpenOptions};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

/// The time limit for one request.
const REQUEST_LIMIT: Duration = Duration::from_secs(5);
/// The same for a node that is not paused. It may be slow, because the machine is busy.
const BUSY_LIMIT: Duration = Duration::from_secs(30);

/// A node of a test's cluster.
#[derive(Debug)]
pub struct Node {
    /// Its name. The first node is `n1`.
    pub name: String,
    pub http: SocketAddr,
    pub quic: SocketAddr,
    /// The address that it advertises: `quic`, or its port of the network proxy.
    pub advertise: SocketAddr,
    /// A name that it advertises in place of that IP address.
    pub host_name: Option<String>,
    pub data_dir: PathBuf,
    pub(crate) folder: PathBuf,
    pub(crate) slots: u32,
    pub witness: bool,
    pub(crate) tolerated_stall_ms: u64,
    /// More environment variables.
    pub env: Vec<(String, String)>,
    /// The address and the token to join with, if it has no data yet.
    pub join: Option<(String, String)>,
    /// Its program, if that is not `relais`.
    pub program: Option<PathBuf>,
    /// A program that starts it, with arguments.
    pub under: Vec<String>,
    /// The API token that [`Node::ask`] sends.
    pub token: Option<String>,
    pub(crate) child: Option<Child>,
}

impl Node {
    /// Starts its process without waiting for it.
    ///
    /// # Panics
    /// When it runs already, or can't be started.
    pub fn start(&mut self) {
        assert!(self.child.is_none(), "{} runs already", self.name);
        self.child = Some(self.command().spawn().expect("relais can be started"));
    }

    /// Makes it start with `--worker-only`.
    pub fn set_worker_only(&mut self) {
        self.env.push(("RELAIS_WORKER_ONLY".to_owned(), "true".to_owned()));
    }

    pub(crate) fn is_worker_only(&self) -> bool {
        self.env.iter().any(|(name, _)| name == "RELAIS_WORKER_ONLY")
    }

    /// Returns a copy of the node with other ports and another data directory. The copy is not started.
    #[must_use]
    pub fn copy_with(&self, data_dir: PathBuf) -> Self {
        Self {
            name: self.name.clone(),
            http: super::free_address(),
            quic: super::free_address(),
            advertise: self.advertise,
            host_name: self.host_name.clone(),
            data_dir,
            folder: self.folder.clone(),
            slots: self.slots,
            witness: self.witness,
            tolerated_stall_ms: self.tolerated_stall_ms,
            env: self.env.clone(),
            join: None,
            program: self.program.clone(),
            under: self.under.clone(),
            token: self.token.clone(),
            child: None,
        }
    }

    #[must_use]
    pub fn command(&self) -> Command {
        let own = self.program.clone().unwrap_or_else(program);
        let mut command = match self.under.split_first() {
            Some((first, rest)) => {
                let mut command = Command::new(first);
                command.args(rest).arg(own);
                command
            }
            None => Command::new(own),
        };
        command.args(["start", "--exit-with-stdin", "--name", &self.name]).arg("--data-dir").arg(&self.data_dir);
        command.args(["--http", &self.http.to_string(), "--listen", &self.quic.to_string()]);
        let by_name = self.host_name.as_ref().map(|name| format!("{name}:{}", self.advertise.port()));
        command.args(["--advertise", &by_name.unwrap_or_else(|| self.advertise.to_string())]);
        match self.witness {
            true => command.arg("--witness"),
            false => command.args(["--slots", &self.slots.to_string()]),
        };
        if !self.http.ip().is_loopback() {
            // This network belongs to the test.
            command.arg("--insecure-http");
        }
        if let Some((at, token)) = &self.join {
            command.args(["--join", at]).env("RELAIS_JOIN_TOKEN", token);
        }
        command.env("RELAIS_TOLERATED_STALL_MS", self.tolerated_stall_ms.to_string());
        // Many tests stop a node whose jobs never end.
        command.env("RELAIS_STOP_TIMEOUT", "5s");
        command.envs(self.env.iter().map(|(name, value)| (name, value))).env("NO_COLOR", "1");
        // Signals for the test's process group must not reach the nodes.
        command.process_group(0).stdin(Stdio::piped()).stdout(self.file("out")).stderr(self.file("log"));
        command
    }

    fn file(&self, kind: &str) -> File {
        let path = self.path(kind);
        OpenOptions::new().create(true).append(true).open(&path).unwrap_or_else(|e| panic!("{}: {e}", path.display()))
    }

    fn path(&self, kind: &str) -> PathBuf {
        self.folder.join(format!("{}.{kind}", self.name))
    }

    /// Returns its standard output, from all runs.
    #[must_use]
    pub fn output(&self) -> String {
        std::fs::read_to_string(self.path("out")).unwrap_or_default()
    }

    /// Returns its log, from all runs.
    #[must_use]
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    /// Returns its process id.
    ///
    /// # Panics
    /// When it does not run.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.as_ref().unwrap_or_else(|| panic!("{} does not run", self.name)).id()
    }

    /// Returns the CPU time that its process has used, without that of its jobs. It has steps of 10 ms.
    ///
    /// # Panics
    /// When it does not run.
    #[must_use]
    pub fn cpu_time(&self) -> Duration {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.pid())).expect("a process");
        let ticks = stat.rsplit_once(')').expect("a name").1.split_whitespace().skip(11).take(2);
        Duration::from_millis(ticks.map(|ticks| 10 * ticks.parse::<u64>().expect("a number")).sum())
    }

    /// Sends a signal to its process.
    ///
    /// # Panics
    /// When it does not run.
    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.pid()).expect("a process id"));
        kill(pid, signal).unwrap_or_else(|error| panic!("{} could not be sent {signal}: {error}", self.name));
    }

    /// Kills it with SIGKILL.
    pub fn kill(&mut self) {
        self.signal(Signal::SIGKILL);
        self.reap(Duration::from_secs(10));
    }

    /// Stops it with SIGTERM and waits for its end.
    ///
    /// # Panics
    /// When it takes longer than `limit`.
    pub fn stop(&mut self, limit: Duration) -> ExitStatus {
        self.signal(Signal::SIGTERM);
        self.reap(limit)
    }

    /// Waits for the end of its process.
    ///
    /// # Panics
    /// When that takes longer than `limit`.
    pub fn reap(&mut self, limit: Duration) -> ExitStatus {
        let mut child = self.child.take().unwrap_or_else(|| panic!("{} does not run", self.name));
        let ended = look_for(limit, || child.try_wait().expect("a child can be waited for"));
        ended.unwrap_or_else(|| {
            self.child = Some(child);
            panic!("{} did not end within {limit:?}", self.name)
        })
    }

    pub fn runs(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| child.try_wait().is_ok_and(|ended| ended.is_none()))
    }

    #[must_use]
    pub fn client(&self) -> Http {
        Http::new(self.http, BUSY_LIMIT)
    }

    /// Sends one request, and returns `None` if there is no answer.
    #[must_use]
    pub fn ask(&self, method: &str, target: &str, body: &str) -> Option<Answer> {
        let bearer = self.token.as_ref().map(|token| format!("Bearer {token}"));
        let mut headers: Vec<(&str, &str)> = Vec::new();
        if let Some(bearer) = &bearer {
            headers.push(("Authorization", bearer.as_str()));
        }
        if !body.is_empty() {
            headers.push(("Content-Type", "application/json"));
        }

        let status =
            self.child.as_ref().and_then(|child| std::fs::read_to_string(format!("/proc/{}/status", child.id())).ok());
        let is_awake = status.is_some_and(|status| !status.contains("State:\tT"));
        Http::new(self.http, if is_awake { BUSY_LIMIT } else { REQUEST_LIMIT })
            .send(method, target, &headers, body.as_bytes())
            .ok()
    }

    /// Reads JSON, and returns `None` unless the answer is 200.
    #[must_use]
    pub fn read(&self, target: &str) -> Option<Value> {
        self.ask("GET", target, "").filter(|answer| answer.status == 200).map(|answer| answer.json())
    }

    /// Returns a metric, or `None` if there is none with this name.
    #[must_use]
    pub fn figure(&self, name: &str) -> Option<u64> {
        let page = self.ask("GET", "/metrics", "")?.text();
        let mut rows = page.lines().filter_map(|line| line.split_once(' '));
        rows.find(|(known, _)| *known == name).and_then(|(_, value)| value.parse().ok())
    }

    /// Returns the folder of its journal.
    #[must_use]
    pub fn journal(&self) -> PathBuf {
        self.data_dir.join("journal")
    }

    /// Returns the folder of its log file.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // It may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
