//! The dispatcher's view of the workers on nodes: their leases, the orders sent to them, and reports that wait for a
//! commit.

mod silence;

use super::batches::is_stale;
use super::{DispatcherCore, Effect, Now, Ticket};
use crate::ledger::{Event, Ledger, NodeRow};
use crate::planted::is_planted;
use relais_protocol::codec;
use relais_protocol::feature::{Feature, rules_of};
use relais_protocol::ids::{DispatcherTerm, Fence, Incarnation, JobId, NodeId};
use relais_protocol::jobs::job::{AttemptOutcome, Job};
use relais_protocol::message::{Order, Report, ReportAnswer};
use relais_protocol::nodes::node::{NodeFacts, NodeState};
use relais_protocol::record::{BATCH_BYTES_MAX, BATCH_RECORDS_MAX, Finish, Outcomes, Record};
use relais_protocol::time::Mono;
use std::collections::{BTreeMap, BTreeSet};

/// How long a node that comes back may store the artifacts of its lost attempts before it gets work again, in ms.
const STORING_MS: u64 = 10_000;

/// One worker.
struct Worker {
    /// When it last reported.
    heard: Mono,
    lease_until: Mono,
    /// The silence that its last lease has allowed, in ms. It keeps the pace of that lease until it hears of a shorter one.
    allowed_silence_ms: u64,
    /// Whether it was proposed to be suspected.
    is_suspected: bool,
    /// Whether an operator is removing it.
    is_unwanted: bool,
    /// The run of the node's process that was proposed to be given up.
    giving_up: Option<Incarnation>,
    /// The attempts that were proposed to be given up.
    expiring: BTreeSet<(JobId, Fence)>,
    /// When those proposals are repeated if they have had no effect.
    retry_at: Mono,
    /// When it came back with lost attempts that were still storing their artifacts.
    storing_since: Option<Mono>,
    /// The attempts that were ordered, and when.
    ordered: BTreeMap<JobId, (Fence, Mono)>,
}

impl Worker {
    /// Returns a worker that was heard at `now` and got a full lease.
    fn leased(now: Now, lease_ms: u64) -> Self {
        Self {
            heard: now.mono,
            lease_until: now.mono.plus(lease_ms),
            allowed_silence_ms: 0,
            is_suspected: false,
            is_unwanted: false,
            giving_up: None,
            expiring: BTreeSet::new(),
            retry_at: Mono(0),
            storing_since: None,
            ordered: BTreeMap::new(),
        }
    }

    fn renew(&mut self, now: Now, lease_ms: u64) {
        self.heard = now.mono;
        // A lease is never shortened after it was granted.
        self.lease_until = self.lease_until.max(now.mono.plus(lease_ms));
        self.is_suspected = false;
        self.is_unwanted = false;
        self.giving_up = None;
        self.expiring.clear();
    }

    fn suspect_at(&self, suspect_after_ms: u64) -> Mono {
        self.heard.plus(suspect_after_ms.max(self.allowed_silence_ms))
    }
}

/// All workers, and the replies that wait for a commit.
#[derive(Default)]
pub(super) struct Workers {
    workers: BTreeMap<NodeId, Worker>,
    answers: BTreeMap<Ticket, ReportAnswer>,
    /// Attempts whose end was proposed.
    finishing: BTreeSet<(JobId, Fence)>,
    /// The attempts whose ends are in each report that waits for a commit.
    reported_ends: BTreeMap<Ticket, Vec<(JobId, Fence)>>,
}

impl Workers {
    /// Starts a dispatcher term. Every node gets a full lease. No order is repeated until the node has had time to
    /// report.
    pub(super) fn begin(&mut self, now: Now, lease_ms: u64, ledger: &Ledger) {
        for row in ledger.nodes().filter(|row| !matches!(row.node_state, NodeState::Left | NodeState::Joining)) {
            let lease_ms = if is_planted("lease-not-regranted") { 0 } else { lease_ms };
            let mut worker = Worker::leased(now, lease_ms);
            worker.ordered = ledger.running_on(row.id).map(|(job, fence)| (job, (fence, now.mono))).collect();
            self.workers.insert(row.id, worker);
        }
    }

