//! The part of fitness in the election. Gossip says who is fit, and heartbeats say who is alive.
//!
//! An unfit voter is [not ready](super::unready) while a fit voter could take the role. So the fit one goes first, and is brought up
//! to date if its log is shorter. Gossip that is late costs at most a handover, because the journal's vote decides who leads.

use super::{Election, Fitness};
use relais_protocol::ids::NodeId;
use relais_protocol::time::Mono;

impl Election {
    /// Returns whether this node can be the dispatcher. Its heartbeats must say so.
    #[must_use]
    pub fn can_dispatch(&self) -> bool {
        let is_fit_enough = match self.fitness {
            Fitness::Fit => true,
            Fitness::Unfit => !self.has_fit_rival,
            Fitness::CannotWrite => false,
        };
        is_fit_enough && self.ready && !self.config.witness
    }

    /// Returns whether this node may become the dispatcher now. A node that is shutting down does so only if no other voter is
    /// ready, so that the remaining jobs keep their leases when all nodes stop together.
    pub(super) fn may_take_role(&self, now: Mono) -> bool {
        let is_able = self.fitness != Fitness::CannotWrite && !self.config.witness;
        let is_last_resort = !self.ready && is_able && self.best_ready_voter(now, |_| true).is_none();
        self.can_dispatch() || is_last_resort
    }

    /// Returns the voter to which this node should hand its role, if this node is an unfit dispatcher. The role only goes to a
    /// fitter voter, so it never goes back and forth between two unfit ones.
    #[must_use]
    pub fn fitter_successor(&self, now: Mono) -> Option<NodeId> {
        if !self.leads() {
            return None;
        }

        match self.fitness {
            Fitness::Fit => None,
            Fitness::Unfit => self.best_fit_voter(now),
            Fitness::CannotWrite => self.best_fit_voter(now).or_else(|| self.best_ready_voter(now, |_| true)),
        }
    }

    pub(super) fn best_fit_voter(&self, now: Mono) -> Option<NodeId> {
        self.best_ready_voter(now, |node| self.fit_nodes.contains(&node))
    }

    fn best_ready_voter(&self, now: Mono, counts: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let ready = self.live(now).filter(|(node, voter)| voter.ready && counts(*node));
        ready.max_by_key(|(node, voter)| (voter.last_log, *node)).map(|(node, _)| node)
    }
}
