//! Reading jobs from the ledger, with the requested consistency.

pub(crate) mod outdated;

pub(crate) use outdated::is_cut_off;

use crate::Api;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::response::HandlerResult;
use relais_core::ledger::{Ledger, RemovedNodes};
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::job::Job;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// How long a read waits for the ledger to catch up.
const REFRESH_TIME_MAX: Duration = Duration::from_secs(3);
/// A piece of a long read that takes longer than this is followed by a pause.
const SLOW_PIECE: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The minimum number of hex digits in a short job id.
const PREFIX_DIGITS_MIN: usize = 4;
/// The maximum number of candidates in the error for an ambiguous short id.
pub(crate) const CANDIDATES_MAX: usize = 5;
/// The maximum number of nodes to list in an error message.
const LISTED_NODES_MAX: usize = 20;

/// How current the data of a read is.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Freshness {
    /// The maximum age of the data in ms, if it may be outdated.
    pub(crate) stale_ms: Option<u64>,
    /// `true` if a linearizable read was requested but not possible. Then an object that this node does not know may
    /// still exist.
    may_miss_objects: bool,
    is_outdated: bool,
}

/// Waits until the ledger of this node is current, unless `local` is set.
pub(crate) async fn refresh(api: &Api, local: bool) -> Freshness {
    let limit = api.backend.limit(REFRESH_TIME_MAX);
    if !local && matches!(timeout(limit, api.backend.wait_until_current()).await, Ok(Ok(()))) {
        outdated::note_refresh(false);
        return Freshness { stale_ms: None, may_miss_objects: false, is_outdated: false };
    }

    let stale_ms = Some(api.backend.response_metadata().staleness_ms);
    let freshness = Freshness { stale_ms, may_miss_objects: !local, is_outdated: !local || is_cut_off(api) };
    outdated::note_refresh(freshness.is_outdated());
    freshness
}

/// Does a piece of a long read on another thread. All long reads of a node take turns, so together they use one core at
/// most, and no thread that serves requests. After a slow piece, the next turn waits as long again: its large answer
/// keeps the machine busy while it is sent.
pub(crate) async fn in_turn<T: Send + 'static>(
    api: &Api,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    take_turn(api.long_reads.clone(), work).await
}

/// Makes a response that may be large: waits for its memory, and then for its [turn](in_turn).
pub(crate) async fn large_response(
    api: &Api,
    render: impl FnOnce() -> HandlerResult + Send + 'static,
) -> HandlerResult {
    let reservation = api.response_memory.reserve().await?;
    Ok(in_turn(api, render).await??.with_reservation(Some(reservation)))
}

/// Like [`in_turn`], for a stream that outlives its handler.
pub(crate) async fn take_turn<T: Send + 'static>(
    long_reads: Arc<tokio::sync::Mutex<()>>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    let turn = long_reads.lock_owned().await;
    let (sender, done) = tokio::sync::oneshot::channel();
    tokio::task::spawn_blocking(move || {
        let (_turn, began) = (turn, Instant::now());
        drop(sender.send(work()));
        if began.elapsed() > SLOW_PIECE {
            std::thread::sleep(began.elapsed().min(PAUSE_MAX));
        }
    });
    done.await.map_err(|error| Problem::new(ProblemKind::Internal, format!("the read was aborted: {error}")))
}

impl Freshness {
    /// Returns whether the data is old: no dispatcher has confirmed it, or for a local read, the node hears none.
    pub(crate) fn is_outdated(self) -> bool {
        self.is_outdated
    }

    /// Refuses a change that builds on the data of this node, if that may be outdated.
    pub(crate) fn require_current(self) -> Result<(), Problem> {
        let detail = "can't check the current version, because there is no dispatcher. Nothing was changed; try again in a moment";
        self.stale_ms.map_or(Ok(()), |_| Err(Problem::new(ProblemKind::NoDispatcher, detail)))
    }

    /// Returns `problem`, or "no dispatcher" if the object may exist without this node knowing it.
    pub(crate) fn not_found(self, problem: Problem) -> Problem {
        if !self.may_miss_objects {
            return problem;
        }
        Problem::new(
            ProblemKind::NoDispatcher,
            "the object wasn't found, but it may still exist: there is no dispatcher, so this node's data may be out of \
             date. Try again in a moment",
        )
    }
}

/// Finds a job by its id, or by the first digits of its id if they match only one job.
pub(crate) fn find_job(api: &Api, text: &str, freshness: Freshness) -> Result<(Job, NodeNames), Problem> {
    let ledger = api.backend.ledger();
    let job = match text.parse::<JobId>() {
        Ok(id) => ledger.job(id),
        Err(_) => {
            let digits = text.chars().filter(|c| *c != '-').count();
            let range = JobId::prefix_range(text).filter(|_| digits >= PREFIX_DIGITS_MIN);
            let Some((low, high)) = range else {
                let detail = format!("`{text}` is not a job id; use a full id or its first 4 or more hex digits");
                return Err(Problem::new(ProblemKind::NotFound, detail));
            };
            let mut found = ledger.jobs_between(low, high, CANDIDATES_MAX + 1);
            if found.len() > 1 {
                return Err(ambiguous(text, &found.iter().map(|job| job.id).collect::<Vec<_>>()));
            }
            found.pop()
        }
    };
    let missing = || deleted_by_retention(&ledger, text).unwrap_or_else(|| Problem::no_such_job(text));
    let job = job.ok_or_else(|| freshness.not_found(missing()))?;
    Ok((job, NodeNames::of(&ledger)))
}

