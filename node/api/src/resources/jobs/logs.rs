//! `GET /v1/jobs/{id}/logs`: the captured output of a job, from the node that ran it, or from a copy on another node.
//! The header `Relais-Output-Copy` names that one.
//!
//! `merged` has both streams in the order in which the node received them. Its offsets count the bytes of both.

mod follow;
mod frame;
pub(crate) mod search;

pub(crate) use follow::StreamEnd;
pub(crate) use frame::{GapEvent, MissingOutput, OutputEvent};

use crate::backend::{Backend, OutputCopy, OutputQuery};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{Body, HandlerResult, Response};
use crate::{Api, read};
use actix_web::http::StatusCode;
use actix_web::http::header::HeaderName;
use bytes::Bytes;
use futures::{StreamExt, stream};
use relais_host::failure::OutputFailed;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::job::{Attempt, AttemptOutcome, Job};
use relais_protocol::jobs::role::JobRole;
use relais_protocol::time::UnixMs;
use relais_worker::output::{Chunk, InlineOutput, LineStamper, Start, Stream, View};
use std::io;
use std::sync::Arc;

/// The number of bytes to request at a time.
const PIECE_BYTES: usize = 256 << 10;

/// The requested part of the output.
#[derive(Debug, Clone, Copy)]
struct OutputRequest {
    view: View,
    attempt: Option<u16>,
    start: Start,
    with_times: bool,
}

/// The output of one attempt.
#[derive(Debug, Clone)]
struct AttemptOutput {
    node: NodeId,
    job: JobId,
    attempt: u16,
    has_ended: bool,
    /// The end of its output, if its row has it.
    tail_bytes: Option<usize>,
    /// All of its output, if that is short enough to be in its row.
    inline: Option<InlineOutput>,
    /// The external worker that ran it, unless that has sent output.
    external_worker: Option<String>,
    /// The worker of a task sends all output, so there was none if it has sent none.
    is_task: bool,
}

/// The result of a read.
struct ReadOutput {
    chunk: Chunk,
    /// The node with the copy that was read.
    copy: Option<String>,
    /// If the copy was made while the attempt ran: when that was, and why the node of the attempt has no more.
    cut: Option<(UnixMs, OutputFailed)>,
}

impl ReadOutput {
    /// Returns the output unless the rest of it is missing.
    fn whole(self) -> Result<Chunk, OutputFailed> {
        self.cut.map_or(Ok(self.chunk), |(_, failed)| Err(failed))
    }
}

impl AttemptOutput {
    fn of(job: &Job, attempt: &Attempt) -> Self {
        let reported_end = attempt.end.as_ref().filter(|end| {
            // A worker can report the loss itself, and then reports the output, too.
            end.outcome != AttemptOutcome::Lost || !end.output_tail.is_empty()
        });
        let output_at = attempt.fields.output_at().copied();
        // An external attempt that has timed out has no end of its output, whatever it has sent.
        let reported_end = reported_end.filter(|end| output_at.is_none() || !end.output_tail.is_empty());
        Self {
            node: output_at.unwrap_or(attempt.node),
            job: job.id,
            is_task: job.spec.options().requires.fields.task().is_some(),
            attempt: attempt.number,
            has_ended: attempt.end.is_some(),
            // Nobody knows what a lost attempt has written.
            tail_bytes: reported_end.map(|end| end.output_tail.len()),
            inline: InlineOutput::of(attempt),
            // A run or an approval has no worker, and no output.
            external_worker: (attempt.node == NodeId::EXTERNAL_WORKER && output_at.is_none())
                .then(|| attempt.external_worker.iter().map(|external| external.worker.as_str()).collect()),
        }
    }

