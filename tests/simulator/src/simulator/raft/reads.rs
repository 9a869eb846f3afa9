//! Read indexes: the leader confirms a read once a majority has answered a heartbeat that was sent after the request.

use super::log::Membership;
use super::{Raft, RaftEffect};
use relais_core::planted::is_planted as planted;
use relais_protocol::ids::RaftId;
use std::collections::BTreeSet;

/// A read that waits for a majority.
struct Read {
    number: u64,
    index: u64,
    round: u64,
    yes: BTreeSet<RaftId>,
}

/// All waiting reads.
#[derive(Default)]
pub(crate) struct Reads {
    round: u64,
    waiting: Vec<Read>,
}

impl Reads {
    pub(crate) fn round(&self) -> u64 {
        self.round
    }

    /// Fails all waiting reads.
    pub(crate) fn fail_all(&mut self, out: &mut Vec<RaftEffect>) {
        out.extend(self.waiting.drain(..).map(|read| RaftEffect::Readable(read.number, None)));
    }

    /// Notes that `from` answered the heartbeat of `round`, so it still followed this leader.
    pub(crate) fn on_heartbeat_answered(
        &mut self,
        from: RaftId,
        round: u64,
        leader: RaftId,
        members: &Membership,
        out: &mut Vec<RaftEffect>,
    ) {
        self.waiting.retain_mut(|read| {
            if read.round <= round {
                read.yes.insert(from);
            }
            let sure = members.is_majority(|id| id == leader || read.yes.contains(&id));
            if sure {
                out.push(RaftEffect::Readable(read.number, Some(read.index)));
            }
            !sure
        });
    }
}

impl Raft {
    /// Starts a read. `number` identifies it.
    pub(crate) fn read(&mut self, now: u64, number: u64, out: &mut Vec<RaftEffect>) {
        if !self.leads() {
            out.push(RaftEffect::Readable(number, None));
            return;
        }
        let index = self.commit.max(self.first_index);
        if planted("stale-read") {
            out.push(RaftEffect::Readable(number, Some(self.commit)));
            return;
        }
        self.reads.round += 1;
        let round = self.reads.round;
        self.reads.waiting.push(Read { number, index, round, yes: BTreeSet::new() });
        let members = self.log().members().clone();
        self.reads.on_heartbeat_answered(self.id, 0, self.id, &members, out);
        self.heartbeat(now, out);
    }
}
