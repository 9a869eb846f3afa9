//! Connects the dispatcher's core: proposes its batches, tells it about applied entries before committed ones, and
//! sends the answers.

use crate::simulator::Simulation;
use crate::simulator::events::{Message, ProcessEvent, WorkerMessage};
use relais_checkers::history::{At, TermAction, TermActionKind};
use relais_core::dispatcher::{Effect, Input, Rejection, Ticket};
use relais_core::election::Input as ElectionInput;
use relais_protocol::ids::NodeId;
use relais_protocol::message::{Orders, Report, ReportAnswer};
use relais_protocol::record::{Batch, Record};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// The time limit for the answer to orders, in ms.
const ORDERS_ANSWERED_MS: u64 = 2_000;

/// How long a handover holds new proposals, in ms.
const HANDOVER_MS: u64 = 1_500;

/// The state of the dispatcher in one run of a node's process, besides its core.
#[derive(Default)]
pub(crate) struct DispatcherState {
    waiting: BTreeMap<Ticket, Caller>,
    next_ticket: u64,
    /// Proposed batches without a known outcome, oldest first.
    pending_batches: VecDeque<PendingBatch>,
    last_batch: u64,
    /// Orders without an answer, by call.
    unanswered_orders: BTreeMap<u64, NodeId>,
    /// When the core last made progress.
    pub(crate) progress_at: u64,
}

/// A proposed batch.
#[derive(Debug)]
pub(crate) struct PendingBatch {
    pub(crate) number: u64,
    /// The index in the journal, or 0 if the journal refused the batch.
    index: u64,
    pub(crate) term: u64,
    /// Its outcome. The core gets the outcomes in the order of the proposals.
    end: Option<Input>,
}

#[derive(Clone, Copy, Debug)]
struct Caller {
    from: NodeId,
    call: u64,
    reports: bool,
}

impl DispatcherState {
    /// Returns a new ticket.
    pub(crate) fn take_ticket(&mut self) -> Ticket {
        self.next_ticket += 1;
        Ticket(self.next_ticket)
    }

    /// Returns the pending batch at `index`.
    pub(crate) fn pending_at(&self, index: u64) -> Option<&PendingBatch> {
        self.pending_batches.iter().find(|pending| pending.index == index && index > 0 && pending.end.is_none())
    }

    /// Returns the numbers of all batches without a known outcome.
    pub(crate) fn unresolved_batches(&self) -> Vec<u64> {
        self.pending_batches.iter().filter(|pending| pending.end.is_none()).map(|pending| pending.number).collect()
    }
}

impl Simulation {
    /// Gives an input to the dispatcher's core of a node, and performs the effects.
    pub(crate) fn step_dispatcher(&mut self, id: NodeId, input: Input) {
        let now = self.now;
        let wall = self.node(id).wall(now);
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        let effects = process.core.handle(process.now(now, wall), &process.ledger, input);
        for effect in effects {
            self.perform(id, effect);
        }
    }

    pub(crate) fn on_propose(&mut self, id: NodeId, from: NodeId, call: u64, records: Vec<Record>) {
        if let Some(ticket) = self.ticket(id, Caller { from, call, reports: false }) {
            self.step_dispatcher(id, Input::Propose(ticket, records));
        }
    }

    pub(crate) fn on_report(&mut self, id: NodeId, from: NodeId, call: u64, report: Box<Report>) {
        if let Some(ticket) = self.ticket(id, Caller { from, call, reports: true }) {
            self.reports.insert((id, ticket), report.dispatcher_term);
            self.step_dispatcher(id, Input::Report(ticket, report));
        }
    }

    pub(crate) fn on_orders_answer(&mut self, id: NodeId, call: u64, accepted: bool) {
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        if let Some(to) = process.dispatcher.unanswered_orders.remove(&call)
            && !accepted
        {
            self.step_dispatcher(id, Input::OrdersFailed(to));
        }
    }

