//! The state of the model: three nodes, the messages that can still arrive, and the facts that the properties need.

use super::journal::{End, Entry, Incarnation, Journal, RaftVote, Record, Submit};

/// The number of nodes, all of which vote.
pub const NODES: u8 = 3;
/// The largest number of submits.
pub const SUBMITS_MAX: usize = 2;

/// The role of a node in the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Role {
    /// The node follows.
    Follower,
    /// The node is a candidate. Each bit is a vote for it.
    Candidate(u8),
    /// The node leads.
    Leader {
        /// The number of entries that each node has synced, as far as the leader knows.
        matched: [u8; NODES as usize],
        /// The number of committed entries that it knows of.
        commit: u8,
    },
}

/// A node. [`Node::after_crash`] returns what survives a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Node {
    /// The highest vote that it gave or heard of a leader. It is synced before it is sent.
    pub vote: RaftVote,
    /// The journal.
    pub journal: Journal,
    /// The number of synced entries.
    pub synced: u8,
    /// The current run of its process.
    pub run: Incarnation,
    /// The highest epoch that its worker obeyed. It is synced before the worker obeys.
    pub remembered: u8,
    /// The role in the journal.
    pub role: Role,
    /// True if it wrongly believes that the living dispatcher is dead.
    pub suspects_wrongly: bool,
    /// The epoch in which it acts as the dispatcher, or 0. It can end later than the leadership; fencing exists for the
    /// time in between.
    pub acting: u8,
    /// A submit that it accepted as the dispatcher and has not proposed yet.
    pub queued: Option<Submit>,
}

impl Node {
    /// Returns whether its journal leads.
    #[must_use]
    pub fn leads(&self) -> bool {
        matches!(self.role, Role::Leader { .. })
    }

    /// Returns whether its own `Promote` is not committed yet.
    #[must_use]
    pub fn is_promoting(&self) -> bool {
        match self.role {
            Role::Leader { commit, .. } => self.journal.last_promote_by(self.vote) > commit,
            _ => false,
        }
    }

    /// Accepts a higher vote and follows its leader.
    pub fn follow(&mut self, vote: RaftVote) {
        if vote > self.vote {
            self.vote = vote;
            self.role = Role::Follower;
            self.suspects_wrongly = false;
        }
    }

    /// Returns the node after a crash and a restart, with `kept` entries of its journal: all synced ones and any part
    /// of the others.
    #[must_use]
    pub fn after_crash(&self, kept: u8) -> Self {
        Self {
            journal: self.journal.first(kept),
            synced: kept,
            run: Incarnation { restarts: self.run.restarts + 1, ..self.run },
            role: Role::Follower,
            suspects_wrongly: false,
            acting: 0,
            queued: None,
            ..*self
        }
    }
}

/// A message. It can arrive never, once or often, in any order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Message {
    /// The candidate requests the vote of this node.
    Vote(u8, RaftVote, End),
    /// A node gives its vote.
    Voted(RaftVote, u8),
    /// The leader sends its journal to this node.
    Append(u8, RaftVote, Journal),
    /// A node has synced this number of the leader's entries.
    Appended(RaftVote, u8, u8),
    /// The dispatcher of an epoch sends an order to every worker.
    Order(u8, Incarnation),
}

/// An acknowledged submit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Ack {
    /// The submit.
    pub submit: Submit,
    /// The dispatcher that acknowledged it.
    pub by: Incarnation,
}

/// The faults so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Faults {
    /// Crashes, each with the start after it.
    pub crashes: u8,
    /// The number of false suspicions.
    pub suspicions: u8,
    /// The number of resignations.
    pub resignations: u8,
}

/// A state of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    /// The nodes.
    pub nodes: [Node; NODES as usize],
    /// The messages that can still arrive, sorted.
    pub messages: Vec<Message>,
    /// The number of elections.
    pub candidacies: u8,
    /// The number of submits.
    pub submits: u8,
    /// The faults.
    pub faults: Faults,
    /// The longest committed journal that any leader knew.
    pub committed: Journal,
    /// True if two leaders had different committed journals.
    pub diverged: bool,
    /// The acknowledgements, by number of the submit.
    pub acks: [Option<Ack>; SUBMITS_MAX],
    /// The highest epoch that each worker obeyed.
    pub obeyed: [u8; NODES as usize],
    /// True if a worker obeyed a lower epoch after a higher one.
    pub obeyed_lower: bool,
}

