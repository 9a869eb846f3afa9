//! Ranks the voters by how suitable they are as the next dispatcher.

use super::{Candidate, CandidateStatus, Effect, Election, Voter};
use relais_protocol::ids::NodeId;
use relais_protocol::message::LogPosition;
use relais_protocol::time::Mono;

/// The least time between two proofs of a majority, in ms. Each one wakes the dispatcher.
const PROOF_INTERVAL_MS: u64 = 180;

impl Election {
    /// Returns how many live, ready voters rank higher: they have a longer log, or an equal one and a higher id (the
    /// bully algorithm, Garcia-Molina 1982).
    pub(super) fn better_candidates(&self, now: Mono) -> usize {
        let mine = (self.journal.last_log, self.me);
        let live = self.live(now);
        if crate::planted::is_planted("rank-without-term") {
            let mine = (self.journal.last_log.index, self.me);
            return live.filter(|(node, voter)| voter.ready && (voter.last_log.index, *node) > mine).count();
        }
        live.filter(|(node, voter)| voter.ready && (voter.last_log, *node) > mine).count()
    }

    /// Returns the voters in the order in which they would become the dispatcher, the best one first.
    #[must_use]
    pub fn ranking(&self, now: Mono) -> Vec<Candidate> {
        let rows: Vec<_> = self.journal.voters.iter().map(|node| self.rank_of(now, *node)).collect();
        let best =
            rows.iter().filter(|(claim, ..)| *claim != CandidateStatus::Unheard).map(|(_, log, _)| log.index).max();
        let mut ranked = rows;
        ranked.sort_by_key(|(claim, log, node)| (*claim, std::cmp::Reverse((*log, *node))));
        let candidate = |(claim, log, node): &(CandidateStatus, LogPosition, NodeId)| Candidate {
            node: *node,
            claim: *claim,
            behind: best.unwrap_or(0).saturating_sub(log.index),
        };
        ranked.iter().map(candidate).collect()
    }

    fn rank_of(&self, now: Mono, node: NodeId) -> (CandidateStatus, LogPosition, NodeId) {
        let (live, ready, log) = if node == self.me {
            (true, self.can_dispatch(), self.journal.last_log)
        } else {
            let voter = self.voters.get(&node);
            let live = voter.is_some_and(|voter| self.is_live(now, voter));
            (live, voter.is_some_and(|voter| voter.ready), voter.map_or_else(LogPosition::default, |v| v.last_log))
        };
        let claim = match (live, self.heard_dispatcher(now) == Some(node), ready) {
            (false, ..) => CandidateStatus::Unheard,
            (_, true, _) => CandidateStatus::Dispatches,
            (_, _, true) => CandidateStatus::Ready,
            _ => CandidateStatus::NotReady,
        };
        (claim, log, node)
    }

    /// Returns whether a majority of the voters, including this node, was heard within a lease and follows no other
    /// node.
    pub(super) fn hears_majority(&self, now: Mono) -> bool {
        self.journal.agree(|node| {
            *node == self.me
                || self.voters.get(node).is_some_and(|voter| {
                    let fresh = now.since(voter.heard_at) < self.config.lease_ms;
                    fresh && voter.hears.is_none_or(|heard| heard == self.me)
                })
        })
    }

    /// Tells the dispatcher the latest time at which a majority followed it, if that has moved on.
    pub(super) fn prove_majority(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let followed = |at: &Mono| {
            let is_follower = |node: &NodeId| self.voters.get(node).is_some_and(|voter| voter.followed_at >= *at);
            self.journal.agree(|node| *node == self.me || is_follower(node))
        };
        let times = self.voters.values().map(|voter| voter.followed_at).chain([now]);
        if let Some(at) = times.filter(|at| at.since(self.proven_at) >= PROOF_INTERVAL_MS).filter(followed).max() {
            self.proven_at = at;
            effects.push(Effect::MajorityHeard(at));
        }
    }

    pub(super) fn live(&self, now: Mono) -> impl Iterator<Item = (NodeId, &Voter)> {
        let others = self.voters.iter().filter(|(node, _)| **node != self.me && self.journal.voters.contains(node));
        let alive = others.filter(move |(_, voter)| self.is_live(now, voter));
        let dead = self.dispatcher;
        alive.filter(move |(node, _)| dead != Some(**node)).map(|(node, voter)| (*node, voter))
    }

    pub(super) fn is_live(&self, now: Mono, voter: &Voter) -> bool {
        now.since(voter.heard_at) < self.config.lease_ms
    }
}
