//! Decides when a voter stands for election as the dispatcher. It follows the bully algorithm among the ready voters,
//! and a majority must agree. The logic does no IO: heartbeats, replies and the time are arguments, and actions are
//! return values.
//!
//! ```text
//!               heartbeat of a dispatcher
//!   ┌────────────────────────────────────────────────┐
//!   ▼                                                │
//! Following ──dispatcher dead, my turn──► PreVote ──majority agrees──► Standing ──journal leads──► Promoting
//!   ▲  ▲                                     │ refused, or timeout        │ timeout                   │ committed
//!   │  └──────────────── back-off ───────────┴────────────────────────────┘                           ▼
//!   └──────────── higher term, or the journal has another leader ◄────────── Resigned ◄────────── Leading
//!                                                                       no majority for two leases
//! ```
//!
//! Nobody stands while a dispatcher is heard, that is, while heartbeats of the current dispatcher term arrive. A
//! dispatcher counts as dead after evidence (it said goodbye, or its kernel reports that its port is closed) or after
//! silence for a lease. Before it stands, a voter asks the others whether they, too, believe that the dispatcher is
//! dead. This is the pre-vote of Ongaro's thesis (section 9.6) with a different question. The vote of the journal is
//! what counts in the end: this module can't create two dispatchers with the same epoch.

mod fitness;
mod histories;
mod patience;
mod prevote;
mod ranking;
mod types;
mod unready;

pub use types::{Candidate, CandidateStatus, Cause, Effect, ElectionConfig, Fitness, Input, JournalView};

use patience::Patience;
use prevote::PromisedVote;
use relais_protocol::backoff::Backoff;
use relais_protocol::ids::{DispatcherTerm, NodeId};
use relais_protocol::message::{Heartbeat, LogPosition, PreVoteRequest};
use relais_protocol::time::Mono;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    Following,
    PreVote {
        round: u64,
        until: Mono,
        yes: BTreeSet<NodeId>,
    },
    Confirmed {
        stand_at: Mono,
    },
    Candidate {
        until: Mono,
    },
    Promoting,
    /// Leads the journal, but can't be the dispatcher. Brings another voter up to date and hands over to it.
    /// `requested_at` is the time of the last request to do so.
    HandingOver {
        requested_at: Mono,
    },
    Leading,
    Resigned,
}

#[derive(Clone, Debug)]
struct Voter {
    heard_at: Mono,
    last_log: LogPosition,
    ready: bool,
    hears: Option<NodeId>,
    /// Since when its heartbeats have arrived without a gap.
    steady_since: Mono,
    /// The last time at which it certainly followed no other node.
    followed_at: Mono,
}

/// The election logic of one node.
pub struct Election {
    /// The timing on a local network.
    local_config: ElectionConfig,
    /// The timing at the present distance between the voters.
    config: ElectionConfig,
    me: NodeId,
    seed: u64,
    journal: JournalView,
    ready: bool,
    fitness: Fitness,
    fit_nodes: BTreeSet<NodeId>,
    /// Whether a fit voter could take the role, as of the last input.
    has_fit_rival: bool,
    dispatcher_term: DispatcherTerm,
    dispatcher: Option<NodeId>,
    heard_at: Mono,
    /// Whether the last heartbeat of `dispatcher` said that it dispatches.
    was_dispatching: bool,
    journal_heard_at: Mono,
    gone: bool,
    voters: BTreeMap<NodeId, Voter>,
    phase: Phase,
    cause: Cause,
    suspected_at: Option<Mono>,
    confirmed_at: Option<Mono>,
    promised: Option<PromisedVote>,
    probed_at: Mono,
    back_off_until: Mono,
    failures: u32,
    patience: Patience,
    round: u64,
    /// Whether a voter refused in the last round because it had promised its vote to another candidate.
    refused_for_promise: bool,
    /// When this node last refused a candidate because its own log is longer.
    refused_at: Option<Mono>,
    majority_at: Mono,
    /// The time in the last [`Effect::MajorityHeard`].
    proven_at: Mono,
    overtaken: bool,
}

