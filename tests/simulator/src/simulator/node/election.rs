//! Connects the election's core: heartbeats, confirm rounds, elections and timers.

use super::DispatcherContact;
use crate::simulator::Simulation;
use crate::simulator::events::{Event, Message, ProcessEvent, Timer};
use relais_checkers::history::{At, Candidacy};
use relais_core::dispatcher::Input as DispatcherInput;
use relais_core::election::{Effect, Fitness, Input};
use relais_protocol::ids::Incarnation;
use relais_protocol::ids::NodeId;
use relais_protocol::message::Heartbeat;
use relais_worker::core::Input as WorkerInput;

/// The silence after which a dispatcher counts as dead, in ms.
const LEASE_MS: u64 = 400;
/// The longest time from a voter's yes to the election that follows is a confirm round, and this wait for the vote lease,
/// in ms.
const CANDIDACY_DELAY_MS: u64 = 150;
/// A dispatcher without progress for this long stops its heartbeats, in ms.
const NO_PROGRESS_MS: u64 = 1_000;
/// A node that is not the dispatcher sends only every fourth heartbeat.
const FOLLOWER_HEARTBEAT_DIVISOR: u64 = 4;
/// Non-voters get only every fourth heartbeat of the dispatcher.
const NON_VOTER_HEARTBEAT_DIVISOR: u64 = 4;

impl Simulation {
    /// Gives an input to the election's core of a node, and performs the effects.
    pub(crate) fn step_election(&mut self, id: NodeId, input: Input) {
        let now = self.now;
        if matches!(input, Input::Gone(_)) {
            self.forget_contact(id);
        }
        let handed_over = matches!(input, Input::StartElection);
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        let led = process.election.leads();
        let effects = process.election.handle(process.mono(now), input);
        let dispatcher_term = process.election.dispatcher_term();
        for effect in effects {
            match effect {
                Effect::Ask(others, question) => {
                    self.trace.line(now, id.0.into(), || format!("asks {others:?}: {:?}", question.last_log));
                    for other in others {
                        self.send(id, other, Message::PreVoteRequest(question.clone()));
                    }
                }
                Effect::Answer(to, answer) => {
                    self.trace.line(now, id.0.into(), || format!("answers n{to}: {:?}", answer.verdict));
                    self.send(id, to, Message::PreVoteReply(answer));
                }
                Effect::MajorityHeard(at) => self.step_dispatcher(id, DispatcherInput::MajorityHeard(at)),
                Effect::Probe(of) => self.probe(id, of),
                Effect::Stand => self.stand(id, handed_over),
                Effect::Promote => self.promote(id),
                Effect::HandOver(candidate) => self.pass_leadership(id, candidate),
                Effect::Resign(why) => {
                    self.trace.line(now, id.0.into(), || format!("resigns: {why}"));
                    self.step_dispatcher(id, DispatcherInput::Majority(false));
                    self.step_dispatcher(id, DispatcherInput::Deposed(dispatcher_term));
                }
            }
        }
        let leads = self.node(id).process.as_deref().is_some_and(|process| process.election.leads());
        if leads && !led {
            self.step_dispatcher(id, DispatcherInput::Majority(true));
            self.heartbeat(id);
        }
    }

    fn promote(&mut self, id: NodeId) {
        let now = self.now;
        let wall = self.node(id).wall(now);
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        let run = process.incarnation;
        process.core.explain_term(process.election.cause().0.as_str(), wall, None);
        let begins = match self.pending_takeover(id) {
            Some(takeover) => DispatcherInput::TakeOver(Box::new(takeover), run),
            None => DispatcherInput::Promote(id, run),
        };
        self.step_dispatcher(id, begins);
    }

    pub(super) fn probe(&mut self, id: NodeId, of: NodeId) {
        let is_cut = self.network.link(id, of).cuts > 0 || self.network.link(of, id).cuts > 0;
        let looks_closed = if is_cut { self.plan.has_rejecting_firewall() } else { self.node(of).process.is_none() };
        if looks_closed && self.can_dial(id, of) {
            if is_cut {
                self.uses("lease: a firewall fakes a closed port");
            }
            let delay = self.network_rng.range(1, 5) + self.network.link(id, of).delay.0 * 2;
            self.schedule_in_process(id, delay, ProcessEvent::PortClosed(of));
        }
    }

    pub(crate) fn on_port_closed(&mut self, id: NodeId, of: NodeId) {
        self.step_election(id, Input::Gone(of));
        self.step_dispatcher(id, DispatcherInput::Gone(of));
    }

    /// Sends the notice of a dead node's process supervisor to the nodes that it can reach. A machine that loses power sends none.
    pub(super) fn announce_death(&mut self, dead: NodeId, incarnation: Incarnation) {
        if self.network_rng.chance(30) {
            return;
        }
        for id in self.ids.clone() {
            let is_cut = self.network.link(id, dead).cuts > 0 || self.network.link(dead, id).cuts > 0;
            if !is_cut && self.node(id).process.is_some() {
                let delay = self.network_rng.range(10, 500) + self.network.link(dead, id).delay.0 * 3;
                self.schedule_in_process(id, delay, ProcessEvent::PeerDied(dead, incarnation));
            }
        }
    }

    fn stand(&mut self, id: NodeId, handed_over: bool) {
        let now = self.now;
        self.trace.line(now, id.0.into(), || "stands".to_owned());
        if !handed_over {
            self.record_candidacy(id);
        }
        let mut out = Vec::new();
        if let Some(process) = self.node(id).process.as_deref_mut() {
            process.raft.stand(now, &mut out);
        }
        self.handle_raft_effects(id, out);
    }

