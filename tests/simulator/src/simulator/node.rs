//! A simulated machine: its disk, its clock and, while it is up, the process with its cores.
//!
//! The modules below connect the cores of a process as a real node does.

pub(crate) mod alerts;
pub(crate) mod claims;
pub(crate) mod dispatcher;
pub(crate) mod election;
pub(crate) mod epilogue;
pub(crate) mod http;
pub(crate) mod journal;
pub(crate) mod links;
pub(crate) mod reads;
pub(crate) mod removal;
pub(crate) mod shutdown;
pub(crate) mod voters;
pub(crate) mod webhooks;
pub(crate) mod worker;
pub(crate) mod workflows;

use super::Simulation;
use super::events::{ProcessEvent, Timer};
use super::raft::Raft;
use super::raft::log::{Membership, PersistentState};
use crate::rng::Rng;
use dispatcher::DispatcherState;
use http::HeldRequests;
use links::NetworkState;
use reads::Reads;
use relais_core::dispatcher::{DispatcherConfig, DispatcherCore, Now};
use relais_core::election::{Election, ElectionConfig, Fitness, Input as ElectionInput, JournalView};
use relais_core::ledger::Ledger;
use relais_core::planted::is_planted as planted;
use relais_core::rows::MemoryRows;
use relais_core::voters::Reconciler;
use relais_protocol::fields::field;
use relais_protocol::ids::{DispatcherTerm, Generation, Incarnation, Index, NodeId, RaftId};
use relais_protocol::nodes::fitness::Unfitness;
use relais_protocol::nodes::network::NodeAddress;
use relais_protocol::nodes::node::NodeFacts;
use relais_protocol::record::Finish;
use relais_protocol::time::{Mono, UnixMs};
use relais_worker::core::{Input as WorkerInput, Worker, WorkerConfig};
use removal::RemovalTry;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use worker::WorkerState;

/// The wall-clock time at the start of a simulation, in ms.
pub(crate) const ZONE: &str = "zone";
/// A label that the operator sets and removes, and its value.
pub(crate) const TIER: &str = "tier";
pub(crate) const TOP: &str = "top";
/// The memory for each slot, in bytes.
pub(crate) const SLOT_BYTES: u64 = 1 << 30;
const WALL_MS: i64 = 1_760_000_000_000;

/// The state that survives a crash.
#[derive(Default)]
pub(crate) struct Disk {
    pub(crate) log: PersistentState,
    pub(crate) rows: Arc<MemoryRows>,
    /// The last entry in the stored rows.
    pub(crate) checkpoint: u64,
    /// The number of the node's journal, which grows when one is put aside; 0 before the first start.
    pub(crate) journal: u32,
    /// True if a bit of the journal or of the rows is damaged.
    pub(crate) flipped: bool,
    pub(crate) incarnation: u64,
    pub(crate) dispatcher_term: DispatcherTerm,
    pub(crate) unsettled: Vec<Finish>,
    pub(crate) addresses: Vec<NodeAddress>,
}

/// A machine.
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) slots: u32,
    pub(crate) disk: Disk,
    pub(crate) addr: SocketAddr,
    /// The host name that it advertises.
    pub(crate) host: Option<String>,
    /// The error of its wall clock, in ms.
    pub(crate) skew: i64,
    /// The shortest and the longest duration of a sync, in ms.
    pub(crate) sync_ms: (u64, u64),
    pub(crate) sync_free_at: u64,
    /// True if its disk is nearly full. Then it must not be the dispatcher.
    pub(crate) limited: bool,
    /// How it judges itself. A sick node need not notice anything.
    pub(crate) fitness: Fitness,
    /// True if the next sync fails.
    pub(crate) sync_fails: bool,
    pub(crate) process: Option<Box<NodeProcess>>,
    pub(crate) paused: bool,
    /// Events that arrived while the process was paused.
    pub(crate) backlog: Vec<ProcessEvent>,
    pub(crate) worker_state: WorkerState,
}

/// The number of jobs that one entry moves by itself. It is small, so that many runs reach the limit.
pub(crate) const MOVES_MAX: usize = 2;

/// One run of a node's process.
pub(crate) struct NodeProcess {
    pub(crate) incarnation: Incarnation,
    started_at: u64,
    clock_offset: u64,
    pub(crate) raft: Raft,
    pub(crate) applied: u64,
    pub(crate) election: Election,
    pub(crate) view: JournalView,
    /// True if it has said goodbye.
    pub(crate) leaving: bool,
    /// The number of heartbeat ticks. A node that is not the dispatcher skips most of them.
    pub(crate) heartbeats: u64,
    /// The dispatcher that the worker follows.
    pub(crate) worker_follows: Option<(NodeId, DispatcherTerm)>,
    pub(crate) contact: Option<DispatcherContact>,
    pub(crate) ledger: Ledger,
    pub(crate) core: DispatcherCore,
    pub(crate) dispatcher: DispatcherState,
    pub(crate) worker: Worker,
    pub(crate) requests: HeldRequests,
    pub(crate) reads: Reads,
    pub(crate) reconciler: Reconciler,
    pub(crate) network: NetworkState,
    pub(crate) workflows: workflows::DriverState,
    pub(crate) alerts: alerts::AlertSender,
    pub(crate) removal: Option<RemovalTry>,
    /// True if it has ended its work, because it is being removed.
    pub(crate) is_retired: bool,
}

