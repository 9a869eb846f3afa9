//! Control groups (cgroup v2): they hold the processes of an attempt to the memory and the cores that its job has
//! reserved, and to a number of processes.
//!
//! ```text
//!   the node's own group, if nobody else uses it     or, for root: the top of the hierarchy
//!     ├── relais-node    the node and its spawner      └── relais-PID
//!     └── relais-jobs                                        └── JOB-FENCE
//!           └── JOB-FENCE    one attempt
//! ```
//!
//! A group can limit its children only if it has no processes itself. So the node moves into a group of its own. The
//! spawner creates the other groups when it needs them.

mod attempt;
mod shortage;

pub use attempt::{AttemptGroup, MemoryShortage, remove_all};
pub(crate) use shortage::{MemoryKills, OomScore, Shortages};

use relais_protocol::jobs::limits::Limits;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

const NODE_GROUP: &str = "relais-node";
const JOBS_GROUP: &str = "relais-jobs";

/// The control groups of a node.
#[derive(Clone, Debug)]
pub struct ControlGroups {
    /// The group that has the groups of all attempts.
    jobs: PathBuf,
    /// Whether cores can be limited, too.
    limits_cpu: bool,
    /// The most processes and threads of an attempt. With this limit, every attempt has a group.
    processes: Option<u32>,
}

/// The group of an attempt, and its limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSpec {
    /// The folder of the group.
    pub folder: PathBuf,
    /// The limits.
    pub limits: Limits,
    /// The most processes and threads.
    pub processes: Option<u32>,
}

impl ControlGroups {
    /// Takes over the control group of this process, or one at the top of the hierarchy. Call this before any other
    /// process is started.
    ///
    /// # Errors
    /// Says why jobs can't be limited here.
    pub fn open() -> Result<Self, String> {
        let read = |path: &str| fs::read_to_string(path).map_err(|error| format!("can't read {path}: {error}"));
        let place = Place::of(&read("/proc/self/mountinfo")?, &read("/proc/self/cgroup")?);
        let Place { top, own } = place.ok_or("cgroup v2 is not available on this machine")?;
        if !offers(&top, "memory") {
            return Err(
                "the cgroup v2 memory controller is not available; this machine probably uses cgroup v1".to_owned()
            );
        }
        let home = home_of(&own).map_err(|error| format!("can't use the control group {}: {error}", own.display()))?;
        match home {
            Some(home) => Ok(Self::below(&home, JOBS_GROUP)?.with_processes(default_processes())),
            // A group there takes a job out of the service that the node belongs to. So only a job with limits gets one.
            None if nix::unistd::geteuid().is_root() => Self::below(&top, &format!("relais-{}", std::process::id())),
            None => Err("this node shares its control group with other processes".to_owned()),
        }
    }

    fn below(home: &Path, name: &str) -> Result<Self, String> {
        enable(home, "memory")
            .map_err(|error| format!("can't enable memory limits under {}: {error}", home.display()))?;
        Ok(Self { jobs: home.join(name), limits_cpu: enable(home, "cpu").is_ok(), processes: None })
    }

    /// Sets the most processes and threads of an attempt, if the kernel can limit them. 0 is no limit.
    #[must_use]
    pub fn with_processes(self, most: u32) -> Self {
        let is_limited = most > 0 && self.jobs.parent().is_some_and(|home| enable(home, "pids").is_ok());
        Self { processes: is_limited.then_some(most), ..self }
    }

    /// Returns the resources that are limited, for people and for the label of the node.
    #[must_use]
    pub fn limited(&self) -> &'static str {
        if self.limits_cpu { "cpu,memory" } else { "memory" }
    }

    /// Returns the group for an attempt with this name, or `None` if none of its limits can be enforced.
    #[must_use]
    pub fn group(&self, name: &str, limits: Limits) -> Option<GroupSpec> {
        let limits = Limits { cpu_millis: if self.limits_cpu { limits.cpu_millis } else { 0 }, ..limits };
        let is_limited = limits != Limits::default() || self.processes.is_some();
        is_limited.then(|| GroupSpec { folder: self.jobs.join(name), limits, processes: self.processes })
    }
}

/// Returns a quarter of the processes that the machine can have. By default, Linux allows one user half of them.
fn default_processes() -> u32 {
    let read = |name| fs::read_to_string(format!("/proc/sys/kernel/{name}")).ok()?.trim().parse::<u32>().ok();
    ["pid_max", "threads-max"].into_iter().filter_map(read).min().unwrap_or(0) / 4
}

/// The top of the hierarchy, and the group of this process.
#[derive(Debug, PartialEq, Eq)]
struct Place {
    top: PathBuf,
    own: PathBuf,
}

