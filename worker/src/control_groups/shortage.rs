//! Chooses whom the kernel kills when memory runs out, and finds out afterwards what a job has lacked.

use super::attempt::value;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

const SCORE_FILE: &str = "/proc/self/oom_score_adj";
/// The kernel treats each process of a job as if it used this much more of the memory, in thousandths.
const JOB_SURCHARGE: i32 = 500;
const SCORE_MAX: i32 = 1_000;
/// How long the count of kills is used again for jobs that start, in ms.
const COUNT_AGE_MS_MAX: u64 = 1_000;

/// Makes the kernel kill the children of this process before this process and the node.
pub(crate) struct OomScore {
    /// `None` in a sandbox that has no such file.
    file: Option<File>,
    own_score: i32,
}

impl OomScore {
    pub(crate) fn open() -> Self {
        let own_score = fs::read_to_string(SCORE_FILE).ok().and_then(|text| text.trim().parse().ok());
        Self { file: File::options().write(true).open(SCORE_FILE).ok(), own_score: own_score.unwrap_or(0) }
    }

    /// Starts a child. It must inherit its score: if that were set later, the child's first children would not have it.
    pub(crate) fn start_child<T>(&self, start: impl FnOnce() -> T) -> T {
        self.become_job();
        let child = start();
        self.set(self.own_score);
        child
    }

    /// Gives this process the score of a job.
    pub(crate) fn become_job(&self) {
        self.set((self.own_score + JOB_SURCHARGE).min(SCORE_MAX));
    }

    fn set(&self, score: i32) {
        if let Some(file) = &self.file {
            // The job can run without it.
            file.write_at(score.to_string().as_bytes(), 0).ok();
        }
    }
}

/// Counts the processes of the whole machine that were killed for memory. Without a control group, there is no other sign.
#[derive(Default)]
pub(crate) struct MemoryKills {
    count: u64,
    read_at_ms: Option<u64>,
}

impl MemoryKills {
    /// Returns a recent count. To read it for each job would slow down short ones.
    pub(crate) fn recent(&mut self, now_ms: u64) -> u64 {
        if self.read_at_ms.is_none_or(|at| now_ms >= at + COUNT_AGE_MS_MAX) {
            self.read_at_ms = Some(now_ms);
            self.current();
        }
        self.count
    }

    pub(crate) fn current(&mut self) -> u64 {
        self.count = value(Path::new("/proc/vmstat"), "oom_kill").unwrap_or(0);
        self.count
    }
}

/// How often a container has lacked something, as seen from inside.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Shortages {
    pub(crate) killed_for_memory: u64,
    pub(crate) refused_processes: u64,
}

impl Shortages {
    /// Reads the counters of cgroup v2 or v1.
    pub(crate) fn of_this_container() -> Self {
        let top = Path::new("/sys/fs/cgroup");
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let own = top.join(groups.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default());

        let count = |of_v2: &str, of_v1: &str, name: &str| {
            value(&own.join(of_v2), name).or_else(|| value(&top.join(of_v1), name)).unwrap_or(0)
        };
        Self {
            killed_for_memory: count("memory.events", "memory/memory.oom_control", "oom_kill"),
            refused_processes: count("pids.events", "pids/pids.events", "max"),
        }
    }
}
