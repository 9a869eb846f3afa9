//! The worker actor. It feeds [messages] to the [`Worker`] core, which makes every decision, and carries out the core's effects:
//! it starts and stops attempts, and sends reports to the dispatcher.

mod handle;
mod messages;
mod persisted_term;
mod progress;
mod results;

pub use handle::{WorkerHandle, WorkerStatus};

use crate::core::{Effect, Input, Worker};
use crate::executor::{Executors, StopReason, Task, origin};
use crate::output::Output;
use crate::spawner::Spawner;
use actix::prelude::*;
use futures::future::BoxFuture;
use messages::AttemptEnded;
use persisted_term::PersistedTerm;
use relais_mailbox::{Queued, Responder};
use relais_protocol::ids::{DispatcherTerm, Fence, JobId, NodeId};
use relais_protocol::jobs::role::JobRole;
use relais_protocol::message::{Orders, OrdersAnswer, Report, ReportAnswer, StartOrder};
use relais_protocol::record::Finish;
use relais_protocol::time::Mono;
use results::finish;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// The tick interval while attempts run or results are unsettled.
const TICK_INTERVAL: Duration = Duration::from_millis(25);
/// The tick interval of an idle worker, which only sends heartbeats.
const IDLE_TICK_INTERVAL: Duration = Duration::from_millis(500);
/// If a result stays unsettled for this many ticks, all unsettled results are saved in a file.
const SAVE_AFTER_TICKS: u32 = 4;

/// The services that the worker needs from its node.
pub trait WorkerContext: Send + Sync + 'static {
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

pub struct WorkerParts {
    pub core: Worker,
    pub me: NodeId,
    /// This node's name, which jobs see in their environment.
    pub name: String,
    pub executors: Executors,
    /// The process that starts jobs, and kills them when their leases end. `None` on a witness.
    pub spawner: Option<Spawner>,
    pub output: Output,
    /// The parent of each attempt's working directory.
    pub work_dir: PathBuf,
    /// The runtime for executors.
    pub runtime: tokio::runtime::Handle,
    pub context: Arc<dyn WorkerContext>,
}

struct WorkerActor {
    parts: WorkerParts,
    handle: WorkerHandle,
    /// The stop signal of each running attempt.
    running: BTreeMap<(JobId, Fence), watch::Sender<Option<StopReason>>>,
    /// Results that the core hasn't seen yet. It gets them together, so that they go out in one report.
    ended: Vec<Finish>,
    was_leased: bool,
    /// The sender of the orders that the core is handling.
    orders_reply: Option<Responder<OrdersAnswer>>,
    persisted_term: PersistedTerm,
    /// Whether a timer is set for a report that is waiting for more results.
    is_gathering: bool,
    /// An unsettled result, and the number of ticks for which it has been unsettled.
    unsettled_ticks: Option<((JobId, Fence), u32)>,
    saved_count: usize,
    _exit_guard: Box<dyn Send>,
}

/// Starts the actor on the current arbiter and connects it to `handle`. `exit_guard` is dropped when the actor stops for any reason.
pub fn start(parts: WorkerParts, handle: &WorkerHandle, exit_guard: Box<dyn Send>) {
    handle.mailbox.start(WorkerActor {
        persisted_term: PersistedTerm::new(parts.core.dispatcher_term()),
        parts,
        handle: handle.clone(),
        running: BTreeMap::new(),
        ended: Vec::new(),
        was_leased: false,
        orders_reply: None,
        is_gathering: false,
        unsettled_ticks: None,
        saved_count: 0,
        _exit_guard: exit_guard,
    });
}

impl Actor for WorkerActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.schedule_tick(ctx);
    }
}

impl<M: Message> Handler<Queued<M>> for WorkerActor
where
    Self: Handler<M> + Actor<Context = Context<Self>>,
{
    type Result = ();

    fn handle(&mut self, message: Queued<M>, ctx: &mut Context<Self>) {
        message.deliver(self, ctx);
        if self.handle.depth() == 0 && !std::thread::panicking() {
            self.hand_over_results(ctx);
        }
        self.publish_status();
    }
}

impl WorkerActor {
    fn schedule_tick(&self, ctx: &mut Context<Self>) {
        let core = &self.parts.core;
        let is_idle = core.running() == 0 && core.unsettled().len() == 0;
        ctx.run_later(if is_idle { IDLE_TICK_INTERVAL } else { TICK_INTERVAL }, |actor, ctx| {
            let is_alone = actor.parts.context.is_alone();
            if is_alone != actor.parts.core.is_alone() {
                actor.step(Input::Alone(is_alone), ctx);
            }
            actor.step(Input::Tick, ctx);
            actor.publish_status();
            actor.save_unsettled();
            actor.schedule_tick(ctx);
        });
    }

    fn publish_status(&self) {
        let core = &self.parts.core;
        *self.handle.status.lock() = WorkerStatus {
            running: core.running(),
            runs_jobs: core.runs_jobs(),
            unsettled: core.unsettled().len(),
            is_finishing: core.is_finishing(),
            starts_exclusive_work: core.starts_exclusive_work(),
            counts: core.counts(),
            last_active_at: self.parts.context.now(),
        };
    }

    fn hand_over_results(&mut self, ctx: &mut Context<Self>) {
        if !self.ended.is_empty() {
            let ended = std::mem::take(&mut self.ended);
            self.step(Input::AllEnded(ended), ctx);
        }
    }

