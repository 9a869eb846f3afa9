//! The worker's actor. It passes inputs to the [`Worker`] core and carries out the core's effects: it starts and stops
//! attempts, and sends reports.
//!
//! Inputs are collected in an inbox. The actor's mailbox only carries the message that the inbox is not empty.

mod persisted_term;
mod progress;
mod results;

use crate::core::{Effect, Input, Worker, WorkerCounts};
use crate::executor::{Executors, Pause, StopReason, Task, origin};
use crate::output::Output;
use crate::spawner::Spawner;
use actix::prelude::*;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use persisted_term::PersistedTerm;
use progress::Progress;
use relais_protocol::ids::{DispatcherTerm, Fence, JobId, NodeId};
use relais_protocol::message::{Orders, OrdersAnswer, Report, ReportAnswer, StartOrder};
use relais_protocol::record::Finish;
use relais_protocol::role::JobRole;
use relais_protocol::spec::OnDisconnect;
use relais_protocol::time::Mono;
use results::finish;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{oneshot, watch};

/// The tick interval while attempts run or results are unsettled.
const TICK_INTERVAL: Duration = Duration::from_millis(25);
/// The tick interval of an idle worker, which only sends heartbeats.
const IDLE_TICK_INTERVAL: Duration = Duration::from_millis(500);
/// How often a caller reads the status while it waits for a change.
const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// If a result stays unsettled for this many ticks, all unsettled results are saved in a file.
const SAVE_AFTER_TICKS: u32 = 4;

/// The services that the worker needs from its node.
pub trait WorkerContext: Send + Sync + 'static {
    /// Returns the time of the monotonic clock.
    fn now(&self) -> Mono;
    /// Sends a report to the dispatcher. Returns `None` if no answer arrived.
    fn report(&self, to: NodeId, report: Report) -> BoxFuture<'static, Option<ReportAnswer>>;
    /// Stores the highest dispatcher term seen. The future completes once the term is on stable storage. The call
    /// itself must not block.
    fn remember(&self, dispatcher_term: DispatcherTerm) -> BoxFuture<'static, ()>;
    /// Saves the unsettled results in a file. If there are none, the file is deleted. Must not block.
    fn keep(&self, unsettled: &[Finish]);
    /// Called when the dispatcher has confirmed this worker's departure, or can't be reached.
    fn left(&self);
    /// Returns whether this node is the whole cluster. Then no other node can take over its jobs.
    fn is_alone(&self) -> bool;
}

enum InboxItem {
    Orders(Orders, oneshot::Sender<OrdersAnswer>),
    Input(Input),
    Terminate { spares_instances: bool },
}

#[derive(Default)]
struct Inbox {
    items: Mutex<Vec<InboxItem>>,
    wake_sent: AtomicBool,
}

/// The status of the worker.
#[derive(Clone, Copy, Debug, Default)]
pub struct WorkerStatus {
    /// The number of running attempts.
    pub running: usize,
    /// Whether any of them is not the instance of a service.
    pub runs_jobs: bool,
    /// The number of results that the dispatcher has not confirmed yet.
    pub unsettled: usize,
    /// Whether the worker asks for no more attempts.
    pub is_finishing: bool,
    /// When the actor last processed its inbox, by the monotonic clock.
    pub last_active_at: Mono,
    /// Counters for metrics.
    pub counts: WorkerCounts,
}

/// A handle to the worker. It is cheap to clone.
#[derive(Clone)]
pub struct WorkerHandle {
    inbox: Arc<Inbox>,
    addr: Arc<RwLock<Option<Addr<WorkerActor>>>>,
    state: Arc<Mutex<WorkerStatus>>,
    progress: Progress,
}

impl Default for WorkerHandle {
    fn default() -> Self {
        Self {
            inbox: Arc::default(),
            addr: Arc::new(RwLock::new(None)),
            state: Arc::default(),
            progress: Progress::default(),
        }
    }
}

impl WorkerHandle {
    /// Delivers orders and waits for the answer. Returns `None` if the worker has stopped.
    pub async fn order(&self, orders: Orders) -> Option<OrdersAnswer> {
        let (tx, rx) = oneshot::channel();
        self.put(InboxItem::Orders(orders, tx));
        rx.await.ok()
    }

    /// Delivers any other input.
    pub fn input(&self, input: Input) {
        self.put(InboxItem::Input(input));
    }

    /// Makes the worker ask for no more attempts. Returns when [`Self::state`] counts all that it has begun.
    pub async fn finish(&self) {
        self.input(Input::Finish);
        while !self.state().is_finishing {
            tokio::time::sleep(STATUS_POLL_INTERVAL).await;
        }
    }

