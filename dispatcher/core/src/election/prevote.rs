//! The pre-vote: a candidate asks the other voters whether they, too, believe that the dispatcher is dead.

use super::{Effect, Election, Phase};
use relais_protocol::ids::NodeId;
use relais_protocol::message::{LogPosition, PreVoteReply, PreVoteRequest, Verdict};
use relais_protocol::time::Mono;
use std::collections::BTreeSet;

/// A candidate that asks so often for the same vote does not get the other votes that it needs.
const REQUESTS_IN_VAIN: u32 = 3;

/// A vote that was promised to a candidate. Until it expires, other candidates are refused.
#[derive(Clone, Copy, Debug)]
pub(super) struct PromisedVote {
    pub(super) to: NodeId,
    /// The end of the candidate's log.
    last_log: LogPosition,
    pub(super) until: Mono,
    /// Until then not even a better candidate gets the vote. Repeated requests do not extend this. Otherwise, a
    /// candidate that can't win because others have longer logs could block a vote that the best candidate needs.
    binding_until: Mono,
    /// The number of times that the candidate has asked for it.
    requests: u32,
}

impl Election {
    pub(super) fn on_prevote_request(&mut self, now: Mono, request: &PreVoteRequest, effects: &mut Vec<Effect>) {
        self.update_log(now, request);
        let is_promised_to_other = self.is_promised_to_other(now, request);
        // If this node is not a voter according to its own journal, there are two possible reasons. It may lack the
        // entry that made it a voter; then the candidate needs its vote. Or its vote belongs to a journal that it has
        // lost. Only the candidate can tell which.
        let is_counted = request.journals.contains(&self.journal.id);
        // A node with a longer log that is not a voter never stands. It must not refuse a candidate that can win
        // without it.
        let is_behind = self.is_behind(request.last_log);
        let verdict = if !self.journal.voters.contains(&self.me) && (!is_counted || is_behind) {
            Verdict::NoVoter
        } else if matches!(self.phase, Phase::Leading | Phase::Promoting) || !self.is_dispatcher_dead(now) {
            if let Some(dispatcher) = self.dispatcher.filter(|d| *d != self.me && *d != request.candidate) {
                effects.push(Effect::Probe(dispatcher));
            }
            Verdict::DispatcherHeard
        } else if self.dispatcher_term.generation > request.dispatcher_term.generation {
            // Only the generation matters here. Within one history, the log decides: a restarted node can have the
            // longest log and still not know the latest dispatcher term until there is a leader.
            Verdict::HigherTerm
        } else if is_behind {
            // As in the bully algorithm, a node that refuses a weaker candidate stands itself at once. Otherwise both
            // would wait for each other until this node's back-off from earlier failures ends.
            self.end_back_off(now);
            self.refused_at = Some(now);
            Verdict::LogLonger
        } else if !is_counted {
            Verdict::NoVoter
        } else if is_promised_to_other {
            Verdict::ConfirmedAnother
        } else {
            if matches!(self.phase, Phase::PreVote { .. }) {
                self.phase = Phase::Following;
            }
            self.promise_vote(now, request.candidate, request.last_log);
            Verdict::Yes
        };
        let refuses_votes_ms = self.votes_from().since(now);
        let answer = PreVoteReply { round: request.round, from: self.me, verdict, refuses_votes_ms };
        effects.push(Effect::Answer(request.candidate, answer));
    }

    /// Returns whether a log that ends at `last_log` lacks entries of this one.
    fn is_behind(&self, last_log: LogPosition) -> bool {
        if crate::planted::is_planted("rank-without-term") {
            return self.journal.last_log.index > last_log.index;
        }
        self.journal.last_log > last_log
    }

    /// Returns when this node's journal will grant votes again: one vote lease after it last heard its leader.
    fn votes_from(&self) -> Mono {
        self.heard_at.max(self.journal_heard_at).plus(self.config.vote_lease_ms)
    }

    /// Stores the end of the candidate's log, which is newer in this request than in its last heartbeat.
    fn update_log(&mut self, now: Mono, request: &PreVoteRequest) {
        if let Some(voter) = self.voters.get_mut(&request.candidate) {
            if now.since(voter.heard_at) >= self.local_config.lease_ms {
                // The request ends a gap, so the heartbeats behind it may be old.
                voter.steady_since = now;
            }
            voter.last_log = request.last_log;
            voter.heard_at = now;
        }
    }

