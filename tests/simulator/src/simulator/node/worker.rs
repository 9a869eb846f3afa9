//! Connects the worker's core, and simulates the processes of its jobs.
//!
//! Job processes belong to the machine, not to the node's process. They keep running while that one is frozen, until
//! the process supervisor sees that their lease has ended and kills them. They die with the node's process.

use crate::rng::{Rng, mix};
use crate::simulator::Simulation;
use crate::simulator::events::{Event, Message, ProcessEvent};
use crate::simulator::node::claims::{Claim, claims_of};
use crate::simulator::node::epilogue::{Epilogue, OpenEpilogue};
use relais_checkers::history::{At, Execution, TermActionKind};
use relais_protocol::ids::{DispatcherTerm, Fence, JobId, NodeId};
use relais_protocol::jobs::job::{AttemptOutcome, ErrorKind, JobError};
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::message::{Orders, OrdersAnswer, Report, ReportAnswer, StartOrder};
use relais_protocol::record::Finish;
use relais_protocol::time::Mono;
use relais_worker::core::{Effect, Input};
use relais_worker::lease::{AttemptLease, NodeLease};
use std::collections::BTreeMap;

/// The time limit for the answer to a report, in ms.
const REPORT_ANSWERED_MS: u64 = 2_000;
/// The retry rule that matches failures of external workers.
pub(crate) const FLAKY: &str = "worker:Flaky";
/// As the `fails` of a script: each attempt may fail, by its job and its fencing token.
pub(crate) const BY_CHANCE: u64 = 1_000;
/// Reports that are unconfirmed after this many ticks are written to the disk.
const SAVE_REPORT_TICKS: u32 = 4;

/// The state of a node's worker besides its core.
#[derive(Default)]
pub(crate) struct WorkerState {
    children: BTreeMap<(JobId, Fence), ChildProcess>,
    /// The lease as the process supervisor knows it.
    lease: Option<NodeLease>,
    /// Added to the simulation's time, this gives the time on the node's clock.
    clock_offset: u64,
    unsettled_ticks: u32,
    /// Attempts that ended and that the worker's core does not know of yet.
    ends: BTreeMap<(JobId, Fence), Finish>,
    /// Calls with an unanswered report, and the number of that report.
    reported: BTreeMap<u64, u64>,
}

/// The behaviour of a job: it runs for `ms`, fails its first `fails` attempts with an exit code, and ignores SIGTERM
/// for a while.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Script {
    pub(crate) ms: u64,
    pub(crate) fails: u64,
    pub(crate) sigterm_delay_ms: u64,
    pub(crate) exit_code: u64,
}

impl Script {
    pub(crate) fn payload(self) -> String {
        format!("[{},{},{},{}]", self.ms, self.fails, self.sigterm_delay_ms, self.exit_code)
    }

    pub(crate) fn parse(payload: &str) -> Self {
        // The payload of a step has the script as the last argument of its command.
        let list = payload.split(']').next().and_then(|before| before.rsplit('[').next()).unwrap_or_default();
        let mut numbers = list.split(',').map(|n| n.parse().unwrap_or(0));
        let mut next = || numbers.next().unwrap_or(0);
        Self { ms: next(), fails: next(), sigterm_delay_ms: next(), exit_code: next() }
    }
}

struct ChildProcess {
    /// The index of the execution in the history.
    execution: usize,
    /// The version of the planned exit. Events of older versions are ignored.
    version: u32,
    outcome: AttemptOutcome,
    lease: Option<AttemptLease>,
    script: Script,
    killed: bool,
    claims: Vec<Claim>,
    epilogue: Option<Epilogue>,
}

impl WorkerState {
    pub(crate) fn is_idle(&self) -> bool {
        self.children.is_empty()
    }

    /// Returns whether an attempt has ended, or was told to.
    pub(super) fn is_stopped(&self, attempt: (JobId, Fence)) -> bool {
        self.children.get(&attempt).is_none_or(|child| child.outcome == AttemptOutcome::Cancelled)
    }

    /// Returns the processes of a service: the number of each instance, and the duration in its script.
    pub(crate) fn instances_of(&self, service: &str) -> Vec<(u32, u64)> {
        let number = |claim: &Claim| match claim {
            Claim::Instance(name, number) if name == service => Some(*number),
            _ => None,
        };
        let alive = self.children.values().filter(|child| !child.killed);
        alive.filter_map(|child| Some((child.claims.iter().find_map(number)?, child.script.ms))).collect()
    }

