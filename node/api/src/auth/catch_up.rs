//! Holds back the first check of a token until the ledger has caught up.
//!
//! A node that has just started has not applied the last entries of its own journal, nor those that it has missed. One of them may
//! have revoked a token, or closed the cluster.

use crate::backend::Backend;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep, timeout};

/// After this time, a node goes by what it knows. Otherwise nobody could inspect a node that has no majority.
const WAIT_MAX: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// The wait for a current ledger, once after each start.
pub(crate) struct CatchUp {
    started_at: Instant,
    has_ended: OnceCell<()>,
}

impl CatchUp {
    pub(crate) fn new() -> Self {
        Self { started_at: Instant::now(), has_ended: OnceCell::new() }
    }

    pub(crate) async fn wait(&self, backend: &dyn Backend) {
        // In a box, so that the future of each later request does not grow by it.
        self.has_ended.get_or_init(|| Box::pin(self.ask_dispatcher(backend))).await;
    }

    async fn ask_dispatcher(&self, backend: &dyn Backend) {
        let limit = backend.limit(WAIT_MAX);
        loop {
            let is_current = matches!(timeout(limit, backend.wait_until_current()).await, Ok(Ok(())));
            if is_current || self.started_at.elapsed() >= limit {
                return;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Ends the wait, as on a node that has run for a while.
    #[cfg(test)]
    pub(crate) fn skip(&self) {
        self.has_ended.set(()).expect("no request has waited yet");
    }
}
