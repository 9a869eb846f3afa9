//! A deterministic simulator of a whole cluster, driven by one seed.
//!
//! The ledger and the cores of the dispatcher, the election, the worker, the voters and the removal of nodes are the
//! product's own code. Everything around them is a model: clocks, network, disks, the replicated log, the processes of
//! jobs, clients, and the code that connects the cores of a node.
//!
//! ```text
//!              seed ─► plan ─► faults ──┐
//!   clients ─► http ─► dispatcher ─► raft log ─► ledger on each node ─► events ─► dispatcher ─► orders ─► worker
//!                          ▲  heartbeats, questions, votes: election ┘                                       │
//!                          └──────────────────────────── reports ◄─── processes of jobs ◄────────────────────┘
//! ```
//!
//! A run has three phases: faults under load, the end of all faults, and a time in which the cluster must recover.
//! Equal seeds give equal runs, event for event. The simulator records a [`History`], and the checkers judge it.
//!
//! The log is purged and sends snapshots, voters change through joint sets, and a journal that lost synced entries is
//! put aside. There are other [profiles](Profile): a pair that forks its journal and merges it again, one with faults
//! that aim at leases, one with external workers, two with workflows, two with services, one that removes nodes,
//! one with the networks that people have, one with sick nodes, two with short outages, one with journals alone, and one with the replacement of the
//! certificate authority alone.
//!
//! Not modelled: the output of jobs, the messages of gossip, and the encoding of messages.

mod coverage;
mod events;
mod faults;
mod final_checks;
mod journals_only;
mod late_results;
mod network;
mod node;
mod pair;
mod plan;
mod promises;
mod raft;
mod records;
mod report;
mod rotations;
mod sickness;
mod sweep;
mod topology;
mod trace;
mod workload;

pub use coverage::{FEATURES, SERVICE_FEATURES, SICK_FEATURES, WORKFLOW_FEATURES};
pub use pair::PairCounts;
pub use plan::Profile;
pub use report::Report;
pub use sweep::progress::{KindTally, RunStatistics, RunTally};
pub use sweep::{SweepReport, fingerprint, one_seed, replay, search, sweep, write_trace};

use crate::rng::Rng;
use events::{Event, Message, ProcessEvent};
use faults::ActiveFault;
use network::{Delivery, Network};
use node::Node;
use pair::Pair;
use plan::initial_entries;
use plan::{FaultKind, Plan};
use raft::log::Log;
use relais_checkers::Violation;
use relais_checkers::history::{History, Troubles};
use relais_core::dispatcher::Ticket;
use relais_protocol::ids::{DispatcherTerm, NodeId};
use relais_protocol::schedules::schedule::ScheduleSet;
use relais_protocol::time::UnixMs;
use std::collections::BTreeMap;
use trace::Trace;
use workload::PlannedLoad;
use workload::clients::Client;

/// The interval between two checks whether the cluster has recovered, in ms.
const RECOVERY_CHECK_MS: u64 = 250;
/// The largest number of events in a run: ten times that of a usual one.
const EVENTS_MAX: u64 = 400_000;

/// The numbers of orders and reports that were refused because they belong to another dispatcher term.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RefusedCounts {
    pub(crate) orders: u64,
    pub(crate) reports: u64,
}

