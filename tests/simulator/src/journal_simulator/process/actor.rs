//! The task that owns the cores of the election and of the dispatcher, as in a real node. It handles its messages in
//! order and performs the effects of the cores.

use super::Process;
use crate::journal_simulator::JournalSimulation;
use relais_core::dispatcher::{
    DispatcherConfig, DispatcherCore, Effect as DispatcherEffect, Input as DispatcherInput, Now, Rejection, Ticket,
};
use relais_core::election::{Effect, Election, ElectionConfig, Input, JournalView};
use relais_core::ledger::Event;
use relais_core::network::RoundTrip;
use relais_journal::{Journal, JournalStatus, ProposeError, Role};
use relais_protocol::codec;
use relais_protocol::ids::{DispatcherTerm, Index, NodeId};
use relais_protocol::message::{Heartbeat, PreVoteReply, PreVoteRequest};
use relais_protocol::record::{Batch, Committed, Outcomes, Record};
use relais_protocol::time::{Mono, UnixMs};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval, sleep};

/// The interval between two ticks of the election.
const TICK: Duration = Duration::from_millis(5);
/// The number of ticks between two heartbeats of the dispatcher.
const HEARTBEAT_TICKS: u64 = 5;
/// The number of ticks between two ticks of the dispatcher's core.
const CORE_TICKS: u64 = 4;
/// A node that is not the dispatcher sends only every fourth heartbeat.
const FOLLOWER_HEARTBEAT_DIVISOR: u64 = 4;
/// The journal sends its own heartbeat with every tenth one of the dispatcher.
const JOURNAL_HEARTBEAT_DIVISOR: u64 = 10;
/// A dispatcher without progress for this long stops its heartbeats, in ms.
const NO_PROGRESS_MS: u64 = 1_000;
/// The interval between two comparisons of the ledgers, in ms.
const COMPARE_INTERVAL_MS: u64 = 400;
/// The wall-clock time at the start of a run, in ms.
const WALL_MS: u64 = 1_760_000_000_000;

/// A message to an actor.
pub(crate) enum ActorMessage {
    Heartbeat(Heartbeat),
    Gone(NodeId),
    Asked(PreVoteRequest),
    Answered(PreVoteReply),
    StartElection,
    Journal(JournalStatus),
    Applied(Vec<Event>),
    /// The dispatcher term in the ledger at the start, and its dispatcher.
    Reigned(DispatcherTerm, NodeId),
    Landed(Result<(Index, Outcomes), ProposeError>),
    Propose(Vec<Record>, oneshot::Sender<Result<Committed, Rejection>>),
    /// Hold new proposals, and hand over once none is pending.
    HandOver,
    Unhold,
}

/// The visible state of an actor.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ActorView {
    /// True if it is the dispatcher and its core has started its term.
    pub(crate) dispatches: bool,
    /// Returns the dispatcher that it hears.
    pub(crate) hears: Option<NodeId>,
}

/// The actor of a process, with both cores.
pub(crate) struct Actor {
    pub(crate) simulation: Arc<JournalSimulation>,
    pub(crate) process: Arc<Process>,
    pub(crate) core: DispatcherCore,
    pub(crate) dispatcher: DispatcherState,
    me: NodeId,
    election: Election,
    journal: JournalView,
    ticks: u64,
    beats: u64,
    heartbeat_under_way: Arc<AtomicBool>,
}

impl Actor {
    pub(crate) fn new(simulation: Arc<JournalSimulation>, process: Arc<Process>, seed: u64) -> Self {
        let (me, now) = (process.id.node(), Mono(simulation.observer.now().0));
        let round_trip = RoundTrip::from_ms(if believes_in_distance(me) { 16 } else { 0 });
        let config = DispatcherConfig { hash_every_ms: COMPARE_INTERVAL_MS, round_trip, ..DispatcherConfig::default() };
        Self {
            core: DispatcherCore::new(config, me, process.run),
            dispatcher: DispatcherState::new(now),
            election: Election::new(ElectionConfig::default(), me, seed, now),
            journal: JournalView::default(),
            ticks: 0,
            beats: 0,
            heartbeat_under_way: Arc::default(),
            simulation,
            process,
            me,
        }
    }

