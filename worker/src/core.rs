//! The worker's core: slots, leases, and results that the dispatcher has not confirmed. It does no IO: it takes an
//! [`Input`] and the time, and returns [`Effect`]s.
//!
//! - **Terms.** The worker obeys the highest dispatcher term that it has seen, and refuses orders of lower ones.
//! - **Leases.** Nothing starts without a lease, unless this node is the whole cluster. A lease counts from when the
//!   report that renewed it was *sent*. An attempt runs undisturbed until [its own lease](crate::lease) ends, and is then killed.
//! - **Results.** Each result is reported until the dispatcher has settled it, that is, committed it to the journal.
//!   Settled attempts are remembered for a while, so that a late or repeated order does not run them again.

mod claims;
mod flights;
mod leases;
mod report;

use crate::lease::{AttemptLease, NodeLease};
use claims::{Claim, claims_of};
use flights::{Flights, InFlight};
use leases::lost_result;
use relais_planted::is_planted;
use relais_protocol::ids::{DispatcherTerm, Fence, Incarnation, JobId, NodeId};
use relais_protocol::jobs::patience::{LeaseKind, Patience};
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::spec::OnDisconnect;
use relais_protocol::message::{Order, Orders, OrdersAnswer, Report, ReportAnswer, StartOrder};
use relais_protocol::nodes::node::NodeFacts;
use relais_protocol::record::{BATCH_BYTES_MAX, Finish};
use relais_protocol::time::Mono;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Settings of the worker. All times are in ms.
#[derive(Clone, Copy, Debug)]
pub struct WorkerConfig {
    /// The heartbeat interval until the length of the lease is known. After that, it is a sixth of the lease.
    pub heartbeat_ms: u64,
    /// How long before the end of the lease the worker stops relying on it.
    pub margin_ms: u64,
    /// The highest number of results in one report.
    pub finished_max: usize,
    /// The highest number of encoded bytes of results in one report. A single longer result is still sent. They must
    /// fit into one journal entry.
    pub finished_bytes_max: usize,
    /// The number of settled attempts to remember.
    pub settled_max: usize,
    /// The number of running attempts that keep the machine busy. While so many run and no slot is free, results are
    /// gathered for one report.
    pub busy_from: usize,
}

impl Default for WorkerConfig {
    fn default() -> Self {
        Self {
            heartbeat_ms: 500,
            margin_ms: 300,
            finished_max: 1_000,
            finished_bytes_max: BATCH_BYTES_MAX / 2,
            settled_max: 100_000,
            busy_from: 2,
        }
    }
}

/// An event for the worker.
#[derive(Debug)]
pub enum Input {
    /// Time has passed.
    Tick,
    /// Orders arrived.
    Orders(Orders),
    /// An attempt ended.
    Ended(Box<Finish>),
    /// Several attempts ended. One report contains all of them.
    AllEnded(Vec<Finish>),
    /// The report with this number was answered.
    Answered(u64, ReportAnswer),
    /// The report with this number was not answered.
    Unanswered(u64),
    /// A heartbeat of this dispatcher arrived.
    Heard(DispatcherTerm, NodeId),
    /// This instance of a service only finishes its work, so its replacement may start beside it.
    Draining(JobId, Fence),
    /// The facts about this node have changed.
    Facts(NodeFacts),
    /// Whether this node is the whole cluster. Then it needs no lease, since no other node can take over its jobs.
    Alone(bool),
    /// Whether the voters are far away. Then a report does not wait for the answer to the last one.
    Far(bool),
    /// This node will leave. Until the jobs that are running now have ended, it still starts work that can run nowhere else.
    /// The value is the stop timeout in ms, if there is one.
    AwaitJobs(Option<u64>),
    /// This node will leave: finish the running attempts and start no new ones.
    Finish,
    /// This node leaves now: kill the running attempts and say goodbye to the dispatcher.
    Leave,
}

/// An action that the caller must carry out.
#[derive(Debug, PartialEq, Eq)]
pub enum Effect {
    /// Start this attempt.
    Start(Box<StartOrder>),
    /// Stop this attempt.
    Stop {
        /// The job.
        job: JobId,
        /// The attempt.
        fence: Fence,
        /// Whether to kill it at once. Otherwise it gets time to end, and its result is reported.
        kill: bool,
    },
    /// Send this report to the dispatcher. The number identifies the answer: a lease counts from the report that
    /// renewed it, and answers may arrive late.
    Report(NodeId, u64, Box<Report>),
    /// Return this answer to the sender of the orders.
    Answer(OrdersAnswer),
    /// Store this dispatcher term on disk. Orders of this term must wait until then.
    Remember(DispatcherTerm),
    /// The dispatcher has confirmed the goodbye, or can't be reached.
    Left,
}