/// A simulated cluster.
pub(crate) struct Simulation {
    plan: Plan,
    now: u64,
    sequence: u64,
    queue: BTreeMap<(u64, u64), Event>,
    rng: Rng,
    network_rng: Rng,
    ids: Vec<NodeId>,
    nodes: Vec<Node>,
    network: Network,
    clients: Vec<Client>,
    history: History,
    trace: Trace,
    faults: BTreeMap<FaultKind, u32>,
    active_faults: BTreeMap<usize, ActiveFault>,
    refused: RefusedCounts,
    /// The dispatcher term of each report that has no answer yet.
    reports: BTreeMap<(NodeId, Ticket), DispatcherTerm>,
    calls: u64,
    /// The time that all submitted jobs need, in ms of one slot.
    work_ms: u64,
    /// The last entry that was recorded in the history.
    observed_index: u64,
    snapshots: u64,
    voter_changes: u64,
    removals: node::removal::Removals,
    /// The loss that the status has promised to survive, once it has happened.
    promised_loss: Option<promises::PromisedLoss>,
    violations: Vec<Violation>,
    /// The state that exists only in a pair.
    pair: Option<Box<Pair>>,
    schedules: Vec<ScheduleSet>,
    planned_submits: Vec<workload::groups::PlannedSubmit>,
    external_workers: workload::external_workers::ExternalWorkers,
    operator: workload::operator::Operator,
    runs: Vec<workload::runs::PlannedRun>,
    services: workload::services::PlannedServices,
    stored: Option<workload::stored::StoredWorkflows>,
    pipeline: Option<workload::pipeline::Pipeline>,
    alerts: workload::alerts::Alerts,
    /// The attempts that wait for a commit, by its call.
    epilogues: BTreeMap<u64, node::epilogue::OpenEpilogue>,
    decisions: workload::runs::Decisions,
    sightings: workload::runs::Sightings,
    feature_counts: coverage::FeatureCounts,
}

impl Simulation {
    fn new(profile: Profile, seed: u64, with_text: bool) -> Self {
        let mut rng = profile.rng(seed);
        let plan = profile.plan(&mut rng.split(), seed);
        let pair = profile.is_pair().then(|| Box::new(Pair::new(&plan)));
        let ids: Vec<NodeId> = (1..=plan.nodes).map(NodeId).collect();
        let initial_entries = initial_entries(&plan);
        let planned_load = PlannedLoad::of_seed(profile, seed, &plan);
        let nodes = ids.iter().map(|id| {
            let mut node = Node::new(*id, plan.slots[id.0 as usize - 1], rng.range(0, 400) as i64 - 200);
            if id.0 <= plan.founders {
                node.disk.log.term = 1;
                node.disk.log.log = Log::with_entries(initial_entries.clone());
            }
            node
        });
        let nodes = nodes.collect();
        let clients = (0..plan.clients).map(|_| Client::new(rng.split(), plan.submits)).collect();
        let mut simulation = Self {
            now: 0,
            sequence: 0,
            queue: BTreeMap::new(),
            network_rng: rng.split(),
            rng,
            ids,
            nodes,
            network: Network::new(),
            clients,
            history: History {
                troubles: (profile == Profile::Sick).then(Troubles::default),
                outages: plan.outages.clone(),
                ..History::default()
            },
            trace: Trace::new(with_text),
            faults: BTreeMap::new(),
            active_faults: BTreeMap::new(),
            refused: RefusedCounts::default(),
            reports: BTreeMap::new(),
            calls: 0,
            work_ms: 0,
            observed_index: 0,
            snapshots: 0,
            voter_changes: 0,
            removals: node::removal::Removals::default(),
            promised_loss: None,
            violations: Vec::new(),
            planned_submits: planned_load.planned_submits,
            schedules: planned_load.schedules,
            operator: planned_load.operator,
            runs: planned_load.runs,
            services: planned_load.services,
            stored: planned_load.stored,
            pipeline: planned_load.pipeline,
            alerts: workload::alerts::Alerts::of_seed(seed),
            epilogues: BTreeMap::new(),
            decisions: BTreeMap::new(),
            sightings: Default::default(),
            feature_counts: coverage::FeatureCounts::new(),
            external_workers: workload::external_workers::ExternalWorkers::new(
                plan.external_workers,
                &mut profile.rng(!seed),
            ),
            pair,
            plan,
        };
        simulation.trace.line(0, 0, || format!("{:#?}", simulation.plan));
        simulation.schedule_first_events();
        simulation
    }