    /// Runs until the process ends.
    pub(crate) async fn run(mut self, mut message: mpsc::UnboundedReceiver<ActorMessage>) {
        let mut tick = interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while self.process.is_alive() {
            tokio::select! {
                biased;
                Some(message) = message.recv() => self.take(message),
                _ = tick.tick() => self.tick(),
            }
            let dispatches = self.election.leads() && self.core.dispatcher_term().is_some();
            let hears = self.election.heard_dispatcher(self.now());
            *self.process.view.lock() = ActorView { dispatches, hears };
        }
    }

    pub(crate) fn now(&self) -> Mono {
        Mono(self.simulation.observer.now().0)
    }

    pub(crate) fn wall(&self) -> UnixMs {
        UnixMs(WALL_MS + self.now().0)
    }

    fn take(&mut self, message: ActorMessage) {
        match message {
            ActorMessage::Heartbeat(heartbeat) => self.elect(Input::Heartbeat(heartbeat)),
            ActorMessage::Gone(node) => {
                self.elect(Input::Gone(node));
                self.dispatch(DispatcherInput::Gone(node));
            }
            ActorMessage::Asked(question) => self.elect(Input::Asked(question)),
            ActorMessage::Answered(answer) => self.elect(Input::Answered(answer)),
            ActorMessage::StartElection => self.elect(Input::StartElection),
            ActorMessage::Journal(status) => {
                self.journal = view(&status);
                self.elect(Input::Journal(self.journal.clone()));
            }
            ActorMessage::Applied(events) => self.applied(events),
            ActorMessage::Reigned(dispatcher_term, node) => {
                self.elect(Input::Promoted { dispatcher_term, node, ours: false })
            }
            ActorMessage::Landed(result) => self.landed(result),
            ActorMessage::Propose(records, tx) => self.propose(records, tx),
            ActorMessage::HandOver => self.dispatch(DispatcherInput::Hold(true)),
            ActorMessage::Unhold => self.dispatch(DispatcherInput::Hold(false)),
        }
    }

    fn tick(&mut self) {
        self.ticks += 1;
        self.elect(Input::Tick);
        if self.ticks.is_multiple_of(CORE_TICKS) {
            self.dispatch(DispatcherInput::Tick);
            if !self.core.has_work() {
                self.dispatcher.progress_at = self.now();
            }
        }
        if self.ticks.is_multiple_of(HEARTBEAT_TICKS) {
            self.heartbeat();
        }
    }

    /// Gives an input to the election's core, and performs the effects.
    pub(crate) fn elect(&mut self, input: Input) {
        let led = self.election.leads();
        if let Some((node, at)) = self.process.last_heard() {
            self.election.journal_heard(node, at);
        }
        for effect in self.election.handle(self.now(), input) {
            self.perform(effect);
        }
        if self.election.leads() && !led {
            self.dispatch(DispatcherInput::Majority(true));
            self.heartbeat();
        }
    }

    fn perform(&mut self, effect: Effect) {
        let (me, network) = (self.me, self.simulation.network.clone());
        self.simulation.observer.say(me, || format!("{effect:?}"));
        match effect {
            Effect::Ask(others, question) => {
                for other in others {
                    let question = question.clone();
                    network.send(me, other, move || ActorMessage::Asked(question.clone()));
                }
            }
            Effect::Answer(to, answer) => network.send(me, to, move || ActorMessage::Answered(answer.clone())),
            Effect::MajorityHeard(at) => self.dispatch(DispatcherInput::MajorityHeard(at)),
            Effect::Probe(of) => self.probe(of),
            // Every host here can be the dispatcher, so none has to lead for another.
            Effect::HandOver(candidate) => {
                self.simulation.observer.report_violation("progress", format!("{me} leads only for {candidate}"))
            }
            Effect::Stand => {
                let journal = self.process.journal.clone();
                tokio::spawn(async move { journal.campaign().await });
            }
            Effect::Promote => {
                self.core.explain_term(self.election.cause().0.as_str(), self.wall(), None);
                self.dispatch(DispatcherInput::Promote(me, self.process.run));
            }
            Effect::Resign(_) => {
                self.dispatch(DispatcherInput::Majority(false));
                let over = self.election.dispatcher_term();
                self.dispatch(DispatcherInput::Deposed(over));
            }
        }
    }

