//! Decides whether a job may use the secrets, connections and channels that it names, and limits it to the nodes that may.

mod reserved;

pub use reserved::{check_reach, may_receive, withheld_from_all_nodes};

use crate::error::{Cause, SpecError};
use crate::job::sql;
use crate::json::escaped;
use crate::spelling;
use relais_core::ledger::Ledger;
use relais_formats::MessagePayload;
use relais_formats::channel::Channel;
use relais_formats::{Connection, CopySpec, End, Invalid, Payload, ScanSpec, Service, WaitSpec};
use relais_protocol::access::document::{Document, DocumentId, DocumentKind, check_name};
use relais_protocol::access::secret::references;
use relais_protocol::alerts::alert_rule::AlertRule;
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::{JobSpec, QueueName};
use relais_protocol::queues::confinement::named_user;
use relais_protocol::queues::queue::QueuePattern;
use relais_protocol::workflows::artifacts::KeepIn;
use std::collections::{BTreeMap, BTreeSet};

/// The scope of a definition that no queue uses. An empty scope would mean all queues.
pub const NO_QUEUE: &str = "relais.unused";

/// Returns whether a job or its `on_complete` job names a secret, a connection or a channel. Only those need [`authorize`].
#[must_use]
pub fn names_any(spec: &JobSpec) -> bool {
    let options = spec.options();
    let of_webhook =
        options.notify.as_ref().and_then(|webhook| webhook.fields.secret_name().or(webhook.fields.url_secret()));
    JobKind::meant_by(&spec.kind).names_documents()
        || of_webhook.is_some()
        || spec.fields.alert().is_some()
        || spec.fields.secrets().is_some()
        || !references(&spec.kind, &spec.payload).is_empty()
        || options.on_complete.as_deref().is_some_and(names_any)
}

/// Returns the connections and channels that a job's payload names. A payload that can't be read uses none: its job fails.
#[must_use]
pub fn documents_in_payload(job: &JobSpec) -> Vec<DocumentId> {
    let connection = |name: &str| DocumentKind::Connection.named(name);
    match job.kind() {
        JobKind::Copy | JobKind::FileWait => {
            Payload::parse(&job.payload).iter().flat_map(Payload::connections).map(connection).collect()
        }
        JobKind::Sql => sql::of(job).iter().map(|sql| connection(&sql.connection)).collect(),
        JobKind::Message => {
            let channels = MessagePayload::parse_text(&job.payload).into_iter().flat_map(|message| message.to);
            channels.map(|name| DocumentKind::Channel.named(&name)).collect()
        }
        JobKind::Exec | JobKind::Http | JobKind::Noop | JobKind::External | JobKind::Custom => Vec::new(),
    }
}

/// Returns the secrets that a stored connection or channel names.
///
/// # Errors
/// If its settings are unreadable. It may still name secrets then.
pub fn secrets_of(stored: &Document) -> Result<BTreeSet<DocumentId>, Invalid> {
    let ids = |names: Vec<&str>| names.into_iter().map(|name| DocumentKind::Secret.named(name)).collect();
    // No type is both a channel and a connection.
    match Channel::stored(&stored.text) {
        Ok(channel) => Ok(ids(channel.secrets())),
        Err(_) => Connection::stored(&stored.text).map(|connection| ids(connection.secrets())),
    }
}

/// Returns whether a connection can use its secrets whatever their queues are. No job's code receives them, so the
/// connection's own scope is enough. Without one, the secrets' queues are all that restricts the connection.
#[must_use]
pub fn opens_its_secrets(connection: &Document) -> bool {
    !connection.queues.is_empty()
}

/// Returns whether the attempts of a job get a secret, which is then masked in their results.
#[must_use]
pub fn gets_secrets(ledger: &Ledger, job: &JobSpec) -> bool {
    let is_free_of_secrets = |id: &DocumentId| {
        ledger.document(id).is_some_and(|(_, stored)| secrets_of(stored).is_ok_and(|secrets| secrets.is_empty()))
    };
    job.secret_names().next().is_some() || !documents_in_payload(job).iter().all(is_free_of_secrets)
}

