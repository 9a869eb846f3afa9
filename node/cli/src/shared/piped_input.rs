//! Data that is piped into a command which does not read it.

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::stat::{SFlag, fstat};
use std::os::fd::AsFd;

/// Returns true if standard input is a pipe with data. Never waits for data.
pub(crate) fn has_data() -> bool {
    let stdin = std::io::stdin();
    let is_pipe = fstat(stdin.as_fd())
        .is_ok_and(|stat| SFlag::from_bits_truncate(stat.st_mode) & SFlag::S_IFMT == SFlag::S_IFIFO);
    let mut input = [PollFd::new(stdin.as_fd(), PollFlags::POLLIN)];
    is_pipe
        && poll(&mut input, PollTimeout::ZERO).is_ok_and(|ready| ready > 0)
        && input[0].revents().is_some_and(|events| events.contains(PollFlags::POLLIN))
}
