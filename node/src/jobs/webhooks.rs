//! Webhooks: the dispatcher sends a message to a URL when a job has ended.
//!
//! The pending message is in the journal, with the job, so it survives a failover. The number of attempts is not: a new
//! dispatcher starts at zero. A message is delivered at least once: a dispatcher may die after the receiver has
//! answered, and before that is committed. Each attempt has the same `webhook-id`, so that the receiver can detect
//! duplicates.
//!
//! Nothing waits for a receiver: no job, no submit, no other receiver. A slow or dead host gets at most [`PER_HOST`]
//! deliveries at once, and each ends after [`ANSWER_LIMIT`].

mod delivery;
mod tries;

pub(crate) use tries::DeliveryTries;

use crate::base::client::DispatcherClient;
use crate::base::node::Node;
use crate::base::replica::Replica;
use crate::jobs::secrets::Secrets;
use crate::jobs::webhooks::delivery::{Delivery, Receipt};
use relais_api::webhook_message;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::webhook::{DeliveryResult, DeliveryState, Webhook};
use relais_protocol::record::Record;
use relais_protocol::time::UnixMs;
use relais_worker::executor::InputError;
use relais_worker::http_client::{HttpClient, error_text};
use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Interval between checks for pending webhooks.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The number of deliveries at once.
const AT_ONCE: usize = 64;
/// The number of deliveries at once to one host.
const PER_HOST: usize = 8;
/// Time for a receiver to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(30);
/// How long after the end of a job its webhook is attempted, in ms.
const TRIED_FOR_MS: u64 = 24 * 3_600_000;

/// Sends webhooks while this node is the dispatcher.
struct WebhookSender {
    node: Arc<Node>,
    dispatcher: Arc<DispatcherClient>,
    replica: Arc<Replica>,
    client: Arc<HttpClient>,
    tries: Arc<DeliveryTries>,
    secrets: Arc<Secrets>,
    hosts: BTreeMap<String, usize>,
    in_progress: JoinSet<(Receipt, bool)>,
}

impl Drop for WebhookSender {
    fn drop(&mut self) {
        // The API reads these counts, and the next dispatcher starts from zero.
        self.tries.clear();
    }
}

pub(crate) async fn deliver(
    node: Arc<Node>,
    client: Arc<DispatcherClient>,
    replica: Arc<Replica>,
    tries: Arc<DeliveryTries>,
    secrets: Arc<Secrets>,
) {
    let mut sender = WebhookSender {
        node,
        dispatcher: client,
        replica,
        client: Arc::new(HttpClient::new(Some(ANSWER_LIMIT))),
        secrets,
        tries,
        hosts: BTreeMap::new(),
        in_progress: JoinSet::new(),
    };
    let node = sender.node.clone();
    loop {
        sender.check();
        let mut entries = node.events.subscribe();
        let is_idle = node.ledger.read().pending_webhooks().next().is_none();
        let mut pause = pin!(async {
            if is_idle {
                // Only an entry can bring a webhook.
                drop(entries.recv().await);
            }
            drop(entries);
            node.next_tick(CHECK_INTERVAL).await;
        });
        while let Some((receipt, is_done)) = next_before(pause.as_mut(), &mut sender.in_progress).await {
            sender.handle_result(&receipt, is_done);
        }
    }
}

/// Returns the next result, or `None` once the pause is over. A result does not restart the pause.
async fn next_before<T: 'static>(
    mut pause: Pin<&mut impl Future<Output = ()>>,
    in_progress: &mut JoinSet<T>,
) -> Option<T> {
    loop {
        tokio::select! {
            () = pause.as_mut() => return None,
            Some(ended) = in_progress.join_next() => {
                if let Ok(ended) = ended {
                    return Some(ended);
                }
            }
        }
    }
}