    /// Gives a full lease to each node that is not offline after a chunk of a merge. The nodes of the other side were silent here
    /// because they reported to their own dispatcher, and they report here only after the last chunk.
    pub(super) fn renew_after_merge(&mut self, now: Now, lease_ms: u64, ledger: &Ledger) {
        for row in ledger.nodes().filter(|row| row.node_state != NodeState::Offline) {
            if let Some(worker) = self.workers.get_mut(&row.id) {
                worker.renew(now, lease_ms);
            }
        }
    }

    /// Sends orders for attempts that were placed or cancelled.
    pub(super) fn order(&mut self, now: Mono, ledger: &Ledger, events: &[Event], effects: &mut Vec<Effect>) {
        let mut orders: BTreeMap<(NodeId, Incarnation), Vec<Order>> = BTreeMap::new();
        for event in events {
            match *event {
                // External workers get the job with the reply to their lease request.
                Event::Started { node: NodeId::EXTERNAL_WORKER, .. } => {}
                Event::Started { job, node, incarnation, fence } => {
                    let Some(start) = ledger.start_order(job, fence) else { continue };
                    orders.entry((node, incarnation)).or_default().push(Order::Start(Box::new(start)));
                    if let Some(worker) = self.workers.get_mut(&node) {
                        worker.ordered.insert(job, (fence, now));
                    }
                }
                Event::CancelRequested { job, node, fence } => {
                    let Some(row) = ledger.node(node) else { continue };
                    let stop = Order::Stop { job, fence, report: true };
                    orders.entry((node, row.incarnation)).or_default().push(stop);
                }
                Event::NodeRemoved(node) => drop(self.workers.remove(&node)),
                _ => {}
            }
        }
        effects.extend(orders.into_iter().map(|((node, run), orders)| Effect::Order(node, run, orders)));
    }

    /// Marks all orders to a node as undelivered. They are repeated after its next report.
    pub(super) fn orders_failed(&mut self, node: NodeId) {
        if let Some(worker) = self.workers.get_mut(&node) {
            for (_, at) in worker.ordered.values_mut() {
                *at = Mono(0);
            }
        }
    }

    /// Replies to reports whose records failed: the worker must report again.
    pub(super) fn reject_failed(&mut self, effects: &mut [Effect]) {
        for effect in effects {
            if let Effect::Reply(ticket, Err(_)) = *effect
                && self.take_reply(ticket).is_some()
            {
                *effect = Effect::Answer(ticket, ReportAnswer::Busy);
            }
        }
    }

    /// Returns the reports whose records are in flight.
    pub(super) fn unanswered(&self) -> impl Iterator<Item = Ticket> {
        self.answers.keys().copied()
    }

    /// Returns the reply to a report whose records were committed with these outcomes.
    pub(super) fn committed_reply(&mut self, ticket: Ticket, outcomes: &Outcomes) -> Option<ReportAnswer> {
        let answer = self.take_reply(ticket)?;
        Some(if is_stale(outcomes) { ReportAnswer::Busy } else { answer })
    }

    /// Removes a report that waits for a commit. Returns its reply in case of success.
    fn take_reply(&mut self, ticket: Ticket) -> Option<ReportAnswer> {
        for ended in self.reported_ends.remove(&ticket).unwrap_or_default() {
            self.finishing.remove(&ended);
        }
        self.answers.remove(&ticket)
    }
}

