//! The election thread: handles the inputs of an [`ElectionHandle`], sends heartbeats, and carries out the effects of
//! [`Election`].

use crate::base::election::{ElectionHandle, Message};
use crate::base::election::{JOURNAL_HEARD_MS, journal_view, last_log};
use crate::base::vital;
use crate::run::services::Services;
use bytes::Bytes;
use relais_core::dispatcher::{Input as DispatcherInput, Space};
use relais_core::election::{Cause, Effect, Election, ElectionConfig, Input, JournalView};
use relais_host::entropy;
use relais_journal::Journal;
use relais_protocol::codec;
use relais_protocol::ids::{DispatcherTerm, NodeId};
use relais_protocol::message::{
    CONTROL_BYTES_MAX, Control, ControlAnswer, Datagram, Heartbeat, PreVoteReply, PreVoteRequest,
};
use relais_protocol::time::{Mono, UnixMs};
use relais_transport::{ClosedPortProbe, Probe, Purpose};
use relais_worker::core::Input as WorkerInput;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::oneshot;

/// Interval between ticks while the dispatcher is in doubt.
const TICK_MS: u64 = 5;
/// Interval between ticks on a non-voter, which takes no part in elections, and on a dispatcher that is all alone.
const NON_VOTER_TICK_MS: u64 = 300;
/// Interval between heartbeats of the dispatcher.
const HEARTBEAT_INTERVAL_MS: u64 = 25;
/// The same in tests that tolerate a stall. Heartbeats are most of the work of an idle cluster, and such tests run many.
const TOLERANT_HEARTBEAT_INTERVAL_MS: u64 = 100;
/// The same for other voters, and for non-voters.
const VOTER_HEARTBEAT_INTERVAL_MS: u64 = 100;
const NON_VOTER_HEARTBEAT_INTERVAL_MS: u64 = 600;
/// The journal sends its own heartbeat with every tenth one of the dispatcher. Only a follower that has missed a message
/// needs it, and it costs more than all other work of an idle node.
const JOURNAL_DIVISOR: u64 = 10;
/// The dispatcher sends only every fourth heartbeat to non-voters.
const TO_NON_VOTERS_DIVISOR: u64 = 4;
/// The same if more nodes than this are connected. They still get two heartbeats within their timeout.
const MANY_NODES: usize = 16;
const TO_MANY_NON_VOTERS_DIVISOR: u64 = 20;
/// The first heartbeats of a new dispatcher go to all nodes. With many nodes only the last of them does, so that the
/// submits that have waited for the dispatcher go first.
const FIRST_HEARTBEATS: u64 = 3;
/// Many non-voters spread their first reports to a new dispatcher over this time for each node, in ms.
const REPORT_SPREAD_MS_PER_NODE: u64 = 2;
/// If the dispatcher actor makes no progress for this time, although work is waiting, it is stuck.
const PROGRESS_MS: u64 = 1_000;
/// Time to probe the port of a silent node, beside two round trips.
const PROBE_LIMIT: Duration = Duration::from_millis(30);

/// Starts the election thread of a node.
///
/// # Errors
/// The system can't create the thread.
pub(crate) fn start(services: &Arc<Services>, seed: u64) -> std::io::Result<()> {
    let handle = services.node.election.clone();
    let Some(inputs) = handle.take_inputs() else { return Ok(()) };
    let thread = ElectionThread::new(handle, Arc::downgrade(services), seed);
    vital::spawn_thread("relais-election", move || thread.run(&inputs))
}

struct ElectionThread {
    handle: ElectionHandle,
    services: Weak<Services>,
    election: Election,
    journal: JournalView,
    heard_at: BTreeMap<NodeId, Mono>,
    pending_pre_votes: BTreeMap<(NodeId, u64), oneshot::Sender<PreVoteReply>>,
    last_heartbeat_at: Mono,
    heartbeats: u64,
    /// The interval between the heartbeats of a dispatcher, and the silence after which its port is probed.
    interval_ms: u64,
    probe_after_ms: u64,
    is_leaving: bool,
    reported_to_worker: Option<(NodeId, DispatcherTerm)>,
    overtaken: bool,
    is_sending_heartbeat: Arc<AtomicBool>,
    is_handing_over: Arc<AtomicBool>,
}

