//! The first process of a container. The node mounts its own program into each container for this.
//!
//! ```text
//!   spawner ── holds a lock on ──► request ──► init ── starts ──► command
//!   node    ◄───────────────────── report  ◄──┘
//! ```
//!
//! Init waits for the lock, and exits when it gets it. The kernel frees the lock however the spawner ends, and kills all
//! processes of a container with its first one. So the end of a container needs neither the node nor the engine.
//!
//! The report says whether the command has started, and how it has ended. The exit code of an engine does not tell that.
//!
//! During an upgrade, a node mounts the program of the next version. So the two files may only gain optional fields.

use super::grace::GracePeriod;
use super::processes::{self, Children, EndedChild};
use super::usage;
use crate::control_groups::{OomScore, Shortages};
use nix::sys::stat::{Mode, umask};
use relais_protocol::jobs::usage::Usage;
use rustix::process::{Signal, WaitStatus};
use serde::{Deserialize, Serialize};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The arguments that make the program the first process.
pub(crate) const RUN: [&str; 2] = ["__spawner", "--init"];
/// The arguments before another command that runs with the variables of the job.
pub(crate) const ENTER: [&str; 2] = ["__spawner", "--enter"];
/// Where the container has the [`Request`].
pub(crate) const REQUEST_FILE: &str = "/.relais/request";
/// Where the container has the [`Report`].
pub(crate) const REPORT_FILE: &str = "/.relais/report";
/// The signals that are passed on to the command.
const PASSED_ON: [Signal; 6] = [Signal::TERM, Signal::HUP, Signal::INT, Signal::QUIT, Signal::USR1, Signal::USR2];
/// The exit code if the command has no result.
const NO_RESULT: u8 = 126;

/// What to run. The engine never sees the variables, so it can't store their secrets on a disk.
#[derive(Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) argv: Vec<String>,
    /// They override those of the image.
    pub(crate) env: Vec<(String, String)>,
    /// The working folder, unless the engine has entered it.
    pub(crate) cwd: Option<PathBuf>,
    pub(crate) umask: u32,
    /// The signal that the command gets in place of SIGTERM.
    pub(crate) stop_signal: Option<i32>,
}

/// What has become of the command.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Report {
    NotStarted(String),
    Started,
    Ended { code: Option<i32>, signal: Option<i32>, shortages: Shortages, usage: Option<Usage> },
}

impl Report {
    fn write(&self) -> io::Result<()> {
        fs::write(REPORT_FILE, serde_json::to_vec(self)?)
    }
}

impl Request {
    fn read() -> io::Result<Self> {
        Ok(serde_json::from_slice(&fs::read(REQUEST_FILE)?)?)
    }

    fn command(&self, argv: &[impl AsRef<OsStr>]) -> io::Result<Command> {
        let (program, arguments) = argv.split_first().ok_or_else(|| io::Error::other("there is no command"))?;
        if let Some(cwd) = &self.cwd {
            let refused = |error| io::Error::other(format!("can't change directory to `{}`: {error}", cwd.display()));
            std::env::set_current_dir(cwd).map_err(refused)?;
        }

        let mut command = Command::new(program);
        command.args(arguments).envs(self.env.iter().cloned());
        Ok(command)
    }
}

/// Returns `None` at once unless the arguments of this process begin with [`RUN`] or [`ENTER`].
pub(super) fn main() -> Option<ExitCode> {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let ended = match arguments.split_first_chunk::<2>()? {
        (mode, _) if *mode == RUN => run(),
        (mode, argv) if *mode == ENTER => Request::read().and_then(|request| Err(request.command(argv)?.exec())),
        _ => return None,
    };

    Some(ExitCode::from(ended.unwrap_or_else(|error| {
        eprintln!("relais: can't run the command in its container: {error}");
        NO_RESULT
    })))
}