    async fn read(
        &self,
        backend: &dyn Backend,
        request: OutputRequest,
        bytes_max: usize,
    ) -> Result<ReadOutput, OutputFailed> {
        let OutputRequest { view, start, with_times, .. } = request;
        let own = |chunk| Ok(ReadOutput { chunk, copy: None, cut: None });
        match &self.external_worker {
            Some(_) if self.is_task => return own(Chunk::default()),
            Some(worker) => return Err(OutputFailed::NotCaptured(worker.clone())),
            None => {}
        }
        if let Some(inline) = &self.inline {
            return inline
                .read(view, start, bytes_max)
                .map_or_else(|error| Err(OutputFailed::Gone(error.to_string())), own);
        }
        let wrote = self.tail_bytes.is_some_and(|bytes| bytes > 0);
        let query = OutputQuery { job: self.job, attempt: self.attempt, view, start, bytes_max, with_times };
        let failed = match backend.output(self.node, query).await {
            Ok(chunk) if wrote && chunk.lengths.of(View::Merged) == 0 => {
                let why = "the node deleted the output to free disk space (--max-output, --min-free)";
                OutputFailed::Gone(why.to_owned())
            }
            Ok(chunk) => return own(chunk),
            Err(_) if self.tail_bytes == Some(0) => return own(Chunk::default()),
            Err(failed) => failed,
        };
        match backend.output_copy(self.node, query).await {
            Some(OutputCopy { chunk, node, until: None }) => Ok(ReadOutput { chunk, copy: Some(node), cut: None }),
            // If the attempt has ended, its row has newer output.
            Some(OutputCopy { chunk, node, until: Some(until) }) if !wrote => {
                Ok(ReadOutput { chunk, copy: Some(node), cut: Some((until, failed)) })
            }
            _ => Err(failed),
        }
    }
}

impl OutputRequest {
    fn of(request: &Request) -> Result<Self, Problem> {
        let query = &request.query;
        let view = match query.one("stream")? {
            None | Some("merged") => View::Merged,
            Some("stdout") => View::Only(Stream::Stdout),
            Some("stderr") => View::Only(Stream::Stderr),
            Some(other) => {
                let detail = format!("`stream` is `{other}`, but must be stdout, stderr or merged");
                return Err(Problem::new(ProblemKind::InvalidRequest, detail));
            }
        };
        let start = match (query.integer("offset", 0, u64::MAX)?, query.integer("tail", 0, u64::MAX)?) {
            (Some(_), Some(_)) => {
                return Err(Problem::new(ProblemKind::InvalidRequest, "use only one of `offset` and `tail`"));
            }
            (None, Some(bytes)) => Start::End(bytes),
            (offset, None) => Start::Offset(offset.unwrap_or(0)),
        };
        let attempt = query.integer("attempt", 1, u64::from(u16::MAX))?.and_then(|number| u16::try_from(number).ok());
        Ok(Self { view, attempt, start, with_times: query.boolean("timestamps")? })
    }
}

/// Returns whether the client wants events, not text.
fn wants_events(request: &Request, follows: bool) -> Result<bool, Problem> {
    let detail = match request.query.one("format")? {
        None => return Ok(follows),
        Some("events") => return Ok(true),
        Some("text") if !follows => return Ok(false),
        Some("text") => "`follow` streams events, so it can't be combined with `format=text`".to_owned(),
        Some(other) => format!("`format` is `{other}`, but must be text or events"),
    };
    Err(Problem::new(ProblemKind::InvalidRequest, detail))
}

impl From<OutputFailed> for Problem {
    fn from(failed: OutputFailed) -> Self {
        let kind = match failed {
            OutputFailed::OutOfReach(_) => ProblemKind::OutOfReach,
            OutputFailed::Gone(_) | OutputFailed::NotCaptured(_) => ProblemKind::NotFound,
        };
        Self::new(
            kind,
            format!(
                "{failed}. If the attempt reported its outcome, the last 4 KiB of output are in `attempts[].output_tail`"
            ),
        )
    }
}

/// `GET /v1/jobs/{id}/logs`.
pub(crate) async fn logs(api: &Arc<Api>, request: &Request, text: &str) -> HandlerResult {
    let output_request = OutputRequest::of(request)?;
    let follows = request.query.boolean("follow")?;
    let wants_events = wants_events(request, follows)?;
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let (job, _) = read::find_job(api, text, freshness)?;
    if matches!(job.role(), JobRole::Run(_)) {
        let detail = format!(
            "output belongs to a run's steps, not to the run itself; GET /v1/runs/{} lists the job for each step",
            job.id
        );
        return Err(Problem::new(ProblemKind::Conflict, detail));
    }
    let source = source(&job, output_request.attempt)?.filter(|source| source.external_worker.is_none());

    if follows {
        let copy = match source.filter(|source| source.has_ended) {
            Some(source) => source.read(&*api.backend, output_request, 0).await.ok().and_then(|read| read.copy),
            None => None,
        };
        return Ok(with_copy(follow::stream(api, request, &job, output_request, true)?, copy.as_deref()));
    }
    let response = match source {
        None if wants_events => follow::stream(api, request, &job, output_request, false),
        None => Ok(Response::text(StatusCode::OK, Bytes::new())),
        Some(source) if wants_events => {
            // Output that can't be read is a problem, as for text.
            let copy = source.read(&*api.backend, output_request, 0).await?.copy;
            Ok(with_copy(follow::stream(api, request, &job, output_request, false)?, copy.as_deref()))
        }
        Some(source) => read_all(api, source, output_request).await,
    };
    response.map(|response| response.with_staleness(freshness.stale_ms))
}