impl State {
    /// Returns a healthy cluster. Node 0 is the dispatcher of epoch 1, and all nodes know it.
    #[must_use]
    pub fn healthy() -> Self {
        let vote = RaftVote::new(1, 0);
        let first = Incarnation::default();
        let mut journal = Journal::default();
        journal.push(Entry { vote, record: Record::Promote(first) });
        let node = |node| Node {
            vote,
            journal,
            synced: 1,
            run: Incarnation { node, restarts: 0 },
            remembered: 1,
            role: Role::Follower,
            suspects_wrongly: false,
            acting: 0,
            queued: None,
        };
        let leader = Node { role: Role::Leader { matched: [1; 3], commit: 1 }, acting: 1, ..node(0) };
        Self {
            nodes: [leader, node(1), node(2)],
            messages: vec![Message::Order(1, first)],
            candidacies: 0,
            submits: 0,
            faults: Faults::default(),
            committed: journal,
            diverged: false,
            acks: [None; SUBMITS_MAX],
            obeyed: [1; 3],
            obeyed_lower: false,
        }
    }

    /// Returns a node.
    #[must_use]
    pub fn node(&self, node: u8) -> &Node {
        &self.nodes[usize::from(node)]
    }

    /// Returns a node to change it.
    pub fn node_mut(&mut self, node: u8) -> &mut Node {
        &mut self.nodes[usize::from(node)]
    }

    /// Sends a message, unless it was sent before.
    pub fn say(&mut self, message: Message) {
        if let Err(place) = self.messages.binary_search(&message) {
            self.messages.insert(place, message);
        }
    }

    /// Returns whether `node` believes the dispatcher dead: it suspects it wrongly, or no dispatcher with its vote
    /// acts.
    #[must_use]
    pub fn believes_dead(&self, node: u8) -> bool {
        let me = self.node(node);
        let hears = |other: &Node| other.run.node != node && other.acting > 0 && other.vote == me.vote;
        me.suspects_wrongly || !self.nodes.iter().any(hears)
    }

    /// Returns whether `run` appears in a journal, an order or an acknowledgement.
    #[must_use]
    pub fn is_known(&self, run: Incarnation) -> bool {
        let entered = |journal: &Journal| journal.entries().any(|(_, entry)| entry.record == Record::Promote(run));
        self.nodes.iter().any(|node| entered(&node.journal))
            || self.acks.iter().flatten().any(|ack| ack.by == run)
            || entered(&self.committed)
            || self.messages.iter().any(|message| match message {
                Message::Append(_, _, journal) => entered(journal),
                Message::Order(_, by) => *by == run,
                _ => false,
            })
    }

    /// Drops messages that can change nothing any more: those with a lower vote than their receiver has, and those that
    /// would have the same effect again.
    pub fn drop_stale_messages(&mut self) {
        let nodes = self.nodes;
        let node = |node: u8| &nodes[usize::from(node)];
        self.messages.retain(|message| match message {
            Message::Vote(to, vote, _) => node(*to).vote < *vote,
            Message::Append(to, vote, journal) => {
                let hearer = node(*to);
                hearer.vote < *vote || (hearer.vote == *vote && !journal.is_prefix_of(&hearer.journal))
            }
            Message::Voted(vote, by) => {
                let candidate = node(vote.node());
                let waits = matches!(candidate.role, Role::Candidate(votes) if votes & (1 << by) == 0);
                candidate.vote == *vote && waits
            }
            Message::Appended(vote, by, len) => {
                let leader = node(vote.node());
                let waits = matches!(leader.role, Role::Leader { matched, .. } if matched[usize::from(*by)] < *len);
                leader.vote == *vote && waits
            }
            Message::Order(..) => true,
        });
    }
}