fn run() -> io::Result<u8> {
    let mut signals = Signals::listen()?;
    let request = Request::read()?;
    end_with_spawner()?;
    // The options of the node can put another init in front of this one.
    nix::sys::prctl::set_child_subreaper(true)?;
    umask(Mode::from_bits_truncate(request.umask));

    let mut command = request.command(&request.argv)?;
    // Before the start, since the command could use up the memory of the container at once.
    Report::Started.write()?;
    let leader = match OomScore::open().start_child(|| command.process_group(0).spawn()) {
        Ok(child) => child.id() as i32,
        Err(error) => {
            let program = command.get_program().display();
            Report::NotStarted(format!("the program `{program}` is missing from the image or can't be run: {error}"))
                .write()?;
            return Ok(NO_RESULT);
        }
    };

    let stop_signal = request.stop_signal.and_then(Signal::from_named_raw).unwrap_or(Signal::TERM);
    let status = wait_for_end(leader, stop_signal, &mut signals)?;
    let code = status.exit_status();
    let shortages = Shortages::of_this_container();
    Report::Ended { code, signal: status.terminating_signal(), shortages, usage: usage::of_children() }.write()?;
    Ok(code.map_or(NO_RESULT, |code| code as u8))
}

/// Lets this process exit as soon as the spawner no longer holds its lock.
fn end_with_spawner() -> io::Result<()> {
    let lifeline = File::open(REQUEST_FILE)?;
    if lifeline.try_lock_shared().is_ok() {
        return Err(io::Error::other("the attempt has already finished"));
    }

    std::thread::Builder::new().spawn(move || {
        while lifeline.lock_shared().is_err_and(|error| error.kind() == io::ErrorKind::Interrupted) {}
        // With `--pid=host`, the kernel does not do this.
        if std::process::id() != 1 {
            Children::open().descendants(|_| false).into_iter().for_each(processes::kill_process);
        }
        std::process::exit(NO_RESULT.into());
    })?;
    Ok(())
}

/// Waits for the end of the command, and after a SIGTERM also for that of all other processes.
fn wait_for_end(leader: i32, stop_signal: Signal, signals: &mut Signals) -> io::Result<WaitStatus> {
    let mut leader_status = None;
    let mut is_stopping = false;
    // A suspended process handles SIGTERM only after it continues.
    let terminate_all = || GracePeriod::begin(leader, Children::open().direct()).signal(Signal::CONT);
    loop {
        for signal in signals.wait()? {
            if signal == Signal::TERM && !is_stopping {
                is_stopping = true;
                if stop_signal == Signal::TERM {
                    terminate_all();
                } else {
                    processes::signal_process(leader, stop_signal);
                }
            } else if signal != Signal::TERM && leader_status.is_none() {
                processes::signal_process(leader, signal);
            }
        }

        while let Some((pid, status)) = processes::reap(None) {
            if pid == leader {
                leader_status.get_or_insert(status);
                // A program with a signal of its own stops its workers itself. These are the ones that it has left.
                if is_stopping && stop_signal != Signal::TERM {
                    terminate_all();
                }
            }
        }
        if let Some(status) = leader_status
            && (!is_stopping || matches!(processes::peek_ended(), EndedChild::Childless))
        {
            return Ok(status);
        }
    }
}

/// The signals that this process gets.
struct Signals {
    wakeups: UnixStream,
    arrived: [(Signal, Arc<AtomicBool>); PASSED_ON.len()],
}

impl Signals {
    fn listen() -> io::Result<Self> {
        let (wakeups, waker) = UnixStream::pair()?;
        let arrived = PASSED_ON.map(|signal| (signal, Arc::default()));
        for (signal, flag) in &arrived {
            signal_hook::flag::register(signal.as_raw(), Arc::clone(flag))?;
            signal_hook::low_level::pipe::register(signal.as_raw(), waker.try_clone()?)?;
        }
        signal_hook::low_level::pipe::register(signal_hook::consts::SIGCHLD, waker)?;
        Ok(Self { wakeups, arrived })
    }

    /// Waits for a signal or for the end of a child. Returns the signals to pass on.
    fn wait(&mut self) -> io::Result<Vec<Signal>> {
        self.wakeups.read_exact(&mut [0])?;
        let arrived = self.arrived.iter().filter(|(_, flag)| flag.swap(false, Ordering::SeqCst));
        Ok(arrived.map(|(signal, _)| *signal).collect())
    }
}
