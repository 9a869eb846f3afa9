//! Sets up the spawner process before it starts any job.

use nix::sys::stat::{Mode, umask};
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// Makes this process a subreaper that ignores signals to end. Returns a socket that becomes readable when a child
/// ends.
pub(super) fn prepare(spawner_signalled: &Arc<AtomicBool>) -> io::Result<UnixStream> {
    use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM};
    close_inherited()?;
    nix::sys::prctl::set_child_subreaper(true)?;
    umask(Mode::from_bits_truncate(0o077));
    let (wakeups, waker) = UnixStream::pair()?;
    wakeups.set_nonblocking(true)?;
    waker.set_nonblocking(true)?;
    // Handlers, since child processes inherit ignored signals, and would then ignore a SIGTERM themselves.
    for signal in [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGCHLD] {
        signal_hook::low_level::pipe::register(signal, waker.try_clone()?)?;
    }
    for signal in [SIGHUP, SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(spawner_signalled))?;
    }
    // Child processes also inherit the signals that the starter of the node has blocked.
    nix::sys::signal::SigSet::empty().thread_set_mask()?;
    Ok(wakeups)
}

/// Closes the descriptors that this process has inherited. Otherwise jobs could keep a pipe of an unrelated program
/// open.
fn close_inherited() -> io::Result<()> {
    let names: Vec<_> = std::fs::read_dir("/proc/self/fd")?.flatten().map(|entry| entry.file_name()).collect();
    for descriptor in names.iter().filter_map(|name| name.to_str()?.parse::<i32>().ok()).filter(|fd| *fd > 2) {
        // The descriptor of the folder listing itself is closed already.
        nix::unistd::close(descriptor).ok();
    }
    Ok(())
}
