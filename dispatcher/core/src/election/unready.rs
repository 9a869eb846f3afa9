//! Elections of voters that can't be the dispatcher: those that are not ready, and witnesses. If no ready voter has a
//! log that is long enough to win, such a voter leads the journal for a moment. It brings a ready voter up to date and
//! hands over to it. It never becomes the dispatcher.
//!
//! ```text
//!  n2 (ready, short log) ──asks──► witness: refuses, its log is longer       n2 can't win
//!  witness (long log)    ──asks──► n2: agrees ──► witness leads the journal ──entries──► n2 wins
//! ```

use super::{Effect, Election, Phase};
use relais_protocol::ids::NodeId;
use relais_protocol::message::LogPosition;
use relais_protocol::time::Mono;

/// How long voters that are not ready wait, in steps of the ranking. By then the ready ones have sent the length of
/// their logs, or one has become the dispatcher.
pub(super) const UNREADY_WAIT_STEPS: u64 = 2;

/// A voter that is running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RunningVoter {
    pub(super) node: NodeId,
    pub(super) last_log: LogPosition,
    pub(super) can_dispatch: bool,
}

/// Returns whether `me`, which is not ready, must stand. `voters` is the number of all voters, and `up` are those that
/// are running. This is the case if a ready one is running, no ready one could win, and `me` has the best log of the
/// others.
pub(super) fn is_needed(me: NodeId, voters: usize, up: &[RunningVoter]) -> bool {
    let could_win = |log: LogPosition| up.iter().filter(|other| other.last_log <= log).count() * 2 > voters;
    let mut can_dispatch = up.iter().filter(|other| other.can_dispatch).peekable();
    if can_dispatch.peek().is_none() || can_dispatch.any(|other| could_win(other.last_log)) {
        return false;
    }
    let best = up.iter().filter(|other| !other.can_dispatch).max_by_key(|other| (other.last_log, other.node));
    best.is_some_and(|best| best.node == me && could_win(best.last_log))
}

impl Election {
    /// Returns whether this node must stand although it can't be the dispatcher.
    pub(super) fn must_stand(&self, now: Mono) -> bool {
        let mine = RunningVoter { node: self.me, last_log: self.journal.last_log, can_dispatch: self.can_dispatch() };
        let others = self.live(now).map(|(node, voter)| RunningVoter {
            node,
            last_log: voter.last_log,
            can_dispatch: voter.ready,
        });
        let up: Vec<RunningVoter> = others.chain([mine]).collect();
        is_needed(self.me, self.journal.voters.len(), &up)
    }

    /// Starts handing over: this node leads the journal but can't be the dispatcher.
    pub(super) fn begin_handover(&mut self) {
        self.promised = None;
        self.phase = Phase::HandingOver { requested_at: Mono(0) };
    }

    /// Hands over to the best ready voter, or becomes the dispatcher if this node has become ready.
    pub(super) fn hand_over(&mut self, now: Mono, requested_at: Mono, effects: &mut Vec<Effect>) {
        if self.may_take_role(now) {
            self.phase = Phase::Promoting;
            effects.push(Effect::Promote);
            return;
        }
        if requested_at != Mono(0) && now.since(requested_at) < self.config.round_ms {
            return;
        }
        let ready = self.live(now).filter(|(_, voter)| voter.ready);
        if let Some((candidate, _)) = ready.max_by_key(|(node, voter)| (voter.last_log, *node)) {
            self.phase = Phase::HandingOver { requested_at: now };
            effects.push(Effect::HandOver(candidate));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn up(rows: &[(u32, u64, bool)]) -> Vec<RunningVoter> {
        let row = |(node, index, can_dispatch): &(u32, u64, bool)| RunningVoter {
            node: NodeId(*node),
            last_log: LogPosition::new(1, *index),
            can_dispatch: *can_dispatch,
        };
        rows.iter().map(row).collect()
    }

    #[test]
    fn voters_that_are_not_ready_stand_only_if_no_ready_one_can_win() {
        let cases = [
            ("equal logs", 3, up(&[(2, 9, true), (3, 9, false)]), false),
            ("the witness has a longer log", 3, up(&[(2, 8, true), (3, 9, false)]), true),
            (
                "a ready voter has as many entries as a majority",
                3,
                up(&[(1, 8, true), (2, 7, true), (3, 9, false)]),
                false,
            ),
            ("no ready voter is running", 3, up(&[(2, 8, false), (3, 9, false)]), false),
            ("no majority is running", 5, up(&[(2, 8, true), (3, 9, false)]), false),
            (
                "another voter that is not ready has a longer log",
                3,
                up(&[(1, 8, true), (3, 9, false), (4, 10, false)]),
                false,
            ),
            (
                "another one with an equal log has a higher id",
                5,
                up(&[(1, 8, true), (3, 9, false), (4, 9, false)]),
                false,
            ),
            ("a single voter", 1, up(&[(3, 9, false)]), false),
        ];
        for (what, voters, up, needed) in cases {
            assert_eq!(is_needed(NodeId(3), voters, &up), needed, "{what}");
        }
    }
}
