//! `GET /v1/jobs/{id}/explain`: explains the current state of a job in a sentence.

use super::relatives::{self, Relative};
use super::retry::{self, Candidate};
use crate::Api;
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::read::{self, NodeNames};
use crate::resources::jobs::view::due_at;
use crate::schema::{self, Id, Time};
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::job::{Attempt, Job};
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::role::rules::Repeat;
use relais_protocol::jobs::spec::RetryPolicy;
use relais_protocol::jobs::state::{JobState, StateName};
use relais_spec::Warning;
use relais_workflow::run::state::StepState;
use serde::Serialize;
use utoipa::ToSchema;

/// The maximum number of parents to list.
const SHOWN_MAX: usize = 5;

#[derive(Serialize, ToSchema)]
pub(crate) struct Explanation {
    id: Id,
    #[schema(value_type = schema::State)]
    state: &'static str,
    why: String,
    due_at: Option<Time>,
    attempts: usize,
    failures: u16,
    losses: u16,
    /// The first 20 jobs that this job depends on.
    parents: Vec<Relative>,
    /// The first 20 blocked jobs that depend on this job.
    waiting: Vec<Relative>,
    /// Whether the job can be retried, given its state and its dependencies.
    can_retry: bool,
    /// Warnings that a retry may repeat work. Omitted if there are none.
    #[schema(required = false)]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Warning>,
}

/// `GET /v1/jobs/{id}/explain`.
pub(crate) async fn explain(api: &Api, request: &Request, text: &str) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let (job, names) = read::find_job(api, text, freshness)?;
    let why = explanation(api, &job, &names)
        + &crate::resources::workers::why_none_takes(api, &job).await
        + never_retried(&job);
    let ledger = api.backend.ledger();
    let is_part = matches!(job.role().repeat(), Repeat::WithRun(_) | Repeat::ByService(_));
    let is_unsuccessful = job.state.is_terminal() && job.state != JobState::Succeeded;
    let explanation = Explanation {
        id: Id(job.id),
        state: job.state.name().as_str(),
        why,
        due_at: due_at(&job),
        attempts: job.attempts.len(),
        failures: job.failures,
        losses: job.losses,
        parents: relatives::parents(&ledger, &request.caller, &job),
        waiting: relatives::waiting(&ledger, &request.caller, &job),
        can_retry: is_unsuccessful && !is_part && ledger.failed_parent(&job).is_none(),
        warnings: retry::warnings(&ledger, &[Candidate::selected(&job)]),
    };
    drop(ledger);
    Ok(Response::json(&explanation)?.with_staleness(freshness.stale_ms))
}

/// Says that `retry` allows only one attempt, if that one has failed or if `retry` plans further ones.
fn never_retried(job: &Job) -> &'static str {
    let own = &job.spec.options().retry;
    let single = RetryPolicy { on_lost: own.on_lost, max_lost: own.max_lost, ..RetryPolicy::default() };
    let matters = match job.state.name() {
        StateName::Failed => job.failures > 0,
        state => !state.is_terminal() && *own != single,
    };
    if matters && own.max_attempts == 1 && !matches!(job.role().repeat(), Repeat::ByService(_)) {
        "; it won't be retried, because `retry.max_attempts` is 1"
    } else {
        ""
    }
}

/// Explains the states that mean something else for this role than for a plain job.
fn explanation_of_role(job: &Job, names: &NodeNames) -> Option<String> {
    let state = job.state.name();
    let error = message(job, "");
    match job.role() {
        JobRole::Plain(_) | JobRole::Scan(_) => None,
        JobRole::Run(_) => match state {
            StateName::Running => {
                Some(format!("it is waiting for its steps to finish; `relais runs show {}` lists them", job.id))
            }
            StateName::Succeeded => Some("all its steps finished as expected".to_owned()),
            StateName::Failed => Some(format!("{error}; to retry the run, use `relais retry {}`", job.id)),
            StateName::Cancelled => Some(error.to_owned()),
            _ => None,
        },
        JobRole::Approval(_) => match state {
            StateName::Running => Some("it is waiting for `relais approve` or `relais reject`".to_owned()),
            StateName::Succeeded => Some("it was approved".to_owned()),
            StateName::Failed | StateName::Cancelled => Some(error.to_owned()),
            _ => None,
        },
        JobRole::Wait(..) => match state {
            StateName::Succeeded => Some(job.child_id().map_or_else(
                || "it has finished waiting".to_owned(),
                |child| format!("its child run {child} succeeded"),
            )),
            StateName::Failed | StateName::Cancelled => Some(error.to_owned()),
            _ => None,
        },
        JobRole::Step(_) => {
            let never_ran = job.attempts.is_empty() && matches!(state, StateName::Failed | StateName::Cancelled);
            never_ran.then(|| error.to_owned())
        }
        JobRole::Instance(_) => (state == StateName::Failed)
            .then(|| format!("{}; its service starts a replacement automatically", last_end(job, names))),
    }
}

