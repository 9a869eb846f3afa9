//! Membership changes on the leader: one at a time, each committed before the next, voters through a joint set.

use super::log::{Membership, Payload};
use super::{Progress, Raft, RaftEffect, Role};
use relais_core::planted::is_planted as planted;
use relais_protocol::ids::RaftId;
use std::collections::BTreeSet;
use std::sync::Arc;

/// How many entries a learner may lack when it becomes a voter.
const LEARNER_LAG_MAX: u64 = 64;

impl Raft {
    /// Returns whether a membership change can start now.
    pub(crate) fn may_change(&self) -> bool {
        let settled = self.commit >= self.log().last_change() && self.commit >= self.first_index;
        self.leads() && settled && !self.log().members().is_joint()
    }

    /// Returns whether `id` has nearly the whole log.
    pub(crate) fn is_caught_up(&self, id: RaftId) -> bool {
        let matched = self.progress.get(&id).map_or(0, |progress| progress.matched);
        matched > 0 && matched + LEARNER_LAG_MAX >= self.log().last_index()
    }

    pub(crate) fn add_learner(&mut self, now: u64, id: RaftId, out: &mut Vec<RaftEffect>) {
        let mut members = Membership::clone(self.log().members());
        members.learners.insert(id);
        self.change(now, members, out);
    }

    pub(crate) fn remove_learner(&mut self, now: u64, id: RaftId, out: &mut Vec<RaftEffect>) {
        let mut members = Membership::clone(self.log().members());
        members.learners.remove(&id);
        self.change(now, members, out);
    }

    pub(crate) fn change_voters(&mut self, now: u64, to: BTreeSet<RaftId>, out: &mut Vec<RaftEffect>) {
        let mut members = Membership::clone(self.log().members());
        members.learners.retain(|id| !to.contains(id));
        if planted("joint-set-skipped") {
            members.sets.clear();
        }
        members.sets.push(to);
        self.change(now, members, out);
    }

    fn change(&mut self, now: u64, members: Membership, out: &mut Vec<RaftEffect>) {
        if self.may_change() {
            self.append_own(now, Payload::Membership(Arc::new(members)), out);
            self.update_progress();
            self.send_all(now, false, out);
        }
    }

    /// Replaces a committed joint set by the new one. A leader that is no member steps down.
    pub(crate) fn finish_change(&mut self, now: u64, out: &mut Vec<RaftEffect>) {
        if self.commit < self.log().last_change() {
            return;
        }
        let members = self.log().members().clone();
        if members.is_joint() {
            let sets = members.sets.last().cloned().into_iter().collect();
            let uniform = Membership { sets, learners: members.learners.clone() };
            self.append_own(now, Payload::Membership(Arc::new(uniform)), out);
            self.update_progress();
        } else if !members.is_voter(self.id) {
            self.role = Role::Follower;
            self.reads.fail_all(out);
        }
    }

    /// Updates the list of followers to the current membership.
    pub(crate) fn update_progress(&mut self) {
        let all = self.log().members().all();
        let next = self.log().last_index() + 1;
        self.progress.retain(|id, _| all.contains(id));
        for id in all.into_iter().filter(|id| *id != self.id) {
            self.progress.entry(id).or_insert(Progress { next, ..Progress::default() });
        }
    }
}
