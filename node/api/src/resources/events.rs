//! `GET /v1/events`: the events of the cluster, as server-sent events.
//!
//! The id of an event is its position in the journal: generation, index of the entry, and position in the entry. All
//! nodes apply the same journal, so a client can reconnect to any node and continue after the last id that it has seen.
//!
//! Each node keeps the latest events for up to one hour, at most [`buffer::EVENTS_MAX`]. If a client asks for older
//! events, or for events that the node skipped by loading a snapshot, it first gets an event `reset`. It should then
//! read the current state again.
//!
//! All clients share the stored events, and also the encoded text of the latest ones. A client is only a position in
//! them, so slow clients need no memory. A client that falls too far behind gets a `reset` event, and then its stream
//! ends. One that does not read at all loses its connection.

mod buffer;
mod frame;

pub(crate) use frame::EventData;

use crate::Api;
use crate::backend::Backend;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use buffer::{EventBuffer, EventId, Next};
use bytes::Bytes;
use futures::StreamExt;
use parking_lot::Mutex;
use relais_core::ledger::Event;
use relais_protocol::ids::JobId;
use relais_protocol::queues::queue::QueuePattern;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How often to send a comment that keeps the connection alive.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// The size at which a piece of the stream is sent.
const PIECE_BYTES: usize = 16 << 10;

/// The latest events, and a signal for new ones.
pub(crate) struct EventFeed {
    buffer: Arc<Mutex<EventBuffer>>,
    new_events: watch::Receiver<()>,
}

impl EventFeed {
    /// Starts to collect the events of the node, until the node stops. Must be called within a tokio runtime.
    pub(crate) fn of(backend: &Arc<dyn Backend>) -> Self {
        let buffer = Arc::new(Mutex::new(EventBuffer::default()));
        let (notifier, new_events) = watch::channel(());
        let collecting = run(Arc::downgrade(backend), backend.events(), buffer.clone(), notifier);
        backend.spawn_vital("events", Box::pin(collecting));
        Self { buffer, new_events }
    }
}

async fn run(
    backend: std::sync::Weak<dyn Backend>,
    mut events: tokio::sync::broadcast::Receiver<buffer::Applied>,
    buffer: Arc<Mutex<EventBuffer>>,
    new_events: watch::Sender<()>,
) {
    loop {
        match events.recv().await {
            Ok(applied) => {
                let Some(backend) = backend.upgrade() else { return };
                let generation = backend.response_metadata().dispatcher_term.generation;
                buffer.lock().push(generation, applied, backend.now(), Instant::now());
            }
            Err(RecvError::Lagged(_)) => buffer.lock().clear(),
            Err(RecvError::Closed) => return,
        }
        new_events.send_replace(());
    }
}

/// The filter of a client.
#[derive(Clone, Debug, Default)]
pub(crate) struct EventFilter {
    /// The requested types of events, which are the first part of their names; all if empty.
    types: Vec<String>,
    job: Option<JobId>,
    /// The queues that the client's token is limited to; empty for all.
    queues: Vec<QueuePattern>,
}

impl EventFilter {
    fn of(request: &Request) -> Result<Self, Problem> {
        let types = request.query.one("types")?.unwrap_or_default();
        let types: Vec<String> = types.split(',').filter(|kind| !kind.is_empty()).map(str::to_owned).collect();
        if let Some(unknown) =
            types.iter().find(|kind| !["job", "node", "cluster", "schedule", "service"].contains(&kind.as_str()))
        {
            let detail = format!(
                "`types` contains `{unknown}`, but must be a comma-separated list of job, node, schedule, service and cluster"
            );
            return Err(Problem::new(ProblemKind::InvalidRequest, detail));
        }
        let job = request.query.one("job")?.map(|text| {
            text.parse().map_err(|_| {
                Problem::new(ProblemKind::InvalidRequest, format!("`job` is `{text}`, which is not a job id"))
            })
        });
        Ok(Self { types, job: job.transpose()?, queues: request.caller.details.queues.clone() })
    }

    fn matches(&self, name: &str, job: Option<JobId>) -> bool {
        let kind = name.split('.').next().unwrap_or(name);
        (self.types.is_empty() || self.types.iter().any(|wanted| wanted == kind))
            && (self.job.is_none() || self.job == job)
    }
}

