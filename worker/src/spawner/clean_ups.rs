//! Runs the [`CleanUp`] commands of processes that have ended.

use super::clock::boot_ms;
use super::messages::CleanUp;
use super::processes;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

/// A command that takes longer than this is killed, in ms.
const LIMIT_MS: u64 = 30_000;

/// Locks the lifeline of a container, until the returned file is closed.
pub(super) fn hold_lifeline(clean_up: &CleanUp) -> io::Result<File> {
    let file = File::open(&clean_up.lifeline)?;
    file.try_lock()?;
    Ok(file)
}

/// The commands that wait for the end of their processes, and those that run.
#[derive(Default)]
pub(super) struct CleanUps {
    /// By the token of the process.
    waiting: BTreeMap<u64, CleanUp>,
    /// The token and the deadline, by the process id of the command.
    running: BTreeMap<i32, (u64, u64)>,
}

impl CleanUps {
    pub(super) fn add(&mut self, token: u64, command: Option<CleanUp>) {
        self.waiting.extend(command.map(|command| (token, command)));
    }

    /// Starts the command of a process, if it has one.
    pub(super) fn start(&mut self, token: u64) {
        let Some(CleanUp { program, arguments, env, .. }) = self.waiting.remove(&token) else { return };
        let mut command = Command::new(&program);
        command.args(arguments).env_clear().envs(env).current_dir("/").process_group(0);
        match command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn() {
            Ok(child) => drop(self.running.insert(child.id() as i32, (token, boot_ms() + LIMIT_MS))),
            Err(error) => eprintln!("relais: can't run {} to clean up after a job: {error}", program.display()),
        }
    }

    /// Starts all commands. Returns whether there were any.
    pub(super) fn start_all(&mut self) -> bool {
        let tokens: Vec<u64> = self.waiting.keys().copied().collect();
        tokens.iter().for_each(|token| self.start(*token));
        !tokens.is_empty()
    }

    /// Returns whether a process has a command that has not ended.
    pub(super) fn is_open(&self, token: u64) -> bool {
        self.waiting.contains_key(&token) || self.running.values().any(|(own, _)| *own == token)
    }

    /// Returns whether a child is one of the commands.
    pub(super) fn has(&self, pid: i32) -> bool {
        self.running.contains_key(&pid)
    }

    /// Notes the end of any child.
    pub(super) fn ended(&mut self, pid: i32) {
        self.running.remove(&pid);
    }

    pub(super) fn kill_overdue(&self) {
        let overdue = self.running.iter().filter(|(_, (_, deadline))| *deadline <= boot_ms());
        overdue.for_each(|(pid, _)| processes::kill_group(*pid));
    }
}
