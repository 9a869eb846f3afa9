//! The dispatcher's logic, apart from the ledger: it collects records into batches, grants leases, repeats orders until
//! workers carry them out, and gives up nodes that are silent. It does no IO: the time, the ledger and all events are
//! arguments.
//!
//! Nothing is acknowledged before it is committed. [`Effect::Propose`] asks for a commit. Every effect that informs a
//! client or a worker ([`Effect::Reply`], [`Effect::Answer`], [`Effect::Order`]) is created from committed records.
//!
//! While a batch is in flight, new records collect for the next one. If there are many, the next batch is sent before
//! the first has ended. An idle dispatcher proposes at once, and a busy one adapts its batches to the speed of the disk.
//! The caller must report the ends of batches in the order in which they were proposed.

mod batches;
mod clock;
mod external_workers;
mod failover_recorder;
mod joint_reports;
mod lease_terms;
mod majority;
mod pacing;
mod pause;
mod promotion;
mod retention;
pub(crate) mod schedules;
mod space;
mod workers;

pub use clock::ClockStatus;
pub use space::Space;

use crate::ledger::{Event, Ledger};
use crate::network::RoundTrip;
use batches::{Batches, GATHER_MS, Overlap};
use clock::{ClockTrust, Timestamps};
use external_workers::ExternalWorkers;
use failover_recorder::FailoverRecorder;
use joint_reports::JointReports;
use lease_terms::LeaseTerms;
use majority::MajorityProof;
use pacing::Pacing;
use pause::Pause;
use relais_protocol::cluster::history::Takeover;
use relais_protocol::ids::{DispatcherTerm, Incarnation, LeaseRequestId, NodeId};
use relais_protocol::jobs::lease::{HeartbeatAnswer, LeaseGrant, LeaseHeartbeat, LeasePoll};
use relais_protocol::message::{Order, Report, ReportAnswer};
use relais_protocol::record::{Batch, Committed, Record};
use relais_protocol::time::{Mono, UnixMs};
use retention::Retention;
use schedules::Schedules;
use std::collections::BTreeSet;
use workers::Workers;

#[derive(Clone, Copy, Debug)]
pub struct DispatcherConfig {
    /// How long a worker may run jobs after it sent a heartbeat, in ms. Follows the cluster setting, and the
    /// [distance](crate::network::LeaseExtension) between the nodes.
    pub lease_ms: u64,
    /// How long after the end of a lease its attempts can be given up, in ms.
    pub lost_after_ms: u64,
    /// How long a node can be silent before it gets no new jobs, in ms.
    pub suspect_after_ms: u64,
    /// How long to wait before an order is repeated that the worker does not seem to have received, in ms.
    pub reorder_ms: u64,
    /// The interval at which all replicas count and hash their rows, in ms.
    pub hash_every_ms: u64,
    /// Whether the wall clock is compared with other nodes' clocks. If so, schedules wait for the first
    /// [`Input::Clock`].
    pub clock_compared: bool,
    /// If at least this many records are waiting, a batch is sent while others are in flight.
    pub overlap_records: usize,
    /// The longest round trip to a voter. Follows [`Input::RoundTrip`].
    pub round_trip: RoundTrip,
}

impl Default for DispatcherConfig {
    fn default() -> Self {
        Self {
            lease_ms: 3_000,
            lost_after_ms: 1_000,
            suspect_after_ms: 1_500,
            reorder_ms: 1_000,
            hash_every_ms: 60_000,
            clock_compared: false,
            overlap_records: 512,
            round_trip: RoundTrip::default(),
        }
    }
}

/// Identifies a request that waits for a reply. The caller chooses the number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// Why a proposal failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// This node is not the dispatcher. Nothing was done.
    NotDispatcher,
    /// The records were proposed, but it is unknown whether they were committed.
    Unknown,
    /// A majority of the voters is low on disk space. Nothing was done.
    Full,
    /// The records don't fit into one entry. Nothing was done.
    TooLong,
    /// A record needs a feature that the cluster can't use before its upgrade is finished. Nothing was done.
    TooNew,
}

