//! Opens the secrets of a job on the dispatcher: checks that the job may use them, and records that it does.

use crate::base::node::Node;
use crate::cluster::secret_keys::SecretKeys;
use parking_lot::Mutex;
use relais_formats::{Connection, TestTask};
use relais_host::entropy;
use relais_protocol::access::audit::{AuditEntry, AuditRecord, AuditResult};
use relais_protocol::access::document::{Document, DocumentId, DocumentKind};
use relais_protocol::access::redaction::replaced;
use relais_protocol::access::secret::{Plaintext, SealedFor, references, with_opened};
use relais_protocol::fields::field;
use relais_protocol::ids::{AuditId, NodeId};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::jobs::webhook::Webhook;
use relais_protocol::message::AttemptInput;
use relais_protocol::record::Record;
use relais_protocol::time::Mono;
use relais_spec::access::{Hints, check_reach, not_open, opens_its_secrets};
use relais_worker::executor::InputError;
use relais_worker::mask::Masks;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The uses of a secret by one submitter share an entry of the audit trail for this long, in ms. Otherwise they would push
/// out all other entries.
const AUDIT_ENTRY_MS: u64 = 3_600_000;
/// The most bytes that the secrets of one attempt may have together.
pub(crate) const OPENED_BYTES_MAX: usize = 4 << 20;

/// Opens secrets for jobs.
pub(crate) struct Secrets {
    node: Arc<Node>,
    /// The keys.
    pub(crate) keys: Arc<SecretKeys>,
    /// The current entries of the audit trail, by secret and submitter.
    entries: Mutex<BTreeMap<(String, String), (AuditId, Mono)>>,
    /// The masks that were used last.
    pub(crate) masks: Masks,
}

/// The access of one job to secrets and connections.
pub(crate) struct Access<'a> {
    secrets: &'a Secrets,
    /// The job.
    pub(crate) job: &'a Job,
    /// The node that gets the values; `None` if they stay on the dispatcher.
    node: Option<NodeId>,
    used: BTreeSet<DocumentId>,
}

impl Secrets {
    /// Creates the service.
    #[must_use]
    pub(crate) fn new(node: Arc<Node>, keys: Arc<SecretKeys>) -> Arc<Self> {
        Arc::new(Self { node, keys, entries: Mutex::default(), masks: Masks::default() })
    }

    /// Begins the access of a job that runs on `node`.
    pub(crate) fn access<'a>(&'a self, job: &'a Job, node: Option<NodeId>) -> Access<'a> {
        Access { secrets: self, job, node, used: BTreeSet::new() }
    }

    /// Returns the webhook of a job with its URL and its secret in clear.
    pub(crate) async fn open_webhook(&self, job: &Job, webhook: &Webhook) -> Result<Webhook, InputError> {
        let (mut access, mut opened) = (self.access(job, None), webhook.clone());
        if let Some(name) = webhook.fields.url_secret() {
            opened.url = access.secret(name).await?.0.trim().to_owned();
        }
        if let Some(name) = webhook.fields.secret_name() {
            opened.secret = Some(access.secret(name).await?.0);
        } else if let Some(sealed) = webhook.fields.sealed() {
            opened.secret = Some(self.keys.open(&SealedFor::Job, sealed).await?.0);
        }
        self.node.commit_here(access.records()).await.map_err(InputError::Unavailable)?;
        Ok(opened)
    }

    /// Masks the current values of a job's secrets in a text. JSON keeps its shape.
    pub(crate) async fn mask(&self, job: &Job, text: Plaintext) -> Result<String, String> {
        Ok(self.masks.of(&self.values_of(job).await?).await.map(|mask| mask.json(&text.0)).unwrap_or(text.0))
    }

    /// Returns the current values of the secrets that a job names.
    pub(crate) async fn values_of(&self, job: &Job) -> Result<Vec<Plaintext>, String> {
        let (mut access, mut values) = (self.access(job, None), Vec::new());
        let in_payload = references(&job.spec.kind, &job.spec.payload).into_iter().map(|one| one.reference.secret);
        let names: BTreeSet<String> = job.spec.secret_names().chain(in_payload).collect();
        for name in names {
            match access.secret(&name).await {
                Ok(value) => values.push(value),
                Err(InputError::Refused(_)) => {}
                Err(InputError::Unavailable(why)) => return Err(why),
            }
        }
        Ok(values)
    }

