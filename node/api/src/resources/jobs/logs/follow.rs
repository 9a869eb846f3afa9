//! Streams the output of a job as server-sent events: what there is, or through all attempts until the job ends.
//!
//! An event is produced only when the client has read the previous one, so a slow client needs little memory.

use crate::Api;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response, server_event};
use crate::read::current_job;
use crate::resources::jobs::logs::frame::{self, JobPosition, whole_characters};
use crate::resources::jobs::logs::{AttemptOutput, OutputRequest, ReadOutput, source};
use crate::waiters::Waiter;
use bytes::Bytes;
use relais_host::failure::OutputFailed;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_worker::output::{Position, Start, View};
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use utoipa::ToSchema;

/// The maximum number of output bytes that are read and sent at a time.
const READ_BYTES_MAX: usize = 64 << 10;
/// How often to ask for more output of a running attempt.
const POLL: Duration = Duration::from_millis(100);
/// How often to send a comment that keeps the connection alive.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// The offset of a stream whose output is missing.
const MISSING: u64 = u64::MAX;

struct Follow {
    api: Arc<Api>,
    job: JobId,
    waiter: Waiter,
    output_request: OutputRequest,
    at: JobPosition,
    /// The requested start, until output was read from there. It counts only for the first attempt shown.
    start: Option<Start>,
    /// Whether to wait for more output.
    follows: bool,
    /// The length of the output at the first read. A client that does not follow gets no more.
    length: Option<u64>,
    sent_at: Instant,
    ended: bool,
}