    /// Orders from a new dispatcher term wait until that term is on disk. Otherwise, the worker could obey an older term after a crash.
    fn handle_orders(&mut self, orders: Orders, responder: Responder<OrdersAnswer>, ctx: &mut Context<Self>) {
        if self.persisted_term.covers(orders.dispatcher_term) {
            self.orders_reply = Some(responder);
            self.step(Input::Orders(orders), ctx);
        } else {
            self.persist_term(orders.dispatcher_term, ctx);
            self.persisted_term.hold(orders, responder);
        }
    }

    fn persist_term(&mut self, dispatcher_term: DispatcherTerm, ctx: &mut Context<Self>) {
        if self.persisted_term.request(dispatcher_term) {
            let written = self.parts.context.remember(dispatcher_term);
            ctx.spawn(written.into_actor(self).map(move |(), actor, ctx| {
                for (orders, responder) in actor.persisted_term.mark_persisted(dispatcher_term) {
                    actor.handle_orders(orders, responder, ctx);
                }
            }));
        }
    }

    fn step(&mut self, input: Input, ctx: &mut Context<Self>) {
        // This clock is read first, so a stall anywhere below makes the spawner's lease no longer than the core's.
        let boot_ms = crate::spawner::boot_ms();
        let now = self.parts.context.now();
        let may_change_lease = matches!(input, Input::Answered(..) | Input::Alone(_));
        if let Input::Answered(_, answer) = &input {
            self.note_committed_output(answer);
        }
        let effects = self.parts.core.handle(now, input);
        for effect in effects {
            self.perform(effect, ctx);
        }
        let core = &self.parts.core;
        let is_leased = core.is_leased(now);
        if let Some(spawner) = self.parts.spawner.as_ref().filter(|_| may_change_lease) {
            spawner.set_lease(core.lease(), now, boot_ms);
        }
        if is_leased != std::mem::replace(&mut self.was_leased, is_leased) {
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

    /// Tells the output store which attempts need no files, because their output was committed with their results.
    fn note_committed_output(&self, answer: &ReportAnswer) {
        let (ReportAnswer::Taken { settled, .. } | ReportAnswer::Renewed { settled, .. }) = answer else {
            return;
        };
        let results = settled.iter().filter_map(|attempt| self.parts.core.unsettled_result(attempt));
        for result in results.filter(|result| result.fields.output_parts().is_some()) {
            self.parts.output.committed_inline(result.job, result.fence.number());
        }
    }

    fn announce_lease(&self, is_leased: bool) {
        match (is_leased, self.parts.core.running()) {
            (_, 0) => {}
            (true, jobs) => tracing::info!(jobs, "the dispatcher is responding again"),
            (false, jobs) => {
                tracing::warn!(jobs, "lost contact with the dispatcher; running jobs continue until their leases end")
            }
        }
    }

    fn perform(&mut self, effect: Effect, ctx: &mut Context<Self>) {
        match effect {
            Effect::Start(order) => self.run(*order),
            Effect::Stop { job, fence, kill } => {
                if let Some(stop) = self.running.get(&(job, fence)) {
                    stop.send_replace(Some(if kill { StopReason::Fenced } else { StopReason::Cancel }));
                }
            }
            Effect::Report(to, number, report) => {
                let sent = self.parts.context.report(to, *report);
                ctx.spawn(sent.into_actor(self).map(move |answer, actor, _| {
                    // The answer queues behind any waiting results, so that the next report includes them.
                    let input = answer.map_or(Input::Unanswered(number), |answer| Input::Answered(number, answer));
                    actor.handle.input(input);
                }));
            }
            Effect::Answer(answer) => {
                if let Some(responder) = self.orders_reply.take() {
                    responder.send(answer);
                }
            }
            Effect::Remember(dispatcher_term) => self.persist_term(dispatcher_term, ctx),
            Effect::Left => self.parts.context.left(),
        }
    }

    fn run(&mut self, order: StartOrder) {
        if let Some(ended) = self.parts.executors.immediate_result(&order.kind, &order.payload, order.fence.number()) {
            return self.handle.mailbox.tell(AttemptEnded(finish(order.job, order.fence, self.parts.me, ended)));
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
        let mut output = capture(&self.parts.output, order.job, order.fence.number());
        if order.fields.accepts_inline_output().is_some() {
            output = self.parts.output.with_inline_output(output);
        }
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
            lease: self.parts.core.lease_of(order.job),
            input: Default::default(),
            output,
            progress: Some(self.handle.progress.begin((order.job, order.fence))),
        };
        if let Some(log) = self.parts.output.json_log() {
            task.output.log_to(log, JobRole::of_order(&task.fields));
        }

        let (executors, handle, me) = (self.parts.executors.clone(), self.handle.clone(), self.parts.me);
        self.parts.runtime.spawn(async move {
            let ended = executors.run(task, stopped).await;
            handle.progress.end((order.job, order.fence));
            // The dispatcher must learn that this node is stopping before it gets the result, or it could retry the job here.
            if ended.stopped == Some(StopReason::Shutdown) {
                handle.input(Input::Finish);
            }
            handle.mailbox.tell(AttemptEnded(finish(order.job, order.fence, me, ended)));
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
