//! A member as the caller sees it, and the effects of its changes.

use super::Effect;
use super::node_status::NodeStatus;
use relais_protocol::ids::{Incarnation, NodeId};

/// The identity of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Its id.
    pub node: NodeId,
    /// The run of its process. Each run has a higher number than the one before.
    pub incarnation: Incarnation,
}

/// The state of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// It answers.
    Alive,
    /// It did not answer recently.
    Suspect,
    /// It is gone.
    Down,
}

/// A member, as gossip knows it.
#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    /// Its id.
    pub node: NodeId,
    /// The run of its process.
    pub incarnation: Incarnation,
    /// Its state.
    pub state: MemberState,
    /// The latest status of that run, if any has come.
    pub status: Option<NodeStatus>,
    /// Milliseconds since it was last heard, directly or by a newer status; `None` if never.
    pub heard_ms: Option<u64>,
}

impl From<foca::State> for MemberState {
    fn from(state: foca::State) -> Self {
        match state {
            foca::State::Alive => Self::Alive,
            foca::State::Suspect => Self::Suspect,
            foca::State::Down => Self::Down,
        }
    }
}

/// Adds the effects of a change of one member from `before` to `now`.
pub(super) fn report_change(
    node: NodeId,
    before: Option<(Incarnation, MemberState)>,
    now: (Incarnation, MemberState),
    effects: &mut Vec<Effect>,
) {
    let (incarnation, state) = now;
    let was_up = before.filter(|(_, state)| *state != MemberState::Down);
    let same_run = was_up.filter(|(run, _)| *run == incarnation);
    if let Some((run, _)) = was_up
        && (same_run.is_none() || state == MemberState::Down)
    {
        effects.push(Effect::Down(node, run));
    }
    if state == MemberState::Down {
        return;
    }
    if same_run.is_none() {
        effects.push(Effect::Up(node, incarnation));
    }
    match (same_run.map(|(_, state)| state), state) {
        (Some(MemberState::Suspect), MemberState::Alive) => effects.push(Effect::Recovered(node, incarnation)),
        (_, MemberState::Suspect) => effects.push(Effect::Suspect(node, incarnation)),
        _ => {}
    }
}
