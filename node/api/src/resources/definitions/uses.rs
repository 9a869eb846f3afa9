//! Knows who uses a secret, a connection or a channel, and what a user lacks. Single jobs don't count as users.

use crate::backend::Backend;
use crate::http::request::Caller;
use parking_lot::Mutex;
use relais_core::ledger::{Ledger, ScheduleStatus};
use relais_protocol::access::document::{Document, DocumentId, DocumentKind, DocumentRow};
use relais_protocol::alerts::alert_rule::AlertRule;
use relais_protocol::jobs::file::FileHash;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::{JobSpec, Labels, QueueName};
use relais_protocol::queues::queue::{QueuePattern, selects};
use relais_protocol::schedules::schedule::{SCHEDULES_MAX, Schedule, ScheduleName};
use relais_protocol::workflows::artifacts::KeepIn;
use relais_spec::access::{documents_in_payload, opens_its_secrets, withheld_from_all_nodes};
use relais_workflow::{Workflow, check_scan, possible_jobs};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use utoipa::ToSchema;

/// A message names so many users.
const NAMED_MAX: usize = 20;

/// An object that refers to a secret, connection or channel.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[schema(as = DefinitionUser)]
pub(crate) struct User {
    /// `schedule`, `workflow`, `service`, `queue`, `connection`, `channel` or `setting`.
    pub(crate) kind: String,
    pub(crate) name: String,
}

impl User {
    /// Returns it if it is a connection or a channel.
    pub(super) fn document<'a>(&self, ledger: &'a Ledger) -> Option<(&'a DocumentRow, &'a Document)> {
        let kind =
            [DocumentKind::Connection, DocumentKind::Channel].into_iter().find(|kind| kind.as_str() == self.kind)?;
        ledger.document(&kind.named(&self.name))
    }

    /// Returns its job if it is a schedule, a workflow or a service.
    pub(super) fn job<'a>(&self, ledger: &'a Ledger) -> Option<&'a JobSpec> {
        let (row, _) = ledger.schedule(&ScheduleName::parse(&self.name).ok()?)?;
        (row.schedule.kind().to_string() == self.kind).then_some(&row.schedule.job)
    }

    /// Returns whether it gets what it names, whatever queues that is limited to.
    pub(super) fn ignores_queues(&self) -> bool {
        ["connection", "channel", "setting"].contains(&self.kind.as_str())
    }

    pub(super) fn is_visible_to(&self, ledger: &Ledger, queues: &[QueuePattern]) -> bool {
        queues.is_empty()
            || self.kind == "queue" && selects(queues, &self.name)
            || self.job(ledger).is_some_and(|job| job.is_open_to(queues))
            || self.document(ledger).is_some_and(|(_, document)| document.is_visible_to(queues))
    }
}

/// The users of everything that has some.
#[derive(Default)]
pub(crate) struct Users(BTreeMap<DocumentId, BTreeSet<User>>);

impl Users {
    pub(crate) fn of(&self, id: &DocumentId) -> Vec<User> {
        self.0.get(id).into_iter().flatten().cloned().collect()
    }

    /// Leaves out those of other teams.
    pub(crate) fn visible_to(&self, ledger: &Ledger, caller: &Caller, id: &DocumentId) -> Vec<User> {
        let mut users = self.of(id);
        users.retain(|user| user.is_visible_to(ledger, &caller.details.queues));
        users
    }

    fn add(&mut self, kind: &str, name: &str, used: impl IntoIterator<Item = DocumentId>) {
        for id in used {
            self.0.entry(id).or_default().insert(User { kind: kind.to_owned(), name: name.to_owned() });
        }
    }
}

