//! External workers: they ask any node for jobs, renew their leases, run the jobs and report the result. Sometimes one
//! disconnects while it waits.

use crate::rng::Rng;
use crate::simulator::Simulation;
use crate::simulator::events::{Event, FIRST_EXTERNAL_WORKER, Message, WorkerMessage};
use crate::simulator::node::worker::{Script, result_of};
use crate::simulator::node::{ZONE, zone};
use relais_checkers::history::{At, Execution};
use relais_core::dispatcher::{Input, Rejection, Ticket};
use relais_protocol::ids::{Fence, JobId, LeaseRequestId, NodeId};
use relais_protocol::jobs::job::{AttemptOutcome, ErrorKind, JobError};
use relais_protocol::jobs::lease::{
    EXTERNAL, HeartbeatAnswer, LeaseEnd, LeaseGrant, LeaseHeartbeat, LeaseOutcome, LeasePoll, LeaseRequest,
};
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::record::{Committed, Outcome, Record};
use std::collections::BTreeMap;

/// The duration of each lease, in ms.
const LEASE_MS: u64 = 3_000;
/// How long a request waits for a job, and for its answer, in ms.
const LEASE_WAIT_MS: u64 = 1_500;
const ANSWER_LIMIT_MS: u64 = 2_600;
/// The time after which a worker repeats the report of an end, in ms.
const RESULT_RETRY_MS: u64 = 1_500;

/// An external worker.
struct Worker {
    rng: Rng,
    ask: Option<OpenRequest>,
    held: Option<LeasedJob>,
}

struct OpenRequest {
    id: LeaseRequestId,
    call: u64,
    /// When it was first sent. The granted lease counts from then.
    begun_at: u64,
    sent_at: u64,
    /// True if the worker must ask again.
    again: bool,
}

/// A job that an external worker runs.
struct LeasedJob {
    job: JobId,
    fence: Fence,
    execution: usize,
    /// When the lease expires, counted from the moment at which the answered request was sent.
    until: u64,
    /// When the job's time-out ends it.
    stop_at: u64,
    done_at: u64,
    how: LeaseOutcome,
    outcome: AttemptOutcome,
    heartbeat: (u64, u64),
    ending: Option<(u64, u64)>,
}

/// All external workers, and the callers that wait for a dispatcher's answer.
#[derive(Default)]
pub(crate) struct ExternalWorkers {
    workers: Vec<Worker>,
    tickets: BTreeMap<(NodeId, Ticket), (NodeId, usize, u64)>,
}

impl ExternalWorkers {
    pub(crate) fn new(count: usize, rng: &mut Rng) -> Self {
        let worker = |_| Worker { rng: rng.split(), ask: None, held: None };
        Self { workers: (0..count).map(worker).collect(), tickets: BTreeMap::new() }
    }
}

/// Turns a job into one for external workers.
pub(crate) fn external(mut spec: JobSpec) -> JobSpec {
    spec.kind = EXTERNAL.into();
    let options = spec.options().clone();
    spec.with_options(options)
}

impl Simulation {
    /// Schedules the first step of each worker.
    pub(crate) fn begin_outside(&mut self) {
        for number in 0..self.external_workers.workers.len() {
            self.schedule(700 + 40 * number as u64, Event::ExternalWorker(number, 0, None));
        }
    }

    /// Runs the next step of a worker, or handles a message for it.
    pub(crate) fn on_outside(&mut self, number: usize, call: u64, message: Option<WorkerMessage>) {
        match message {
            Some(WorkerMessage::LeaseGrant(granted)) => self.on_granted(number, call, granted),
            Some(WorkerMessage::HeartbeatAnswer(answer)) => self.on_lease_renewed(number, call, &answer),
            Some(_) => {}
            None => {
                if self.external_workers.workers[number].held.is_some() {
                    self.continue_job(number);
                } else {
                    self.continue_lease_request(number);
                }
                let wait = self.external_workers.workers[number].rng.range(60, 140);
                self.schedule(wait, Event::ExternalWorker(number, 0, None));
            }
        }
    }

    /// Handles a message at a node: a request at the dispatcher, or an answer at the worker's node.
    pub(crate) fn on_worker_message(
        &mut self,
        id: NodeId,
        from: NodeId,
        number: usize,
        call: u64,
        message: WorkerMessage,
    ) {
        match message {
            WorkerMessage::Ask(wish) => {
                let ticket = self.ticket_for_worker(id, (from, number, call));
                self.dispatch_some(id, ticket.map(|ticket| Input::Ask(ticket, Box::new(wish))));
            }
            WorkerMessage::Heartbeat(heartbeat) => {
                let ticket = self.ticket_for_worker(id, (from, number, call));
                self.dispatch_some(id, ticket.map(|ticket| Input::Heartbeat(ticket, Box::new(heartbeat))));
            }
            WorkerMessage::Withdraw(ask) => self.step_dispatcher(id, Input::Withdraw(ask)),
            told => self.schedule(0, Event::ExternalWorker(number, call, Some(told))),
        }
    }

