//! The dispatcher actor. It feeds [messages] to the [`DispatcherCore`], which makes every decision, and carries out the effects
//! that the core returns.
//!
//! ```text
//!   API, workers ── propose, report, … ──► actor ── batch ──► journal
//!                ◄──────── reply ─────────       ◄─ applied events, then the commit's result
//! ```
//!
//! Timers and commit results go through the mailbox too, so the core sees everything in the order in which it happened.

mod handle;
mod messages;

pub use handle::{DispatcherHandle, DispatcherStatus, applied};

use actix::prelude::*;
use messages::Requester;
use relais_core::dispatcher::{DispatcherConfig, DispatcherCore, Effect, Input, Now, Rejection, Ticket};
use relais_journal::{Journal, ProposeError, SharedLedger};
use relais_mailbox::Queued;
use relais_protocol::codec;
use relais_protocol::ids::{Incarnation, NodeId};
use relais_protocol::message::Orders;
use relais_protocol::record::{Batch, Committed};
use relais_protocol::time::Mono;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The shortest interval between ticks.
const TICK_MS: u64 = 20;
/// The longest interval between ticks on the active dispatcher, whose ticks prove that it isn't stuck.
const DISPATCHER_REST_MS: u64 = 250;
const STANDBY_REST_MS: u64 = 500;
/// A gap this long between two inputs means that the process was suspended. It equals the shortest lease, and is longer than the
/// delays on a busy machine.
const PAUSE_MS: u64 = 2_000;

/// The dispatcher's access to its node.
pub trait DispatcherContext: Send + Sync + 'static {
    fn now(&self) -> Now;
    /// Sends orders to a worker. Failures are reported with [`Input::OrdersFailed`].
    fn order(&self, to: NodeId, orders: Orders);
    /// Called when proposals are held back and none is in flight.
    fn drained(&self);
    /// Called when a `Promote` record could not be committed.
    fn promote_failed(&self);
    /// Returns the number of voters, which determines how long leases are. A pair counts as two even if one node is down.
    fn voters(&self) -> usize;
    /// Returns the monotonic time in µs, to measure short durations.
    fn now_us(&self) -> u64;
    /// Records how long it took to commit and apply an entry.
    fn committed(&self, took_us: u64);
}

#[derive(Clone)]
pub struct DispatcherParts {
    pub config: DispatcherConfig,
    pub me: NodeId,
    pub incarnation: Incarnation,
    pub machine: Arc<SharedLedger>,
    pub journal: Arc<dyn Journal>,
    pub context: Arc<dyn DispatcherContext>,
}

struct DispatcherActor {
    core: DispatcherCore,
    parts: DispatcherParts,
    handle: DispatcherHandle,
    requesters: BTreeMap<Ticket, Requester>,
    next_ticket: u64,
    /// The batches in flight by number, each with its result once that has arrived.
    in_flight: BTreeMap<u64, Option<Input>>,
    next_batch: u64,
    /// The batch that is waiting for more records, and that a timer will flush.
    timed_batch: Option<u64>,
    stepped_at: Mono,
    /// The timer for the next tick, if that tick is more than [`TICK_MS`] away.
    rest: Option<SpawnHandle>,
    _exit_guard: Box<dyn Send>,
}

/// Starts the actor on the current arbiter and connects it to `handle`. `exit_guard` is dropped when the actor stops for any reason.
pub fn start(parts: DispatcherParts, handle: &DispatcherHandle, exit_guard: Box<dyn Send>) {
    handle.mailbox.start(DispatcherActor {
        core: DispatcherCore::new(parts.config, parts.me, parts.incarnation),
        parts,
        handle: handle.clone(),
        requesters: BTreeMap::new(),
        next_ticket: 0,
        in_flight: BTreeMap::new(),
        next_batch: 0,
        timed_batch: None,
        stepped_at: Mono(u64::MAX),
        rest: None,
        _exit_guard: exit_guard,
    });
}

impl Actor for DispatcherActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.tick_after(TICK_MS, ctx);
    }
}

