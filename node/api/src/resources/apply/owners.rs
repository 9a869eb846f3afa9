//! Works out which queues own the files of an `apply`.
//!
//! The same files must give the same rights whoever applies them. So the owner comes from `relais.yaml`, from what is stored with
//! the project, or from the queues in which its work runs. The caller's token only decides whether a change is allowed.

use super::documents::{Document, body_of};
use super::kinds::{DOCUMENTS, Kind};
use crate::Api;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Caller;
use crate::http::route::Permission;
use crate::queue_access::in_words;
use relais_core::ledger::Ledger;
use relais_protocol::access::document::{DocumentChange, DocumentId, DocumentKind};
use relais_protocol::access::token::{Grant, Token};
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::json_text::members::find;
use relais_protocol::queues::queue::{QueuePattern, covers, selects};
use relais_protocol::record::Record;
use relais_protocol::schedules::schedule::ScheduleName;
use relais_spec::default_queue;
use relais_spec::project::only_queue;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeSet;

/// Whose files are being applied.
pub(super) enum Owner {
    /// The request names the queues. An empty list stands for the whole cluster.
    Declared(Vec<QueuePattern>),
    /// The queues were stored with the project, or follow from its work.
    Known(Vec<QueuePattern>),
    /// The files could be any team's. A change that depends on their owner is rejected with a question.
    Ambiguous,
    /// The cluster has no teams, or the files have neither a project nor work. Each document then acts like a `PUT`.
    None,
}

impl Owner {
    /// Returns the owning queues, unless the files belong to no particular team.
    pub(super) fn team(&self) -> Option<&[QueuePattern]> {
        match self {
            Self::Declared(queues) | Self::Known(queues) if !queues.is_empty() => Some(queues),
            _ => None,
        }
    }
}

fn id_of(project: &str) -> DocumentId {
    DocumentKind::State.named(&format!("owner_of_{project}"))
}

/// Returns the stored owner of a project. A project without objects has none, so another team can reuse its name.
pub(super) fn stored(ledger: &Ledger, project: &str) -> Option<Vec<QueuePattern>> {
    let (_, owner) = ledger.document(&id_of(project))?;

    let of_work = ledger.schedules().map(|(row, _)| row.schedule.fields.project());
    let of_queues = ledger.queue_rows().map(|row| row.config.fields.project());
    let documents = DOCUMENTS.into_iter().flat_map(|(_, kind)| ledger.documents(kind));
    let projects = of_work.chain(of_queues).chain(documents.map(|(row, _)| row.fields.project()));
    projects.flatten().any(|name| name == project).then(|| owner.queues.clone())
}

/// What a request says about the owner of its files.
pub(super) struct Ownership<'a> {
    pub(super) caller: &'a Caller,
    pub(super) project: Option<&'a str>,
    pub(super) declared: Option<Vec<QueuePattern>>,
}

impl Ownership<'_> {
    /// Returns the texts of the documents, with the default queue filled in.
    pub(super) fn with_default_queue<'t>(&self, documents: &'t [Box<RawValue>]) -> Result<Vec<Cow<'t, str>>, Problem> {
        let of_token = self.caller.default_queue();
        let queue = match (self.project, &self.declared) {
            (None, _) => of_token,
            (Some(_), Some(declared)) => only_queue(declared),
            (Some(_), None) => {
                of_token.map_or(Ok(()), |queue| require_queues(documents, &queue))?;
                None
            }
        };

        let filled = |text: &'t str| {
            let filled = queue.as_ref().and_then(|queue| default_queue::in_document(text, queue));
            filled.map_or(Cow::Borrowed(text), Cow::Owned)
        };
        Ok(documents.iter().map(|text| filled(text.get())).collect())
    }

    pub(super) fn resolve(&self, api: &Api, documents: &[Document<'_>], prunes: bool) -> Result<Owner, Problem> {
        if let Some(declared) = &self.declared {
            check_within(declared, documents)?;
            return Ok(Owner::Declared(declared.clone()));
        }

        let stored_owner = self.project.and_then(|project| stored(&api.backend.ledger(), project));
        if stored_owner.is_none() && api.backend.ledger().team_queues().is_empty() && !self.caller.is_limited() {
            return Ok(Owner::None);
        }

        let mut used: BTreeSet<String> = documents.iter().flat_map(queues_of).collect();
        let mut has_work = documents.iter().any(|document| document.kind >= Kind::Schedule);
        let ledger = api.backend.ledger();
        // A single file of a project must find the same owner as the whole directory.
        if let Some(project) = self.project.filter(|_| !prunes) {
            let is_replaced = |name: &str| {
                documents.iter().any(|document| {
                    document.kind >= Kind::Schedule
                        && document.renamed_from.as_ref().map_or(&*document.name, ScheduleName::as_str) == name
                })
            };
            for schedule in ledger.schedules().map(|(row, _)| &row.schedule) {
                if schedule.fields.project().is_some_and(|own| own == project) && !is_replaced(schedule.name.as_str()) {
                    used.extend(schedule.job.queues().map(str::to_owned));
                    has_work = true;
                }
            }
        }

        Ok(match stored_owner {
            Some(queues) if used.iter().all(|queue| selects(&queues, queue)) => Owner::Known(queues),
            _ if !has_work && self.project.is_none() => Owner::None,
            // Queue documents alone may be a team's settings or the cluster admin's ceilings.
            _ if !has_work || spans_teams(&ledger, &used) => Owner::Ambiguous,
            _ => {
                let queues: Vec<_> = used.iter().filter_map(|queue| QueuePattern::parse(queue).ok()).collect();
                if queues.is_empty() { Owner::Ambiguous } else { Owner::Known(queues) }
            }
        })
    }

    /// Returns the record that stores a new owner.
    pub(super) fn record(&self, ledger: &Ledger, owner: &Owner) -> Result<Option<Record>, Problem> {
        let (Some(project), Owner::Declared(queues) | Owner::Known(queues)) = (self.project, owner) else {
            return Ok(None);
        };
        let before = stored(ledger, project);
        if before.as_ref() == Some(queues) {
            return Ok(None);
        }

        let own = &self.caller.details.queues;
        let may_change = covers(own, queues) && before.is_none_or(|before| covers(own, &before));
        if may_change {
            let mut change = DocumentChange::put(id_of(project), String::new(), None);
            change.content.get_or_insert_default().queues.clone_from(queues);
            return Ok(Some(Record::DocumentChanged(Box::new(change))));
        }
        if self.declared.is_none() {
            return Ok(None);
        }

        let detail = format!(
            "changing the owner of the project `{project}` requires access to all of its old and new queues, but the token is \
             limited to {}",
            in_words(own)
        );
        Err(Problem::of_field(ProblemKind::Forbidden, "/queues", detail))
    }
}