    /// Returns what the processes have to themselves. A process that is killed uses nothing.
    pub(crate) fn claims(&self) -> impl Iterator<Item = (JobId, &Claim)> {
        let alive = self.children.iter().filter(|(_, child)| !child.killed);
        alive.flat_map(|((job, _), child)| child.claims.iter().map(|claim| (*job, claim)))
    }
}

impl Simulation {
    /// Gives an input to the worker's core of a node, and performs the effects.
    pub(crate) fn step_worker(&mut self, id: NodeId, input: Input, orders: Option<(NodeId, u64, DispatcherTerm)>) {
        let now = self.now;
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        let effects = process.worker.handle(process.mono(now), input);
        for effect in effects {
            match effect {
                Effect::Start(order) => self.start_job(id, &order),
                Effect::Stop { job, fence, kill } => self.stop_job(id, (job, fence), kill),
                Effect::Report(to, number, report) => self.send_report(id, to, number, report),
                Effect::Answer(answer) => self.answer_orders(id, answer, orders),
                // No planted bug drops this, since no run would show it. An order names the run of the process that it
                // is for, and the lease that it needs is granted to a run only once its `NodeUp` is committed. After a
                // later dispatcher was obeyed, the former one can commit nothing, so neither reaches a run that started
                // since. And a worker of a pair follows the other side only once its own journal is reset. So the
                // stored term is a second guard. The election model, whose orders name no run, shows that it works.
                Effect::Remember(dispatcher_term) => self.node(id).disk.dispatcher_term = dispatcher_term,
                Effect::Left => self.leave_and_exit(id),
            }
        }
    }

    pub(crate) fn on_orders(&mut self, id: NodeId, from: NodeId, call: u64, orders: Orders) {
        let dispatcher_term = orders.dispatcher_term;
        self.step_worker(id, Input::Orders(orders), Some((from, call, dispatcher_term)));
    }

    fn answer_orders(&mut self, id: NodeId, answer: OrdersAnswer, orders: Option<(NodeId, u64, DispatcherTerm)>) {
        let Some((from, call, dispatcher_term)) = orders else { return };
        match answer {
            OrdersAnswer::Accepted => self.record_action(id, TermActionKind::Obeyed(dispatcher_term)),
            OrdersAnswer::StaleTerm(_) => self.refused.orders += 1,
            _ => {}
        }
        self.send(id, from, Message::OrdersAnswer(call, answer));
    }

    fn send_report(&mut self, id: NodeId, to: NodeId, number: u64, report: Box<Report>) {
        let call = self.new_call();
        self.node(id).worker_state.reported.insert(call, number);
        self.schedule_in_process(id, REPORT_ANSWERED_MS + self.allowance_ms(id), ProcessEvent::CallTimedOut(call));
        self.send(id, to, Message::Report(call, report));
    }

    pub(crate) fn on_report_answer(&mut self, id: NodeId, call: u64, answer: Option<ReportAnswer>) {
        let Some(number) = self.node(id).worker_state.reported.remove(&call) else { return };
        let input = answer.map_or(Input::Unanswered(number), |answer| Input::Answered(number, answer));
        self.step_worker(id, input, None);
        self.renew_spawner(id);
    }

    /// Tells the process supervisor the worker's current lease.
    fn renew_spawner(&mut self, id: NodeId) {
        let now = self.now;
        let node = self.node(id);
        let Some(process) = node.process.as_deref() else { return };
        let (lease, mono) = (process.worker.lease(), process.mono(now));
        node.worker_state.clock_offset = mono.0.wrapping_sub(now);
        if std::mem::replace(&mut node.worker_state.lease, lease) != lease
            && let Some(lease) = lease
        {
            self.schedule(lease.until().since(mono), Event::SpawnerLeaseExpires(id, lease.until().0));
        }
    }

    /// Kills the processes whose leases have ended, unless the node's lease that lasted until `until` was renewed.
    pub(crate) fn on_spawner_lease(&mut self, id: NodeId, until: u64) {
        let worker_state = &self.nodes[id.0 as usize - 1].worker_state;
        let Some(lease) = worker_state.lease.filter(|lease| lease.until().0 == until) else { return };
        let now = Mono(self.now.wrapping_add(worker_state.clock_offset));
        let end_of = |child: &ChildProcess| child.lease.map(|attempt| lease.end_of(attempt));

        let next_end = worker_state.children.values().filter_map(end_of).filter(|end| *end > now).min();
        self.kill_jobs(id, |child| end_of(child).is_some_and(|end| end <= now));
        if let Some(end) = next_end {
            self.uses("lease: a job outlasts its node's lease");
            self.schedule(end.since(now), Event::SpawnerLeaseExpires(id, until));
        }
    }