impl<M: Message> Handler<Queued<M>> for DispatcherActor
where
    Self: Handler<M> + Actor<Context = Context<Self>>,
{
    type Result = ();

    fn handle(&mut self, message: Queued<M>, ctx: &mut Context<Self>) {
        message.deliver(self, ctx);
        self.schedule_flush(ctx);
    }
}

/// Queues behind any waiting reports, so that a worker isn't given up while its report sits in the mailbox.
#[derive(Message)]
#[rtype(result = "()")]
struct Tick;

impl Handler<Tick> for DispatcherActor {
    type Result = ();

    fn handle(&mut self, _: Tick, ctx: &mut Context<Self>) {
        self.step(Input::Voters(self.parts.context.voters()), ctx);
        self.step(Input::Tick, ctx);
        self.publish_status();
        if !self.core.has_work() {
            self.publish_progress();
        }

        let rest_ms = self.core.rest_ms(self.parts.context.now(), &self.parts.machine.own());
        let rest_max_ms = if self.core.dispatcher_term().is_some() { DISPATCHER_REST_MS } else { STANDBY_REST_MS };
        self.tick_after(rest_ms.clamp(TICK_MS, rest_max_ms), ctx);
    }
}

/// The journal's answer to a batch. It queues behind the batch's applied events, which the core must see first.
#[derive(Message)]
#[rtype(result = "()")]
struct BatchEnded {
    batch: u64,
    result: Input,
}

impl Handler<BatchEnded> for DispatcherActor {
    type Result = ();

    fn handle(&mut self, ended: BatchEnded, ctx: &mut Context<Self>) {
        self.publish_progress();
        self.in_flight.insert(ended.batch, Some(ended.result));

        // Results can arrive out of order, but the core expects them in the order of its batches.
        while let Some(result) = self.in_flight.values_mut().next().and_then(Option::take) {
            self.in_flight.pop_first();
            self.step(result, ctx);
        }
    }
}

/// The batch with this number has waited long enough for more records.
#[derive(Message)]
#[rtype(result = "()")]
struct Flush(u64);

impl Handler<Flush> for DispatcherActor {
    type Result = ();

    fn handle(&mut self, Flush(batch): Flush, ctx: &mut Context<Self>) {
        if self.next_batch == batch {
            self.timed_batch = None;
            self.step(Input::Tick, ctx);
        }
    }
}

impl DispatcherActor {
    fn tick_after(&mut self, ms: u64, ctx: &mut Context<Self>) {
        let timer = ctx.run_later(Duration::from_millis(ms), |actor, _| {
            actor.rest = None;
            actor.handle.mailbox.tell(Tick);
        });
        self.rest = (ms > TICK_MS).then_some(timer);
    }

    /// Brings the next tick forward, and catches up on the ticks that were skipped while the actor was idle.
    fn end_rest(&mut self, ctx: &mut Context<Self>) {
        let Some(timer) = self.rest else { return };
        ctx.cancel_future(timer);
        self.tick_after(TICK_MS, ctx);
        self.step(Input::Voters(self.parts.context.voters()), ctx);
        if !self.core.has_work() {
            self.publish_progress();
        }
    }

    fn step(&mut self, input: Input, ctx: &mut Context<Self>) {
        assert!(!relais_core::planted::is_planted("dispatcher-panics"), "deliberate panic for a test");
        // These inputs arrive constantly, and only bring a deadline closer if they lead to a commit.
        if !matches!(input, Input::Report(..) | Input::Clock(_) | Input::MajorityHeard(_) | Input::RoundTrip(_)) {
            self.end_rest(ctx);
        }

        let now = self.parts.context.now();
        let was_paused = now.mono.since(self.stepped_at) >= PAUSE_MS;
        self.stepped_at = now.mono;

        let ledger = self.parts.machine.own();
        let after_pause = if was_paused { self.core.handle(now, &ledger, Input::Paused) } else { Vec::new() };
        let effects = self.core.handle(now, &ledger, input);
        drop(ledger);

        for effect in after_pause.into_iter().chain(effects) {
            self.perform(effect, ctx);
        }
    }

