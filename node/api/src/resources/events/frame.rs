//! Encoding of the events of the cluster as server-sent events.

use crate::http::response::server_event;
use crate::read::NodeNames;
use crate::resources::events::buffer::{EncodedEvent, Entry, EventId};
use crate::schema::{Id, Time};
use bytes::Bytes;
use relais_core::ledger::{Event, Ledger};
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::nodes::node::NodeState;
use relais_protocol::queues::queue::QueuePattern;
use serde::Serialize;
use utoipa::ToSchema;

/// The data of an event. Fields that don't apply are omitted.
#[derive(Default, Serialize, ToSchema)]
#[schema(as = Event)]
pub(crate) struct EventData<'a> {
    #[schema(nullable = false)]
    at: Option<Time>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    job: Option<Id>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<Id>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<&'static str>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    fence: Option<u64>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    draining: Option<bool>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    dispatcher: Option<String>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    generation: Option<u64>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    epoch: Option<u64>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule: Option<&'a str>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<&'a str>,
    /// The address of the service instance, if the service has a port.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
}

/// Encodes the events of a journal entry. Internal events are left out.
pub(crate) fn all_of(entry: &Entry, ledger: &Ledger) -> Vec<EncodedEvent> {
    let names = NodeNames::of(ledger);
    let events = entry.events().iter().enumerate();
    let encode_event = events.filter_map(|(position, event)| {
        let (name, data) = encode_event(event, ledger, &names)?;
        let data = EventData { at: Some(Time(entry.at)), ..data };
        let text = server_event(&name, Some(entry.id(position).to_string()), &data);
        Some(EncodedEvent { position, name, job: job_of(event), text })
    });
    encode_event.collect()
}

/// Returns whether an event is about a job, group or schedule of these queues, or about none. It is unknown where deleted
/// ones were, so their events are not shown.
pub(crate) fn is_of_queues(event: &Event, ledger: &Ledger, queues: &[QueuePattern]) -> bool {
    let is_open = match event {
        Event::State { job, .. }
        | Event::Started { job, .. }
        | Event::CancelRequested { job, .. }
        | Event::AttemptLost { job, .. }
        | Event::Run { run: job, .. }
        | Event::ServiceMoved { job, .. }
        | Event::Forgotten(job) => ledger.job(*job).map(|job| job.spec.is_open_to(queues)),
        Event::Schedule(name) => ledger.schedule(name).map(|(row, _)| row.schedule.job.is_open_to(queues)),
        Event::Group(group) => ledger.group_spec(*group).map(|spec| spec.spec.is_open_to(queues)),
        Event::Node(_)
        | Event::NodeRemoved(_)
        | Event::Promoted { .. }
        | Event::TakenOver(_)
        | Event::Merged { .. }
        | Event::Loaded
        | Event::ClockCorrected(_) => return true,
    };
    is_open == Some(true)
}

/// Encodes the event that tells a client that it has missed events.
pub(crate) fn reset(at: Option<EventId>, reason: &str) -> Bytes {
    let data = EventData { reason: Some(reason), ..EventData::default() };
    server_event("reset", at.map(|id| id.to_string()), &data).into()
}

fn job_of(event: &Event) -> Option<JobId> {
    match event {
        Event::State { job, .. }
        | Event::Started { job, .. }
        | Event::CancelRequested { job, .. }
        | Event::AttemptLost { job, .. }
        | Event::Forgotten(job) => Some(*job),
        _ => None,
    }
}

fn encode_event<'a>(event: &'a Event, ledger: &Ledger, names: &NodeNames) -> Option<(String, EventData<'a>)> {
    let of_attempt = |name: &str, job: &JobId, node: &NodeId, fence: u64| {
        let data = EventData {
            job: Some(Id(*job)),
            node: names.of_attempt(*node),
            fence: Some(fence),
            ..EventData::default()
        };
        Some((name.to_owned(), data))
    };
    match event {
        Event::State { job, state } => {
            let data = EventData { job: Some(Id(*job)), state: Some(state.as_str()), ..EventData::default() };
            Some((format!("job.{}", state.as_str()), data))
        }
        Event::Started { job, node, fence, .. } => of_attempt("job.attempt_started", job, node, fence.0),
        Event::CancelRequested { job, node, fence } => of_attempt("job.cancel_requested", job, node, fence.0),
        Event::AttemptLost { job, node, fence } => of_attempt("job.attempt_lost", job, node, fence.0),
        Event::Forgotten(job) => {
            Some(("job.forgotten".to_owned(), EventData { job: Some(Id(*job)), ..EventData::default() }))
        }
        Event::Node(node) => {
            let row = ledger.node(*node);
            let state = row.as_ref().map(|row| state_name(row.node_state));
            let draining = row.as_ref().map(|row| row.draining);
            let data = EventData { node: Some(names.name(*node)), state, draining, ..EventData::default() };
            Some(("node.changed".to_owned(), data))
        }
        Event::NodeRemoved(node) => {
            Some(("node.removed".to_owned(), EventData { node: Some(names.name(*node)), ..EventData::default() }))
        }
        Event::Promoted { dispatcher_term, node, .. } => {
            let data = EventData {
                dispatcher: Some(names.name(*node)),
                generation: Some(dispatcher_term.generation.0),
                epoch: Some(dispatcher_term.epoch.0),
                ..EventData::default()
            };
            Some(("cluster.dispatcher".to_owned(), data))
        }
        Event::TakenOver(takeover) => {
            let data = EventData {
                node: Some(names.name(takeover.node)),
                generation: Some(takeover.generation.0),
                ..EventData::default()
            };
            Some(("cluster.taken_over".to_owned(), data))
        }
        Event::Merged { last: true, .. } => Some(("cluster.healed".to_owned(), EventData::default())),
        Event::ServiceMoved { service, job, node } => {
            let address = ledger.job(*job).and_then(|job| crate::resources::services::view::address(ledger, &job));
            let (service, job, node) = (Some(service.as_str()), Some(Id(*job)), Some(names.name(*node)));
            Some(("service.moved".to_owned(), EventData { service, job, node, address, ..EventData::default() }))
        }
        Event::Schedule(name) if ledger.service(name.as_str()).is_some() => {
            Some(("service.changed".to_owned(), EventData { service: Some(name.as_str()), ..EventData::default() }))
        }
        Event::Schedule(name) => {
            Some(("schedule.changed".to_owned(), EventData { schedule: Some(name.as_str()), ..EventData::default() }))
        }
        Event::Group(group) => {
            let state = ledger.group(*group).map(|view| view.state.as_str());
            Some((
                "group.changed".to_owned(),
                EventData { group: Some(Id(group.as_job())), state, ..EventData::default() },
            ))
        }
        Event::Merged { .. } | Event::Loaded | Event::ClockCorrected(_) | Event::Run { .. } => None,
    }
}

/// The current state of the node; its row has no history.
fn state_name(state_name: NodeState) -> &'static str {
    match state_name {
        NodeState::Joining => "joining",
        NodeState::Online => "online",
        NodeState::Suspect => "suspect",
        NodeState::Offline => "offline",
        NodeState::Leaving => "leaving",
        NodeState::Left => "left",
    }
}
