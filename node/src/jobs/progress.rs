//! The progress of running attempts, read from the nodes that run them, and of pending webhooks, read from the
//! dispatcher. Answers are cached for half a second, so the load does not grow with the number of readers.

use crate::base::node::Node;
use crate::jobs::webhooks::DeliveryTries;
use parking_lot::Mutex;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::message::{Call, Reply};
use relais_protocol::time::Mono;
use relais_protocol::webhook::DELIVERY_FENCE;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Time for another node to answer. Progress is not important enough for a longer wait.
const PROGRESS_LIMIT: Duration = Duration::from_millis(500);
/// How long an answer is cached, in ms.
const CACHED_MS: u64 = 500;
/// The number of attempts in one request, and of cached answers.
const ATTEMPTS_MAX: usize = 1_000;

/// Recent answers of other nodes.
#[derive(Default)]
struct Cache(Mutex<BTreeMap<(JobId, Fence), (Mono, Option<String>)>>);

/// The progress of running attempts and pending webhooks.
pub(crate) struct Progress {
    node: Arc<Node>,
    /// The webhooks that this node delivers.
    pub(crate) deliveries: Arc<DeliveryTries>,
    cache: Cache,
}

impl Cache {
    fn read(&self, key: (JobId, Fence), now: Mono) -> Option<Option<String>> {
        let cached = self.0.lock();
        cached.get(&key).filter(|(at, _)| now.since(*at) < CACHED_MS).map(|(_, answer)| answer.clone())
    }

    fn keep(&self, keys: &[(JobId, Fence)], answers: &[Option<String>], now: Mono) {
        let mut cached = self.0.lock();
        if cached.len() + keys.len() > ATTEMPTS_MAX {
            cached.retain(|_, (at, _)| now.since(*at) < CACHED_MS);
        }
        if cached.len() + keys.len() <= ATTEMPTS_MAX {
            cached.extend(keys.iter().copied().zip(answers.iter().map(|answer| (now, answer.clone()))));
        }
    }
}

impl Progress {
    /// Creates the service.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>) -> Arc<Self> {
        Arc::new(Self { node, deliveries: Arc::default(), cache: Cache::default() })
    }

    /// Returns the progress of attempts that run on `node`, one item each. It is `None` for an attempt that does not
    /// run there, and for all of them if the node does not answer.
    pub(crate) async fn of(self: Arc<Self>, node: NodeId, attempts: Vec<(JobId, Fence)>) -> Vec<Option<String>> {
        // External workers report their progress to the dispatcher, which also delivers the webhooks.
        let node = if node == NodeId::EXTERNAL_WORKER { self.node.election.view().dispatcher } else { Some(node) };
        let Some(node) = node else { return Vec::new() };
        if node == self.node.id {
            return self.of_own(&attempts).await;
        }
        let now = self.node.clock.mono();
        let known: Vec<Option<Option<String>>> = attempts.iter().map(|key| self.cache.read(*key, now)).collect();
        let asked: Vec<_> =
            attempts.iter().zip(&known).filter(|(_, known)| known.is_none()).map(|(key, _)| *key).collect();
        let mut answers = Vec::new();
        if !asked.is_empty()
            && let Some(Reply::Progress(received)) =
                self.node.call(node, &Call::Progress(asked.clone()), PROGRESS_LIMIT).await
        {
            self.cache.keep(&asked, &received, self.node.clock.mono());
            answers = received;
        }
        let mut answers = answers.into_iter();
        known.into_iter().map(|known| known.unwrap_or_else(|| answers.next().flatten())).collect()
    }

    /// Returns the progress of attempts that run here and, if this node is the dispatcher, on external workers.
    pub(crate) async fn of_own(&self, attempts: &[(JobId, Fence)]) -> Vec<Option<String>> {
        let attempts = &attempts[..attempts.len().min(ATTEMPTS_MAX)];
        let mut progress: Vec<_> = attempts
            .iter()
            .map(|(job, fence)| match *fence {
                DELIVERY_FENCE => self.deliveries.progress(*job, &self.node.clock),
                fence => self.node.worker.progress(*job, fence),
            })
            .collect();
        if self.node.election.view().is_dispatcher && progress.iter().any(Option::is_none) {
            for (progress, external) in progress.iter_mut().zip(self.node.dispatcher.progress(attempts.to_vec()).await)
            {
                *progress = progress.take().or(external);
            }
        }
        progress
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_cached_for_a_short_time() {
        let cache = Cache::default();
        let key = |n: u128| (JobId(n), Fence(1));
        cache.keep(&[key(1), key(2)], &[Some("1 %".into()), None], Mono(1_000));
        assert_eq!(cache.read(key(1), Mono(1_499)), Some(Some("1 %".to_owned())));
        assert_eq!((cache.read(key(2), Mono(1_499)), cache.read(key(3), Mono(1_499))), (Some(None), None));
        assert_eq!(cache.read(key(1), Mono(1_500)), None);
        let many: Vec<_> = (10..10 + ATTEMPTS_MAX as u128).map(key).collect();
        cache.keep(&many, &vec![None; many.len()], Mono(2_000));
        assert_eq!(cache.0.lock().len(), ATTEMPTS_MAX, "the old ones were removed");
        cache.keep(&[key(5)], &[None], Mono(2_001));
        assert_eq!(cache.0.lock().len(), ATTEMPTS_MAX);
    }
}