    /// Must not call [`Self::step`]. A nested step could propose its batch ahead of one that the core already counts as in flight.
    fn perform(&mut self, effect: Effect, ctx: &mut Context<Self>) {
        match effect {
            Effect::Propose(batch) => self.propose(&batch, ctx),
            Effect::Reply(ticket, _)
            | Effect::Answer(ticket, _)
            | Effect::LeaseGrant(ticket, _)
            | Effect::HeartbeatReply(ticket, _) => self.reply(ticket, effect),
            Effect::Order(to, incarnation, orders) => {
                if let Some(dispatcher_term) = self.core.dispatcher_term() {
                    self.parts.context.order(to, Orders { dispatcher_term, incarnation, orders });
                }
            }
            Effect::Drained => self.parts.context.drained(),
            Effect::PromoteFailed => self.parts.context.promote_failed(),
        }
    }

    fn reply(&mut self, ticket: Ticket, effect: Effect) {
        match (self.requesters.remove(&ticket), effect) {
            (Some(Requester::Proposal(to)), Effect::Reply(_, result)) => drop(to.send(result)),
            (Some(Requester::Report(to)), Effect::Answer(_, answer)) => drop(to.send(answer)),
            (Some(Requester::Heartbeat(to)), Effect::HeartbeatReply(_, answer)) => _ = to.send(answer),
            (Some(Requester::Leases(request, to)), Effect::LeaseGrant(_, result)) => {
                // If the external worker has disconnected, nobody would run these jobs until their leases expired.
                if matches!(to.send(result), Some(Ok(undelivered)) if !undelivered.leases.is_empty()) {
                    self.handle.withdraw(request);
                }
            }
            // Dropping a requester tells it that the outcome is unknown.
            _ => {}
        }
    }

    fn propose(&mut self, batch: &Batch, ctx: &mut Context<Self>) {
        let payload = codec::encode_packed(codec::FORMAT, batch);
        let began_us = self.parts.context.now_us();
        let proposed = self.parts.journal.propose(payload.into());

        let batch = self.next_batch;
        self.next_batch += 1;
        self.in_flight.insert(batch, None);

        ctx.spawn(proposed.into_actor(self).map(move |result, actor, _| {
            let result = match result {
                Ok((index, outcomes)) => {
                    actor.parts.context.committed(actor.parts.context.now_us().saturating_sub(began_us));
                    Input::Committed(Committed { index, outcomes })
                }
                Err(ProposeError::Unknown) => Input::Failed(Rejection::Unknown),
                Err(ProposeError::NotLeader { .. } | ProposeError::Stopped) => Input::Failed(Rejection::NotDispatcher),
            };
            actor.handle.mailbox.tell(BatchEnded { batch, result });
        }));
    }

    /// Under load, the core holds a batch back briefly to collect more records. This limits how long it waits.
    fn schedule_flush(&mut self, ctx: &mut Context<Self>) {
        let batch = self.next_batch;
        if self.timed_batch == Some(batch) {
            return;
        }
        let Some(wait_ms) = self.core.gathers_for_ms(self.stepped_at) else { return };

        self.timed_batch = Some(batch);
        ctx.run_later(Duration::from_millis(wait_ms), move |actor, _| actor.handle.mailbox.tell(Flush(batch)));
    }

    fn publish_status(&self) {
        let now = self.parts.context.now().mono;
        let (_, leased_nodes) = self.core.leases(now);
        let state = self.handle.state();
        state.last_active_ms.store(now.0, Ordering::Relaxed);
        state.leases.0.store(leased_nodes, Ordering::Relaxed);
        state.leases.1.store(self.core.external_leases(), Ordering::Relaxed);
    }

    fn publish_progress(&self) {
        let now = self.parts.context.now().mono.0;
        self.handle.state().progress_ms.store(now, Ordering::Release);
        *self.handle.state().counts.lock() = self.core.counts();
    }
}

#[cfg(test)]
mod tests;
