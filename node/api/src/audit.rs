//! The audit trail: adds every request that changes something, and lists the entries.
//!
//! ```text
//!   request ─► handler ─► `commit`: the changes and their entry, in one journal entry
//!                 └ success without a commit, as when the dispatcher role moves ─► the entry alone
//! ```
//!
//! So a new route comes into the trail by itself. A handler that succeeds without a change calls [`nothing_changed`].

mod list;
mod scope;

pub(crate) use list::{AuditPage, list};

use crate::Api;
use crate::http::query::Query;
use crate::http::request::Caller;
use crate::http::response::HandlerResult;
use crate::http::route::Route;
use parking_lot::Mutex;
use relais_host::failure::ProposeFailed;
use relais_protocol::access::audit::{AuditEntry, AuditRecord, AuditResult};
use relais_protocol::access::document::DocumentKind;
use relais_protocol::access::guard::Guard;
use relais_protocol::codec;
use relais_protocol::ids::{AuditId, Index};
use relais_protocol::record::{BATCH_BYTES_MAX, BATCH_RECORDS_MAX, Committed, Outcome, Outcomes, Record};
use relais_protocol::workflows::workflow::{RunChange, RunRecord};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The maximum length of a target, in characters.
const TARGET_CHARS_MAX: usize = 1_000;
/// The space for an entry in a batch, in bytes.
const ENTRY_BYTES_MAX: usize = 8 << 10;
/// Requests of the same token and action that are refused within this time have one entry. Otherwise a client that does
/// not give up would push out all other entries.
const REFUSALS_TIME: Duration = Duration::from_secs(60);

tokio::task_local! {
    /// The request whose handler runs.
    static CURRENT: Arc<AuditedRequest>;
}

struct AuditedRequest {
    entry: AuditEntry,
    /// Whether the target is a filter, and not the name of an object.
    is_filter: bool,
    /// Whether the request needs no further entry.
    is_settled: AtomicBool,
}

/// The refused requests since the first one of each token and action.
#[derive(Default)]
pub(crate) struct Refusals(Mutex<HashMap<(Option<u64>, String), u64>>);

/// An operation of the API, and the name in its path.
pub(crate) struct Action {
    pub(crate) operation: String,
    pub(crate) object: Option<String>,
}

impl Action {
    /// Returns the action of a request with this route and object.
    pub(crate) fn of(route: &Route, object: &str) -> Self {
        Self { operation: route.id.to_owned(), object: (!object.is_empty()).then(|| object.to_owned()) }
    }
}

/// The entry for a request.
fn entry(api: &Api, caller: &Caller, action: Action, query: &Query) -> AuditEntry {
    let target = action.object.unwrap_or_else(|| query.to_string());
    AuditEntry {
        id: caller.details.entry.unwrap_or_else(|| new_id(api)),
        token: caller.name.clone(),
        token_id: caller.details.token,
        address: caller.details.address.map(|address| address.to_string()).unwrap_or_default(),
        action: action.operation,
        target: target.chars().take(TARGET_CHARS_MAX).collect(),
        result: AuditResult::Done,
        fields: scope::stored(caller.details.queues.clone()),
    }
}

/// Creates the id of an entry.
pub(crate) fn new_id(api: &Api) -> AuditId {
    AuditId(api.backend.new_job_id().0)
}

/// Runs the handler of a request that may change something, and adds the request to the trail if it does.
pub(crate) async fn record(
    api: &Api,
    caller: &Caller,
    action: Action,
    query: &Query,
    handler: impl Future<Output = HandlerResult>,
) -> HandlerResult {
    let is_filter = action.object.is_none();
    let entry = entry(api, caller, action, query);
    let request = Arc::new(AuditedRequest { entry, is_filter, is_settled: AtomicBool::new(false) });
    let result = CURRENT.scope(request.clone(), handler).await;
    if result.is_ok() && !request.is_settled.load(Ordering::Relaxed) {
        add(api, request.entry.clone(), 1).await;
    }
    result
}

/// Adds the current request before it is carried out, because this node can't commit anything afterwards.
pub(crate) async fn add_ahead(api: &Api) {
    let Ok(request) = CURRENT.try_with(Arc::clone) else { return };
    request.is_settled.store(true, Ordering::Relaxed);
    add(api, request.entry.clone(), 1).await;
}

/// Says that the current request changes nothing, although it succeeds.
pub(crate) fn nothing_changed() {
    let _ = CURRENT.try_with(|request| request.is_settled.store(true, Ordering::Relaxed));
}

/// Returns the number of changes that the current request has made in all its tries, as far as this node has applied
/// them. `None` if the trail does not have the request.
///
/// When the dispatcher changes before it answers, a node sends a request again. The outcomes are then those of the last
/// try, and only the trail knows what the first one did.
pub(crate) fn changes_made(api: &Api) -> Option<u64> {
    let id = CURRENT.try_with(|request| request.entry.id).ok()?;
    api.backend.ledger().audit_row(id).filter(|row| row.entry.result == AuditResult::Done).map(|row| row.count)
}

