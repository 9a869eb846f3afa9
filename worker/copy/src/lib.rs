//! The engine of copy jobs. It runs as a child process of the node, like the command of an `exec` job.
//!
//! An [`attempt`] opens its two [`ends`], each a [`store`]. The [`plan`] pairs their files, and the [`survey`] checks
//! it, also for an [`overlap`]. The [`job`] decides for each file, and a [`transfer`] moves its bytes. One end may be [`far`].

mod artifacts;
mod attempt;
mod checkpoint;
mod complete;
mod ends;
mod error;
mod far;
mod files;
mod filing;
mod host;
mod job;
mod listing;
mod matches;
mod merge;
mod outbox;
mod overlap;
mod plan;
mod reading;
mod report;
mod scan;
mod seen;
mod sql;
mod store;
mod survey;
mod tables;
mod throttle;
mod transfer;
mod wait;

pub use outbox::serve_outbox;

use error::{Error, Kind, Result};
use relais_formats::Task;
use serde_json::{Map, Value};
use std::process::ExitCode;

/// The member of an engine's result that says why it has failed.
pub const RESULT_ERROR: &str = "error";
const ERROR_BYTES_MAX: usize = 4 << 10;
const NICE: i32 = 10;

/// Runs the [`Task`] on standard input. Call it outside of any async runtime.
///
/// After a failure, the result has the message in its member [`RESULT_ERROR`], and it is the last line of standard error. The
/// exit code is then 1 if a retry can help, and 2 if not.
pub fn main() -> ExitCode {
    let Err(error) = run() else { return ExitCode::SUCCESS };
    let message = report::printable(&error.message);
    // Thousands of looks must leave no output behind.
    if error.kind != Kind::Awaited {
        eprintln!("{message}");
    }
    let mut result: Map<String, Value> = host::read(host::RESULT).unwrap_or_default();
    result.insert(RESULT_ERROR.to_owned(), message[..message.floor_char_boundary(ERROR_BYTES_MAX)].into());
    // If this fails, the job's error has the exit code, and its output has the message.
    drop(host::write(host::RESULT, &result));
    ExitCode::from(if error.kind.retry_can_help() { 1 } else { 2 })
}

fn run() -> Result<()> {
    // The parser's message could quote a secret.
    let task = serde_json::from_reader(std::io::stdin().lock())
        .map_err(|_| Kind::Fatal.because("no valid task on standard input; use `relais copy` to start a copy"))?;
    // The node comes first. Threads and `ssh` inherit this.
    if rustix::process::getpriority_process(None)? < NICE {
        let _ = rustix::process::setpriority_process(None, NICE);
    }
    // Jobs start with 077, which would hide new folders from those who use the files.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let result = match task {
        Task::Copy(task) => runtime.block_on(Box::pin(attempt::run(task))),
        Task::Sql(task) => runtime.block_on(Box::pin(sql::run(task))),
        Task::Kept(task) => runtime.block_on(Box::pin(artifacts::run(task))),
        Task::Serve { copy, .. } => runtime.block_on(Box::pin(ends::serve(copy))),
        Task::Wait(task) => runtime.block_on(Box::pin(wait::run(task))),
        Task::Files(task) => runtime.block_on(Box::pin(files::run(task))),
        Task::Scan(task) => runtime.block_on(Box::pin(scan::run(task))),
        Task::Test(task) => runtime.block_on(ends::test(task)).and_then(|warning| {
            host::write(host::RESULT, &serde_json::json!({"ok": true, "warning": warning})).map_err(Error::scratch)
        }),
    };
    runtime.shutdown_background();
    result
}