    pub(crate) fn on_core_tick(&mut self, id: NodeId) {
        self.step_dispatcher(id, Input::Tick);
        let now = self.now;
        if let Some(process) = self.node(id).process.as_deref_mut()
            && !process.core.has_work()
        {
            process.dispatcher.progress_at = now;
        }
    }

    /// Records the outcome of a batch, and passes the outcomes to the core in order.
    pub(crate) fn resolve_batch(&mut self, id: NodeId, number: u64, input: Input) {
        let now = self.now;
        if let Some(process) = self.node(id).process.as_deref_mut() {
            process.dispatcher.progress_at = now;
            if let Some(pending) =
                process.dispatcher.pending_batches.iter_mut().find(|pending| pending.number == number)
            {
                pending.end = Some(input);
            }
        }
        while let Some(process) = self.node(id).process.as_deref_mut()
            && process.dispatcher.pending_batches.front().is_some_and(|pending| pending.end.is_some())
        {
            if let Some(end) = process.dispatcher.pending_batches.pop_front().and_then(|pending| pending.end) {
                self.step_dispatcher(id, end);
            }
        }
    }

    /// Gives up waiting for the outcome of a batch.
    pub(crate) fn on_batch_abandoned(&mut self, id: NodeId, number: u64) {
        let Some(process) = self.node(id).process.as_deref() else { return };
        if let Some(pending) =
            process.dispatcher.pending_batches.iter().find(|pending| pending.number == number && pending.end.is_none())
        {
            let rejection = if pending.index == 0 { Rejection::NotDispatcher } else { Rejection::Unknown };
            self.resolve_batch(id, number, Input::Failed(rejection));
        }
    }

    /// Gives up all pending batches after a while, because the journal lost its leadership.
    pub(crate) fn time_out_batches(&mut self, id: NodeId, within_ms: u64) {
        let pending_batches = self.node(id).process.as_deref().map(|process| process.dispatcher.unresolved_batches());
        for number in pending_batches.unwrap_or_default() {
            let delay = self.rng.range(0, within_ms);
            self.schedule_in_process(id, delay, ProcessEvent::BatchAbandoned(number));
        }
    }

    fn ticket(&mut self, id: NodeId, caller: Caller) -> Option<Ticket> {
        let dispatcher = &mut self.node(id).process.as_deref_mut()?.dispatcher;
        let ticket = dispatcher.take_ticket();
        dispatcher.waiting.insert(ticket, caller);
        Some(ticket)
    }

    fn perform(&mut self, id: NodeId, effect: Effect) {
        match effect {
            Effect::Propose(batch) => self.propose(id, batch),
            Effect::Reply(ticket, result) => {
                if let Some(caller) = self.caller(id, ticket, false) {
                    self.send(id, caller.from, Message::ProposeAnswer(caller.call, result.ok()));
                }
            }
            Effect::Answer(ticket, answer) => self.answer(id, ticket, answer),
            Effect::Order(to, incarnation, orders) => {
                let Some(dispatcher_term) =
                    self.node(id).process.as_deref().and_then(|process| process.core.dispatcher_term())
                else {
                    return;
                };
                self.record_action(id, TermActionKind::Ordered(dispatcher_term));
                let call = self.new_call();
                self.trace.line(self.now, id.0.into(), || format!("orders n{to}: {orders:?}"));
                if let Some(process) = self.node(id).process.as_deref_mut() {
                    process.dispatcher.unanswered_orders.insert(call, to);
                }
                self.schedule_in_process(
                    id,
                    ORDERS_ANSWERED_MS + self.allowance_ms(id),
                    ProcessEvent::CallTimedOut(call),
                );
                self.send(id, to, Message::Orders(call, Orders { dispatcher_term, incarnation, orders }));
            }
            Effect::Drained => self.finish_handover(id),
            Effect::LeaseGrant(ticket, told) => self.answer_worker(id, ticket, told),
            Effect::HeartbeatReply(ticket, answer) => {
                self.answer_outside(id, ticket, WorkerMessage::HeartbeatAnswer(answer))
            }
            Effect::PromoteFailed => self.step_election(id, ElectionInput::PromoteFailed),
        }
    }

