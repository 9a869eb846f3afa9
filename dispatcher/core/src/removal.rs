//! Decides the steps by which the dispatcher removes a node from the cluster for good.
//!
//! ```text
//!   check ─► out of the journal ─► retire: no attempt can run there ─► commit `NodeRemoved`
//! ```
//!
//! The node leaves the journal first, while it still works, so the cluster always has a majority. Its jobs count as
//! lost only when they can't run there any more. Nothing here is stored: if the dispatcher fails, the request is
//! repeated, and the next one begins with the check.

use crate::ledger::{Ledger, NodeRow};
use crate::planted::is_planted;
use crate::voters::{Facts, Reconciler, VoteNeeded};
use relais_protocol::ids::NodeId;
use relais_protocol::nodes::node::NodeState;
use relais_protocol::time::{Mono, UnixMs};

/// Time to take a node out of the journal, in ms.
const RELEASE_LIMIT_MS: u64 = 8_000;
/// Time for a silent node to be heard again, or for its leases to expire, in ms.
const SILENCE_LIMIT_MS: u64 = 11_000;

/// The request to remove a node.
#[derive(Clone, Copy, Debug)]
pub struct Request {
    /// The node.
    pub node: NodeId,
    /// Whether to remove it even if it is online and not drained.
    pub force: bool,
    /// Whether to stop after the check.
    pub dry_run: bool,
}

/// What the dispatcher does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Ask again in a moment.
    Wait,
    /// Tell the dispatcher not to wait for the node's return, and ask again in a moment. Its attempts keep their leases.
    StopWaiting,
    /// Call [`Reconciler::release`], end the release together with the removal, and ask again.
    Release,
    /// Tell the node to kill its jobs and to leave, and ask again.
    Retire,
    /// The last step: commit the record `NodeRemoved`.
    Commit,
    /// The last step: hand the role over. The node is the dispatcher, and the next one has to remove it.
    HandOver,
    /// Nothing is left to do: the node was removed before, or this is a dry run.
    Done,
}

/// Why a node is not removed. The text says what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The cluster never had this node.
    #[error("there is no node {0}")]
    NoSuchNode(NodeId),
    /// Another request was faster.
    #[error("node `{0}` was already removed")]
    AlreadyRemoved(String),
    /// See [`VoteNeeded::OnlyVoter`].
    #[error(
        "node `{0}` is the only voter, so the cluster can't run without it. Make another node a voter first (see `relais \
         cluster status` and the setting `voters`). To shut down a single-node cluster, stop it and delete its data directory"
    )]
    OnlyVoter(String),
    /// See [`VoteNeeded::NoMajority`].
    #[error(
        "without node `{name}`, the remaining voters would have no majority, because {} can't be reached. Start the \
         unreachable voters, or remove them first if they are permanently gone",
        .down.join(" and ")
    )]
    NoMajority {
        /// Its name.
        name: String,
        /// The names of the voters that are down.
        down: Vec<String>,
    },
    /// See [`VoteNeeded::OnlyWitnesses`].
    #[error(
        "node `{0}` is the only voter that can act as the dispatcher, because witnesses can't; add another node first"
    )]
    OnlyWitnesses(String),
    /// The node is neither gone nor drained.
    #[error(
        "node `{name}` is online, and {}; drain it first (`relais node drain {name} --wait`), \
         or remove it immediately with --force. Jobs that are still running there will count as lost",
        jobs_there(.running)
    )]
    Online {
        /// Its name.
        name: String,
        /// The number of its running jobs.
        running: usize,
    },
    /// The node is silent, but still has a lease.
    #[error(
        "node `{name}` isn't responding, and its jobs may keep running until their lease expires (up to {lease_s} s); try \
         again after that"
    )]
    Silent {
        /// Its name.
        name: String,
        /// The longest lease of its jobs, in seconds.
        lease_s: u64,
    },
    /// The change of the journal's members was not committed.
    #[error("node `{0}` could not be removed from the journal's membership in time; try again")]
    StillMember(String),
}

fn jobs_there(running: &usize) -> String {
    match running {
        0 => "no jobs are running on it".to_owned(),
        1 => "1 job is running on it".to_owned(),
        _ => format!("{running} jobs are running on it"),
    }
}

/// What a removal waits for.
#[derive(Clone, Copy, Debug)]
enum Phase {
    /// Until it is clear whether the node is up. One that has just fallen silent may come back within its lease.
    Checking,
    /// Until the node is no member of the journal.
    Releasing,
    /// Until no attempt can run on the node.
    Retiring,
}