    fn dispatch_some(&mut self, id: NodeId, input: Option<Input>) {
        if let Some(input) = input {
            self.step_dispatcher(id, input);
        }
    }

    fn ticket_for_worker(&mut self, id: NodeId, caller: (NodeId, usize, u64)) -> Option<Ticket> {
        let ticket = self.node(id).process.as_deref_mut()?.dispatcher.take_ticket();
        self.external_workers.tickets.insert((id, ticket), caller);
        Some(ticket)
    }

    /// Sends the dispatcher's answer to a worker.
    pub(crate) fn answer_outside(&mut self, id: NodeId, ticket: Ticket, message: WorkerMessage) {
        if let Some((from, number, call)) = self.external_workers.tickets.remove(&(id, ticket)) {
            self.send(id, from, Message::ExternalWorker(number, call, message));
        }
    }

    /// Sends a message to the dispatcher through a random node, and returns the number of the call.
    fn send_from_worker(&mut self, number: usize, message: WorkerMessage) -> u64 {
        let (now, ids, call) = (self.now, self.ids.clone(), self.new_call());
        let Some(node) = self.external_workers.workers[number].rng.pick(&ids) else { return call };
        let Some(process) = self.node(node).process.as_deref() else { return call };
        if let Some(dispatcher) = process.election.heard_dispatcher(process.mono(now)) {
            self.send(node, dispatcher, Message::ExternalWorker(number, call, message));
        }
        call
    }

    fn continue_lease_request(&mut self, number: usize) {
        let now = self.now;
        let fresh = LeaseRequestId(self.external_workers.workers[number].rng.next_u128());
        let worker = &mut self.external_workers.workers[number];
        let (id, begun_at, again) = match &worker.ask {
            None => (fresh, now, false),
            Some(ask) if !ask.again && now - ask.sent_at < ANSWER_LIMIT_MS => return,
            Some(ask) if worker.rng.chance(30) => {
                let id = ask.id;
                worker.ask = None;
                self.send_from_worker(number, WorkerMessage::Withdraw(id));
                return;
            }
            Some(ask) => (ask.id, ask.begun_at, true),
        };
        let ask = LeaseRequest {
            id,
            worker: format!("w{number}"),
            queues: Vec::new(),
            kinds: vec![EXTERNAL.into()],
            labels: [(ZONE.to_owned(), zone(NodeId(1)).to_owned())].into(),
            max: 1,
            lease_ms: LEASE_MS,
        };
        let call = self.send_from_worker(number, WorkerMessage::Ask(LeasePoll { ask, wait_ms: LEASE_WAIT_MS, again }));
        self.external_workers.workers[number].ask =
            Some(OpenRequest { id, call, begun_at, sent_at: now, again: false });
    }

    fn on_granted(&mut self, number: usize, call: u64, granted: Option<LeaseGrant>) {
        let now = self.now;
        let worker = &mut self.external_workers.workers[number];
        // An answer to an older request is dropped, as if the connection were closed.
        let Some(ask) = worker.ask.as_mut().filter(|ask| ask.call == call) else { return };
        let Some(granted) = granted else {
            ask.again = true;
            return;
        };
        let sent_at = ask.begun_at;
        let until = sent_at + LEASE_MS;
        worker.ask = None;
        let Some(lease) = granted.leases.first().copied().filter(|_| now < until) else { return };
        let processes = self.nodes.iter().filter_map(|node| node.process.as_deref());
        let Some(job) = processes.filter_map(|process| process.ledger.job(lease.job)).next() else { return };
        let script = Script::parse(&job.spec.payload);
        let stop_at = job.spec.options().timeout_ms.map_or(u64::MAX, |timeout| sent_at + timeout);
        let fails = u64::from(lease.fence.number()) <= script.fails;
        let error = JobError { kind: ErrorKind::Worker, message: "Flaky: as it was told to".into() };
        let gives_back = self.external_workers.workers[number].rng.chance(8);
        let result = result_of(lease.job, lease.fence);
        let (how, outcome) = match fails {
            _ if gives_back => (LeaseOutcome::Released, AttemptOutcome::Cancelled),
            true => (LeaseOutcome::Failed(error), AttemptOutcome::Failed),
            false => (LeaseOutcome::Completed { result }, AttemptOutcome::Succeeded),
        };
        let execution = self.history.executions.len();
        self.history.executions.push(Execution {
            job: lease.job,
            fence: lease.fence,
            node: NodeId::EXTERNAL_WORKER,
            began: At(now),
            ended: None,
            lease_over: None,
            outcome: None,
        });
        self.trace.line(now, 0, || format!("worker {number} begins {} fence {}", lease.job, lease.fence));
        self.external_workers.workers[number].held = Some(LeasedJob {
            job: lease.job,
            fence: lease.fence,
            execution,
            until: until.min(stop_at),
            stop_at,
            done_at: now + script.ms,
            how,
            outcome,
            heartbeat: (0, now),
            ending: None,
        });
    }