    fn propose(&mut self, id: NodeId, batch: Batch) {
        let now = self.now;
        self.trace.line(now, id.0.into(), || format!("proposes {batch:?}"));
        let mut out = Vec::new();
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        process.dispatcher.last_batch += 1;
        let (number, term) = (process.dispatcher.last_batch, process.raft.stable.term);
        let index = process.raft.propose(now, Arc::new(batch), &mut out).unwrap_or(0);
        process.dispatcher.pending_batches.push_back(PendingBatch { number, index, term, end: None });
        if index == 0 {
            self.schedule_in_process(id, 0, ProcessEvent::BatchAbandoned(number));
        }
        self.handle_raft_effects(id, out);
    }

    fn answer(&mut self, id: NodeId, ticket: Ticket, answer: ReportAnswer) {
        let Some(caller) = self.caller(id, ticket, true) else { return };
        let report = self.reports.remove(&(id, ticket)).unwrap_or_default();
        match &answer {
            ReportAnswer::Taken { dispatcher_term, .. } | ReportAnswer::Renewed { dispatcher_term, .. } => {
                self.record_action(id, TermActionKind::TookReport { by: *dispatcher_term, report })
            }
            ReportAnswer::StaleTerm(_) => self.refused.reports += 1,
            _ => {}
        }
        self.send(id, caller.from, Message::ReportAnswer(caller.call, answer));
    }

    /// Returns and removes the caller of a ticket. An answer of the wrong kind is a violation, since the caller would
    /// never get it.
    fn caller(&mut self, id: NodeId, ticket: Ticket, reports: bool) -> Option<Caller> {
        let caller = self.node(id).process.as_deref_mut()?.dispatcher.waiting.remove(&ticket)?;
        if caller.reports != reports {
            self.report_violation(
                "every-call-is-answered",
                format!("node {id} answers {caller:?} with the wrong kind"),
            );
            return None;
        }
        Some(caller)
    }

    pub(crate) fn record_action(&mut self, node: NodeId, what: TermActionKind) {
        let at = At(self.now);
        self.history.term_actions.push(TermAction { at, node, what });
    }

    /// Starts a handover: new proposals are held, pending ones finish.
    pub(crate) fn hand_over(&mut self, id: NodeId) {
        let leads = self.node(id).is_responsive()
            && self.node(id).process.as_deref().is_some_and(|process| process.election.leads());
        if leads {
            self.step_dispatcher(id, Input::Hold(true));
        }
    }

    /// This node leads the journal but must not dispatch. Lets the candidate stand once it has the whole log.
    pub(crate) fn pass_leadership(&mut self, id: NodeId, candidate: NodeId) {
        let last = |node: &super::Node| node.process.as_deref().map(|process| process.raft.last());
        let mine = last(self.node(id));
        if last(self.node(candidate)) == mine {
            self.send(id, candidate, Message::StartElection);
        }
    }

    /// No batch is pending: a voter with the whole log stands for election at once.
    fn finish_handover(&mut self, id: NodeId) {
        let last = |node: &super::Node| {
            node.process.as_deref().filter(|process| process.raft.is_voter()).map(|process| process.raft.last())
        };
        let mine = last(self.node(id));
        let wanted = self.fitter_successor(id);
        let mut up_to_date = self.nodes.iter().filter(|node| node.id != id && last(node) == mine).map(|node| node.id);
        let target = up_to_date.find(|node| wanted.is_none_or(|wanted| wanted == *node));
        self.trace.line(self.now, id.0.into(), || format!("hands over to {target:?}"));
        if let Some(target) = target {
            self.send(id, target, Message::StartElection);
        }
        self.schedule_in_process(id, HANDOVER_MS, ProcessEvent::HandoverEnds);
    }
}
