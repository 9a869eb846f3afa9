//! Metrics of the machine and of this process, read from `/proc`. Without `/proc`, the functions return errors.

mod memory;
mod parse;

pub use memory::memory_total;

use relais_protocol::time::Mono;
use std::io;
use std::path::{Path, PathBuf};

/// The number of file descriptors that are reserved for the journal, connections to other nodes and the output of jobs.
/// Clients of the API only get the rest.
pub const RESERVED_FILE_DESCRIPTORS: u64 = 112;

/// The reason why a metric could not be read.
#[derive(Debug, thiserror::Error)]
pub enum MetricsError {
    /// The file could not be read.
    #[error("can't read `{}`: {source}; machine metrics require Linux with /proc mounted", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The file does not have the documented format.
    #[error("`{}` has no {expected} in a recognised format", path.display())]
    Unknown {
        /// The file.
        path: PathBuf,
        /// The missing value.
        expected: &'static str,
    },
}

/// Metrics of the machine.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct HostMetrics {
    /// The load of all cores since the previous sample, 0 to 100, with one decimal.
    pub cpu_percent: f32,
    /// The memory that is available without swapping.
    pub memory_available_bytes: u64,
    /// The rate since the previous sample, for all interfaces but the loopback.
    pub net_in_bytes_per_second: u64,
    /// The rate since the previous sample, for all interfaces but the loopback.
    pub net_out_bytes_per_second: u64,
}

/// Memory and file descriptors of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessMetrics {
    /// The resident memory.
    pub resident_bytes: u64,
    /// The number of open file descriptors.
    pub open_fds: u64,
}

/// Processor time, threads and start time of this process.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ProcessTimes {
    /// The used processor time in seconds, in user and kernel mode.
    pub cpu_seconds: f64,
    /// The current number of threads.
    pub threads: u64,
    /// The start time in seconds since 1970.
    pub started_at_seconds: f64,
}

/// The clock ticks of all cores since boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CpuTicks {
    busy: u64,
    total: u64,
}

/// The traffic of all interfaces but the loopback since boot, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct NetBytes {
    received: u64,
    sent: u64,
}

/// The counters of one sample.
#[derive(Clone, Copy, Debug)]
struct Counters {
    at: Mono,
    cpu: CpuTicks,
    net: NetBytes,
}

/// Samples the metrics of the machine. It keeps the counters of the last sample to compute rates.
#[derive(Debug, Default)]
pub struct MetricsSampler {
    last: Option<Counters>,
    metrics: HostMetrics,
}

impl MetricsSampler {
    /// Creates a sampler. All rates in the first sample are 0.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Reads the current metrics. This blocks for well under a millisecond. If less than a millisecond has passed since
    /// the previous sample, the rates are unchanged.
    ///
    /// # Errors
    /// See [`MetricsError`].
    pub fn sample(&mut self, now: Mono) -> Result<HostMetrics, MetricsError> {
        let cpu = read_metric("/proc/stat", "cpu line", parse::cpu_ticks)?;
        let available = read_metric("/proc/meminfo", "MemAvailable", |text| parse::memory(text, "MemAvailable"))?;
        let net = read_metric("/proc/net/dev", "interface counters", parse::net_bytes)?;
        let counters = Counters { at: now, cpu, net };
        self.metrics.memory_available_bytes = available;
        match self.last {
            None => self.last = Some(counters),
            Some(last) if now > last.at => {
                self.metrics = rates(&last, &counters, available);
                self.last = Some(counters);
            }
            Some(_) => {}
        }
        Ok(self.metrics)
    }
}

/// Computes the rates between two samples. If a counter went back, because an interface was removed, its rate is 0.
fn rates(last: &Counters, now: &Counters, memory_available_bytes: u64) -> HostMetrics {
    let elapsed_ms = now.at.since(last.at).max(1);
    let per_second = |before: u64, after: u64| {
        let bytes = u128::from(after.saturating_sub(before)) * 1_000 / u128::from(elapsed_ms);
        u64::try_from(bytes).unwrap_or(u64::MAX)
    };
    let busy = now.cpu.busy.saturating_sub(last.cpu.busy) as f64;
    let total = now.cpu.total.saturating_sub(last.cpu.total) as f64;
    let percent = if total > 0.0 { (busy / total * 100.0).clamp(0.0, 100.0) } else { 0.0 };
    HostMetrics {
        cpu_percent: ((percent * 10.0).round() / 10.0) as f32,
        memory_available_bytes,
        net_in_bytes_per_second: per_second(last.net.received, now.net.received),
        net_out_bytes_per_second: per_second(last.net.sent, now.net.sent),
    }
}

/// Returns the memory and file descriptors of this process.
///
/// # Errors
/// See [`MetricsError`].
pub fn process_metrics() -> Result<ProcessMetrics, MetricsError> {
    let pages = read_metric("/proc/self/statm", "resident pages", parse::resident_pages)?;
    let page = nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE).ok().flatten();
    let page_bytes = page.and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or(4096);
    let path = Path::new("/proc/self/fd");
    let listed = std::fs::read_dir(path).map_err(|source| MetricsError::Unreadable { path: path.into(), source })?;
    // Reading the folder needs one descriptor itself.
    let open_fds = (listed.count() as u64).saturating_sub(1);
    Ok(ProcessMetrics { resident_bytes: pages * page_bytes, open_fds })
}

