//! Tracks which entries of the log are on stable storage.
//!
//! Openraft sends and applies entries while they are still being written, and other nodes can commit an entry before this node has
//! synced it. Such an entry isn't applied here until it is on disk, so that no checkpoint gets ahead of the log.

use crate::types::storage_error;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::watch;

/// How far the log is synced, and how far it is being written.
#[derive(Debug)]
pub(crate) struct FlushProgress {
    /// The index after the last entry that was handed to the writer.
    claimed_next: AtomicU64,
    /// The index after the last entry that is synced, or `None` once the store has failed.
    next: watch::Sender<Option<u64>>,
}

impl Default for FlushProgress {
    fn default() -> Self {
        Self { claimed_next: AtomicU64::new(0), next: watch::Sender::new(Some(0)) }
    }
}

impl FlushProgress {
    /// Records that all entries before `next` are about to be written.
    pub(crate) fn claim(&self, next: u64) {
        self.claimed_next.fetch_max(next, Ordering::AcqRel);
    }

    /// Records that exactly the entries before `next` are synced.
    pub(crate) fn advance(&self, next: u64) {
        self.next.send_if_modified(|now| {
            let lives = now.is_some();
            *now = lives.then_some(next);
            lives
        });
    }

    /// Records that the store has failed. Nothing will be synced any more.
    pub(crate) fn fail(&self) {
        self.next.send_replace(None);
    }

    /// Returns the index after the last entry that is on disk, or `u64::MAX` if no entry is being written.
    pub(crate) fn durable_next(&self) -> u64 {
        let next = self.next.borrow().unwrap_or(0);
        if next >= self.claimed_next.load(Ordering::Acquire) { u64::MAX } else { next }
    }

    /// Waits until the entry at `index` is on disk, if it is being written.
    ///
    /// # Errors
    /// The store has failed.
    pub(crate) async fn wait_durable(&self, index: u64) -> io::Result<()> {
        if index >= self.claimed_next.load(Ordering::Acquire) {
            return Ok(());
        }
        let mut next = self.next.subscribe();
        let reached = next.wait_for(|next| next.is_none_or(|next| next > index)).await;
        let has_failed = reached.map_or(true, |next| next.is_none());
        if has_failed { Err(storage_error("the log has failed")) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn entries_that_are_being_written_are_waited_for() {
        let flush_progress = FlushProgress::default();
        let is_durable = |index| matches!(flush_progress.wait_durable(index).now_or_never(), Some(Ok(())));
        assert!(is_durable(7), "nothing is being written");
        flush_progress.claim(8);
        assert_eq!((is_durable(7), is_durable(8), flush_progress.durable_next()), (false, true, 0));
        flush_progress.advance(7);
        assert_eq!((is_durable(6), is_durable(7), flush_progress.durable_next()), (true, false, 7));
        flush_progress.advance(8);
        assert_eq!((is_durable(7), flush_progress.durable_next()), (true, u64::MAX));
    }

    #[test]
    fn nothing_becomes_durable_after_a_failure() {
        let flush_progress = FlushProgress::default();
        flush_progress.claim(8);
        flush_progress.fail();
        flush_progress.advance(9);
        assert!(matches!(flush_progress.wait_durable(7).now_or_never(), Some(Err(_))));
        assert_eq!(flush_progress.durable_next(), 0);
    }
}
