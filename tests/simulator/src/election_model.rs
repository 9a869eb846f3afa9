//! A model of election and fencing that is small enough to visit every reachable state with `stateright`: three voters,
//! submits, orders, and a bounded number of faults.
//!
//! ```text
//!   suspects, or nobody acts      a majority voted         on two disks           its journal follows
//! Follower ─────────────► Candidate ─────────► Leader ─────────────► acting ──────────────► (no more)
//!    a second node agrees           adds Promote    Promote committed    orders, accepts submits
//! ```
//!
//! The [`properties`] hold in every state: one dispatcher acts in each epoch; no acknowledged record is missing from
//! the journal of a later epoch; committed journals agree; no worker obeys a lower epoch after a higher one; a false
//! suspicion of one node deposes no dispatcher. The model also proves that it can fail: interesting states must be reachable,
//! and each [`Mutation`] must break a property.
//!
//! The model runs none of the product's code, which has timers and state that never recurs. These are the abstractions,
//! and why the product can't do more than the model:
//!
//! - **Time** does not exist. A lease, a back-off or a rank only forbids a step for a while; here the step is always
//!   possible. The vote lease of followers is left out for the same reason.
//! - **Messages** of the journal and orders arrive never, once or often, in any order. A lost message never arrives. A
//!   refusal is silence. With [`ElectionModel::drops_stale_messages`], a message is dropped once it can change nothing; a test
//!   compares that with a model that keeps all messages.
//! - **Heartbeats** are left out except for what they prevent: a node that holds the vote of an acting dispatcher must
//!   wrongly suspect it before it can believe it dead. The confirm round and the election after it are one step.
//! - **Votes** are (term, node), ordered as in openraft: two nodes can lead in one term.
//! - **Appends** carry the leader's whole journal. The blank entry of a new leader and its `Promote` are one entry. A
//!   follower syncs before it answers. A leader's own disk can be late, and a crash leaves any part of what is not
//!   synced.
//! - **The commit index of followers** is left out. Leaders commit, and are compared with each other.
//! - **The ledger** is the number of `Promote` entries, and the rule that a submit of another epoch is void. The
//!   acknowledgement comes with the commit, the earliest possible time.
//! - **A dispatcher** acts until it learns that it lost the leadership, or resigns. It can leave a batch that reaches
//!   the journal later. It counts as giving an order in each epoch in which it acts.
//! - **A crash** and the restart are one step: a node that is down hears nothing and says nothing.
//! - Voter changes, snapshots, damage, handovers and pairs are left to the simulator.

mod bounds;
mod journal;
pub mod properties;
mod state;
mod transitions;

pub use bounds::{Bounds, Mutation};
pub use journal::{ENTRIES_MAX, End, Entry, Incarnation, Journal, RaftVote, Record, Submit};
pub use state::{Ack, Faults, Message, NODES, Node, Role, SUBMITS_MAX, State};
pub use transitions::Action;

use stateright::{Model, Property};
use transitions::Step;

/// The model.
#[derive(Clone, Copy, Debug)]
pub struct ElectionModel {
    /// The bounds of the model.
    pub bounds: Bounds,
    /// The planted mistake.
    pub mutation: Option<Mutation>,
    /// True if messages that can change nothing any more are dropped. This merges many states into one, and must not
    /// change the result.
    pub drops_stale_messages: bool,
}

impl ElectionModel {
    /// Returns the model without a mistake.
    ///
    /// # Panics
    /// When `bounds` need a longer journal or more submits than there is room for: such a model would miss states.
    #[must_use]
    pub fn new(bounds: Bounds) -> Self {
        assert!(bounds.entries() <= ENTRIES_MAX, "{bounds:?} need a longer journal");
        assert!(usize::from(bounds.submits) <= SUBMITS_MAX, "{bounds:?} need more room for submits");
        Self { bounds, mutation: None, drops_stale_messages: true }
    }
}

impl Model for ElectionModel {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State::healthy()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        transitions::possible(state, &self.bounds, self.mutation, actions);
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut step = Step { state: last.clone(), mutation: self.mutation };
        let changed = step.take(action);
        if self.drops_stale_messages {
            step.state.drop_stale_messages();
        }
        changed.then_some(step.state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all()
    }
}
