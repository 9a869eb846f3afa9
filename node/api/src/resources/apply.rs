//! `POST /v1/apply`: makes the cluster match the documents of a project. It checks everything first, and then changes all
//! or nothing. [`export`] returns such documents.

mod ceilings;
mod differences;
mod documents;
pub(crate) mod environment;
pub(crate) mod export;
mod file_lists;
mod kinds;
mod objects;
pub(crate) mod offline;
mod other_objects;
mod owners;
mod project_names;
mod pruned;
mod scopes;

use crate::commit::wait_until_applied;
use crate::http::problem::{FieldError, Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::resources::jobs::files::commit_with_files;
use crate::resources::jobs::hidden::{NotRestored, ask_dispatcher};
use crate::resources::jobs::stored_files::foreign_files;
use crate::resources::workflows::links::{self, NewDefinition};
use crate::{Api, audit, premises, read, resources::definitions, schema};
use differences::Difference;
use documents::Document;
use environment::Environments;
use kinds::Kind;
use objects::{Object, Planner};
use other_objects::OtherObject;
use owners::Ownership;
use project_names::StoredProject;
use relais_protocol::access::document::check_name;
use relais_protocol::codec;
use relais_protocol::record::{BATCH_BYTES_MAX, Outcome, Record, Refusal};
use relais_spec::{Warning, json};
use relais_workflow::Workflow;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// The most documents, and the most changes and their bytes. The changes fit into one journal entry, also when they are sealed.
const DOCUMENTS_MAX: usize = 10_000;
const CHANGES_MAX: usize = 1_000;
const CHANGES_BYTES_MAX: usize = BATCH_BYTES_MAX / 2;
const HIDDEN_OBJECTS: &str =
    "some of the project's objects won't be pruned, because they are in queues that the token can't access";
const ENVIRONMENT_NOT_NOTED: &str = "was not saved, because some of the project's objects are in queues that the token can't \
    access; to save the environment, apply the project with a token that can access all of the project's queues";

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct ApplyBody {
    /// The project's name, which is recorded on each object.
    #[schema(value_type = Option<schema::DefinitionName>)]
    project: Option<String>,
    /// The environment that supplies the documents' variables, or `default`. Required once the project has been applied with an
    /// environment.
    #[schema(value_type = Option<schema::DefinitionName>)]
    environment: Option<String>,
    /// Allow `environment` to replace a different environment that the project was applied with.
    switch_environment: Option<bool>,
    /// The queues of the team that owns the project, or an empty list for a cluster-wide project. Connections and channels
    /// without `queues` inherit this list. If the list contains only one queue, that queue becomes the project's default.
    #[schema(value_type = Option<Vec<schema::QueuePattern>>)]
    queues: Option<Vec<String>>,
    /// The documents to apply. Each document has a `workflow`, `service`, `schedule`, `queue`, `connection` or `channel` key,
    /// whose value is the object's name. The other fields are the same as in a `PUT` request for that object.
    #[schema(value_type = Vec<schema::Anything>, min_items = 1, max_items = 10000)]
    documents: Vec<Box<RawValue>>,
    /// Delete the project's objects that aren't in `documents`.
    prune: Option<bool>,
    /// Treat warnings as errors.
    strict: Option<bool>,
    /// In a dry run, accept hashes of files that haven't been uploaded yet.
    files_unsent: Option<bool>,
}

/// What happened to each object or, in a dry run, what would happen.
#[derive(Serialize, ToSchema)]
pub(crate) struct Applied {
    objects: Vec<AppliedObject>,
    /// The project's existing objects that aren't in the request. Only reported if `prune` is not set.
    other_objects: Vec<OtherObject>,
    /// Warnings about possible mistakes.
    warnings: Vec<Warning>,
    dry_run: bool,
}

#[derive(Serialize, ToSchema)]
struct AppliedObject {
    kind: &'static str,
    name: String,
    #[schema(value_type = schema::ApplyAction)]
    action: &'static str,
    /// For an update: the values that changed.
    differences: Vec<Difference>,
    /// For an update: the `files` lists that changed. Each list is shown in full.
    file_lists: Vec<Difference>,
}

impl AppliedObject {
    fn of(object: &Object) -> Self {
        let (action, differences) = match (&object.before, &object.after) {
            _ if object.record.is_none() => ("unchanged", Vec::new()),
            (Some(before), Some(after)) => ("update", differences::between(before, after)),
            (None, _) => ("create", Vec::new()),
            (_, None) => ("delete", Vec::new()),
        };
        let file_lists = match (&object.record, &object.before, &object.after) {
            (Some(_), Some(before), Some(after)) => differences::of_file_lists(before, after),
            _ => Vec::new(),
        };
        Self { kind: object.kind.as_str(), name: object.name.clone(), action, differences, file_lists }
    }
}

pub(crate) async fn apply(api: &Api, request: &Request) -> HandlerResult {
    let (body, dry_run) = (json::read::<ApplyBody>(&request.body)?, request.query.boolean("dry_run")?);
    let prunes = body.prune == Some(true);
    if body.documents.is_empty() || body.documents.len() > DOCUMENTS_MAX {
        return Err(Problem::invalid_field("/documents", format!("must contain 1 to {DOCUMENTS_MAX} documents")));
    }
    match body.project.as_deref().map(check_name) {
        Some(Err(why)) => return Err(Problem::invalid_field("/project", why)),
        None if prunes => {
            return Err(Problem::invalid_field(
                "/prune",
                "requires a project, because only a project's objects can be pruned",
            ));
        }
        _ => {}
    }
    if body.queues.is_some() && body.project.is_none() {
        return Err(Problem::invalid_field(
            "/queues",
            "specifies a project's owner, so it can only be used together with \
            `project`",
        ));
    }
    let declared = body.queues.map(definitions::parse_queues).transpose()?;
    read::refresh(api, false).await.require_current()?;
    if let Some(name) = &body.environment {
        check_name(name).map_err(|why| Problem::invalid_field("/environment", why))?;
    }

    let stored = body.project.as_deref().map(|name| StoredProject::of(&api.backend.ledger(), &request.caller, name));
    stored.iter().try_for_each(StoredProject::check_name)?;

    let mut problems = Vec::new();
    let ownership = Ownership { caller: &request.caller, project: body.project.as_deref(), declared };
    let texts = ownership.with_default_queue(&body.documents)?;
    let documents = documents::read_all(texts.iter().map(AsRef::as_ref), &mut problems);
    let named: BTreeSet<_> = documents.iter().map(|document| (document.kind.names(), document.name.clone())).collect();
    let owner = ownership.resolve(api, &documents, prunes)?;
    let of_owner = ownership.record(&api.backend.ledger(), &owner)?;
    let mut planner = Planner::new(api, request, body.project.clone(), owner).await?;
    let (mut pruned, has_hidden) =
        if prunes && problems.is_empty() { planner.prune(&named)? } else { Default::default() };
    let (mut objects, mut warnings, mut notes) = (Vec::new(), Vec::new(), Vec::new());
    let of_pruned = pruned.iter_mut().flat_map(|object| object.warnings.drain(..));
    warnings.extend(of_pruned.map(|warning| Warning::new("/prune", warning.detail)));
    notes.extend(has_hidden.then(|| Warning::new("/prune", HIDDEN_OBJECTS)));
    let mut workflows = Vec::new();
    let needs_files = !dry_run || body.files_unsent != Some(true);
    for Document { kind, pointer, name, fields } in documents {
        match planner.plan(kind, name, fields).await {
            Ok(object) if needs_files && object.lacks_file(api) => {
                problems.push(Problem::from(Refusal::FileMissing).at(&pointer))
            }
            Ok(mut object) => {
                warnings.extend(object.warnings.drain(..).map(|warning| warning.under(&pointer)));
                notes.extend(object.notes.drain(..).map(|note| note.under(&pointer)));
                workflows.extend(object.workflow.take().map(|workflow| (workflow, pointer)));
                objects.push(object);
            }
            Err(NotRestored::Refused(problem)) => problems.push(problem.at(&pointer)),
            Err(NotRestored::NoKeys) => return ask_dispatcher(api, request).await,
        }
        // What follows would be refused for the lack of a connection or a channel that only has a mistake.
        if !problems.is_empty() && kind < Kind::Schedule {
            break;
        }
    }
    Problem::first_or_all(problems)?;
    warnings.extend(check_links(api, request, &workflows, &pruned)?);
    if let Some(project) = body.project.as_deref().filter(|_| !pruned.is_empty()) {
        project_names::check_replacement(&api.backend.ledger(), &request.caller, project, &objects)?;
    }
    objects.extend(pruned);
    planner.check_totals(&objects)?;

    let mut of_environment = None;
    if let Some(project) = &body.project {
        let environments = Environments::of(&api.backend.ledger(), project, body.environment.as_deref());
        if objects.iter().any(|object| object.record.is_some()) {
            warnings.extend(environments.check(dry_run, body.switch_environment == Some(true))?);
        }
        // A limited token must not change what holds for the objects of other queues.
        of_environment = environments.record();
        if stored.is_some_and(|stored| stored.has_foreign_objects()) && of_environment.take().is_some() {
            notes.push(Warning::new("/environment", ENVIRONMENT_NOT_NOTED));
        }
    }

    warnings.extend(pruned::check_users(api, &request.caller, &objects).await?);
    if body.strict == Some(true) && !warnings.is_empty() {
        let errors = warnings.into_iter().map(|Warning { pointer, detail }| FieldError { pointer, detail });
        return Err(Problem::invalid_fields(errors.collect()));
    }

    warnings.extend(notes);
    let unpruned_project = body.project.as_deref().filter(|_| !prunes);
    let other_objects =
        unpruned_project.map(|name| other_objects::of(api, &request.caller, name, &named)).unwrap_or_default();
    let applied =
        Applied { objects: objects.iter().map(AppliedObject::of).collect(), other_objects, warnings, dry_run };
    commit_objects(api, objects, of_environment.into_iter().chain(of_owner).collect(), dry_run).await?;
    Response::json(&applied)
}

/// Each workflow comes with the pointer of its document.
fn check_links(
    api: &Api,
    request: &Request,
    workflows: &[(Workflow, String)],
    pruned: &[Object],
) -> Result<Vec<Warning>, Problem> {
    let new: Vec<_> =
        workflows.iter().map(|(definition, pointer)| NewDefinition { definition, pointer: pointer.clone() }).collect();
    let pruned: Vec<_> =
        pruned.iter().filter(|object| object.kind == Kind::Workflow).map(|object| object.name.as_str()).collect();
    links::check(api, &request.caller, &new, &pruned)
}

async fn commit_objects(
    api: &Api,
    mut objects: Vec<Object>,
    further: Vec<Record>,
    dry_run: bool,
) -> Result<(), Problem> {
    objects.retain(|object| object.record.is_some());
    let records: Vec<Record> = objects.iter_mut().filter_map(|object| object.record.take()).chain(further).collect();
    if records.len() > CHANGES_MAX || codec::encoded_len(&records) > CHANGES_BYTES_MAX {
        let detail =
            "this would change more than 1000 objects or 512 KiB in one request; apply some of the files first";
        return Err(Problem::new(ProblemKind::TooLarge, detail));
    }
    if dry_run || records.is_empty() {
        audit::nothing_changed();
        return Ok(());
    }
    let allowed_if: Vec<_> = objects.iter_mut().flat_map(|object| object.premises.drain(..)).collect();
    let files: Vec<_> = objects.into_iter().flat_map(|object| object.files).collect();
    // The commit would leave out only the objects with such files, but all must change or none.
    if !foreign_files(api, &files).await?.is_empty() {
        return Err(Refusal::FileMissing.into());
    }
    let committed = premises::with(allowed_if, commit_with_files(api, records, &files)).await?;
    wait_until_applied(api, committed.index).await;
    let is_refused = |outcome: &Outcome| match outcome {
        // A record that was sent twice finds its schedule deleted.
        Outcome::Refused(refusal) => (*refusal != Refusal::NoSuchSchedule).then(|| refusal.clone()),
        _ => None,
    };
    committed.outcomes.each.iter().find_map(is_refused).map_or(Ok(()), |refusal| Err(refusal.into()))
}