/// Names users in a message.
pub(crate) fn in_words(users: &[User]) -> String {
    let named: Vec<_> = users.iter().take(NAMED_MAX).map(|user| format!("the {} `{}`", user.kind, user.name)).collect();
    match users.len() - named.len() {
        _ if users.is_empty() => "objects that the token can't see".to_owned(),
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

/// The documents that some work names, each with the queue of the job that needs it.
#[derive(Clone, Default)]
struct Needs {
    documents: BTreeSet<(DocumentId, QueueName)>,
    /// The secrets of connections that can use them from any queue.
    passwords: BTreeSet<DocumentId>,
    /// What a job's own node must receive, with the labels that the job requires.
    on_nodes: Vec<(DocumentId, Labels)>,
    /// The stores in `keep_in`. Whether a queue needs their connections depends on the cluster's settings.
    stores: Vec<(QueueName, KeepIn)>,
}

impl Needs {
    /// Leaves out the steps and the starts of a workflow.
    fn of(schedule: &Schedule) -> Self {
        let mut needs = Self::default();
        needs.add(&schedule.job.queue, channels_of(schedule.fields.alert()));
        needs.add_job(&schedule.job);
        needs
    }

    fn of_workflow(schedule: &Schedule, workflow: &Workflow) -> Self {
        let mut needs = Self::of(schedule);
        for job in workflow.steps.iter().flat_map(possible_jobs).flatten() {
            needs.add_job(&job.spec);
        }
        needs.add(&schedule.job.queue, workflow.hook.as_ref().map(|hook| DocumentKind::Secret.named(&hook.secret)));

        needs.stores = relais_workflow::files::store::store_uses(workflow);
        if let Some(watch) = schedule.definition().watch() {
            // A scan that can't be read never runs, so it uses nothing.
            let _ = check_scan(watch, |scan| {
                needs.add_job(scan);
                Ok(())
            });
        }
        needs
    }

    fn add(&mut self, queue: &QueueName, ids: impl IntoIterator<Item = DocumentId>) {
        self.documents.extend(ids.into_iter().map(|id| (id, queue.clone())));
    }

    fn add_job(&mut self, first: &JobSpec) {
        for job in first.with_follow_up() {
            self.add(&job.queue, job.secret_names().map(|name| DocumentKind::Secret.named(&name)));
            self.add(&job.queue, channels_of(job.fields.alert()));

            if let Some(webhook) = &job.options().notify {
                let names = webhook.fields.secret_name().into_iter().chain(webhook.fields.url_secret());
                self.add(&job.queue, names.map(|name| DocumentKind::Secret.named(name)));
            }
            self.add(&job.queue, documents_in_payload(job));

            // A second node can serve one end of a copy.
            let labels = &job.options().requires.labels;
            if !labels.is_empty() && !matches!(job.kind(), JobKind::Copy | JobKind::External) {
                let secrets = job.secret_names().map(|name| DocumentKind::Secret.named(&name));
                self.on_nodes.extend(secrets.chain(documents_in_payload(job)).map(|id| (id, labels.clone())));
            }
        }
    }

    fn with_stores(mut self, ledger: &Ledger) -> Self {
        for (queue, store) in std::mem::take(&mut self.stores) {
            if ledger.settings().keep_in.as_ref() != Some(&store) {
                self.add(&queue, [DocumentKind::Connection.named(&store.connection)]);
            }
        }
        self
    }

    fn with_secrets_of_connections(mut self, ledger: &Ledger) -> Self {
        self = self.with_stores(ledger);
        let connections: Vec<_> =
            self.documents.iter().filter(|(id, _)| id.kind == DocumentKind::Connection).cloned().collect();
        for (id, queue) in connections {
            match ledger.document(&id) {
                Some((_, connection)) if opens_its_secrets(connection) => self.passwords.extend(secrets_of(connection)),
                Some((_, connection)) => self.add(&queue, secrets_of(connection)),
                None => {}
            }
        }
        self
    }

    fn lacks(self, ledger: &Ledger) -> Vec<String> {
        let mut lacks = Vec::new();
        let Self { documents, passwords, on_nodes, .. } = self.with_secrets_of_connections(ledger);
        for (id, queue) in documents {
            match ledger.document(&id) {
                None => lacks.push(format!("the {id}")),
                Some((_, stored)) if !stored.is_open_to(&queue) => {
                    lacks.push(format!("access to the {id} from the queue `{queue}`"));
                }
                Some(_) => {}
            }
        }
        lacks.extend(passwords.iter().filter(|id| ledger.document(id).is_none()).map(|id| format!("the {id}")));
        for (id, labels) in on_nodes.iter().filter(|(id, _)| ledger.document(id).is_some()) {
            let reserved = withheld_from_all_nodes(ledger, labels, id);
            lacks.extend(reserved.map(|node| format!("access to the {id} on the reserved node `{}`", node.name)));
        }
        lacks.dedup();
        lacks
    }
}

/// Returns the secrets, connections and channels that a job names.
pub(crate) fn named_by(job: &JobSpec) -> Vec<DocumentId> {
    needed_by(job).into_iter().map(|(id, _)| id).collect()
}

/// Like [`named_by`], with the queue that needs each one.
pub(super) fn needed_by(job: &JobSpec) -> BTreeSet<(DocumentId, QueueName)> {
    let mut needs = Needs::default();
    needs.add_job(job);
    needs.documents
}

pub(crate) fn channels_of(rule: Option<&AlertRule>) -> Vec<DocumentId> {
    let names = rule.and_then(|rule| rule.to.as_deref()).unwrap_or_default();
    names.iter().map(|name| DocumentKind::Channel.named(name)).collect()
}

/// Returns the secrets that a connection or a channel uses. An unreadable one can't be used, which [`lacks_of_settings`] reports.
pub(crate) fn secrets_of(document: &Document) -> BTreeSet<DocumentId> {
    relais_spec::access::secrets_of(document).into_iter().flatten().collect()
}

/// Returns what a connection or a channel lacks.
pub(super) fn lacks_of_settings(ledger: &Ledger, document: &Document) -> Vec<String> {
    let Ok(secrets) = relais_spec::access::secrets_of(document) else { return vec!["readable settings".to_owned()] };
    secrets.into_iter().filter(|id| ledger.document(id).is_none()).map(|id| format!("the {id}")).collect()
}

/// Returns what a schedule or a service lacks. A workflow needs [`Uses::lacks`].
pub(crate) fn lacks_of(ledger: &Ledger, schedule: &Schedule) -> Vec<String> {
    Needs::of(schedule).lacks(ledger)
}

/// Returns the status to show. Good runs in the past must not hide that the next run will fail.
pub(crate) fn status_with(of_runs: ScheduleStatus, lacks: &[String]) -> ScheduleStatus {
    match of_runs {
        ScheduleStatus::Ok | ScheduleStatus::New | ScheduleStatus::Dismissed | ScheduleStatus::Rejected
            if !lacks.is_empty() =>
        {
            ScheduleStatus::Incomplete
        }
        other => other,
    }
}

/// Remembers what the current version of each workflow needs, because finding that out checks all of its steps.
///
/// The methods lock the ledger for one object at a time, so the caller must not hold it.
#[derive(Default)]
pub(crate) struct Uses(Mutex<BTreeMap<ScheduleName, (FileHash, Needs)>>);

impl Uses {
    /// Returns what a schedule, a workflow or a service lacks.
    pub(crate) fn lacks(&self, backend: &dyn Backend, name: &ScheduleName) -> Vec<String> {
        let needs = self.needs(backend, name).unwrap_or_default();
        needs.lacks(&backend.ledger())
    }

    /// Returns whether a schedule, a workflow or a service needs a definition in a queue that may not use it.
    pub(super) fn is_shut_out(&self, backend: &dyn Backend, user: &User, id: &DocumentId) -> bool {
        let name = ScheduleName::parse(&user.name).ok().filter(|_| user.job(&backend.ledger()).is_some());
        let needs = name.and_then(|name| self.needs(backend, &name)).unwrap_or_default();

        let ledger = backend.ledger();
        let Some((_, definition)) = ledger.document(id) else { return false };
        let needs = needs.with_secrets_of_connections(&ledger);
        needs.documents.iter().any(|(needed, queue)| needed == id && !definition.is_open_to(queue))
    }

    /// Finds all users. Whoever uses a connection also uses the secrets of that connection.
    pub(crate) fn users(&self, backend: &dyn Backend) -> Users {
        let mut users = Users::default();
        let stored: Vec<_> =
            backend.ledger().schedules().map(|(row, log)| (row.schedule.kind(), log.name.clone())).collect();
        for (kind, name) in stored {
            let needs = self.needs(backend, &name).unwrap_or_default();
            let needs = needs.with_secrets_of_connections(&backend.ledger());
            users.add(
                &kind.to_string(),
                name.as_str(),
                needs.documents.into_iter().map(|(id, _)| id).chain(needs.passwords),
            );
        }

        let ledger = backend.ledger();
        for (row, document) in ledger.documents(DocumentKind::Connection).chain(ledger.documents(DocumentKind::Channel))
        {
            users.add(row.id.kind.as_str(), &row.id.name, secrets_of(document));
        }
        for row in ledger.queue_rows() {
            users.add("queue", row.name.as_str(), channels_of(row.config.fields.alert()));
        }
        users.add("setting", "sign-on", crate::resources::sign_on::secrets(&ledger));
        let keep_in = ledger.settings().keep_in.as_ref();
        users.add("setting", "keep_in", keep_in.map(|store| DocumentKind::Connection.named(&store.connection)));
        users.add(
            "setting",
            "alert_to",
            ledger.settings().alert_to.iter().map(|name| DocumentKind::Channel.named(name)),
        );
        users
    }

    /// Returns what the schedules, workflows, services and queues name directly, each with the queue that needs it.
    pub(super) fn needed_by_definitions(&self, backend: &dyn Backend) -> BTreeSet<(DocumentId, QueueName)> {
        let names: Vec<_> = backend.ledger().schedules().map(|(_, log)| log.name.clone()).collect();
        let mut all = Needs::default();
        for needs in names.iter().filter_map(|name| self.needs(backend, name)) {
            all.documents.extend(needs.with_stores(&backend.ledger()).documents);
        }
        for row in backend.ledger().queue_rows() {
            all.add(&row.name, channels_of(row.config.fields.alert()));
        }
        all.documents
    }

    fn needs(&self, backend: &dyn Backend, name: &ScheduleName) -> Option<Needs> {
        let ledger = backend.ledger();
        let schedule = &ledger.schedule(name)?.0.schedule;
        let Some(version) = schedule.definition().version() else { return Some(Needs::of(schedule)) };
        let hash = version.sha256;
        if let Some((_, needs)) = self.0.lock().get(name).filter(|(known, _)| *known == hash) {
            return Some(needs.clone());
        }

        let text = Workflow::stored_text(&ledger, version)?;
        let schedule = schedule.clone();
        drop(ledger);
        let needs = Needs::of_workflow(&schedule, &Workflow::load(&text).ok()?);

        // The entries of deleted workflows would pile up.
        let mut known = self.0.lock();
        if known.len() > SCHEDULES_MAX {
            known.clear();
        }
        known.insert(name.clone(), (hash, needs.clone()));
        Some(needs)
    }
}
