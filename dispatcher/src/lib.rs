//! The dispatcher actor. It passes inputs to the [`DispatcherCore`] and performs the effects that it returns. It makes
//! no decisions.
//!
//! Proposals, reports and applied entries do not go through the actor's mailbox. They collect in a queue in the
//! [`DispatcherHandle`], and the mailbox only gets a wake-up message for all of them.

mod handle;

pub use handle::{DispatcherHandle, DispatcherStatus, applied};

use actix::prelude::*;
use handle::Item;
use relais_core::dispatcher::{DispatcherConfig, DispatcherCore, Effect, Input, Now, Rejection, Ticket};
use relais_journal::SharedLedger;
use relais_journal::{Journal, ProposeError};
use relais_protocol::codec;
use relais_protocol::ids::{Incarnation, LeaseRequestId, NodeId};
use relais_protocol::lease::{HeartbeatAnswer, LeaseGrant};
use relais_protocol::message::{Orders, ReportAnswer};
use relais_protocol::record::{Batch, Committed};
use relais_protocol::time::Mono;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;

/// The shortest interval between ticks, in ms.
const TICK_MS: u64 = 20;
/// The longest one on the dispatcher, whose ticks show that it is not stuck, and on other nodes.
const DISPATCHER_REST_MS: u64 = 250;
const OTHER_REST_MS: u64 = 500;
/// If no input was handled for this long, the core is told that there was a pause. This is the length of the shortest
/// lease. A busy machine delays the actor for less.
const PAUSE_MS: u64 = 2_000;

/// The dispatcher's access to its node.
pub trait DispatcherContext: Send + Sync + 'static {
    /// Returns the time on both clocks.
    fn now(&self) -> Now;
    /// Sends orders to a worker. Failures are reported with [`Input::OrdersFailed`].
    fn order(&self, to: NodeId, orders: Orders);
    /// Probes the port of a silent node. A closed port is reported with [`Input::Gone`].
    fn probe(&self, node: NodeId);
    /// Called when proposals are held back and none is in flight.
    fn drained(&self);
    /// Called when a `Promote` record could not be committed.
    fn promote_failed(&self);
    /// Returns the number of voters, which determines the length of leases. It is two for a pair, even if only one is
    /// left.
    fn voters(&self) -> usize;
    /// Returns the monotonic time in µs, to measure short durations.
    fn now_us(&self) -> u64;
    /// Called when a proposed entry was committed and applied here, with the time that this took.
    fn committed(&self, took_us: u64);
}

/// Everything that the actor needs to start.
#[derive(Clone)]
pub struct DispatcherParts {
    /// The configuration of the core.
    pub config: DispatcherConfig,
    /// This node.
    pub me: NodeId,
    /// The run of this process.
    pub incarnation: Incarnation,
    /// The ledger.
    pub machine: Arc<SharedLedger>,
    /// The journal.
    pub journal: Arc<dyn Journal>,
    /// The node.
    pub context: Arc<dyn DispatcherContext>,
}

/// The dispatcher actor. See [`start`].
pub struct DispatcherActor {
    core: DispatcherCore,
    parts: DispatcherParts,
    handle: DispatcherHandle,
    replies: BTreeMap<Ticket, oneshot::Sender<Result<Committed, Rejection>>>,
    answers: BTreeMap<Ticket, oneshot::Sender<ReportAnswer>>,
    asks: BTreeMap<Ticket, (LeaseRequestId, oneshot::Sender<Result<LeaseGrant, Rejection>>)>,
    beats: BTreeMap<Ticket, oneshot::Sender<HeartbeatAnswer>>,
    next_ticket: u64,
    /// The batches in flight, oldest first, and the results that can't be passed to the core yet: it needs them in this
    /// order.
    in_flight: VecDeque<(u64, Option<Input>)>,
    next_batch: u64,
    /// The batch whose gathering a timer will end.
    timed_batch: Option<u64>,
    /// When the core last handled an input.
    stepped_at: Mono,
    /// The timer of the next tick, if that is later than [`TICK_MS`].
    rest: Option<SpawnHandle>,
    _exit_guard: Box<dyn Send>,
}

/// Starts the actor on the current arbiter and connects it to `handle`. `exit_guard` is dropped when the actor ends for
/// any reason.
pub fn start(parts: DispatcherParts, handle: &DispatcherHandle, exit_guard: Box<dyn Send>) {
    let core = DispatcherCore::new(parts.config, parts.me, parts.incarnation);
    let actor = DispatcherActor {
        core,
        parts,
        handle: handle.clone(),
        replies: BTreeMap::new(),
        answers: BTreeMap::new(),
        asks: BTreeMap::new(),
        beats: BTreeMap::new(),
        next_ticket: 0,
        in_flight: VecDeque::new(),
        next_batch: 0,
        timed_batch: None,
        stepped_at: Mono(u64::MAX),
        rest: None,
        _exit_guard: exit_guard,
    };
    let addr = DispatcherActor::create(|ctx| {
        ctx.set_mailbox_capacity(4);
        actor
    });
    handle.connect(addr);
}

