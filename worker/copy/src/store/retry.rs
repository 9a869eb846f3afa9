//! Repeats requests that failed for a reason that can pass.

use crate::error::{Kind, Result};
use relais_protocol::backoff::Backoff;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// The pauses between these add up to about half a minute.
const TRIES: u32 = 10;
/// For a server that never answered: its address is probably wrong.
const TRIES_IF_UNKNOWN: u32 = 3;
const PAUSE: Backoff = Backoff { first_ms: 100, longest_ms: 10_000 };

#[derive(Default)]
pub(super) struct Retry {
    has_answered: AtomicBool,
}

impl Retry {
    pub(super) async fn run<T, F: Future<Output = Result<T>>>(&self, mut request: impl FnMut() -> F) -> Result<T> {
        let mut tries = 0;
        loop {
            tries += 1;
            let error = match request().await {
                Err(error) if matches!(error.kind, Kind::Transient | Kind::Unreachable) => error,
                result => {
                    self.has_answered.store(true, Relaxed);
                    return result;
                }
            };
            let is_unknown = error.kind == Kind::Unreachable && !self.has_answered.load(Relaxed);
            if tries >= if is_unknown { TRIES_IF_UNKNOWN } else { TRIES } {
                return Err(Kind::Failed.because(format!("after {tries} tries, {}", error.message)));
            }
            tokio::time::sleep(Duration::from_millis(PAUSE.ms(tries - 1))).await;
        }
    }
}
