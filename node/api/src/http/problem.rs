//! Errors as problem documents (RFC 9457).
//!
//! Clients may compare the `type`: it never changes. The text of `detail` is for people and may change.
//!
//! A problem has a bounded size, whatever the request was: long texts lose their middle, and errors beyond a limit are
//! only counted.

mod kind;

pub(crate) use kind::ProblemKind;
pub(crate) use relais_spec::FieldError;

use actix_web::http::header::{ALLOW, HeaderName, RETRY_AFTER, UPGRADE, WWW_AUTHENTICATE};
use relais_host::failure::{DispatcherUnavailable, OperationFailed, ProposeFailed};
use relais_protocol::ids::JobId;
use relais_protocol::record::{RECORD_BYTES_MAX, Refusal};
use relais_spec::{Cause, SpecError};
use serde::Serialize;
use utoipa::ToSchema;

/// The most errors that a problem lists.
const ERRORS_MAX: usize = 100;
/// The longest text of a problem, in bytes. Texts can repeat what the request has.
const TEXT_BYTES_MAX: usize = 2_000;
/// The same for pointers, and for the texts of a [brief](Problem::make_brief) problem.
const SHORT_TEXT_BYTES_MAX: usize = 400;

/// An error response. Boxed, because many `Result`s carry it and errors are rare.
#[derive(Debug, Clone)]
pub(crate) struct Problem(Box<ProblemData>);

#[derive(Debug, Clone)]
struct ProblemData {
    kind: ProblemKind,
    detail: String,
    errors: Vec<FieldError>,
    /// The number of errors that were removed from `errors`.
    omitted_errors: usize,
    candidates: Vec<String>,
    retry_after_s: Option<u64>,
    allow: Option<String>,
    data_dir: Option<String>,
    code: Option<&'static str>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Problem)]
pub(crate) struct ProblemDocument<'a> {
    #[serde(rename = "type")]
    kind: String,
    title: &'a str,
    status: u16,
    detail: &'a str,
    /// `token_required` if the request has no API token, or `only_summary` if a run was deleted but its summary remains. Not included
    /// for other problems.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<&'static str>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    instance: Option<&'a str>,
    /// The node's data directory. The user who owns this directory can manage tokens. Only included for token management requests
    /// from the node's own machine, and only while there is no valid admin token.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    data_dir: Option<&'a str>,
    #[schema(value_type = Vec<FieldError>)]
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    errors: &'a [FieldError],
    /// The number of additional errors that aren't listed in `errors`, if any.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    omitted_errors: Option<usize>,
    #[schema(value_type = Vec<String>)]
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    candidates: &'a [String],
}

impl Problem {
    /// A problem of the given kind. `detail` says what is wrong and what to do.
    pub(crate) fn new(kind: ProblemKind, detail: impl Into<String>) -> Self {
        Self(Box::new(ProblemData {
            kind,
            detail: shortened(detail.into(), TEXT_BYTES_MAX),
            errors: Vec::new(),
            omitted_errors: 0,
            candidates: Vec::new(),
            retry_after_s: retry_after_s(kind),
            allow: None,
            data_dir: None,
            code: None,
        }))
    }

    /// A request without a usable token. Clients that send the header for their users can replace the advice in `detail`.
    pub(crate) fn token_required(detail: &str) -> Self {
        Self::new(ProblemKind::Unauthorized, detail).with_code("token_required")
    }

    /// Adds a code for a case that clients treat differently from other problems of the same kind.
    pub(crate) fn with_code(mut self, code: &'static str) -> Self {
        self.0.code = Some(code);
        self
    }

    /// A body with invalid fields. `errors` must not be empty.
    pub(crate) fn invalid_fields(errors: Vec<FieldError>) -> Self {
        Self::with_field_errors(ProblemKind::InvalidBody, errors)
    }

    /// A problem of the given kind with field errors.
    pub(crate) fn with_field_errors(kind: ProblemKind, mut errors: Vec<FieldError>) -> Self {
        errors.iter_mut().for_each(|error| shorten(error, TEXT_BYTES_MAX));
        let detail = match errors.as_slice() {
            [one] => format!("{}: {}", pointer_text(&one.pointer), one.detail),
            many => format!("{} fields are invalid; see `errors`", many.len()),
        };
        let mut problem = Self::new(kind, detail);
        problem.0.errors = errors;
        problem
    }

    /// A body with one invalid field.
    pub(crate) fn invalid_field(pointer: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::of_field(ProblemKind::InvalidBody, pointer, detail)
    }