/// Checks that a job may use what it names, and adds the labels that its node needs for that.
///
/// # Errors
/// The first name that is unknown or not allowed.
pub fn authorize(ledger: &Ledger, spec: &mut JobSpec, hints: Hints<'_>) -> Result<(), SpecError> {
    Access { ledger, hints, planned: &Planned::new() }.check(spec)
}

/// Checks that the jobs of a queue may use the channels of a rule. The pointers of errors begin with `/alert`.
///
/// # Errors
/// The first channel that is unknown or not allowed.
pub fn authorize_alert(
    ledger: &Ledger,
    rule: &AlertRule,
    queue: &QueueName,
    hints: Hints<'_>,
) -> Result<(), SpecError> {
    Access { ledger, hints, planned: &Planned::new() }.check_alert(rule, queue)
}

/// Checks the user that a job names. Its node does so again at each attempt, since a queue can be tied to a user later.
fn check_user(ledger: &Ledger, spec: &JobSpec) -> Result<(), SpecError> {
    let Some(user) = named_user(&spec.kind, &spec.payload) else { return Ok(()) };
    let checked = ledger.users_of_queue(&spec.queue).check(&user);
    checked.map_err(|why| SpecError::field(Cause::Forbidden, "/payload/user", why.to_string()))
}

/// The documents that will be set, or with `None` deleted, together with a job.
pub type Planned = BTreeMap<DocumentId, Option<Document>>;

/// What an error may say beyond the name that is wrong.
#[derive(Clone, Copy)]
pub enum Hints<'a> {
    /// Nothing. It is unknown who will read the error, or the search would take too long.
    None,
    /// The nearest name and the queues that would do, as far as a token with these queues may learn of them.
    Within(&'a [QueuePattern]),
}

/// The checks of [`authorize`] and [`authorize_alert`], for a ledger that is about to change.
pub struct Access<'a> {
    /// The ledger.
    pub ledger: &'a Ledger,
    /// What its errors may say.
    pub hints: Hints<'a>,
    /// The documents that count in place of those of the ledger.
    pub planned: &'a Planned,
}