    /// Schedules the first events.
    fn schedule_first_events(&mut self) {
        for node in self.ids.clone() {
            let delay = self.rng.range(0, 300);
            let joins_at = self.plan.joins.get(&node).copied();
            self.schedule(
                joins_at.unwrap_or(delay),
                if joins_at.is_some() { Event::Join(node) } else { Event::Start(node) },
            );
        }
        for number in 0..self.clients.len() {
            self.schedule(500 + 50 * number as u64, Event::Client(number));
        }
        for (number, fault) in self.plan.faults.clone().into_iter().enumerate() {
            self.schedule(fault.at, Event::FaultBegins(number));
            self.schedule(fault.until, Event::FaultEnds(number));
        }
        for removal in self.plan.removals.clone() {
            if let Some(at) = removal.gone_at {
                self.schedule(at, Event::Gone(removal.node));
            }
        }
        self.schedule(self.plan.heal_at, Event::Heal);
        self.lay_network();
        self.begin_outside();
        let has_load = !self.schedules.is_empty() || !self.planned_submits.is_empty() || !self.runs.is_empty();
        if has_load || !self.services.is_empty() || !self.operator.is_away() {
            self.schedule(600, Event::WorkloadTick);
        }
    }

    /// Runs the simulation to its end.
    fn run(&mut self) {
        let mut look_at = 0;
        while let Some(((at, _), event)) = self.queue.pop_first() {
            self.now = at;
            let (kind, node) = event.kind();
            self.trace.event(at, kind, node);
            self.handle_event(event);
            if self.trace.events() == EVENTS_MAX {
                self.report_violation(
                    "bounds",
                    format!("more than {EVENTS_MAX} events by {at} ms: something goes round in circles"),
                );
                // Simulated time may not advance any more, so the loop can't rely on it to end.
                break;
            }
            if self.now >= look_at {
                look_at = self.now + RECOVERY_CHECK_MS;
                if self.is_over() || !self.violations.is_empty() {
                    break;
                }
            }
        }
        self.write_finals();
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Process(id, run, event) => {
                if self.node(id).process.as_deref().is_some_and(|process| process.incarnation == run) {
                    self.handle_process_event(id, event);
                }
            }
            Event::Deliver(from, to, message) => {
                if self.node(to).process.is_some() {
                    self.handle_process_event(to, ProcessEvent::Message(from, message));
                }
            }
            Event::ChildExits(node, job, fence, version) => self.on_child_exit(node, job, fence, version),
            Event::SpawnerLeaseExpires(node, until) => self.on_spawner_lease(node, until),
            Event::Client(number) => self.on_client(number),
            Event::Answer(client, call, answer) => self.answer_arrived(client, call, answer),
            Event::ExternalWorker(worker, call, word) => self.on_outside(worker, call, word),
            Event::FaultBegins(number) => self.begin_fault(number),
            Event::FaultEnds(number) => self.end_fault(number),
            Event::Start(node) => self.start_node(node),
            Event::Gone(node) => self.crash(node),
            Event::Join(node) => {
                *self.faults.entry(FaultKind::Join).or_default() += 1;
                self.start_node(node);
            }
            Event::Network(event) => self.on_network_event(event),
            Event::WorkloadTick => self.on_schedules(),
            Event::Heal => {
                self.trace.line(self.now, 0, || "HEAL".to_owned());
                self.heal();
                self.begin_recovery();
            }
        }
    }

    fn handle_process_event(&mut self, id: NodeId, event: ProcessEvent) {
        if self.node(id).paused {
            self.node(id).backlog.push(event);
            return;
        }
        match event {
            ProcessEvent::Tick(timer) => self.tick(id, timer),
            ProcessEvent::Message(from, message) => self.arrive(id, from, message),
            ProcessEvent::Synced(upto) => self.on_synced(id, upto),
            ProcessEvent::CallTimedOut(call) => {
                self.on_orders_answer(id, call, false);
                self.on_report_answer(id, call, None);
                self.end_decisions(id, call, false);
                self.on_alert_answer(id, call, None);
                self.on_propose_answer(id, call, None);
            }
            ProcessEvent::PeerDied(node, incarnation) => {
                self.step_dispatcher(id, relais_core::dispatcher::Input::Dead(node, incarnation));
            }
            ProcessEvent::PortClosed(of) => self.on_port_closed(id, of),
            ProcessEvent::JobEnded(job, fence) => self.on_job_ended(id, job, fence),
            ProcessEvent::BatchAbandoned(number) => self.on_batch_abandoned(id, number),
            ProcessEvent::RetryRequest(call) => self.retry_request(id, call),
            ProcessEvent::HandoverEnds => self.step_dispatcher(id, relais_core::dispatcher::Input::Hold(false)),
            ProcessEvent::SayGoodbye => self.leave(id),
            ProcessEvent::Exit => self.exit(id),
            ProcessEvent::Pair(step) => self.on_pair_step(id, step),
        }
    }

    fn arrive(&mut self, id: NodeId, from: NodeId, message: Message) {
        use relais_core::election::Input;
        use relais_protocol::message::OrdersAnswer;
        if self.refuses(id, from) {
            return;
        }
        match message {
            Message::Heartbeat(heartbeat) => self.on_heartbeat(id, heartbeat),
            Message::PreVoteRequest(question) => self.step_election(id, Input::Asked(question)),
            Message::PreVoteReply(answer) => self.step_election(id, Input::Answered(answer)),
            Message::Raft(from, to, message) => self.on_raft(id, from, to, *message),
            Message::StartElection => self.step_election(id, Input::StartElection),
            Message::Links(links) => self.on_links(id, from, links),
            Message::Addresses(addresses) => self.on_addresses(id, from, addresses),
            Message::Retire => self.retire(id),
            Message::Orders(call, orders) => self.on_orders(id, from, call, orders),
            Message::OrdersAnswer(call, answer) => self.on_orders_answer(id, call, answer == OrdersAnswer::Accepted),
            Message::Report(call, report) => self.on_report(id, from, call, report),
            Message::ReportAnswer(call, answer) => self.on_report_answer(id, call, Some(answer)),
            Message::Propose(call, records) => self.on_propose(id, from, call, records),
            Message::ProposeAnswer(call, committed) => {
                self.on_chunk_answer(id, call, committed.as_ref());
                self.on_decisions_answer(id, call, committed.as_ref());
                self.on_alert_answer(id, call, committed.as_ref());
                self.on_propose_answer(id, call, committed);
            }
            Message::Pair(message) => self.on_pair_message(id, from, message),
            Message::ExternalWorker(worker, call, word) => self.on_worker_message(id, from, worker, call, word),
            Message::ReadIndex(call) => self.on_read_index(id, from, call),
            Message::ReadIndexAnswer(call, index) => self.on_read_index_answer(id, call, index),
        }
    }

    fn schedule(&mut self, delay: u64, event: Event) {
        self.sequence += 1;
        self.queue.insert((self.now.max(1) + delay, self.sequence), event);
    }

    /// Schedules an event for the current run of a node's process.
    fn schedule_in_process(&mut self, id: NodeId, delay: u64, event: ProcessEvent) {
        if let Some(run) = self.node(id).process.as_deref().map(|process| process.incarnation) {
            self.schedule(delay, Event::Process(id, run, event));
        }
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: Message) {
        match self.network.route(&mut self.network_rng, from, to, message.is_datagram()) {
            Delivery::Arrives(delay, duplicate) => {
                if let Some(duplicate) = duplicate {
                    self.schedule(duplicate, Event::Deliver(from, to, message.clone()));
                }
                self.schedule(delay, Event::Deliver(from, to, message));
            }
            Delivery::Held => self.network.held.push((from, to, message)),
            Delivery::Lost => {}
        }
    }

    fn node(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[id.0 as usize - 1]
    }

    /// Returns the correct wall-clock time.
    fn node_wall(&self) -> UnixMs {
        node::wall(self.now, 0)
    }

    fn new_call(&mut self) -> u64 {
        self.calls += 1;
        self.calls
    }

    /// Returns the nodes that act as the dispatcher just now. In a split, each side has one.
    fn acting_dispatchers(&self) -> Vec<NodeId> {
        let has_term = |node: &Node| node.process.as_deref().is_some_and(|own| own.core.dispatcher_term().is_some());
        self.nodes.iter().filter(|node| node.is_responsive() && has_term(node)).map(|node| node.id).collect()
    }

    /// Returns the node that believes it is the dispatcher. If there are several, the one with the highest term.
    fn dispatcher(&self) -> Option<NodeId> {
        let leading = self.nodes.iter().filter_map(|node| {
            let process = node.process.as_deref().filter(|process| process.election.leads())?;
            Some((process.election.dispatcher_term(), node.id))
        });
        leading.max().map(|(_, id)| id)
    }
}