/// The uninterrupted contact of a voter with a dispatcher.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DispatcherContact {
    pub(crate) dispatcher: NodeId,
    pub(crate) since: u64,
    pub(crate) last: u64,
}

/// Returns the time of a wall clock that is off by `skew` ms.
pub(crate) fn wall(now: u64, skew: i64) -> UnixMs {
    UnixMs((WALL_MS + now as i64 + skew) as u64)
}

impl Node {
    pub(crate) fn new(id: NodeId, slots: u32, skew: i64) -> Self {
        Self {
            id,
            slots,
            disk: Disk::default(),
            addr: SocketAddr::from(([127, 0, 0, id.0 as u8], 1)),
            host: None,
            skew,
            sync_ms: (1, 4),
            sync_free_at: 0,
            limited: false,
            fitness: Fitness::Fit,
            sync_fails: false,
            process: None,
            paused: false,
            backlog: Vec::new(),
            worker_state: WorkerState::default(),
        }
    }

    /// Returns whether its process runs and is not paused.
    pub(crate) fn is_responsive(&self) -> bool {
        self.process.is_some() && !self.paused
    }

    pub(crate) fn wall(&self, now: u64) -> UnixMs {
        wall(now, self.skew)
    }

    /// Starts the process. The first inputs to its cores have no effects until their first tick.
    pub(crate) fn start_node(&mut self, now: u64, rng: &mut Rng, config: DispatcherConfig) {
        self.open_journal();
        self.disk.incarnation += 1;
        let incarnation = Incarnation(self.disk.incarnation);
        let clock_offset = rng.range(0, 40);
        let mono = Mono(clock_offset);
        let applied = self.disk.checkpoint;
        let raft = Raft::new(self.raft_id(), self.disk.log.clone(), applied);
        let mut ledger = Ledger::load(self.disk.rows.clone(), Index(applied)).expect("rows of this run decode");
        ledger.limit_transitions(MOVES_MAX);
        // Replicas that encode their queued jobs at different times must stay equal.
        ledger.set_long_queue(u64::from(self.id.0 % 3) * 4);
        let mut election = Election::new(ElectionConfig::default(), self.id, rng.next(), mono);
        let unsettled = self.disk.unsettled.clone();
        let mut worker =
            Worker::new(WorkerConfig::default(), self.id, incarnation, self.disk.dispatcher_term, unsettled);
        let facts = facts(self);
        worker.handle(mono, WorkerInput::Facts(facts));
        // So reports overlap on local networks, too.
        worker.handle(mono, WorkerInput::Far(self.id.0 % 2 == 0));
        if self.limited {
            election.handle(mono, ElectionInput::Ready(false));
        }
        // On every other node, batches overlap whenever anything waits. With the default setting that would hardly ever
        // happen here.
        let overlap_records = if self.id.0 % 2 == 0 { 1 } else { DispatcherConfig::default().overlap_records };
        self.process = Some(Box::new(NodeProcess {
            incarnation,
            started_at: now,
            clock_offset,
            raft,
            applied,
            election,
            view: JournalView::default(),
            leaving: false,
            heartbeats: 0,
            worker_follows: None,
            contact: None,
            ledger,
            core: DispatcherCore::new(DispatcherConfig { overlap_records, ..config }, self.id, incarnation),
            dispatcher: DispatcherState::default(),
            worker,
            requests: HeldRequests::default(),
            reads: Reads::default(),
            reconciler: Reconciler::default(),
            network: NetworkState::new(self),
            workflows: workflows::DriverState::default(),
            alerts: alerts::AlertSender::default(),
            removal: None,
            is_retired: false,
        }));
    }

    /// Returns the raft id of the current journal.
    pub(crate) fn raft_id(&self) -> RaftId {
        RaftId::new(self.id, self.disk.journal)
    }

    /// Opens the journal as the store does: a damaged journal, or one that lacks synced entries, is put aside, and a
    /// new one starts under a new raft id.
    fn open_journal(&mut self) {
        let damaged = std::mem::take(&mut self.disk.flipped) || self.disk.log.is_damaged();
        let is_put_aside = damaged && !planted("damage-ignored");
        if is_put_aside {
            self.disk.log = PersistentState::default();
            self.disk.rows = Arc::default();
            self.disk.checkpoint = 0;
        }
        if self.disk.journal == 0 || is_put_aside && !planted("raft-id-reused") {
            self.disk.journal += 1;
        }
    }

    /// Returns the membership of the journal, as far as this node knows.
    pub(crate) fn members(&self) -> &Arc<Membership> {
        match self.process.as_deref() {
            Some(process) => process.raft.log().members(),
            None => self.disk.log.log.members(),
        }
    }