    /// Tells all running attempts that the node stops. Processes get SIGTERM, and SIGKILL after their grace period.
    pub fn terminate(&self) {
        self.put(InboxItem::Terminate { spares_instances: false });
    }

    /// The same, but the instances of services go on.
    pub fn terminate_jobs(&self) {
        self.put(InboxItem::Terminate { spares_instances: true });
    }

    /// Returns the worker's status as of the last time that it processed its inbox.
    #[must_use]
    pub fn state(&self) -> WorkerStatus {
        *self.state.lock()
    }

    /// Returns the latest progress text of an attempt that runs here.
    #[must_use]
    pub fn progress(&self, job: JobId, fence: Fence) -> Option<String> {
        self.progress.read((job, fence))
    }

    /// Returns the jobs whose attempts run here.
    #[must_use]
    pub fn jobs(&self) -> Vec<JobId> {
        self.progress.jobs()
    }

    /// Returns the number of inputs that are not processed yet.
    #[must_use]
    pub fn depth(&self) -> usize {
        self.inbox.items.lock().len()
    }

    fn put(&self, item: InboxItem) {
        self.inbox.items.lock().push(item);
        if !self.inbox.wake_sent.swap(true, Ordering::AcqRel)
            && let Some(addr) = &*self.addr.read()
        {
            // If the mailbox is full, it already contains a wake-up message.
            let _ = addr.try_send(Wake);
        }
    }
}

/// The parts that the actor is built from.
pub struct WorkerParts {
    /// The worker's core.
    pub core: Worker,
    /// This node's id.
    pub me: NodeId,
    /// This node's name, for the environment of jobs.
    pub name: String,
    /// The executors that run attempts.
    pub executors: Executors,
    /// The spawner, which is informed about the lease. `None` if this node starts no processes.
    pub spawner: Option<Spawner>,
    /// Stores the output of attempts.
    pub output: Output,
    /// The folder for the private folders of attempts.
    pub work_dir: PathBuf,
    /// The runtime for executors.
    pub runtime: tokio::runtime::Handle,
    /// The node's services.
    pub context: Arc<dyn WorkerContext>,
}

/// The worker's actor. Start it with [`start`].
pub struct WorkerActor {
    parts: WorkerParts,
    handle: WorkerHandle,
    /// Stop signals of the running attempts.
    running: BTreeMap<(JobId, Fence), watch::Sender<Option<StopReason>>>,
    /// Pauses and resumes the parts of attempts that run inside the node.
    is_leased: watch::Sender<bool>,
    /// Where to send the answer to the current orders.
    orders_reply: Option<oneshot::Sender<OrdersAnswer>>,
    persisted_term: PersistedTerm,
    /// Whether a timer runs for results that wait for others.
    is_gathering: bool,
    /// An unsettled result, and for how many ticks it has been so.
    unsettled_ticks: Option<((JobId, Fence), u32)>,
    saved_count: usize,
    _guard: Box<dyn Send>,
}

/// Starts the actor on the current arbiter and connects it to `handle`. `guard` is dropped when the actor ends, for any
/// reason.
pub fn start(parts: WorkerParts, handle: &WorkerHandle, guard: Box<dyn Send>) {
    let persisted_term = PersistedTerm::new(parts.core.dispatcher_term());
    let actor = WorkerActor {
        parts,
        persisted_term,
        handle: handle.clone(),
        running: BTreeMap::new(),
        is_leased: watch::Sender::new(false),
        orders_reply: None,
        is_gathering: false,
        unsettled_ticks: None,
        saved_count: 0,
        _guard: guard,
    };
    let addr = WorkerActor::create(|ctx| {
        ctx.set_mailbox_capacity(4);
        actor
    });
    *handle.addr.write() = Some(addr);
}

struct Wake;

impl Message for Wake {
    type Result = ();
}

impl Actor for WorkerActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.schedule_tick(ctx);
        ctx.notify(Wake);
    }
}

impl Handler<Wake> for WorkerActor {
    type Result = ();

    fn handle(&mut self, _: Wake, ctx: &mut Self::Context) {
        self.process_inbox(ctx);
    }
}

impl WorkerActor {
    /// Schedules the next tick.
    fn schedule_tick(&self, ctx: &mut Context<Self>) {
        let core = &self.parts.core;
        let is_idle = core.running() == 0 && core.unsettled().len() == 0;
        ctx.run_later(if is_idle { IDLE_TICK_INTERVAL } else { TICK_INTERVAL }, |actor, ctx| {
            let is_alone = actor.parts.context.is_alone();
            if is_alone != actor.parts.core.is_alone() {
                actor.step(Input::Alone(is_alone), ctx);
            }
            actor.step(Input::Tick, ctx);
            actor.process_inbox(ctx);
            actor.save_unsettled();
            actor.schedule_tick(ctx);
        });
    }