    pub(crate) fn on_worker_tick(&mut self, id: NodeId) {
        self.step_worker(id, Input::Tick, None);
        let node = self.node(id);
        let Some(process) = node.process.as_deref() else { return };
        let unsettled = process.worker.unsettled().len();
        node.worker_state.unsettled_ticks = if unsettled == 0 { 0 } else { node.worker_state.unsettled_ticks + 1 };
        if node.worker_state.unsettled_ticks >= SAVE_REPORT_TICKS || unsettled == 0 && !node.disk.unsettled.is_empty() {
            node.disk.unsettled = process.worker.unsettled().cloned().collect();
        }
    }

    fn start_job(&mut self, id: NodeId, order: &StartOrder) {
        let script = self.script_on(id, Script::parse(&order.payload));
        let fails = match script.fails {
            BY_CHANCE => mix(order.job.0 as u64 ^ order.fence.0).is_multiple_of(3),
            first => u64::from(order.fence.number()) <= first,
        };
        let late = order.timeout_ms.filter(|timeout| *timeout < script.ms);
        let outcome = match (late, fails) {
            (Some(_), _) => AttemptOutcome::TimedOut,
            (_, true) => AttemptOutcome::Failed,
            _ => AttemptOutcome::Succeeded,
        };
        let (job, fence, began) = (order.job, order.fence, At(self.now));
        let execution = self.history.executions.len();
        self.history.executions.push(Execution {
            job,
            fence,
            node: id,
            began,
            ended: None,
            lease_over: None,
            outcome: None,
        });
        let claims = claims_of(id, order);
        self.check_claims(id, job, &claims);
        let lease = self.node(id).process.as_deref().and_then(|process| process.worker.lease_of(job));
        let child = ChildProcess {
            execution,
            version: 0,
            outcome,
            lease,
            script,
            killed: false,
            claims,
            epilogue: self.epilogue_of(id, order),
        };
        self.node(id).worker_state.children.insert((job, fence), child);
        self.trace.line(self.now, id.0.into(), || format!("starts {job} fence {fence}"));
        self.schedule(late.unwrap_or(script.ms), Event::ChildExits(id, job, fence, 0));
    }

    fn stop_job(&mut self, id: NodeId, key: (JobId, Fence), kill: bool) {
        let Some(child) = self.nodes[id.0 as usize - 1].worker_state.children.get_mut(&key) else { return };
        if child.killed {
            return;
        }
        child.killed = kill;
        let sigterm_delay_ms = if child.killed { 0 } else { child.script.sigterm_delay_ms };
        child.version += 1;
        child.outcome = AttemptOutcome::Cancelled;
        let version = child.version;
        let delay = sigterm_delay_ms + self.rng.range(0, 3);
        self.schedule(delay, Event::ChildExits(id, key.0, key.1, version));
    }

