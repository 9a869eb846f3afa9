//! Commits megabytes of new jobs in short entries. Every other request waits for the entry before it, and the ledger is
//! locked while an entry is applied.

use super::{DispatcherClient, append};
use relais_host::failure::ProposeFailed;
use relais_protocol::access::guard::Guard;
use relais_protocol::codec;
use relais_protocol::ids::Index;
use relais_protocol::record::{BATCH_BYTES_MAX, BATCH_RECORDS_MAX, Committed, Outcomes, Record};
use std::sync::Arc;

const SHORT_ENTRY_BYTES: usize = 128 << 10;

/// Returns whether the records only submit jobs, and need several entries anyway. An atomic batch fits into one.
fn is_bulk(records: &[Record]) -> bool {
    let mut bytes = 0;
    for record in records {
        let Record::Submit(submit) = record else { return false };
        bytes += submit.spec.payload.len() + submit.spec.options().metadata.len();
    }
    bytes > BATCH_BYTES_MAX
}

impl DispatcherClient {
    /// Like [`DispatcherClient::propose_guarded`]. The records are split at once, on the caller's thread.
    pub(crate) fn propose_many(
        self: Arc<Self>,
        guard: Guard,
        records: Vec<Record>,
    ) -> impl Future<Output = Result<Committed, ProposeFailed>> {
        // Between distant nodes, each further entry would cost a round trip.
        let parts = if is_bulk(&records) && !self.node.network.round_trip().is_far() {
            codec::split(records, BATCH_RECORDS_MAX, SHORT_ENTRY_BYTES)
        } else {
            vec![records]
        };

        async move {
            let mut all = Committed { index: Index(0), outcomes: Outcomes::default() };
            for part in parts {
                append(&mut all, self.clone().propose_guarded(guard.clone(), part).await?);
            }
            Ok(all)
        }
    }
}