/// An event that the dispatcher must handle.
#[derive(Debug)]
pub enum Input {
    /// Time has passed.
    Tick,
    /// This process was stopped or the machine slept: no input was handled for a long time.
    Paused,
    /// Commit these records, all in one entry.
    Propose(Ticket, Vec<Record>),
    /// A worker sent a report.
    Report(Ticket, Box<Report>),
    /// The election asks to start a dispatcher term.
    Promote(NodeId, Incarnation),
    /// The journal was forked and leads. Start the first dispatcher term of the new history.
    TakeOver(Box<Takeover>, Incarnation),
    /// The oldest batch in flight was committed.
    Committed(Committed),
    /// The oldest batch in flight failed.
    Failed(Rejection),
    /// These events were applied.
    Applied(Vec<Event>),
    /// This dispatcher term and all earlier ones have ended. A later one has not: its start and this end are reported
    /// in different ways, and can arrive in either order.
    Deposed(DispatcherTerm),
    /// This node's port is closed, or its connection was reset. That isn't proof of anything, but it gets no new jobs.
    Gone(NodeId),
    /// This run of a node's process has ended, and its supervisor has killed all its jobs.
    Dead(NodeId, Incarnation),
    /// This silent node is being removed, so only its attempts are worth waiting for.
    Unwanted(NodeId),
    /// Orders could not be delivered to this worker.
    OrdersFailed(NodeId),
    /// Whether a majority of the voters was heard within a lease.
    Majority(bool),
    /// A majority of the voters followed this node at this time.
    MajorityHeard(Mono),
    /// Start or stop holding back proposals, for a handover.
    Hold(bool),
    /// How much disk space a majority of the voters has. If there is none, leases are still renewed, and workers keep
    /// the results of ended attempts.
    Space(Space),
    /// The number of voters. A pair has longer leases.
    Voters(usize),
    /// The longest round trip to a voter.
    RoundTrip(RoundTrip),
    /// The wall clock was compared with those of the other voters.
    Clock(ClockStatus),
    /// An external worker asks for jobs.
    Ask(Ticket, Box<LeasePoll>),
    /// The client of this lease request has disconnected.
    Withdraw(LeaseRequestId),
    /// An external worker renews a lease.
    Heartbeat(Ticket, Box<LeaseHeartbeat>),
}

/// An action that the caller must perform.
#[derive(Debug, PartialEq, Eq)]
pub enum Effect {
    /// Propose this batch to the journal.
    Propose(Batch),
    /// Reply to a proposal.
    Reply(Ticket, Result<Committed, Rejection>),
    /// Reply to a worker's report.
    Answer(Ticket, ReportAnswer),
    /// Send orders to a worker.
    Order(NodeId, Incarnation, Vec<Order>),
    /// Proposals are held back, and none is in flight.
    Drained,
    /// The `Promote` record could not be committed.
    PromoteFailed,
    /// Reply to an external worker that asked for jobs.
    LeaseGrant(Ticket, Result<LeaseGrant, Rejection>),
    /// Reply to an external worker that renewed a lease.
    HeartbeatReply(Ticket, HeartbeatAnswer),
}

/// Counters for metrics.
#[derive(Clone, Copy, Debug, Default)]
pub struct DispatcherCounters {
    /// Reports that were rejected because they belong to another dispatcher term.
    pub stale_reports: u64,
    /// Orders that were sent again.
    pub orders_again: u64,
    /// Batches that were proposed.
    pub batches: u64,
    /// Records in these batches.
    pub records: u64,
}

/// The dispatcher's logic. It exists on every node, and is passive while another node is the dispatcher.
pub struct DispatcherCore {
    config: DispatcherConfig,
    me: NodeId,
    incarnation: Incarnation,
    dispatcher_term: Option<DispatcherTerm>,
    /// The highest dispatcher term that this process has seen start.
    seen: DispatcherTerm,
    majority: bool,
    proof: MajorityProof,
    voters: usize,
    lease_terms: LeaseTerms,
    /// The runs of node processes that are proven dead. Every voter keeps them, because it may be the next dispatcher.
    dead: BTreeSet<(NodeId, Incarnation)>,
    /// The extension of leases, as last read from the ledger, in ms.
    lease_extension_ms: u64,
    batches: Batches,
    pacing: Pacing,
    workers: Workers,
    external_workers: ExternalWorkers,
    joint_reports: JointReports,
    pause: Pause,
    recorder: FailoverRecorder,
    retention: Retention,
    schedules: Schedules,
    trust: ClockTrust,
    hash_at: Mono,
    timestamps: Timestamps,
    /// When the current term started on this node.
    dispatches_since: Mono,
    counts: DispatcherCounters,
}