    /// Processes the inbox, including inputs that arrive meanwhile.
    fn process_inbox(&mut self, ctx: &mut Context<Self>) {
        // Twice, for inputs that arrive during the first pass.
        self.drain_inbox(ctx);
        self.drain_inbox(ctx);
        *self.handle.state.lock() = WorkerStatus {
            running: self.parts.core.running(),
            runs_jobs: self.parts.core.runs_jobs(),
            unsettled: self.parts.core.unsettled().len(),
            is_finishing: self.parts.core.is_finishing(),
            counts: self.parts.core.counts(),
            last_active_at: self.parts.context.now(),
        };
    }

    fn drain_inbox(&mut self, ctx: &mut Context<Self>) {
        self.handle.inbox.wake_sent.store(false, Ordering::Release);
        let items = std::mem::take(&mut *self.handle.inbox.items.lock());
        let (mut ended, mut rest) = (Vec::new(), Vec::new());
        for item in items {
            match item {
                // This must come before the results: attempts that ended because this node stops must not be started
                // here again.
                InboxItem::Input(Input::Finish) => self.step(Input::Finish, ctx),
                InboxItem::Input(Input::Ended(finish)) => ended.push(*finish),
                item => rest.push(item),
            }
        }
        if !ended.is_empty() {
            // Results come first, so that one report contains them all.
            self.step(Input::AllEnded(ended), ctx);
        }
        for item in rest {
            match item {
                InboxItem::Orders(orders, tx) => self.handle_orders(orders, tx, ctx),
                InboxItem::Input(input) => self.step(input, ctx),
                InboxItem::Terminate { spares_instances } => {
                    for ((job, _), stop) in &self.running {
                        let is_spared = spares_instances && self.parts.core.is_instance(*job);
                        if !is_spared && stop.borrow().is_none() {
                            stop.send_replace(Some(StopReason::Shutdown));
                        }
                    }
                }
            }
        }
    }

    /// Orders from a new dispatcher term wait until the term is on disk. Otherwise the worker could obey an older term
    /// after a crash.
    fn handle_orders(&mut self, orders: Orders, tx: oneshot::Sender<OrdersAnswer>, ctx: &mut Context<Self>) {
        if self.persisted_term.covers(orders.dispatcher_term) {
            self.orders_reply = Some(tx);
            self.step(Input::Orders(orders), ctx);
        } else {
            self.persist_term(orders.dispatcher_term, ctx);
            self.persisted_term.hold(orders, tx);
        }
    }

    fn persist_term(&mut self, dispatcher_term: DispatcherTerm, ctx: &mut Context<Self>) {
        if self.persisted_term.request(dispatcher_term) {
            let written = self.parts.context.remember(dispatcher_term);
            ctx.spawn(written.into_actor(self).map(move |(), actor, ctx| {
                for (orders, tx) in actor.persisted_term.mark_persisted(dispatcher_term) {
                    actor.handle_orders(orders, tx, ctx);
                }
            }));
        }
    }

    fn step(&mut self, input: Input, ctx: &mut Context<Self>) {
        if let Input::AllEnded(finishes) = &input {
            for finish in finishes {
                self.running.remove(&(finish.job, finish.fence));
            }
        }
        // This clock is read first, so a pause anywhere below makes the spawner's lease no longer than the core's.
        let boot_ms = crate::spawner::boot_ms();
        let now = self.parts.context.now();
        let may_change_lease = matches!(input, Input::Answered(..) | Input::Alone(_));
        let effects = self.parts.core.handle(now, input);
        // The effects come first: attempts that were reassigned must be killed before a new lease resumes the others.
        for effect in effects {
            self.perform(effect, ctx);
        }
        let core = &self.parts.core;
        let is_leased = core.is_leased(now);
        if let Some(spawner) = self.parts.spawner.as_ref().filter(|_| may_change_lease && is_leased) {
            // The remaining time, not the full lease: the lease counts from when the report was sent.
            spawner.set_lease(boot_ms.saturating_add(core.lease_left_ms(now)), core.pause_limit_ms());
        }
        if is_leased != *self.is_leased.borrow() {
            self.announce_lease(is_leased);
        }
        if let Some(until) = self.parts.core.gathers_until(now).filter(|_| !self.is_gathering) {
            self.is_gathering = true;
            ctx.run_later(Duration::from_millis(until.since(now)), |actor, ctx| {
                actor.is_gathering = false;
                actor.step(Input::Tick, ctx);
            });
        }
    }

