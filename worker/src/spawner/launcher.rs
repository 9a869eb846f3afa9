//! The launcher: for a moment, a new process runs this program, and then becomes the command of the job. Meanwhile it
//! enters the control group of the attempt and changes to the user of the job, which no other process can do for it.
//!
//! ```text
//!   spawner ── file in memory with the request ──► launcher ── execve ──► command
//!              file in memory with the error   ◄── if that fails
//! ```
//!
//! The environment of the job is in the file, too. It must not affect the launcher, which may still be root.

use super::messages::{RunAs, StartRequest};
use crate::control_groups;
use nix::unistd::{Gid, Uid};
use serde::{Deserialize, Serialize};
use std::ffi::{CString, OsStr};
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::os::fd::AsRawFd;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// The argument before the path of the file. The spawner's own arguments come first.
pub(super) const FLAG: &str = "--launch";

/// Why a launcher could not start the command.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LaunchError {
    /// The error number, if the command itself was refused.
    pub(super) errno: Option<i32>,
    pub(super) message: String,
}

/// The spawner's side of a launcher.
pub(super) struct Launch {
    file: File,
}

impl Launch {
    /// Writes the request for the launcher.
    ///
    /// # Errors
    /// If there is not enough memory, or too many files are open.
    pub(super) fn new(request: &StartRequest) -> io::Result<Self> {
        let file = File::from(rustix::fs::memfd_create("launch", rustix::fs::MemfdFlags::CLOEXEC)?);
        write_json(&file, request)?;
        Ok(Self { file })
    }

    /// Returns the command that starts the launcher.
    pub(super) fn command(&self) -> Command {
        // Also after an upgrade has replaced the file, this is the program that runs now.
        let mut command = Command::new("/proc/self/exe");
        let file = format!("/proc/{}/fd/{}", std::process::id(), self.file.as_raw_fd());
        command.args(std::env::args_os().skip(1)).args([FLAG, &file]).env_clear().current_dir("/");
        command
    }

    /// Returns why the command was not started, if that is so. Call this after the process has ended.
    pub(super) fn error(&self) -> Option<LaunchError> {
        read_json(&self.file).ok()
    }
}

/// Runs the launcher. It returns only if the command can't be started.
pub(super) fn main(file: &OsStr) -> ExitCode {
    let error = match File::options().read(true).write(true).open(file) {
        Ok(file) => {
            let Err(error) = launch(&file);
            // If this fails, too, the job fails with the exit code.
            write_json(&file, &error).map_err(|error| error.to_string()).err()
        }
        Err(error) => Some(error.to_string()),
    };
    if let Some(error) = error {
        eprintln!("relais: can't start a job's command: {error}");
    }
    ExitCode::from(126)
}

fn launch(file: &File) -> Result<!, LaunchError> {
    let failed =
        |what: String| move |error: io::Error| LaunchError { errno: None, message: format!("{what}: {error}") };
    let request: StartRequest = read_json(file).map_err(failed("can't read the start request".to_owned()))?;
    file.set_len(0).map_err(failed("can't clear the start request".to_owned()))?;
    control_groups::OomScore::open().become_job();
    if let Some(group) = &request.group {
        control_groups::enter(&group.folder).map_err(failed("can't join the job's control group".to_owned()))?;
    }
    if let Some(user) = &request.user {
        become_user(user).map_err(failed(format!("can't switch to user `{}`", user.name)))?;
    }
    std::env::set_current_dir(&request.cwd)
        .map_err(failed(format!("can't change directory to `{}`", request.cwd.display())))?;
    // Rust programs ignore this signal, and commands would inherit that. They don't inherit a handler.
    let handled = signal_hook::flag::register(signal_hook::consts::SIGPIPE, Arc::new(AtomicBool::new(false)));
    handled.map_err(failed("can't reset the SIGPIPE handler".to_owned()))?;
    let Err(error) = execute(&request);
    Err(LaunchError { errno: error.raw_os_error(), message: error.to_string() })
}

fn execute(request: &StartRequest) -> io::Result<!> {
    let text = |bytes: &[u8]| CString::new(bytes).map_err(io::Error::other);
    let program = text(request.program.as_os_str().as_encoded_bytes())?;
    let arguments = request.argv.iter().map(|argument| text(argument.as_bytes())).collect::<io::Result<Vec<_>>>()?;
    let variables = request.env.iter().map(|(name, value)| text(format!("{name}={value}").as_bytes()));
    let variables = variables.collect::<io::Result<Vec<_>>>()?;
    nix::unistd::execve(&program, &arguments, &variables).map_err(io::Error::from)
}

/// Gives this process the rights of the user, and no others.
fn become_user(user: &RunAs) -> io::Result<()> {
    let group = Gid::from_raw(user.gid);
    nix::unistd::initgroups(&CString::new(user.name.as_str())?, group)?;
    nix::unistd::setgid(group)?;
    nix::unistd::setuid(Uid::from_raw(user.uid))?;
    Ok(())
}

fn write_json<T: Serialize>(mut file: &File, value: &T) -> io::Result<()> {
    file.set_len(0)?;
    file.rewind()?;
    let mut writer = BufWriter::new(file);
    serde_json::to_writer(&mut writer, value)?;
    writer.flush()
}

fn read_json<T: serde::de::DeserializeOwned>(mut file: &File) -> io::Result<T> {
    file.rewind()?;
    let mut text = Vec::new();
    BufReader::new(file).read_to_end(&mut text)?;
    Ok(serde_json::from_slice(&text)?)
}