/// The time on both clocks, read once for each input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// The monotonic time, for deadlines.
    pub mono: Mono,
    /// The wall-clock time, for timestamps.
    pub unix: UnixMs,
}

impl DispatcherCore {
    /// Returns the logic of a node that is not the dispatcher.
    #[must_use]
    pub fn new(config: DispatcherConfig, me: NodeId, incarnation: Incarnation) -> Self {
        Self {
            config,
            me,
            incarnation,
            dispatcher_term: None,
            seen: DispatcherTerm::default(),
            majority: false,
            proof: MajorityProof::default(),
            voters: 0,
            lease_terms: LeaseTerms::default(),
            dead: BTreeSet::new(),
            lease_extension_ms: 0,
            batches: Batches::default(),
            pacing: Pacing::default(),
            workers: Workers::default(),
            external_workers: ExternalWorkers::default(),
            joint_reports: JointReports::default(),
            pause: Pause::default(),
            recorder: FailoverRecorder::default(),
            retention: Retention::default(),
            schedules: Schedules::default(),
            trust: ClockTrust::new(config.clock_compared),
            hash_at: Mono(0),
            timestamps: Timestamps::default(),
            dispatches_since: Mono(0),
            counts: DispatcherCounters::default(),
        }
    }

    /// Returns the current dispatcher term if this node is the dispatcher.
    #[must_use]
    pub fn dispatcher_term(&self) -> Option<DispatcherTerm> {
        self.dispatcher_term
    }

    #[must_use]
    pub fn counts(&self) -> DispatcherCounters {
        self.counts
    }

    /// Returns whether records are in flight or waiting. While they are, the journal must make progress.
    #[must_use]
    pub fn has_work(&self) -> bool {
        self.batches.in_flight() || !self.batches.is_empty() && !self.batches.is_stopped()
    }

    /// Returns for how long the next batch waits for more records, in ms, if it does. It needs an [`Input::Tick`] then.
    #[must_use]
    pub fn gathers_for_ms(&self, now: Mono) -> Option<u64> {
        if self.config.round_trip.is_far() {
            let has_next = self.batches.may_send(Overlap::Always);
            return has_next.then(|| self.pacing.wait_ms(now, self.config.round_trip).max(1));
        }
        if self.batches.is_gathering() {
            return Some(GATHER_MS);
        }
        self.joint_reports.holds_back(now, self.batches.next_few()).then(|| self.joint_reports.wait_ms(now))
    }

    /// Stores why the next dispatcher term starts, for the failover report.
    pub fn explain_term(&mut self, cause: &str, suspected_at: UnixMs, confirmed_at: Option<UnixMs>) {
        self.recorder.explain(cause, suspected_at, confirmed_at);
    }