/// One try of one dispatcher to remove a node.
#[derive(Debug)]
pub struct Removal {
    request: Request,
    /// The node as it was at the check.
    row: NodeRow,
    phase: Phase,
    /// The first call in this phase. The time for the step before it does not count.
    waits_since: Option<Mono>,
}

/// Whether no attempt can run on a node: it has stopped, its leases have expired, or it has never served.
fn is_at_rest(ledger: &Ledger, row: &NodeRow) -> bool {
    matches!(row.node_state, NodeState::Left | NodeState::Offline | NodeState::Joining)
        && ledger.leased_attempts_on(row.id).next().is_none()
}

/// Returns the ephemeral nodes that have been away for the setting `ephemeral_timeout`.
#[must_use]
pub fn lost_ephemeral_nodes(ledger: &Ledger, now: UnixMs) -> Vec<NodeId> {
    let timeout_ms = ledger.settings().ephemeral_timeout_ms;
    let away = ledger.nodes().filter(|row| row.is_ephemeral() && is_at_rest(ledger, row));
    away.filter(|row| now.since(row.since) >= timeout_ms).map(|row| row.id).collect()
}

impl Removal {
    /// Begins a removal. Returns `None` if the node was removed before.
    ///
    /// # Errors
    /// There is no such node, or the cluster could not continue without it.
    pub fn begin(
        request: Request,
        voters: &mut Reconciler,
        facts: &Facts,
        ledger: &Ledger,
    ) -> Result<Option<Self>, Refusal> {
        let node = request.node;
        let Some(row) = ledger.node(node) else {
            return if ledger.removed_nodes().contains_key(&node) { Ok(None) } else { Err(Refusal::NoSuchNode(node)) };
        };
        let name_of = |node: NodeId| ledger.node(node).map_or_else(|| node.to_string(), |row| row.name.clone());
        voters.check_without(facts, node).map_err(|needed| match needed {
            VoteNeeded::OnlyVoter => Refusal::OnlyVoter(name_of(node)),
            VoteNeeded::NoMajority(down) => {
                Refusal::NoMajority { name: name_of(node), down: down.into_iter().map(name_of).collect() }
            }
            VoteNeeded::OnlyWitnesses => Refusal::OnlyWitnesses(name_of(node)),
        })?;
        Ok(Some(Self { request, row: row.clone(), phase: Phase::Checking, waits_since: None }))
    }

    /// Returns the next step.
    ///
    /// # Errors
    /// The removal ends here, and the node stays in the cluster.
    pub fn next(&mut self, facts: &Facts, ledger: &Ledger) -> Result<Step, Refusal> {
        let waited_ms = facts.now.since(*self.waits_since.get_or_insert(facts.now));
        let Request { node, force, dry_run } = self.request;
        let name = self.row.name.clone();
        let row = ledger.node(node).ok_or_else(|| Refusal::AlreadyRemoved(name.clone()))?;
        let is_heard = !matches!(row.node_state, NodeState::Suspect | NodeState::Offline) && facts.reaches(node);
        match self.phase {
            Phase::Checking if force || is_at_rest(ledger, row) || is_heard => {
                let running = ledger.running_on(node).count();
                if !(force || is_at_rest(ledger, row) || row.draining && running == 0) {
                    Err(Refusal::Online { name, running })
                } else if dry_run {
                    Ok(Step::Done)
                } else if node == facts.members.leader.node() {
                    Ok(Step::HandOver)
                } else {
                    Ok(self.enter(Phase::Releasing, Step::Release))
                }
            }
            Phase::Checking if dry_run && row.node_state == NodeState::Suspect => Ok(Step::Done),
            Phase::Releasing if facts.members.is_without(node) || is_planted("removed-while-member") => {
                if is_at_rest(ledger, &self.row) {
                    self.enter(Phase::Retiring, Step::Wait);
                    self.next(facts, ledger)
                } else {
                    Ok(self.enter(Phase::Retiring, Step::Retire))
                }
            }
            Phase::Retiring if is_at_rest(ledger, row) || is_planted("removed-while-working") => Ok(Step::Commit),
            Phase::Releasing if waited_ms >= RELEASE_LIMIT_MS => Err(Refusal::StillMember(name)),
            _ if waited_ms >= SILENCE_LIMIT_MS => {
                let settings = ledger.settings();
                Err(Refusal::Silent { name, lease_s: settings.patience.longest_ms().max(settings.lease_ms) / 1_000 })
            }
            _ if is_heard || dry_run => Ok(Step::Wait),
            _ => Ok(Step::StopWaiting),
        }
    }

    fn enter(&mut self, phase: Phase, step: Step) -> Step {
        (self.phase, self.waits_since) = (phase, None);
        step
    }
}

#[cfg(test)]
mod tests;