    /// Kills the process. Any part of the unsynced entries can survive.
    pub(crate) fn crash(&mut self, rng: &mut Rng) {
        let Some(process) = self.process.take() else { return };
        let more = process.raft.unsynced();
        let kept = if more > 0 { rng.range(0, more) } else { 0 };
        self.disk.log = process.raft.after_crash(kept);
        self.paused = false;
        self.backlog.clear();
        self.sync_free_at = 0;
    }
}

impl NodeProcess {
    pub(crate) fn mono(&self, now: u64) -> Mono {
        Mono(now - self.started_at + self.clock_offset)
    }

    pub(crate) fn now(&self, now: u64, wall: UnixMs) -> Now {
        Now { mono: self.mono(now), unix: wall }
    }

    pub(crate) fn journal_view(&self) -> JournalView {
        // An old journal's vote does not make the node's new journal a voter.
        let me = self.raft.id;
        let votes = |raft: &RaftId| raft.node() != me.node() || *raft == me;
        let nodes = |set: &BTreeSet<RaftId>| set.iter().filter(|raft| votes(raft)).map(|raft| raft.node()).collect();
        let members = self.raft.log().members();
        JournalView {
            leads: self.raft.leads(),
            term: self.raft.stable.term,
            last_log: self.raft.last(),
            voters: nodes(&members.voters()),
            id: me,
            journals: members.voters(),
            sets: if members.is_joint() { members.sets.iter().map(nodes).collect() } else { Vec::new() },
            history: Generation(0),
        }
    }
}

/// Returns the zone of a node. The zone of node 1 always has a node.
pub(crate) fn zone(node: NodeId) -> &'static str {
    if node.0.is_multiple_of(2) { "even" } else { "odd" }
}

/// Returns the facts that a node reports: a core and 1 GiB for each slot, and at least two of each, so that every job
/// fits on every node.
pub(crate) fn facts(node: &Node) -> NodeFacts {
    let parts = node.slots.max(2);
    let mut facts = NodeFacts {
        name: format!("n{}", node.id),
        slots: node.slots,
        cpu_millis: parts * 1_000,
        memory_bytes: u64::from(parts) * SLOT_BYTES,
        quic: node.addr.to_string(),
        journal: node.disk.journal,
        labels: [(ZONE.to_owned(), zone(node.id).to_owned())].into(),
        fields: [field::Units([("gpu".to_owned(), vec!["0".to_owned(), "1".to_owned()])].into())].into_iter().collect(),
        ..NodeFacts::default()
    };

    if node.fitness != Fitness::Fit {
        let reason = "it is sick".to_owned();
        let can_write = node.fitness != Fitness::CannotWrite;
        facts.fields.set(field::Unhealthy(reason.clone()));
        facts.fields.set(field::Unfit(Unfitness { reason, can_write, stops_services: false }));
    }
    facts
}

impl Simulation {
    /// Starts a node's process, unless it runs.
    pub(crate) fn start_node(&mut self, id: NodeId) {
        if self.node(id).process.is_some() || self.is_gone(id) {
            return;
        }
        let now = self.now;
        let mut rng = self.rng.split();
        let compared = self.has_scheduled_times();
        let config = DispatcherConfig { clock_compared: compared, ..DispatcherConfig::default() };
        self.node(id).start_node(now, &mut rng, config);
        self.trace.line(now, id.0.into(), || "boots".to_owned());
        self.start_pair_state(id);
        let ledger = self
            .node(id)
            .process
            .as_deref()
            .map(|process| (process.ledger.dispatcher_term(), process.ledger.dispatcher()));
        if let Some((dispatcher_term, Some((node, incarnation)))) = ledger {
            self.on_promoted(id, dispatcher_term, node, incarnation);
        }
        self.handle_raft_effects(id, Vec::new());
        for timer in Timer::ALL {
            let delay = rng.range(0, timer.every_ms());
            self.schedule_in_process(id, delay, ProcessEvent::Tick(timer));
        }
    }

    /// Ends it, in the middle of whatever it does.
    pub(crate) fn crash(&mut self, id: NodeId) {
        let Some(process) = self.node(id).process.as_deref() else { return };
        let (waiting, incarnation) = (process.requests.waiting(), process.incarnation);
        self.trace.line(self.now, id.0.into(), || "crashes".to_owned());
        self.kill_all_jobs(id);
        let mut rng = self.rng.split();
        self.node(id).crash(&mut rng);
        self.end_connections(id);
        self.announce_death(id, incarnation);
        for (client, call) in waiting {
            self.answer_client(client, call, None);
        }
    }

    /// Resumes a paused process. It gets all held events at once, either the timers first or last.
    pub(crate) fn resume(&mut self, id: NodeId) {
        if !std::mem::take(&mut self.node(id).paused) {
            return;
        }
        self.trace.line(self.now, id.0.into(), || "goes on".to_owned());
        let backlog = std::mem::take(&mut self.node(id).backlog);
        let (ticks, rest): (Vec<_>, Vec<_>) = backlog.into_iter().partition(|i| matches!(i, ProcessEvent::Tick(_)));
        let unanswered_orders = if self.rng.chance(50) { [ticks, rest] } else { [rest, ticks] };
        for event in unanswered_orders.into_iter().flatten() {
            self.handle_process_event(id, event);
        }
    }
}
