//! Asks the kernel for the CPU time and the peak memory of ended processes.

use nix::libc;
use nix::sys::resource::{UsageWho, getrusage};
use relais_protocol::jobs::usage::Usage;

/// Returns the usage of an ended child, with that of the descendants that it has waited for. The child stays a zombie.
#[expect(unsafe_code, reason = "no wrapper of `waitid` has its fifth argument")]
pub(super) fn of_ended_child(pid: i32) -> Option<Usage> {
    let options = libc::WEXITED | libc::WNOWAIT | libc::WNOHANG;
    let no_info = std::ptr::null_mut::<libc::siginfo_t>();
    // SAFETY: the struct has only numbers, for which zero is valid.
    let mut counted: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: the kernel writes one `rusage` to `counted`, and accepts a null pointer for the info.
    let result = unsafe { libc::syscall(libc::SYS_waitid, libc::P_PID, pid, no_info, options, &raw mut counted) };
    (result == 0).then(|| convert(&counted))
}

/// Returns the usage of all children that this process has waited for.
pub(super) fn of_children() -> Option<Usage> {
    getrusage(UsageWho::RUSAGE_CHILDREN).ok().map(|counted| convert(counted.as_ref()))
}

fn convert(counted: &libc::rusage) -> Usage {
    let micros = |time: libc::timeval| time.tv_sec as u64 * 1_000_000 + time.tv_usec as u64;
    Usage {
        cpu_ms: (micros(counted.ru_utime) + micros(counted.ru_stime)) / 1_000,
        peak_memory_bytes: counted.ru_maxrss as u64 * 1_024,
    }
}
