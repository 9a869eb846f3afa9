//! Writes the response with one run. Each of its 500 steps can have 16 MiB of results, so a long one is sent in parts, and
//! each part waits for [its memory](crate::http::response_memory).

use super::view::{RunStep, WorkflowRun, summary_of};
use crate::backend::Backend;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::response::{Body, HandlerResult, PIECE_BYTES, Response};
use crate::{Api, read};
use actix_web::http::StatusCode;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use relais_protocol::jobs::job::Job;
use relais_workflow::run::state::StepState;
use relais_workflow::{Workflow, cursors};
use std::io;
use std::sync::Arc;

/// A part ends after the step with which it has so many bytes.
const PART_BYTES: usize = 4 << 20;
/// A run with more steps is read like a long list.
const QUICK_STEPS_MAX: usize = 50;
/// The text of a run ends with its map of steps.
const END: &[u8] = b"}}";

/// Writes the JSON text of a run, part by part.
struct RunWriter {
    backend: Arc<dyn Backend>,
    run: Job,
    /// `None` if its version can't be read. It is then shown without steps.
    workflow: Option<Arc<Workflow>>,
    has_results: bool,
    warnings: Vec<String>,
    written_steps: usize,
}

impl RunWriter {
    fn step_count(&self) -> usize {
        self.workflow.as_ref().map_or(0, |workflow| workflow.steps.len())
    }

    /// Returns whether the response may be large, or slow to make.
    fn is_long(&self) -> bool {
        let has_ended = |step| StepState::read(&self.backend.ledger(), &self.run, step).progress.has_ended();
        let mut with_items = self.workflow.iter().flat_map(|workflow| &workflow.steps).filter(|step| step.has_items);
        self.step_count() > QUICK_STEPS_MAX || self.has_results && with_items.any(has_ended)
    }

    /// Returns the next part, and the writer for the rest if there is one.
    fn next_part(mut self) -> serde_json::Result<(Bytes, Option<Self>)> {
        let summary = summary_of(&*self.backend, &self.run);
        let mut text = Vec::new();
        if self.written_steps == 0 {
            let mut head = WorkflowRun::without_steps(&*self.backend, &self.run, summary.as_ref());
            head.warnings = std::mem::take(&mut self.warnings);
            if let Some(workflow) = &self.workflow {
                head.warnings.extend(cursors::warnings(&|| self.backend.ledger(), workflow, &self.run));
            }
            serde_json::to_writer(&mut text, &head)?;
            text.truncate(text.len() - END.len());
        }

        while let Some(workflow) = &self.workflow
            && self.written_steps < workflow.steps.len()
        {
            if text.len() >= PART_BYTES {
                return Ok((text.into_boxed_slice().into(), Some(self)));
            }
            if self.written_steps > 0 {
                text.push(b',');
            }
            let (name, step) = RunStep::at(
                &*self.backend,
                workflow,
                &self.run,
                summary.as_ref(),
                self.written_steps,
                self.has_results,
            );
            serde_json::to_writer(&mut text, &name)?;
            text.push(b':');
            serde_json::to_writer(&mut text, &step)?;
            self.written_steps += 1;
        }

        text.extend(END);
        Ok((text.into_boxed_slice().into(), None))
    }
}

fn unwritable(error: serde_json::Error) -> Problem {
    Problem::new(ProblemKind::Internal, format!("can't serialize the response: {error}"))
}

/// Responds with a run.
pub(super) async fn respond(
    api: &Api,
    run: Job,
    status: StatusCode,
    has_results: bool,
    warnings: Vec<String>,
) -> HandlerResult {
    let workflow = super::definition(api, &run.spec).ok();
    let writer = RunWriter { backend: api.backend.clone(), run, workflow, has_results, warnings, written_steps: 0 };

    let mut reservation = None;
    let written = if writer.is_long() {
        reservation = Some(api.response_memory.reserve().await?);
        read::in_turn(api, move || writer.next_part()).await?
    } else {
        writer.next_part()
    };
    let (mut first, rest) = written.map_err(unwritable)?;
    if rest.is_none() {
        return Ok(Response::json_bytes(status, first).with_reservation(reservation));
    }

    if let Some(reservation) = reservation {
        first = reservation.keep_for(first);
    }
    let memory = api.response_memory.clone();
    let long_reads = api.long_reads.clone();
    let later = stream::try_unfold(rest, move |rest| {
        let memory = memory.clone();
        let long_reads = long_reads.clone();
        async move {
            let Some(writer) = rest else { return Ok::<_, Problem>(None) };
            let reservation = memory.reserve().await?;
            let (part, rest) = read::take_turn(long_reads, move || writer.next_part()).await?.map_err(unwritable)?;
            Ok(Some((reservation.keep_for(part), rest)))
        }
    });

    let later = later.map_err(|problem| io::Error::other(problem.to_json(None)));
    let parts = stream::iter([Ok(first)]).chain(later);
    let body = parts.map_ok(|part| stream::iter(pieces(part).map(Ok))).try_flatten();
    Ok(Response::new(status, "application/json", Body::Stream(body.boxed())))
}

/// The HTTP library copies each piece that it gets, and would free the memory of a whole part too early.
fn pieces(mut part: Bytes) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || (!part.is_empty()).then(|| part.split_to(part.len().min(PIECE_BYTES))))
}