impl Place {
    /// Reads `/proc/self/mountinfo` and `/proc/self/cgroup`. In a container, only a part of the hierarchy may be
    /// mounted.
    fn of(mounts: &str, groups: &str) -> Option<Self> {
        let (place, _) = mounts.lines().filter_map(|line| line.split_once(" - ")).find(|(_, kind)| {
            let name = kind.split(' ').next();
            name == Some("cgroup2")
        })?;
        let mut fields = place.split(' ').skip(3);
        let (mounted, top) = (fields.next()?, PathBuf::from(fields.next()?));
        let own = groups.lines().find_map(|line| line.strip_prefix("0::"))?;
        let own = top.join(Path::new(own).strip_prefix(mounted).ok()?);
        Some(Self { top, own })
    }
}

/// Returns the group in which this process may create others, after moving out of the way. Returns `None` if that is not
/// its own group: because it is the top of the hierarchy, or has processes of others.
fn home_of(own: &Path) -> io::Result<Option<PathBuf>> {
    if own.ends_with(NODE_GROUP) {
        // The process that this one replaces has moved there already.
        return Ok(own.parent().map(Path::to_owned));
    }
    // Only the top group has no type.
    let is_top = !own.join("cgroup.type").exists();
    let processes = fs::read_to_string(own.join("cgroup.procs"))?;
    if is_top || processes.trim() != std::process::id().to_string() {
        return Ok(None);
    }
    let node = own.join(NODE_GROUP);
    create(&node)?;
    enter(&node)?;
    Ok(Some(own.to_owned()))
}

/// Moves this process into a group.
///
/// # Errors
/// If the group does not exist, or this process may not move there.
pub fn enter(group: &Path) -> io::Result<()> {
    fs::write(group.join("cgroup.procs"), "0")
}

/// Creates a group unless it exists.
fn create(group: &Path) -> io::Result<()> {
    match fs::create_dir(group) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created,
    }
}

/// Returns whether the children of a group can have limits for this resource.
fn offers(group: &Path, resource: &str) -> bool {
    let known = fs::read_to_string(group.join("cgroup.controllers")).unwrap_or_default();
    known.split_whitespace().any(|name| name == resource)
}

/// Lets the children of a group have limits for this resource.
fn enable(group: &Path, resource: &str) -> io::Result<()> {
    fs::write(group.join("cgroup.subtree_control"), format!("+{resource}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_group_of_a_process_is_found_where_it_is_mounted() {
        let mounts = |root: &str, place: &str| {
            format!(
                "22 1 0:5 / /proc rw - proc proc rw\n30 24 0:26 {root} {place} rw,nosuid shared:4 - cgroup2 cgroup rw\n"
            )
        };
        let found = |mounts: &str, groups: &str| Place::of(mounts, groups).map(|place| place.own.display().to_string());
        let service = "0::/system.slice/relais.service\n";
        let expected = Some("/sys/fs/cgroup/system.slice/relais.service".to_owned());
        assert_eq!(found(&mounts("/", "/sys/fs/cgroup"), service), expected);
        let hybrid = format!("4:memory:/a\n{service}");
        let expected = Some("/sys/fs/cgroup/unified/system.slice/relais.service".to_owned());
        assert_eq!(found(&mounts("/", "/sys/fs/cgroup/unified"), &hybrid), expected);
        let container = Place::of(&mounts("/docker/1", "/sys/fs/cgroup"), "0::/docker/1/a\n").expect("a place");
        assert_eq!((container.top, container.own), ("/sys/fs/cgroup".into(), "/sys/fs/cgroup/a".into()));
        assert_eq!(found(&mounts("/docker/1", "/sys/fs/cgroup"), service), None, "it is not visible there");
        assert_eq!(found("30 24 0:26 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n", "4:memory:/a\n"), None);
    }

    #[test]
    fn only_limits_that_can_be_enforced_need_a_group() {
        let groups = |limits_cpu| ControlGroups { jobs: "/g".into(), limits_cpu, processes: None };
        let both = Limits { cpu_millis: 500, memory_bytes: 1 << 20 };
        let cpu = Limits { memory_bytes: 0, ..both };
        assert_eq!(
            groups(true).group("a", both),
            Some(GroupSpec { folder: "/g/a".into(), limits: both, processes: None })
        );
        assert_eq!(groups(false).group("a", both).map(|group| group.limits.cpu_millis), Some(0));
        assert_eq!(groups(false).group("a", cpu), None);

        let counting = ControlGroups { processes: Some(9), ..groups(false) };
        assert_eq!(counting.group("a", Limits::default()).unwrap().processes, Some(9));
    }
}
