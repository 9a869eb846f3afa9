//! Secrets in submitted jobs: checks those that they name, also through connections, and seals the private values
//! before the journal gets them.

use crate::commit::{check_feature, unexpected_reply};
use crate::http::problem::{FieldError, Problem, ProblemKind};
use crate::read::{self, Freshness};
use crate::{Api, definitions};
use relais_copy_spec::{Connection, CopySpec, End, Invalid, Payload};
use relais_core::ledger::Ledger;
use relais_protocol::document::{Document, DocumentId, DocumentKind, check_name};
use relais_protocol::feature::Feature;
use relais_protocol::fields::Field;
use relais_protocol::message::{Call, Reply};
use relais_protocol::record::Record;
use relais_protocol::secret::{SealedFor, references};
use relais_protocol::spec::{COPY, JobSpec};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

/// How many unknown names of a request are compared with the known ones.
const UNKNOWN_NAMES_MAX: usize = 10;

/// Returns whether a request body may name a secret or a connection, perhaps with escapes. This is cheap.
pub(crate) fn may_name_any(body: &[u8]) -> bool {
    str::from_utf8(body).is_ok_and(|text| ["\"secret\"", "\"copy\"", "\\u00"].iter().any(|word| text.contains(word)))
}

/// Checks the secrets and connections that the jobs of a request name.
pub(crate) struct Names<'a> {
    api: &'a Api,
    freshness: Option<Freshness>,
    unknown_names: AtomicUsize,
}

impl<'a> Names<'a> {
    /// Waits until the ledger is current, if the jobs in this body need it.
    pub(crate) async fn of(api: &'a Api, body: &[u8]) -> Self {
        let freshness = if may_name_any(body) { Some(read::refresh(api, false).await) } else { None };
        Self { api, freshness, unknown_names: AtomicUsize::new(0) }
    }

    /// Refuses a job that may not use what it names. Limits the job to the nodes that may.
    pub(crate) fn check(&self, spec: &mut JobSpec) -> Result<(), Problem> {
        let named = references(&spec.kind, &spec.payload).into_iter();
        let named: Vec<_> = named.map(|one| (one.pointer(), one.reference.secret)).collect();
        for (pointer, name) in &named {
            if pointer == "/payload/url" {
                check_feature(self.api, Feature::SecretUrls, pointer)?;
            }
            self.require(spec, &DocumentKind::Secret.named(name), pointer)?;
        }
        if !named.is_empty() && check_feature(self.api, Feature::AddedFields, "").is_ok() {
            spec.options.get_or_insert_default().fields.set(Field::NamesSecrets(()));
        }
        if spec.kind == COPY {
            self.check_copy(spec)?;
        }
        if let Some(name) = spec.options().notify.as_ref().and_then(|webhook| webhook.fields.secret_name()) {
            self.find(spec, &DocumentKind::Secret.named(name), "/notify/webhook/secret")?;
        }
        if let Some(name) = spec.options().notify.as_ref().and_then(|webhook| webhook.fields.url_secret()) {
            check_feature(self.api, Feature::SecretUrls, "/notify/webhook/url")?;
            self.find(spec, &DocumentKind::Secret.named(name), "/notify/webhook/url")?;
        }
        match spec.options.as_mut().and_then(|options| options.on_complete.as_mut()) {
            Some(follows) => self.check(follows).map_err(|problem| problem.with_pointer_prefix("/on_complete")),
            None => Ok(()),
        }
    }

    fn check_copy(&self, spec: &mut JobSpec) -> Result<(), Problem> {
        let copy = match Payload::parse(&spec.payload).map_err(invalid)? {
            Payload::Test(name) => return self.connection(spec, &name, "/payload/test").map(drop),
            Payload::Copy(copy) => copy,
        };
        let far = self.far_end(spec, &copy);
        let mut check = |end: &End, pointer| match end.connection() {
            // The job's own node does not need its labels.
            Some(name) if Some(name) == far => {
                self.connection(&mut JobSpec { options: None, ..spec.clone() }, name, pointer).map(Some)
            }
            name => name.map(|name| self.connection(spec, name, pointer)).transpose(),
        };
        let (from, to) = (check(&copy.from, "/payload/from/connection")?, check(&copy.to, "/payload/to/connection")?);
        copy.check_connections(from.as_ref(), to.as_ref()).map_err(invalid)
    }

