//! The inputs, effects and configuration of elections.

use crate::network::RoundTrip;
use crate::planted::is_planted;
use relais_protocol::ids::{DispatcherTerm, Generation, NodeId, RaftId};
use relais_protocol::message::{Heartbeat, LogPosition, PreVoteReply, PreVoteRequest};
use relais_protocol::time::Mono;
use std::collections::BTreeSet;

/// The timing of elections. The defaults are for a local network.
#[derive(Clone, Copy, Debug)]
pub struct ElectionConfig {
    /// How long a dispatcher must be silent before it counts as dead, in ms.
    pub lease_ms: u64,
    /// How much longer it may be silent if its last heartbeat said that it dispatches, in ms. Only tests set this, so that
    /// a busy machine causes no election. A closed port ends the wait at once.
    pub tolerated_stall_ms: u64,
    /// Like `lease_ms`, for non-voters.
    pub non_voter_lease_ms: u64,
    /// How long a dispatcher must be silent before its port is probed, in ms: slightly more than the interval of
    /// heartbeats.
    pub probe_after_ms: u64,
    /// How long followers refuse votes after they heard the journal's leader, in ms.
    pub vote_lease_ms: u64,
    /// How much later each next voter in the ranking stands, in ms.
    pub rank_step_ms: u64,
    /// How long a voter that agreed to one candidate refuses others, in ms.
    pub confirm_hold_ms: u64,
    /// The time limit for a pre-vote and for an election, in ms.
    pub round_ms: u64,
    /// How long a voter that sees an election waits for its winner before it starts another one, in ms.
    pub election_ms: u64,
    /// The first back-off, in ms. It doubles up to `backoff_max_ms`, and is randomized.
    pub backoff_ms: u64,
    /// The longest back-off, in ms.
    pub backoff_max_ms: u64,
    /// Whether this node is a witness, which never becomes the dispatcher.
    pub witness: bool,
}

impl Default for ElectionConfig {
    fn default() -> Self {
        Self {
            lease_ms: 400,
            tolerated_stall_ms: 0,
            non_voter_lease_ms: 1_500,
            probe_after_ms: 45,
            vote_lease_ms: 82,
            rank_step_ms: 100,
            confirm_hold_ms: 200,
            round_ms: 150,
            election_ms: 0,
            backoff_ms: 15,
            backoff_max_ms: 2_000,
            witness: false,
        }
    }
}

impl ElectionConfig {
    /// Returns the timing for voters that are this far apart.
    #[must_use]
    pub fn at_distance(self, round_trip: RoundTrip) -> Self {
        let trip_ms = round_trip.ms();
        // A lost request is sent again after a little more than a round trip.
        let round_ms = if is_planted("round-of-fixed-length") { self.round_ms } else { self.round_ms + 3 * trip_ms };

        Self {
            // Delay alone leaves no gap between heartbeats. But a full connection sends nothing until its next
            // acknowledgement arrives.
            lease_ms: self.lease_ms.max(2 * trip_ms),
            non_voter_lease_ms: self.non_voter_lease_ms + 2 * trip_ms,
            // The better candidate may learn of the death a round trip later, and its request takes half of one.
            rank_step_ms: self.rank_step_ms + 3 * trip_ms / 2,
            // From a voter's yes until the candidate's request for its vote arrives.
            confirm_hold_ms: self.confirm_hold_ms + 2 * trip_ms,
            round_ms,
            // The vote, the winner's first entry, its promotion, and its first heartbeat.
            election_ms: self.election_ms + 5 * trip_ms,
            backoff_ms: self.backoff_ms + trip_ms / 4,
            backoff_max_ms: self.backoff_max_ms + 2 * trip_ms,
            ..self
        }
    }
}

/// The state of the journal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JournalView {
    /// Whether this node believes that it is the leader.
    pub leads: bool,
    /// The current raft term.
    pub term: u64,
    /// The end of its log.
    pub last_log: LogPosition,
    /// The voters.
    pub voters: BTreeSet<NodeId>,
    /// During a change of voters, the old and the new ones. A majority of both must agree. Otherwise empty.
    pub sets: Vec<BTreeSet<NodeId>>,
    /// The id of this node's current journal.
    pub id: RaftId,
    /// The journals that vote, including those of this node that were set aside.
    pub journals: BTreeSet<RaftId>,
    /// The generation of its history; 0 while it is empty.
    pub history: Generation,
}