    /// Probes the port of another node. If the process is dead, the kernel reports a closed port, unless the link is
    /// cut.
    fn probe(&self, of: NodeId) {
        let network = self.simulation.network.clone();
        let is_cut = network.is_cut(self.me, of) || network.is_cut(of, self.me);
        if network.process(of).is_none() && !is_cut {
            let process = self.process.clone();
            tokio::spawn(async move {
                sleep(Duration::from_millis(2)).await;
                if process.simulation().network.process(of).is_none() {
                    process.send_to_actor(ActorMessage::Gone(of));
                }
            });
        }
    }

    fn heartbeat(&mut self) {
        self.beats += 1;
        let (leads, now) = (self.election.leads(), self.now());
        let turning = now.since(self.dispatcher.progress_at) < NO_PROGRESS_MS;
        if leads && turning && self.beats.is_multiple_of(JOURNAL_HEARTBEAT_DIVISOR) {
            self.journal_heartbeat();
        }
        if leads && !turning || !leads && !self.beats.is_multiple_of(FOLLOWER_HEARTBEAT_DIVISOR) {
            return;
        }
        let heartbeat = Heartbeat {
            from: self.me,
            incarnation: self.process.run,
            dispatcher_term: self.election.dispatcher_term(),
            dispatcher: leads,
            goodbye: false,
            voter: self.journal.voters.contains(&self.me),
            ready: true,
            last_log: self.journal.last_log,
            hears: self.election.heard_dispatcher(now),
        };
        for host in self.simulation.hosts.iter().filter(|host| host.node != self.me) {
            let heartbeat = heartbeat.clone();
            self.simulation.network.send(self.me, host.node, move || ActorMessage::Heartbeat(heartbeat.clone()));
        }
    }

    fn journal_heartbeat(&self) {
        if self.heartbeat_under_way.swap(true, Ordering::AcqRel) {
            return;
        }
        let (journal, under_way) = (self.process.journal.clone(), self.heartbeat_under_way.clone());
        tokio::spawn(async move {
            // A stopped journal is detected elsewhere.
            let _ = journal.heartbeat().await;
            under_way.store(false, Ordering::Release);
        });
    }

    fn applied(&mut self, events: Vec<Event>) {
        let promotions: Vec<_> = events
            .iter()
            .filter_map(|event| match event {
                Event::Promoted { dispatcher_term, node, incarnation, .. } => {
                    Some((*dispatcher_term, *node, *incarnation))
                }
                _ => None,
            })
            .collect();
        self.dispatch(DispatcherInput::Applied(events));
        for (dispatcher_term, node, incarnation) in promotions {
            let ours = node == self.me && incarnation == self.process.run;
            self.note_term(dispatcher_term, node, incarnation);
            self.elect(Input::Promoted { dispatcher_term, node, ours });
        }
    }

    fn note_term(&self, dispatcher_term: DispatcherTerm, node: NodeId, incarnation: relais_protocol::ids::Incarnation) {
        // The journal index is unknown here. Epochs have the same order.
        let began = relais_checkers::history::TermStart {
            index: Index(dispatcher_term.epoch.0),
            dispatcher_term,
            node,
            incarnation,
        };
        self.simulation.observer.history(|history| {
            if !history.terms.contains(&began) {
                history.terms.push(began);
            }
        });
    }
}

fn view(status: &JournalStatus) -> JournalView {
    let last = status.last_log.map(Into::into);
    JournalView {
        leads: status.role == Role::Leader,
        term: status.term,
        last_log: last.unwrap_or_default(),
        voters: status.voting_nodes(),
        sets: status.voting_sets(),
        id: status.id,
        journals: status.voters.clone(),
        history: status.history.unwrap_or_default(),
    }
}