impl WebhookSender {
    fn check(&mut self) {
        let now = self.node.clock.mono();
        let mut chosen = Vec::new();
        {
            let ledger = self.node.ledger.read();
            let mut room = if ledger.settings().paused { 0 } else { AT_ONCE.saturating_sub(self.in_progress.len()) };
            for id in ledger.pending_webhooks() {
                if room == 0 {
                    break;
                }
                if !self.tries.is_due(id, now) {
                    continue;
                }
                let Some(job) = ledger.job(id) else { continue };
                let Some(webhook) = job.spec.options().notify.clone() else { continue };
                let host = delivery::receiver(&webhook);
                let held = self.hosts.entry(host.clone()).or_default();
                if *held >= PER_HOST {
                    continue;
                }
                *held += 1;
                room -= 1;
                let body = webhook_message(&job, &ledger, self.replica.durability());
                chosen.push((job, webhook, host, body));
            }
        }
        for (job, webhook, host, body) in chosen {
            self.send(job, webhook, host, body);
        }
    }

    fn send(&mut self, job: Job, webhook: Webhook, host: String, body: String) {
        let rerun = job.webhook_number();
        self.tries.begin(job.id, rerun);
        let since = job.notice.as_ref().map_or(UnixMs(0), |notice| notice.at);
        let secrets = self.secrets.clone();
        let mut delivery = Delivery { job: job.id, rerun, since, webhook, host, body, sent_at: self.node.clock.unix() };
        let (client, node, dispatcher) = (self.client.clone(), self.node.clone(), self.dispatcher.clone());
        self.in_progress.spawn(async move {
            let receipt = match (secrets.open_webhook(&job, &delivery.webhook).await, client.get().await) {
                (Ok(opened), Ok(client)) => {
                    delivery.webhook = opened;
                    delivery.run(client).await
                }
                (Err(InputError::Refused(why) | InputError::Unavailable(why)), _) => delivery.failed(why),
                (_, Err(error)) => delivery.failed(error_text(error)),
            };
            let is_done = commit_result(&node, dispatcher, &receipt).await;
            (receipt, is_done)
        });
    }

    fn handle_result(&mut self, receipt: &Receipt, is_done: bool) {
        if let Some(held) = self.hosts.get_mut(&receipt.host) {
            *held -= 1;
            if *held == 0 {
                self.hosts.remove(&receipt.host);
            }
        }
        if is_done {
            self.tries.end(receipt.job);
            return;
        }
        let refused = receipt.answer.as_ref().err();
        // However long the receiver wants to wait: there is a last try when the time for this webhook is over.
        let left_ms = TRIED_FOR_MS.saturating_sub(self.node.ledger.read().now().since(receipt.since));
        let wait_ms = refused.map_or(0, |refused| refused.retry_after_ms.min(left_ms));
        let error = refused.map(|refused| refused.reason.clone());
        self.tries.fail(receipt.job, error, wait_ms, self.node.clock.mono());
    }
}

/// Commits the result of an attempt, if there will be no further one. If that fails, the webhook is still pending, and
/// is delivered again.
async fn commit_result(node: &Node, dispatcher: Arc<DispatcherClient>, receipt: &Receipt) -> bool {
    let state = match &receipt.answer {
        Ok(status) => DeliveryState::Delivered { status: *status },
        Err(refused) => {
            let (job, reason) = (receipt.job, &refused.reason);
            let is_expired = node.ledger.read().now().since(receipt.since) >= TRIED_FOR_MS;
            if !refused.is_final && !is_expired {
                tracing::debug!(%job, reason, "a webhook was not delivered");
                return false;
            }
            tracing::warn!(%job, reason, "gave up delivering a webhook");
            DeliveryState::GivenUp { reason: reason.clone() }
        }
    };
    let noticed = DeliveryResult { job: receipt.job, rerun: receipt.rerun, state };
    dispatcher.propose(vec![Record::Delivered(Box::new(noticed))]).await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn finished_deliveries_do_not_delay_the_next_check() {
        let mut in_progress = JoinSet::new();
        for nth in 1..=u32::try_from(AT_ONCE).unwrap() {
            in_progress.spawn(async move { tokio::time::sleep(CHECK_INTERVAL * nth * 4 / 5).await });
        }
        let mut pause = pin!(tokio::time::sleep(CHECK_INTERVAL));
        let mut ended = 0;
        while next_before(pause.as_mut(), &mut in_progress).await.is_some() {
            ended += 1;
        }
        assert!(ended < AT_ONCE, "the pause was over long before the last of them");
        assert!(!in_progress.is_empty());
    }
}