impl ElectionThread {
    pub(super) fn new(handle: ElectionHandle, services: Weak<Services>, seed: u64) -> Self {
        let witness = services.upgrade().is_some_and(|services| services.node.facts.read().witness);
        let tolerated_stall_ms = relais_core::planted::tolerated_stall_ms();
        let interval_ms = if tolerated_stall_ms > 0 { TOLERANT_HEARTBEAT_INTERVAL_MS } else { HEARTBEAT_INTERVAL_MS };
        let probe_after_ms = ElectionConfig::default().probe_after_ms + interval_ms - HEARTBEAT_INTERVAL_MS;
        let config = ElectionConfig { witness, tolerated_stall_ms, probe_after_ms, ..ElectionConfig::default() };
        let election = Election::new(config, handle.me, seed, handle.clock.mono());
        Self {
            handle,
            services,
            election,
            journal: JournalView::default(),
            heard_at: BTreeMap::new(),
            pending_pre_votes: BTreeMap::new(),
            last_heartbeat_at: Mono(0),
            heartbeats: 0,
            interval_ms,
            probe_after_ms,
            is_leaving: false,
            reported_to_worker: None,
            overtaken: false,
            is_sending_heartbeat: Arc::default(),
            is_handing_over: Arc::default(),
        }
    }