/// Explains the success of a step or a run that rests on a person's word.
fn explanation_of_marks(api: &Api, job: &Job) -> Option<String> {
    if job.state != JobState::Succeeded {
        return None;
    }
    if let Some(mark) = job.spec.fields.mark() {
        return Some(format!("it didn't run, but was {mark}"));
    }

    let workflow = api.versions.of(&|| api.backend.ledger(), &job.spec).ok()?;
    let mut marks = Vec::new();
    for step in &workflow.steps {
        let state = StepState::read(&api.backend.ledger(), job, step);
        marks.extend(state.mark().map(|mark| format!("`{}` was {mark}", step.name)));
    }
    (!marks.is_empty()).then(|| marks.join("; "))
}

/// Explains a failed or cancelled job or run that may have done its work, so that nobody retries it without checking.
fn explanation_of_unknown_outcome(api: &Api, job: &Job, names: &NodeNames) -> Option<String> {
    let error =
        job.error.as_ref().filter(|_| matches!(job.state, JobState::Failed | JobState::Cancelled))?.message.text();
    let unknown = if job.has_unknown_outcome() { job.id } else { api.backend.ledger().unknown_outcome_in(job.id)? };
    let whole = job.role().step().map_or(job.id, |step| step.run.id);
    let advice = format!("before you run `relais retry {whole}`, check whether the work was already done");

    if unknown != job.id {
        return Some(format!("{error}; the outcome of job {unknown} is unknown, so {advice}"));
    }
    let Some(lost) = job.attempts.last().filter(|_| job.lost_attempt().is_some()) else {
        return Some(format!("{error}; {advice}"));
    };

    let attempt = attempt_name(lost, names);
    // A node that stopped the attempt itself has already reported how the process ended.
    let is_reported = lost.end.as_ref().is_some_and(|end| end.exit_code.is_some() || end.signal.is_some());
    Some(if job.state == JobState::Cancelled {
        format!("{error}; {attempt} was lost and its outcome is unknown, so {advice}")
    } else if is_reported {
        format!("{error}; {attempt} was the most recent; {advice}")
    } else {
        format!("{error}; {attempt} was the most recent, and its result will still be accepted if it arrives; {advice}")
    })
}

