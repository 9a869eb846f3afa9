//! The history that the local journal follows, and the reason why this node does not serve, if there is one.
//!
//! A journal with entries follows one history for good. When a higher one exists, the node has to rejoin with an empty
//! journal under a new raft id.

use parking_lot::Mutex;
use relais_protocol::ids::Generation;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The value for an empty journal, which can follow any history.
const EMPTY: u64 = u64::MAX;

/// Which history a node's journal follows.
#[derive(Debug)]
pub(crate) struct History {
    follows: AtomicU64,
    /// The journal is being forked or reset, so its status is about to change.
    is_held: AtomicBool,
    takeover_wait: Mutex<Option<String>>,
    rejoining: Mutex<Option<String>>,
}

impl Default for History {
    fn default() -> Self {
        Self {
            follows: AtomicU64::new(EMPTY),
            is_held: AtomicBool::new(false),
            takeover_wait: Mutex::default(),
            rejoining: Mutex::default(),
        }
    }
}

/// While this guard exists, no dispatcher term begins here.
pub(crate) struct HoldGuard<'a>(&'a History);

impl Drop for HoldGuard<'_> {
    fn drop(&mut self) {
        self.0.is_held.store(false, Ordering::Release);
    }
}

impl History {
    /// Returns the history that the local journal follows; `None` if the journal is empty.
    #[must_use]
    pub(crate) fn follows(&self) -> Option<Generation> {
        Some(self.follows.load(Ordering::Acquire)).filter(|follows| *follows != EMPTY).map(Generation)
    }

    /// Records the history that the local journal follows.
    pub(crate) fn set(&self, generation: Option<Generation>) {
        self.follows.store(generation.map_or(EMPTY, |generation| generation.0), Ordering::Release);
    }

    /// Whether `heard` is higher than the history of the local journal, or the journal is being forked or reset.
    #[must_use]
    pub(crate) fn is_overtaken(&self, heard: Generation) -> bool {
        self.is_held.load(Ordering::Acquire) || self.follows().is_some_and(|follows| heard > follows)
    }

    /// Prevents dispatcher terms from beginning here, as long as the guard exists.
    pub(crate) fn hold(&self) -> HoldGuard<'_> {
        self.is_held.store(true, Ordering::Release);
        HoldGuard(self)
    }

    /// Returns the reason why this node does not serve: it waits before a takeover, or it rejoins the cluster.
    pub(crate) fn reason(&self) -> Option<String> {
        self.rejoining.lock().clone().or_else(|| self.takeover_wait.lock().clone())
    }

    /// Sets the reason why this node does not take over yet. Returns whether it has changed.
    pub(crate) fn set_takeover_wait(&self, why: Option<String>) -> bool {
        let mut takeover_wait = self.takeover_wait.lock();
        std::mem::replace(&mut *takeover_wait, why.clone()) != why
    }

    /// Sets the description of the rejoin that is under way.
    pub(crate) fn set_rejoining(&self, description: Option<&str>) {
        *self.rejoining.lock() = description.map(str::to_owned);
    }
}
