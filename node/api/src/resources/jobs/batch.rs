//! `POST /v1/jobs:batch`: submits many jobs, from a JSON array or from NDJSON.
//!
//! Items are parsed one by one directly into journal records, to save memory.

mod notes;
mod references;

use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::resources::jobs::advice::Reviewer;
use crate::resources::jobs::files::commit_sealed;
use crate::resources::jobs::secrets::{self, Authorizer};
use crate::resources::jobs::submit::record;
use crate::resources::jobs::{dry_run, trace, unique_keys};
use crate::{Api, forwarding, premises, queue_access, read};
use actix_web::http::StatusCode;
use notes::Notes;
use relais_protocol::codec;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::spec::{JobSpec, QueueName};
use relais_protocol::record::{BATCH_BYTES_MAX, Outcome, Record, Refusal};
use relais_spec::Warning;
use relais_spec::access;
use relais_spec::default_queue;
use relais_spec::job::{self as spec, BatchReferences, NewFile, ValidSpec};
use relais_spec::json;
use std::collections::HashMap;
use std::fmt::Write as _;

/// The maximum number of jobs in a batch.
const JOBS_MAX: usize = 10_000;
/// The maximum number of files that the jobs of a batch have together. Even a tiny file costs as much as a job.
const FILES_MAX: usize = 50_000;
/// The maximum number of jobs in an atomic batch.
const ATOMIC_JOBS_MAX: usize = 1_000;
/// The maximum size of the body of an atomic batch.
const ATOMIC_BYTES_MAX: usize = 1 << 20;

/// A parsed batch.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) records: Vec<Record>,
    /// For each item the index of its record, or its problem.
    pub(crate) items: Vec<Result<usize, Problem>>,
    /// The items that use names of this batch (`ref`), with these names.
    pub(crate) references: Vec<(usize, BatchReferences)>,
    notes: Notes,
    /// The items whose unique keys hold for all queues, with their own queues.
    shared_keys: Vec<(usize, QueueName)>,
    /// The files of all jobs.
    pub(crate) files: Vec<NewFile>,
}

/// `POST /v1/jobs:batch`: responds when all jobs are committed.
pub(crate) async fn submit(api: &Api, request: &Request) -> HandlerResult {
    let atomic = request.query.boolean("atomic")?;
    if atomic && request.body.len() > ATOMIC_BYTES_MAX {
        return Err(Problem::new(
            ProblemKind::TooLarge,
            "an atomic batch is limited to 1 MiB. Send a smaller batch, or omit `atomic`",
        ));
    }
    if let Some(key) = &request.key
        && key.chars().count() + 6 > spec::KEY_CHARS_MAX
    {
        let detail =
            "a batch's Idempotency-Key is limited to 250 characters, because the item number is appended to it";
        return Err(Problem::new(ProblemKind::InvalidRequest, detail));
    }
    let is_dry_run = request.query.boolean("dry_run")?;
    if is_dry_run && !api.backend.has_ledger() {
        return forwarding::forward(api, request).await;
    }
    let jobs_max = if atomic { ATOMIC_JOBS_MAX } else { JOBS_MAX };
    let Some(mut batch) = parse(api, request, jobs_max).await? else { return forwarding::forward(api, request).await };
    references::resolve(&mut batch);
    batch.review(api, &request.caller);
    if is_dry_run {
        if atomic {
            check_items(&batch.items)?;
        }
        check_keys(&batch)?;
        return Ok(response(api, &batch.items, &batch.notes, dry_run::outcomes(api, &batch.records).await?));
    }
    secrets::seal(api, &mut batch.records).await?;
    if atomic {
        return submit_atomic(api, batch).await;
    }
    let records = std::mem::take(&mut batch.records);
    let outcomes = if batch.references.is_empty() {
        propose(api, records, &batch.files).await?
    } else {
        references::propose(api, records, &batch.files).await?
    };
    batch.warn_of_other_queues(api, &outcomes).await;
    Ok(response(api, &batch.items, &batch.notes, outcomes))
}