    /// A problem of the given kind with one field error.
    pub(crate) fn of_field(kind: ProblemKind, pointer: impl Into<String>, detail: impl Into<String>) -> Self {
        Self::with_field_errors(kind, vec![FieldError { pointer: pointer.into(), detail: detail.into() }])
    }

    pub(crate) fn into_errors(self) -> Vec<FieldError> {
        self.0.errors
    }

    pub(crate) fn detail(&self) -> &str {
        &self.0.detail
    }

    pub(crate) fn no_such_job(id: &str) -> Self {
        Self::new(ProblemKind::NotFound, format!("there is no job `{id}`; GET /v1/jobs lists all jobs"))
    }

    pub(crate) fn no_such_node(name: &str) -> Self {
        Self::new(ProblemKind::NotFound, format!("there is no node `{name}`; GET /v1/nodes lists all nodes"))
    }

    pub(crate) fn no_such_schedule(name: &str) -> Self {
        Self::new(
            ProblemKind::NotFound,
            format!("there is no schedule `{name}`; GET /v1/schedules lists all schedules"),
        )
    }

    /// Forgets the errors that the document would not list. Returns the number of the others.
    pub(crate) fn keep_listed_errors(&mut self) -> usize {
        self.keep_errors(ERRORS_MAX);
        self.0.errors.len()
    }

    /// Keeps only the first error and short texts, for a response with many problems.
    pub(crate) fn make_brief(&mut self) {
        self.keep_errors(1);
        self.0.errors.iter_mut().for_each(|error| shorten(error, SHORT_TEXT_BYTES_MAX));
        self.0.detail = shortened(std::mem::take(&mut self.0.detail), SHORT_TEXT_BYTES_MAX);
    }

    fn keep_errors(&mut self, count: usize) {
        self.0.omitted_errors += self.0.errors.len().saturating_sub(count);
        self.0.errors.truncate(count);
        self.0.errors.shrink_to_fit();
    }

    /// Sets the `Retry-After` header, in seconds.
    pub(crate) fn retry_after(mut self, seconds: u64) -> Self {
        self.0.retry_after_s = Some(seconds);
        self
    }

    /// Adds the ids that match an ambiguous short id.
    pub(crate) fn candidates(mut self, candidates: Vec<String>) -> Self {
        self.0.candidates = candidates;
        self
    }

    /// Names the data directory of the node.
    pub(crate) fn data_dir(mut self, path: String) -> Self {
        self.0.data_dir = Some(path);
        self
    }

    /// Sets the `Allow` header.
    pub(crate) fn allow(mut self, methods: String) -> Self {
        self.0.allow = Some(methods);
        self
    }

    /// Prepends `pointer` to the pointers of all field errors.
    pub(crate) fn with_pointer_prefix(mut self, pointer: &str) -> Self {
        for error in &mut self.0.errors {
            error.pointer.insert_str(0, pointer);
        }
        self
    }

    /// Puts a text in front of its own, unless that is about a field.
    pub(crate) fn with_context(mut self, context: &str) -> Self {
        if self.0.errors.is_empty() {
            self.0.detail.insert_str(0, context);
        }
        self
    }

    /// Changes the pointers of all field errors.
    pub(crate) fn map_pointers(self, change: fn(&str) -> String) -> Self {
        if self.0.errors.is_empty() {
            return self;
        }
        let ProblemData { kind, mut errors, .. } = *self.0;
        errors.iter_mut().for_each(|error| error.pointer = change(&error.pointer));
        Self::with_field_errors(kind, errors)
    }

    /// Turns the problem of a value into that of the body in which it stands at `pointer`.
    pub(crate) fn at(mut self, pointer: &str) -> Self {
        if self.0.errors.is_empty() {
            self.0.errors.push(FieldError { pointer: String::new(), detail: self.0.detail.clone() });
        }
        let ProblemData { kind, errors, .. } = *self.with_pointer_prefix(pointer).0;
        Self::with_field_errors(kind, errors)
    }

    /// Returns the errors of all problems as one, if there are any. It has the kind of the first one.
    pub(crate) fn first_or_all(problems: Vec<Self>) -> Result<(), Self> {
        let Some(kind) = problems.first().map(|first| first.0.kind) else { return Ok(()) };
        let mut errors: Vec<FieldError> = problems.into_iter().flat_map(|problem| problem.at("").0.errors).collect();
        let mut seen = std::collections::HashSet::new();
        errors.retain(|error| seen.insert((error.pointer.clone(), error.detail.clone())));
        Err(Self::with_field_errors(kind, errors))
    }

