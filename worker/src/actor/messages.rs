//! The worker's messages, and their handlers.

use super::WorkerActor;
use crate::core::Input;
use crate::executor::StopReason;
use actix::prelude::*;
use relais_mailbox::{Deferred, defer};
use relais_protocol::message::{Orders, OrdersAnswer};
use relais_protocol::record::Finish;

#[derive(Message)]
#[rtype(result = "OrdersAnswer")]
pub(super) struct DeliverOrders(pub(super) Orders);

impl Handler<DeliverOrders> for WorkerActor {
    type Result = Deferred<OrdersAnswer>;

    fn handle(&mut self, DeliverOrders(orders): DeliverOrders, ctx: &mut Context<Self>) -> Self::Result {
        let (reply, responder) = defer();
        self.handle_orders(orders, responder, ctx);
        reply
    }
}

#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct AttemptEnded(pub(super) Finish);

impl Handler<AttemptEnded> for WorkerActor {
    type Result = ();

    fn handle(&mut self, AttemptEnded(finish): AttemptEnded, _: &mut Context<Self>) {
        self.running.remove(&(finish.job, finish.fence));
        self.ended.push(finish);
    }
}

/// An event that needs no reply, such as a new dispatcher or the answer to a report.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Notify(pub(super) Input);

impl Handler<Notify> for WorkerActor {
    type Result = ();

    fn handle(&mut self, Notify(input): Notify, ctx: &mut Context<Self>) {
        // An event can trigger a report, which should include the waiting results. But `Finish` goes first, so that the dispatcher
        // doesn't retry those jobs on this node while it is stopping.
        if !matches!(input, Input::Finish) {
            self.hand_over_results(ctx);
        }
        self.step(input, ctx);
    }
}

#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct StopAccepting(pub(super) Input);

impl Handler<StopAccepting> for WorkerActor {
    type Result = ();

    fn handle(&mut self, StopAccepting(input): StopAccepting, ctx: &mut Context<Self>) {
        self.step(input, ctx);
        // The caller reads the status as soon as it has the reply.
        self.publish_status();
    }
}

#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Terminate {
    pub(super) spares_instances: bool,
}

impl Handler<Terminate> for WorkerActor {
    type Result = ();

    fn handle(&mut self, Terminate { spares_instances }: Terminate, _: &mut Context<Self>) {
        for ((job, _), stop) in &self.running {
            let is_spared = spares_instances && self.parts.core.is_instance(*job);
            if !is_spared && stop.borrow().is_none() {
                stop.send_replace(Some(StopReason::Shutdown));
            }
        }
    }
}
