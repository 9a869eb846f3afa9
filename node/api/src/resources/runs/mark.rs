//! `POST /v1/runs/{id}:mark-done`: continues a run, and takes a person's word for some of the steps that have failed.

use super::retry::{self, ContinueBody, RetryPreview};
use super::{changed, conflict, definition, find};
use crate::commit::commit;
use crate::http::problem::Problem;
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::{Api, audit, schema};
use actix_web::http::StatusCode;
use relais_protocol::fields::field;
use relais_protocol::workflows::workflow::{Mark, Marks};
use relais_spec::json::{self, Json, Object};
use relais_workflow::Workflow;
use relais_workflow::run::marks;
use relais_workflow::run::rounds::Wish;
use relais_workflow::run::state::StepState;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

const NOTE_CHARS_MAX: usize = 500;
/// The run stores the note with each step.
const STEPS_MAX: usize = 50;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct MarkBody {
    /// The steps to mark as done. Each must have failed or been cancelled.
    #[schema(min_items = 1, max_items = 50)]
    steps: Vec<String>,
    /// A note explaining what was done instead of running the steps.
    #[schema(min_length = 1, max_length = 500)]
    note: String,
    /// The results to pass to later steps, keyed by the name of the marked step.
    #[schema(value_type = Option<schema::Anything>)]
    results: Option<Object<Json>>,
    /// Resume the run even if later steps would be missing results or artifacts.
    without_outputs: Option<bool>,
}

/// What would happen if the steps were marked as done.
#[derive(Serialize, ToSchema)]
pub(crate) struct MarkPreview {
    retry: RetryPreview,
    /// The results and artifacts that later steps would be missing.
    missing_outputs: Vec<String>,
}

impl MarkBody {
    /// Checks the body, and returns the positions of its steps.
    fn positions(&self, workflow: &Workflow) -> Result<Vec<usize>, Problem> {
        if self.note.trim().is_empty() || self.note.chars().count() > NOTE_CHARS_MAX {
            return Err(Problem::invalid_field(
                "/note",
                "must be 1 to 500 characters long; explain what was done instead of running the steps",
            ));
        }
        if !(1..=STEPS_MAX).contains(&self.steps.len()) {
            return Err(Problem::invalid_field("/steps", "must list 1 to 50 steps"));
        }

        let positions: Result<Vec<usize>, String> = self.steps.iter().map(|name| workflow.position(name)).collect();
        let positions = positions.map_err(|why| Problem::invalid_field("/steps", why))?;

        for (name, _) in self.results.iter().flat_map(|results| results.0.members()) {
            let step = positions.iter().map(|at| &workflow.steps[*at]).find(|step| step.name == name);
            if step.is_none_or(|step| step.has_items) {
                let why = format!(
                    "can't contain `{name}`: a step can only be given a result if you are marking it as done and it \
                     doesn't use `for_each`"
                );
                return Err(Problem::invalid_field("/results", why));
            }
        }
        Ok(positions)
    }

    fn result_of(&self, step: &str) -> Option<String> {
        Some(self.results.as_ref()?.0.member(step)?.to_string())
    }
}

pub(crate) async fn mark_done(api: &Api, request: &Request) -> HandlerResult {
    let body: MarkBody = json::read(&request.body)?;
    let dry_run = request.query.boolean("dry_run")?;
    let run = find(api, request).await?;

    let workflow = definition(api, &run.spec)?;
    let positions = body.positions(&workflow)?;
    let mut round =
        retry::plan(api, request, run, &ContinueBody::default(), Wish { marked: &positions, ..Wish::default() })?;

    let mut all = Marks::new();
    let mut missing_outputs = Vec::new();
    for at in positions {
        let step = &workflow.steps[at];
        let progress = StepState::read(&api.backend.ledger(), &round.run, step).progress;
        marks::check(step, progress, &round.plan).map_err(conflict)?;

        let result = body.result_of(&step.name);
        missing_outputs.extend(marks::missing_outputs(&workflow, at, result.is_some()));
        all.insert(step.name.clone(), Mark { by: request.caller.name.clone(), note: body.note.clone(), result });
    }

    if dry_run {
        audit::nothing_changed();
        return Response::json(&MarkPreview { retry: round.into_preview(api, request), missing_outputs });
    }
    if !missing_outputs.is_empty() && body.without_outputs != Some(true) {
        let missing = missing_outputs.join("; ");
        return Err(conflict(format!(
            "{missing}; provide a result in `results`, or set `without_outputs` to continue anyway"
        )));
    }

    let id = round.run.id;
    round.fields.set(field::Marks(all));
    let (_, index) = commit(api, round.into_record()).await?;
    changed(api, id, index, StatusCode::OK).await
}
