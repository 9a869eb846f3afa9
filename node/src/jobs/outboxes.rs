//! Submits the jobs that applications have committed to outbox tables.
//!
//! ```text
//!   dispatcher: relay ──task──► engine, on a node that can reach the database ──► delete the last rows, read the next ones
//!                 └──► submit, with each row's id as the idempotency key
//! ```
//!
//! A row is deleted only after its job is committed. If anything dies in between, the row is read again, and its key prevents a
//! second job.

pub(crate) mod engines;
mod relay;

use crate::base::node::Node;
use crate::base::vital;
use crate::cluster::secret_keys::SecretKeys;
use engines::Engines;
use futures::FutureExt;
use relais_api::Api;
use relais_core::ledger::Ledger;
use relais_formats::Connection;
use relais_protocol::access::document::DocumentKind;
use relais_protocol::alerts::alert::Subject;
use relais_protocol::record::Record;
use relay::Relay;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::task::{AbortHandle, JoinSet};

const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Outboxes {
    node: Arc<Node>,
    keys: Arc<SecretKeys>,
    /// Rows pass the same checks as requests. The HTTP server owns the API.
    api: OnceLock<Weak<Api>>,
    pub(crate) engines: Arc<Engines>,
}

impl Outboxes {
    pub(crate) fn new(node: Arc<Node>, keys: Arc<SecretKeys>) -> Arc<Self> {
        Arc::new(Self { engines: Engines::new(node.clone()), node, keys, api: OnceLock::new() })
    }

    pub(crate) fn set_api(&self, api: &Arc<Api>) {
        let _ = self.api.set(Arc::downgrade(api));
    }

    /// Runs on the dispatcher. Each outbox has its own task, so a slow database delays no other.
    pub(crate) async fn relay_all(self: Arc<Self>) {
        let mut tasks = JoinSet::new();
        let mut relays: BTreeMap<String, AbortHandle> = BTreeMap::new();
        let mut had_outboxes = true;
        loop {
            let names = connections_with_outbox(&self.node.ledger.read());
            relays.extract_if(.., |name, _| !names.contains(name)).for_each(|(_, relay)| relay.abort());
            while tasks.try_join_next().is_some() {}
            for name in &names {
                let start =
                    || tasks.spawn(vital::guard("outbox", Relay::new(self.clone(), name.clone()).run().boxed()));
                relays.entry(name.clone()).or_insert_with(start);
            }

            // Most clusters have no outbox, and shouldn't search their alerts every second.
            let is_tidy = !had_outboxes || self.dismiss_alerts_except(&names).await;
            had_outboxes = !names.is_empty() || !is_tidy;
            self.node.next_tick(INTERVAL).await;
        }
    }

    /// Returns whether it succeeded.
    async fn dismiss_alerts_except(&self, names: &BTreeSet<String>) -> bool {
        let is_removed = |subject: &Subject| matches!(subject, Subject::Outbox(name) if !names.contains(name));
        let ids: Vec<String> = {
            let ledger = self.node.ledger.read();
            ledger
                .alerts()
                .filter(|state| state.is_open() && is_removed(&state.alert.subject))
                .map(|state| state.id())
                .collect()
        };
        let note = "the outbox was removed".to_owned();
        ids.is_empty()
            || self.node.commit_here(vec![Record::AlertsDismissed { ids, by: String::new(), note }]).await.is_ok()
    }
}

fn connections_with_outbox(ledger: &Ledger) -> BTreeSet<String> {
    let has_outbox = |text: &str| {
        text.contains("outbox") && Connection::stored(text).is_ok_and(|connection| connection.outbox.is_some())
    };
    let connections = ledger.documents(DocumentKind::Connection);
    connections.filter(|(_, stored)| has_outbox(&stored.text)).map(|(row, _)| row.id.name.clone()).collect()
}