    pub fn handle(&mut self, now: Now, ledger: &Ledger, input: Input) -> Vec<Effect> {
        let mut effects = Vec::new();
        // Only an entry changes the extension, and to look it up for each submit would cost time.
        if matches!(input, Input::Applied(_) | Input::Tick) {
            self.lease_extension_ms = ledger.lease_extension_ms();
        }
        self.follow_lease(now, ledger);
        match input {
            Input::Tick => self.tick(now, ledger, &mut effects),
            Input::Paused => self.pause.begin(self.dispatcher_term.is_some()),
            Input::Propose(ticket, records) => self.propose(ticket, records, &mut effects),
            Input::Report(ticket, report) => self.report(now, ledger, ticket, *report, &mut effects),
            Input::Promote(node, incarnation) => self.promote(ledger, node, incarnation),
            Input::TakeOver(takeover, incarnation) => {
                let promote = Record::Promote { node: takeover.node, incarnation };
                self.batches.promote(vec![Record::Takeover(takeover), promote]);
            }
            Input::Committed(committed) => {
                self.proof.batch_ended(true);
                self.continue_promotion(ledger);
                self.retention_step_applied(now, ledger, &committed.outcomes);
                self.committed(now, ledger, &committed, &mut effects);
                self.continue_due_jobs(ledger);
            }
            Input::Failed(rejection) => {
                self.proof.batch_ended(false);
                self.pause.allow_retry();
                self.retry_retention(now);
                self.batches.fail(rejection, &mut effects);
                self.schedules.begin(ledger);
                self.workers.reject_failed(&mut effects);
                self.external_workers.reject_failed(&mut effects);
                self.external_workers.retry();
            }
            Input::Applied(events) => self.applied(now, ledger, &events, &mut effects),
            Input::Deposed(over) if self.dispatcher_term.is_some_and(|own| own > over) => {}
            Input::Deposed(_) => self.depose(&mut effects),
            Input::Gone(node) => self.suspect(ledger, node),
            Input::Dead(node, incarnation) => self.note_death(ledger, node, incarnation),
            Input::Unwanted(node) => self.stop_waiting_for(ledger, node),
            Input::OrdersFailed(node) => self.workers.orders_failed(node),
            Input::Majority(majority) => self.majority = majority,
            Input::MajorityHeard(at) => self.proof.heard(at),
            Input::Hold(hold) => self.batches.hold(hold),
            Input::Space(space) => {
                self.pause.allow_retry();
                self.batches.limit(space, &mut effects);
                self.workers.reject_failed(&mut effects);
                self.external_workers.reject_failed(&mut effects);
            }
            Input::RoundTrip(round_trip) => self.config.round_trip = round_trip,
            Input::Voters(voters) => self.voters = voters,
            Input::Clock(status) => self.trust.update(status),
            Input::Ask(ticket, poll) => self.ask(now, ledger, ticket, *poll, &mut effects),
            Input::Withdraw(ask) => self.withdraw(ledger, ask, &mut effects),
            Input::Heartbeat(ticket, heartbeat) => {
                effects.push(Effect::HeartbeatReply(ticket, self.heartbeat(now, ledger, &heartbeat)))
            }
        }
        self.propose_grants(ledger);
        if !self.joint_reports.holds_back(now.mono, self.batches.next_few()) {
            self.send_batch(now, ledger, &mut effects);
        }
        // Report this at once instead of at the next tick: all proposals wait until the next term starts.
        if self.dispatcher_term.is_some() && self.batches.newly_drained() {
            effects.push(Effect::Drained);
        }
        effects
    }

    fn propose(&mut self, ticket: Ticket, records: Vec<Record>, effects: &mut Vec<Effect>) {
        if self.dispatcher_term.is_none() {
            effects.push(Effect::Reply(ticket, Err(Rejection::NotDispatcher)));
            return;
        }
        if !self.batches.space().takes(&records) {
            effects.push(Effect::Reply(ticket, Err(Rejection::Full)));
            return;
        }
        if crate::planted::is_planted("early-acknowledgement") {
            effects.push(Effect::Reply(ticket, Ok(crate::planted::assumed_outcomes(&records))));
            self.batches.add_own(records);
            return;
        }
        if !self.batches.add(ticket, records) {
            effects.push(Effect::Reply(ticket, Err(Rejection::TooLong)));
        }
    }

    fn committed(&mut self, now: Now, ledger: &Ledger, committed: &Committed, effects: &mut Vec<Effect>) {
        self.external_workers.retry_if_stale(&committed.outcomes);
        self.joint_reports.note_commit(now.mono, &committed.outcomes);
        for (ticket, own) in self.batches.commit(committed) {
            if self.pause.is_probe(ticket) {
                self.end_pause(now, ledger, &own);
                continue;
            }
            if let Some(granted) = self.granted(now, ledger, ticket, &own) {
                effects.extend(granted);
                continue;
            }
            if let Some(answer) = self.workers.committed_reply(ticket, &own.outcomes) {
                effects.push(Effect::Answer(ticket, answer));
            } else if batches::is_stale(&own.outcomes) {
                effects.push(Effect::Reply(ticket, Err(Rejection::NotDispatcher)));
            } else {
                effects.push(Effect::Reply(ticket, Ok(own)));
            }
        }
    }