impl Election {
    /// Returns the logic of a node that has not heard any other node yet. `seed` randomizes its back-off.
    #[must_use]
    pub fn new(config: ElectionConfig, me: NodeId, seed: u64, now: Mono) -> Self {
        Self {
            local_config: config,
            config,
            me,
            seed,
            journal: JournalView::default(),
            ready: true,
            fitness: Fitness::Fit,
            fit_nodes: BTreeSet::new(),
            has_fit_rival: false,
            dispatcher_term: DispatcherTerm::default(),
            dispatcher: None,
            heard_at: now,
            was_dispatching: false,
            journal_heard_at: Mono(0),
            gone: false,
            voters: BTreeMap::new(),
            phase: Phase::Following,
            cause: Cause::Start,
            suspected_at: None,
            confirmed_at: None,
            promised: None,
            probed_at: Mono(0),
            back_off_until: Mono(0),
            failures: 0,
            patience: Patience::default(),
            round: 0,
            refused_for_promise: false,
            refused_at: None,
            majority_at: now,
            proven_at: Mono(0),
            overtaken: false,
        }
    }

    /// Handles one input. [`Input::Tick`] must arrive about every 10 ms.
    pub fn handle(&mut self, now: Mono, input: Input) -> Vec<Effect> {
        let mut effects = Vec::new();
        match input {
            Input::Tick => {}
            Input::Heartbeat(heartbeat) => self.on_heartbeat(now, &heartbeat, &mut effects),
            Input::Gone(node) => self.on_gone(now, node),
            Input::Journal(view) => self.on_journal(now, view, &mut effects),
            Input::Ready(ready) => self.ready = ready,
            Input::Fitness(fitness) => self.fitness = fitness,
            Input::FitNodes(nodes) => self.fit_nodes = nodes,
            Input::RoundTrip(round_trip) => self.config = self.local_config.at_distance(round_trip),
            Input::Promoted { dispatcher_term, node, ours } => {
                self.on_promoted(now, dispatcher_term, node, ours, &mut effects)
            }
            Input::PromoteFailed => self.on_promote_failed(now),
            Input::DispatcherDied => self.on_dispatcher_died(now),
            Input::Asked(request) => {
                let last_log = request.last_log.beside(self.journal.last_log);
                self.on_prevote_request(now, &PreVoteRequest { last_log, ..request }, &mut effects);
            }
            Input::Answered(answer) => self.on_prevote_answer(now, &answer),
            Input::StartElection => self.on_stand_now(now, &mut effects),
            Input::HandedOver => self.on_handed_over(now),
            Input::Overtaken(overtaken) => self.on_overtaken(overtaken, &mut effects),
            Input::Forked { cause, suspected_at } => self.on_forked(cause, suspected_at),
        }
        self.has_fit_rival = self.fitness != Fitness::Fit && self.best_fit_voter(now).is_some();
        self.advance(now, &mut effects);
        effects
    }

    /// Records that the journal received a message from `node` at `at`. If `node` is its leader, the journal refuses
    /// votes for a while. This is no evidence that the dispatcher is alive, since appends can arrive late.
    pub fn journal_heard(&mut self, node: NodeId, at: Mono) {
        if self.dispatcher == Some(node) {
            self.journal_heard_at = self.journal_heard_at.max(at);
        }
    }

