//! The control group of one attempt: its limits, what it used, and its end.

use super::{GroupSpec, create, enable};
use relais_protocol::jobs::usage::Usage;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// The length of the period in which a group may use its share of CPU, in µs.
const PERIOD_US: u64 = 100_000;
/// The shortest share that Linux accepts, in µs.
const SHARE_US_MIN: u64 = 1_000;
/// How many levels of groups are removed below that of an attempt.
const LEVELS_MAX: u32 = 8;

/// The control group of an attempt.
#[derive(Debug)]
pub struct AttemptGroup {
    folder: PathBuf,
    memory_bytes: u64,
}

/// Why the kernel has killed the processes of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemoryShortage {
    /// The attempt has used all of its memory.
    OfJob {
        /// The limit, in bytes.
        limit: u64,
    },
    /// The memory of the whole node was used up.
    OfNode {
        /// What the attempt had used at most, in bytes, if the kernel knows it.
        used: Option<u64>,
        /// The limit, in bytes; 0 if it has none.
        limit: u64,
    },
}

impl AttemptGroup {
    /// Creates the group with its limits.
    ///
    /// # Errors
    /// If the kernel refuses it.
    pub fn create(spec: &GroupSpec) -> io::Result<Self> {
        let GroupSpec { folder, limits, processes } = spec;
        match fs::create_dir(folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                create_parent(folder)?;
                fs::create_dir(folder)?;
            }
            created => created?,
        }
        let group = Self { folder: folder.clone(), memory_bytes: limits.memory_bytes };
        let limited = group.limit_memory().and_then(|()| match limits.cpu_millis {
            0 => Ok(()),
            millis => fs::write(folder.join("cpu.max"), share_of_cpu(millis)),
        });
        let limited = limited.and_then(|()| match processes {
            None => Ok(()),
            Some(most) => fs::write(folder.join("pids.max"), most.to_string()),
        });
        match limited {
            Ok(()) => Ok(group),
            Err(error) => {
                group.remove();
                Err(error)
            }
        }
    }

    fn limit_memory(&self) -> io::Result<()> {
        if self.memory_bytes > 0 {
            fs::write(self.folder.join("memory.max"), self.memory_bytes.to_string())?;
            // Swap would only delay the end.
            self.set_if_known("memory.swap.max", "0")?;
        }
        // A script that has lost one of its processes could still exit with 0.
        self.set_if_known("memory.oom.group", "1")
    }

    /// Writes a file that not every kernel has. The kernel answers a wish to create one with "permission denied".
    fn set_if_known(&self, file: &str, value: &str) -> io::Result<()> {
        match fs::OpenOptions::new().write(true).open(self.folder.join(file)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            opened => opened?.write_all(value.as_bytes()),
        }
    }

    /// Returns whether the kernel has refused the group a process or a thread.
    #[must_use]
    pub fn lacked_processes(&self) -> bool {
        value(&self.folder.join("pids.events"), "max") > Some(0)
    }

    /// Kills all processes of the group. Kernels before 5.14 can't do that.
    pub fn kill(&self) {
        fs::write(self.folder.join("cgroup.kill"), "1").ok();
    }

    /// Returns the processes of the group.
    #[must_use]
    pub fn processes(&self) -> Vec<i32> {
        let listed = fs::read_to_string(self.folder.join("cgroup.procs")).unwrap_or_default();
        listed.lines().filter_map(|pid| pid.parse().ok()).collect()
    }

    /// Returns whether a process is left in the group.
    #[must_use]
    pub fn has_processes(&self) -> bool {
        value(&self.folder.join("cgroup.events"), "populated") == Some(1)
    }

    /// Returns whether the kernel has killed processes of the group for lack of memory, and why.
    #[must_use]
    pub fn memory_shortage(&self) -> Option<MemoryShortage> {
        let events = self.folder.join("memory.events");
        let limit = self.memory_bytes;
        if value(&events, "oom_kill")? == 0 {
            return None;
        }
        if value(&events, "oom").is_some_and(|count| count > 0) {
            return Some(MemoryShortage::OfJob { limit });
        }
        Some(MemoryShortage::OfNode { used: self.peak_memory(), limit })
    }

    /// Returns what all processes of the group have used. Kernels before 5.19 don't know the peak.
    #[must_use]
    pub fn usage(&self) -> Option<Usage> {
        let peak_memory_bytes = self.peak_memory()?;
        Some(Usage { cpu_ms: value(&self.folder.join("cpu.stat"), "usage_usec")? / 1_000, peak_memory_bytes })
    }

    fn peak_memory(&self) -> Option<u64> {
        fs::read_to_string(self.folder.join("memory.peak")).ok()?.trim().parse().ok()
    }

    /// Removes the group. Returns `false` if it still has processes.
    pub fn remove(&self) -> bool {
        !matches!(remove_group(&self.folder, LEVELS_MAX), Err(error) if error.kind() != io::ErrorKind::NotFound)
    }
}