impl DispatcherCore {
    pub(super) fn report(
        &mut self,
        now: Now,
        ledger: &Ledger,
        ticket: Ticket,
        report: Report,
        effects: &mut Vec<Effect>,
    ) {
        let Some(dispatcher_term) = self.dispatcher_term else {
            effects.push(Effect::Answer(ticket, ReportAnswer::NotDispatcher(None)));
            return;
        };
        if report.dispatcher_term != dispatcher_term && !crate::planted::is_planted("epoch-ignored") {
            self.counts.stale_reports += 1;
            effects.push(Effect::Answer(ticket, ReportAnswer::StaleTerm(dispatcher_term)));
            return;
        }
        let lease_ms = self.proof.lease_ms(now.mono, self.config.lease_ms);
        let is_too_old = report.facts.as_ref().is_some_and(|facts| rules_of(&facts.version) < ledger.required_rules());
        // A worker reports six times in each lease, so ever shorter ones would make it report without end.
        let may_renew = self.majority && !self.pause.is_active() && lease_ms >= self.config.lease_ms / 2 && !is_too_old;
        let Some(row) = ledger.node(report.node).filter(|_| may_renew) else {
            effects.push(Effect::Answer(ticket, ReportAnswer::Busy));
            return;
        };
        if report.incarnation < row.incarnation || self.is_giving_up(ledger, row, report.incarnation) {
            effects.push(Effect::Answer(ticket, ReportAnswer::Busy));
            return;
        }
        let patience = may_outlast_node_lease(ledger, row, &report).then(|| ledger.settings().patience);
        let backdated_ms = self.config.lease_ms - lease_ms;
        let accept = |settled, stop| match patience {
            Some(patience) => {
                ReportAnswer::Renewed { dispatcher_term, lease_ms, settled, stop, patience, backdated_ms }
            }
            None => ReportAnswer::Taken { dispatcher_term, lease_ms, settled, stop },
        };
        if self.batches.is_stopped() {
            self.renew(now, &report);
            effects.push(Effect::Answer(ticket, accept(Vec::new(), reassigned_attempts(ledger, &report))));
            return;
        }
        self.renew(now, &report);
        let mut stop = reassigned_attempts(ledger, &report);
        let is_storing = self.waits_for_artifacts(now.mono, ledger, &report, &mut stop);
        let node_state = if is_storing { Vec::new() } else { self.state_records(ledger, &report) };
        let settled: Vec<_> = report.finished.iter().map(|finish| (finish.job, finish.fence)).collect();
        self.reconcile(now, ledger, &report, effects);
        for (job, fence) in &stop {
            self.recorder.unexpected(now, *job, *fence);
        }
        let new = report.finished.into_iter().filter(|f| self.workers.finishing.insert((f.job, f.fence)));
        // The ends of attempts go first. If the node has left or restarted, only the remaining attempts are given up.
        let ends = new.map(|finish| Record::Finish(Box::new(finish.bounded())));
        let records: Vec<Record> = ends.chain(node_state).collect();
        let answer = accept(settled.clone(), stop);
        if records.is_empty() && settled.is_empty() {
            effects.push(Effect::Answer(ticket, answer));
            return;
        }
        if is_planted("report-answered-early") {
            effects.push(Effect::Answer(ticket, answer));
            self.batches.add_own(records);
            return;
        }
        self.workers.answers.insert(ticket, answer);
        self.workers.reported_ends.insert(ticket, settled);
        // Entries are committed in order, so the reply can wait for the last one.
        let mut entries = codec::split(records, BATCH_RECORDS_MAX, BATCH_BYTES_MAX);
        let last = entries.pop().unwrap_or_default();
        entries.into_iter().for_each(|records| self.batches.add_own(records));
        self.batches.add(ticket, last);
    }

    /// Returns whether the attempts of this run of a node's process are about to be given up. It gets no new lease
    /// until that is committed. Otherwise, it could start orders for attempts that the next entry gives to another
    /// node.
    fn is_giving_up(&self, ledger: &Ledger, row: &NodeRow, incarnation: Incarnation) -> bool {
        let Some(worker) = self.workers.workers.get(&row.id) else { return false };
        let goes_offline = worker.giving_up == Some(incarnation) && row.node_state != NodeState::Offline;
        let loses_attempts = worker.expiring.iter().any(|(job, fence)| ledger.running_job(*job, *fence).is_some());
        row.incarnation == incarnation && (goes_offline || loses_attempts)
    }

    /// A step that finished during an outage has no result until its artifacts are stored. If its node got work again first, the step
    /// would be repeated. Returns whether to wait for that, and then takes such attempts out of `stop`.
    fn waits_for_artifacts(
        &mut self,
        now: Mono,
        ledger: &Ledger,
        report: &Report,
        stop: &mut Vec<(JobId, Fence)>,
    ) -> bool {
        let Some(worker) = self.workers.workers.get_mut(&report.node).filter(|_| report.running.is_some()) else {
            return false;
        };
        let is_storing = |(id, fence): &(JobId, Fence)| {
            ledger.job(*id).is_some_and(|job| {
                job.role().step().is_some_and(|step| !step.keep.is_empty()) && ledger.is_not_yet_replaced(&job, *fence)
            })
        };
        worker.storing_since = stop.iter().any(is_storing).then(|| worker.storing_since.unwrap_or(now));

        let waits = !report.leaving && worker.storing_since.is_some_and(|since| now.since(since) < STORING_MS);
        stop.retain(|attempt| !waits || !is_storing(attempt));
        waits
    }

