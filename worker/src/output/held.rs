//! Keeps short output in memory for a moment, so that a quick command needs no file and no copy.
//!
//! If the attempt ends and its result is committed within that moment, the job's row contains all of its output. In every other case
//! the output is written to disk: when the moment is over, when it no longer fits into the row, and before anybody reads it. So a crash
//! of the node never loses output that somebody has seen.

use super::Output;
use super::segments::Attempt;
use super::sink::Sink;
use parking_lot::Mutex;
use relais_protocol::ids::JobId;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long after the start of an attempt its output may stay in memory.
const HOLD_TIME: Duration = Duration::from_millis(250);

/// The attempts that have output in memory.
pub(super) type HeldAttempts = Arc<Mutex<HashMap<Attempt, Held>>>;

pub(super) struct Held {
    state: Arc<Mutex<Sink>>,
    /// A committed entry stays until its time is over, for readers whose replica doesn't show the attempt's end yet.
    is_committed: bool,
}

/// A capture's permission to keep output in memory.
pub(super) struct Hold {
    all: HeldAttempts,
    until: Instant,
}

impl Hold {
    pub(super) fn new(all: &HeldAttempts) -> Self {
        Self { all: Arc::clone(all), until: Instant::now() + HOLD_TIME }
    }

    pub(super) fn is_over(&self) -> bool {
        Instant::now() >= self.until
    }

    /// Registers that an attempt has output in memory, and makes sure that it doesn't stay there.
    pub(super) fn register(&self, attempt: Attempt, state: &Arc<Mutex<Sink>>) {
        let mut all = self.all.lock();
        if all.get(&attempt).is_some_and(|held| Arc::ptr_eq(&held.state, state)) {
            return;
        }
        all.insert(attempt, Held { state: Arc::clone(state), is_committed: false });
        drop(all);

        let (all, until, state) = (Arc::clone(&self.all), self.until, Arc::clone(state));
        tokio::spawn(async move {
            tokio::time::sleep_until(until).await;
            let is_own = |held: &Held| Arc::ptr_eq(&held.state, &state);

            let is_committed = all.lock().get(&attempt).is_some_and(|held| is_own(held) && held.is_committed);
            if !is_committed {
                release(Arc::clone(&state)).await;
            }

            // Readers must find the entry until the files are complete.
            let mut all = all.lock();
            if all.get(&attempt).is_some_and(is_own) {
                all.remove(&attempt);
            }
        });
    }
}

impl Output {
    /// Notes that the job's row now contains all of an attempt's output.
    pub fn committed_inline(&self, job: JobId, attempt: u16) {
        if let Some(held) = self.held.lock().get_mut(&(job, attempt)) {
            held.is_committed = true;
        }
    }

    /// Writes all output that exists only in memory to disk. Call it before the node stops.
    pub async fn write_held(&self) {
        let uncommitted: Vec<_> =
            self.held.lock().values().filter(|held| !held.is_committed).map(|held| Arc::clone(&held.state)).collect();
        for state in uncommitted {
            release(state).await;
        }
    }

    /// Writes an attempt's held output to disk, so that it can be read. This call blocks.
    pub(super) fn release_for_read(&self, attempt: Attempt) {
        let state = self.held.lock().get(&attempt).map(|held| Arc::clone(&held.state));
        if let Some(state) = state {
            state.lock().recording.release();
        }
    }
}

async fn release(state: Arc<Mutex<Sink>>) {
    // Only a runtime that shuts down cancels this task.
    tokio::task::spawn_blocking(move || state.lock().recording.release()).await.ok();
}
