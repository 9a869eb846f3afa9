//! Reads what the first process of a container says about the command.
//!
//! Podman can exit with 0 although the command never ran, and with 125 both for its own errors and for the command's.

use crate::control_groups::MemoryShortage;
use crate::spawner::Exit;
use crate::spawner::init::Report;
use nix::sys::signal::Signal;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

/// How much of a report is read, in bytes. The job can write to the file, too.
const REPORT_BYTES_MAX: usize = 8_192;
/// How often to look whether the command has started.
const START_CHECK_INTERVAL: Duration = Duration::from_millis(25);

/// The report of one container. It is in memory, so reading does not block.
pub(in crate::executor::exec) struct ReportFile {
    file: File,
    memory_limit: u64,
}

/// The command has never run. Without a reason here, the output of the engine has it.
pub(in crate::executor::exec) struct NeverRan(pub(in crate::executor::exec) Option<String>);

impl ReportFile {
    pub(super) fn open(path: &Path, memory_limit: u64) -> io::Result<Self> {
        Ok(Self { file: File::open(path)?, memory_limit })
    }

    fn read(&self) -> Option<Report> {
        let mut bytes = vec![0; REPORT_BYTES_MAX];
        let length = self.file.read_at(&mut bytes, 0).ok()?;
        serde_json::from_slice(&bytes[..length]).ok()
    }

    /// Waits until the command runs.
    pub(in crate::executor::exec) async fn until_started(&self) {
        while !matches!(self.read(), Some(Report::Started)) {
            tokio::time::sleep(START_CHECK_INTERVAL).await;
        }
    }

    /// Turns the end of the engine into the end of the command.
    pub(in crate::executor::exec) fn correct(&self, exit: &mut Exit) -> Result<(), NeverRan> {
        // The group of the attempt has counted the kill, but the limit was that of the container in it.
        if let Some(MemoryShortage::OfJob { limit } | MemoryShortage::OfNode { limit, .. }) = &mut exit.memory_shortage
        {
            *limit = self.memory_limit;
        }

        // The spawner may have measured only the client of the engine.
        exit.usage = None;

        let was_stopped = exit.signalled || exit.fenced || exit.memory_shortage.is_some();
        match self.read() {
            Some(Report::NotStarted(why)) if !was_stopped => return Err(NeverRan(Some(why))),
            None if !was_stopped => return Err(NeverRan(None)),
            Some(Report::Ended { code, signal, shortages, usage }) => {
                exit.usage = usage;
                exit.code = code;
                exit.signal = signal;
                exit.lacked_processes |= shortages.refused_processes > 0;
                // A container without a limit may have no group of its own, and then sees the counters of others.
                if shortages.killed_for_memory > 0 && (self.memory_limit > 0 || code != Some(0)) {
                    exit.memory_shortage.get_or_insert(MemoryShortage::OfJob { limit: self.memory_limit });
                }
            }
            // The kernel has killed the command together with the first process.
            _ => {
                exit.code = None;
                exit.signal = Some(Signal::SIGKILL as i32);
            }
        }
        Ok(())
    }
}
