//! The cluster as a whole: its settings, its history and its recovery.

pub mod authority;
pub mod backup;
pub mod failover;
pub mod history;
pub mod merge;
pub mod metadata;
pub mod settings;