struct Wake;

impl Message for Wake {
    type Result = ();
}

impl Actor for DispatcherActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.tick_after(TICK_MS, ctx);
        ctx.notify(Wake);
    }
}

impl Handler<Wake> for DispatcherActor {
    type Result = ();

    fn handle(&mut self, _: Wake, ctx: &mut Self::Context) {
        self.handle_queue(ctx);
    }
}

impl DispatcherActor {
    fn tick_after(&mut self, ms: u64, ctx: &mut Context<Self>) {
        let timer = ctx.run_later(Duration::from_millis(ms), Self::tick);
        self.rest = (ms > TICK_MS).then_some(timer);
    }

    fn tick(&mut self, ctx: &mut Context<Self>) {
        self.rest = None;
        self.step(Input::Voters(self.parts.context.voters()), ctx);
        // Handle waiting reports before the tick. After a pause, a worker that has reported in the meantime must not be
        // given up.
        self.handle_queue(ctx);
        self.step(Input::Tick, ctx);
        self.publish_status();
        if !self.core.has_work() {
            self.publish_progress();
        }
        let rest_ms = self.core.rest_ms(self.parts.context.now(), &self.parts.machine.own());
        let rest_max_ms = if self.core.dispatcher_term().is_some() { DISPATCHER_REST_MS } else { OTHER_REST_MS };
        self.tick_after(rest_ms.clamp(TICK_MS, rest_max_ms), ctx);
    }

    /// Makes the next tick come soon, and catches up on what ticks would have done meanwhile.
    fn end_rest(&mut self, ctx: &mut Context<Self>) {
        let Some(timer) = self.rest else { return };
        ctx.cancel_future(timer);
        self.tick_after(TICK_MS, ctx);
        self.step(Input::Voters(self.parts.context.voters()), ctx);
        if !self.core.has_work() {
            self.publish_progress();
        }
    }

    /// Handles all queued items.
    fn handle_queue(&mut self, ctx: &mut Context<Self>) {
        assert!(!relais_core::planted::is_planted("dispatcher-panics"), "deliberate panic for a test");
        for item in self.handle.take() {
            let ticket = Ticket(self.next_ticket);
            self.next_ticket += 1;
            match item {
                Item::Propose(records, tx) => {
                    self.replies.insert(ticket, tx);
                    self.step(Input::Propose(ticket, records), ctx);
                }
                Item::Report(report, tx) => {
                    self.answers.insert(ticket, tx);
                    self.step(Input::Report(ticket, report), ctx);
                }
                Item::Ask(poll, tx) => {
                    self.asks.insert(ticket, (poll.ask.id, tx));
                    self.step(Input::Ask(ticket, poll), ctx);
                }
                Item::Heartbeat(heartbeat, tx) => {
                    self.beats.insert(ticket, tx);
                    self.step(Input::Heartbeat(ticket, heartbeat), ctx);
                }
                Item::Progress(attempts, tx) => {
                    let said = attempts.iter().map(|(job, fence)| self.core.external_progress(*job, *fence));
                    let _ = tx.send(said.collect());
                }
                Item::Input(input) => self.step(input, ctx),
                Item::Explain(cause, suspected, confirmed) => self.core.explain_term(cause, suspected, confirmed),
            }
        }
        self.end_gathering_later(ctx);
    }

    fn step(&mut self, input: Input, ctx: &mut Context<Self>) {
        // These inputs arrive all the time. They bring no deadline closer, unless they lead to a commit.
        if !matches!(input, Input::Report(..) | Input::Clock(_) | Input::MajorityHeard(_) | Input::RoundTrip(_)) {
            self.end_rest(ctx);
        }
        let now = self.parts.context.now();
        let paused = now.mono.since(std::mem::replace(&mut self.stepped_at, now.mono)) >= PAUSE_MS;
        let ledger = self.parts.machine.own();
        let before = if paused { self.core.handle(now, &ledger, Input::Paused) } else { Vec::new() };
        let effects = self.core.handle(now, &ledger, input);
        drop(ledger);
        for effect in before.into_iter().chain(effects) {
            if let Some(batch) = self.perform(effect) {
                self.propose(&batch, ctx);
            }
        }
    }

