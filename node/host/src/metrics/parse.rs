//! Extracts metrics from files in `/proc`.
//!
//! Single lines of `meminfo` and `stat` are read here, because procfs rejects the whole file if an unrelated line is missing.

use super::{CpuTicks, NetBytes};
use procfs_core::FromRead;
use procfs_core::net::InterfaceDeviceStatus;
use procfs_core::process::{Stat, StatM};

/// Parses the totals of all cores in `/proc/stat`.
pub(super) fn cpu_ticks(text: &str) -> Option<CpuTicks> {
    let line = text.lines().find_map(|line| line.strip_prefix("cpu "))?;
    // The fields are user, nice, system, idle, iowait, irq, softirq, steal. The guest times after them are part of
    // user.
    let ticks: Vec<u64> = line.split_whitespace().take(8).map(str::parse).collect::<Result<_, _>>().ok()?;
    let total = ticks.iter().try_fold(0u64, |sum, ticks| sum.checked_add(*ticks))?;
    let idle: u64 = ticks.get(3)? + ticks.get(4).copied().unwrap_or(0);
    Some(CpuTicks { busy: total - idle, total })
}

/// Returns an amount from `/proc/meminfo` in bytes.
pub(super) fn memory(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    let kilobytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kilobytes.checked_mul(1024)
}

/// Sums the traffic of all interfaces in `/proc/net/dev`, except the loopback.
pub(super) fn net_bytes(text: &str) -> Option<NetBytes> {
    let mut interfaces = InterfaceDeviceStatus::from_read(text.as_bytes()).ok()?.0;
    interfaces.remove("lo");
    let received = interfaces.values().map(|interface| interface.recv_bytes).fold(0, u64::saturating_add);
    let sent = interfaces.values().map(|interface| interface.sent_bytes).fold(0, u64::saturating_add);
    Some(NetBytes { received, sent })
}

/// Parses the number of resident pages in `/proc/self/statm`.
pub(super) fn resident_pages(text: &str) -> Option<u64> {
    Some(StatM::from_read(text.as_bytes()).ok()?.resident)
}

/// Parses `/proc/self/stat`. Returns the processor time in ticks, the number of threads, and the start time in ticks
/// since boot.
pub(super) fn process_ticks(text: &str) -> Option<(u64, u64, u64)> {
    let stat = Stat::from_read(text.as_bytes()).ok()?;
    Some((stat.utime.checked_add(stat.stime)?, stat.num_threads.try_into().ok()?, stat.starttime))
}

/// Parses the boot time in `/proc/stat`, in seconds since 1970.
pub(super) fn booted_at(text: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()
}

/// Returns the machine id in `text`, if it is valid. Until the first boot is complete, systemd writes `uninitialized`.
pub(super) fn machine_id(text: &str) -> Option<String> {
    let id = text.trim();
    let usable = id.len() >= 16 && id.chars().any(|c| c != '0' && c != '-') && id != "uninitialized";
    usable.then(|| id.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn files_in_proc_are_parsed() {
        let stat = "cpu  10 5 20 100 7 1 2 3 4 0\ncpu0 9 9 9 9\nintr 12\n";
        assert_eq!(cpu_ticks(stat), Some(CpuTicks { busy: 41, total: 148 }));
        let memory = "MemTotal:  100 kB\nMemFree:  1 kB\nMemAvailable:   20 kB\n";
        assert_eq!(super::memory(memory, "MemAvailable"), Some(20 * 1024));
        let net = "Inter-| Receive\n face |bytes\n    lo: 9 1 0 0 0 0 0 0 9 1 0 0 0 0 0 0\n  \
                   eth0: 100 2 0 0 0 0 0 0 40 2 0 0 0 0 0 0\n wlan0: 1 2 0 0 0 0 0 0 2 2 0 0 0 0 0 0\n";
        assert_eq!(net_bytes(net), Some(NetBytes { received: 101, sent: 42 }));
        let own = format!("7 (re) lais) S 1 7 7 0 -1 4 5 6 7 8 120 30 0 0 20 0 9 0 4321{}", " 0".repeat(30));
        assert_eq!(process_ticks(&own), Some((150, 9, 4321)));
        assert_eq!(booted_at("intr 12\nbtime 1700000000\n"), Some(1_700_000_000));
        assert_eq!(resident_pages("900 321 100 1 0 90 0\n"), Some(321));
    }

    #[test]
    fn invalid_machine_ids_are_ignored() {
        assert_eq!(
            machine_id("3d1219c7c4c5404aaa1f6d2a48adfda4\n").as_deref(),
            Some("3d1219c7c4c5404aaa1f6d2a48adfda4")
        );
        for none in ["", "\n", "uninitialized\n", "00000000000000000000000000000000"] {
            assert_eq!(machine_id(none), None, "{none:?}");
        }
    }

    proptest! {
        #[test]
        fn invalid_text_never_panics(text in "(cpu |MemAvailable:|a:)?[ 0-9a-zB:\n]{0,80}") {
            let _ = (cpu_ticks(&text), memory(&text, "MemAvailable"), net_bytes(&text), resident_pages(&text));
            let _ = (process_ticks(&text), booted_at(&text));
        }
    }
}
