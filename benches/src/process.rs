//! CPU time and memory of a process, read from `/proc`. On a shared machine, CPU time is more reliable than wall time.

use crate::Failed;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;

/// Returns the CPU seconds (user and system) of a process and of its children that have exited.
///
/// # Errors
/// When there is no such process.
pub fn cpu_seconds(pid: u32) -> Result<f64, Failed> {
    let stat = std::fs::read_to_string(PathBuf::from(format!("/proc/{pid}/stat")))?;
    // The second field, the name, can contain spaces. It ends at the last parenthesis.
    let rest = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
    let ticks: f64 = rest.split_whitespace().skip(11).take(4).filter_map(|text| text.parse::<f64>().ok()).sum();
    Ok(ticks / ticks_per_second())
}

/// Returns the sum of the CPU seconds of several processes.
///
/// # Errors
/// When one of them is gone.
pub fn cpu_of_all(pids: &[u32]) -> Result<f64, Failed> {
    pids.iter().map(|pid| cpu_seconds(*pid)).sum()
}

/// Watches processes for `time`. Returns how much of a core each has used, in per cent. This counts nanoseconds, but
/// not those of threads that end meanwhile.
///
/// # Errors
/// When one of them is gone.
pub fn percent_of_a_core(pids: &[u32], time: Duration) -> Result<Vec<f64>, Failed> {
    let all = || pids.iter().map(|pid| nanoseconds_by_thread(*pid)).collect::<Result<Vec<_>, _>>();
    let (before, start) = (all()?, Instant::now());
    std::thread::sleep(time);
    let (took, after) = (start.elapsed(), all()?);
    let percent = |(before, after): (&BTreeMap<_, u64>, &BTreeMap<_, u64>)| {
        let used = after.iter().map(|(thread, ns)| ns.saturating_sub(*before.get(thread).unwrap_or(&0)));
        100.0 * used.sum::<u64>() as f64 / took.as_nanos() as f64
    };
    Ok(before.iter().zip(&after).map(percent).collect())
}

fn nanoseconds_by_thread(pid: u32) -> Result<BTreeMap<PathBuf, u64>, Failed> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task"))?.flatten().filter_map(|thread| {
        let times = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
        Some((thread.path(), times.split(' ').next()?.parse().ok()?))
    });
    Ok(threads.collect())
}

/// Returns the resident memory in MB.
///
/// # Errors
/// When there is no such process.
pub fn memory_mb(pid: u32) -> Result<f64, Failed> {
    let status = std::fs::read_to_string(PathBuf::from(format!("/proc/{pid}/status")))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
    kib.map(|kib| kib * 1024.0 / 1e6).ok_or_else(|| Failed::Answer(format!("process {pid} has no memory")))
}

fn ticks_per_second() -> f64 {
    let ticks = nix::unistd::sysconf(nix::unistd::SysconfVar::CLK_TCK).ok().flatten();
    ticks.map_or(100.0, |ticks| ticks as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_and_memory_are_measured() {
        let own = std::process::id();
        assert!(memory_mb(own).unwrap() > 0.5);
        let start = cpu_seconds(own).unwrap();
        let mut sum = 0u64;
        while cpu_seconds(own).unwrap() <= start {
            sum = (0..100_000u64).fold(sum, |sum, number| sum.wrapping_mul(31).wrapping_add(number));
        }
        assert!(cpu_of_all(&[own, own]).unwrap() > 2.0 * start, "{sum}");
        assert!(cpu_seconds(u32::MAX).is_err());
    }
}