/// A project can't fall back on the token's queue, or its work would move whenever somebody else applied it.
fn require_queues(documents: &[Box<RawValue>], of_token: &QueueName) -> Result<(), Problem> {
    let lacks_queue = |text: &RawValue| default_queue::in_document(text.get(), of_token).is_some();
    let Some(index) = documents.iter().position(|text| lacks_queue(text)) else { return Ok(()) };
    let detail = format!(
        "doesn't specify a queue. Add `queues: [{of_token}]` to relais.yaml, or specify a queue in this document"
    );
    Err(Problem::of_field(ProblemKind::Forbidden, format!("/documents/{index}"), detail))
}

fn check_within(declared: &[QueuePattern], documents: &[Document<'_>]) -> Result<(), Problem> {
    let problem_of = |document: &Document<'_>| {
        let outside = queues_of(document).into_iter().find(|queue| !selects(declared, queue))?;
        let detail = format!(
            "uses the queue `{outside}`, but the project belongs to {}; change the queue, or add it to `queues` in relais.yaml",
            in_words(declared)
        );
        Some(Problem::invalid_field(format!("{}/{}", document.pointer, document.kind.as_str()), detail))
    };
    Problem::first_or_all(documents.iter().filter_map(problem_of).collect())
}

/// Returns the queues that a document configures or runs in. Its mistakes are reported later, when it is planned.
fn queues_of(document: &Document<'_>) -> Vec<String> {
    let at = |path: &str| {
        let named = find(&document.fields, path).and_then(|json| serde_json::from_str(json).ok());
        named.unwrap_or_else(|| QueueName::DEFAULT.to_owned())
    };

    match document.kind {
        Kind::Channel | Kind::Connection => Vec::new(),
        Kind::Queue => vec![document.name.clone()],
        Kind::Service => vec![at("queue")],
        Kind::Schedule => {
            let of_follow_up = find(&document.fields, "job/on_complete").map(|_| at("job/on_complete/queue"));
            [at("job/queue")].into_iter().chain(of_follow_up).collect()
        }
        Kind::Workflow => {
            let body = body_of(document.kind, &document.name, document.fields.clone()).ok();
            match body.and_then(|body| relais_workflow::check(body.as_bytes(), None).ok()) {
                Some(valid) => valid.schedule.job.queues().map(str::to_owned).collect(),
                None => find(&document.fields, "defaults/queue").map(|_| at("defaults/queue")).into_iter().collect(),
            }
        }
    }
}

/// Returns whether somebody can submit work to some of these queues, but not to all of them.
fn spans_teams(ledger: &Ledger, queues: &BTreeSet<String>) -> bool {
    let has_only_some = |token: &Token| {
        let grants: Vec<Grant> =
            token.grants().iter().filter(|grant| Permission::Submit.is_in(grant.role)).cloned().collect();
        let reached = queues.iter().filter(|queue| grants.iter().any(|grant| grant.has_queue(queue))).count();
        (1..queues.len()).contains(&reached)
    };
    ledger.tokens().any(has_only_some)
}
