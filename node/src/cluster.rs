//! Keeps the cluster together: joins and removals, addresses and links, voters, certificates and keys, failovers and upgrades.

pub(crate) mod addresses;
pub(crate) mod admission;
pub mod certificate_request;
pub(crate) mod certificates;
pub(crate) mod departure;
pub(crate) mod duplicate_guard;
pub(crate) mod failover;
pub(crate) mod fitness;
pub(crate) mod forwarding;
pub(crate) mod health_command;
pub(crate) mod links;
pub(crate) mod removal;
pub(crate) mod replica_check;
pub(crate) mod secret_keys;
pub(crate) mod shortage_watch;
pub(crate) mod upgrade;
pub(crate) mod voters;
