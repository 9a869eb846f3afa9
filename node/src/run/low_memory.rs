//! Reduces the memory of a witness. Allocators have arenas for each thread and keep freed memory. Both are good for
//! speed, but they cost a witness, which has little to do, a third of its memory. Allocators read their settings from
//! the environment when a process starts. So the process restarts itself with other settings, under the same pid.
//! Settings of the operator are not changed.

use nix::libc;
use std::ops::Range;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// For jemalloc: one arena for all threads, no caches per thread, and freed memory is returned at once. On a busy node
/// this would cost half as much CPU again.
const JEMALLOC: (&str, &str) = ("_RJEM_MALLOC_CONF", "narenas:1,tcache:false,dirty_decay_ms:0,muzzy_decay_ms:0");
/// For the C library: one arena for all threads.
const ARENAS: (&str, &str) = ("MALLOC_ARENA_MAX", "1");
/// For the C library: free memory at the end of the heap is returned, and blocks above 128 KiB always are.
const TRIM: (&str, &str) = ("MALLOC_TRIM_THRESHOLD_", "131072");

/// Unmaps the pages of the program's code that have run so far. Much of it runs only at the start, and the kernel maps
/// its neighbours with it. What runs again is mapped again, from the page cache.
pub(crate) fn release_code_of_start() {
    let Ok(maps) = std::fs::read_to_string("/proc/self/maps") else { return };
    let here = release_code_of_start as fn() as usize;
    let code = maps.lines().filter_map(mapped_code).find(|range| range.contains(&here));
    if let Some(code) = code {
        #[expect(unsafe_code, reason = "the call has no safe wrapper")]
        // SAFETY: the range is a read-only mapping of a file, so each page comes back with the same content.
        let _ = unsafe { libc::madvise(code.start as *mut libc::c_void, code.len(), libc::MADV_DONTNEED) };
    }
}

/// Returns the addresses in a line of `/proc/self/maps`, if it describes code that is mapped from a file.
fn mapped_code(line: &str) -> Option<Range<usize>> {
    let [addresses, "r-xp", _offset, _device, inode] = line.split_whitespace().take(5).collect::<Vec<_>>()[..] else {
        return None;
    };
    let (start, end) = addresses.split_once('-').filter(|_| inode != "0")?;
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
}

/// Restarts this process with settings that need less memory, unless the environment has some already. Returns if it
/// has, or if the restart failed: the process then only needs more memory.
pub(crate) fn restart_with_less_memory() {
    if [JEMALLOC, ARENAS].iter().any(|(name, _)| std::env::var_os(name).is_some()) {
        return;
    }
    let Ok(program) = std::env::current_exe() else { return };
    let mut arguments = std::env::args_os();
    let mut command = Command::new(program);
    if let Some(name) = arguments.next() {
        command.arg0(name);
    }
    let error = command.args(arguments).envs([JEMALLOC, ARENAS, TRIM]).exec();
    eprintln!(
        "relais: the witness could not restart with less memory ({error}); it continues with the default settings"
    );
}
