//! Moves the rows of one outbox into the journal, and raises the alerts about it.

use super::Outboxes;
use super::engines::TASK_LIMIT;
use relais_formats::{Connection, OutboxKey, OutboxPage, OutboxTask, Secrets, TestTask};
use relais_protocol::access::document::{Document, DocumentChange, DocumentId, DocumentKind};
use relais_protocol::access::secret::{Plaintext, SealedFor};
use relais_protocol::alerts::alert::{Subject, to_text};
use relais_protocol::alerts::alert_state::WorkKind;
use relais_protocol::ids::NodeId;
use relais_protocol::message::{Call, Reply};
use relais_protocol::nodes::node::NodeState;
use relais_protocol::record::Record;
use relais_spec::access::may_receive;
use relais_worker::executor::InputError;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// A database gets this long to restart before an alert is raised.
const ALERT_AFTER: Duration = Duration::from_secs(30);
const CALL_LIMIT: Duration = TASK_LIMIT.saturating_add(Duration::from_secs(5));
const DOUBTFUL: &str = "its job may have been submitted just before an outage that outlasted its idempotency key, so look for a \
    job with this key first";

pub(super) struct Relay {
    outboxes: Arc<Outboxes>,
    name: String,
    /// The rows whose jobs are committed, until they are known to be deleted.
    submitted: Vec<OutboxKey>,
    rejected: Vec<(i64, String)>,
    /// Chooses among the nodes that may read the outbox. Each failure moves on to the next one.
    turn: usize,
    failing_since: Option<Instant>,
    newest_rejected: Option<i64>,
}

impl Relay {
    pub(super) fn new(outboxes: Arc<Outboxes>, name: String) -> Self {
        Self {
            outboxes,
            name,
            submitted: Vec::new(),
            rejected: Vec::new(),
            turn: 0,
            failing_since: None,
            newest_rejected: None,
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            // A paused cluster may be a trial restore, which mustn't take the rows of the real cluster.
            if self.outboxes.node.ledger.read().settings().paused {
                sleep(RETRY_INTERVAL).await;
                continue;
            }

            let pause = match self.relay_page().await {
                Ok(has_more) => {
                    self.failing_since = None;
                    self.set_alert(WorkKind::Relay, None).await;
                    if has_more { Duration::ZERO } else { POLL_INTERVAL }
                }
                Err(why) => {
                    self.note_failure(why).await;
                    RETRY_INTERVAL
                }
            };
            sleep(pause).await;
        }
    }

    /// Returns whether the next page is due at once.
    async fn relay_page(&mut self) -> Result<bool, String> {
        let (stored, _) = self.document(&DocumentKind::Connection.named(&self.name))?;
        let connection = Connection::stored(&stored.text).map_err(|invalid| invalid.detail)?;
        let kinds = &connection.outbox.as_ref().ok_or("the connection has no outbox")?.kinds;

        let store = self.open(&stored, &connection).await?;
        let task = OutboxTask { store, submitted: self.submitted.clone(), rejected: self.rejected.clone() };
        let mut page = self.exchange(self.reader(&stored)?, &task).await?;
        self.submitted.clear();
        self.rejected.clear();
        if !page.has_more {
            self.review_rejected(page.newest_rejected).await;
        }

        // The list of doubtful rows must stay until the database has marked them.
        let doubtful = self.doubtful_rows()?;
        self.rejected.extend(
            page.rows.extract_if(.., |(key, _)| doubtful.contains(key)).map(|(key, _)| (key.seq, DOUBTFUL.to_owned())),
        );
        if !self.rejected.is_empty() {
            return Ok(true);
        }
        self.store_rows_in_flight(&page.rows).await?;
        if page.rows.is_empty() {
            return Ok(page.has_more);
        }

        let api = self.outboxes.api.get().and_then(Weak::upgrade).ok_or("the node is starting or stopping")?;
        let outcomes = api.submit_outbox_rows(&self.name, &stored.queues, kinds, &page.rows).await?;
        for ((key, _), outcome) in page.rows.into_iter().zip(outcomes) {
            match outcome {
                Ok(()) => self.submitted.push(key),
                Err(why) => self.rejected.push((key.seq, why)),
            }
        }
        Ok(true)
    }

    fn document(&self, id: &DocumentId) -> Result<(Document, u64), String> {
        let ledger = self.outboxes.node.ledger.read();
        let (row, document) = ledger.document(id).ok_or_else(|| format!("the {id} was deleted; create it again"))?;
        Ok((document.clone(), row.version))
    }

    async fn open(&self, stored: &Document, connection: &Connection) -> Result<TestTask, String> {
        let mut secrets = Secrets::new();
        for name in connection.secrets() {
            let (secret, version) = self.document(&DocumentKind::Secret.named(name))?;
            let value = self.outboxes.keys.open(&SealedFor::Secret(name.to_owned(), version), &secret.text).await;
            secrets.insert(
                name.to_owned(),
                value.map_err(|(InputError::Refused(why) | InputError::Unavailable(why))| why)?.0,
            );
        }
        Ok(TestTask { connection: serde_json::from_str(&stored.text).map_err(|error| error.to_string())?, secrets })
    }