/// Counters for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WorkerCounts {
    /// Orders that were refused because of their lower dispatcher term.
    pub stale_orders: u64,
    /// Attempts that were killed after the lease expired.
    pub fenced: u64,
    /// Attempts that were started.
    pub started: u64,
}

struct Running {
    fence: Fence,
    /// `None` if it runs without a lease, or has already been killed for it.
    lease: Option<AttemptLease>,
    /// Whether it was asked to stop.
    stopping: bool,
    /// What it has to itself.
    claims: BTreeSet<Claim>,
}

/// The worker's core.
pub struct Worker {
    config: WorkerConfig,
    me: NodeId,
    incarnation: Incarnation,
    facts: NodeFacts,
    dispatcher_term: DispatcherTerm,
    dispatcher: Option<NodeId>,
    lease: NodeLease,
    /// Whether this node is the whole cluster.
    alone: bool,
    running: BTreeMap<JobId, Running>,
    unsettled: BTreeMap<(JobId, Fence), Finish>,
    /// Results that are not in a report yet.
    unreported: BTreeSet<(JobId, Fence)>,
    settled: BTreeSet<(JobId, Fence)>,
    settled_order: VecDeque<(JobId, Fence)>,
    in_flight: Flights,
    reports: u64,
    reported_at: Mono,
    heartbeat_at: Mono,
    /// No report is sent before this time, since the last one failed.
    no_report_before: Mono,
    finishing: bool,
    /// The jobs that were running at [`Input::AwaitJobs`], and still are.
    awaited: BTreeSet<JobId>,
    stop_timeout_ms: Option<u64>,
    leaving: Option<Mono>,
    counts: WorkerCounts,
}

/// How long a leaving worker waits for the answer to its goodbye, in ms.
const GOODBYE_MS: u64 = 2_000;

impl Worker {
    /// Creates a worker that runs nothing. `dispatcher_term` is the highest term on disk. `unsettled` holds the results
    /// that the previous run of this node could not report.
    #[must_use]
    pub fn new(
        config: WorkerConfig,
        me: NodeId,
        incarnation: Incarnation,
        dispatcher_term: DispatcherTerm,
        unsettled: Vec<Finish>,
    ) -> Self {
        let unsettled: BTreeMap<_, _> = unsettled.into_iter().map(|f| ((f.job, f.fence), f)).collect();
        Self {
            config,
            me,
            incarnation,
            facts: NodeFacts::default(),
            dispatcher_term,
            dispatcher: None,
            lease: NodeLease::NONE,
            alone: false,
            running: BTreeMap::new(),
            unreported: unsettled.keys().copied().collect(),
            unsettled,
            settled: BTreeSet::new(),
            settled_order: VecDeque::new(),
            in_flight: Flights::default(),
            reports: 0,
            reported_at: Mono(0),
            heartbeat_at: Mono(0),
            no_report_before: Mono(0),
            finishing: false,
            awaited: BTreeSet::new(),
            stop_timeout_ms: None,
            leaving: None,
            counts: WorkerCounts::default(),
        }
    }

    /// Processes an input.
    pub fn handle(&mut self, now: Mono, input: Input) -> Vec<Effect> {
        let mut effects = Vec::new();
        // This comes first, so that a late answer can't renew a lease that has already ended.
        self.enforce_leases(now, &mut effects);
        match input {
            Input::Tick => {}
            Input::Orders(orders) => self.on_orders(now, orders, &mut effects),
            Input::Ended(finish) => self.on_ended(*finish),
            Input::AllEnded(finishes) => finishes.into_iter().for_each(|finish| self.on_ended(finish)),
            Input::Answered(number, answer) => {
                if let Some(sent) = self.in_flight.end(number) {
                    self.on_answered(now, &sent, answer, &mut effects);
                }
            }
            Input::Unanswered(number) => {
                if self.in_flight.end(number).is_some() {
                    self.retry_report(now);
                }
            }
            Input::Heard(dispatcher_term, dispatcher) => self.on_heard(now, dispatcher_term, dispatcher, &mut effects),
            Input::Facts(facts) => {
                self.heartbeat_at = if facts == self.facts { self.heartbeat_at } else { now };
                self.facts = facts;
            }
            Input::Draining(job, fence) => self.on_draining(job, fence),
            Input::Far(is_far) => self.in_flight.set_far(is_far),
            Input::Alone(alone) => self.alone = alone,
            Input::AwaitJobs(stop_timeout_ms) => {
                self.stop_timeout_ms = stop_timeout_ms;
                let jobs = self.running.keys().copied().filter(|job| !self.is_instance(*job));
                self.begin_finishing(now, jobs.collect());
            }
            Input::Finish => self.begin_finishing(now, BTreeSet::new()),
            Input::Leave => self.on_leave(now, &mut effects),
        }
        if self.awaited.extract_if(.., |job| !self.running.contains_key(job)).count() > 0 && self.awaited.is_empty() {
            // The report that frees the last slot must also say that the node accepts nothing more.
            self.heartbeat_at = now;
        }
        self.maybe_report(now, &mut effects);
        effects
    }

