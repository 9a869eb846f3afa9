//! Runs the [`CleanUp`] commands of processes that have ended.

use super::clock::boot_ms;
use super::complaints::complain;
use super::messages::CleanUp;
use super::processes;
use super::starts::Start;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::process::{Command, Stdio};

/// A command that takes longer than this is killed, in ms.
const LIMIT_MS: u64 = 30_000;

/// The locked file without which a container ends.
pub(super) struct Lifeline(File);

impl Drop for Lifeline {
    fn drop(&mut self) {
        // To close the file is not enough: a process whose start hangs has a copy of each descriptor.
        self.0.unlock().ok();
    }
}

/// Locks the lifeline of a container, until the result is dropped.
pub(super) fn hold_lifeline(clean_up: &CleanUp) -> io::Result<Lifeline> {
    let file = File::open(&clean_up.lifeline)?;
    file.try_lock()?;
    Ok(Lifeline(file))
}

struct RunningCommand {
    token: u64,
    deadline_ms: u64,
    start: Start,
}

/// The commands that wait for the end of their processes, and those that run.
#[derive(Default)]
pub(super) struct CleanUps {
    /// By the token of the process.
    waiting: BTreeMap<u64, CleanUp>,
    /// By the process id of the command.
    running: BTreeMap<i32, RunningCommand>,
}

impl CleanUps {
    pub(super) fn add(&mut self, token: u64, command: Option<CleanUp>) {
        self.waiting.extend(command.map(|command| (token, command)));
    }

    /// Starts the command of a process, if it has one.
    pub(super) fn start(&mut self, token: u64) {
        let Some(CleanUp { program, arguments, env, .. }) = self.waiting.remove(&token) else { return };
        let mut command = Command::new(&program);
        command.args(arguments).env_clear().envs(env).current_dir("/");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        match Start::begin(command) {
            Ok(start) => {
                self.running.insert(start.pid, RunningCommand { token, deadline_ms: boot_ms() + LIMIT_MS, start });
            }
            Err(error) => complain(&format!("can't run {} to clean up after a job: {error}", program.display())),
        }
    }

    /// Drops the command of a process that never ran.
    pub(super) fn forget(&mut self, token: u64) {
        self.waiting.remove(&token);
    }

    pub(super) fn is_any_running(&self) -> bool {
        !self.running.is_empty()
    }

    /// Starts all commands. Returns whether there were any.
    pub(super) fn start_all(&mut self) -> bool {
        let tokens: Vec<u64> = self.waiting.keys().copied().collect();
        tokens.iter().for_each(|token| self.start(*token));
        !tokens.is_empty()
    }

    /// Returns whether a process has a command that has not ended.
    pub(super) fn is_open(&self, token: u64) -> bool {
        self.waiting.contains_key(&token) || self.running.values().any(|command| command.token == token)
    }

    /// Returns whether a child is one of the commands.
    pub(super) fn has(&self, pid: i32) -> bool {
        self.running.contains_key(&pid)
    }

    /// Notes the end of any child.
    pub(super) fn ended(&mut self, pid: i32) {
        self.running.remove(&pid);
    }

    /// Kills the commands that take too long. Nothing waits for their end, since they may hang in the kernel.
    pub(super) fn kill_overdue(&mut self) {
        self.running.retain(|pid, command| {
            if let Some(error) = command.start.take_error() {
                complain(&format!("can't run the command that cleans up after a job: {error}"));
                return false;
            }

            let is_overdue = command.deadline_ms <= boot_ms();
            if is_overdue {
                processes::kill_group(*pid);
            }
            !is_overdue
        });
    }
}
