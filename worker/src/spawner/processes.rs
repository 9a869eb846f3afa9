//! System calls on processes: children, descendants, signals, and the tags of attempts.

use super::proc_files;
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::time::Duration;

/// Identifies the attempt that a process belongs to, by two environment variables: the job id and the fencing token.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub(super) struct AttemptTag {
    job: String,
    fence: String,
}

const JOB_KEY: &str = "RELAIS_JOB_ID";
const FENCE_KEY: &str = "RELAIS_FENCE";
/// The variable that marks the processes of a job that may go on after its end, and its value. It is in their own
/// environment, so that nothing else has to remember them.
pub const KEEP_VARIABLE: (&str, &str) = ("RELAIS_BACKGROUND", "keep");
/// The variable that marks a process whose parent decides when it stops, and its value.
const SPARE_VARIABLE: (&str, &str) = ("RELAIS_SIGTERM", "spare");
/// The most characters of a command line that are shown.
const COMMAND_LINE_CHARS: usize = 80;
/// How long to wait for a process that starts another program. It is short, because the spawner also enforces leases.
const EXEC_WAIT_MS: u32 = 20;
/// The numbers of fields in proc_pid_stat(5).
const STAT_START_TIME: usize = 22;
const STAT_MEMORY_SIZE: usize = 23;
const STAT_START_OF_CODE: usize = 26;

impl AttemptTag {
    /// Returns the tag in an environment if it has both variables.
    pub(super) fn of<'a>(env: impl Iterator<Item = (&'a str, &'a str)>) -> Option<Self> {
        let (mut job, mut fence) = (None, None);
        for (key, value) in env {
            match key {
                JOB_KEY => job = Some(value.to_owned()),
                FENCE_KEY => fence = Some(value.to_owned()),
                _ => {}
            }
        }
        Some(Self { job: job?, fence: fence? })
    }

    /// Returns the tag that a process was started with. Returns `None` if the process is gone, belongs to another user,
    /// or was started without these variables.
    pub(super) fn of_process(pid: i32) -> Option<Self> {
        Self::of(variables(&environment(pid)))
    }
}

/// Returns whether a process was started with [`KEEP_VARIABLE`].
pub(super) fn is_marked_to_keep(pid: i32) -> bool {
    variables(&environment(pid)).any(|variable| variable == KEEP_VARIABLE)
}

/// Returns whether a process was started with [`SPARE_VARIABLE`].
pub(super) fn is_marked_to_spare(pid: i32) -> bool {
    variables(&environment(pid)).any(|variable| variable == SPARE_VARIABLE)
}

/// Reads the environment that a process was started with. It is empty if that is not possible.
fn environment(pid: i32) -> Vec<u8> {
    read_memory(pid, "environ")
}

/// Reads a file of `/proc` that shows the memory of a process. It is empty if the process is gone or hangs.
fn read_memory(pid: i32, name: &'static str) -> Vec<u8> {
    proc_files::unless_hung(pid, name, move || read_between_execs(pid, name)).unwrap_or_default()
}