    /// Returns the number of running attempts.
    #[must_use]
    pub fn running(&self) -> usize {
        self.running.len()
    }

    /// Returns whether this attempt runs here.
    #[must_use]
    pub fn runs(&self, job: JobId, number: u16) -> bool {
        self.running.get(&job).is_some_and(|running| running.fence.number() == number)
    }

    /// Returns the highest dispatcher term that the worker has seen.
    #[must_use]
    pub fn dispatcher_term(&self) -> DispatcherTerm {
        self.dispatcher_term
    }

    /// Returns the results that the dispatcher has not settled yet.
    pub fn unsettled(&self) -> impl ExactSizeIterator<Item = &Finish> {
        self.unsettled.values()
    }

    /// Returns an attempt's result, unless the dispatcher has settled it.
    #[must_use]
    pub fn unsettled_result(&self, attempt: &(JobId, Fence)) -> Option<&Finish> {
        self.unsettled.get(attempt)
    }

    /// Returns the counters for metrics.
    #[must_use]
    pub fn counts(&self) -> WorkerCounts {
        self.counts
    }

    /// Returns whether the worker asks for no more attempts.
    #[must_use]
    pub fn is_finishing(&self) -> bool {
        self.finishing
    }

    /// Returns whether the worker is finishing, but still starts work that can run nowhere else.
    #[must_use]
    pub fn starts_exclusive_work(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Returns whether this node is the whole cluster.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.alone
    }

    fn begin_finishing(&mut self, now: Mono, awaited: BTreeSet<JobId>) {
        self.finishing = true;
        self.awaited = awaited;
        self.heartbeat_at = now;
    }

    fn accept_term(&mut self, dispatcher_term: DispatcherTerm, effects: &mut Vec<Effect>) {
        if dispatcher_term > self.dispatcher_term {
            self.dispatcher_term = dispatcher_term;
            effects.push(Effect::Remember(dispatcher_term));
        }
    }

    fn on_heard(&mut self, now: Mono, dispatcher_term: DispatcherTerm, dispatcher: NodeId, effects: &mut Vec<Effect>) {
        if dispatcher_term < self.dispatcher_term {
            return;
        }
        let unreported = dispatcher_term > self.dispatcher_term || self.dispatcher != Some(dispatcher);
        self.accept_term(dispatcher_term, effects);
        if unreported {
            // The new dispatcher must learn at once what runs here and what has ended.
            self.dispatcher = Some(dispatcher);
            self.in_flight.forget();
            self.heartbeat_at = now;
            self.no_report_before = now;
            self.unreported = self.unsettled.keys().copied().collect();
        }
    }

    fn on_orders(&mut self, now: Mono, orders: Orders, effects: &mut Vec<Effect>) {
        let answer = if orders.dispatcher_term < self.dispatcher_term && !is_planted("worker-ignores-epoch") {
            self.counts.stale_orders += 1;
            OrdersAnswer::StaleTerm(self.dispatcher_term)
        } else if orders.incarnation != self.incarnation && !is_planted("order-without-incarnation") {
            OrdersAnswer::StaleIncarnation(self.incarnation)
        } else if !self.is_leased(now) || self.leaving.is_some() {
            OrdersAnswer::NoLease
        } else {
            self.accept_term(orders.dispatcher_term, effects);
            for order in orders.orders {
                self.execute_order(now, order, effects);
            }
            OrdersAnswer::Accepted
        };
        effects.push(Effect::Answer(answer));
    }

    fn execute_order(&mut self, now: Mono, order: Order, effects: &mut Vec<Effect>) {
        match order {
            Order::Start(start) => {
                let key = (start.job, start.fence);
                if self.unsettled.contains_key(&key) {
                    return;
                }
                if self.settled.contains(&key) {
                    return self.report_forgotten_end(key);
                }
                let claims = claims_of(&start);
                let is_rival =
                    |(job, other): (&JobId, &Running)| *job != start.job && !other.claims.is_disjoint(&claims);
                // The dispatcher repeats the order until the attempt runs.
                if !claims.is_empty() && self.running.iter().any(is_rival) {
                    return;
                }
                if let Some(older) = self.running.get(&start.job).map(|running| running.fence) {
                    if older >= start.fence {
                        return;
                    }
                    // Two attempts of the same job: the older one has lost its right to run.
                    effects.push(Effect::Stop { job: start.job, fence: older, kill: true });
                    self.settle((start.job, older));
                }
                let kind = LeaseKind::of(JobRole::of_order(&start.fields), start.fields.cannot_move().is_none());
                let lease =
                    (start.on_disconnect == OnDisconnect::Stop).then_some(AttemptLease { kind, started_at: now });
                let running = Running { fence: start.fence, lease, stopping: false, claims };
                self.running.insert(start.job, running);
                self.counts.started += 1;
                effects.push(Effect::Start(start));
            }
            Order::Stop { job, fence, report } => {
                // An attempt that has ended meanwhile keeps its result, which the dispatcher may still accept.
                if !report && !self.unsettled.contains_key(&(job, fence)) {
                    // Also if the attempt has not started: a late order must not start it.
                    self.settle((job, fence));
                }
                let Some(running) = self.running.get_mut(&job).filter(|r| r.fence == fence) else { return };
                if report {
                    if !std::mem::replace(&mut running.stopping, true) {
                        effects.push(Effect::Stop { job, fence, kill: false });
                    }
                } else {
                    self.running.remove(&job);
                    effects.push(Effect::Stop { job, fence, kill: true });
                }
            }
        }
    }

