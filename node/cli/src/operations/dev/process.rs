//! The process of one node. Its log is printed with a prefix, and its exit is reported to the supervisor.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::Command;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;
use tokio::time::timeout;

const LOG_VARIABLE: &str = "RELAIS_LOG";
/// The number of output lines that are kept for error messages.
const KEPT_LINES: usize = 8;
/// Longer lines are cut off.
const MAX_LINE_BYTES: usize = 8 << 10;
/// The time to read remaining output after the exit. A grandchild may keep the pipe open for longer.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(300);

/// A running process. It is killed when this is dropped.
pub(super) struct NodeProcess {
    /// The process id, for messages. To send signals, use [`NodeProcess::signal`].
    pub(super) pid: u32,
    signals: UnboundedSender<Signal>,
    log: Arc<Log>,
}

/// The output of a process.
#[derive(Default)]
struct Log {
    last_lines: Mutex<VecDeque<String>>,
    is_muted: AtomicBool,
}

/// The exit of a process.
#[derive(Debug)]
pub(super) struct Exit {
    /// The index of the node in the plan.
    pub(super) node: usize,
    pub(super) pid: u32,
    pub(super) status: ExitStatus,
    /// The last lines of its output.
    pub(super) last_lines: Vec<String>,
}

impl NodeProcess {
    /// Starts `command` for the node with the index `node`. Its output is printed to standard error, each line after
    /// `prefix`. Its exit is sent to `exits`. Its standard input stays open until this process ends.
    ///
    /// # Errors
    /// If the process can't be started.
    pub(super) fn start(
        mut command: Command,
        node: usize,
        prefix: &str,
        exits: UnboundedSender<Exit>,
    ) -> std::io::Result<Self> {
        // With its own process group, the node does not get the terminal's Ctrl-C. The supervisor stops it instead.
        command.process_group(0).kill_on_drop(true);
        if !is_verbose() {
            command.env(LOG_VARIABLE, "warn");
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.spawn()?;
        let pid = process.id().unwrap_or_default();
        let log = Arc::new(Log::default());
        let mut readers = Vec::new();
        // Standard output has the node's addresses, which the summary shows, too.
        readers.extend(process.stdout.take().map(|out| print_lines(out, is_verbose().then_some(prefix), &log)));
        readers.extend(process.stderr.take().map(|out| print_lines(out, Some(prefix), &log)));
        let (signals, signal_receiver) = unbounded_channel();
        let ended_log = Arc::clone(&log);
        tokio::spawn(async move {
            let stdin = process.stdin.take();
            let status = wait(&mut process, signal_receiver).await;
            drop(stdin);
            for reader in readers {
                drop(timeout(DRAIN_TIMEOUT, reader).await);
            }
            let last_lines = ended_log.last_lines.lock().iter().cloned().collect();
            // This fails if the supervisor is already gone, which is fine.
            drop(exits.send(Exit { node, pid, status, last_lines }));
        });
        Ok(Self { pid, signals, log })
    }

    /// Stops printing the node's output, unless the user has asked for its log.
    pub(super) fn mute(&self) {
        self.log.is_muted.store(!is_verbose(), Ordering::Relaxed);
    }

    /// Sends a signal to the process. Does nothing if it has ended.
    pub(super) fn signal(&self, signal: Signal) {
        let _ = self.signals.send(signal);
    }
}

/// Waits for the exit and forwards signals. Signals are only sent here, where the process id can't have been reused
/// yet.
async fn wait(process: &mut tokio::process::Child, mut signals: UnboundedReceiver<Signal>) -> ExitStatus {
    loop {
        let signal = tokio::select! {
            status = process.wait() => return status.unwrap_or_else(|_| ExitStatus::from_raw(0)),
            signal = signals.recv() => signal.unwrap_or(Signal::SIGKILL),
        };
        let pid = process.id().and_then(|pid| i32::try_from(pid).ok());
        if let Some(pid) = pid {
            // This fails if the process has just ended, which is fine.
            let _ = kill(Pid::from_raw(pid), signal);
        }
        if signals.is_closed() {
            return process.wait().await.unwrap_or_else(|_| ExitStatus::from_raw(0));
        }
    }
}

/// Returns whether the user has chosen what the nodes log. Otherwise only warnings and errors are printed.
fn is_verbose() -> bool {
    std::env::var_os(LOG_VARIABLE).is_some()
}

/// Prints each line after `prefix`, and keeps the last ones in `log`. Without a prefix, the lines are dropped.
fn print_lines(out: impl AsyncRead + Unpin + Send + 'static, prefix: Option<&str>, log: &Arc<Log>) -> JoinHandle<()> {
    let (prefix, log) = (prefix.map(str::to_owned), Arc::clone(log));
    tokio::spawn(async move {
        let mut out = BufReader::new(out);
        let mut line = Vec::new();
        while let Ok(true) = next_line(&mut out, &mut line).await {
            let text = String::from_utf8_lossy(&line).into_owned();
            let Some(prefix) = prefix.as_ref().filter(|_| !log.is_muted.load(Ordering::Relaxed)) else { continue };
            crate::shared::terminal::write_error_after(prefix, &format!("{text}\n"));
            let mut last = log.last_lines.lock();
            if last.len() == KEPT_LINES {
                last.pop_front();
            }
            last.push_back(text);
        }
    })
}

/// Reads one line without its line break, at most [`MAX_LINE_BYTES`] of it. Returns `false` at the end of the output.
async fn next_line(out: &mut (impl AsyncBufReadExt + Unpin), line: &mut Vec<u8>) -> std::io::Result<bool> {
    line.clear();
    let mut any = false;
    loop {
        let available = out.fill_buf().await?;
        if available.is_empty() {
            return Ok(any);
        }
        any = true;
        let end = available.iter().position(|byte| *byte == b'\n');
        let piece = &available[..end.unwrap_or(available.len())];
        let space = MAX_LINE_BYTES.saturating_sub(line.len()).min(piece.len());
        line.extend_from_slice(&piece[..space]);
        let consumed = end.map_or(available.len(), |end| end + 1);
        out.consume(consumed);
        if end.is_some() {
            return Ok(true);
        }
    }
}

impl Exit {
    /// Describes the exit: `ended with exit code 1`.
    pub(super) fn describe(&self) -> String {
        match (self.status.code(), self.status.signal()) {
            (Some(code), _) => format!("exited with code {code}"),
            (None, Some(number)) => match Signal::try_from(number) {
                Ok(signal) => format!("was killed by signal {number} ({signal})"),
                Err(_) => format!("was killed by signal {number}"),
            },
            (None, None) => "exited".to_owned(),
        }
    }
}