    /// Returns the node that reads the outbox. It must be allowed to receive the connection and its password.
    fn reader(&self, stored: &Document) -> Result<NodeId, String> {
        let node = &self.outboxes.node;
        let ledger = node.ledger.read();
        let labels = relais_spec::access::labels_for(&ledger, &self.name);
        // A worker-only node could invent rows, so it reads an outbox only if the connection selects it.
        let is_selected = !stored.nodes.is_empty();
        let eligible = ledger.nodes().filter(|row| {
            let is_trusted = is_selected || row.fields.worker_only().is_none();
            row.node_state == NodeState::Online
                && !row.facts.witness
                && is_trusted
                && may_receive(&ledger, row, &labels)
        });

        let mut ids: Vec<NodeId> = eligible.map(|row| row.id).collect();
        ids.sort_by_key(|id| *id != node.id);
        let index = self.turn.checked_rem(ids.len());
        index
            .map(|index| ids[index])
            .ok_or_else(|| "no online node has the labels that the connection requires".to_owned())
    }

    async fn exchange(&self, reader: NodeId, task: &OutboxTask) -> Result<OutboxPage, String> {
        let (node, task) = (&self.outboxes.node, Plaintext(to_text(task)));
        let answer = if reader == node.id {
            self.outboxes.engines.run(&self.name, task).await?
        } else {
            match node.call(reader, &Call::Outbox(self.name.clone(), task), CALL_LIMIT).await {
                Some(Reply::Outbox(answer)) => answer,
                Some(Reply::Failed(why)) => return Err(why),
                _ => return Err("the node that reads the outbox didn't answer".to_owned()),
            }
        };
        serde_json::from_str::<Result<_, String>>(&answer.0).map_err(|_| "the outbox's rows arrived damaged")?
    }

    async fn note_failure(&mut self, why: String) {
        self.turn += 1;
        if self.failing_since.is_none() {
            tracing::warn!(connection = self.name, "can't submit the jobs in the outbox, because {why}");
        }
        if self.failing_since.get_or_insert_with(Instant::now).elapsed() >= ALERT_AFTER {
            self.set_alert(WorkKind::Relay, Some(why)).await;
        }
    }

    /// Returns the rows that may have been submitted so long ago that their idempotency keys no longer prevent a second job.
    fn doubtful_rows(&self) -> Result<Vec<OutboxKey>, String> {
        let ledger = self.outboxes.node.ledger.read();
        let Some((row, list)) = ledger.document(&rows_in_flight_of(&self.name)) else { return Ok(Vec::new()) };

        let age_ms = self.outboxes.node.clock.unix().since(row.updated_at);
        if age_ms < ledger.settings().idempotency_retention_ms / 2 {
            return Ok(Vec::new());
        }
        serde_json::from_str(&list.text).map_err(|error| format!("the list of rows in flight is unreadable: {error}"))
    }

    /// Tells the next dispatcher which rows may already have a job.
    async fn store_rows_in_flight(&self, rows: &[(OutboxKey, String)]) -> Result<(), String> {
        let id = rows_in_flight_of(&self.name);
        let keys: Vec<&OutboxKey> = rows.iter().map(|(key, _)| key).collect();
        let text = (!keys.is_empty()).then(|| to_text(&keys));
        if self.outboxes.node.ledger.read().own_document(&id) == text.as_deref() {
            return Ok(());
        }

        let mut change = DocumentChange::put(id, text.clone().unwrap_or_default(), None);
        change.content.take_if(|_| text.is_none());
        self.outboxes.node.commit_here(vec![Record::DocumentChanged(Box::new(change))]).await
    }

    async fn review_rejected(&mut self, newest: Option<(i64, String)>) {
        let seq = newest.as_ref().map(|(seq, _)| *seq);
        let is_new_row = std::mem::replace(&mut self.newest_rejected, seq).is_some_and(|known| Some(known) < seq);
        let is_open = {
            let ledger = self.outboxes.node.ledger.read();
            ledger.open_alerts_of(&self.subject()).any(|state| state.work.kind == WorkKind::RejectedRows)
        };
        if is_new_row && !is_open {
            // A dismissal covers only the rows that were rejected before it.
            self.set_alert(WorkKind::RejectedRows, None).await;
        }

        let advice = "correct the row and set its `error` to NULL, or delete it";
        let problem = newest.map(|(seq, why)| format!("the row with seq {seq} was rejected: {why}; {advice}"));
        self.set_alert(WorkKind::RejectedRows, problem).await;
    }

    fn subject(&self) -> Subject {
        Subject::Outbox(self.name.clone())
    }

    async fn set_alert(&self, kind: WorkKind, problem: Option<String>) {
        let is_known = self.outboxes.node.ledger.read().has_condition(&self.subject(), kind);
        if is_known != problem.is_some() {
            // If this fails, the next round finds the same difference.
            let record = Record::AlertCondition(Box::new(self.subject()), kind, problem);
            drop(self.outboxes.node.commit_here(vec![record]).await);
        }
    }
}

fn rows_in_flight_of(connection: &str) -> DocumentId {
    DocumentKind::State.named(&format!("outbox_{connection}"))
}
