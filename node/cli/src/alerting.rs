//! The commands for alerts and their channels.

pub(crate) mod alerts;
pub(crate) mod channels;
