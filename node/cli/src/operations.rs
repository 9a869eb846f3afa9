//! The commands that run, inspect and repair a cluster.

pub(crate) mod backup;
pub(crate) mod bench;
pub(crate) mod cluster;
pub(crate) mod config;
pub(crate) mod dev;
pub(crate) mod doctor;
pub(crate) mod drill;
pub(crate) mod events;
pub(crate) mod journal;
pub(crate) mod leave;
pub(crate) mod nodes;
pub(crate) mod restore;
pub(crate) mod start;
pub(crate) mod top;
