//! The budget of a node for large responses. A response takes memory until its client has read it, so without a budget,
//! enough readers could fill any machine.

use crate::http::problem::{Problem, ProblemKind};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// What all large responses may take together.
const BUDGET_BYTES: u32 = 192 << 20;
/// What a response reserves while its size is not known. Pages of jobs and of runs, and the parts of a run, are shorter.
const RESERVED_BYTES: u32 = 64 << 20;
/// How long a request waits for memory.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The bytes that are free.
#[derive(Clone)]
pub(crate) struct ResponseMemory(Arc<Semaphore>);

/// Memory for one response. It is free again when this is dropped.
pub(crate) struct Reservation(OwnedSemaphorePermit);

impl Default for ResponseMemory {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(BUDGET_BYTES as usize)))
    }
}

impl ResponseMemory {
    /// Waits for its turn to make a large response.
    pub(crate) async fn reserve(&self) -> Result<Reservation, Problem> {
        let waited = timeout(WAIT_MAX, self.0.clone().acquire_many_owned(RESERVED_BYTES)).await;
        waited.ok().and_then(Result::ok).map(Reservation).ok_or_else(|| {
            let detail = "this node is sending too many large responses at once; send the request again in a moment";
            Problem::new(ProblemKind::NotReady, detail).retry_after(1)
        })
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