/// Reads such a file until it is whole. While the process starts another program, the file is
/// empty or cut short. That is common at the end of a job whose last line is `setsid server &`.
fn read_between_execs(pid: i32, name: &str) -> Vec<u8> {
    let read = || fs::read(format!("/proc/{pid}/{name}")).unwrap_or_default();
    for _ in 0..EXEC_WAIT_MS {
        let bytes = read();
        if !is_in_exec(pid) && bytes == read() {
            return bytes;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    read()
}

/// Returns whether the kernel is loading a new program into a process: it has memory, but no code yet.
fn is_in_exec(pid: i32) -> bool {
    stat_field(pid, STAT_START_OF_CODE) == Some(0) && stat_field(pid, STAT_MEMORY_SIZE) > Some(0)
}

/// Returns a number from `/proc/PID/stat`, or `None` if the process is gone.
fn stat_field(pid: i32, field: usize) -> Option<u64> {
    let bytes = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    // Field 2 is the name. It is in brackets, and may itself contain brackets and spaces.
    text[text.rfind(')')? + 1..].split_ascii_whitespace().nth(field - 3)?.parse().ok()
}

fn variables(environment: &[u8]) -> impl Iterator<Item = (&str, &str)> {
    environment.split(|b| *b == 0).filter_map(|entry| std::str::from_utf8(entry).ok()?.split_once('='))
}

/// Returns whether a process is in this process group, or was started with this tag.
pub(super) fn belongs_to(pid: i32, group: i32, tag: Option<&AttemptTag>) -> bool {
    let group_of = rustix::process::getpgid(Pid::from_raw(pid));
    group_of.is_ok_and(|found| found.as_raw_nonzero().get() == group)
        || tag.is_some_and(|tag| AttemptTag::of_process(pid).as_ref() == Some(tag))
}

/// Describes a process for people, such as `sleep 1000 (pid 123)`. Returns `None` if it has ended.
pub(super) fn describe(pid: i32) -> Option<String> {
    let bytes = Some(read_memory(pid, "cmdline")).filter(|bytes| !bytes.is_empty())?;
    let text = String::from_utf8_lossy(&bytes).trim_end_matches('\0').replace(char::is_control, " ");
    let mut shown: String = text.chars().take(COMMAND_LINE_CHARS).collect();
    if shown.len() < text.len() {
        shown.push('…');
    }
    Some(format!("{shown} (pid {pid})"))
}

/// Sends SIGKILL to a process group. Errors are ignored: then the group is empty or belongs to another user.
pub(super) fn kill_group(pid: i32) {
    if let Some(pid) = Pid::from_raw(pid).filter(|_| pid > 1) {
        rustix::process::kill_process_group(pid, Signal::KILL).ok();
    }
}

/// Sends SIGKILL to a process, and to its process group if it leads one.
pub(super) fn kill_process(pid: i32) {
    if let Some(process) = Pid::from_raw(pid).filter(|_| pid > 1) {
        if rustix::process::getpgid(Some(process)).ok() == Some(process) {
            kill_group(pid);
        }
        rustix::process::kill_process(process, Signal::KILL).ok();
    }
}

/// Sends a signal to one process. It is fine if the process is gone.
pub(super) fn signal_process(pid: i32, signal: Signal) {
    if let Some(pid) = Pid::from_raw(pid) {
        rustix::process::kill_process(pid, signal).ok();
    }
}

/// Sends a signal to a process group. Unknown signals and empty groups are ignored.
pub(super) fn signal_group(pid: i32, signal: i32) {
    if let (Some(pid), Some(signal)) = (Pid::from_raw(pid), Signal::from_named_raw(signal)) {
        rustix::process::kill_process_group(pid, signal).ok();
    }
}

/// Returns whether a process group has a member left, including ended ones that nobody has waited for.
pub(super) fn group_exists(pid: i32) -> bool {
    Pid::from_raw(pid).is_some_and(|pid| rustix::process::test_kill_process_group(pid) != Err(rustix::io::Errno::SRCH))
}

/// The result of looking for an ended child that was not waited for yet. Until then its process id is not reused.
pub(super) enum EndedChild {
    /// No child has ended.
    Nothing,
    /// There are no children.
    Childless,
    /// The child with this process id has ended.
    Child(i32),
    /// A child was ended by a real-time signal. `waitid` can't report its process id.
    Unnamed,
}

/// Looks for an ended child without waiting for it.
pub(super) fn peek_ended() -> EndedChild {
    use nix::sys::wait::{Id, WaitPidFlag, waitid};
    match waitid(Id::All, WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT) {
        Ok(status) => status.pid().map_or(EndedChild::Nothing, |pid| EndedChild::Child(pid.as_raw())),
        Err(nix::errno::Errno::ECHILD) => EndedChild::Childless,
        Err(nix::errno::Errno::EINTR) => EndedChild::Nothing,
        Err(_) => EndedChild::Unnamed,
    }
}

/// Waits for an ended child: `pid`, or any if `None`.
pub(super) fn reap(pid: Option<i32>) -> Option<(i32, WaitStatus)> {
    let taken = match pid {
        Some(pid) => rustix::process::waitpid(Pid::from_raw(pid), WaitOptions::NOHANG),
        None => rustix::process::wait(WaitOptions::NOHANG),
    };
    let (pid, status) = taken.ok()??;
    Some((pid.as_raw_nonzero().get(), status))
}

/// The children of this process.
pub(super) struct Children {
    list: Option<File>,
    own_pid: i32,
}

impl Children {
    /// Opens the kernel's list of children. If the kernel has none, `/proc` is scanned instead.
    pub(super) fn open() -> Self {
        let own_pid = std::process::id() as i32;
        Self { list: File::open(format!("/proc/self/task/{own_pid}/children")).ok(), own_pid }
    }

    /// Returns the children of the main thread, which adopts all orphans. Those of other threads may be missing.
    pub(super) fn direct(&self) -> Vec<i32> {
        match self.list.as_ref().map(read_from_start) {
            Some(Ok(text)) => text.split_ascii_whitespace().filter_map(|pid| pid.parse().ok()).collect(),
            _ => parents().into_iter().filter(|(_, parent)| *parent == self.own_pid).map(|(pid, _)| pid).collect(),
        }
    }

    /// Returns all descendants, by a scan of `/proc`, but not the children in `except` and their descendants.
    pub(super) fn descendants(&self, except: impl Fn(i32) -> bool) -> Vec<i32> {
        let parents = parents();
        let is_ours = |pid: i32| {
            let mut at = pid;
            // A longer chain can only be a loop, caused by process ids that were reused during the scan.
            for _ in 0..parents.len() {
                match parents.get(&at) {
                    Some(parent) if *parent == self.own_pid => return !except(at),
                    Some(parent) => at = *parent,
                    None => return false,
                }
            }
            false
        };
        parents.keys().copied().filter(|pid| is_ours(*pid)).collect()
    }
}

/// Returns the youngest child of a thread of this process. If the kernel has no list of them, returns all children of this
/// process.
pub(super) fn youngest_children(thread: i32) -> Vec<i32> {
    match fs::read_to_string(format!("/proc/self/task/{thread}/children")) {
        Ok(list) => list.split_ascii_whitespace().rev().take(1).filter_map(|pid| pid.parse().ok()).collect(),
        Err(_) => Children::open().direct(),
    }
}

fn read_from_start(file: &File) -> io::Result<String> {
    let mut bytes = vec![0; 4096];
    let mut length = 0;
    loop {
        let count = file.read_at(&mut bytes[length..], length as u64)?;
        if count == 0 {
            bytes.truncate(length);
            return Ok(String::from_utf8_lossy(&bytes).into_owned());
        }
        length += count;
        if length == bytes.len() {
            bytes.resize(length * 2, 0);
        }
    }
}

/// Returns these processes and their descendants. Unlike a scan of `/proc`, this costs little on a busy machine.
pub(super) fn with_descendants(mut unvisited: Vec<i32>) -> BTreeSet<i32> {
    let mut found = BTreeSet::new();
    while let Some(pid) = unvisited.pop() {
        if !found.insert(pid) {
            continue;
        }
        for thread in fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten() {
            let children = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
            unvisited.extend(children.split_ascii_whitespace().filter_map(|child| child.parse::<i32>().ok()));
        }
    }
    found
}

/// Returns the bytes that a process and its descendants have written to any file or pipe. The kernel adds those of a child that
/// has ended to its parent.
pub(super) fn bytes_written(pid: i32) -> u64 {
    let of_process = |pid: i32| {
        let counters = fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
        counters.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse::<u64>().ok())
    };
    with_descendants(vec![pid]).into_iter().filter_map(of_process).sum()
}

/// Returns when a process was started, in clock ticks, or `None` if it is gone or hangs.
pub(super) fn start_time(pid: i32) -> Option<u64> {
    proc_files::unless_hung(pid, "stat", move || stat_field(pid, STAT_START_TIME))?
}

/// Returns all visible processes of the machine.
pub(super) fn all() -> Vec<i32> {
    let Ok(entries) = fs::read_dir("/proc") else { return Vec::new() };
    entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// Returns the parent of each process.
fn parents() -> HashMap<i32, i32> {
    let parent = |pid: i32| proc_files::status(pid, "PPid")?.parse::<i32>().ok();
    all().into_iter().filter_map(|pid| Some((pid, parent(pid)?))).collect()
}
