//! The progress of running attempts, read from the nodes that run them, and of pending webhooks, read from the
//! dispatcher. Answers are cached for half a second, so the load does not grow with the number of readers.

use crate::base::node::Node;
use crate::jobs::webhooks::DeliveryTries;
use parking_lot::Mutex;
use relais_host::clock::Clock;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::jobs::webhook::DeliveryProgress;
use relais_protocol::message::{Call, Reply};
use relais_protocol::time::Mono;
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
struct Cache<K, V>(Mutex<BTreeMap<K, (Mono, Option<V>)>>);

/// The progress of running attempts and pending webhooks.
pub(crate) struct Progress {
    node: Arc<Node>,
    /// The webhooks that this node delivers.
    pub(crate) deliveries: Arc<DeliveryTries>,
    attempt_cache: Cache<(JobId, Fence), String>,
    delivery_cache: Cache<JobId, DeliveryProgress>,
}

impl<K: Copy + Ord, V: Clone> Cache<K, V> {
    fn new() -> Self {
        Self(Mutex::default())
    }

    /// Returns one item for each key. `ask` gets the keys without a recent answer.
    async fn read_or_ask<F>(&self, keys: Vec<K>, clock: &Clock, ask: impl FnOnce(Vec<K>) -> F) -> Vec<Option<V>>
    where
        F: Future<Output = Option<Vec<Option<V>>>>,
    {
        let now = clock.mono();
        let known: Vec<Option<Option<V>>> = keys.iter().map(|key| self.read(*key, now)).collect();
        let asked: Vec<K> = keys.iter().zip(&known).filter(|(_, known)| known.is_none()).map(|(key, _)| *key).collect();
        let answers = if asked.is_empty() { Vec::new() } else { ask(asked.clone()).await.unwrap_or_default() };
        self.keep(&asked, &answers, clock.mono());
        let mut answers = answers.into_iter();
        known.into_iter().map(|known| known.unwrap_or_else(|| answers.next().flatten())).collect()
    }

    fn read(&self, key: K, now: Mono) -> Option<Option<V>> {
        let cached = self.0.lock();
        cached.get(&key).filter(|(at, _)| now.since(*at) < CACHED_MS).map(|(_, answer)| answer.clone())
    }

    fn keep(&self, keys: &[K], answers: &[Option<V>], now: Mono) {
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
        Arc::new(Self { node, deliveries: Arc::default(), attempt_cache: Cache::new(), delivery_cache: Cache::new() })
    }

    /// Returns the progress of attempts that run on `node`, one item each. It is `None` for an attempt that does not
    /// run there, and for all of them if the node does not answer.
    pub(crate) async fn of(self: Arc<Self>, node: NodeId, attempts: Vec<(JobId, Fence)>) -> Vec<Option<String>> {
        // External workers report their progress to the dispatcher.
        let node = if node == NodeId::EXTERNAL_WORKER { self.node.election.view().dispatcher } else { Some(node) };
        let Some(node) = node else { return Vec::new() };
        if node == self.node.id {
            return self.of_own(&attempts).await;
        }
        self.attempt_cache.read_or_ask(attempts, &self.node.clock, |asked| self.ask_attempts(node, asked)).await
    }

    async fn ask_attempts(&self, node: NodeId, attempts: Vec<(JobId, Fence)>) -> Option<Vec<Option<String>>> {
        let reply = self.node.call(node, &Call::Progress(attempts), PROGRESS_LIMIT).await?;
        if let Reply::Progress(progress) = reply { Some(progress) } else { None }
    }

    /// Returns the tries to deliver the webhooks of jobs, one item each, if the dispatcher answers.
    pub(crate) async fn of_deliveries(self: Arc<Self>, jobs: Vec<JobId>) -> Vec<Option<DeliveryProgress>> {
        match self.node.election.view().dispatcher {
            Some(node) if node == self.node.id => self.of_own_deliveries(&jobs),
            Some(node) => {
                self.delivery_cache.read_or_ask(jobs, &self.node.clock, |asked| self.ask_deliveries(node, asked)).await
            }
            None => Vec::new(),
        }
    }

    async fn ask_deliveries(&self, node: NodeId, jobs: Vec<JobId>) -> Option<Vec<Option<DeliveryProgress>>> {
        let reply = self.node.call(node, &Call::Deliveries(jobs), PROGRESS_LIMIT).await?;
        if let Reply::Deliveries(tries) = reply { Some(tries) } else { None }
    }

    /// Returns the tries of the webhooks that this node delivers.
    pub(crate) fn of_own_deliveries(&self, jobs: &[JobId]) -> Vec<Option<DeliveryProgress>> {
        jobs.iter().take(ATTEMPTS_MAX).map(|job| self.deliveries.progress(*job, &self.node.clock)).collect()
    }

    /// Returns the progress of attempts that run here and, if this node is the dispatcher, on external workers.
    pub(crate) async fn of_own(&self, attempts: &[(JobId, Fence)]) -> Vec<Option<String>> {
        let attempts = &attempts[..attempts.len().min(ATTEMPTS_MAX)];
        let mut progress: Vec<_> =
            attempts.iter().map(|(job, fence)| self.node.worker.progress(*job, *fence)).collect();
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
        let cache = Cache::<_, String>::new();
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