    fn continue_job(&mut self, number: usize) {
        let now = self.now;
        let Some(held) = self.external_workers.workers[number].held.as_mut() else { return };
        let execution = &mut self.history.executions[held.execution];
        if execution.ended.is_none() && held.until <= held.done_at.min(now) {
            (execution.ended, execution.lease_over) = (Some(At(held.until)), Some(At(held.until)));
            self.external_workers.workers[number].held = None;
            return;
        }
        if now < held.done_at {
            if now - held.heartbeat.1 >= LEASE_MS / 4 {
                let heartbeat =
                    LeaseHeartbeat { job: held.job, fence: held.fence, progress: result_of(held.job, held.fence) };
                let call = self.send_from_worker(number, WorkerMessage::Heartbeat(heartbeat));
                self.external_workers.workers[number].held.as_mut().expect("it is held").heartbeat = (call, now);
            }
            return;
        }
        if execution.ended.is_none() {
            execution.ended = Some(At(held.done_at));
        }
        if held.ending.is_none_or(|(_, at)| now - at >= RESULT_RETRY_MS) {
            let end = LeaseEnd { job: held.job, fence: held.fence, how: held.how.clone() };
            self.send_result(number, Record::LeaseEnd(Box::new(end)));
        }
    }

    /// Reports the end of a job to a random node, as a client does.
    fn send_result(&mut self, number: usize, record: Record) {
        let (now, ids, call) = (self.now, self.ids.clone(), self.new_call());
        let worker = &mut self.external_workers.workers[number];
        if let Some(held) = &mut worker.held {
            held.ending = Some((call, now));
        }
        let node = worker.rng.pick(&ids).filter(|node| self.nodes[node.0 as usize - 1].process.is_some());
        if let Some(node) = node {
            self.on_request(node, FIRST_EXTERNAL_WORKER + number, call, vec![record]);
        }
    }

    /// Handles the answer to the report of an end.
    pub(crate) fn on_end_answer(&mut self, client: usize, call: u64, answer: Option<Committed>) {
        let Some(worker) = self.external_workers.workers.get_mut(client - FIRST_EXTERNAL_WORKER) else { return };
        let Some(held) = worker.held.as_mut().filter(|held| held.ending.is_some_and(|(own, _)| own == call)) else {
            return;
        };
        match answer.and_then(|committed| committed.outcomes.each.into_iter().next()) {
            // The report was in time: this is the outcome of the attempt.
            Some(Outcome::LeaseEnded(_)) => {
                self.history.executions[held.execution].outcome = Some(held.outcome);
                worker.held = None;
            }
            Some(Outcome::Refused(_)) => worker.held = None,
            _ => held.ending = None,
        }
    }

    fn on_lease_renewed(&mut self, number: usize, call: u64, answer: &HeartbeatAnswer) {
        let now = self.now;
        let Some(held) = self.external_workers.workers[number].held.as_mut().filter(|held| held.heartbeat.0 == call)
        else {
            return;
        };
        if held.done_at <= now {
            return;
        }
        match answer {
            HeartbeatAnswer::Held { cancel, .. } => {
                *self.feature_counts.entry("lease: renewed").or_default() += 1;
                held.until = held.until.max(held.heartbeat.1 + LEASE_MS).min(held.stop_at);
                if *cancel {
                    (held.done_at, held.how, held.outcome) = (now, LeaseOutcome::Released, AttemptOutcome::Cancelled);
                }
            }
            // The lease is over, so another worker may start the job.
            HeartbeatAnswer::Over => held.until = held.until.min(now),
            HeartbeatAnswer::Busy => {}
        }
    }

    /// Sends the core's answer to a request for a job.
    pub(crate) fn answer_worker(&mut self, id: NodeId, ticket: Ticket, told: Result<LeaseGrant, Rejection>) {
        self.answer_outside(id, ticket, WorkerMessage::LeaseGrant(told.ok()));
    }
}