/// Removes the groups of all attempts of a node, also those of an earlier run, but none with processes. Errors are
/// ignored: the kernel forgets all groups when the machine stops.
pub fn remove_all(jobs: &Path) {
    for attempt in fs::read_dir(jobs).into_iter().flatten().flatten() {
        remove_group(&attempt.path(), LEVELS_MAX).ok();
    }
    fs::remove_dir(jobs).ok();
}

/// Removes a group without processes, and the groups that a container engine has made in it.
fn remove_group(group: &Path, levels: u32) -> io::Result<()> {
    let removed = fs::remove_dir(group);
    if removed.is_ok() || levels == 0 || value(&group.join("cgroup.events"), "populated") != Some(0) {
        return removed;
    }

    for inner in fs::read_dir(group)?.flatten().filter(|entry| entry.path().is_dir()) {
        remove_group(&inner.path(), levels - 1)?;
    }
    fs::remove_dir(group)
}

/// Creates the group that has the groups of all attempts.
fn create_parent(folder: &Path) -> io::Result<()> {
    let Some((jobs, home)) = folder.parent().and_then(|jobs| Some((jobs, jobs.parent()?))) else { return Ok(()) };
    create(jobs)?;
    let pass_on = |resource| enable(home, resource).and_then(|()| enable(jobs, resource));
    pass_on("memory")?;
    // Where this fails, no attempt gets a limit for its cores or its processes.
    pass_on("cpu").ok();
    pass_on("pids").ok();
    Ok(())
}

/// Returns the text for `cpu.max`: the time, and the period in which it can be used.
fn share_of_cpu(millis: u32) -> String {
    let share = |period: u64| u64::from(millis) * period / 1_000;
    let period = if share(PERIOD_US) < SHARE_US_MIN { PERIOD_US * 10 } else { PERIOD_US };
    format!("{} {period}", share(period).max(SHARE_US_MIN))
}

/// Returns the number after a name in a file with one name and number on each line.
pub(super) fn value(file: &Path, name: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    text.lines().filter_map(|line| line.split_once(' ')).find(|(key, _)| *key == name)?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_protocol::jobs::limits::Limits;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn shares_of_cpu_have_a_period_that_linux_accepts() {
        for (millis, expected) in [
            (500, "50000 100000"),
            (2_000, "200000 100000"),
            (10, "1000 100000"),
            (9, "9000 1000000"),
            (1, "1000 1000000"),
        ] {
            assert_eq!(share_of_cpu(millis), expected, "{millis}");
        }
    }

    #[test]
    fn limits_are_written_and_a_shortage_is_read() {
        let place = tempfile::tempdir().unwrap();
        let folder = place.path().join("job-1");
        let limits = Limits { cpu_millis: 1_500, memory_bytes: 64 << 20 };
        let group = AttemptGroup::create(&GroupSpec { folder: folder.clone(), limits, processes: None }).unwrap();
        // The kernel creates them with the folder.
        for file in ["memory.swap.max", "memory.oom.group"] {
            fs::write(folder.join(file), "").unwrap();
        }
        group.limit_memory().unwrap();
        let read = |name: &str| fs::read_to_string(folder.join(name)).unwrap();
        let written = ["memory.max", "memory.swap.max", "memory.oom.group", "cpu.max"].map(read);
        assert_eq!(written, ["67108864", "0", "1", "150000 100000"]);
        let shortage = |events: &str| {
            fs::write(folder.join("memory.events"), events).unwrap();
            group.memory_shortage()
        };
        assert_eq!(shortage("low 0\nmax 9\noom 0\noom_kill 0\noom_group_kill 0\n"), None);
        let limit = 64 << 20;
        assert_eq!(shortage("oom 1\noom_kill 3\n"), Some(MemoryShortage::OfJob { limit }));
        fs::write(folder.join("memory.peak"), "4096\n").unwrap();
        assert_eq!(shortage("oom 0\noom_kill 1\n"), Some(MemoryShortage::OfNode { used: Some(4_096), limit }));

        fs::write(folder.join("cpu.stat"), "usage_usec 2500000\nuser_usec 2000000\n").unwrap();
        assert_eq!(group.usage(), Some(Usage { cpu_ms: 2_500, peak_memory_bytes: 4_096 }));
    }

    /// Nobody can create a file in a control group. Root can in this folder, so the test also looks for the file.
    #[test]
    fn memory_is_limited_on_a_kernel_that_does_not_count_swap() {
        let place = tempfile::tempdir().unwrap();
        let (folder, files) = (place.path(), ["memory.max", "memory.oom.group"]);
        files.iter().for_each(|file| fs::write(folder.join(file), "").unwrap());
        fs::set_permissions(folder, fs::Permissions::from_mode(0o555)).unwrap();
        let limited = AttemptGroup { folder: folder.to_owned(), memory_bytes: 4_096 }.limit_memory();
        fs::set_permissions(folder, fs::Permissions::from_mode(0o700)).unwrap();
        limited.unwrap();
        assert!(!folder.join("memory.swap.max").exists());
        assert_eq!(files.map(|file| fs::read_to_string(folder.join(file)).unwrap()), ["4096", "1"]);
    }
}
