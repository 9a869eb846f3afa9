//! Sends alerts. The ledger makes the messages; the dispatcher takes them to their channels, and then removes them.
//!
//! A message is delivered at least once: a dispatcher may die after the receiver has answered, and before the removal is
//! committed. Each channel gets its messages one at a time and in order, so a recovery never arrives before its failure, and a
//! dead channel holds up no other. [`watch`] reports what the ledger can't see itself.

pub(crate) mod checkup;
mod formats;
mod losses;
pub(crate) mod lost_majority;
mod missing_files;
mod missing_workers;
mod notice;
pub(crate) mod outages;
mod pagerduty;
mod transport;
mod unfit_nodes;
pub(crate) mod watch;

use crate::base::node::Node;
use crate::cluster::secret_keys::SecretKeys;
use crate::jobs::channels::undelivered::{Remedy, Undelivered};
use lettre::Address;
use relais_core::ledger::Ledger;
use relais_protocol::alerts::alert::AlertEvent;
use relais_protocol::alerts::alert_message::AlertMessage;
use relais_protocol::backoff::Backoff;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{AbortHandle, JoinSet};
use transport::{Progress, Transport};

/// How often the dispatcher looks for messages.
const INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a channel fails.
const RETRY_PAUSE: Backoff = Backoff { first_ms: 1_000, longest_ms: 60_000 };
/// The longest pause that a receiver can ask for, in ms.
const ASKED_PAUSE_MS_MAX: u64 = 600_000;
/// A message is tried for so long, in ms. By then, a reminder follows it if the trouble goes on.
const TRIED_FOR_MS: u64 = 24 * 3_600_000;
/// The error of a test is kept for so long, in ms, so that its request can read it.
const TEST_KEPT_MS: u64 = 60_000;
/// The pauses before further tries for the addresses that a mail server has put off, in seconds.
const DEFERRED_PAUSES_S: [u64; 5] = [5, 60, 300, 900, 3_600];

/// Sends the ledger's messages, with one task per channel.
pub(crate) async fn deliver(node: Arc<Node>, keys: Arc<SecretKeys>) {
    let transport = Arc::new(Transport::new(node.clone(), keys));
    // The line in which each message waits, and the task that serves each line.
    let mut lines: BTreeMap<String, String> = BTreeMap::new();
    let mut tasks: BTreeMap<String, AbortHandle> = BTreeMap::new();
    // Dropping the set at the end of the term cancels its tasks.
    let mut serving = JoinSet::new();
    loop {
        while serving.try_join_next().is_some() {}
        tasks.retain(|_, task| !task.is_finished());

        lines = {
            let ledger = node.ledger.read();
            let line = |name: &String| Some((name.clone(), lines.remove(name).or_else(|| line_of(&ledger, name))?));
            ledger.message_names().filter_map(line).collect()
        };
        let mut waiting: BTreeMap<&String, Vec<String>> = BTreeMap::new();
        for (name, line) in lines.iter().filter(|(_, line)| !tasks.contains_key(*line)) {
            waiting.entry(line).or_default().push(name.clone());
        }
        for (line, names) in waiting {
            tasks.insert(line.clone(), serving.spawn(serve(node.clone(), transport.clone(), names)));
        }
        node.next_tick(INTERVAL).await;
    }
}

/// Returns the line of a message: that of its channel. A test does not wait behind others.
fn line_of(ledger: &Ledger, name: &str) -> Option<String> {
    ledger
        .message(name)
        .map(|message| if message.alert.event == AlertEvent::Test { format!("/{name}") } else { message.channel })
}