/// The problem if `id` is a job or a run of which retention has left only a small row.
pub(crate) fn deleted_by_retention(ledger: &Ledger, id: &str) -> Option<Problem> {
    let id: JobId = id.parse().ok()?;
    let has_summary = ledger.stored_summary(id).is_some();
    let detail = if has_summary {
        format!(
            "run {id} was deleted by the retention policy; its summary is still available from `relais runs history` or GET \
             /v1/runs:history"
        )
    } else {
        ledger.deleted_job(id)?;
        format!(
            "job {id} finished and was deleted by the retention policy; to keep jobs longer, increase `retention` or \
             `retention_count`"
        )
    };
    let problem = Problem::new(ProblemKind::NotFound, detail);
    Some(if has_summary { problem.with_code("only_summary") } else { problem })
}

/// The problem if `text` can stand for several jobs.
pub(crate) fn ambiguous(text: &str, found: &[JobId]) -> Problem {
    let more = if found.len() > CANDIDATES_MAX { " or more" } else { "" };
    let ids: Vec<String> = found.iter().take(CANDIDATES_MAX).map(ToString::to_string).collect();
    let detail = format!("`{text}` matches {}{more} jobs; use more digits of the id", ids.len());
    Problem::new(ProblemKind::Conflict, detail).candidates(ids)
}

/// Waits up to `wait` for the job to end. Returns its latest state, or `None` if this node does not know the job.
pub(crate) async fn await_end(api: &Api, id: JobId, wait: Duration) -> Option<(Job, NodeNames)> {
    let waiter = api.waiters.of(id);
    let deadline = Instant::now() + wait;
    loop {
        let seen = current_job(api, id);
        if seen.as_ref().is_some_and(|(job, _)| job.state.is_terminal()) {
            return seen;
        }
        if seen.is_none() && api.backend.ledger().deleted_job(id).is_some() {
            return None;
        }
        if timeout_at(deadline, waiter.changed()).await.is_err() {
            return current_job(api, id);
        }
    }
}

/// The current state of the job on this node.
pub(crate) fn current_job(api: &Api, id: JobId) -> Option<(Job, NodeNames)> {
    let ledger = api.backend.ledger();
    Some((ledger.job(id)?, NodeNames::of(&ledger)))
}

/// Finds the node that a request names in its path, after the ledger has caught up.
pub(crate) async fn find_node(api: &Api, name: &str) -> Result<NodeId, Problem> {
    let freshness = refresh(api, false).await;
    let node = NodeNames::of(&api.backend.ledger()).id(name);
    node.ok_or_else(|| freshness.not_found(Problem::no_such_node(name)))
}

/// The names of all nodes, by id. Removed nodes keep theirs, but it may belong to another node now.
pub(crate) struct NodeNames {
    current: BTreeMap<NodeId, String>,
    removed: RemovedNodes,
    unreachable: Vec<NodeId>,
}

impl NodeNames {
    /// Reads the names from the ledger.
    pub(crate) fn of(ledger: &Ledger) -> Self {
        Self {
            current: ledger.nodes().map(|row| (row.id, row.name.clone())).collect(),
            removed: ledger.removed_nodes().clone(),
            unreachable: ledger.nodes().filter(|row| row.is_unreachable()).map(|row| row.id).collect(),
        }
    }

    /// The name of a node, if it is unreachable.
    pub(crate) fn if_unreachable(&self, id: NodeId) -> Option<String> {
        self.unreachable.contains(&id).then(|| self.name(id))
    }

    /// The name of the node that runs an attempt; `None` for external workers.
    pub(crate) fn of_attempt(&self, id: NodeId) -> Option<String> {
        (id != NodeId::EXTERNAL_WORKER).then(|| self.name(id))
    }

    /// The name of a node, or its id if it has no name.
    pub(crate) fn name(&self, id: NodeId) -> String {
        let removed = || self.removed.get(&id).map(|row| row.name.clone());
        self.current.get(&id).cloned().or_else(removed).unwrap_or_else(|| id.to_string())
    }

    /// The names for an error message. A long list is cut off.
    pub(crate) fn list(&self) -> String {
        let names: Vec<&str> = self.current.values().take(LISTED_NODES_MAX).map(String::as_str).collect();
        let more = if self.current.len() > names.len() { " and others" } else { "" };
        format!("{}{more}", names.join(", "))
    }

    /// The id of the node with this name.
    pub(crate) fn id(&self, name: &str) -> Option<NodeId> {
        self.current.iter().find(|(_, known)| *known == name).map(|(id, _)| *id)
    }

    /// The id of the node that a body names at `pointer`.
    pub(crate) fn id_at(&self, pointer: &str, name: &str) -> Result<NodeId, Problem> {
        let detail = || format!("there is no node `{name}`; GET /v1/nodes lists all nodes");
        self.id(name).ok_or_else(|| Problem::invalid_field(pointer, detail()))
    }
}