    /// Returns whether this node is the dispatcher, as far as it knows.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.phase == Phase::Leading
    }

    /// Returns the timing at the present distance between the voters.
    #[must_use]
    pub fn config(&self) -> &ElectionConfig {
        &self.config
    }

    /// Returns the highest known dispatcher term.
    #[must_use]
    pub fn dispatcher_term(&self) -> DispatcherTerm {
        self.dispatcher_term
    }

    /// Returns how the last dispatcher term ended, and when that was suspected.
    #[must_use]
    pub fn cause(&self) -> (Cause, Option<Mono>) {
        (self.cause, self.suspected_at)
    }

    /// Returns when a majority confirmed the suspicion; `None` if no confirmation was needed.
    #[must_use]
    pub fn confirmed_at(&self) -> Option<Mono> {
        self.confirmed_at.filter(|at| self.suspected_at.is_some_and(|suspected| suspected <= *at))
    }

    /// Returns the dispatcher while it is heard. Non-voters get fewer heartbeats, and wait longer.
    #[must_use]
    pub fn heard_dispatcher(&self, now: Mono) -> Option<NodeId> {
        if self.leads() {
            return Some(self.me);
        }
        let votes = self.journal.voters.is_empty() || self.journal.voters.contains(&self.me);
        let lease = if votes { self.config.lease_ms } else { self.config.non_voter_lease_ms };
        self.dispatcher.filter(|_| !self.gone && now.since(self.heard_at) < lease + self.tolerated_stall_ms())
    }

    fn tolerated_stall_ms(&self) -> u64 {
        if self.was_dispatching { self.config.tolerated_stall_ms } else { 0 }
    }

    fn on_heartbeat(&mut self, now: Mono, heartbeat: &Heartbeat, effects: &mut Vec<Effect>) {
        if heartbeat.voter {
            let known = self.voters.get(&heartbeat.from);
            // The first heartbeats after a gap may have waited while this process stood still, so they prove nothing. The
            // safety of leases rests on the length of this gap, so it does not grow with the distance.
            let gap_ms = self.local_config.lease_ms;
            let steady = known.filter(|known| now.since(known.heard_at) < gap_ms);
            let steady_since = steady.map_or(now, |known| known.steady_since);
            let follows = heartbeat.hears.is_none_or(|heard| heard == self.me) && now.since(steady_since) >= gap_ms;
            let voter = Voter {
                heard_at: now,
                last_log: heartbeat.last_log.beside(self.journal.last_log),
                ready: heartbeat.ready,
                hears: heartbeat.hears,
                steady_since,
                followed_at: if follows { now } else { known.map_or(Mono(0), |known| known.followed_at) },
            };
            let before = self.voters.insert(heartbeat.from, voter);
            if !before.is_some_and(|before| self.is_live(now, &before)) && self.journal.voters.contains(&heartbeat.from)
            {
                self.voter_returned(now);
            }
        }
        if self.dispatcher == Some(heartbeat.from) && !heartbeat.dispatcher {
            self.was_dispatching = false;
        }
        // A dispatcher with a lower generation gives way when it hears of this one.
        let is_lower =
            heartbeat.dispatcher_term < self.dispatcher_term || self.is_of_earlier_history(heartbeat.dispatcher_term);
        if is_lower || !heartbeat.dispatcher || heartbeat.from == self.me {
            return;
        }
        if heartbeat.goodbye {
            self.on_gone(now, heartbeat.from);
            self.cause = Cause::Handover;
            return;
        }
        if heartbeat.dispatcher_term > self.dispatcher_term
            && matches!(self.phase, Phase::Leading | Phase::Promoting | Phase::Resigned)
        {
            effects.push(Effect::Resign("another node reported a higher dispatcher term"));
        } else if matches!(self.phase, Phase::Leading | Phase::Promoting) {
            // The sender has not noticed yet that this node leads the journal.
            return;
        }
        self.dispatcher_term = heartbeat.dispatcher_term;
        self.patience.reset(self.journal.term);
        self.follow(now, heartbeat.from);
        self.was_dispatching = true;
    }

    /// Resets the back-off when a voter is heard again: an election that failed without a majority may succeed now.
    /// Otherwise, a node that has failed for long would wait for seconds while all others wait for it.
    fn voter_returned(&mut self, now: Mono) {
        self.failures = 0;
        self.patience.reset(self.journal.term);
        self.end_back_off(now);
    }

    /// Ends the back-off. The node still waits for its turn.
    pub(super) fn end_back_off(&mut self, now: Mono) {
        self.back_off_until = self.back_off_until.min(now);
    }

    fn follow(&mut self, now: Mono, dispatcher: NodeId) {
        self.dispatcher = Some(dispatcher);
        self.heard_at = now;
        self.was_dispatching = false;
        self.gone = false;
        self.suspected_at = None;
        self.failures = 0;
        self.phase = Phase::Following;
    }

    fn on_gone(&mut self, now: Mono, node: NodeId) {
        if self.voters.remove(&node).is_some() {
            self.patience.reset(self.journal.term);
        }
        if self.dispatcher == Some(node) && !self.leads() && !self.gone {
            self.gone = true;
            self.cause = Cause::Killed;
            self.suspected_at.get_or_insert(now);
        }
    }

    fn is_dispatcher_dead(&self, now: Mono) -> bool {
        self.gone || now.since(self.heard_at) >= self.config.lease_ms + self.tolerated_stall_ms()
    }

    fn on_journal(&mut self, now: Mono, view: JournalView, effects: &mut Vec<Effect>) {
        let led = self.journal.leads;
        self.journal = view;
        if self.is_of_earlier_history(self.dispatcher_term) {
            self.forget_dispatcher();
        }
        self.patience.saw_term(now, self.journal.term, self.config.election_ms);
        let begins = !matches!(self.phase, Phase::Promoting | Phase::Leading) && !self.overtaken;
        if self.journal.leads && !led && begins {
            self.majority_at = now;
            self.begin_term(now, effects);
        }
        let leads =
            matches!(self.phase, Phase::Promoting | Phase::HandingOver { .. } | Phase::Leading | Phase::Resigned);
        if !self.journal.leads && leads {
            if self.phase == Phase::Leading {
                effects.push(Effect::Resign("the journal has another leader"));
            }
            self.phase = Phase::Following;
            self.heard_at = now;
        }
    }

    /// Called when this node leads the journal. It becomes the dispatcher if it can, or else hands over soon.
    fn begin_term(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if self.may_take_role(now) || self.journal.voters.len() == 1 {
            self.phase = Phase::Promoting;
            effects.push(Effect::Promote);
        } else {
            self.begin_handover();
        }
    }

    fn on_promoted(
        &mut self,
        now: Mono,
        dispatcher_term: DispatcherTerm,
        node: NodeId,
        ours: bool,
        effects: &mut Vec<Effect>,
    ) {
        if dispatcher_term <= self.dispatcher_term {
            if ours && self.overtaken {
                effects.push(Effect::Resign(
                    "the dispatcher term started after another node had reported a higher generation",
                ));
            }
            return;
        }
        if dispatcher_term.generation > self.dispatcher_term.generation {
            self.forget_dispatcher();
        }
        // Two `Promote` records of this node can be committed together if the result of the first was unknown for a
        // while.
        if self.phase == Phase::Leading && !ours {
            effects.push(Effect::Resign("the journal has a higher dispatcher term"));
        }
        self.dispatcher_term = dispatcher_term;
        if ours && self.journal.leads {
            self.phase = Phase::Leading;
            self.dispatcher = Some(self.me);
            self.was_dispatching = false;
            self.majority_at = now;
            self.failures = 0;
            self.patience.reset(self.journal.term);
        } else if ours {
            // The journal already had another leader when the term started.
            effects.push(Effect::Resign("the dispatcher term started too late"));
        } else if node != self.me && !self.is_of_earlier_history(dispatcher_term) {
            self.follow(now, node);
        }
    }

    fn on_promote_failed(&mut self, now: Mono) {
        if self.phase == Phase::Promoting {
            self.phase = Phase::Resigned;
            self.back_off(now);
        }
    }

    fn on_dispatcher_died(&mut self, now: Mono) {
        if matches!(self.phase, Phase::Leading | Phase::Promoting) {
            self.phase = Phase::Resigned;
            self.cause = Cause::Resumed;
            self.suspected_at = Some(now);
            self.back_off(now);
        }
    }

    /// Starts an election that the dispatcher has asked for, to hand its role over. It repeats the request until it
    /// hears of the result, so the request can arrive after the election was won.
    fn on_stand_now(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if self.journal.leads {
            return;
        }
        self.cause = Cause::Handover;
        self.suspected_at = Some(now);
        self.confirmed_at = None;
        self.stand(now, effects);
    }

    fn stand(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        self.phase = Phase::Candidate { until: now.plus(self.config.round_ms) };
        self.patience.stood(now, self.journal.term, self.config.election_ms);
        effects.push(Effect::Stand);
    }

    fn on_handed_over(&mut self, now: Mono) {
        self.phase = Phase::Following;
        self.forget_dispatcher();
        self.heard_at = now;
    }

    /// Does what the passage of time requires.
    fn advance(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        match self.phase.clone() {
            Phase::Following => self.maybe_start_prevote(now, effects),
            Phase::HandingOver { requested_at } => self.hand_over(now, requested_at, effects),
            Phase::PreVote { until, .. } | Phase::Candidate { until } if now >= until => {
                self.promised = self.promised.filter(|vote| vote.to != self.me);
                self.phase = Phase::Following;
                self.back_off(now);
                self.retry_after_promises(now);
            }
            Phase::Confirmed { stand_at } if now >= stand_at.plus(self.config.round_ms) => {
                self.phase = Phase::Following;
            }
            Phase::Confirmed { stand_at } if now >= stand_at => self.stand(now, effects),
            Phase::Leading => {
                self.prove_majority(now, effects);
                if self.hears_majority(now) {
                    self.majority_at = now;
                } else if now.since(self.majority_at) >= 2 * self.config.lease_ms + self.config.tolerated_stall_ms
                    && !crate::planted::is_planted("resignation-skipped")
                {
                    self.phase = Phase::Resigned;
                    self.cause = Cause::Resumed;
                    self.suspected_at = Some(now);
                    effects.push(Effect::Resign("a majority of the voters was unreachable for two lease periods"));
                }
            }
            Phase::Resigned if self.hears_majority(now) && now >= self.back_off_until && !self.overtaken => {
                self.phase = Phase::Promoting;
                effects.push(Effect::Promote);
            }
            _ => {}
        }
    }

    fn maybe_start_prevote(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let silence = now.since(self.heard_at);
        if let Some(dispatcher) = self.dispatcher.filter(|d| *d != self.me)
            && !self.gone
            && silence >= self.config.probe_after_ms
            && now.since(self.probed_at) >= self.config.probe_after_ms
        {
            self.probed_at = now;
            effects.push(Effect::Probe(dispatcher));
        }
        // A single voter needs no other, but it does not replace another node that is still the dispatcher.
        let alone = self.journal.voters.len() == 1 && self.dispatcher.is_none_or(|d| d == self.me);
        let can_dispatch = self.can_dispatch();
        let due = !self.overtaken && (alone || self.is_dispatcher_dead(now));
        let may = self.journal.voters.contains(&self.me) && due;
        if !may || !(self.may_take_role(now) || self.journal.leads || self.must_stand(now)) {
            return;
        }
        if self.suspected_at.is_none() {
            self.suspected_at = Some(now);
            if self.dispatcher.is_some() {
                self.cause = Cause::Silent;
            }
        }
        if self.journal.leads {
            // This node still leads the journal, for example after it resigned. It needs no election.
            self.begin_term(now, effects);
            return;
        }
        let promised_to_other = self.promised.is_some_and(|vote| vote.to != self.me && vote.until > now);
        let since = self.suspected_at.map_or(0, |at| now.since(at));
        let steps = if can_dispatch { self.better_candidates(now) as u64 } else { unready::UNREADY_WAIT_STEPS };
        let my_turn = since >= steps * self.config.rank_step_ms;
        if my_turn && !promised_to_other && now >= self.back_off_until && self.patience.is_over(now) {
            self.start_prevote(now, effects);
        }
    }

    /// Asks again soon if this node refused a candidate with a shorter log, and was itself refused because of a
    /// promised vote. If all voters must agree, the weaker candidates would otherwise keep promising their votes to
    /// each other just before this node asks. Candidates with equal logs would repeat this forever; only the back-off
    /// ends it for them.
    fn retry_after_promises(&mut self, now: Mono) {
        let (hold, longest) = (self.config.confirm_hold_ms, self.config.backoff_max_ms);
        if self.refused_for_promise && self.refused_at.is_some_and(|at| now.since(at) < longest) {
            self.back_off_until = self.back_off_until.min(now.plus(hold + (self.seed >> 40) % (3 * hold)));
        }
    }

    /// Waits before the next try: exponentially longer, and randomized over the upper half so that no two nodes stay in
    /// step.
    fn back_off(&mut self, now: Mono) {
        let backoff = Backoff { first_ms: self.config.backoff_ms, longest_ms: self.config.backoff_max_ms };
        let wait = backoff.ms(self.failures);
        self.failures += 1;
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let spread = (self.seed >> 33) % (wait / 2 + 1);
        self.back_off_until = now.plus(wait / 2 + spread);
    }
}

#[cfg(test)]
mod tests;