/// How long a handover holds new proposals.
const HANDOVER_HOLD: Duration = Duration::from_millis(1_500);

type Reply = oneshot::Sender<Result<Committed, Rejection>>;

/// The callers that wait for proposals, and the progress of the core.
pub(crate) struct DispatcherState {
    replies: BTreeMap<Ticket, Reply>,
    next_ticket: u64,
    /// When the core last made progress.
    pub(crate) progress_at: Mono,
}

impl DispatcherState {
    pub(crate) fn new(now: Mono) -> Self {
        Self { replies: BTreeMap::new(), next_ticket: 0, progress_at: now }
    }
}

impl Actor {
    /// Gives an input to the dispatcher's core, and performs the effects.
    pub(crate) fn dispatch(&mut self, input: DispatcherInput) {
        let now = Now { mono: self.now(), unix: self.wall() };
        let effects = self.core.handle(now, &self.process.machine.ledger.read(), input);
        for effect in effects {
            match effect {
                DispatcherEffect::Propose(batch) => self.commit(&batch),
                DispatcherEffect::Reply(ticket, result) => {
                    if let Some(tx) = self.dispatcher.replies.remove(&ticket) {
                        // The caller may have given up.
                        let _ = tx.send(result);
                    }
                }
                DispatcherEffect::Drained => self.hand_over(),
                DispatcherEffect::PromoteFailed => self.elect(Input::PromoteFailed),
                // There are no workers in this simulation.
                DispatcherEffect::Answer(..)
                | DispatcherEffect::Order(..)
                | DispatcherEffect::LeaseGrant(..)
                | DispatcherEffect::HeartbeatReply(..) => {}
            }
        }
    }

    pub(crate) fn propose(&mut self, records: Vec<Record>, reply: Reply) {
        let ticket = Ticket(self.dispatcher.next_ticket);
        self.dispatcher.next_ticket += 1;
        self.dispatcher.replies.insert(ticket, reply);
        self.dispatch(DispatcherInput::Propose(ticket, records));
    }

    fn commit(&self, batch: &Batch) {
        let proposed = self.process.journal.propose(codec::encode_packed(codec::FORMAT, batch).into());
        let process = self.process.clone();
        tokio::spawn(async move { process.send_to_actor(ActorMessage::Landed(proposed.await)) });
    }

    pub(crate) fn landed(&mut self, result: Result<(Index, Outcomes), ProposeError>) {
        self.dispatcher.progress_at = self.now();
        self.dispatch(match result {
            Ok((index, outcomes)) => DispatcherInput::Committed(Committed { index, outcomes }),
            Err(ProposeError::Unknown) => DispatcherInput::Failed(Rejection::Unknown),
            Err(ProposeError::NotLeader { .. } | ProposeError::Stopped) => {
                DispatcherInput::Failed(Rejection::NotDispatcher)
            }
        });
    }

    /// No batch is pending: a voter with the whole log stands for election at once.
    fn hand_over(&self) {
        let status = self.process.journal.status().borrow().clone();
        let last = status.last_log.map(|last| Index(last.index));
        let has_all = status.matched.iter().filter(|(_, at)| **at == last).map(|(id, _)| *id);
        let mut candidates = has_all.filter(|id| *id != self.process.id && status.voters.contains(id));
        if let Some(candidate) = candidates.next() {
            self.simulation.network.send(self.process.id.node(), candidate.node(), || ActorMessage::StartElection);
        }
        let process = self.process.clone();
        tokio::spawn(async move {
            tokio::time::sleep(HANDOVER_HOLD).await;
            process.send_to_actor(ActorMessage::Unhold);
        });
    }
}

/// Returns whether a node acts as if the voters were far apart. So each run has leaders with and without a pipeline.
pub(super) fn believes_in_distance(node: NodeId) -> bool {
    node.0 % 2 == 1
}
