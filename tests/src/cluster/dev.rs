//! Runs `relais dev`, for the tests that are about that command. Other tests use [`Cluster`](super::Cluster).

use super::logs::keep_logs;
use super::program::program;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use relais_test_support::ports::{free_ports, loopback};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

pub struct Dev {
    /// The HTTP address of each node.
    pub addresses: Vec<SocketAddr>,
    directory: PathBuf,
    command: Command,
    process: Child,
}

impl Dev {
    /// Starts the command in `directory`, without waiting for its nodes.
    #[must_use]
    pub fn spawn(directory: &Path, nodes: u16, options: &[&str]) -> Self {
        let addresses: Vec<SocketAddr> = free_ports(nodes).map(loopback).collect();
        let quic = loopback(free_ports(nodes).start);

        let mut command = Command::new(program());
        command.args(["dev", "--nodes", &nodes.to_string()]).args(options);
        command.args(["--http", &addresses[0].to_string(), "--listen", &quic.to_string()]);
        command.current_dir(directory).env_remove("RELAIS_TOKEN").stdin(Stdio::null()).stdout(Stdio::piped());
        command.stderr(File::create(directory.join("dev.log")).expect("a log file"));
        let process = command.spawn().expect("the binary runs");
        Self { addresses, directory: directory.to_owned(), command, process }
    }

    /// Presses Ctrl-C, and runs the same command again.
    pub fn restart(&mut self) {
        self.interrupt();
        self.process = self.command.spawn().expect("the binary runs");
    }

    pub fn await_ready(&mut self) {
        let mut lines = BufReader::new(self.process.stdout.as_mut().expect("a pipe")).lines().map_while(Result::ok);
        assert!(lines.any(|line| line.contains("Ctrl-C stops all nodes")), "`relais dev` exited before it was ready");
    }

    /// Presses Ctrl-C. Returns `None` if the command had already exited.
    pub fn interrupt(&mut self) -> Option<ExitStatus> {
        let is_running = self.process.try_wait().ok()?.is_none();
        is_running.then(|| kill(Pid::from_raw(self.process.id().cast_signed()), Signal::SIGINT))?.ok()?;
        self.process.wait().ok()
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        self.interrupt();
        if std::thread::panicking() {
            keep_logs(&self.directory);
        }
    }
}
