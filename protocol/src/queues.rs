//! Queues and their limits.

pub mod confinement;
pub mod pace;
pub mod queue;
pub(crate) mod queue_name;
