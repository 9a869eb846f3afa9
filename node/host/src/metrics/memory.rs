//! The memory available to this process: that of the machine, or less if a control group limits it.

use super::{MetricsError, parse, read_metric};
use std::path::{Path, PathBuf};

/// The mount point of control groups, version 2.
const CGROUP_ROOT: &str = "/sys/fs/cgroup";
/// The file with the limit of control groups, version 1, inside of a container.
const CGROUP_V1_LIMIT: &str = "/sys/fs/cgroup/memory/memory.limit_in_bytes";

/// Returns the memory of the machine in bytes, or the lowest limit of the control groups of this process.
///
/// # Errors
/// See [`MetricsError`].
pub fn memory_total() -> Result<u64, MetricsError> {
    let all = read_metric("/proc/meminfo", "MemTotal", |text| parse::memory(text, "MemTotal"))?;
    let own = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let files = limit_files(Path::new(CGROUP_ROOT), &own).into_iter().chain([PathBuf::from(CGROUP_V1_LIMIT)]);
    let limits = files.filter_map(|file| limit(&std::fs::read_to_string(file).ok()?));
    Ok(limits.fold(all, u64::min))
}

/// Returns the files with the limits of the group in `/proc/self/cgroup` and of all its parents.
fn limit_files(groups: &Path, own: &str) -> Vec<PathBuf> {
    let Some(path) = own.lines().find_map(|line| line.strip_prefix("0::/")) else { return Vec::new() };
    // For a process outside of its namespace's root, the path begins with `..` and can't be read.
    let inner = if path.split('/').any(|part| part == "..") { "" } else { path };
    let own = groups.join(inner);
    own.ancestors().take_while(|at| at.starts_with(groups)).map(|at| at.join("memory.max")).collect()
}

/// Parses a limit in bytes. Returns `None` for `max`.
fn limit(text: &str) -> Option<u64> {
    text.trim().parse().ok().filter(|bytes| *bytes > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_of_parent_groups_are_read() {
        let groups = tempfile::tempdir().unwrap();
        let files = limit_files(groups.path(), "1:name=x:/y\n0::/a/b\n");
        let shown: Vec<_> = files.iter().map(|file| file.strip_prefix(groups.path()).unwrap().to_owned()).collect();
        assert_eq!(shown, ["a/b/memory.max", "a/memory.max", "memory.max"].map(PathBuf::from));
        assert_eq!(limit_files(groups.path(), "0::/../x\n"), [groups.path().join("memory.max")]);
        assert_eq!(limit_files(groups.path(), "4:memory:/a\n"), Vec::<PathBuf>::new());
        assert_eq!((limit("max\n"), limit("1048576\n"), limit("")), (None, Some(1 << 20), None));
    }

    #[test]
    fn total_memory_is_read() {
        assert_eq!(parse::memory("MemTotal:       16 kB\nMemFree: 1 kB\n", "MemTotal"), Some(16 << 10));
        assert!(memory_total().unwrap() > 1 << 20);
    }
}