impl Access<'_> {
    /// See [`authorize`], also for the errors.
    pub fn check(&self, spec: &mut JobSpec) -> Result<(), SpecError> {
        check_user(self.ledger, spec)?;

        self.check_secrets(spec)?;
        if let Some(rule) = spec.fields.alert() {
            self.check_alert(rule, &spec.queue)?;
        }
        let far_connection = self.check_payload(spec)?;
        self.check_reserved_nodes(spec, far_connection.as_deref())?;
        if let Some(name) = spec.options().notify.as_ref().and_then(|webhook| webhook.fields.secret_name()) {
            self.find(&spec.queue, &DocumentKind::Secret.named(name), "/notify/webhook/secret")?;
        }
        if let Some(name) = spec.options().notify.as_ref().and_then(|webhook| webhook.fields.url_secret()) {
            self.find(&spec.queue, &DocumentKind::Secret.named(name), "/notify/webhook/url")?;
        }
        match spec.options.as_mut().and_then(|options| options.on_complete.as_mut()).map(|follows| self.check(follows))
        {
            Some(Err(error @ SpecError::Fields(cause, _))) => {
                Err(SpecError::Fields(cause, error.errors_under("/on_complete")))
            }
            result => result.unwrap_or(Ok(())),
        }
    }

    fn check_secrets(&self, spec: &mut JobSpec) -> Result<(), SpecError> {
        let is_payload_data = spec.kind() == JobKind::External
            && spec.options().fields.names_secrets().is_none()
            && Feature::ClosedAccess.is_in(self.ledger.rules());
        let mut in_payload = references(&spec.kind, &spec.payload);
        if is_payload_data {
            // A worker that was written for 0.9.0 would mistake a reference in `env` for the value.
            let would_be_replaced = self.ledger.payload_names_secrets(spec);
            if let Some(placed) = in_payload.iter().find(|placed| placed.field == "env" || would_be_replaced) {
                let why = "looks like a secret, but an external job's payload is passed on unchanged; name secrets in the \
                    job's `secrets` field, and upgrade the Python library if you use it";
                return Err(SpecError::field(Cause::Invalid, placed.pointer(), why));
            }
            in_payload.clear();
        }

        let mut named: Vec<_> = in_payload.into_iter().map(|one| (one.pointer(), one.reference.secret)).collect();
        if !named.is_empty() {
            spec.options.get_or_insert_default().fields.set(field::NamesSecrets(()));
        }
        let beside_payload = spec.fields.secrets().into_iter().flatten();
        named.extend(beside_payload.map(|(own, stored)| (format!("/secrets/{}", escaped(own)), stored.clone())));

        for (pointer, name) in &named {
            self.require(spec, &DocumentKind::Secret.named(name), pointer)?;
        }
        Ok(())
    }

    /// See [`authorize_alert`], also for the errors.
    pub fn check_alert(&self, rule: &AlertRule, queue: &QueueName) -> Result<(), SpecError> {
        let mut channels = rule.to.iter().flatten().map(|name| DocumentKind::Channel.named(name));
        channels.try_for_each(|id| self.find(queue, &id, "/alert/to").map(drop))
    }

    /// Checks that a step may keep files in a store, and adds the labels that its node needs for that.
    ///
    /// # Errors
    /// If the connection is unknown, not allowed, or can't take files.
    pub fn require_store(&self, spec: &mut JobSpec, keep_in: &KeepIn) -> Result<(), SpecError> {
        if self.ledger.settings().keep_in.as_ref() == Some(keep_in) {
            return self.require_cluster_store(spec, keep_in);
        }
        self.connection(spec, &keep_in.connection, "/keep_in")?;
        check_store(&self.find(&spec.queue, &DocumentKind::Connection.named(&keep_in.connection), "/keep_in")?)
    }

    /// Every queue may keep files in the cluster's store. Its connection can then stay closed to them, so that no team can copy
    /// another team's artifacts out of it.
    fn require_cluster_store(&self, spec: &mut JobSpec, keep_in: &KeepIn) -> Result<(), SpecError> {
        let id = DocumentKind::Connection.named(&keep_in.connection);
        let missing =
            || SpecError::field(Cause::Missing, "/keep_in", missing_among(self.ledger, self.planned, &id, self.hints));
        check_store(document(self.ledger, self.planned, &id).ok_or_else(missing)?)?;

        let nodes = planned_labels(self.ledger, self.planned, &keep_in.connection);
        Self::add_labels(spec, &id, &Document { nodes, ..Document::default() }, "/keep_in")
    }

    /// Returns the connection that a second node serves, if the job is such a copy.
    fn check_payload(&self, spec: &mut JobSpec) -> Result<Option<String>, SpecError> {
        // Unless a node has a handler with the name `sql`, the name means what it usually means.
        let kind = if self.ledger.knows_kind_of(spec) { spec.kind() } else { JobKind::meant_by(&spec.kind) };
        match kind {
            JobKind::Copy | JobKind::FileWait => self.check_copy(spec),
            JobKind::Sql => self.check_sql(spec).map(|()| None),
            JobKind::Message => self.check_message(spec).map(|()| None),
            JobKind::Exec | JobKind::Http | JobKind::Noop | JobKind::External | JobKind::Custom => Ok(None),
        }
    }

    fn check_sql(&self, spec: &mut JobSpec) -> Result<(), SpecError> {
        let sql = sql::adopt(spec)?;
        let connection = self.connection(spec, &sql.connection, "/payload/connection")?;
        sql.statements(&connection).map(drop).map_err(invalid)
    }

    fn check_copy(&self, spec: &mut JobSpec) -> Result<Option<String>, SpecError> {
        let checked = match Payload::parse(&spec.payload).map_err(invalid)? {
            Payload::Test(name) => self.connection(spec, &name, "/payload/test").map(|_| Ok(()))?,
            Payload::Wait(wait) => {
                WaitSpec::check_connection(&self.connection(spec, &wait.connection, "/payload/wait/connection")?)
            }
            Payload::Scan(scan) => {
                ScanSpec::check_connection(&self.connection(spec, &scan.connection, "/payload/scan/connection")?)
            }
            Payload::Files(files) => {
                let pointer = format!("/payload/{}/connection", files.action.name());
                files.check_connection(&self.connection(spec, &files.connection, &pointer)?)
            }
            Payload::Copy(copy) => return self.check_ends(spec, &copy),
        };
        checked.map(|()| None).map_err(invalid)
    }

    fn check_ends(&self, spec: &mut JobSpec, copy: &CopySpec) -> Result<Option<String>, SpecError> {
        self.check_databases_are_seen_together(copy)?;
        let far = self.far_end(spec, copy);
        let mut check = |end: &End, pointer| match end.connection() {
            // The job's own node does not need its labels.
            Some(name) if Some(name) == far => {
                self.connection(&mut JobSpec { options: None, ..spec.clone() }, name, pointer).map(Some)
            }
            name => name.map(|name| self.connection(spec, name, pointer)).transpose(),
        };
        let (from, to) = (check(&copy.from, "/payload/from/connection")?, check(&copy.to, "/payload/to/connection")?);
        copy.check_connections(from.as_ref(), to.as_ref()).map_err(invalid)?;
        Ok(far.map(str::to_owned))
    }

    /// Rows between two databases pass through one node. If each has nodes of its own, the copy would wait for ever.
    fn check_databases_are_seen_together(&self, copy: &CopySpec) -> Result<(), SpecError> {
        let is_between_databases = !copy.may_be_far(&copy.from) && !copy.may_be_far(&copy.to);
        if !is_between_databases {
            return Ok(());
        }
        let (Some(source), Some(target)) = (copy.from.connection(), copy.to.connection()) else { return Ok(()) };

        let nodes_that_see = |name: &str| {
            let labels = planned_labels(self.ledger, self.planned, name);
            let nodes = self.ledger.nodes().filter(|row| !row.facts.witness && may_receive(self.ledger, row, &labels));
            nodes.map(|row| row.id).collect::<BTreeSet<_>>()
        };
        let (at_source, at_target) = (nodes_that_see(source), nodes_that_see(target));
        if at_source.is_empty() || at_target.is_empty() || !at_source.is_disjoint(&at_target) {
            return Ok(());
        }

        let why = format!(
            "no node can reach both `{source}` and `{target}`; in a workflow, export the rows with `to: {{path: \
             rows.parquet}}`, and load them in the next step with `from: {{path: rows.parquet}}`"
        );
        Err(SpecError::field(Cause::Invalid, "/payload/to/connection", why))
    }

    /// Returns the connection that a second node has to serve, if no node that may run the job sees both ends. The job
    /// runs at its target if it can.
    fn far_end<'c>(&self, spec: &JobSpec, copy: &'c CopySpec) -> Option<&'c str> {
        let ledger = self.ledger;
        let is_seen_by_one = |ends: &[&End]| {
            let names = ends.iter().filter_map(|end| end.connection());
            let labels: Vec<_> = names.map(|name| planned_labels(ledger, self.planned, name)).collect();
            let mut candidates = ledger.nodes().filter(|row| row.has_labels(&spec.options().requires.labels));
            candidates.any(|row| !row.facts.witness && labels.iter().all(|labels| may_receive(ledger, row, labels)))
        };
        if is_seen_by_one(&[&copy.from, &copy.to]) {
            return None;
        }
        let choices = [(&copy.to, &copy.from), (&copy.from, &copy.to)].into_iter();
        let mut names = choices
            .filter(|(near, far)| copy.may_be_far(far) && is_seen_by_one(&[near]))
            .filter_map(|(_, far)| far.connection());
        names.find(|name| ledger.nodes().any(|row| row.has_labels(&planned_labels(ledger, self.planned, name))))
    }

    /// Requires a connection and its secrets.
    fn connection(&self, spec: &mut JobSpec, name: &str, pointer: &str) -> Result<Connection, SpecError> {
        let stored = self.require(spec, &DocumentKind::Connection.named(name), pointer)?;
        let connection = Connection::stored(&stored.text).map_err(invalid)?;
        for id in connection.secrets().into_iter().map(|secret| DocumentKind::Secret.named(secret)) {
            match document(self.ledger, self.planned, &id).filter(|_| opens_its_secrets(&stored)) {
                Some(secret) => Self::add_labels(spec, &id, secret, pointer)?,
                None => drop(self.require(spec, &id, pointer)?),
            }
        }
        Ok(connection)
    }

    /// Returns the labels and the settings of a definition, if the job may use it.
    pub fn find(&self, queue: &QueueName, id: &DocumentId, pointer: &str) -> Result<Document, SpecError> {
        let Some(definition) = document(self.ledger, self.planned, id) else {
            let detail = missing_among(self.ledger, self.planned, id, self.hints);
            return Err(SpecError::field(Cause::Missing, pointer, detail));
        };
        if !definition.is_open_to(queue) {
            return Err(SpecError::field(Cause::Forbidden, pointer, not_open(id, definition, queue, self.hints)));
        }
        // Nothing here reads the sealed value of a secret. It can be long, and a batch can name it very often.
        let text = if id.kind == DocumentKind::Secret { String::new() } else { definition.text.clone() };
        Ok(Document { text, queues: definition.queues.clone(), nodes: definition.nodes.clone() })
    }

    /// Like [`Access::find`], and adds the labels of the definition to those that the job requires.
    fn require(&self, spec: &mut JobSpec, id: &DocumentId, pointer: &str) -> Result<Document, SpecError> {
        let definition = self.find(&spec.queue, id, pointer)?;
        Self::add_labels(spec, id, &definition, pointer)?;
        Ok(definition)
    }

    fn add_labels(spec: &mut JobSpec, id: &DocumentId, definition: &Document, pointer: &str) -> Result<(), SpecError> {
        for (key, value) in &definition.nodes {
            let labels = &mut spec.options.get_or_insert_default().requires.labels;
            if let Some(other) = labels.insert(key.clone(), value.clone()).filter(|other| other != value) {
                let why =
                    format!("the {id} is restricted to nodes with {key}={value}, but the job requires {key}={other}");
                return Err(SpecError::field(Cause::Forbidden, pointer, why));
            }
        }
        Ok(())
    }

    fn check_message(&self, spec: &mut JobSpec) -> Result<(), SpecError> {
        const POINTER: &str = "/payload/to";
        let message = MessagePayload::parse_text(&spec.payload)
            .map_err(|wrong| SpecError::field(Cause::Invalid, wrong.pointer, wrong.detail))?;

        let mut has_mail = false;
        for name in &message.to {
            let stored = self.find(&spec.queue, &DocumentKind::Channel.named(name), POINTER)?;
            let unreadable = format!("the settings of the channel `{name}` are unreadable; set them again");
            let channel =
                Channel::stored(&stored.text).map_err(|_| SpecError::field(Cause::Invalid, POINTER, unreadable))?;
            has_mail |= matches!(channel, Channel::Email(_));

            for id in channel.secrets().into_iter().map(|name| DocumentKind::Secret.named(name)) {
                if let Some(secret) = document(self.ledger, self.planned, &id) {
                    Self::add_labels(spec, &id, secret, POINTER)?;
                }
            }
        }

        if !has_mail && !message.attach.is_empty() {
            let why = "only email supports attachments; add an `email` channel to `to`, or remove `attach`";
            return Err(SpecError::field(Cause::Invalid, "/payload/attach", why));
        }
        Ok(())
    }
}