/// A client of the event stream.
struct Subscriber {
    api: Arc<Api>,
    new_events: watch::Receiver<()>,
    filter: EventFilter,
    /// The last event that was sent; `None` to start with the oldest one.
    at: Option<EventId>,
    /// The reason for a `reset` event to be sent next.
    reset: Option<&'static str>,
    follows: bool,
    /// `true` if the stream ends after the `reset` event, because the client was too slow.
    is_last: bool,
    sent_at: Instant,
}

/// `GET /v1/events`: sends new events, or all events after `Last-Event-ID`. With `follow=false` it sends all stored
/// events and ends.
pub(crate) fn stream(api: &Arc<Api>, request: &Request) -> HandlerResult {
    let filter = EventFilter::of(request)?;
    let follows = request.query.one("follow")?.is_none() || request.query.boolean("follow")?;
    let new_events = api.events.new_events.clone();
    let (newest, oldest) = api.events.buffer.lock().ends();
    let (at, reset) = match request.last_event_id.as_deref() {
        None | Some("") => (if follows { newest } else { oldest }, None),
        Some(text) => {
            let id = EventId::parse(text).ok_or_else(|| {
                Problem::new(
                    ProblemKind::InvalidRequest,
                    "the Last-Event-ID does not belong to this stream; omit it to start with new events",
                )
            })?;
            let is_kept = api.events.buffer.lock().has_all_after(id);
            if is_kept {
                (Some(id), None)
            } else {
                (newest, Some("this node has already discarded some events that came after the requested id"))
            }
        }
    };
    let subscriber = Subscriber {
        api: api.clone(),
        new_events,
        filter,
        at,
        reset,
        follows,
        is_last: false,
        sent_at: Instant::now(),
    };
    let hello = futures::stream::once(async { Ok(Bytes::from_static(b"retry: 1000\n\n")) });
    let events = futures::stream::unfold(subscriber, |mut subscriber| async move {
        let piece = subscriber.next().await?;
        Some((Ok(piece), subscriber))
    });
    Ok(Response::events(hello.chain(events)))
}

impl Subscriber {
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            self.new_events.mark_unchanged();
            let piece = match self.reset.take() {
                Some(reason) => Some(frame::reset(self.at, reason)),
                None if self.is_last => None,
                None => self.piece(),
            };
            if piece.is_some() {
                self.sent_at = Instant::now();
                return piece;
            }
            if self.reset.is_some() {
                continue;
            }
            if !self.follows || self.is_last {
                return None;
            }
            match timeout_at(self.sent_at + KEEP_ALIVE, self.new_events.changed()).await {
                Ok(Ok(())) => {}
                // The node is stopping.
                Ok(Err(_)) => return None,
                Err(_) => {
                    self.sent_at = Instant::now();
                    return Some(Bytes::from_static(b": alive\n\n"));
                }
            }
        }
    }

    /// Returns whether the client's token allows it to see the event.
    fn may_see(&self, event: &Event) -> bool {
        let queues = &self.filter.queues;
        queues.is_empty() || frame::is_of_queues(event, &self.api.backend.ledger(), queues)
    }

    /// The next events that match the filter, up to the size of a piece.
    fn piece(&mut self) -> Option<Bytes> {
        let mut text = String::new();
        while text.len() < PIECE_BYTES {
            let next = self.api.events.buffer.lock().after(self.at);
            match next {
                Next::Nothing => break,
                Next::Lost(newest) => {
                    // Events before the gap are sent first.
                    self.at = newest;
                    self.reset = Some("the client fell too far behind, and the events that it missed were deleted");
                    self.is_last = true;
                    break;
                }
                Next::Entry { entry, from } => {
                    let encoded = entry.encoded(|entry| frame::all_of(entry, &self.api.backend.ledger()));
                    for event in encoded.iter().filter(|event| event.position >= from) {
                        // One journal entry may have thousands of events.
                        if text.len() >= PIECE_BYTES {
                            break;
                        }
                        if self.filter.matches(&event.name, event.job) && self.may_see(&entry.events()[event.position])
                        {
                            text.push_str(&event.text);
                            self.at = Some(entry.id(event.position));
                        }
                    }
                    if text.len() < PIECE_BYTES {
                        self.at = Some(entry.last());
                    }
                }
            }
        }
        (!text.is_empty()).then(|| text.into())
    }
}