    /// Returns whether this vote is promised to another candidate. This node's own candidacy gives way to a better
    /// candidate until a majority has agreed to it. This is the rule of the bully algorithm. Without it, two candidates
    /// with outdated information about each other's logs would block one another. A vote that was promised to another
    /// candidate goes to one with a longer log, but only after the first one has had time to stand.
    fn is_promised_to_other(&self, now: Mono, request: &PreVoteRequest) -> bool {
        let Some(vote) = self.promised.filter(|vote| vote.until > now) else { return false };
        let (candidate, mine) = ((request.last_log, request.candidate), (self.journal.last_log, self.me));
        let gives_way = if vote.to == self.me {
            candidate > mine && matches!(self.phase, Phase::PreVote { .. } | Phase::Following)
        } else if vote.requests >= REQUESTS_IN_VAIN {
            // Two equal candidates without a link between them can't give way to each other, and would each keep half of the votes.
            candidate > (vote.last_log, vote.to) && now >= vote.binding_until
        } else {
            // If the new candidate's log is not longer, it can't do better, and there would only be two candidates.
            request.last_log > vote.last_log && now >= vote.binding_until
        };
        vote.to != request.candidate && !gives_way
    }

    fn promise_vote(&mut self, now: Mono, to: NodeId, last_log: LogPosition) {
        let until = now.plus(self.config.confirm_hold_ms);
        let again = self.promised.filter(|vote| vote.to == to && vote.until > now);
        let binding_until = again.map_or(until, |vote| vote.binding_until);
        let requests = again.map_or(1, |vote| vote.requests.saturating_add(1));
        self.promised = Some(PromisedVote { to, last_log, until, binding_until, requests });
    }

    pub(super) fn on_prevote_answer(&mut self, now: Mono, answer: &PreVoteReply) {
        let has_given_way = self.phase == Phase::Following && self.promised.is_some_and(|vote| vote.to != self.me);
        if answer.verdict == Verdict::LogLonger && answer.round == self.round && has_given_way {
            // This node has withdrawn for another candidate that is not better than itself. The longer log is a reason
            // to back off anyway.
            self.back_off(now);
        }
        let journal = &self.journal;
        let Phase::PreVote { round, until, yes } = &mut self.phase else { return };
        // Votes are only valid during the round. After a pause of this process they prove nothing.
        if *round != answer.round || now >= *until || answer.verdict == Verdict::NoVoter {
            return;
        }
        if answer.verdict == Verdict::Yes && journal.voters.contains(&answer.from) {
            yes.insert(answer.from);
        }
        // During a change of voters, both the old and the new ones need a majority. An election that can't succeed
        // still raises the raft term, which hinders other candidates.
        if journal.agree(|node| yes.contains(node)) {
            // Before the vote leases have expired here and at the others, an election would fail and cost a round.
            let stand_at = self.votes_from().max(now.plus(answer.refuses_votes_ms));
            self.phase = Phase::Confirmed { stand_at };
            self.confirmed_at = Some(now);
        } else if answer.verdict == Verdict::LogLonger {
            // Another voter has a longer log, and it is its turn. After repeated refusals this node asks less often,
            // since each request blocks the votes of others for a while.
            self.promised = None;
            self.phase = Phase::Following;
            self.back_off(now);
            self.back_off_until = self.back_off_until.max(now.plus(self.config.rank_step_ms));
        } else if answer.verdict != Verdict::Yes {
            self.refused_for_promise |= answer.verdict == Verdict::ConfirmedAnother;
            // The others may still be a majority. But in a small cluster it is faster to ask again soon than to wait.
            let until = now.plus(2);
            if let Phase::PreVote { until: end, .. } = &mut self.phase {
                *end = (*end).min(until.max(now));
            }
        }
    }

    pub(super) fn start_prevote(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        self.round += 1;
        self.refused_for_promise = false;
        self.promise_vote(now, self.me, self.journal.last_log);
        let request = PreVoteRequest {
            candidate: self.me,
            round: self.round,
            last_log: self.journal.last_log,
            dispatcher_term: self.dispatcher_term,
            journals: self.journal.journals.clone(),
        };
        let until = now.plus(self.config.round_ms);
        self.phase = Phase::PreVote { round: self.round, until, yes: BTreeSet::from([self.me]) };
        let others: Vec<NodeId> = self.journal.voters.iter().copied().filter(|node| *node != self.me).collect();
        if others.is_empty() || crate::planted::is_planted("confirm-round-skipped") {
            self.stand(now, effects);
        } else {
            effects.push(Effect::Ask(others, request));
        }
    }
}