/// Commits records. If they belong to a request that comes into the trail, its entry is in the same journal entry.
pub(crate) async fn propose(api: &Api, mut guard: Guard, records: Vec<Record>) -> Result<Committed, ProposeFailed> {
    // The files of a schedule are stored before it, and change nothing yet.
    let are_files = records.iter().all(|record| matches!(record, Record::FilePiece(_)));
    let Some(request) = CURRENT.try_with(Arc::clone).ok().filter(|_| !are_files) else {
        return api.backend.propose(guard, records).await;
    };
    request.is_settled.store(true, Ordering::Relaxed);
    guard.request = Some(request.entry.id);
    let mut all = Committed { index: Index(0), outcomes: Outcomes::default() };
    for mut part in codec::split(records, BATCH_RECORDS_MAX - 1, BATCH_BYTES_MAX - ENTRY_BYTES_MAX) {
        let count = part.len();
        let mut entry = request.entry.clone();
        let named: Vec<String> = part.iter().filter_map(|record| target_of(record, request.is_filter)).collect();
        if !named.is_empty() {
            entry.target = named.join(", ").chars().take(TARGET_CHARS_MAX).collect();
        }
        let queues = scope::of_records(&api.backend.ledger(), &part);
        if let Some(queues) = queues {
            entry.fields = scope::stored(queues);
        }
        part.push(new_record(api, entry, count as u32, 0));
        let committed = api.backend.propose(guard.clone(), part).await?;
        all.index = committed.index;
        all.outcomes.epoch = committed.outcomes.epoch;
        all.outcomes.each.extend(committed.outcomes.each.into_iter().take(count));
    }
    Ok(all)
}

/// What a record changes, if the path of its request does not say it, or only the beginning of an id.
fn target_of(record: &Record, is_filter: bool) -> Option<String> {
    match record {
        // A row without a value is a note of the cluster itself.
        Record::Setting { key, value } if !value.is_empty() => Some(format!("{key}={value}")),
        Record::TokenCreated(token) => Some(format!("{:016x} {}", token.id, token.name)),
        Record::DocumentChanged(change) if change.id.kind == DocumentKind::Person => None,
        Record::Approval(answer) => Some(answer.job.to_string()),
        Record::Run(record) => continued_run(record),
        // The note comes first, because a long target is cut.
        Record::AlertsDismissed { ids, note, .. } => Some(with_note(note, ids.join(", "))),
        Record::Silenced(lifted) if lifted.until.0 == 0 => Some(lifted.target.key()),
        Record::Silenced(set) => Some(with_note(&set.note, format!("{} until {}", set.target.key(), set.until))),
        Record::ScheduleSet(set) if is_filter => Some(set.schedule.name.to_string()),
        Record::ScheduleRemoved(name) if is_filter => Some(name.to_string()),
        Record::Queue(change) if is_filter => Some(format!("queue `{}`", change.queue)),
        Record::DocumentChanged(change) if is_filter => Some(change.id.to_string()),
        Record::Rescheduled(job, at) => Some(format!("{job} run_at={at}")),
        Record::SharePaused(queue, share, _) => Some(format!("{queue} share={share}")),
        Record::PrioritySet(job, priority) => Some(format!("{job} priority={priority}")),
        Record::Cancel { job, .. } | Record::Retry { job, .. } | Record::Delete { job } | Record::StartNow(job)
            if !is_filter =>
        {
            Some(job.to_string())
        }
        _ => None,
    }
}

/// Names a run that is continued, and the steps that are marked as done in it. Those of one request share their note.
fn continued_run(record: &RunRecord) -> Option<String> {
    let RunChange::Continue(fields) = &record.change else { return None };
    let Some(marks) = fields.marks() else { return Some(record.run.to_string()) };

    let steps: Vec<&str> = marks.keys().map(String::as_str).collect();
    Some(with_note(&marks.values().next()?.note, format!("{} {}", record.run, steps.join(", "))))
}

fn with_note(note: &str, target: String) -> String {
    if note.is_empty() { target } else { format!("{note}: {target}") }
}

fn new_record(api: &Api, entry: AuditEntry, records: u32, others: u64) -> Record {
    let part = api.backend.random() as u64;
    Record::AuditEntry(Box::new(AuditRecord { entry, part, records, others }))
}

/// Adds an entry without changes in the journal.
async fn add(api: &Api, entry: AuditEntry, count: u64) {
    let (action, token) = (entry.action.clone(), entry.token.clone());
    if let Err(error) = api.backend.propose(Guard::default(), vec![new_record(api, entry, 0, count)]).await {
        tracing::error!(%error, action, token, "failed to record a request in the audit trail");
    }
}

/// Commits a change that nobody has asked for by name, and adds it to the trail if it takes effect.
pub(crate) async fn propose_own(
    api: &Api,
    action: &str,
    target: String,
    guard: Guard,
    record: Record,
) -> Result<Committed, ProposeFailed> {
    let committed = api.backend.propose(guard, vec![record]).await?;
    if committed.outcomes.each == [Outcome::Done] {
        own_change(api, action, target).await;
    }
    Ok(committed)
}

/// Records a change that the cluster has made by itself.
pub(crate) async fn own_change(api: &Api, action: &str, target: String) {
    let entry = AuditEntry {
        id: AuditId(api.backend.new_job_id().0),
        token: String::new(),
        token_id: None,
        address: String::new(),
        action: action.to_owned(),
        target: target.chars().take(TARGET_CHARS_MAX).collect(),
        result: AuditResult::Done,
        fields: Default::default(),
    };
    add(api, entry, 1).await;
}

/// Adds a request that the caller's token does not allow.
pub(crate) async fn refused(api: &Arc<Api>, caller: &Caller, action: Action, query: &Query) {
    let entry = AuditEntry { result: AuditResult::Refused, ..entry(api, caller, action, query) };
    let key = (entry.token_id, entry.action.clone());
    {
        let mut refusals = api.refusals.0.lock();
        if let Some(more) = refusals.get_mut(&key) {
            *more += 1;
            return;
        }
        refusals.insert(key.clone(), 0);
    }
    let (weak, first) = (Arc::downgrade(api), entry.clone());
    tokio::spawn(async move {
        tokio::time::sleep(REFUSALS_TIME).await;
        let Some(api) = weak.upgrade() else { return };
        let more = api.refusals.0.lock().remove(&key).unwrap_or(0);
        if more > 0 {
            add(&api, entry, more).await;
        }
    });
    add(api, first, 1).await;
}