    /// Answers an order for an attempt that has ended here. A dispatcher can settle an end before a merge has brought it the attempt,
    /// which would then run for ever.
    fn report_forgotten_end(&mut self, (job, fence): (JobId, Fence)) {
        // A merge only brings attempts of other epochs.
        let is_late_copy = fence.epoch() == self.dispatcher_term.epoch;
        // The report would also make up for this bug, so it is disabled with it.
        if is_late_copy || is_planted("report-answered-early") {
            return;
        }

        let why = "the attempt finished on its node, but the dispatcher did not record the outcome";
        self.unreported.insert((job, fence));
        self.unsettled.insert((job, fence), lost_result(self.me, (job, fence), why));
    }

    fn on_ended(&mut self, finish: Finish) {
        // Attempts that the dispatcher has withdrawn are no longer in `running`, and need no report.
        let key = (finish.job, finish.fence);
        if self.running.get(&key.0).is_none_or(|running| running.fence != key.1) {
            return;
        }
        self.running.remove(&key.0);
        self.unreported.insert(key);
        self.unsettled.insert(key, finish);
    }

    fn on_answered(&mut self, now: Mono, sent: &InFlight, answer: ReportAnswer, effects: &mut Vec<Effect>) {
        let (patience, backdated_ms) = match answer {
            ReportAnswer::Renewed { patience, backdated_ms, .. } => (patience, backdated_ms),
            _ => (Patience::NONE, 0),
        };
        match answer {
            ReportAnswer::Taken { dispatcher_term, lease_ms, settled, stop }
            | ReportAnswer::Renewed { dispatcher_term, lease_ms, settled, stop, .. } => {
                if dispatcher_term < self.dispatcher_term {
                    self.retry_report(now);
                    return;
                }
                self.accept_term(dispatcher_term, effects);
                if self.in_flight.note_taken(sent) {
                    let sent_at = if is_planted("lease-from-answer") { now } else { sent.sent_at };
                    self.renew_lease(NodeLease { sent_at, lease_ms, patience, backdated_ms });
                }
                for key in settled {
                    self.settle(key);
                }
                self.requeue_unsettled(now);
                for (job, fence) in stop {
                    self.execute_order(now, Order::Stop { job, fence, report: false }, effects);
                }
                if sent.goodbye {
                    effects.push(Effect::Left);
                }
            }
            ReportAnswer::StaleTerm(dispatcher_term) if dispatcher_term > self.dispatcher_term => {
                self.accept_term(dispatcher_term, effects);
                self.heartbeat_at = now;
                self.in_flight.forget();
                self.unreported = self.unsettled.keys().copied().collect();
            }
            // The dispatcher has not learned of the newer term yet. An immediate retry would get the same answer.
            ReportAnswer::StaleTerm(_) => self.retry_report(now),
            ReportAnswer::NotDispatcher(other) => {
                self.dispatcher = other.or(self.dispatcher);
                self.retry_report(now);
            }
            ReportAnswer::Busy | ReportAnswer::TakenWithLeases { .. } => self.retry_report(now),
        }
    }

    fn settle(&mut self, key: (JobId, Fence)) {
        self.unsettled.remove(&key);
        self.unreported.remove(&key);
        if !is_planted("settled-forgotten") && self.settled.insert(key) {
            self.settled_order.push_back(key);
        }
        while self.settled_order.len() > self.config.settled_max
            && let Some(oldest) = self.settled_order.pop_front()
        {
            self.settled.remove(&oldest);
        }
    }

    fn on_leave(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        self.leaving.get_or_insert(now);
        let killed = std::mem::take(&mut self.running);
        effects.extend(killed.into_iter().map(|(job, running)| Effect::Stop { job, fence: running.fence, kill: true }));
        self.heartbeat_at = now;
        if self.dispatcher.is_none() {
            effects.push(Effect::Left);
        }
    }
}

#[cfg(test)]
mod tests;
