//! Sends the messages of alerts, like `node/src/operations/alerts.rs`: each channel gets one at a time, and the dispatcher
//! removes a message after the channel has taken it.

use crate::simulator::Simulation;
use crate::simulator::events::{Message, ProcessEvent};
use relais_core::ledger::Ledger;
use relais_core::planted::is_planted;
use relais_protocol::alerts::alert_message::AlertMessage;
use relais_protocol::ids::NodeId;
use relais_protocol::record::{Committed, Outcome};
use std::collections::BTreeMap;

/// After this time without a commit, a channel gets its oldest message again, in ms.
const COMMIT_LIMIT_MS: u64 = 2_000;

/// The sender of one process.
#[derive(Default)]
pub(crate) struct AlertSender {
    /// The channels that wait for a commit, by its call.
    busy: BTreeMap<u64, String>,
}

fn oldest_message(ledger: &Ledger, channel: &str) -> Option<(String, AlertMessage)> {
    let mut all = ledger.message_names().filter_map(|name| Some((name.clone(), ledger.message(name)?)));
    all.find(|(_, message)| message.channel == channel)
}

impl Simulation {
    /// Sends the oldest message of a channel, if this node believes that it is the dispatcher.
    pub(crate) fn serve_channel(&mut self, id: NodeId, channel: &str) {
        let Some(process) = self.node(id).process.as_deref() else { return };
        let is_busy = process.alerts.busy.values().any(|busy| busy == channel);
        if is_busy || process.core.dispatcher_term().is_none() {
            return;
        }
        let Some((name, message)) = oldest_message(&process.ledger, channel) else { return };

        let is_taken = self.offer_alert(&name, &message);
        let record = if is_taken || is_planted("refused-alert-removed") {
            AlertMessage::remove(&name)
        } else if message.error.is_none() {
            AlertMessage { error: Some("the receiver is down".to_owned()), ..message }.put(&name)
        } else {
            return;
        };

        let call = self.new_call();
        if let Some(process) = self.node(id).process.as_deref_mut() {
            process.alerts.busy.insert(call, channel.to_owned());
        }
        self.schedule_in_process(id, COMMIT_LIMIT_MS, ProcessEvent::CallTimedOut(call));
        self.send(id, id, Message::Propose(call, vec![record]));
    }

    /// Goes on with the next message. After a failed commit, the channel waits for the next tick of the workload.
    pub(crate) fn on_alert_answer(&mut self, id: NodeId, call: u64, committed: Option<&Committed>) {
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        let Some(channel) = process.alerts.busy.remove(&call) else { return };

        if committed.is_some_and(|committed| committed.outcomes.each == [Outcome::Done]) {
            self.serve_channel(id, &channel);
        }
    }
}