/// Returns the processor time, threads and start time of this process.
///
/// # Errors
/// See [`MetricsError`].
pub fn process_times() -> Result<ProcessTimes, MetricsError> {
    let (busy, threads, started) = read_metric("/proc/self/stat", "process times", parse::process_ticks)?;
    let booted = read_metric("/proc/stat", "boot time", parse::booted_at)?;
    let ticks = nix::unistd::sysconf(nix::unistd::SysconfVar::CLK_TCK).ok().flatten();
    let ticks_per_second = ticks.filter(|ticks| *ticks > 0).unwrap_or(100) as f64;
    let started_at_seconds = booted as f64 + started as f64 / ticks_per_second;
    Ok(ProcessTimes { cpu_seconds: busy as f64 / ticks_per_second, threads, started_at_seconds })
}

/// Returns the free space for this user on the filesystem of `path`, in bytes.
///
/// # Errors
/// [`MetricsError::Unreadable`], for example if `path` does not exist.
pub fn free_bytes(path: &Path) -> Result<u64, MetricsError> {
    let stat = nix::sys::statvfs::statvfs(path)
        .map_err(|errno| MetricsError::Unreadable { path: path.into(), source: errno.into() })?;
    #[expect(clippy::useless_conversion, reason = "the types differ between platforms")]
    let (blocks, bytes) = (u64::from(stat.blocks_available()), u64::from(stat.fragment_size()));
    Ok(blocks.saturating_mul(bytes))
}

/// Returns the limit on open file descriptors of this process.
#[must_use]
pub fn open_files_max() -> Option<u64> {
    nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE).ok().map(|(soft, _)| soft)
}

/// Returns whether this process has at most two cores. Then it costs more to wake another thread for a short step than to
/// do the step.
#[must_use]
pub fn has_few_cores() -> bool {
    std::thread::available_parallelism().map_or(1, usize::from) <= 2
}

/// Returns an id of this machine, by which nodes on the same machine are detected: 16 hexadecimal digits.
///
/// It is a hash of `/etc/machine-id`, which must not be published itself. Containers often have no such file. Then it
/// is a hash of the kernel's boot id, which all containers of a machine share, but which changes with each boot. The
/// last resort is the host name.
#[must_use]
pub fn machine_id() -> String {
    let sources = ["/etc/machine-id", "/proc/sys/kernel/random/boot_id"];
    let read = |path: &&str| std::fs::read_to_string(path).ok();
    let id = sources.iter().filter_map(read).find_map(|text| parse::machine_id(&text));
    let id = id.or_else(|| hostname::get().ok().map(|name| name.to_string_lossy().into_owned()));
    hash_id(&id.unwrap_or_default())
}

fn hash_id(id: &str) -> String {
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, format!("relais machine {id}").as_bytes());
    hex::encode(&digest.as_ref()[..8])
}

fn read_metric<T>(
    path: &str,
    expected: &'static str,
    parse: impl FnOnce(&str) -> Option<T>,
) -> Result<T, MetricsError> {
    let text =
        std::fs::read_to_string(path).map_err(|source| MetricsError::Unreadable { path: path.into(), source })?;
    parse(&text).ok_or_else(|| MetricsError::Unknown { path: path.into(), expected })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counters(at: u64, busy: u64, total: u64, received: u64, sent: u64) -> Counters {
        Counters { at: Mono(at), cpu: CpuTicks { busy, total }, net: NetBytes { received, sent } }
    }

    #[test]
    fn rates_are_differences_over_time() {
        let metrics = rates(&counters(1_000, 100, 1_000, 5_000, 0), &counters(3_000, 150, 1_200, 9_000, 1_000), 7);
        let expected = HostMetrics {
            cpu_percent: 25.0,
            memory_available_bytes: 7,
            net_in_bytes_per_second: 2_000,
            net_out_bytes_per_second: 500,
        };
        assert_eq!(metrics, expected);
    }

    #[test]
    fn a_removed_interface_has_a_rate_of_0() {
        let metrics = rates(&counters(0, 9, 90, 5_000, 900), &counters(1_000, 3, 30, 10, 1), 0);
        assert_eq!(metrics, HostMetrics::default());
    }

    #[test]
    fn metrics_of_this_machine_are_read() {
        let mut sampler = MetricsSampler::new();
        let first = sampler.sample(Mono(1)).expect("metrics of the machine");
        assert!(first.memory_available_bytes > 0);
        assert_eq!((first.cpu_percent, first.net_in_bytes_per_second), (0.0, 0));
        let second = sampler.sample(Mono(2)).expect("metrics of the machine");
        assert!((0.0..=100.0).contains(&second.cpu_percent), "{second:?}");
    }

    #[test]
    fn metrics_of_this_process_are_read() {
        let before = process_metrics().expect("metrics of the process");
        assert!(before.resident_bytes > 100_000 && before.open_fds > 0, "{before:?}");
        let times = process_times().expect("times of the process");
        assert!(times.threads >= 1 && times.started_at_seconds > 1e9, "{times:?}");
    }

    #[test]
    fn free_space_is_read_and_missing_paths_are_an_error() {
        let folder = tempfile::tempdir().expect("a folder");
        assert!(free_bytes(folder.path()).expect("its free bytes") > 0);
        let missing = folder.path().join("missing");
        let error = free_bytes(&missing).expect_err("no such path").to_string();
        assert!(error.contains("missing"), "{error}");
    }

    #[test]
    fn the_machine_id_is_stable_and_hashed() {
        let id = machine_id();
        assert_eq!(id, machine_id());
        assert_eq!(id.len(), 16);
        assert!(id.chars().all(|c| c.is_ascii_hexdigit()), "{id}");
        assert_ne!(hash_id("one"), hash_id("two"));
        let own = std::fs::read_to_string("/etc/machine-id").unwrap_or_default();
        assert!(own.trim().is_empty() || !own.contains(&id));
    }
}