    /// Records how many voters heard the dispatcher when another node started an election.
    fn record_candidacy(&mut self, id: NodeId) {
        let now = self.now;
        let Some(against) = self.dispatcher().filter(|against| *against != id) else { return };
        let round_ms = self.process(id).map_or(0, |process| process.election.config().round_ms);
        let steady_ms = LEASE_MS + round_ms + CANDIDACY_DELAY_MS;
        let steady = |contact: &DispatcherContact| {
            let fresh = now - contact.last < LEASE_MS;
            contact.dispatcher == against && fresh && now - contact.since >= steady_ms
        };
        let voters = self.node(id).members().voters();
        let votes = |node: NodeId| voters.iter().any(|raft| raft.node() == node);
        let others = self.nodes.iter().filter(|node| node.is_responsive() && node.id != against && votes(node.id));
        let contact =
            others.filter(|node| node.process.as_deref().and_then(|l| l.contact.as_ref()).is_some_and(steady));
        let (heard_by, voters) = (contact.count() + 1, voters.len());
        self.history.candidacies.push(Candidacy { at: At(now), node: id, against, heard_by, voters });
    }

    pub(crate) fn heartbeat(&mut self, id: NodeId) {
        let now = self.now;
        let node_limited = self.node(id).limited;
        let is_fit = self.node(id).fitness == Fitness::Fit;
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        process.heartbeats += 1;
        let mono = process.mono(now);
        let turning = now - process.dispatcher.progress_at < NO_PROGRESS_MS + process.network.round_trip.allowance_ms();
        let leads = process.election.leads();
        let quiet = process.leaving || !process.heartbeats.is_multiple_of(FOLLOWER_HEARTBEAT_DIVISOR);
        if leads && !turning || !leads && quiet {
            return;
        }
        let to_all = leads && (process.leaving || process.heartbeats.is_multiple_of(NON_VOTER_HEARTBEAT_DIVISOR));
        let heartbeat = Heartbeat {
            from: id,
            incarnation: process.incarnation,
            dispatcher_term: process.election.dispatcher_term(),
            dispatcher: leads,
            goodbye: process.leaving,
            voter: process.raft.is_voter(),
            ready: !node_limited && !process.leaving && (is_fit || process.election.can_dispatch()),
            last_log: process.raft.last(),
            hears: process.election.heard_dispatcher(mono),
        };
        let mut out = Vec::new();
        if leads {
            process.raft.heartbeat(now, &mut out);
        }
        let voters = process.raft.log().members().voters();
        for to in self.ids.clone() {
            let votes = voters.iter().any(|raft| raft.node() == to);
            if to != id && (votes || to_all) {
                self.send(id, to, Message::Heartbeat(heartbeat.clone()));
            }
        }
        self.handle_raft_effects(id, out);
    }

    pub(crate) fn on_heartbeat(&mut self, id: NodeId, heartbeat: Heartbeat) {
        let now = self.now;
        if let Some(process) = self.node(id).process.as_deref_mut()
            && heartbeat.dispatcher
            && heartbeat.dispatcher_term >= process.election.dispatcher_term()
        {
            let unbroken = process.contact.filter(|h| h.dispatcher == heartbeat.from && now - h.last < LEASE_MS);
            process.contact = Some(DispatcherContact {
                dispatcher: heartbeat.from,
                since: unbroken.map_or(now, |h| h.since),
                last: now,
            });
        }
        self.observe_heartbeat(id, &heartbeat);
        self.step_election(id, Input::Heartbeat(heartbeat));
        self.compare_history(id);
    }

    /// Tells the worker about a new dispatcher.
    fn update_worker(&mut self, id: NodeId) {
        let now = self.now;
        if self.is_superseded(id) {
            // The worker stays with the old history until the new one knows its running jobs.
            return;
        }
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        let heard =
            process.election.heard_dispatcher(process.mono(now)).map(|node| (node, process.election.dispatcher_term()));
        if let Some((node, dispatcher_term)) = heard
            && process.worker_follows != heard
        {
            process.worker_follows = heard;
            self.step_worker(id, WorkerInput::Heard(dispatcher_term, node), None);
        }
    }

    fn forget_contact(&mut self, id: NodeId) {
        if let Some(process) = self.node(id).process.as_deref_mut() {
            process.contact = None;
        }
    }

    pub(crate) fn on_election_tick(&mut self, id: NodeId) {
        self.compare_history(id);
        self.step_election(id, Input::Tick);
        self.update_worker(id);
        let (now, mut out) = (self.now, Vec::new());
        if let Some(process) = self.node(id).process.as_deref_mut() {
            process.raft.send_again(now, &mut out);
        }
        if !out.is_empty() {
            self.handle_raft_effects(id, out);
        }
    }

    pub(crate) fn tick(&mut self, id: NodeId, timer: Timer) {
        match timer {
            Timer::Heartbeat => self.heartbeat(id),
            Timer::Election => self.on_election_tick(id),
            Timer::DispatcherCore => self.on_core_tick(id),
            Timer::Worker => self.on_worker_tick(id),
            Timer::Voters => {
                self.on_network_tick(id);
                self.spread_fitness(id);
                self.continue_removal(id);
                self.reconcile_voters(id);
            }
        }
        let Some(run) = self.node(id).process.as_deref().map(|process| process.incarnation) else { return };
        self.schedule(timer.every_ms(), Event::Process(id, run, ProcessEvent::Tick(timer)));
    }
}