    /// Returns the connection that a second node has to serve, if no node that may run the job sees both ends. The job
    /// runs at its target if it can.
    fn far_end<'c>(&self, spec: &JobSpec, copy: &'c CopySpec) -> Option<&'c str> {
        let ledger = self.api.backend.ledger();
        let is_seen_by_one = |ends: &[&End]| {
            let names = ends.iter().filter_map(|end| end.connection());
            let labels: Vec<_> = names.map(|name| labels_for(&ledger, name)).collect();
            let labels = || labels.iter().flatten().chain(&spec.options().requires.labels);
            ledger.nodes().any(|row| !row.facts.witness && row.has_labels(labels()))
        };
        if is_seen_by_one(&[&copy.from, &copy.to]) {
            return None;
        }
        let choices = [(&copy.to, &copy.from), (&copy.from, &copy.to)].into_iter();
        let mut names = choices
            .filter(|(near, far)| copy.may_be_far(far) && is_seen_by_one(&[near]))
            .filter_map(|(_, far)| far.connection());
        names.find(|name| ledger.nodes().any(|row| row.has_labels(&labels_for(&ledger, name))))
    }

    /// Requires a connection and its secrets.
    fn connection(&self, spec: &mut JobSpec, name: &str, pointer: &str) -> Result<Connection, Problem> {
        let stored = self.require(spec, &DocumentKind::Connection.named(name), pointer)?;
        let connection = Connection::parse(&serde_json::from_str(&stored.text).unwrap_or_default()).map_err(invalid)?;
        for secret in connection.secrets() {
            self.require(spec, &DocumentKind::Secret.named(secret), pointer)?;
        }
        Ok(connection)
    }

    /// Returns the labels and the settings of a definition, if the job may use it.
    fn find(&self, spec: &JobSpec, id: &DocumentId, pointer: &str) -> Result<Document, Problem> {
        let ledger = self.api.backend.ledger();
        let Some((_, definition)) = ledger.document(id) else {
            let problem = Problem::invalid_field(pointer, self.missing(&ledger, id));
            return Err(self.freshness.into_iter().fold(problem, |problem, freshness| freshness.not_found(problem)));
        };
        definition.check_queue(id, &spec.queue).map_err(|why| forbidden(pointer, why))?;
        // Nothing here reads the sealed value of a secret. It can be long, and a batch can name it very often.
        let text = if id.kind == DocumentKind::Secret { String::new() } else { definition.text.clone() };
        Ok(Document { text, queues: Vec::new(), nodes: definition.nodes.clone() })
    }

    fn missing(&self, ledger: &Ledger, id: &DocumentId) -> String {
        let is_late = self.unknown_names.fetch_add(1, Ordering::Relaxed) >= UNKNOWN_NAMES_MAX;
        if is_late && check_name(&id.name).is_ok() {
            format!("there is no {id}")
        } else {
            definitions::missing(ledger, id)
        }
    }

    /// Like [`Names::find`], and adds the labels of the definition to those that the job requires.
    fn require(&self, spec: &mut JobSpec, id: &DocumentId, pointer: &str) -> Result<Document, Problem> {
        let definition = self.find(spec, id, pointer)?;
        for (key, value) in &definition.nodes {
            let labels = &mut spec.options.get_or_insert_default().requires.labels;
            if let Some(other) = labels.insert(key.clone(), value.clone()).filter(|other| other != value) {
                let why =
                    format!("the {id} is only for nodes with {key}={value}, but the job also needs {key}={other}");
                return Err(forbidden(pointer, why));
            }
        }
        Ok(definition)
    }
}

/// Returns the labels that a node needs to use a connection and its secrets.
#[must_use]
pub fn labels_for(ledger: &Ledger, connection: &str) -> BTreeMap<String, String> {
    let find = |id: DocumentId| ledger.document(&id).map(|(_, definition)| definition);
    let stored = find(DocumentKind::Connection.named(connection));
    let parsed = stored.and_then(|stored| Connection::parse(&serde_json::from_str(&stored.text).ok()?).ok());
    let secrets = parsed.iter().flat_map(Connection::secrets).filter_map(|name| find(DocumentKind::Secret.named(name)));
    stored.into_iter().chain(secrets).flat_map(|definition| definition.nodes.clone()).collect()
}

fn invalid(wrong: Invalid) -> Problem {
    Problem::invalid_field(format!("/payload{}", wrong.pointer), wrong.detail)
}

fn forbidden(pointer: &str, detail: String) -> Problem {
    Problem::with_field_errors(ProblemKind::Forbidden, vec![FieldError { pointer: pointer.to_owned(), detail }])
}

/// Seals the private values of all new jobs.
pub(crate) async fn seal(api: &Api, records: &mut [Record]) -> Result<(), Problem> {
    let mut values = Vec::new();
    let mut collect = |value| {
        values.push(value);
        None
    };
    records.iter_mut().filter_map(Record::new_job_mut).for_each(|spec| spec.seal(&mut collect));
    if values.is_empty() {
        return Ok(());
    }
    let count = values.len();
    let mut sealed = match api.backend.ask_dispatcher(Call::Seal(SealedFor::Job, values)).await? {
        Reply::Sealed(sealed) if sealed.len() == count => sealed.into_iter(),
        _ => return Err(unexpected_reply()),
    };
    records.iter_mut().filter_map(Record::new_job_mut).for_each(|spec| spec.seal(&mut |_| sealed.next()));
    Ok(())
}