    fn applied(&mut self, now: Now, ledger: &Ledger, events: &[Event], effects: &mut Vec<Effect>) {
        if self.dispatcher_term.is_some() && events.iter().any(|event| matches!(event, Event::Merged { .. })) {
            self.recorder.explain("healed", now.unix, None);
            self.workers.renew_after_merge(now, self.longest_node_lease_ms(now.mono), ledger);
        }
        for event in events {
            if let Event::Promoted { dispatcher_term, node, incarnation, before } = event {
                // A node that rebuilds its journal applies old entries again, with terms that ended long ago.
                if *dispatcher_term <= self.seen {
                    continue;
                }
                self.seen = *dispatcher_term;
                if *node == self.me && *incarnation == self.incarnation {
                    self.dispatcher_term = Some(*dispatcher_term);
                    self.dispatches_since = now.mono;
                    self.reset_timestamps();
                    self.hash_at = now.mono.plus(self.config.hash_every_ms);
                    self.workers.begin(now, self.longest_node_lease_ms(now.mono), ledger);
                    self.external_workers.begin(now.mono, ledger);
                    self.begin_retention(now.mono);
                    self.schedules.begin(ledger);
                    self.recorder.begin(now, *dispatcher_term, *before, *node, ledger);
                    // Before the reports of the nodes: they replace the versions that the ledger knows.
                    if let Some(record) = ledger.begin_upgrade() {
                        self.batches.add_own(vec![record]);
                    }
                } else if self.dispatcher_term.is_some() {
                    self.depose(effects);
                }
            }
        }
        if self.dispatcher_term.is_some() {
            self.schedules.follow(ledger, events);
            self.recorder.note(now, events);
            self.workers.order(now.mono, ledger, events, effects);
            self.external_workers.follow(now.mono, ledger, events);
        }
    }

    fn depose(&mut self, effects: &mut Vec<Effect>) {
        self.dispatcher_term = None;
        self.batches.reject_waiting(effects);
        self.workers.reject_failed(effects);
        // Reports whose records are in flight get a reply too: their workers report again to the next dispatcher.
        for ticket in self.workers.unanswered().collect::<Vec<_>>() {
            self.batches.forget(ticket);
            effects.push(Effect::Answer(ticket, ReportAnswer::Busy));
        }
        self.external_workers.depose(&mut self.batches, effects);
        self.pause.begin(false);
        self.workers = Workers::default();
        self.recorder = FailoverRecorder::default();
        self.schedules = Schedules::default();
    }

    /// Returns the time for which no [`Input::Tick`] has an effect, in ms, as long as no other input arrives. It is
    /// `u64::MAX` if nothing is due. A wall clock that jumps can make this time shorter.
    pub fn rest_ms(&mut self, now: Now, ledger: &Ledger) -> u64 {
        if self.dispatcher_term.is_none() {
            return u64::MAX;
        }
        if self.pause.is_active() || !self.batches.is_idle() {
            return 0;
        }
        let stamp = self.stamp(now, ledger);
        let next_firing = self.schedules.next_due().filter(|_| !ledger.settings().paused);
        let times = [ledger.next_due(), next_firing].into_iter().flatten().map(|at| at.since(stamp));
        let deadlines = [
            Some(self.hash_at),
            self.retention.next_at(),
            self.recorder.next_write_at(),
            self.next_silent_node_at(ledger),
            self.next_lease_end_at(),
        ];
        deadlines.into_iter().flatten().map(|at| at.since(now.mono)).chain(times).min().unwrap_or(u64::MAX)
    }

    fn tick(&mut self, now: Now, ledger: &Ledger, effects: &mut Vec<Effect>) {
        self.batches.stop_gathering();
        if self.dispatcher_term.is_none() {
            return;
        }
        if self.pause.is_active() {
            self.probe_term();
        } else {
            self.watch_silent_nodes(now, ledger);
            self.tick_leases(now, ledger, effects);
        }
        if let Some(record) = self.recorder.write(now) {
            self.batches.add_own(vec![record]);
        }
        if now.mono >= self.hash_at {
            self.hash_at = now.mono.plus(self.config.hash_every_ms);
            self.batches.add_own(vec![Record::HashRows]);
        }
        if self.correct_clock(now, ledger) {
            // Schedules must not fire by the wrong time.
            return;
        }
        self.step_retention(now, ledger);
        let stamp = self.stamp(now, ledger);
        if self.batches.is_idle() && ledger.next_due().is_some_and(|due| due <= stamp) {
            self.batches.add_own(vec![Record::Tick]);
        }
        let has_room = self.batches.is_open() && self.batches.space() == Space::Enough;
        if has_room && self.trusts_clock(now) && !ledger.settings().paused {
            for records in self.schedules.due(ledger, stamp) {
                self.batches.add_own(records);
            }
        }
    }
}

#[cfg(test)]
mod tests;