    /// Performs an effect. Returns the batch if it must be proposed. This function gets no actor context, so it can't
    /// call [`Self::step`]: a nested step could propose a batch before those of the outer step, which the core already
    /// counts as in flight.
    fn perform(&mut self, effect: Effect) -> Option<Batch> {
        match effect {
            Effect::Propose(batch) => return Some(batch),
            Effect::Reply(ticket, result) => {
                if let Some(tx) = self.replies.remove(&ticket) {
                    // The client may have disconnected. The record is committed anyway.
                    let _ = tx.send(result);
                }
            }
            Effect::Answer(ticket, answer) => {
                if let Some(tx) = self.answers.remove(&ticket) {
                    let _ = tx.send(answer);
                }
            }
            Effect::Order(to, incarnation, orders) => {
                if let Some(dispatcher_term) = self.core.dispatcher_term() {
                    self.parts.context.order(to, Orders { dispatcher_term, incarnation, orders });
                }
            }
            Effect::LeaseGrant(ticket, result) => {
                if let Some((ask, tx)) = self.asks.remove(&ticket)
                    && let Err(Ok(granted)) = tx.send(result)
                    && !granted.leases.is_empty()
                {
                    // The client has disconnected. Release its leases.
                    self.handle.withdraw(ask);
                }
            }
            Effect::HeartbeatReply(ticket, answer) => {
                if let Some(tx) = self.beats.remove(&ticket) {
                    let _ = tx.send(answer);
                }
            }
            Effect::Probe(node) => self.parts.context.probe(node),
            Effect::Drained => self.parts.context.drained(),
            Effect::PromoteFailed => self.parts.context.promote_failed(),
        }
        None
    }

    fn propose(&mut self, batch: &Batch, ctx: &mut Context<Self>) {
        let payload = codec::encode_packed(codec::FORMAT, batch);
        let began_us = self.parts.context.now_us();
        let proposed = self.parts.journal.propose(payload.into());
        let number = self.next_batch;
        self.next_batch += 1;
        self.in_flight.push_back((number, None));
        ctx.spawn(proposed.into_actor(self).map(move |result, actor, ctx| {
            let input = match result {
                Ok((index, outcomes)) => {
                    actor.parts.context.committed(actor.parts.context.now_us().saturating_sub(began_us));
                    Input::Committed(Committed { index, outcomes })
                }
                Err(ProposeError::Unknown) => Input::Failed(Rejection::Unknown),
                Err(ProposeError::NotLeader { .. } | ProposeError::Stopped) => Input::Failed(Rejection::NotDispatcher),
            };
            actor.publish_progress();
            // Entries that were applied before this result are queued already. Handle them first.
            actor.handle_queue(ctx);
            actor.batch_ended(number, input, ctx);
        }));
    }

    /// Stores the result of a batch, and passes results to the core in the order of the batches.
    fn batch_ended(&mut self, number: u64, input: Input, ctx: &mut Context<Self>) {
        if let Some((_, end)) = self.in_flight.iter_mut().find(|(other, _)| *other == number) {
            *end = Some(input);
        }
        while let Some((_, Some(_))) = self.in_flight.front() {
            if let Some((_, Some(input))) = self.in_flight.pop_front() {
                self.step(input, ctx);
            }
        }
        self.end_gathering_later(ctx);
    }

    /// Sets a timer if the next batch waits for more records.
    fn end_gathering_later(&mut self, ctx: &mut Context<Self>) {
        let batch = self.next_batch;
        if self.timed_batch == Some(batch) {
            return;
        }
        let Some(wait_ms) = self.core.gathers_for_ms(self.stepped_at) else { return };

        self.timed_batch = Some(batch);
        ctx.run_later(Duration::from_millis(wait_ms), move |actor, ctx| {
            actor.handle_queue(ctx);
            if actor.next_batch == batch {
                actor.timed_batch = None;
                actor.step(Input::Tick, ctx);
                actor.end_gathering_later(ctx);
            }
        });
    }

    fn publish_status(&self) {
        let now = self.parts.context.now().mono;
        let ((_, leased), outside) = (self.core.leases(now), self.core.external_leases());
        let state = self.handle.state();
        state.last_active_ms.store(now.0, Ordering::Relaxed);
        state.leases.0.store(leased, Ordering::Relaxed);
        state.leases.1.store(outside, Ordering::Relaxed);
    }

    fn publish_progress(&self) {
        let now = self.parts.context.now().mono.0;
        self.handle.state().progress_ms.store(now, Ordering::Release);
        *self.handle.state().counts.lock() = self.core.counts();
    }
}

#[cfg(test)]
mod tests;
