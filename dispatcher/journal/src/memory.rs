//! An in-memory network for tests and simulations. It connects the journals of one process, with optional delays and
//! partitions.

use crate::{Journal, Link, LinkError};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use relais_protocol::ids::RaftId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Connects journals.
#[derive(Default)]
pub struct InMemoryNetwork {
    state: Mutex<State>,
    holds_answers: tokio::sync::watch::Sender<bool>,
}

#[derive(Default)]
struct State {
    journals: BTreeMap<RaftId, Weak<dyn Journal>>,
    cut: BTreeSet<(RaftId, RaftId)>,
    delay: Duration,
    calls: u64,
    bytes_longest: usize,
}

impl InMemoryNetwork {
    /// A network without any journals.
    #[must_use]
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Returns the link of the journal `from`.
    #[must_use]
    pub fn link(self: &Arc<Self>, from: RaftId) -> Arc<dyn Link> {
        Arc::new(MemoryLink { network: self.clone(), from })
    }

    /// Delivers requests for `id` to `journal` from now on.
    pub fn connect(&self, id: RaftId, journal: &Arc<dyn Journal>) {
        self.state.lock().journals.insert(id, Arc::downgrade(journal));
    }

    /// Delivers no more requests to `id`.
    pub fn disconnect(&self, id: RaftId) {
        self.state.lock().journals.remove(&id);
    }

    /// Sets the delay in each direction.
    pub fn set_delay(&self, one_way: Duration) {
        self.state.lock().delay = one_way;
    }

    /// Starts or stops holding back all answers. Requests still arrive.
    pub fn hold_answers(&self, holds: bool) {
        self.holds_answers.send_replace(holds);
    }

    /// Isolates `id` from all others, or connects it again.
    pub fn set_cut(&self, id: RaftId, is_cut: bool) {
        let mut state = self.state.lock();
        let others: Vec<_> = state.journals.keys().copied().filter(|other| *other != id).collect();
        for other in others {
            for pair in [(id, other), (other, id)] {
                if is_cut {
                    state.cut.insert(pair);
                } else {
                    state.cut.remove(&pair);
                }
            }
        }
    }

    /// Returns the number of calls, and the size of the largest request.
    #[must_use]
    pub fn traffic(&self) -> (u64, usize) {
        let state = self.state.lock();
        (state.calls, state.bytes_longest)
    }
}

struct MemoryLink {
    network: Arc<InMemoryNetwork>,
    from: RaftId,
}

impl MemoryLink {
    fn is_cut(&self, to: RaftId) -> bool {
        self.network.state.lock().cut.contains(&(self.from, to))
    }
}

impl Link for MemoryLink {
    fn is_far(&self) -> bool {
        !self.network.state.lock().delay.is_zero()
    }

    fn call(&self, to: RaftId, request: Bytes) -> BoxFuture<'static, Result<Bytes, LinkError>> {
        let link = Self { network: self.network.clone(), from: self.from };
        async move {
            let delay = {
                let mut state = link.network.state.lock();
                state.calls += 1;
                state.bytes_longest = state.bytes_longest.max(request.len());
                state.delay
            };
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            if link.is_cut(to) {
                return Err(LinkError("partitioned".to_owned()));
            }
            let journal = link.network.state.lock().journals.get(&to).and_then(Weak::upgrade);
            let Some(journal) = journal else { return Err(LinkError("not connected".to_owned())) };
            let answer = journal.handle_rpc(link.from, request).await;
            drop(journal);
            let mut holds_answers = link.network.holds_answers.subscribe();
            holds_answers.wait_for(|holds| !holds).await.ok();
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            if link.is_cut(to) { Err(LinkError("partitioned".to_owned())) } else { Ok(answer) }
        }
        .boxed()
    }
}