    /// Turns the problem of one item into the problem of a whole atomic batch.
    pub(crate) fn in_atomic_batch(mut self, index: usize) -> Self {
        self.0.detail = format!("item {index}: {}; the batch is atomic, so no jobs were submitted", self.0.detail);
        self.with_pointer_prefix(&format!("/{index}"))
    }

    /// The HTTP status.
    pub(crate) fn status(&self) -> u16 {
        self.0.kind.status()
    }

    /// The problem document as JSON text.
    pub(crate) fn to_json(&self, instance: Option<&str>) -> String {
        let kind = self.0.kind;
        let (errors, omitted) = self.0.errors.split_at(self.0.errors.len().min(ERRORS_MAX));
        let instance = instance.map(|path| shortened(path.to_owned(), TEXT_BYTES_MAX));
        let document = ProblemDocument {
            kind: format!("urn:relais:problem:{}", kind.slug()),
            title: kind.title(),
            status: kind.status(),
            detail: &self.0.detail,
            code: self.0.code,
            instance: instance.as_deref(),
            data_dir: self.0.data_dir.as_deref(),
            errors,
            omitted_errors: Some(self.0.omitted_errors + omitted.len()).filter(|count| *count > 0),
            candidates: &self.0.candidates,
        };
        serde_json::to_string(&document).unwrap_or_else(|_| "{}".to_owned())
    }

    /// The headers that belong to the problem.
    pub(crate) fn headers(&self) -> Vec<(HeaderName, String)> {
        let mut headers = Vec::new();
        headers.extend(self.0.retry_after_s.map(|seconds| (RETRY_AFTER, seconds.to_string())));
        headers.extend(self.0.allow.clone().map(|methods| (ALLOW, methods)));
        headers.extend((self.0.kind == ProblemKind::HttpsRequired).then(|| (UPGRADE, "TLS/1.2, HTTP/1.1".to_owned())));
        let needs_token = self.0.kind == ProblemKind::Unauthorized;
        headers.extend(needs_token.then(|| (WWW_AUTHENTICATE, "Bearer realm=\"relais\"".to_owned())));
        headers
    }
}

fn shorten(error: &mut FieldError, detail_bytes_max: usize) {
    error.pointer = shortened(std::mem::take(&mut error.pointer), SHORT_TEXT_BYTES_MAX);
    error.detail = shortened(std::mem::take(&mut error.detail), detail_bytes_max);
}

/// Removes the middle of a long text. Its end usually says what to do.
fn shortened(text: String, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text;
    }
    let half = (bytes_max - '…'.len_utf8()) / 2;
    format!("{}…{}", &text[..text.floor_char_boundary(half)], &text[text.ceil_char_boundary(text.len() - half)..])
}

/// The default `Retry-After`: short if the cluster recovers by itself, longer if an operator has to act.
fn retry_after_s(kind: ProblemKind) -> Option<u64> {
    match kind {
        ProblemKind::NoDispatcher | ProblemKind::NotReady | ProblemKind::OutOfReach => Some(1),
        ProblemKind::DiskFull => Some(10),
        _ => None,
    }
}

fn pointer_text(pointer: &str) -> &str {
    if pointer.is_empty() { "the body" } else { pointer }
}

impl From<SpecError> for Problem {
    fn from(error: SpecError) -> Self {
        match error {
            SpecError::Malformed(detail) => Self::new(ProblemKind::Malformed, detail),
            SpecError::TooLarge(detail) => Self::new(ProblemKind::TooLarge, detail),
            SpecError::Fields(Cause::Invalid | Cause::Missing, errors) => Self::invalid_fields(errors),
            SpecError::Fields(Cause::TooLarge, errors) => Self::with_field_errors(ProblemKind::TooLarge, errors),
            SpecError::Fields(Cause::Forbidden, errors) => Self::with_field_errors(ProblemKind::Forbidden, errors),
        }
    }
}

impl From<ProposeFailed> for Problem {
    fn from(failed: ProposeFailed) -> Self {
        match failed {
            ProposeFailed::NoDispatcher(_) | ProposeFailed::TimedOut(_) => Self::new(
                ProblemKind::NoDispatcher,
                format!(
                    "{failed}. The request may or may not have taken effect. Send it again; with an Idempotency-Key, \
                     resubmitting never creates a duplicate job"
                ),
            ),
            ProposeFailed::DiskFull => Self::new(
                ProblemKind::DiskFull,
                "too many voters are low on disk space, so the cluster isn't accepting new work. Free up disk space (GET \
                 /v1/nodes shows the affected nodes) or delete finished jobs, then send the request again. The request may have \
                 taken effect; with an Idempotency-Key, resubmitting never creates a duplicate job",
            ),
            ProposeFailed::Refused(why) => Self::new(ProblemKind::Conflict, why),
            ProposeFailed::TooLong(bytes) => Self::new(
                ProblemKind::TooLarge,
                format!(
                    "the request is too large to store: it needs {bytes} bytes in the journal, and the limit is \
                     {RECORD_BYTES_MAX}. Nothing was changed. Store the data elsewhere and pass its location to the job"
                ),
            ),
        }
    }
}