/// The result of a look for new output.
enum Step {
    Send(Bytes),
    Continue,
    /// There is no more output yet. The job is in this state.
    Wait(&'static str),
    End(&'static str),
}

#[derive(Serialize, ToSchema)]
#[schema(as = LogEnd)]
pub(crate) struct StreamEnd {
    state: &'static str,
}

/// Starts the stream. If it does not follow the job, it ends with the present output.
pub(super) fn stream(
    api: &Arc<Api>,
    request: &Request,
    job: &Job,
    output_request: OutputRequest,
    follows: bool,
) -> HandlerResult {
    let resumed = match request.last_event_id.as_deref() {
        None | Some("") => None,
        Some(text) => Some(JobPosition::parse(text).ok_or_else(|| {
            Problem::new(
                ProblemKind::InvalidRequest,
                "the Last-Event-ID does not belong to this stream; omit it to start from the beginning",
            )
        })?),
    };
    let follow = Follow {
        api: api.clone(),
        job: job.id,
        waiter: api.waiters.of(job.id),
        start: resumed.is_none().then_some(output_request.start),
        follows,
        length: None,
        at: resumed.unwrap_or_default(),
        output_request,
        sent_at: Instant::now(),
        ended: false,
    };
    let events = futures::stream::unfold(follow, |mut follow| async move {
        let event_text = follow.next().await?;
        Some((Ok(event_text), follow))
    });
    Ok(Response::events(events))
}

impl Follow {
    async fn next(&mut self) -> Option<Bytes> {
        while !self.ended {
            match self.next_step().await {
                Step::Send(event_text) => {
                    self.sent_at = Instant::now();
                    return Some(event_text);
                }
                Step::Wait(state) if !self.follows => return Some(self.end(state)),
                Step::End(state) => return Some(self.end(state)),
                Step::Continue => {}
                Step::Wait(_) if self.sent_at.elapsed() > KEEP_ALIVE => {
                    self.sent_at = Instant::now();
                    return Some(Bytes::from_static(b": alive\n\n"));
                }
                // In both cases there may be new output.
                Step::Wait(_) => drop(timeout(POLL, self.waiter.changed()).await),
            }
        }
        None
    }

    fn end(&mut self, state: &'static str) -> Bytes {
        self.ended = true;
        server_event("end", None, &StreamEnd { state }).into()
    }

    async fn next_step(&mut self) -> Step {
        // Read the job before its output: the output is complete before the end of the attempt is committed.
        let Some((job, _)) = current_job(&self.api, self.job) else { return Step::End("deleted") };
        let state = job.state.name();
        let wait = Step::Wait(state.as_str());
        let Some(source) = self.current(&job) else {
            return if state.is_terminal() { Step::End(state.as_str()) } else { wait };
        };
        let has_ended =
            job.attempts.iter().find(|attempt| attempt.number == source.attempt).is_none_or(|a| a.end.is_some());
        let events = match self.read(&source, has_ended).await {
            Ok(events) => events,
            Err(error) if has_ended || !self.follows => self.skip(&error.to_string(), true),
            // The node may come back, or the attempt may be given up.
            Err(_) => return wait,
        };
        if !events.is_empty() {
            return Step::Send(events.into());
        }
        if !has_ended {
            return wait;
        }
        let newer = job.attempts.iter().map(|attempt| attempt.number).find(|number| *number > source.attempt);
        match newer.filter(|_| self.follows && self.output_request.attempt.is_none()) {
            Some(number) => {
                self.at = JobPosition { attempt: number, next: Position::default() };
                Step::Continue
            }
            None if state.is_terminal() || self.output_request.attempt.is_some() => Step::End(state.as_str()),
            None => wait,
        }
    }

    /// The attempt to show. The first one is the last that has started.
    fn current(&mut self, job: &Job) -> Option<AttemptOutput> {
        let number = if self.at.attempt > 0 { Some(self.at.attempt) } else { self.output_request.attempt };
        let source = match source(job, number) {
            Ok(source) => source?,
            // The row of the attempt was dropped because it was too old; continue with the latest attempt.
            Err(_) => source(job, None).ok()??,
        };
        if source.attempt != self.at.attempt {
            self.at = JobPosition { attempt: source.attempt, next: Position::default() };
        }
        Some(source)
    }

    /// Returns the events for the next output; an empty text if there is none.
    async fn read(&mut self, source: &AttemptOutput, has_ended: bool) -> Result<String, OutputFailed> {
        let view = self.output_request.view;
        // The client has been told that the output is missing.
        let is_missing = view.streams().iter().all(|stream| self.at.next.of(View::Only(*stream)) == MISSING);
        let is_sent = !self.follows && self.length.is_some_and(|length| self.at.next.of(view) >= length);
        if is_missing || is_sent {
            return Ok(String::new());
        }
        let start = self.start.unwrap_or(Start::After(self.at.next));
        let request = OutputRequest { start, ..self.output_request };
        let ReadOutput { chunk, cut, .. } = source.read(&*self.api.backend, request, READ_BYTES_MAX).await?;
        let cut = match cut {
            // The node may come back, and has all output.
            Some((_, failed)) if !has_ended && self.follows => return Err(failed),
            cut => cut.map(|(until, failed)| {
                format!("output written after {} is unavailable; {failed}", until.local_text("UTC"))
            }),
        };
        let length = chunk.lengths.of(view);
        if !has_ended && matches!(start, Start::Offset(offset) if offset > length) {
            return Ok(String::new());
        }
        self.start = None;
        self.length.get_or_insert(length);
        self.at.next = chunk.start();
        let is_complete = (has_ended || !self.follows) && chunk.next.of(view) >= length;
        let mut events = String::new();
        for (index, piece) in chunk.pieces.iter().enumerate() {
            *self.at.next.of_stream(piece.stream) = piece.offset;
            if piece.dropped > 0 {
                events += &frame::gap(piece.stream, piece.offset - piece.dropped, piece.dropped, self.at);
            }
            let is_last = index + 1 == chunk.pieces.len();
            let sent = if is_last && !is_complete { whole_characters(&piece.data) } else { piece.data.len() };
            let parts =
                if request.with_times { frame::timed_texts(piece, sent) } else { vec![(None, &piece.data[..sent])] };
            for (time, part) in parts.into_iter().filter(|(_, part)| !part.is_empty()) {
                let offset = *self.at.next.of_stream(piece.stream);
                *self.at.next.of_stream(piece.stream) += part.len() as u64;
                events += &frame::output(piece.stream, offset, part, time, self.at);
            }
        }
        if let Some(reason) = cut.filter(|_| is_complete) {
            events += &self.skip(&reason, has_ended);
        }
        Ok(events)
    }

    /// Returns the events that tell the client why output of an attempt is missing. If it is missing for good, the
    /// client gets no more of this attempt.
    fn skip(&mut self, reason: &str, for_good: bool) -> String {
        let mut events = String::new();
        for stream in self.output_request.view.streams() {
            if for_good {
                *self.at.next.of_stream(*stream) = MISSING;
            }
            events += &frame::missing(*stream, reason.to_owned(), self.at);
        }
        events
    }
}
