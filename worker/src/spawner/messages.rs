//! The messages between the node and its spawner: batches in JSON with a 4-byte little-endian length prefix.
//!
//! Both sides are the same program on the same machine, so the messages have no version, and their sender is trusted.
//! The length is still limited, so that a bug can't use up all memory.

use crate::control_groups::{GroupSpec, MemoryShortage};
use crate::lease::{AttemptLease, NodeLease};
use relais_protocol::jobs::usage::Usage;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::PathBuf;

/// The longest frame: a payload of 1 MiB, of which each byte may need six bytes in JSON, and some reserve.
pub(super) const FRAME_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A request to the spawner.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Starts a process. The frame carries its descriptors: stdout, stderr, and stdin if `stdin` is set.
    Start(StartRequest),
    /// Sends `signal` to the process group, if it is still running.
    Signal {
        /// The process.
        token: u64,
        /// The signal number.
        signal: i32,
    },
    /// Replaces the node's lease. With `None`, no attempt's lease ends.
    Lease {
        lease: Option<NodeLease>,
        /// How far [`boot_ms`](super::boot_ms) is ahead of the node's monotonic clock. It wraps around if it is behind.
        clock_offset_ms: u64,
    },
    /// Replaces what the spawner passes on if the node dies.
    DeathNotice(Option<String>),
}

/// The process to start.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StartRequest {
    /// The id of the process in later messages. Tokens increase.
    pub(super) token: u64,
    /// The program's path. PATH is not searched.
    pub(super) program: PathBuf,
    /// The arguments, including the program's name.
    pub(super) argv: Vec<String>,
    /// The complete environment.
    pub(super) env: Vec<(String, String)>,
    /// The working folder.
    pub(super) cwd: PathBuf,
    /// Whether the frame carries a descriptor for standard input. Otherwise the input is empty.
    pub(super) stdin: bool,
    /// The process is killed when this lease ends.
    pub(super) lease: Option<AttemptLease>,
    /// The control group to create for the process, if it has limits.
    pub(super) group: Option<GroupSpec>,
    /// The user that the process runs as; `None` for the spawner's own.
    pub(super) user: Option<RunAs>,
    /// Its umask; `None` for the spawner's own.
    pub(super) umask: Option<u32>,
    /// The command that runs when the process has ended.
    pub(super) clean_up: Option<CleanUp>,
}

/// A command that removes what a process has left outside of the spawner's reach, such as a container. It also runs if the
/// node has died.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CleanUp {
    /// A file that the spawner keeps locked while the process runs. The container [ends with the lock](super::init), so its
    /// end does not depend on this command.
    pub lifeline: PathBuf,
    /// The program's path.
    pub program: PathBuf,
    /// Its arguments.
    pub arguments: Vec<String>,
    /// The complete environment.
    pub env: Vec<(String, String)>,
}

/// The user that a process runs as.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunAs {
    /// The name of the user, which determines the supplementary groups.
    pub name: String,
    /// The user id.
    pub uid: u32,
    /// The id of the primary group.
    pub gid: u32,
}

/// An event from the spawner.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Event {
    /// The process was started.
    Started {
        /// The process.
        token: u64,
        /// Its process id, which is also its process group id.
        pid: i32,
    },
    /// The process could not be started.
    SpawnFailed {
        /// The process.
        token: u64,
        /// The error number, if the operating system returned one.
        errno: Option<i32>,
        /// The reason.
        message: String,
    },
    /// The process has ended, and so has its process group.
    Exited {
        /// The process.
        token: u64,
        /// How it ended.
        exit: Exit,
    },
}

