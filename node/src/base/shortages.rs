//! The disk space and the file descriptors of this node, and the disk space of a majority of the voters.

use crate::base::membership::LimitStatus;
use relais_core::dispatcher::Space;
use relais_host::metrics::RESERVED_FILE_DESCRIPTORS;
use relais_protocol::record::Record;
use relais_worker::executor::DiskSpace;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::watch;

/// With less free space than this, a journal accepts no entries at all, in bytes. All nodes use the same value, because
/// they know only how much space each other one has.
pub(crate) const LAST_FREE: u64 = 16 << 20;

/// The resources that this node lacks, as last checked.
#[derive(Default)]
pub(crate) struct Shortages {
    pub(crate) min_free: u64,
    pub(crate) free_bytes: AtomicU64,
    pub(crate) space_low: AtomicBool,
    pub(crate) files_short: AtomicBool,
    pub(crate) sync_us: AtomicU64,
    /// Whether this journal is closed for lack of space, while another voter has enough.
    pub(crate) leaves_writing_to_others: AtomicBool,
    pub(crate) space: watch::Sender<Space>,
    /// This node's own disk. It is full if the journal takes no entries at all.
    pub(crate) own_disk: watch::Sender<DiskSpace>,
}

impl Shortages {
    /// Creates the state of a node that lacks nothing. With less than `min_free` free bytes the journal is closed; 0
    /// disables that.
    #[must_use]
    pub(crate) fn new(min_free: u64) -> Arc<Self> {
        Arc::new(Self { min_free, free_bytes: AtomicU64::new(u64::MAX), ..Self::default() })
    }

    /// Returns how much disk space a majority of the voters has.
    #[must_use]
    pub(crate) fn space(&self) -> Space {
        *self.space.borrow()
    }

    /// Waits until a majority of the voters has too little space for these records.
    pub(crate) async fn until_refused(&self, records: &[Record]) {
        if self.space.subscribe().wait_for(|space| !space.takes(records)).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns the limits that gossip publishes.
    #[must_use]
    pub(crate) fn reported(&self) -> LimitStatus {
        LimitStatus {
            disk_free_bytes: self.free_bytes.load(Ordering::Relaxed),
            closed: self.space_low.load(Ordering::Relaxed),
            files_short: self.files_short.load(Ordering::Relaxed),
            sync_us: self.sync_us.load(Ordering::Relaxed),
        }
    }

    /// Records the free disk space, in bytes.
    pub(crate) fn set_free_bytes(&self, free: u64) {
        self.free_bytes.store(free, Ordering::Relaxed);
        // The journal opens again only a little above the limit, so that it does not open and close all the time.
        let is_low = self.space_low.load(Ordering::Relaxed);
        let limit = if is_low { self.min_free + self.min_free / 8 } else { self.min_free };
        self.space_low.store(free < limit, Ordering::Release);

        let is_full = space_of(&self.reported()) == Space::Out;
        let now = DiskSpace { free_bytes: free, is_full };
        self.own_disk.send_if_modified(|before| std::mem::replace(before, now).is_full != is_full);
    }
}

/// Describes what a node lacks, if anything.
pub(crate) fn reason(limits: &LimitStatus) -> Option<String> {
    if limits.closed {
        let free = limits.disk_free_bytes >> 10;
        return Some(format!(
            "only {free} KiB of disk space is free, so its journal isn't accepting new work; free some space on the data \
             directory's file system"
        ));
    }
    limits.files_short.then(|| {
        "nearly all file descriptors are in use; close connections, or raise the limit (`ulimit -n`)".to_owned()
    })
}

/// Returns how much space a voter has, by its published limits.
pub(crate) fn space_of(limits: &LimitStatus) -> Space {
    match limits.closed {
        false => Space::Enough,
        true if limits.disk_free_bytes < LAST_FREE => Space::Out,
        true => Space::Low,
    }
}

/// Returns how much space a majority of `voters` voters has. `known` is the space of those that are up and publish it.
pub(crate) fn space_of_majority(voters: usize, known: impl Iterator<Item = Space> + Clone) -> Space {
    let is_majority_below = |space: Space| {
        let lacking = known.clone().filter(|known| *known >= space).count();
        lacking > 0 && (voters - lacking) * 2 <= voters
    };
    [Space::Out, Space::Low].into_iter().find(|space| is_majority_below(*space)).unwrap_or_default()
}

/// Whether hardly any file descriptors are left for clients, if `open` of `max` are in use. The limit is a quarter of
/// all. If few may be open, it is most of those that clients can't have ([`RESERVED_FILE_DESCRIPTORS`]), of which an
/// idle node uses some 45.
pub(crate) fn hardly_any_left(open: u64, max: u64) -> bool {
    let left = (max / 4).max((RESERVED_FILE_DESCRIPTORS * 3 / 4).min(max / 3));
    open >= max - left
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_can_use_up_the_file_descriptors() {
        // (descriptors that may be open, of them open, whether that is nearly all)
        let few = 256 - RESERVED_FILE_DESCRIPTORS;
        let cases =
            [(256, few, false), (256, few + 40, true), (256, 100, false), (1_024, 767, false), (1_024, 768, true)];
        for (max, open, expected) in cases {
            assert_eq!(hardly_any_left(open, max), expected, "{open} of {max}");
        }
        assert!(!hardly_any_left(50, 80) && hardly_any_left(60, 80) && !hardly_any_left(1 << 40, u64::MAX));
    }

    #[test]
    fn a_majority_has_as_much_space_as_its_fullest_voter() {
        use Space::{Enough, Low, Out};
        let cases: [(usize, &[Space], Space); 9] = [
            (1, &[Enough], Enough),
            (1, &[Low], Low),
            (1, &[Out], Out),
            (3, &[Enough, Enough, Out], Enough),
            (3, &[Enough, Low, Out], Low),
            (3, &[Low, Out, Out], Out),
            (3, &[Low], Enough),
            (2, &[Enough, Low], Low),
            (0, &[], Enough),
        ];
        for (voters, known, expected) in cases {
            assert_eq!(space_of_majority(voters, known.iter().copied()), expected, "{voters} voters, {known:?}");
        }
        let low = LimitStatus { closed: true, disk_free_bytes: LAST_FREE, ..LimitStatus::default() };
        let last = LimitStatus { disk_free_bytes: LAST_FREE - 1, ..low };
        assert_eq!([space_of(&low), space_of(&last)], [Low, Out]);
        assert_eq!(space_of(&LimitStatus { closed: false, ..last }), Enough, "the limit was disabled");
    }

    #[test]
    fn the_journal_closes_below_the_limit_and_opens_a_little_above() {
        let shortages = Shortages::new(800);
        let low = |free| {
            shortages.set_free_bytes(free);
            shortages.reported().closed
        };
        assert_eq!([900, 800, 799, 800, 899, 900, 800].map(low), [false, false, true, true, true, false, false]);
        let message = reason(&LimitStatus { closed: true, disk_free_bytes: 5 << 10, ..LimitStatus::default() });
        assert!(message.is_some_and(|message| message.contains("only 5 KiB")));
        assert_eq!(reason(&LimitStatus::default()), None);
    }
}
