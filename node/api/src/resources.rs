//! The handlers, by the first part of their path. The other modules of this crate serve them.

pub(crate) mod alerts;
pub(crate) mod apply;
pub(crate) mod cluster;
pub(crate) mod cursors;
pub(crate) mod definitions;
mod durations;
pub(crate) mod events;
pub(crate) mod grants;
pub(crate) mod history;
pub(crate) mod isolation;
pub(crate) mod jobs;
pub(crate) mod leases;
pub(crate) mod metrics;
pub(crate) mod nodes;
pub(crate) mod probes;
pub(crate) mod project_deploys;
pub(crate) mod queues;
pub(crate) mod renames;
pub(crate) mod runs;
pub(crate) mod schedules;
pub(crate) mod services;
pub(crate) mod sign_on;
pub(crate) mod tokens;
pub(crate) mod workers;
pub(crate) mod workflows;
