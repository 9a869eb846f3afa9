//! Decides when the survivor of a pair takes over alone. The logic does no IO: heartbeats, the state of the journal and
//! the time are arguments. The result is an action, or the reason to wait.
//!
//! ```text
//!             heard           silent for `takeover_after`        takeover = tiebreak | fence
//!   Healthy ◄───────► Silent ─────────────────────────────► Checking ──passed──► TakeOver
//!                       │ off, never seen, left behind,         │ refused
//!                       ▼ or the peer is shutting down          ▼
//!                     waits                                   waits, then checks again
//! ```
//!
//! Two voters have no majority without each other. So a node that continues alone forks the history: it starts a new
//! generation with itself as the only voter. This is safe enough to do automatically, because:
//! - This node itself has observed the silence. A gap between two ticks, because the process was paused or the machine
//!   slept, restarts the measurement.
//! - The node has heard its peer since its own start, and not in a higher generation. Within one history, the peer
//!   can't acknowledge anything alone while this journal has two voters: removing a voter needs that voter's own
//!   journal. So a node that hears its peer has all acknowledged entries. A node that has just started can't know
//!   whether the peer has continued alone. It waits for the peer, or for `relais cluster recover`.
//! - The node with the lower id uses odd generations, the other one uses even ones. So two sides of a split never use
//!   the same generation.
//!
//! A peer that runs but has lost its journal no longer votes. It counts as lost, since it can never vote again. This
//! module opens no sockets and runs no commands; the node does that for [`Effect::Check`].

use relais_protocol::cluster::history::Side;
use relais_protocol::cluster::settings::TakeoverPolicy;
use relais_protocol::ids::{Generation, NodeId};
use relais_protocol::message::Heartbeat;
use relais_protocol::time::Mono;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The timing of takeovers.
#[derive(Clone, Copy, Debug)]
pub struct TakeoverConfig {
    /// A longer gap between two ticks counts as a pause, and the measurement of silence restarts, in ms.
    pub pause_ms: u64,
    /// How long to wait after a refused check or a failed takeover, in ms.
    pub again_ms: u64,
}

impl Default for TakeoverConfig {
    fn default() -> Self {
        Self { pause_ms: 500, again_ms: 1_000 }
    }
}

/// The state of the journal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JournalProgress {
    /// The voters. During a change of voters, the old and the new ones.
    pub voters: BTreeSet<NodeId>,
    /// Whether a change of voters is in progress.
    pub is_joint: bool,
    /// Whether this node believes that it is the journal's leader.
    pub leads: bool,
    /// The generation of its history.
    pub generation: Generation,
    /// Whether one of the voters is a witness. Then the cluster is not a pair.
    pub has_witness: bool,
}

/// The cluster settings for takeovers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TakeoverSettings {
    /// When the survivor takes over automatically.
    pub takeover: TakeoverPolicy,
    /// How long its peer must be silent before that, in ms.
    pub after_ms: u64,
}

/// An action that the caller must perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Check the tie-break address or run the fence command for this peer, and call [`TakeoverRule::checked`] with the result.
    Check(NodeId, TakeoverPolicy),
    /// Fork the journal and continue alone. Call [`TakeoverRule::failed`] if that fails.
    TakeOver {
        /// The peer that is given up.
        peer: NodeId,
        /// The generation of the new history.
        generation: Generation,
        /// When the silence of the peer began.
        silent_since: Mono,
    },
}

/// Why this node does not continue alone although it can't reach its peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitReason {
    /// The peer has not been silent for long enough.
    Silence {
        /// The peer.
        peer: NodeId,
        /// How long it must be silent, in ms.
        after_ms: u64,
    },
    /// The peer is shutting down and is being removed from the voters.
    Stopping(NodeId),
    /// This node has not heard the peer since its own start.
    NeverSeen(NodeId),
    /// The peer continued without this node: it has a higher generation, or it started a change of voters.
    LeftBehind(NodeId),
    /// The setting `takeover` is `off`.
    Off(NodeId),
    /// The tie-break or fence check is in progress.
    Checking(NodeId),
    /// The tie-break or fence check refused the takeover.
    Refused(NodeId, String),
    /// The takeover is in progress.
    TakingOver(NodeId),
    /// The takeover failed.
    Failed(NodeId, String),
}

impl WaitReason {
    /// Returns the peer that this node waits for.
    #[must_use]
    pub fn peer(&self) -> NodeId {
        match self {
            Self::Silence { peer, .. }
            | Self::Stopping(peer)
            | Self::NeverSeen(peer)
            | Self::LeftBehind(peer)
            | Self::Off(peer)
            | Self::Checking(peer)
            | Self::Refused(peer, _)
            | Self::TakingOver(peer)
            | Self::Failed(peer, _) => *peer,
        }
    }

    /// Returns the reason and the next step as a message. `peer` is the name of the peer.
    #[must_use]
    pub fn message<'a>(&'a self, peer: &'a str) -> impl fmt::Display + 'a {
        WaitMessage { wait: self, peer }
    }
}