    fn kill_jobs(&mut self, id: NodeId, which: impl Fn(&ChildProcess) -> bool) {
        let all = self.node(id).worker_state.children.iter().filter(|(_, child)| which(child));
        for key in all.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.stop_job(id, key, true);
        }
    }

    /// Kills all jobs of a node whose process has died. Their ends are never reported.
    pub(crate) fn kill_all_jobs(&mut self, id: NodeId) {
        self.kill_jobs(id, |_| true);
        let worker_state = &mut self.node(id).worker_state;
        worker_state.ends.clear();
        worker_state.reported.clear();
        worker_state.unsettled_ticks = 0;
    }

    /// Notes that a node is removed. Its jobs that need no lease may run elsewhere from now on, although they may still
    /// run here. Returns the other jobs that still run here.
    pub(crate) fn give_up_jobs(&mut self, id: NodeId) -> Vec<JobId> {
        let children = &self.nodes[id.0 as usize - 1].worker_state.children;
        for child in children.values().filter(|child| child.lease.is_none()) {
            self.history.executions[child.execution].lease_over = Some(At(self.now));
        }
        children.iter().filter(|(_, child)| child.lease.is_some() && !child.killed).map(|((job, _), _)| *job).collect()
    }

    pub(crate) fn on_child_exit(&mut self, id: NodeId, job: JobId, fence: Fence, version: u32) {
        let attempt = (job, fence);
        let Some(child) = self.node(id).worker_state.children.get_mut(&attempt) else { return };
        if child.version != version {
            return;
        }

        match child.epilogue.take() {
            Some(rest) if child.outcome == AttemptOutcome::Succeeded => {
                self.continue_epilogue(OpenEpilogue { node: id, attempt, rest });
            }
            _ => self.end_attempt(id, attempt),
        }
    }

    pub(super) fn fail_attempt(&mut self, id: NodeId, attempt: (JobId, Fence)) {
        if let Some(child) = self.node(id).worker_state.children.get_mut(&attempt) {
            child.outcome = AttemptOutcome::Failed;
        }
        self.end_attempt(id, attempt);
    }

    pub(super) fn end_attempt(&mut self, id: NodeId, (job, fence): (JobId, Fence)) {
        let now = self.now;
        let node = self.node(id);
        let Some(child) = node.worker_state.children.remove(&(job, fence)) else { return };
        node.worker_state.ends.insert((job, fence), finish(id, (job, fence), child.outcome, child.script.exit_code));
        self.trace.line(now, id.0.into(), || format!("ends {job} fence {fence}: {:?}", child.outcome));
        let execution = &mut self.history.executions[child.execution];
        execution.ended = Some(At(now));
        execution.outcome = Some(child.outcome);
        self.schedule_in_process(id, 0, ProcessEvent::JobEnded(job, fence));
    }

    /// Reports the end of an attempt to the worker's core.
    pub(crate) fn on_job_ended(&mut self, id: NodeId, job: JobId, fence: Fence) {
        if let Some(finish) = self.node(id).worker_state.ends.remove(&(job, fence)) {
            self.step_worker(id, Input::Ended(Box::new(finish)), None);
        }
    }
}

/// Returns the result of a successful attempt. Some attempts have none.
pub(crate) fn result_of(job: JobId, fence: Fence) -> Option<String> {
    (!fence.0.is_multiple_of(3)).then(|| format!("{{\"by\":\"{job}/{fence}\"}}"))
}

/// Returns whether the retry policy of the job forbids another attempt after this outcome.
pub(crate) fn is_fatal(spec: &JobSpec, outside: bool, outcome: AttemptOutcome) -> bool {
    let has = |rule: &str| spec.options().retry.non_retryable.iter().any(|own| own == rule);
    match outcome {
        AttemptOutcome::TimedOut => has("timeout"),
        AttemptOutcome::Failed if outside => has(FLAKY),
        AttemptOutcome::Failed => has(&format!("exit:{}", Script::parse(&spec.payload).exit_code)),
        _ => false,
    }
}

fn finish(node: NodeId, (job, fence): (JobId, Fence), outcome: AttemptOutcome, exit_code: u64) -> Finish {
    let error = match outcome {
        AttemptOutcome::Succeeded => None,
        AttemptOutcome::TimedOut => Some(ErrorKind::Timeout),
        AttemptOutcome::Cancelled => Some(ErrorKind::Cancelled),
        _ => Some(ErrorKind::Exit),
    };
    let error = error.map(|kind| JobError { kind, message: "".into() });
    Finish {
        job,
        fence,
        node,
        outcome,
        exit_code: (outcome == AttemptOutcome::Failed).then_some(exit_code as i32),
        signal: None,
        error,
        result: result_of(job, fence).filter(|_| outcome == AttemptOutcome::Succeeded),
        progress: result_of(job, fence),
        output_tail: Vec::new(),
        fields: Default::default(),
    }
}

/// Returns how long a job occupies its slots in all attempts, if none is lost and nobody cancels it.
pub(crate) fn work_ms(spec: &JobSpec) -> u64 {
    let (script, options) = (Script::parse(&spec.payload), spec.options());
    let attempts = u64::from(options.retry.max_attempts);
    match options.timeout_ms.filter(|timeout| *timeout < script.ms) {
        Some(timeout) => timeout * attempts,
        None => script.ms * attempts.min(script.fails + 1),
    }
}

/// Returns a random script.
pub(crate) fn random_script(rng: &mut Rng) -> Script {
    let ms = if rng.chance(20) { rng.range(1_000, 5_000) } else { rng.range(1, 900) };
    let fails = if rng.chance(25) { rng.range(1, 3) } else { 0 };
    Script { ms, fails, sigterm_delay_ms: if rng.chance(30) { rng.range(1, 2_000) } else { 5 }, exit_code: 1 + ms % 4 }
}
