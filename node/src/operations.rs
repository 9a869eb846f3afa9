//! What operators ask of a node: its status, backups and drills.

pub(crate) mod alerts;
pub(crate) mod backup;
pub(crate) mod drill;
pub(crate) mod status;
