//! The ways in which a running node ends its process.

use crate::base::logging::print_error;
use crate::base::restart;
use relais_host::data_dir;
use relais_protocol::nodes::node::EXIT_REMOVED;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

/// Exit code of a start that is refused.
const EXIT_FAILURE: i32 = 1;
/// Exit code when stable storage failed.
const EXIT_STORAGE: i32 = 74;
/// Exit code when an actor can't be kept running.
const EXIT_SOFTWARE: i32 = 70;
/// The pause before a restart on a full disk. It lets the worker fail the job that filled the disk, so that the job isn't
/// counted as lost and repeated on the next node.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(2);

/// Why a node ends in order.
#[derive(Clone, Debug)]
pub(crate) enum Ending {
    /// A signal has stopped it.
    Stopped,
    /// It was asked to leave the cluster for good. With `purge`, its data is deleted.
    Left {
        /// Whether its data is deleted.
        purge: bool,
    },
    /// It was removed from the cluster, as this text says.
    Removed(String),
    /// The same for an ephemeral node that was away at that time. It may join again.
    Forgotten(String),
    /// It can't continue, for this reason.
    Failed(String),
}

impl Ending {
    /// Does what is left to do when the node has stopped, and returns the exit code. `data_dir` is its data directory.
    pub(crate) fn finish(self, data_dir: &Path) -> ExitCode {
        let (code, reason) = match self {
            Self::Stopped | Self::Left { purge: false } => return ExitCode::SUCCESS,
            Self::Left { purge: true } => match data_dir::purge(data_dir) {
                Ok(()) => return ExitCode::SUCCESS,
                Err(error) => (
                    ExitCode::FAILURE,
                    format!(
                        "{error}; the node has left the cluster, so delete the remaining \
                    files manually"
                    ),
                ),
            },
            Self::Removed(reason) | Self::Forgotten(reason) => (ExitCode::from(EXIT_REMOVED), reason),
            Self::Failed(reason) => (ExitCode::FAILURE, reason),
        };
        print_error(&reason);
        code
    }
}

/// Ends the process because a write or a sync failed: nothing more may be acknowledged.
pub(crate) fn storage_failed(reason: &str) -> ! {
    tracing::error!(reason, "exiting: stable storage failed");
    print_error(&format!("exiting because stable storage failed: {reason}; repair the disk and restart the node"));
    std::process::exit(EXIT_STORAGE);
}

/// Starts the node again because a write failed on a full disk and can't be repeated. Unlike a broken disk, a full one usually
/// recovers: the restart stops all jobs and deletes their private directories.
pub(crate) fn restart_after_full_disk(reason: &str, is_stopping: bool) -> ! {
    print_error(&format!("the disk is full: {reason}; free some space on the data directory's file system"));
    if !is_stopping {
        tracing::error!(reason, "restarting: the disk is full");
        std::thread::sleep(FULL_DISK_PAUSE);
        let _ = restart::start_again(std::env::args_os().skip(1));
    }
    // A service manager restarts the node after this code, but not after `EXIT_STORAGE`.
    std::process::exit(EXIT_FAILURE);
}

/// Ends the process because its data directory is a copy and the original still runs.
pub(crate) fn refuse_copy(reason: &str) -> ! {
    tracing::error!(reason, "exiting: the data directory is a copy");
    print_error(reason);
    std::process::exit(EXIT_FAILURE);
}

/// Ends the process because its data directory lacks what it has acknowledged. Another start would not help.
pub(crate) fn refuse_old_data(reason: &str) -> ! {
    tracing::error!(reason, "exiting: the data directory was rolled back");
    print_error(reason);
    std::process::exit(EXIT_STORAGE);
}

/// Ends the process because an actor can't be kept running.
pub(crate) fn give_up(reason: &str) -> ! {
    tracing::error!(reason, "exiting");
    print_error(&format!("exiting: {reason}"));
    std::process::exit(EXIT_SOFTWARE);
}