impl JournalView {
    /// Returns whether the nodes for which `says` is true are a majority of the voters.
    #[must_use]
    pub fn agree(&self, says: impl Fn(&NodeId) -> bool) -> bool {
        let most = |set: &BTreeSet<NodeId>| set.iter().filter(|node| says(node)).count() * 2 > set.len();
        if self.sets.is_empty() { most(&self.voters) } else { self.sets.iter().all(most) }
    }
}

/// How a node judges itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fitness {
    /// Nothing is wrong with it.
    #[default]
    Fit,
    /// It is unfit, but its journal works. It dispatches only if no voter is fit.
    Unfit,
    /// Its journal takes no entries, so it can't dispatch.
    CannotWrite,
}

/// An event that the election must handle.
#[derive(Clone, Debug)]
pub enum Input {
    /// Time has passed.
    Tick,
    /// A heartbeat arrived.
    Heartbeat(Heartbeat),
    /// The process of this node has certainly ended.
    Gone(NodeId),
    /// The state of the journal changed.
    Journal(JournalView),
    /// Whether this node may become the dispatcher. A node that stops may not, however fit it is.
    Ready(bool),
    /// The fitness of this node has changed.
    Fitness(Fitness),
    /// The other nodes that are fit, as far as gossip knows.
    FitNodes(BTreeSet<NodeId>),
    /// The longest round trip from this node to a voter has changed.
    RoundTrip(RoundTrip),
    /// A `Promote` record was applied.
    Promoted {
        /// The new dispatcher term.
        dispatcher_term: DispatcherTerm,
        /// The new dispatcher.
        node: NodeId,
        /// Whether the record is from this run of this node's process. After a restart the journal is applied again,
        /// and `Promote` records from earlier runs must not make this node the dispatcher.
        ours: bool,
    },
    /// A `Promote` record of this node could not be committed.
    PromoteFailed,
    /// The dispatcher actor has ended unexpectedly. Its term is over, and this node may start a new one.
    DispatcherDied,
    /// A candidate asks whether it may stand.
    Asked(PreVoteRequest),
    /// A voter replied to this candidate.
    Answered(PreVoteReply),
    /// The dispatcher hands over to this node.
    StartElection,
    /// This node has handed over the role. It waits until another node leads, or for one round.
    HandedOver,
    /// Whether another node has a higher generation that this journal does not follow. Then the dispatcher terms of
    /// this history are over, and no new one may start.
    Overtaken(bool),
    /// The journal was forked. This node is its only voter, and must start the first term of the new history.
    Forked {
        /// A takeover or a recovery.
        cause: Cause,
        /// When the end of the last term was suspected.
        suspected_at: Mono,
    },
}

/// An action that the caller must perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Ask these voters whether this node may stand.
    Ask(Vec<NodeId>, PreVoteRequest),
    /// Reply to a candidate.
    Answer(NodeId, PreVoteReply),
    /// Probe whether the port of this node is closed.
    Probe(NodeId),
    /// Make the journal stand for election, once.
    Stand,
    /// Propose a `Promote` record, and nothing else until it is committed.
    Promote,
    /// Stop being the dispatcher at once, for this reason: send no orders and acknowledge nothing.
    Resign(&'static str),
    /// This node leads the journal but can't be the dispatcher. Bring this other node up to date, then make it stand.
    /// The effect is repeated until the journal has another leader.
    HandOver(NodeId),
    /// Tell the dispatcher that a majority of the voters followed it at this time.
    MajorityHeard(Mono),
}

/// A voter and its place in the ranking for the next dispatcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The voter.
    pub node: NodeId,
    /// Its status.
    pub claim: CandidateStatus,
    /// How many entries its log was behind the longest known one when it was last heard.
    pub behind: u64,
}

/// The status of a voter in the ranking, the best one first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CandidateStatus {
    /// It is the dispatcher.
    Dispatches,
    /// It is running and ready.
    Ready,
    /// It is running but not ready. It only stands to bring another voter up to date.
    NotReady,
    /// It is not heard.
    Unheard,
}

/// Why a dispatcher term ended, for the failover report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The cluster started.
    Start,
    /// The process of the dispatcher had certainly ended.
    Killed,
    /// The dispatcher was silent.
    Silent,
    /// The dispatcher handed over.
    Handover,
    /// The dispatcher had lost its majority and regained it.
    Resumed,
    /// The survivor of a pair took over alone.
    Takeover,
    /// An operator recovered the cluster after it had permanently lost its majority.
    Recovered,
}

impl Cause {
    /// Returns the name that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Killed => "killed",
            Self::Silent => "silent",
            Self::Handover => "handover",
            Self::Resumed => "resumed",
            Self::Takeover => "takeover",
            Self::Recovered => "recovered",
        }
    }
}