pub(crate) async fn propose(api: &Api, records: Vec<Record>, files: &[NewFile]) -> Result<Vec<Outcome>, Problem> {
    if records.is_empty() {
        return Ok(Vec::new());
    }
    let count = records.len();
    let committed = commit_sealed(api, records, files).await?;
    if committed.outcomes.each.len() == count {
        return Ok(committed.outcomes.each);
    }
    let detail = format!("{count} records have {} outcomes", committed.outcomes.each.len());
    Err(Problem::new(ProblemKind::Internal, detail))
}

/// Returns `None` if a job names a secret, a connection or a channel, or shares its unique key with other queues, and this
/// node has no ledger to look that up.
async fn parse(api: &Api, request: &Request, jobs_max: usize) -> Result<Option<Batch>, Problem> {
    let items = items(&request.body, request.ndjson, jobs_max)?;
    let (records, indexes) = (Vec::with_capacity(items.len()), Vec::with_capacity(items.len()));
    let mut batch = Batch { records, items: indexes, ..Batch::default() };
    let (mut authorizer, has_ledger) = (Authorizer::default(), api.backend.has_ledger());
    for item in items {
        let item = request.caller.with_default_queue(item, default_queue::in_job);
        let valid = spec::check(&item, item_key(request, batch.items.len())).map_err(Problem::from);
        let valid = valid.and_then(|valid| queue_access::check_spec(api, &request.caller, &valid.spec).map(|()| valid));
        let valid = match valid {
            Ok(mut valid) if has_ledger => {
                authorizer.check(api, &request.caller, &mut valid.spec).await.map(|()| valid)
            }
            Ok(valid) if access::names_any(&valid.spec) => return Ok(None),
            Ok(valid) if unique_keys::queue_with_shared_key(&valid.spec).is_some() => return Ok(None),
            other => other,
        };
        batch.push(api, request, valid);
        if batch.files.len() > FILES_MAX {
            let detail = format!("the jobs have more than {FILES_MAX} files in total; split them into several batches");
            return Err(Problem::new(ProblemKind::TooLarge, detail));
        }
    }
    Ok(Some(batch))
}

/// Parses a body as `POST /v1/jobs` does.
///
/// # Errors
/// Returns the problem document as JSON text.
pub fn parse_job_spec(body: &[u8]) -> Result<JobSpec, String> {
    spec::check_single(body, None).map(|valid| valid.spec).map_err(|error| Problem::from(error).to_json(None))
}

/// Parses a body as `POST /v1/jobs:batch` does. Returns the spec or the problem document of each item.
///
/// # Errors
/// Returns the problem document for the whole body, as JSON text.
pub fn parse_job_specs(body: &[u8], ndjson: bool) -> Result<Vec<Result<JobSpec, String>>, String> {
    let items = items(body, ndjson, JOBS_MAX).map_err(|problem| problem.to_json(None))?;
    Ok(items.into_iter().map(parse_job_spec).collect())
}

/// Splits a body into its items, without parsing them.
fn items(body: &[u8], ndjson: bool, jobs_max: usize) -> Result<Vec<&[u8]>, Problem> {
    match body.iter().find(|byte| !byte.is_ascii_whitespace()) {
        None => Err(Problem::new(
            ProblemKind::Malformed,
            "the request body is empty; send a JSON array of jobs, or one job per line",
        )),
        Some(b'[') if !ndjson => array(body, jobs_max),
        // NDJSON is also accepted with the content type of JSON. An invalid line affects only its own job.
        Some(first) if ndjson || *first == b'{' => lines(body, jobs_max),
        Some(_) => Err(Problem::new(
            ProblemKind::Malformed,
            "the request body is neither a JSON array of jobs nor NDJSON (one job per line)",
        )),
    }
}

fn array(body: &[u8], jobs_max: usize) -> Result<Vec<&[u8]>, Problem> {
    let items = json::first_items(body, jobs_max + 1).map_err(|error| {
        Problem::new(
            ProblemKind::Malformed,
            format!("the request body is not a valid JSON array: {}", json::why(body, &error)),
        )
    })?;
    if items.len() > jobs_max {
        return Err(too_many(jobs_max));
    }
    Ok(items.into_iter().map(|item| item.get().as_bytes()).collect())
}