    fn announce_lease(&self, is_leased: bool) {
        match (is_leased, self.parts.core.running()) {
            (_, 0) => {}
            (true, jobs) => tracing::info!(jobs, "the lease was renewed; paused jobs resume"),
            (false, jobs) => tracing::warn!(jobs, "the lease expired; jobs are paused until the dispatcher answers"),
        }
        self.is_leased.send_replace(is_leased);
    }

    fn perform(&mut self, effect: Effect, ctx: &mut Context<Self>) {
        match effect {
            Effect::Start(order) => self.run(*order),
            Effect::Stop { job, fence, kill } => {
                if let Some(stop) = self.running.get(&(job, fence)) {
                    stop.send_replace(Some(if kill { StopReason::Fenced } else { StopReason::Cancel }));
                }
                if let Some(spawner) = self.parts.spawner.as_ref().filter(|_| kill) {
                    spawner.fence(job, fence);
                }
            }
            Effect::Report(to, number, report) => {
                let sent = self.parts.context.report(to, *report);
                ctx.spawn(sent.into_actor(self).map(move |answer, actor, ctx| {
                    actor.process_inbox(ctx);
                    let input = answer.map_or(Input::Unanswered(number), |answer| Input::Answered(number, answer));
                    actor.step(input, ctx);
                }));
            }
            Effect::Answer(answer) => {
                if let Some(tx) = self.orders_reply.take() {
                    let _ = tx.send(answer);
                }
            }
            Effect::Remember(dispatcher_term) => self.persist_term(dispatcher_term, ctx),
            Effect::Left => self.parts.context.left(),
        }
    }

    fn run(&mut self, order: StartOrder) {
        if let Some(ended) = self.parts.executors.immediate_result(&order.kind, &order.payload, order.fence.number()) {
            let end = finish(order.job, order.fence, self.parts.me, ended);
            self.handle.input(Input::Ended(Box::new(end)));
            return;
        }
        let (stop, stopped) = watch::channel(None);
        self.running.insert((order.job, order.fence), stop);
        let capture = match JobRole::of_order(&order.fields) {
            JobRole::Instance(_) => Output::capture_tail,
            JobRole::Plain(_)
            | JobRole::Run(_)
            | JobRole::Step(_)
            | JobRole::Approval(_)
            | JobRole::Wait(..)
            | JobRole::Scan(_) => Output::capture,
        };
        let leased = order.on_disconnect == OnDisconnect::Stop;
        let pause =
            if leased { Pause::without_lease(self.is_leased.subscribe(), stopped.clone()) } else { Pause::default() };
        let task = Task {
            job: order.job,
            fence: order.fence,
            attempt: order.fence.number(),
            kind: order.kind,
            payload: order.payload,
            fields: order.fields,
            timeout_ms: order.timeout_ms,
            node_name: self.parts.name.clone(),
            extra_env: origin::env_vars(order.job, order.origin.as_ref(), order.traced.as_deref()),
            work_dir: self.parts.work_dir.clone(),
            leased,
            pause,
            input: Default::default(),
            output: capture(&self.parts.output, order.job, order.fence.number()),
            progress: Some(self.handle.progress.begin((order.job, order.fence))),
        };
        if let Some(log) = self.parts.output.json_log() {
            task.output.log_to(log, JobRole::of_order(&task.fields));
        }

        let (executors, handle, me) = (self.parts.executors.clone(), self.handle.clone(), self.parts.me);
        self.parts.runtime.spawn(async move {
            let ended = executors.run(task, stopped).await;
            handle.progress.end((order.job, order.fence));
            if ended.stopped == Some(StopReason::Shutdown) {
                handle.input(Input::Finish);
            }
            handle.input(Input::Ended(Box::new(finish(order.job, order.fence, me, ended))));
        });
    }

    /// Saves results that stay unsettled for a while in a file, so that they survive a crash of this process.
    fn save_unsettled(&mut self) {
        let unsettled = self.parts.core.unsettled().len();
        // A busy worker has some at each tick, but never the same.
        let keys = || self.parts.core.unsettled().map(|end| (end.job, end.fence));
        let watched = self.unsettled_ticks.filter(|(watched, _)| keys().any(|key| key == *watched));
        self.unsettled_ticks =
            watched.map(|(key, ticks)| (key, ticks + 1)).or_else(|| keys().next().map(|key| (key, 1)));
        let is_stuck = self.unsettled_ticks.is_some_and(|(_, ticks)| ticks >= SAVE_AFTER_TICKS);
        if is_stuck && unsettled != self.saved_count || unsettled == 0 && self.saved_count > 0 {
            let all: Vec<Finish> = self.parts.core.unsettled().cloned().collect();
            self.parts.context.keep(&all);
            self.saved_count = unsettled;
        }
    }
}

#[cfg(test)]
mod tests;
