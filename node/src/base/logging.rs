//! Log lines: written to standard error, as text or JSON, and filtered by `RELAIS_LOG`.
//!
//! In JSON, each line is one object with `timestamp`, `level`, `message`, `target` and the fields of the event. Panics
//! and fatal errors are such lines, too.
//!
//! One thread writes all lines, so a full pipe or disk stops nothing else. A node must not use `println!` or `eprintln!`,
//! which block and panic.

mod queue;
mod writer;

pub(crate) use writer::lost_lines;

use queue::Stream;
use relais_host::config::LogFormat;
use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::IsTerminal;
use std::panic::PanicHookInfo;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tracing_subscriber::EnvFilter;
use writer::LogWriter;

/// The filter if `RELAIS_LOG` is not set.
const DEFAULT: &str = "info";
/// Libraries that log each heartbeat, each failed connection or each malformed request. `RELAIS_LOG` can set other
/// levels for them.
const QUIET: [&str; 6] =
    ["openraft=off", "sled=warn", "quinn=warn", "foca=warn", "actix_server=warn", "actix_http=off"];
/// Logged with any value of `RELAIS_LOG`.
const ALWAYS: &str = "panic=error,last_words=error";

/// Packages that were a part of another one in release 0.1.0: a level for the old one still holds for them.
const SPLIT: [(&str, &[&str]); 2] = [
    ("relais_node=", &["relais_api", "relais_cli", "relais_host", "relais_transport"]),
    ("relais_dispatcher=", &["relais_core", "relais_journal"]),
];

/// The folders of this package. In release 0.5.0 their modules were at the top, and a level for such a path still holds.
const FOLDERS: [&str; 5] = ["base", "cluster", "jobs", "operations", "run"];
/// Modules that had another name in that release.
const RENAMED: [(&str, &str); 7] = [
    ("audit", "replica_check"),
    ("copy_guard", "duplicate_guard"),
    ("job_checkpoints", "checkpoints"),
    ("job_files", "files"),
    ("job_inputs", "inputs"),
    ("limits_watch", "shortage_watch"),
    ("limits", "shortages"),
];

/// How long a process that ends waits for its last lines.
const FLUSH_LIMIT: Duration = Duration::from_secs(2);
/// The same after a panic. It is short, because the node usually goes on.
const PANIC_FLUSH_LIMIT: Duration = Duration::from_millis(100);

static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Starts logging. Further calls in one process change nothing.
pub(crate) fn init(format: LogFormat) {
    let requested = std::env::var("RELAIS_LOG").unwrap_or_else(|_| DEFAULT.to_owned());
    let split = [levels_of_split_packages(&requested), levels_of_moved_modules(&requested)].concat();
    let quiet = QUIET.into_iter().filter(|quiet| !requested.contains(quiet.split('=').next().unwrap_or_default()));
    let all: Vec<&str> = quiet.chain(split.iter().map(String::as_str)).chain([requested.as_str(), ALWAYS]).collect();
    let filter = EnvFilter::try_new(all.join(",")).unwrap_or_else(|_| EnvFilter::new(DEFAULT));
    let ansi = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| LogWriter).with_ansi(ansi);
    // The library would report its own errors with `eprintln!`.
    let builder = builder.log_internal_errors(false);
    // Tests start several nodes in one process. All of them use the format of the first one.
    let installed = match format {
        LogFormat::Text => builder.with_target(false).try_init(),
        LogFormat::Json => builder.json().flatten_event(true).try_init(),
    };
    if installed.is_ok() {
        IS_JSON.store(matches!(format, LogFormat::Json), Ordering::Release);
        std::panic::set_hook(Box::new(log_panic));
    }
}

fn levels_of_split_packages(requested: &str) -> Vec<String> {
    let levels = requested.split(',').flat_map(|directive| {
        let split = SPLIT.iter().filter_map(move |(old, new)| Some((directive.trim().strip_prefix(old)?, new)));
        split.flat_map(|(level, new)| new.iter().map(move |package| format!("{package}={level}")))
    });
    levels.collect()
}

fn levels_of_moved_modules(requested: &str) -> Vec<String> {
    let modules = requested.split(',').filter_map(|directive| directive.trim().strip_prefix("relais_node::"));
    let levels = modules.flat_map(|old| {
        let renamed = RENAMED.iter().find_map(|(was, is)| Some(format!("{is}{}", old.strip_prefix(was)?)));
        FOLDERS.map(|folder| format!("relais_node::{folder}::{}", renamed.as_deref().unwrap_or(old)))
    });
    levels.collect()
}

fn log_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let place = panic.location().map(ToString::to_string).unwrap_or_default();
    let message = panic.payload_as_str().unwrap_or("panic without a message");
    let trace = Backtrace::capture();
    let trace = (trace.status() == BacktraceStatus::Captured).then(|| trace.to_string());

    if IS_JSON.load(Ordering::Acquire) {
        tracing::error!(target: "panic", thread = thread.name(), place, backtrace = trace, "{message}");
    } else {
        let name = thread.name().unwrap_or("<unnamed>");
        let text = format!("thread '{name}' panicked at {place}:\n{message}\n{}", trace.unwrap_or_default());
        writer::send(Stream::Stderr, text.into_bytes());
    }
    writer::flush(PANIC_FLUSH_LIMIT);
}

/// Prints an error for the operator, such as the reason why the process ends. It waits like [`flush`].
pub(crate) fn print_error(message: &str) {
    if IS_JSON.load(Ordering::Acquire) {
        tracing::error!(target: "last_words", "{message}");
    } else {
        writer::send(Stream::Stderr, format!("relais: {message}\n").into_bytes());
    }
    flush();
}

/// Prints a line to standard output.
pub(crate) fn print_line(line: &str) {
    writer::send(Stream::Stdout, format!("{line}\n").into_bytes());
}

/// Waits a short time for the lines so far to be written. Call it before the process ends or replaces itself.
pub(crate) fn flush() {
    writer::flush(FLUSH_LIMIT);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_of_packages_that_were_split_still_hold() {
        assert_eq!(
            levels_of_split_packages("info,relais_dispatcher=debug"),
            ["relais_core=debug", "relais_journal=debug"]
        );
        assert_eq!(levels_of_split_packages("relais_node=off").len(), 4);
        assert!(levels_of_split_packages("info,relais_node::inbound=debug").is_empty());
    }

    #[test]
    fn levels_of_modules_that_have_moved_still_hold() {
        let levels = levels_of_moved_modules("info,relais_node::voters=debug, relais_node::job_files=off");
        for level in ["relais_node::cluster::voters=debug", "relais_node::jobs::files=off"] {
            assert!(levels.iter().any(|one| one == level), "{levels:?}");
        }
    }
}