    /// Returns the records that update the node's state according to the report.
    fn state_records(&mut self, ledger: &Ledger, report: &Report) -> Vec<Record> {
        let Some(row) = ledger.node(report.node) else { return Vec::new() };
        let (node, incarnation) = (report.node, report.incarnation);
        if report.goodbye {
            return vec![Record::NodeStateChanged { node, incarnation, node_state: NodeState::Left }];
        }
        if report.leaving {
            return leaving_records(row, report);
        }
        if report.facts.is_none() && row.incarnation < incarnation && row.node_state == NodeState::Online {
            // First, the worker reports how the attempts of its previous run ended. Meanwhile, that run gets no new
            // jobs.
            let (incarnation, node_state) = (row.incarnation, NodeState::Suspect);
            return vec![Record::NodeStateChanged { node, incarnation, node_state }];
        }
        let news = report.facts.as_ref().filter(|facts| {
            let is_up = row.incarnation == incarnation && row.node_state == NodeState::Online && !row.is_unheard();
            !is_up || ***facts != row.facts
        });
        let facts = news.cloned();
        facts.map(|facts| vec![Record::NodeUp { node, incarnation, facts }]).unwrap_or_default()
    }

    fn renew(&mut self, now: Now, report: &Report) {
        let lease_ms = self.config.lease_ms;
        let fresh = || Worker::leased(now, lease_ms);
        let worker = self.workers.workers.entry(report.node).or_insert_with(fresh);
        worker.allowed_silence_ms = self.config.suspect_after_ms;
        worker.renew(now, lease_ms);
        // A copy of the node's data directory may have run, and died, under the same number.
        self.dead.remove(&(report.node, report.incarnation));
    }

    /// Compares the attempts that the worker runs with those in the ledger. Repeats orders that the worker never
    /// received.
    fn reconcile(&mut self, now: Now, ledger: &Ledger, report: &Report, effects: &mut Vec<Effect>) {
        for finish in &report.finished {
            self.recorder.end(now, finish.job, finish.fence);
        }
        let Some(running) = &report.running else { return };
        let Some(row) = ledger.node(report.node).filter(|row| row.incarnation == report.incarnation) else { return };
        let has: BTreeSet<(JobId, Fence)> = running.iter().copied().collect();
        let should: BTreeSet<(JobId, Fence)> = ledger.running_on(row.id).collect();
        let ended: BTreeSet<(JobId, Fence)> = report.finished.iter().map(|f| (f.job, f.fence)).collect();
        let mut orders = Vec::new();
        for (job, fence) in has.intersection(&should) {
            if self.dispatcher_term.is_some_and(|dispatcher_term| fence.epoch() < dispatcher_term.epoch) {
                self.recorder.adopt(now, *job, *fence);
            }
            let is_overdue = row.fields.deadline().is_some_and(|at| *at <= now.unix);
            if ledger.is_cancel_requested(*job) || (is_overdue && !ledger.outlasts_deadline(*job, *fence, row)) {
                orders.push(Order::Stop { job: *job, fence: *fence, report: true });
            }
        }
        let reorder_ms = self.reorder_ms();
        let Some(worker) = self.workers.workers.get_mut(&row.id) else { return };
        worker.ordered.retain(|job, (fence, _)| should.contains(&(*job, *fence)));
        for (job, fence) in
            should.difference(&has).filter(|a| !ended.contains(a) && !self.workers.finishing.contains(a))
        {
            let sent = worker.ordered.get(job).filter(|(sent, _)| sent == fence).map(|(_, at)| *at);
            let due = sent.is_none_or(|at| now.mono.since(at) >= reorder_ms);
            if due && is_displaced(ledger, (*job, *fence), &has) {
                worker.ordered.insert(*job, (*fence, now.mono));
                self.batches.add_own(vec![cancelled_before_start(*job, *fence, row.id)]);
            } else if due && let Some(start) = ledger.start_order(*job, *fence) {
                self.counts.orders_again += 1;
                worker.ordered.insert(*job, (*fence, now.mono));
                orders.push(Order::Start(Box::new(start)));
            }
        }
        if !orders.is_empty() {
            effects.push(Effect::Order(row.id, row.incarnation, orders));
        }
    }

