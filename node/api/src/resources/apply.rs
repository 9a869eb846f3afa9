//! `POST /v1/apply`: makes the cluster match the documents of a project. It checks everything first, and then changes all
//! or nothing. [`export`] returns such documents.

mod applied;
mod ceilings;
mod differences;
mod documents;
pub(crate) mod environment;
pub(crate) mod export;
mod file_lists;
mod kinds;
mod objections;
mod objects;
pub(crate) mod offline;
mod other_objects;
mod owners;
mod project_names;
mod pruned;
mod renames;
mod revision;
mod scopes;

use crate::commit::wait_until_applied;
use crate::http::problem::{FieldError, Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::resources::jobs::files::commit_with_files;
use crate::resources::jobs::hidden::{NotRestored, ask_dispatcher};
use crate::resources::jobs::stored_files::foreign_files;
use crate::resources::project_deploys::ProjectDeploy;
use crate::resources::workflows::links::{self, NewDefinition};
use crate::{Api, audit, premises, read, resources::definitions, schema};
pub(crate) use applied::Applied;
use applied::AppliedObject;
use environment::Environments;
use kinds::Kind;
use objects::{Object, Planner};
use owners::Ownership;
use project_names::StoredProject;
use relais_protocol::access::document::check_name;
use relais_protocol::access::guard::Premise;
use relais_protocol::alerts::alert::Subject;
use relais_protocol::alerts::alert_state::WorkKind;
use relais_protocol::codec;
use relais_protocol::record::{BATCH_BYTES_MAX, Outcome, Record, Refusal};
use relais_protocol::schedules::schedule::ScheduleName;
use relais_spec::{Warning, json};
use relais_workflow::Workflow;
use revision::Revision;
use serde::Deserialize;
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
    /// whose value is the object's name. The other fields are the same as in a `PUT` request for that object. A workflow or a
    /// schedule can also have `renamed_from`, with its previous name.
    #[schema(value_type = Vec<schema::Anything>, min_items = 1, max_items = 10000)]
    documents: Vec<Box<RawValue>>,
    /// Delete the project's objects that aren't in `documents`.
    prune: Option<bool>,
    /// Prune definitions that are in use, replace an entire project, and change objects that belong to another project.
    force: Option<bool>,
    /// The Git commit of the documents, which is recorded with the project's deploy.
    commit: Option<String>,
    /// The `revision` of an earlier dry run. The request fails if the project has been deployed since.
    revision: Option<String>,
    /// Treat warnings as errors.
    strict: Option<bool>,
    /// In a dry run, accept hashes of files that haven't been uploaded yet.
    files_unsent: Option<bool>,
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
    body.commit.as_deref().map_or(Ok(()), revision::check_commit)?;
    let revision = body.project.as_deref().map(|project| Revision::of(api, project));
    revision.iter().zip(&body.revision).try_for_each(|(stored, planned)| stored.require(planned))?;
    let project_deploy = body.project.as_deref().and_then(|project| ProjectDeploy::of(&api.backend.ledger(), project));

    let mut problems = Vec::new();
    let ownership = Ownership { caller: &request.caller, project: body.project.as_deref(), declared };
    let texts = ownership.with_default_queue(&body.documents)?;
    let mut documents = documents::read_all(texts.iter().map(AsRef::as_ref), &mut problems);
    if let Some(project) = body.project.as_deref().filter(|_| prunes) {
        renames::undo_for_earlier_commit(&api.backend.ledger(), project, &mut documents);
    }
    let mut named = BTreeSet::new();
    for document in &mut documents {
        problems.extend(
            renames::resolve(api, &request.caller, document).err().map(|problem| problem.at(&document.pointer)),
        );
        named.insert((document.kind.names(), document.name.clone()));
        named.extend(document.renamed_from.as_ref().map(|name| (Kind::Schedule, name.to_string())));
    }
    let owner = ownership.resolve(api, &documents, prunes)?;
    let of_owner = ownership.record(&api.backend.ledger(), &owner)?;
    let mut planner = Planner::new(api, request, body.project.clone(), owner).await?;
    let (mut pruned, has_hidden) =
        if prunes && problems.is_empty() { planner.prune(&named)? } else { Default::default() };
    let (mut objects, mut warnings, mut notes) = (Vec::new(), Vec::new(), Vec::new());
    let of_pruned = pruned.iter_mut().flat_map(|object| object.warnings.drain(..));
    warnings.extend(of_pruned.map(|warning| Warning::new("/prune", warning.detail)));
    notes.extend(has_hidden.then(|| Warning::new("/prune", HIDDEN_OBJECTS)));
    let (mut workflows, mut objections) = (Vec::new(), Vec::new());
    let needs_files = !dry_run || body.files_unsent != Some(true);
    for document in documents {
        let (kind, pointer) = (document.kind, document.pointer.clone());
        match planner.plan(document).await {
            Ok(object) if needs_files && object.lacks_file(api) => {
                problems.push(Problem::from(Refusal::FileMissing).at(&pointer))
            }
            Ok(mut object) => {
                warnings.extend(object.warnings.drain(..).map(|warning| warning.under(&pointer)));
                notes.extend(object.notes.drain(..).map(|note| note.under(&pointer)));
                objections
                    .extend(objections::to_new_owner(&object, body.project.as_deref()).map(|one| one.under(&pointer)));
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
    let of_links = check_links(api, request, &workflows, &objects, &pruned)?;
    if let Some(project) = &body.project {
        objections.extend(objections::to_pruning(&api.backend.ledger(), &request.caller, project, &objects, &pruned));
    }
    if body.force == Some(true) {
        notes.extend(of_links.iter().filter(|warning| warning.pointer == "/prune").cloned());
        warnings.extend(of_links.into_iter().filter(|warning| warning.pointer != "/prune"));
    } else {
        warnings.extend(objections::judge(objections, dry_run)?.into_iter().chain(of_links));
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
    let applied = Applied {
        objects: objects.iter().map(AppliedObject::of).collect(),
        other_objects,
        warnings,
        dry_run,
        revision: revision.as_ref().map_or("none", Revision::text).to_owned(),
        project_deploy,
    };

    let has_changes = objects.iter().any(|object| object.record.is_some());
    let of_deploy =
        revision.as_ref().and_then(|revision| revision.record(api, &request.caller.name, body.commit, has_changes));
    let further = [of_environment, of_owner, of_deploy].into_iter().flatten().chain(confirmed_rollbacks(api, &objects));
    let (further, premise) = (further.collect(), revision.map(|revision| revision.premise));
    if let Err(problem) = commit_objects(api, objects, further, premise, dry_run).await {
        let newer =
            body.project.as_deref().filter(|_| problem.status() == 409).map(|project| Revision::of(api, project));
        newer.iter().try_for_each(|newer| newer.require(&applied.revision))?;
        return Err(problem);
    }
    Response::json(&applied)
}

/// Returns the records that close the alerts about rollbacks to what the documents now define. No deploy would do that.
fn confirmed_rollbacks(api: &Api, objects: &[Object]) -> Vec<Record> {
    let unchanged = objects.iter().filter(|object| object.kind == Kind::Service && object.record.is_none());
    let subjects = unchanged.map(|object| Subject::Service(object.name.clone()));
    let rolled_back = subjects.filter(|subject| api.backend.ledger().has_condition(subject, WorkKind::Rollback));
    rolled_back.map(|subject| Record::AlertCondition(Box::new(subject), WorkKind::Rollback, None)).collect()
}

/// Each workflow comes with the pointer of its document.
fn check_links(
    api: &Api,
    request: &Request,
    workflows: &[(Workflow, String)],
    planned: &[Object],
    pruned: &[Object],
) -> Result<Vec<Warning>, Problem> {
    let names_of = |object: &Object| Some((object.renamed_from.as_ref()?.to_string(), object.name.clone()));
    let renamed: Vec<_> = planned.iter().filter_map(names_of).collect();
    let new: Vec<_> =
        workflows.iter().map(|(definition, pointer)| NewDefinition { definition, pointer: pointer.clone() }).collect();
    let pruned: Vec<_> =
        pruned.iter().filter(|object| object.kind == Kind::Workflow).map(|object| object.name.as_str()).collect();
    links::check(api, &request.caller, &new, &pruned, &renamed)
}

async fn commit_objects(
    api: &Api,
    mut objects: Vec<Object>,
    further: Vec<Record>,
    premise: Option<Premise>,
    dry_run: bool,
) -> Result<(), Problem> {
    objects.retain(|object| object.record.is_some());
    let rename = |object: &Object| {
        Some(Record::ScheduleRenamed {
            from: object.renamed_from.clone()?,
            to: ScheduleName::parse(&object.name).ok()?,
        })
    };
    let mut records: Vec<Record> = objects.iter().filter_map(rename).collect();
    records.extend(objects.iter_mut().filter_map(|object| object.record.take()).chain(further));
    if records.len() > CHANGES_MAX || codec::encoded_len(&records) > CHANGES_BYTES_MAX {
        let detail =
            "this would change more than 1000 objects or 512 KiB in one request; apply some of the files first";
        return Err(Problem::new(ProblemKind::TooLarge, detail));
    }
    if dry_run || records.is_empty() {
        audit::nothing_changed();
        return Ok(());
    }
    let allowed_if: Vec<_> = objects.iter_mut().flat_map(|object| object.premises.drain(..)).chain(premise).collect();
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