/// Names the node with the copy that is sent, if it is one.
fn with_copy(response: Response, node: Option<&str>) -> Response {
    match node {
        Some(node) => response.with_header(HeaderName::from_static("relais-output-copy"), node),
        None => response,
    }
}

/// The output of the given attempt, or of the last one. `None` if no attempt has started.
fn source(job: &Job, attempt: Option<u16>) -> Result<Option<AttemptOutput>, Problem> {
    let Some(number) = attempt else {
        return Ok(job.attempts.last().map(|last| AttemptOutput::of(job, last)));
    };
    match job.attempts.iter().find(|attempt| attempt.number == number) {
        Some(attempt) => Ok(Some(AttemptOutput::of(job, attempt))),
        None => {
            let last = job.attempts.last().map_or(0, |last| last.number);
            let detail = format!("job {} has no record of attempt {number}; its last attempt is {last}", job.id);
            Err(Problem::new(ProblemKind::NotFound, detail))
        }
    }
}

async fn read_all(api: &Arc<Api>, source: AttemptOutput, output_request: OutputRequest) -> HandlerResult {
    let view = output_request.view;
    let first = source.read(&*api.backend, output_request, PIECE_BYTES).await?;
    let copy = first.copy.clone();
    let first = first.whole()?;
    let headers = [
        ("relais-attempt", Some(source.attempt.to_string())),
        ("relais-output-total", Some(first.lengths.of(view).to_string())),
        ("relais-output-truncated", Some(first.truncated.to_string())),
        ("relais-output-dropped", first.dropped.map(|bytes| bytes.to_string())),
    ];
    let body = Body::Stream(text(api.backend.clone(), source, output_request, first).boxed());
    let response = with_copy(Response::new(StatusCode::OK, "text/plain; charset=utf-8", body), copy.as_deref());
    Ok(headers.into_iter().fold(response, |response, (name, value)| match value {
        Some(value) => response.with_header(HeaderName::from_static(name), &value),
        None => response,
    }))
}

/// Streams the first chunk and then the rest, up to the length that the output had at the first chunk.
fn text(
    backend: Arc<dyn Backend>,
    source: AttemptOutput,
    request: OutputRequest,
    first: Chunk,
) -> impl futures::Stream<Item = io::Result<Bytes>> + Send + 'static {
    let view = request.view;
    let end = first.lengths.of(view);
    let mut stamper = request.with_times.then(LineStamper::default);
    let first_bytes = text_of(&first, &mut stamper);

    let rest = stream::try_unfold((first.next, stamper), move |(mut next, mut stamper)| {
        let (backend, source) = (backend.clone(), source.clone());
        async move {
            while next.of(view) < end {
                // An error breaks the connection, so that the client does not take a part for the whole.
                let read =
                    source.read(&*backend, OutputRequest { start: Start::After(next), ..request }, PIECE_BYTES).await;
                let chunk = read.and_then(ReadOutput::whole).map_err(|error| io::Error::other(error.to_string()))?;
                if chunk.pieces.is_empty() {
                    break;
                }
                next = chunk.next;
                let bytes = text_of(&chunk, &mut stamper);
                // An empty piece would end the response.
                if !bytes.is_empty() {
                    return Ok(Some((bytes.into(), (next, stamper))));
                }
            }
            Ok(None)
        }
    });
    stream::iter((!first_bytes.is_empty()).then(|| Ok(first_bytes.into()))).chain(rest)
}

fn text_of(chunk: &Chunk, stamper: &mut Option<LineStamper>) -> Vec<u8> {
    let Some(stamper) = stamper else { return chunk.bytes() };
    let parts = chunk.pieces.iter().flat_map(|piece| piece.timed_parts(piece.data.len()));
    parts.flat_map(|(time, part)| stamper.stamp(time.map(UnixMs::rfc3339).as_deref(), part)).collect()
}
