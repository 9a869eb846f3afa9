//! Handles pauses of the dispatcher: its process was stopped, or its machine slept. In the meantime, leases may have
//! expired because nobody could renew them, and another node may have taken over.
//!
//! After a pause, the dispatcher proposes an entry. Until it is committed in the dispatcher's own term, no node is
//! given up and no lease is renewed. The commit proves that no other node has taken over. Then all leases are renewed
//! in full, as after a failover.

use super::{DispatcherCore, Now, Ticket};
use crate::dispatcher::batches::is_stale;
use crate::ledger::Ledger;
use relais_protocol::record::{Committed, Record};

/// The tickets of these entries start here. Those of the caller start at 0.
const PROBE_TICKETS_FROM: u64 = 1 << 63;

/// Whether the dispatcher still has to recover from a pause.
#[derive(Debug, Default)]
pub(super) struct Pause {
    is_active: bool,
    /// The entry that was proposed to find out.
    probe: Option<Ticket>,
    probes_sent: u64,
}

impl Pause {
    /// Starts the recovery from a pause if this node was the dispatcher. Ends it with `false`.
    pub(super) fn begin(&mut self, is_dispatcher: bool) {
        (self.is_active, self.probe) = (is_dispatcher, None);
    }

    /// Returns whether it is unknown if this node is still the dispatcher.
    pub(super) fn is_active(&self) -> bool {
        self.is_active
    }

    /// Allows another entry to be proposed, since the last one may have failed.
    pub(super) fn allow_retry(&mut self) {
        self.probe = None;
    }

    /// Returns whether this is the ticket of the expected entry. An entry from before a second pause proves nothing.
    pub(super) fn is_probe(&self, ticket: Ticket) -> bool {
        self.probe == Some(ticket)
    }
}

impl DispatcherCore {
    /// Proposes an entry to find out whether this node is still the dispatcher.
    pub(super) fn probe_term(&mut self) {
        if self.pause.probe.is_none() && self.batches.is_open() {
            let ticket = Ticket(PROBE_TICKETS_FROM + self.pause.probes_sent);
            self.pause.probes_sent += 1;
            self.pause.probe = Some(ticket);
            self.batches.add(ticket, vec![Record::Tick]);
        }
    }

    /// Called when that entry is committed.
    pub(super) fn end_pause(&mut self, now: Now, ledger: &Ledger, committed: &Committed) {
        if is_stale(&committed.outcomes) {
            // Another node has taken over. The event that says so will follow.
            return;
        }
        self.pause.begin(false);
        self.workers.begin(now, self.longest_node_lease_ms(now.mono), ledger);
        self.external_workers.renew_all(now.mono, ledger);
    }
}
