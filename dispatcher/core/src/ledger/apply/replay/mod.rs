//! The rules that only journal entries from earlier releases need.
//!
//! Every data directory has a log tail, and a replica may still receive old entries from its peers. Applying those entries under
//! today's rules could reject a result that was already acknowledged, so nothing here may change its behaviour. Smaller
//! differences stay next to the current rule, behind [`Ledger::entry_has`](crate::ledger::Ledger::entry_has).

mod grown_leases;
mod incidents;
mod retention;
