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

/// The packages that also get the level of `relais_node`.
const NODE_PACKAGES: [&str; 4] = ["relais_api", "relais_cli", "relais_host", "relais_transport"];

/// How long a process that ends waits for its last lines.
const FLUSH_LIMIT: Duration = Duration::from_secs(2);
/// The same after a panic. It is short, because the node usually goes on.
const PANIC_FLUSH_LIMIT: Duration = Duration::from_millis(100);

static IS_JSON: AtomicBool = AtomicBool::new(false);

/// Starts logging. Further calls in one process change nothing.
pub(crate) fn init(format: LogFormat) {
    let requested = std::env::var("RELAIS_LOG").unwrap_or_else(|_| DEFAULT.to_owned());
    let implied = levels_of_node_packages(&requested);
    let quiet = QUIET.into_iter().filter(|quiet| !requested.contains(quiet.split('=').next().unwrap_or_default()));
    let all: Vec<&str> = quiet.chain(implied.iter().map(String::as_str)).chain([requested.as_str(), ALWAYS]).collect();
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

fn levels_of_node_packages(requested: &str) -> Vec<String> {
    let levels = requested.split(',').filter_map(|directive| directive.trim().strip_prefix("relais_node="));
    levels.flat_map(|level| NODE_PACKAGES.map(|package| format!("{package}={level}"))).collect()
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
    fn the_level_of_relais_node_applies_to_its_packages() {
        assert_eq!(
            levels_of_node_packages("info, relais_node=debug"),
            ["relais_api=debug", "relais_cli=debug", "relais_host=debug", "relais_transport=debug"]
        );
        assert!(levels_of_node_packages("info,relais_node::run=debug").is_empty());
    }
}