fn lines(body: &[u8], jobs_max: usize) -> Result<Vec<&[u8]>, Problem> {
    let lines = body.split(|byte| *byte == b'\n').filter(|line| !line.iter().all(u8::is_ascii_whitespace));
    let lines: Vec<&[u8]> = lines.take(jobs_max + 1).collect();
    if lines.len() > jobs_max { Err(too_many(jobs_max)) } else { Ok(lines) }
}

fn item_key(request: &Request, index: usize) -> Option<String> {
    request.key.as_ref().map(|key| format!("{key}/{index}"))
}

fn too_many(jobs_max: usize) -> Problem {
    Problem::new(
        ProblemKind::TooLarge,
        format!("the batch has more than {jobs_max} jobs; split it into several batches"),
    )
}

impl Batch {
    fn push(&mut self, api: &Api, request: &Request, valid: Result<ValidSpec, Problem>) {
        match valid {
            Ok(ValidSpec { array: Some(array), spec, .. }) => {
                let pointer = array.pointer(&spec);
                let detail = "creates a group of jobs, which isn't supported in a batch; submit it with POST /v1/jobs";
                self.items.push(Err(Problem::invalid_field(pointer, detail)));
            }
            Ok(mut valid) => {
                self.notes.warn(self.items.len(), &mut valid.warnings);
                let references = std::mem::take(&mut valid.references);
                if !references.is_empty() {
                    self.references.push((self.items.len(), references));
                }
                trace::store(&mut valid.spec, request.trace.as_ref());
                self.files.append(&mut valid.files);
                self.shared_keys
                    .extend(unique_keys::queue_with_shared_key(&valid.spec).map(|queue| (self.items.len(), queue)));
                self.items.push(Ok(self.records.len()));
                self.records.push(record(api.backend.new_job_id(), valid, &request.caller.name));
            }
            Err(problem) => self.items.push(Err(self.notes.bounded(problem))),
        }
    }

    /// Warns of the items that were answered with the job of another queue.
    async fn warn_of_other_queues(&mut self, api: &Api, outcomes: &[Outcome]) {
        let holder_of = |item: usize| match outcomes.get(*self.items[item].as_ref().ok()?)? {
            Outcome::Submitted { id, deduplicated: true, .. } => Some(*id),
            _ => None,
        };
        let held: Vec<_> =
            self.shared_keys.iter().filter_map(|(item, queue)| Some((*item, queue, holder_of(*item)?))).collect();

        if !held.is_empty() {
            read::refresh(api, false).await;
        }
        for (item, queue, holder) in held {
            self.notes.warn(item, &mut Vec::from_iter(unique_keys::warning_now(api, queue, holder)));
        }
    }

    /// Adds the warnings that depend on the time and on the cluster.
    fn review(&mut self, api: &Api, caller: &Caller) {
        let mut reviewer = Reviewer::new(api, caller);
        let mut found = Vec::new();
        for (index, item) in self.items.iter().enumerate() {
            let Ok(record) = item else { continue };
            let Some(Record::Submit(submit)) = self.records.get(*record) else { continue };
            reviewer.review(&submit.spec, &mut found);
            reviewer.unlock();
            self.notes.warn(index, &mut found);
        }
    }
}

/// Commits all jobs in one journal entry. Only applying the entry shows whether an idempotency key was already used
/// with another body. In that case the new jobs are cancelled.
async fn submit_atomic(api: &Api, mut batch: Batch) -> HandlerResult {
    check_items(&batch.items)?;
    let bytes: usize = batch.records.iter().map(codec::encoded_len).sum();
    if bytes > BATCH_BYTES_MAX {
        return Err(Problem::new(
            ProblemKind::TooLarge,
            "the batch is too large to store in one journal entry; send a smaller batch",
        ));
    }
    check_keys(&batch)?;
    let outcomes = propose(api, std::mem::take(&mut batch.records), &batch.files).await?;
    let refused = outcomes.iter().enumerate().find_map(|(index, outcome)| match outcome {
        Outcome::Refused(refusal) => Some((item_of(&batch.items, index), refusal.clone())),
        _ => None,
    });
    if let Some((index, refusal)) = refused {
        cancel_submitted(api, &outcomes).await?;
        return Err(Problem::from(refusal).in_atomic_batch(index));
    }
    batch.warn_of_other_queues(api, &outcomes).await;
    Ok(response(api, &batch.items, &batch.notes, outcomes))
}