/// Sends these messages in order.
async fn serve(node: Arc<Node>, transport: Arc<Transport>, names: Vec<String>) {
    for name in names {
        let mut pause = RETRY_PAUSE.first();
        let mut progress = Progress::default();
        loop {
            let (message, is_paused) = {
                let ledger = node.ledger.read();
                (ledger.message(&name), ledger.settings().paused)
            };
            let Some(message) = message else { break };
            let is_test = message.alert.event == AlertEvent::Test;
            let age_ms = node.clock.unix().since(message.at);
            if is_paused && !is_test {
                return;
            }
            if is_test && message.error.is_some() {
                if age_ms > TEST_KEPT_MS {
                    remove(&node, &name).await;
                }
                return;
            }

            let Err(Undelivered { reason, remedy }) = transport.send(&name, &message, &mut progress).await else {
                if is_test {
                    losses::forget(&node, &message.channel).await;
                }
                remove(&node, &name).await;
                report_channel(&node, &message.channel, None).await;
                break;
            };
            let retry_after_ms = match remedy {
                _ if is_test => 0,
                Remedy::Retry { after_ms } if age_ms <= TRIED_FOR_MS => after_ms,
                _ => {
                    tracing::error!(
                        channel = message.channel,
                        alert = message.summary(),
                        reason,
                        "a channel did not receive an alert"
                    );
                    losses::note(&node, &message.channel, &reason).await;
                    remove(&node, &name).await;
                    // An email that reached some of its recipients shows that the channel works.
                    let is_broken = !matches!(remedy, Remedy::RetryOnly { .. });
                    report_channel(&node, &message.channel, is_broken.then_some(reason)).await;
                    if let Remedy::RetryOnly { deferred, .. } = remedy {
                        // This outlives the term, because the next dispatcher won't find the message in the ledger.
                        node.runtime.spawn(send_deferred(transport.clone(), name.clone(), message, deferred));
                    }
                    break;
                }
            };

            if message.error.as_ref() != Some(&reason) {
                tracing::warn!(
                    channel = message.channel,
                    alert = message.summary(),
                    reason,
                    "an alert was not delivered"
                );
                // If this fails, the next try stores it.
                drop(node.commit_here(vec![AlertMessage { error: Some(reason), ..message }.put(&name)]).await);
            }
            tokio::time::sleep(pause.max(Duration::from_millis(retry_after_ms.min(ASKED_PAUSE_MS_MAX)))).await;
            pause = RETRY_PAUSE.after(pause);
        }
    }
}

/// Opens the alert about a channel that dropped a message, or closes it if there is no `error`.
async fn report_channel(node: &Node, channel: &str, error: Option<String>) {
    let Some(record) = node.ledger.read().report_channel(channel, error) else { return };
    // If this fails, the channel's next message tries again.
    drop(node.commit_here(vec![record]).await);
}

/// Tries a mail again outside the line of its channel, so that one full mailbox holds up no other.
async fn send_deferred(transport: Arc<Transport>, name: String, message: AlertMessage, mut addresses: Vec<Address>) {
    for pause_s in DEFERRED_PAUSES_S {
        if addresses.is_empty() {
            return;
        }
        tokio::time::sleep(Duration::from_secs(pause_s)).await;

        let mut progress = Progress { only_to: Some(addresses.clone()), ..Progress::default() };
        match transport.send(&name, &message, &mut progress).await.map_err(|undelivered| undelivered.remedy) {
            Ok(()) | Err(Remedy::Shorten) => return,
            Err(Remedy::RetryOnly { deferred, .. }) => addresses = deferred,
            Err(Remedy::Retry { .. }) => {}
        }
    }
}

/// Removes a message. While the journal takes nothing, it waits, so that the message is not sent again and again.
async fn remove(node: &Node, name: &str) {
    while node.commit_here(vec![AlertMessage::remove(name)]).await.is_err() {
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Describes the channels that don't take their messages, and a cluster that is paused.
pub(crate) fn warnings(ledger: &Ledger) -> Vec<String> {
    let refused = ledger.refused_messages().map(|AlertMessage { channel, error, .. }| {
        let error = error.unwrap_or_default();
        format!(
            "alerts aren't reaching the channel `{channel}`: {error}; test it with `relais channels test {channel}`"
        )
    });
    let paused = "the cluster is paused, so jobs won't start and schedules won't fire; resume it with `relais cluster set paused=false`";
    ledger
        .settings()
        .paused
        .then(|| paused.to_owned())
        .into_iter()
        .chain(refused)
        .chain(losses::warnings(ledger))
        .collect()
}
