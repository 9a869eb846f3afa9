//! Submits the rows of an outbox, with the rights of a token that has the connection's queues and kinds.

use super::batch::propose;
use super::secrets::{self, Authorizer};
use super::submit::record;
use crate::http::problem::Problem;
use crate::http::request::{Caller, CallerDetails};
use crate::{Api, queue_access};
use relais_formats::OutboxKey;
use relais_protocol::access::grant::Grant;
use relais_protocol::access::token::TokenRole;
use relais_protocol::queues::queue::QueuePattern;
use relais_protocol::record::{Outcome, Record};
use relais_spec::default_queue;
use relais_spec::job::{self as spec, NewFile};

/// Whether a row's job is stored, or why it was rejected.
type RowOutcome = Result<(), String>;

impl Api {
    /// Submits each row's job, with the row's id as its idempotency key. Returns the outcome of each row.
    ///
    /// # Errors
    /// If the cluster can't accept jobs at the moment. All rows must then be submitted again.
    pub async fn submit_outbox_rows(
        &self,
        connection: &str,
        queues: &[QueuePattern],
        kinds: &[String],
        rows: &[(OutboxKey, String)],
    ) -> Result<Vec<Result<(), String>>, String> {
        let grant = Grant { role: TokenRole::Submit, queues: queues.to_vec(), kinds: kinds.to_vec() };
        let details = CallerDetails { queues: queues.to_vec(), grants: vec![grant], ..CallerDetails::default() };
        let caller = Caller { name: format!("outbox/{connection}"), role: TokenRole::Submit, details };
        let submitted = queue_access::scope(&caller, submit_all(self, &caller, rows)).await;
        submitted.map_err(|problem| problem.detail().to_owned())
    }
}

async fn submit_all(api: &Api, caller: &Caller, rows: &[(OutboxKey, String)]) -> Result<Vec<RowOutcome>, Problem> {
    match submit_together(api, caller, rows).await {
        Err(problem) if !is_temporary(&problem) => {}
        result => return result,
    }

    // The problem doesn't say which row caused it.
    let mut outcomes = Vec::with_capacity(rows.len());
    for row in rows.chunks(1) {
        match submit_together(api, caller, row).await {
            Ok(own) => outcomes.extend(own),
            Err(problem) => outcomes.push(rejection(problem)?),
        }
    }
    Ok(outcomes)
}

async fn submit_together(api: &Api, caller: &Caller, rows: &[(OutboxKey, String)]) -> Result<Vec<RowOutcome>, Problem> {
    let (mut records, mut files, mut outcomes) = (Vec::new(), Vec::new(), Vec::with_capacity(rows.len()));
    let mut authorizer = Authorizer::default();
    for (key, job) in rows {
        match check(api, caller, &mut authorizer, key, job).await {
            Ok((record, own_files)) => {
                records.push(record);
                files.extend(own_files);
                outcomes.push(Ok(()));
            }
            Err(problem) => outcomes.push(rejection(problem)?),
        }
    }

    secrets::seal(api, &mut records).await?;
    let committed = propose(api, records, &files).await?;
    for (outcome, committed) in outcomes.iter_mut().filter(|outcome| outcome.is_ok()).zip(committed) {
        if let Outcome::Refused(refusal) = committed {
            *outcome = rejection(refusal.into())?;
        }
    }
    Ok(outcomes)
}

async fn check(
    api: &Api,
    caller: &Caller,
    authorizer: &mut Authorizer,
    key: &OutboxKey,
    job: &str,
) -> Result<(Record, Vec<NewFile>), Problem> {
    let body = caller.with_default_queue(job.as_bytes(), default_queue::in_job);
    let mut valid = spec::check_single(&body, Some(key.id.clone()))?;
    if let Some(array) = &valid.array {
        let detail = "creates a group of jobs, which an outbox doesn't support; insert one row for each job";
        return Err(Problem::invalid_field(array.pointer(&valid.spec), detail));
    }
    if let Some(error) = spec::doubled_rows(&valid.spec) {
        return Err(Problem::invalid_fields(vec![error]));
    }

    // The general checks would blame a token.
    for job in valid.spec.with_follow_up() {
        let (kind, queue) = (&job.kind, job.queue.as_str());
        if !caller.may_use(queue) {
            return Err(Problem::invalid_field(
                "/queue",
                format!("is `{queue}`, which is not among the connection's queues"),
            ));
        }
        if !caller.may_describe(kind, queue) {
            return Err(Problem::invalid_field(
                "/kind",
                format!("is `{kind}`, which is not among the connection's `outbox_kinds`"),
            ));
        }
    }
    queue_access::check_spec(api, caller, &valid.spec)?;
    authorizer.check(api, caller, &mut valid.spec).await?;

    let files = std::mem::take(&mut valid.files);
    Ok((record(api.backend.new_job_id(), valid, &caller.name), files))
}

fn is_temporary(problem: &Problem) -> bool {
    problem.status() >= 500 || problem.status() == 429
}

/// Turns a problem into the rejection of a row, unless the row isn't to blame.
fn rejection(problem: Problem) -> Result<RowOutcome, Problem> {
    if is_temporary(&problem) {
        return Err(problem);
    }
    let detail = problem.detail().to_owned();
    let fields: Vec<String> =
        problem.into_errors().iter().map(|error| format!("{}: {}", error.pointer, error.detail)).collect();
    Ok(Err(if fields.len() > 1 { fields.join("; ") } else { detail }))
}