    /// Runs until the node is dropped.
    pub(super) fn run(mut self, inputs: &Receiver<Message>) {
        let (mut ticked_at, mut is_alone) = (Mono(0), false);
        loop {
            let tick_at = self.next_tick(ticked_at, is_alone);
            let wait = tick_at.since(self.handle.clock.mono());
            let next = if wait == 0 {
                inputs.try_recv().map_err(|_| RecvTimeoutError::Timeout)
            } else {
                inputs.recv_timeout(Duration::from_millis(wait))
            };
            let Some(services) = self.services.upgrade() else { return };
            match next {
                Ok(next) => {
                    self.handle.depth.fetch_sub(1, Ordering::Relaxed);
                    self.update_log_position(&services);
                    self.handle_message(&services, next);
                }
                Err(RecvTimeoutError::Timeout) => {
                    let now = self.handle.clock.mono();
                    if now >= tick_at {
                        ticked_at = now;
                        is_alone = services.node.transport().is_some_and(|net| net.connected().is_empty());
                        self.handle.last_active_ms.store(now.0, Ordering::Relaxed);
                        self.update_log_position(&services);
                        self.compare_history(&services);
                        self.step(&services, Input::Tick);
                        self.heartbeat(&services, now);
                        self.publish_view(&services, now);
                    }
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    /// Returns when the next tick is due. While the dispatcher's heartbeats arrive, only this node's own need one.
    fn next_tick(&self, last: Mono, is_alone: bool) -> Mono {
        let leads = self.election.leads();
        if self.is_non_voter() || (leads && is_alone && self.journal.voters.len() == 1) {
            return last.plus(NON_VOTER_TICK_MS);
        }
        let heard = self.election.heard_dispatcher(last).zip(Some(self.election.dispatcher_term()));
        let doubted_at = match heard.filter(|_| heard == self.reported_to_worker) {
            Some(_) if leads => Some(Mono(u64::MAX)),
            Some((node, _)) => self.heard_at.get(&node).map(|at| at.plus(self.probe_after_ms)),
            None => None,
        };
        doubted_at
            .unwrap_or(last)
            .min(self.last_heartbeat_at.plus(self.heartbeat_interval_ms()))
            .max(last.plus(TICK_MS))
    }

    fn heartbeat_interval_ms(&self) -> u64 {
        match self.election.leads() || self.is_leaving {
            true => self.interval_ms,
            false if self.is_non_voter() => NON_VOTER_HEARTBEAT_INTERVAL_MS,
            false => VOTER_HEARTBEAT_INTERVAL_MS,
        }
    }

    /// Whether there are voters, and this node is not one of them.
    fn is_non_voter(&self) -> bool {
        !self.journal.voters.is_empty() && !self.journal.voters.contains(&self.handle.me)
    }

    /// Updates the position of the log. It grows with each entry, and to wake this thread for each would cost more than
    /// the entry. So the position is read before each decision.
    fn update_log_position(&mut self, services: &Arc<Services>) {
        let Some(journal) = services.node.journal().filter(|_| !self.journal.voters.is_empty()) else { return };
        if last_log(&journal.status().borrow()) != self.journal.last_log {
            self.read_journal(services);
        }
    }

    /// Tells the election the current status of the journal. It has no other source, so it never sees an older status
    /// after a newer one, which would look as if this node had lost the lead.
    fn read_journal(&mut self, services: &Arc<Services>) {
        let Some(journal) = services.node.journal() else { return };
        let view = journal_view(&services.replica.effective_status(&journal.status().borrow()));
        // A new voter sends heartbeats to all voters from now on. Its earlier ones were rarer, so their end means nothing.
        let votes_anew = |node: &NodeId| view.voters.contains(node) && !self.journal.voters.contains(node);
        self.heard_at.retain(|node, _| !votes_anew(node));
        self.journal = view.clone();
        self.step(services, Input::Journal(view));
    }

    fn handle_message(&mut self, services: &Arc<Services>, message: Message) {
        match message {
            Message::JournalChanged => {
                self.read_journal(services);
                self.compare_history(services);
                self.publish_view(services, self.handle.clock.mono());
            }
            Message::Input(input) => {
                if let Input::Heartbeat(heartbeat) = &input {
                    self.heard_at.insert(heartbeat.from, self.handle.clock.mono());
                }
                let is_heartbeat = matches!(input, Input::Heartbeat(_));
                self.step(services, input);
                self.compare_history(services);
                let now = self.handle.clock.mono();
                let heard = (self.election.heard_dispatcher(now), self.election.dispatcher_term());
                if !is_heartbeat || heard != *self.handle.dispatcher.borrow() {
                    self.publish_view(services, now);
                }
            }
            Message::PreVote(pre_vote, reply) => {
                self.pending_pre_votes.retain(|_, waiting| !waiting.is_closed());
                self.pending_pre_votes.insert((pre_vote.candidate, pre_vote.round), reply);
                self.step(services, Input::Asked(pre_vote));
            }
            Message::Leave => {
                self.is_leaving = true;
                self.last_heartbeat_at = Mono(0);
                self.heartbeat(services, self.handle.clock.mono());
            }
        }
    }

    fn step(&mut self, services: &Arc<Services>, input: Input) {
        let led = self.election.leads();
        let heard = self.handle.journal_heard.load(Ordering::Relaxed);
        self.election.journal_heard(NodeId((heard >> 40) as u32), Mono(heard & JOURNAL_HEARD_MS));
        let effects = self.election.handle(self.handle.clock.mono(), input);
        for effect in effects {
            self.perform(services, effect);
        }
        if self.election.leads() && !led {
            tracing::info!(dispatcher_term = %self.election.dispatcher_term(), "this node is the dispatcher");
            let now = self.handle.clock.mono();
            self.handle.change(|view| view.leads_since = now);
            services.node.dispatcher.input(DispatcherInput::Majority(true));
            (self.last_heartbeat_at, self.heartbeats) = (Mono(0), 0);
            self.heartbeat(services, self.handle.clock.mono());
        }
    }

    /// Checks whether a history is known that is higher than the one of the local journal. If so, the terms of this
    /// node are over.
    fn compare_history(&mut self, services: &Arc<Services>) {
        let overtaken = services.replica.history.is_overtaken(self.election.dispatcher_term().generation);
        if std::mem::replace(&mut self.overtaken, overtaken) != overtaken {
            self.step(services, Input::Overtaken(overtaken));
        }
    }

    fn perform(&mut self, services: &Arc<Services>, effect: Effect) {
        match effect {
            Effect::Ask(others, pre_vote) => self.request_pre_votes(services, &others, &pre_vote),
            Effect::Answer(to, answer) => {
                if let Some(reply) = self.pending_pre_votes.remove(&(to, answer.round)) {
                    // The candidate may have given up.
                    let _ = reply.send(answer);
                }
            }
            // A non-voter gets too few heartbeats to conclude anything from silence, and takes no part in elections.
            Effect::Probe(node) if !self.is_non_voter() => probe(services, node),
            Effect::Probe(_) => {}
            Effect::Stand => {
                self.handle.change(|view| view.elections += 1);
                tracing::info!("starting an election");
                let journal = services.node.journal();
                services.node.runtime.spawn(async move {
                    if let Some(journal) = journal {
                        // An error means that the journal has stopped, which ends the process elsewhere.
                        let _ = journal.campaign().await;
                    }
                });
                if relais_core::planted::is_planted("election-thread-stalls") {
                    std::thread::sleep(Duration::from_millis(300));
                }
            }
            Effect::Promote => {
                let (cause, suspected_at) = self.election.cause();
                let now = self.handle.clock.mono();
                let unix = self.handle.clock.unix();
                let by_wall = |at: Mono| UnixMs(unix.0.saturating_sub(now.since(at)));
                let confirmed_at = self.election.confirmed_at().map(by_wall);

                let mut down_since = suspected_at.map_or(unix, by_wall);
                if cause != Cause::Handover
                    && let Some(last_sign) = services.node.sign_of_life.before_start()
                {
                    // The outage began before this process. Later entries show that the others had gone on without it.
                    down_since = down_since.min(last_sign.max(services.node.ledger.read().now()));
                }
                services.node.dispatcher.explain_term(cause.as_str(), down_since, confirmed_at);

                let begins = match services.replica.takeover_to_record() {
                    Some(takeover) => DispatcherInput::TakeOver(Box::new(takeover), self.handle.incarnation),
                    None => DispatcherInput::Promote(self.handle.me, self.handle.incarnation),
                };
                services.node.dispatcher.input(begins);
            }
            Effect::Resign(reason) => {
                if !self.is_leaving {
                    tracing::warn!(reason, "this node is no longer the dispatcher");
                }
                self.handle.change(|view| view.resignations += 1);
                services.node.dispatcher.input(DispatcherInput::Majority(false));
                services.node.dispatcher.input(DispatcherInput::Deposed(self.election.dispatcher_term()));
            }
            Effect::MajorityHeard(at) => services.node.dispatcher.input(DispatcherInput::MajorityHeard(at)),
            Effect::HandOver(candidate) => self.hand_over(services, candidate),
        }
    }

    /// Hands the lead of the journal over to `candidate`. Only one attempt runs at a time, because each waits until the
    /// candidate has caught up.
    fn hand_over(&self, services: &Arc<Services>, candidate: NodeId) {
        if self.is_handing_over.swap(true, Ordering::AcqRel) {
            return;
        }
        let (services, is_busy) = (services.clone(), self.is_handing_over.clone());
        services.node.runtime.clone().spawn(async move {
            match services.handover.clone().catch_up_and_hand_over(candidate).await {
                Ok(()) => tracing::info!(%candidate, "handed over journal leadership"),
                Err(reason) => tracing::info!(%candidate, reason, "could not hand over journal leadership yet"),
            }
            is_busy.store(false, Ordering::Release);
        });
    }

    fn request_pre_votes(&self, services: &Arc<Services>, others: &[NodeId], pre_vote: &PreVoteRequest) {
        let Some(net) = services.node.transport() else { return };
        let request = Bytes::from(codec::encode(codec::FORMAT, &Control::PreVoteRequest(pre_vote.clone())));
        let limit = Duration::from_millis(self.election.config().round_ms);
        for other in others {
            let call = net.call(*other, Purpose::Election, request.clone(), limit);
            let handle = self.handle.clone();
            services.node.runtime.spawn(async move {
                let Ok(answer) = call.await else { return };
                if let Ok(ControlAnswer::PreVoteRequest(answer)) =
                    codec::decode(codec::FORMAT, &answer, CONTROL_BYTES_MAX)
                {
                    handle.input(Input::Answered(answer));
                }
            });
        }
    }

    /// Whether the dispatcher actor and the journal make progress.
    fn makes_progress(&self, services: &Services, now: Mono) -> bool {
        let progress = services.node.dispatcher.state().progress_ms.load(Ordering::Acquire);
        let expected_at = services.node.network.progress_expected_at(Mono(progress));

        // A dispatcher that waits for free disk space is not stuck.
        now.since(expected_at) < PROGRESS_MS || services.shortages.space() == Space::Out
    }

    fn heartbeat(&mut self, services: &Arc<Services>, now: Mono) {
        if now.since(self.last_heartbeat_at) < self.heartbeat_interval_ms() {
            return;
        }
        self.last_heartbeat_at = now;
        self.heartbeats += 1;
        let leads = self.election.leads();
        if leads && !self.makes_progress(services, now) {
            return;
        }
        if leads && self.heartbeats % JOURNAL_DIVISOR == 0 {
            self.journal_heartbeat(services);
        }
        let Some(net) = services.node.transport() else { return };
        let is_voter = self.journal.voters.contains(&self.handle.me);
        let heartbeat = Datagram::Heartbeat(Heartbeat {
            from: self.handle.me,
            incarnation: self.handle.incarnation,
            dispatcher_term: self.election.dispatcher_term(),
            dispatcher: leads,
            goodbye: self.is_leaving,
            voter: is_voter,
            ready: self.election.can_dispatch() && !self.is_leaving,
            last_log: self.journal.last_log,
            hears: self.election.heard_dispatcher(now),
        });
        let bytes = Bytes::from(codec::encode(codec::FORMAT, &heartbeat));
        let connected = net.connected();
        let is_due = match connected.len() > MANY_NODES {
            true => self.heartbeats % TO_MANY_NON_VOTERS_DIVISOR == 0 || self.heartbeats == FIRST_HEARTBEATS,
            false => self.heartbeats % TO_NON_VOTERS_DIVISOR == 0 || self.heartbeats <= FIRST_HEARTBEATS,
        };
        let to_non_voters = leads && (is_due || self.is_leaving);
        // A non-voter sends heartbeats only to the dispatcher, or to all voters while there is none.
        let hears = self.election.heard_dispatcher(now).filter(|_| self.is_non_voter() && !self.is_leaving);
        for node in connected {
            if to_non_voters || self.journal.voters.contains(&node) && hears.is_none_or(|only| only == node) {
                net.send_datagram(node, bytes.clone());
            }
        }
    }

    /// Sends the journal's own heartbeat, which tells the followers what is committed.
    fn journal_heartbeat(&self, services: &Arc<Services>) {
        let Some(journal) = services.node.journal() else { return };
        if self.is_sending_heartbeat.swap(true, Ordering::AcqRel) {
            return;
        }
        let is_busy = self.is_sending_heartbeat.clone();
        services.node.runtime.spawn(async move {
            let _ = journal.heartbeat().await;
            is_busy.store(false, Ordering::Release);
        });
    }

    fn publish_view(&mut self, services: &Arc<Services>, now: Mono) {
        let dispatcher = self.election.heard_dispatcher(now);
        let dispatcher_term = self.election.dispatcher_term();
        let lease = self.election.config().lease_ms;
        let heard = |node: &&NodeId| self.heard_at.get(node).is_some_and(|at| now.since(*at) < lease);
        let candidates = self.election.ranking(now);
        let mut has_other_roles = false;
        self.handle.change(|view| {
            has_other_roles = view.dispatcher != dispatcher || view.voters != self.journal.voters;
            view.is_dispatcher = self.election.leads();
            view.dispatcher = dispatcher;
            view.dispatcher_term = dispatcher_term;
            view.is_voter = self.journal.voters.contains(&self.handle.me);
            view.heard_voters = self.journal.voters.iter().filter(heard).count();
            view.voters.clone_from(&self.journal.voters);
            view.heard_at.clone_from(&self.heard_at);
            view.candidates = candidates;
            view.fitter_successor = self.election.fitter_successor(now);
        });
        if has_other_roles {
            self.handle.roles_changed.send_replace(());
        }
        let own_term = self.election.leads().then_some(dispatcher_term);
        self.handle.own_term.send_if_modified(|current| std::mem::replace(current, own_term) != own_term);
        self.handle.dispatcher.send_if_modified(|current| {
            std::mem::replace(current, (dispatcher, dispatcher_term)) != (dispatcher, dispatcher_term)
        });
        // While this node rejoins a higher history, the worker keeps the old one until the new dispatcher knows its
        // attempts.
        if let Some(node) = dispatcher.filter(|_| !self.overtaken)
            && self.reported_to_worker != Some((node, dispatcher_term))
        {
            let is_change = self.reported_to_worker.replace((node, dispatcher_term)).is_some();
            let (worker, heard) = (services.node.worker.clone(), WorkerInput::Heard(dispatcher_term, node));
            match report_delay(services).filter(|_| is_change && self.is_non_voter()) {
                None => worker.input(heard),
                Some(delay) => drop(services.node.runtime.spawn(async move {
                    tokio::time::sleep(delay).await;
                    worker.input(heard);
                })),
            }
        }
    }
}

/// Returns how long a worker of a large cluster waits until it turns to a new dispatcher. All at once would delay the
/// submits. It is at most a sixth of the lease, which is the time between two reports.
fn report_delay(services: &Services) -> Option<Duration> {
    let ledger = services.node.ledger.read();
    let nodes = ledger.nodes().count();
    let spread_ms = (nodes as u64 * REPORT_SPREAD_MS_PER_NODE).min(ledger.settings().lease_ms / 6);
    (nodes > MANY_NODES).then(|| Duration::from_millis(entropy::random_u64() % spread_ms.max(1)))
}

fn probe(services: &Arc<Services>, node: NodeId) {
    // A firewall's refusal would look like the death of the dispatcher.
    if services.node.gateway_url().is_some() {
        return;
    }

    let Some(addr) = services.node.address_of(node) else { return };
    let limit = PROBE_LIMIT + Duration::from_millis(2 * services.node.network.round_trip().ms());
    let services = services.clone();
    let runtime = services.node.runtime.clone();
    runtime.spawn(async move {
        if ClosedPortProbe::new(limit).probe(addr).await == Probe::Refused {
            services.node.election.gone(node);
            services.node.dispatcher.input(DispatcherInput::Gone(node));
        }
    });
}