fn explanation(api: &Api, job: &Job, names: &NodeNames) -> String {
    if job.state.name() == StateName::Running
        && let Some(earlier) = api.backend.ledger().reopened_run_before(job)
    {
        return format!(
            "it is waiting for run {earlier} in the same backfill; that run became active again when the cluster \
             recovered from a network split"
        );
    }
    if let Some(explanation) = explanation_of_unknown_outcome(api, job, names) {
        return explanation;
    }
    if let Some(explanation) = explanation_of_marks(api, job).or_else(|| explanation_of_role(job, names)) {
        return explanation;
    }

    if let Some(what) = relais_workflow::describe_wait(&api.backend.ledger(), &api.versions, job) {
        return format!("it is waiting for {what}");
    }

    match job.state {
        JobState::Scheduled { at } if job.spec.fields.debounce().is_some() => {
            format!("it will start no earlier than {at}, unless a job with the same debounce key replaces it")
        }
        JobState::Scheduled { at } => format!("it will start no earlier than {at}"),
        JobState::Queued => api.backend.ledger().explain_waiting(job),
        JobState::Running { node: NodeId::EXTERNAL_WORKER, .. } => {
            let outside = job.attempts.last().and_then(|last| last.external_worker.as_ref());
            let stop = if job.cancel.is_some() { "; it will be told to stop at its next heartbeat" } else { "" };
            format!("it is running on the external worker `{}`{stop}", outside.map_or("", |outside| &outside.worker))
        }
        JobState::Running { node, .. } if job.cancel.is_some() => {
            format!(
                "it is running on {}; the node was told to stop the job, but hasn't confirmed yet",
                names.name(node)
            )
        }
        JobState::Running { node, .. } => {
            let name = names.name(node);
            let ledger = api.backend.ledger();
            ledger.explain_silent_node(job).unwrap_or_else(|| match ledger.node(node).and_then(|row| row.why_unfit()) {
                Some(reason) => format!("it is running on {name}, which is unfit to run jobs: {reason}"),
                None => format!("it is running on {name}"),
            })
        }
        JobState::Retrying { at } => {
            format!("{}; {}; the next attempt starts at {at}", last_end(job, names), counts(job))
        }
        JobState::Succeeded => match job.attempts.last() {
            Some(last) => format!("{} succeeded", attempt_name(last, names)),
            None => "it succeeded".to_owned(),
        },
        JobState::Failed => how_it_failed(job, names),
        JobState::Cancelled => how_it_was_cancelled(job),
        JobState::Expired => message(job, "it did not start in time"),
        JobState::Blocked if api.backend.ledger().waits_for_turn(job) => {
            "it is waiting for the schedule's earlier runs, because of the `overlap` setting".to_owned()
        }
        JobState::Blocked => {
            let (open, all) = api.backend.ledger().waits_for(job, SHOWN_MAX);
            let ids: Vec<String> = open.iter().map(ToString::to_string).collect();
            let more = if all > open.len() { " and others" } else { "" };
            let jobs = if all == 1 { "job" } else { "jobs" };
            format!("it is waiting for {all} {jobs} that it depends on: {}{more}", ids.join(", "))
        }
    }
}

fn message(job: &Job, default: &str) -> String {
    job.error.as_ref().map_or_else(|| default.to_owned(), |error| error.message.to_string())
}

/// For example `attempt 2 on n1`.
fn attempt_name(attempt: &Attempt, names: &NodeNames) -> String {
    match &attempt.external_worker {
        Some(outside) => format!("attempt {} on the external worker `{}`", attempt.number, outside.worker),
        None => format!("attempt {} on {}", attempt.number, names.name(attempt.node)),
    }
}

/// How the last attempt ended, for example `exit code 7 in attempt 2 on n1`.
fn last_end(job: &Job, names: &NodeNames) -> String {
    let Some(last) = job.attempts.last() else { return "it never started".to_owned() };
    let error = last.end.as_ref().and_then(|end| end.error.as_ref());
    format!("{} in {}", error.map_or("it failed".into(), |error| error.message.text()), attempt_name(last, names))
}

fn counts(job: &Job) -> String {
    let lost = if job.losses > 0 { format!(" and {} were lost", job.losses) } else { String::new() };
    format!("{} of {} attempts failed{lost}", job.failures, job.spec.options().retry.max_attempts)
}

fn how_it_failed(job: &Job, names: &NodeNames) -> String {
    let again = format!("to run it again, use `relais retry {}`", job.role().step().map_or(job.id, |step| step.run.id));
    let policy = &job.spec.options().retry;
    if job.ended_by.is_none() {
        // No single attempt ended the job: too many were lost.
        let last = job
            .attempts
            .last()
            .map_or_else(String::new, |last| format!("; {} was the most recent", attempt_name(last, names)));
        return format!("{}{last}; {again}", message(job, "it failed"));
    }
    let was_given_up = job.endings.iter().any(|ending| ending.rerun == job.rerun && ending.fence.is_none());
    let is_final = match job.failures < policy.max_attempts {
        true if was_given_up => ", and the result arrived after Relais had given up on the job",
        true => ", and `non_retryable` excludes this error from retries",
        false => "",
    };
    format!("{}; {}{is_final}; {again}", last_end(job, names), counts(job))
}

fn how_it_was_cancelled(job: &Job) -> String {
    if let Some(other) = job.replaced_by {
        let key = if job.spec.fields.debounce().is_some() { "debounce" } else { "unique" };
        return format!("it was replaced by job {other}, which has the same {key} key");
    }
    match &job.cancel {
        Some(cancel) if cancel.reason.text().is_empty() => format!("it was cancelled at {}", cancel.at),
        Some(cancel) => format!("it was cancelled at {}: {}", cancel.at, cancel.reason),
        None => message(job, "it was cancelled"),
    }
}
