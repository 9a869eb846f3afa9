//! Reduces the memory of a witness. Allocators have arenas for each thread and keep freed memory. Both are good for
//! speed, but they cost a witness, which has little to do, a third of its memory. Allocators read their settings from
//! the environment when a process starts. So the process restarts itself with other settings, under the same pid.
//! Settings of the operator are not changed.

use crate::base::logging::print_error;
use crate::base::node::Node;
use nix::libc;
use std::ops::Range;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

/// For jemalloc: one arena for all threads, no caches per thread, and freed memory is returned at once. On a busy node
/// this would cost half as much CPU again.
const JEMALLOC: (&str, &str) = ("_RJEM_MALLOC_CONF", "narenas:1,tcache:false,dirty_decay_ms:0,muzzy_decay_ms:0");
/// For the C library: one arena for all threads.
const ARENAS: (&str, &str) = ("MALLOC_ARENA_MAX", "1");
/// For the C library: free memory at the end of the heap is returned, and blocks above 128 KiB always are.
const TRIM: (&str, &str) = ("MALLOC_TRIM_THRESHOLD_", "131072");

/// How often a witness that joins looks whether it votes.
const JOIN_POLL: Duration = Duration::from_millis(50);

/// Waits until the witness votes, and then unmaps the pages of the program and its libraries that it has read. Many of them are needed
/// only to start and to join, and the kernel maps their neighbours with them. What is read again is mapped again, from the page cache.
pub(crate) async fn release_pages_of_start(node: Arc<Node>) {
    while !node.election.view().voters.contains(&node.id) {
        tokio::time::sleep(JOIN_POLL).await;
    }
    let Ok(maps) = std::fs::read_to_string("/proc/self/maps") else { return };
    for addresses in maps.lines().filter_map(unchanged_mapping) {
        #[expect(unsafe_code, reason = "the call has no safe wrapper")]
        // SAFETY: the range maps a file and was never written, so each page comes back with the same content.
        let _ = unsafe { libc::madvise(addresses.start as *mut libc::c_void, addresses.len(), libc::MADV_DONTNEED) };
    }
}

/// Returns the addresses in a line of `/proc/self/maps`, if it maps code or the read-only beginning of a file.
/// Other read-only parts do not count: the loader writes addresses into one of them before it protects it.
fn unchanged_mapping(line: &str) -> Option<Range<usize>> {
    let ([addresses, "r-xp", _, _, inode] | [addresses, "r--p", "00000000", _, inode]) =
        line.split_whitespace().take(5).collect::<Vec<_>>()[..]
    else {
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
    print_error(&format!(
        "the witness could not restart in low-memory mode ({error}); continuing with the default settings"
    ));
}