struct WaitMessage<'a> {
    wait: &'a WaitReason,
    peer: &'a str,
}

impl fmt::Display for WaitMessage<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let peer = self.peer;
        let forced = format!("start `{peer}`, or if it is permanently lost, run: relais cluster recover --lost {peer}");
        match self.wait {
            WaitReason::Silence { after_ms, .. } => {
                write!(f, "`{peer}` is unreachable; this node will take over after {after_ms} ms without contact")
            }
            WaitReason::Stopping(_) => write!(f, "`{peer}` is shutting down and is being removed from the voters"),
            WaitReason::NeverSeen(_) => write!(
                f,
                "since starting, this node has had no contact with its peer `{peer}`, and `{peer}` may have accepted jobs on \
                 its own; {forced}"
            ),
            WaitReason::LeftBehind(_) => {
                write!(
                    f,
                    "`{peer}` is unreachable, and may have newer data because it previously ran without this node; \
                    {forced}"
                )
            }
            WaitReason::Off(_) => {
                write!(f, "`{peer}` is unreachable, and the setting `takeover` is `off`; {forced}")
            }
            WaitReason::Checking(_) => {
                write!(f, "`{peer}` is unreachable; the tie-break or fence check is in progress")
            }
            WaitReason::Refused(_, why) => {
                write!(f, "`{peer}` is unreachable, and {why}; the check will be repeated; {forced}")
            }
            WaitReason::TakingOver(_) => write!(f, "this node is taking over from `{peer}`"),
            WaitReason::Failed(_, why) => write!(f, "the takeover from `{peer}` failed: {why}; it will be retried"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    /// Nothing is in progress. `refused` is the reason why the last attempt failed.
    Idle { again_at: Mono, refused: Option<WaitReason> },
    /// The tie-break or fence check is in progress.
    Checking,
    /// The journal is being forked.
    Taking,
}

/// The takeover logic of one node.
pub struct TakeoverRule {
    config: TakeoverConfig,
    me: NodeId,
    terms: TakeoverSettings,
    journal: JournalProgress,
    peer: Option<NodeId>,
    /// When the peer was last heard as a voter, or when the measurement of silence restarted.
    heard_at: Mono,
    /// Whether the peer was heard since this node's own start.
    seen: bool,
    /// Whether the peer was heard in a higher generation.
    left_behind: bool,
    /// The generation in the last heartbeat of each voter that was heard since this node's own start.
    voters_heard: BTreeMap<NodeId, Generation>,
    /// The highest generation heard of.
    highest: Generation,
    stopping: bool,
    ticked_at: Option<Mono>,
    step: Step,
}

const IDLE: Step = Step::Idle { again_at: Mono(0), refused: None };

impl TakeoverRule {
    /// Returns the logic of a node that has not heard any other node yet.
    #[must_use]
    pub fn new(config: TakeoverConfig, me: NodeId, now: Mono) -> Self {
        Self {
            config,
            me,
            terms: TakeoverSettings::default(),
            journal: JournalProgress::default(),
            peer: None,
            heard_at: now,
            seen: false,
            left_behind: false,
            voters_heard: BTreeMap::new(),
            highest: Generation(0),
            stopping: false,
            ticked_at: None,
            step: IDLE,
        }
    }

    /// Updates the cluster settings.
    pub fn terms(&mut self, terms: TakeoverSettings) {
        self.terms = terms;
    }

    /// Updates the state of the journal.
    pub fn journal(&mut self, now: Mono, journal: JournalProgress) {
        self.highest = self.highest.max(journal.generation);
        let forked = journal.generation != self.journal.generation;
        self.journal = journal;
        let peer = self.current_peer();
        if peer != self.peer {
            // There is a new peer, or the cluster is a pair again. The measurement of silence restarts.
            let heard = peer.and_then(|peer| self.voters_heard.get(&peer));
            self.seen = heard.is_some();
            self.left_behind = heard.is_some_and(|generation| *generation > self.journal.generation);
            self.peer = peer;
            self.heard_at = now;
            self.step = IDLE;
        } else if forked {
            self.step = IDLE;
        }
        if self.journal.leads && self.is_pair() {
            self.seen = true;
        }
    }

    /// Handles a heartbeat of another node.
    pub fn heartbeat(&mut self, now: Mono, heartbeat: &Heartbeat) {
        if heartbeat.dispatcher_term.generation > self.highest {
            self.highest = heartbeat.dispatcher_term.generation;
        }
        if heartbeat.dispatcher && self.is_deposed_by(heartbeat) && self.peer != Some(heartbeat.from) {
            self.peer = Some(heartbeat.from);
            self.heard_at = now;
        }
        if heartbeat.voter {
            self.voters_heard.insert(heartbeat.from, heartbeat.dispatcher_term.generation);
        }
        if self.peer != Some(heartbeat.from) || !heartbeat.voter {
            return;
        }
        self.seen = true;
        self.heard_at = now;
        self.left_behind = self.is_pair() && heartbeat.dispatcher_term.generation > self.journal.generation;
        self.step = match std::mem::replace(&mut self.step, IDLE) {
            // A fork can't be stopped. The journal will report its end.
            Step::Taking => Step::Taking,
            Step::Idle { .. } | Step::Checking => IDLE,
        };
    }

    /// Updates whether the peer is shutting down and being removed from the voters.
    pub fn stopping(&mut self, stopping: bool) {
        self.stopping = stopping;
    }

    /// Handles the result of [`Effect::Check`]: `Err` has the reason of a refusal.
    pub fn checked(&mut self, now: Mono, answer: Result<(), String>) -> Option<Effect> {
        if self.step != Step::Checking {
            return None;
        }
        let peer = self.peer?;
        match answer {
            Ok(()) => Some(self.start_takeover(peer)),
            Err(why) => {
                self.retry_later(now, WaitReason::Refused(peer, why));
                None
            }
        }
    }

    /// Handles the failure of [`Effect::TakeOver`].
    pub fn failed(&mut self, now: Mono, why: String) {
        if let (Step::Taking, Some(peer)) = (&self.step, self.peer) {
            self.retry_later(now, WaitReason::Failed(peer, why));
        }
    }

    /// Must be called at least five times a second.
    pub fn tick(&mut self, now: Mono) -> Option<Effect> {
        let paused = self.ticked_at.is_some_and(|at| now.since(at) > self.config.pause_ms);
        self.ticked_at = Some(now);
        if paused {
            self.heard_at = now;
        }
        let peer = self.peer?;
        let due = matches!(self.step, Step::Idle { again_at, .. } if now >= again_at);
        if !due || self.wait_reason(now).is_some() {
            return None;
        }
        match &self.terms.takeover {
            TakeoverPolicy::Available => Some(self.start_takeover(peer)),
            TakeoverPolicy::TieBreak(_) | TakeoverPolicy::Fence(_) => {
                self.step = Step::Checking;
                Some(Effect::Check(peer, self.terms.takeover.clone()))
            }
            TakeoverPolicy::Off => None,
        }
    }

    /// Returns why this node does not continue alone, or `None` if it need not or is about to.
    #[must_use]
    pub fn waits(&self, now: Mono) -> Option<WaitReason> {
        let peer = self.peer?;
        match &self.step {
            Step::Checking => Some(WaitReason::Checking(peer)),
            Step::Taking => Some(WaitReason::TakingOver(peer)),
            Step::Idle { refused, .. } => self.wait_reason(now).or_else(|| refused.clone()),
        }
    }

    fn wait_reason(&self, now: Mono) -> Option<WaitReason> {
        let peer = self.peer?;
        let after_ms = self.terms.after_ms;
        if !self.seen {
            return Some(WaitReason::NeverSeen(peer));
        }
        if self.stopping {
            return Some(WaitReason::Stopping(peer));
        }
        if now.since(self.heard_at) < after_ms {
            return Some(WaitReason::Silence { peer, after_ms });
        }
        if self.terms.takeover == TakeoverPolicy::Off {
            return Some(WaitReason::Off(peer));
        }
        let led = !self.journal.is_joint || self.journal.leads;
        (self.left_behind || !led).then_some(WaitReason::LeftBehind(peer))
    }

    fn start_takeover(&mut self, peer: NodeId) -> Effect {
        self.step = Step::Taking;
        let generation = next_generation(self.me, peer, self.highest);
        Effect::TakeOver { peer, generation, silent_since: self.heard_at }
    }

    fn retry_later(&mut self, now: Mono, refused: WaitReason) {
        self.step = Step::Idle { again_at: now.plus(self.config.again_ms), refused: Some(refused) };
    }

    fn is_pair(&self) -> bool {
        self.journal.voters.len() == 2 && self.journal.voters.contains(&self.me) && !self.journal.has_witness
    }

    /// Returns the other voter of the pair. If this node has continued alone but another node has a higher generation,
    /// returns that node.
    fn current_peer(&self) -> Option<NodeId> {
        if self.is_pair() {
            return self.journal.voters.iter().copied().find(|node| *node != self.me);
        }
        let sole = self.journal.voters.len() == 1 && self.journal.voters.contains(&self.me);
        self.peer.filter(|_| sole && self.highest > self.journal.generation)
    }

    /// Returns whether this node is the only voter of a history, and the sender of `heartbeat` has a higher generation.
    fn is_deposed_by(&self, heartbeat: &Heartbeat) -> bool {
        let sole = self.journal.voters.len() == 1 && self.journal.voters.contains(&self.me);
        sole && heartbeat.dispatcher_term.generation > self.journal.generation
    }
}

/// Returns the next generation above `highest` that `me` may use: an odd one for the lower node id, an even one for the
/// other.
#[must_use]
pub fn next_generation(me: NodeId, peer: NodeId, highest: Generation) -> Generation {
    highest.after_takeover(Side::of(me, peer))
}

#[cfg(test)]
mod tests;