/// Refuses an atomic batch with the problem of its first invalid item.
fn check_items(items: &[Result<usize, Problem>]) -> Result<(), Problem> {
    let first = items.iter().enumerate().find_map(|(index, item)| Some((index, item.as_ref().err()?)));
    first.map_or(Ok(()), |(index, problem)| Err(problem.clone().in_atomic_batch(index)))
}

/// The item that the record was created from.
fn item_of(items: &[Result<usize, Problem>], record: usize) -> usize {
    items.iter().position(|item| item.as_ref().ok() == Some(&record)).unwrap_or(record)
}

/// Refuses a batch that uses the same key for different bodies.
fn check_keys(batch: &Batch) -> Result<(), Problem> {
    let mut seen: HashMap<_, (u64, JobId)> = HashMap::new();
    for (index, record) in batch.records.iter().enumerate() {
        let Record::Submit(submit) = record else { continue };
        let Some(key) = submit.spec.scoped_idempotency_key() else { continue };
        let (hash, job) = *seen.entry(key).or_insert((submit.body_hash, submit.id));
        if hash != submit.body_hash {
            return Err(Problem::from(Refusal::KeyReused(job)).in_atomic_batch(item_of(&batch.items, index)));
        }
    }
    Ok(())
}

async fn cancel_submitted(api: &Api, outcomes: &[Outcome]) -> Result<(), Problem> {
    let reason = "another job of the same atomic batch was refused";
    let made = outcomes.iter().filter_map(|outcome| match outcome {
        Outcome::Submitted { id, deduplicated: false, .. } => Some(Record::Cancel { job: *id, reason: reason.into() }),
        _ => None,
    });
    premises::without(propose(api, made.collect(), &[])).await.map(drop)
}

/// The response. Its body is written directly as text, because it may have 10,000 items.
fn response(api: &Api, items: &[Result<usize, Problem>], notes: &Notes, outcomes: Vec<Outcome>) -> Response {
    let mut text = String::with_capacity(16 + items.len() * 72);
    let mut outcomes: Vec<Option<Outcome>> = outcomes.into_iter().map(Some).collect();
    text.push_str("{\"results\":[");
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            text.push(',');
        }
        match item {
            Err(problem) => write_problem(&mut text, problem),
            Ok(record) => {
                let warnings = notes.warnings_of(index);
                write_result(&mut text, outcomes.get_mut(*record).and_then(Option::take), warnings);
            }
        }
    }
    // Writing to a `String` never fails.
    let _ = write!(text, "],\"durability\":\"{}\"", api.backend.durability());
    if notes.omitted_warnings > 0 {
        let _ = write!(text, ",\"omitted_warnings\":{}", notes.omitted_warnings);
    }
    text.push('}');
    Response::json_bytes(StatusCode::OK, text)
}

fn write_result(text: &mut String, outcome: Option<Outcome>, warnings: &[Warning]) {
    // Writing to a `String` never fails.
    let _ = match outcome {
        Some(Outcome::Submitted { id, deduplicated: false, .. }) => write!(text, "{{\"status\":201,\"id\":\"{id}\""),
        Some(Outcome::Submitted { id, .. }) => {
            write!(text, "{{\"status\":200,\"id\":\"{id}\",\"deduplicated\":true")
        }
        Some(Outcome::Done) => write!(text, "{{\"status\":200,\"dry_run\":true"),
        Some(Outcome::Refused(refusal)) => return write_problem(text, &refusal.into()),
        other => {
            let detail = format!("unexpected outcome of a submission: {other:?}");
            return write_problem(text, &Problem::new(ProblemKind::Internal, detail));
        }
    };
    if !warnings.is_empty() {
        text.push_str(",\"warnings\":");
        text.push_str(&serde_json::to_string(warnings).unwrap_or_else(|_| "[]".to_owned()));
    }
    text.push('}');
}

fn write_problem(text: &mut String, problem: &Problem) {
    let _ = write!(text, "{{\"status\":{},\"problem\":", problem.status());
    text.push_str(&problem.to_json(None));
    text.push('}');
}
