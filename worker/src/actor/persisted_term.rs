//! Tracks which dispatcher term is on disk, and holds back orders of newer terms. It does no IO.

use relais_mailbox::Responder;
use relais_protocol::ids::DispatcherTerm;
use relais_protocol::message::{Orders, OrdersAnswer};

type HeldOrders = (Orders, Responder<OrdersAnswer>);

/// The highest term on disk, the highest term being written, and the orders that wait for it.
pub(super) struct PersistedTerm {
    persisted: DispatcherTerm,
    requested: DispatcherTerm,
    waiting: Vec<HeldOrders>,
}

impl PersistedTerm {
    /// Starts with the term `persisted`, which is on disk.
    pub(super) fn new(persisted: DispatcherTerm) -> Self {
        Self { persisted, requested: persisted, waiting: Vec::new() }
    }

    /// Returns whether this term or a higher one is on disk.
    pub(super) fn covers(&self, dispatcher_term: DispatcherTerm) -> bool {
        dispatcher_term <= self.persisted
    }

    /// Registers that this term must be written. Returns `false` if it is written or being written already.
    pub(super) fn request(&mut self, dispatcher_term: DispatcherTerm) -> bool {
        let is_new = dispatcher_term > self.requested;
        self.requested = self.requested.max(dispatcher_term);
        is_new
    }

    /// Holds back orders until their term is on disk.
    pub(super) fn hold(&mut self, orders: Orders, responder: Responder<OrdersAnswer>) {
        self.waiting.push((orders, responder));
    }

    /// Registers that this term is on disk. Returns the orders that can be processed now, in their order. Orders whose
    /// sender has given up are dropped, since the dispatcher sends them again.
    pub(super) fn mark_persisted(&mut self, dispatcher_term: DispatcherTerm) -> Vec<HeldOrders> {
        self.persisted = self.persisted.max(dispatcher_term);
        let (ready, waiting) = self.waiting.drain(..).partition(|(orders, _)| orders.dispatcher_term <= self.persisted);
        self.waiting = waiting;
        let mut ready: Vec<HeldOrders> = ready;
        ready.retain(|(_, responder)| !responder.is_abandoned());
        ready
    }
}