/// Returns the labels that a node needs to use a connection and its secrets.
#[must_use]
pub fn labels_for(ledger: &Ledger, connection: &str) -> BTreeMap<String, String> {
    planned_labels(ledger, &Planned::new(), connection)
}

fn document<'a>(ledger: &'a Ledger, planned: &'a Planned, id: &DocumentId) -> Option<&'a Document> {
    planned.get(id).map_or_else(|| ledger.document(id).map(|(_, stored)| stored), Option::as_ref)
}

fn planned_labels(ledger: &Ledger, planned: &Planned, connection: &str) -> BTreeMap<String, String> {
    labels_among(ledger, planned, &DocumentKind::Connection.named(connection))
}

/// Returns the labels of a definition, together with those of its secrets.
fn labels_among(ledger: &Ledger, planned: &Planned, id: &DocumentId) -> BTreeMap<String, String> {
    let stored = document(ledger, planned, id);
    let settings = stored.filter(|_| id.kind != DocumentKind::Secret);
    let secrets = settings.into_iter().flat_map(secrets_of).flatten().filter_map(|id| document(ledger, planned, &id));
    stored.into_iter().chain(secrets).flat_map(|definition| definition.nodes.clone()).collect()
}

fn invalid(wrong: Invalid) -> SpecError {
    SpecError::field(Cause::Invalid, format!("/payload{}", wrong.pointer), wrong.detail)
}