    /// Returns the queues whose admins see the uses of a secret.
    fn scope_of(&self, name: &str) -> Option<field::Scope> {
        let ledger = self.node.ledger.read();
        let (_, secret) = ledger.document(&DocumentKind::Secret.named(name))?;
        (!secret.queues.is_empty()).then(|| field::Scope(secret.queues.clone()))
    }

    fn audit_record(&self, name: &str, submitter: &str) -> Record {
        let scope = self.scope_of(name);
        let (mut entries, now) = (self.entries.lock(), self.node.clock.mono());
        entries.retain(|_, (_, since)| now.since(*since) < AUDIT_ENTRY_MS);
        let new = || (AuditId(entropy::new_job_id(&self.node.clock).0), now);
        let entry = AuditEntry {
            id: entries.entry((name.to_owned(), submitter.to_owned())).or_insert_with(new).0,
            token: submitter.to_owned(),
            token_id: None,
            address: String::new(),
            action: "useSecret".to_owned(),
            target: name.to_owned(),
            result: AuditResult::Done,
            fields: scope.into_iter().collect(),
        };
        Record::AuditEntry(Box::new(AuditRecord { entry, part: entropy::random_u64(), records: 0, others: 1 }))
    }
}

impl Access<'_> {
    /// Returns a document and its version, if the job may use it.
    pub(crate) fn document(&mut self, id: DocumentId) -> Result<(Document, u64), InputError> {
        let job = self.job;
        self.check_reach(&id)?;
        self.document_for(id, Some(&job.spec.queue))
    }

    /// The secrets of a connection or a channel need no check of their own: they go wherever it goes.
    fn check_reach(&self, id: &DocumentId) -> Result<(), InputError> {
        let ledger = self.secrets.node.ledger.read();
        let receiver = self.node.and_then(|node| ledger.node(node)).filter(|_| ledger.document(id).is_some());
        receiver.map_or(Ok(()), |row| check_reach(&ledger, row, id).map_err(InputError::Refused))
    }

    /// Without a queue, only the node must be allowed to have it.
    fn document_for(&mut self, id: DocumentId, queue: Option<&QueueName>) -> Result<(Document, u64), InputError> {
        let ledger = self.secrets.node.ledger.read();
        let (row, document) = ledger.document(&id).ok_or_else(|| {
            let command = format!("relais {}s set {}", id.kind.as_str(), id.name);
            InputError::Refused(format!("the {id} was deleted; create it with `{command}`, and retry the job"))
        })?;
        if let Some(queue) = queue.filter(|queue| !document.is_open_to(queue)) {
            return Err(InputError::Refused(not_open(&id, document, queue, Hints::None)));
        }
        let has_label = |key: &str, value: &String| match self.node {
            None => true,
            Some(NodeId::EXTERNAL_WORKER) => self.job.spec.options().requires.labels.get(key) == Some(value),
            Some(node) => ledger.node(node).and_then(|row| row.label(key)) == Some(value),
        };
        if let Some((key, value)) = document.nodes.iter().find(|(key, value)| !has_label(key, value)) {
            return Err(InputError::Refused(format!(
                "the {id} is now restricted to nodes with the label {key}={value}; resubmit the job, or reapply its schedule"
            )));
        }
        self.used.insert(id);
        Ok((document.clone(), row.version))
    }

    /// Returns the value of a secret, if the job may use it.
    pub(crate) async fn secret(&mut self, name: &str) -> Result<Plaintext, InputError> {
        let job = self.job;
        self.check_reach(&DocumentKind::Secret.named(name))?;
        self.secret_for(name, Some(&job.spec.queue)).await
    }

    async fn secret_for(&mut self, name: &str, queue: Option<&QueueName>) -> Result<Plaintext, InputError> {
        let (secret, version) = self.document_for(DocumentKind::Secret.named(name), queue)?;
        self.secrets.keys.open(&SealedFor::Secret(name.to_owned(), version), &secret.text).await
    }

    /// Returns a connection with its secrets, if the job may use them.
    pub(crate) async fn connection(&mut self, name: &str) -> Result<TestTask, InputError> {
        let job = self.job;
        self.connection_for(name, Some(&job.spec.queue)).await
    }

    /// Returns the connection of the cluster's store for artifacts, whatever its queues. Only the node uses it, and only for
    /// the directory of the job's run.
    pub(crate) async fn cluster_store(&mut self, name: &str) -> Result<TestTask, InputError> {
        self.connection_for(name, None).await
    }

    async fn connection_for(&mut self, name: &str, queue: Option<&QueueName>) -> Result<TestTask, InputError> {
        let id = DocumentKind::Connection.named(name);
        self.check_reach(&id)?;
        let (stored, _) = self.document_for(id, queue)?;
        let queue = queue.filter(|_| !opens_its_secrets(&stored));
        let (connection, parsed) = read_connection(&stored.text)?;

        let mut secrets = BTreeMap::new();
        for secret in parsed.secrets() {
            secrets.insert(secret.to_owned(), self.secret_for(secret, queue).await?.0);
        }
        Ok(TestTask { connection, secrets })
    }

    /// Returns a secret of a channel that the job may use. As for alerts, the queues of the channel count, not those of the
    /// secret: no code of the job gets the value.
    pub(crate) async fn secret_of_channel(&mut self, name: &str) -> Result<Plaintext, InputError> {
        self.secret_for(name, None).await
    }

    /// Opens all values of the job's payload.
    pub(crate) async fn open(&mut self) -> Result<AttemptInput, InputError> {
        let mut payload = self.job.spec.payload.clone();
        if let Some(sealed) = self.job.spec.fields.sealed() {
            let values = self.secrets.keys.open(&SealedFor::Job, sealed).await?;
            let damaged = || {
                InputError::Refused(
                    "the job's encrypted values don't match its payload; \
                submit the job again"
                        .to_owned(),
                )
            };
            payload = with_opened(&payload, &values).ok_or_else(damaged)?;
        }
        let (mut input, mut values, mut bytes) = (AttemptInput::default(), Vec::new(), 0);
        let job = self.job;
        for name in job.spec.fields.secrets().into_iter().flat_map(BTreeMap::values) {
            input.secrets.push(self.secret(name).await?);
        }

        let names_secrets = self.secrets.node.ledger.read().payload_names_secrets(&job.spec);
        for placed in references(&self.job.spec.kind, &payload).into_iter().filter(|_| names_secrets) {
            let value = self.secret(&placed.reference.secret).await?;
            let json = serde_json::Value::from(placed.reference.prefix + &value.0).to_string();
            bytes += json.len();
            if bytes > OPENED_BYTES_MAX {
                return Err(InputError::Refused(
                    "the job's secrets exceed 4 MiB in total; use fewer secrets".to_owned(),
                ));
            }
            values.push((placed.json, json));
            input.secrets.push(value);
            input.file_variables.extend(placed.key.filter(|_| placed.reference.file));
        }
        Ok(AttemptInput { payload: Some(Plaintext(replaced(&payload, values))), ..input })
    }

    /// Returns the records of all uses. They must be committed before a value leaves this node.
    pub(crate) fn records(self) -> Vec<Record> {
        let mut records = Vec::new();
        for id in self.used {
            let audit =
                (id.kind == DocumentKind::Secret).then(|| self.secrets.audit_record(&id.name, &self.job.submitted_by));
            records.push(Record::DocumentUsed(Box::new(id), self.job.id));
            records.extend(audit);
        }
        records
    }
}

/// Reads a stored connection. Returns its settings for the engine, and their meaning.
pub(crate) fn read_connection(text: &str) -> Result<(serde_json::Value, Connection), InputError> {
    let connection = Connection::stored(text).map_err(|wrong| InputError::Refused(wrong.to_string()))?;
    Ok((serde_json::from_str(text).map_err(|error| InputError::Refused(error.to_string()))?, connection))
}