impl Problem {
    /// An operation on the cluster that has failed. `Retry-After` says that trying again can help.
    pub(crate) fn of_operation(failed: &OperationFailed, detail: String) -> Self {
        let problem = Self::new(ProblemKind::Conflict, detail);
        if matches!(failed, OperationFailed::Unavailable(_)) { problem.retry_after(1) } else { problem }
    }

    /// A removal that has failed. It is always safe to repeat, so clients may do that by themselves.
    pub(crate) fn of_removal(failed: OperationFailed) -> Self {
        match failed {
            OperationFailed::Refused(why) => Self::new(ProblemKind::Conflict, format!("{why}. Nothing was removed")),
            OperationFailed::Unavailable(why) => Self::new(
                ProblemKind::NoDispatcher,
                format!("the removal was not completed: {why}. It is safe to send the request again"),
            ),
        }
    }
}

impl From<DispatcherUnavailable> for Problem {
    fn from(failed: DispatcherUnavailable) -> Self {
        Self::new(
            ProblemKind::NoDispatcher,
            format!("{failed}. Try again in a moment, or add ?consistency=local to read this node's local data"),
        )
    }
}

/// Stands in a refusal for a job that the caller may not see. No job has this id.
pub(crate) const FOREIGN_JOB: JobId = JobId(0);
const KEY_IS_FOREIGN: &str = "a job in another queue already has this key, so no job was submitted; use another key, or add \
    `scope: queue` if it is a unique key";

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        let conflict = |detail: String| Self::new(ProblemKind::Conflict, detail);
        match refusal {
            Refusal::UniqueHeld(FOREIGN_JOB) => conflict(KEY_IS_FOREIGN.to_owned()),
            Refusal::KeyReused(FOREIGN_JOB) => Self::new(ProblemKind::KeyReused, KEY_IS_FOREIGN),
            Refusal::JobNeeded(FOREIGN_JOB) => {
                conflict("a job in another queue prevents this change; use a token that can access all queues".to_owned())
            }
            Refusal::NoSuchJob => Self::new(ProblemKind::NotFound, "there is no such job; GET /v1/jobs lists all jobs"),
            Refusal::NoSuchNode => {
                Self::new(ProblemKind::NotFound, "there is no such node; GET /v1/nodes lists all nodes")
            }
            Refusal::TokenUnknown => {
                Self::new(ProblemKind::NotFound, "there is no such token; GET /v1/tokens lists all tokens")
            }
            Refusal::JobEnded(state) => {
                conflict(format!("the job has already finished (state: {}). Nothing was changed", state.as_str()))
            }
            Refusal::JobNotEnded(state) => conflict(format!(
                "the job's state is {}. Only failed, cancelled and expired jobs can be retried, and only finished jobs \
                 can be deleted",
                state.as_str()
            )),
            Refusal::KeyReused(job) => Self::new(
                ProblemKind::KeyReused,
                format!("the idempotency key was already used for job {job}, with a different body. Use another key"),
            ),
            Refusal::NoSuchParent(job) => Self::of_field(
                ProblemKind::NoSuchParent,
                "/depends_on",
                format!("there is no job {job}. Submit it first, or in the same batch with a `ref`"),
            ),
            Refusal::ParentEnded(job, state) => conflict(format!(
                "this job could never run, because it depends on job {job} (state: {}). Retry job {job} first",
                state.as_str()
            )),
            Refusal::JobNeeded(child) => {
                conflict(format!("job {child} depends on this job and hasn't finished. Wait for that job to finish before \
                    deleting this one"))
            }
            Refusal::UniqueHeld(job) => Self::of_field(
                ProblemKind::Conflict,
                "/unique/key",
                format!("job {job} already has this unique key. Wait for it to finish, cancel it, or use another key"),
            ),
            Refusal::Replaced(job) => conflict(format!(
                "this job was superseded by job {job}, which has the same debounce key. Retry the newest job with that key, or \
                 clone the superseded job"
            )),
            Refusal::JobBlocked => conflict(
                "the job can't start yet, because it is waiting for other jobs or an earlier run. `relais explain` lists them"
                    .to_owned(),
            ),
            Refusal::JobStarted => conflict(
                "the job is already running, so its priority no longer has any effect. Nothing was changed".to_owned(),
            ),
            Refusal::LeaseOver => {
                conflict("the lease has ended. Stop working on the job and request another lease".to_owned())
            }
            Refusal::UnknownKind(kind) => Self::invalid_field(
                "/kind",
                format!(
                    "no node has ever supported the kind `{kind}`. Use exec, http, noop or external (for workers that request \
                     leases), or start a node that supports this kind"
                ),
            ),
            Refusal::NodeDispatches => conflict("the node is the dispatcher; move the dispatcher role to another node \
                first".to_owned()),
            Refusal::KeyRemoved => conflict("the key belongs to a node that was removed".to_owned()),
            Refusal::NameTaken => conflict("another node already has this name; choose another name".to_owned()),
            Refusal::StaleTerm
            | Refusal::StaleFence
            | Refusal::StaleIncarnation
            | Refusal::NotBootstrapped
            | Refusal::ScheduledTimeHandled => Self::new(
                ProblemKind::NoDispatcher,
                "the dispatcher changed during the request. Nothing was changed; send the request again",
            ),
            Refusal::FileMissing => Self::of_field(
                ProblemKind::Conflict,
                "/files",
                "a file's content was never uploaded, or was deleted along with the last job that used it. Include `content` or \
                 `base64` for each file, or upload the files with POST /v1/files, then send the request again",
            ),
            Refusal::NoSuchSchedule => {
                Self::new(ProblemKind::NotFound, "there is no such schedule; GET /v1/schedules lists all schedules")
            }
            Refusal::TooManySchedules => {
                conflict("the cluster has reached the maximum number of schedules; delete some first".to_owned())
            }
            Refusal::Overlaps(job) => conflict(format!(
                "job {job} from this schedule hasn't finished, and `overlap` is `forbid`. Wait for that job to finish, or cancel \
                 it"
            )),
            Refusal::PartOfRun(run) => conflict(format!(
                "the job is part of workflow run {run}; retry or delete the whole run instead"
            )),
            Refusal::WorkerOnlyToken => conflict("this join token is only valid for worker-only nodes".to_owned()),
            Refusal::EphemeralToken => conflict("this join token is only valid for ephemeral nodes".to_owned()),
            Refusal::PartOfService(name) => conflict(format!(
                "the job is an instance of the service `{name}`, which manages its own jobs; see `relais services restart`"
            )),
            Refusal::RunChanged => {
                conflict("the run changed while the request was being processed; check its state, then send the request \
                    again".to_owned())
            }
            Refusal::AccessEnded => Self::new(
                ProblemKind::Unauthorized,
                "the token was revoked or expired, or the cluster just started requiring tokens. Any changes that the request \
                 already made are kept; use a valid token",
            ),
            Refusal::PremiseChanged => {
                conflict("the relevant runs or permissions changed while the request was being processed; send the request \
                    again".to_owned())
            }
            of_group => Self::of_group(of_group),
        }
    }
}