    /// Returns the current dispatcher term and the number of workers with a lease.
    #[must_use]
    pub fn leases(&self, now: Mono) -> (Option<DispatcherTerm>, usize) {
        (self.dispatcher_term, self.workers.workers.values().filter(|worker| worker.lease_until > now).count())
    }
}

/// Returns the attempts in a heartbeat that no longer belong to its node.
fn reassigned_attempts(ledger: &Ledger, report: &Report) -> Vec<(JobId, Fence)> {
    let belongs =
        |(job, fence): &(JobId, Fence)| ledger.running_job(*job, *fence).is_some_and(|(_, on)| on == report.node);
    report.running.iter().flatten().copied().filter(|attempt| !belongs(attempt)).collect()
}

/// Returns whether a worker may get [leases for its attempts](relais_protocol::jobs::patience). A dispatcher of 0.9.0 expects all
/// attempts to stop with the node's lease, and any node of that version that isn't worker-only could be the next one.
fn may_outlast_node_lease(ledger: &Ledger, row: &NodeRow, report: &Report) -> bool {
    let knows_leases = |facts: &NodeFacts| Feature::UndisturbedAttempts.is_in(rules_of(&facts.version));
    let stored_facts = (row.incarnation == report.incarnation).then_some(&row.facts);
    let may_dispatch = |other: &&NodeRow| {
        other.id != row.id
            && !other.is_worker_only()
            && !matches!(other.node_state, NodeState::Offline | NodeState::Left)
    };

    Feature::UndisturbedAttempts.is_in(ledger.required_rules())
        || (report.facts.as_deref().or(stored_facts).is_some_and(knows_leases)
            && ledger.nodes().filter(may_dispatch).all(|other| knows_leases(&other.facts)))
}

/// Returns the records for a stopping node. Its facts say whether it still accepts work that can run nowhere else.
fn leaving_records(row: &NodeRow, report: &Report) -> Vec<Record> {
    let (node, incarnation) = (report.node, report.incarnation);
    let has_changed =
        |facts: &&NodeFacts| facts.fields.starts_exclusive_work() != row.facts.fields.starts_exclusive_work();
    let new_facts = report.facts.as_deref().filter(has_changed);
    if row.incarnation != incarnation || (row.node_state == NodeState::Leaving && new_facts.is_none()) {
        return Vec::new();
    }

    let update = new_facts.map(|facts| Record::NodeUp { node, incarnation, facts: Box::new(facts.clone()) });
    update.into_iter().chain([Record::NodeStateChanged { node, incarnation, node_state: NodeState::Leaving }]).collect()
}

/// Returns whether a cancelled attempt can't start, because its worker runs another job with the same instance or the same unit,
/// such as a GPU. A merge brings such attempts. No worker would report their end.
fn is_displaced(ledger: &Ledger, attempt: (JobId, Fence), running: &BTreeSet<(JobId, Fence)>) -> bool {
    let job_of = |(job, fence): (JobId, Fence)| ledger.running_job(job, fence).map(|(job, _)| job);
    let Some(own) = job_of(attempt).filter(|job| job.cancel.is_some()) else { return false };

    running.iter().copied().filter_map(job_of).any(|other| {
        let [own_instance, instance] =
            [own, other].map(|job| job.role().instance().map(|one| (&one.service, one.number)));
        let shares_unit = units_of(own).any(|unit| units_of(other).any(|taken| taken == unit));
        shares_unit || own_instance.is_some() && own_instance == instance && !other.is_draining()
    })
}

/// Returns the units of a running job, each after the name of its resource.
fn units_of(job: &Job) -> impl Iterator<Item = (&String, &String)> {
    let resources = job.attempts.last().and_then(|last| last.fields.units()).into_iter().flatten();
    resources.flat_map(|(name, units)| units.iter().map(move |unit| (name, unit)))
}

fn cancelled_before_start(job: JobId, fence: Fence, node: NodeId) -> Record {
    Record::Finish(Box::new(Finish {
        job,
        fence,
        node,
        outcome: AttemptOutcome::Cancelled,
        exit_code: None,
        signal: None,
        error: None,
        result: None,
        progress: None,
        output_tail: Vec::new(),
        fields: Default::default(),
    }))
}