/// Says that the jobs of a queue may not use a definition, and what to do.
#[must_use]
pub fn not_open(id: &DocumentId, definition: &Document, queue: &QueueName, hints: Hints<'_>) -> String {
    let allowed: Vec<&str> = match hints {
        Hints::Within(queues) => definition.queues_visible_to(queues).map(QueuePattern::as_str).collect(),
        Hints::None => Vec::new(),
    };
    let next_step = match &allowed[..] {
        [] => "only other queues have access".to_owned(),
        [NO_QUEUE] if id.kind == DocumentKind::Secret => {
            format!("to open it, run `relais secrets limit {} --queue {queue}`", id.name)
        }
        [NO_QUEUE] => format!("to open it, set it again with `--queue {queue}`, or add `queues` to its file"),
        some => format!("submit the job to {}", some.join(" or ")),
    };
    format!("jobs in queue `{queue}` aren't allowed to use the {id}; {next_step}")
}

/// Says to a token with these queues that a definition does not exist, and what to do.
#[must_use]
pub fn missing(ledger: &Ledger, id: &DocumentId, queues_of_token: &[QueuePattern]) -> String {
    missing_among(ledger, &Planned::new(), id, Hints::Within(queues_of_token))
}

fn missing_among(ledger: &Ledger, planned: &Planned, id: &DocumentId, hints: Hints<'_>) -> String {
    let kind = id.kind.as_str();
    // The text may be the value of a secret, in the wrong place.
    if let Err(why) = check_name(&id.name) {
        return format!("this is not a valid {kind} name: {why}");
    }
    let Hints::Within(queues) = hints else { return format!("there is no {id}") };
    if planned.contains_key(id) {
        return format!("the {id} is no longer defined in the files, so it would be deleted");
    }

    let stored = ledger.documents(id.kind).filter(|(_, other)| other.is_visible_to(queues)).map(|(row, _)| &row.id);
    let ids = stored.chain(planned.keys().filter(|other| other.kind == id.kind));
    match spelling::nearest(&id.name, ids.map(|other| other.name.as_str())) {
        Some(near) => format!("there is no {id}; did you mean `{near}`?"),
        None => {
            format!("there is no {id}; list {kind}s with `relais {kind}s ls`, or create one with `relais {kind}s set`")
        }
    }
}

/// Checks that a connection can take kept files.
///
/// # Errors
/// If it is a database or a web server.
pub fn check_store(stored: &Document) -> Result<(), SpecError> {
    let connection = Connection::stored(&stored.text).map_err(invalid)?;
    if matches!(connection.service, Service::Database(_) | Service::Http(_)) {
        let why = "this connection can't store files; use a connection of type file, s3, azure, gcs or sftp";
        return Err(SpecError::field(Cause::Invalid, "/keep_in", why));
    }
    Ok(())
}
