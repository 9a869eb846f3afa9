//! The budget of a node for large responses. A response takes memory until its client has read it, so without a budget,
//! enough readers could fill any machine.

use crate::http::problem::{Problem, ProblemKind};
use bytes::Bytes;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// All large responses together may take this much memory.
const BUDGET_BYTES: u32 = 192 << 20;
/// A response reserves this much while its size is not known. Pages of jobs and of runs, and the parts of a run, are shorter.
const RESERVED_BYTES: u32 = 64 << 20;
/// A request gives up if no other one has got memory for so long.
const STALL_MAX: Duration = Duration::from_secs(60);

/// The budget. Its clones share it.
#[derive(Clone)]
pub(crate) struct ResponseMemory {
    free: Arc<Semaphore>,
    /// Counts the reservations.
    granted: Arc<AtomicU64>,
}

/// Memory for one response. It is free again when this is dropped.
pub(crate) struct Reservation(OwnedSemaphorePermit);

impl Default for ResponseMemory {
    fn default() -> Self {
        Self { free: Arc::new(Semaphore::new(BUDGET_BYTES as usize)), granted: Arc::default() }
    }
}

impl ResponseMemory {
    /// Waits for its turn to make a large response.
    pub(crate) async fn reserve(&self) -> Result<Reservation, Problem> {
        let mut turn = pin!(self.free.clone().acquire_many_owned(RESERVED_BYTES));
        loop {
            let granted = self.granted.load(Ordering::Relaxed);
            match timeout(STALL_MAX, &mut turn).await {
                Ok(Ok(permit)) => {
                    self.granted.fetch_add(1, Ordering::Relaxed);
                    return Ok(Reservation(permit));
                }
                Err(_) if self.granted.load(Ordering::Relaxed) != granted => {}
                _ => {
                    let detail = "this node is sending too many large responses; try again in a moment";
                    return Err(Problem::new(ProblemKind::NotReady, detail).retry_after(1));
                }
            }
        }
    }
}

impl Reservation {
    /// Frees what a body does not need. The rest stays reserved until the last piece of the body is dropped.
    pub(crate) fn keep_for(mut self, body: Bytes) -> Bytes {
        drop(self.0.split(self.0.num_permits().saturating_sub(body.len())));
        Bytes::from_owner(ReservedBody { body, _reservation: self })
    }
}

struct ReservedBody {
    body: Bytes,
    _reservation: Reservation,
}

impl AsRef<[u8]> for ReservedBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[actix_web::test]
    async fn a_response_waits_until_the_unread_ones_leave_room() {
        let memory = ResponseMemory::default();
        let body = Bytes::from(vec![0; 16 << 20]);

        let mut unread = Vec::new();
        while let Some(reserved) = memory.reserve().now_or_never() {
            unread.push(reserved.expect("memory").keep_for(body.clone()));
            assert!(unread.len() * body.len() <= BUDGET_BYTES as usize);
        }
        assert_eq!(unread.len(), 9, "each has kept only its own size");

        let last_piece = unread.remove(0).split_off(body.len() - 1);
        assert!(memory.reserve().now_or_never().is_none());
        drop(last_piece);
        assert!(memory.reserve().now_or_never().is_some());
    }
}