/// How a process ended: with an exit code, or by a signal.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Exit {
    /// The exit code, from 0 to 255.
    pub code: Option<i32>,
    /// The number of the signal that ended it.
    pub signal: Option<i32>,
    /// Whether the node had sent it a signal before it ended.
    #[serde(rename = "told")]
    pub signalled: bool,
    /// Whether it was killed because it had lost its right to run.
    pub fenced: bool,
    /// Whether the spawner itself had received SIGTERM, SIGINT or SIGHUP by then. When a service is stopped, all its
    /// processes get such a signal.
    #[serde(rename = "all_told")]
    pub spawner_signalled: bool,
    /// The processes that it had left running when it ended by itself, and that were killed.
    pub left_running: LeftRunning,
    /// Why the kernel killed it or other processes of its control group, if it did.
    pub memory_shortage: Option<MemoryShortage>,
    /// Whether it has no control group, and got SIGKILL after the kernel had killed some process for memory.
    pub may_have_lacked_memory: bool,
    /// Whether it has reached its limit on processes.
    pub lacked_processes: bool,
    /// The CPU time and memory of the process and its descendants.
    pub usage: Option<Usage>,
}

/// Processes that a command has left running.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LeftRunning {
    /// Their number.
    pub count: usize,
    /// The first few, such as `sleep 1000 (pid 123)`.
    pub first: Vec<String>,
}

/// Encodes a batch as a frame.
///
/// # Errors
/// If it can't be written as JSON (for example a path that is not UTF-8), or is longer than [`FRAME_BYTES_MAX`].
pub(super) fn encode<T: Serialize>(batch: &[T]) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; 4];
    serde_json::to_writer(&mut bytes, batch).map_err(io::Error::other)?;
    let length = bytes.len() - 4;
    if length > FRAME_BYTES_MAX {
        return Err(io::Error::other(format!("a frame of {length} bytes exceeds the limit of {FRAME_BYTES_MAX}")));
    }
    bytes[..4].copy_from_slice(&(length as u32).to_le_bytes());
    Ok(bytes)
}

/// Splits received bytes into frames.
#[derive(Default)]
pub(super) struct FrameBuffer {
    bytes: Vec<u8>,
    taken: usize,
}

impl FrameBuffer {
    /// Adds received bytes.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        if self.taken > 0 {
            self.bytes.drain(..self.taken);
            self.taken = 0;
        }
        self.bytes.extend_from_slice(bytes);
    }

    /// Returns the next complete batch, if there is one.
    ///
    /// # Errors
    /// If the data is invalid. Then the connection can't be used any more.
    pub(super) fn next<T: DeserializeOwned>(&mut self) -> io::Result<Option<Vec<T>>> {
        let rest = &self.bytes[self.taken..];
        let Some(head) = rest.first_chunk::<4>() else { return Ok(None) };
        let length = u32::from_le_bytes(*head) as usize;
        if length > FRAME_BYTES_MAX {
            return Err(io::Error::other(format!("received an invalid frame length of {length} bytes")));
        }
        let Some(body) = rest.get(4..4 + length) else { return Ok(None) };
        let batch = serde_json::from_slice(body).map_err(io::Error::other)?;
        self.taken += 4 + length;
        Ok(Some(batch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_decoded_from_chunks_of_any_size() {
        let event = |token| Event::Exited { token, exit: Exit { code: Some(7), ..Exit::default() } };
        let mut wire = encode(&[event(1), event(2)]).unwrap();
        wire.extend(encode(&[event(3)]).unwrap());
        for size in [1, 3, 7, wire.len()] {
            let mut buffer = FrameBuffer::default();
            let mut tokens = Vec::new();
            for part in wire.chunks(size) {
                buffer.push(part);
                while let Some(batch) = buffer.next::<Event>().unwrap() {
                    tokens.extend(batch.into_iter().map(|e| match e {
                        Event::Exited { token, .. } => token,
                        other => panic!("{other:?}"),
                    }));
                }
            }
            assert_eq!(tokens, [1, 2, 3], "chunks of {size} bytes");
        }
    }

    #[test]
    fn an_invalid_length_is_refused() {
        let mut buffer = FrameBuffer::default();
        buffer.push(&[0xff; 8]);
        assert!(buffer.next::<Event>().is_err());
    }
}
