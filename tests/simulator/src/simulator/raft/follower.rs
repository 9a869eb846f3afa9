//! The follower: votes, appends and snapshots from other nodes.

use super::log::{Entry, Snapshot};
use super::{Append, Appended, Raft, RaftEffect, RaftMessage, VOTE_LEASE_MS};
use relais_core::planted::is_planted as planted;
use relais_protocol::ids::RaftId;
use relais_protocol::message::LogPosition;
use std::sync::Arc;

impl Raft {
    pub(crate) fn may_vote(
        &mut self,
        now: u64,
        from: RaftId,
        term: u64,
        last: LogPosition,
        out: &mut Vec<RaftEffect>,
    ) -> bool {
        let leased = self.heard_leader_at.is_some_and(|at| now <= at + VOTE_LEASE_MS);
        let mine = self.last();
        let shorter = if planted("rank-without-term") { last.index < mine.index } else { last < mine };
        if leased || shorter {
            return false;
        }
        self.step_down_below(term, out);
        let yes = term == self.stable.term && self.stable.voted.is_none_or(|voted| voted == from);
        if yes {
            self.stable.voted = Some(from);
        }
        yes
    }

    pub(crate) fn on_append(&mut self, now: u64, from: RaftId, append: Append, out: &mut Vec<RaftEffect>) {
        let Append { term, before, entries, commit, round } = append;
        if !self.accept_leader(now, from, term, round, out) {
            return;
        }
        let answer =
            |matched, hint| RaftEffect::Send(from, RaftMessage::Appended(Appended { term, matched, hint, round }));
        let base = self.stable.log.base();
        // Purged entries were committed, so they are equal everywhere.
        let known = before.index < base.index || self.stable.log.term_at(before.index) == Some(before.term);
        if !known {
            let hint = before.index.min(self.stable.log.last_index() + 1).max(1);
            out.push(answer(None, hint));
            return;
        }
        let end = before.index + entries.len() as u64;
        let has_grown = self.store(before.index, entries);
        self.commit = self.commit.max(commit.min(end));
        if end <= self.synced {
            out.push(answer(Some(end), 0));
        } else {
            // Reads wait for the heartbeat in this append, so that is answered at once; the entries are acknowledged
            // when they are synced.
            if round > self.answered_round {
                out.push(answer(Some(before.index.min(self.synced)), 0));
            }
            self.pending_acks.push((end, from, term));
            if has_grown {
                out.push(RaftEffect::Sync(end));
            }
        }
        self.answered_round = self.answered_round.max(round);
    }

    /// Returns whether to accept a leader of `term`. If not, it gets the current term.
    fn accept_leader(&mut self, now: u64, from: RaftId, term: u64, round: u64, out: &mut Vec<RaftEffect>) -> bool {
        if term < self.stable.term {
            let answer = Appended { term: self.stable.term, matched: None, hint: 0, round };
            out.push(RaftEffect::Send(from, RaftMessage::Appended(answer)));
            return false;
        }
        self.step_down_below(term, out);
        self.follow(out);
        self.heard_leader_at = Some(now);
        true
    }

    /// Stores `entries` after `at`, replacing entries of other terms. Returns whether there was anything new.
    fn store(&mut self, at: u64, entries: Vec<Entry>) -> bool {
        let mut has_grown = false;
        let base = self.stable.log.base().index;
        for (n, entry) in entries.into_iter().enumerate() {
            let index = at + 1 + n as u64;
            if index <= base {
                continue;
            }
            if self.stable.log.term_at(index).is_some_and(|own| own != entry.term) {
                if index <= self.commit {
                    self.conflict.get_or_insert(index);
                    return has_grown;
                }
                self.stable.log.truncate(index - 1);
                self.synced = self.synced.min(index - 1);
                self.durable = self.durable.min(index - 1);
            }
            if self.stable.log.entry(index).is_none() {
                self.stable.log.push(entry);
                has_grown = true;
            }
        }
        has_grown
    }

    pub(crate) fn on_snapshot(
        &mut self,
        now: u64,
        from: RaftId,
        term: u64,
        snapshot: &Arc<Snapshot>,
        out: &mut Vec<RaftEffect>,
    ) {
        if !self.accept_leader(now, from, term, 0, out) {
            return;
        }
        let at = snapshot.at;
        if at.index > self.commit {
            self.stable.log.install(at, snapshot.members.clone());
            let last = self.stable.log.last_index();
            self.commit = at.index;
            self.synced = self.synced.clamp(at.index, last);
            self.durable = self.durable.clamp(at.index, last);
            self.pending_acks.retain(|(end, ..)| *end <= last);
            out.push(RaftEffect::Install(snapshot.clone()));
        }
        let matched = Some(at.index.min(self.synced));
        out.push(RaftEffect::Send(from, RaftMessage::Appended(Appended { term, matched, hint: 0, round: 0 })));
    }
}