impl Problem {
    /// The problems of groups and their members.
    fn of_group(refusal: Refusal) -> Self {
        let conflict = |detail: String| Self::new(ProblemKind::Conflict, detail);
        match refusal {
            Refusal::NoSuchGroup => Self::new(
                ProblemKind::NotFound,
                "there is no such group; a job's `group` field contains the id of its group",
            ),
            Refusal::GroupEnded(state) => {
                conflict(format!("the group has already finished (state: {}). Nothing was changed", state.as_str()))
            }
            Refusal::GroupNotEnded(group) => conflict(format!(
                "this job belongs to group {group}; it can't be deleted until the group has finished and the group's \
                 idempotency key has expired"
            )),
            Refusal::MemberNotCreated(group) => conflict(format!(
                "this job isn't queued yet, because earlier jobs in group {group} are still being created. Try again later, or \
                 cancel the group"
            )),
            Refusal::NoNodeMatches => conflict(
                "no available node meets the job's requirements; GET /v1/nodes shows each node's slots, labels and queues"
                    .to_owned(),
            ),
            Refusal::GroupIdTaken => {
                conflict("the generated group id is already in use; send the request again".to_owned())
            }
            other => Self::new(ProblemKind::Internal, format!("unexpected rejection of a group: {other:?}")),
        }
    }
}
