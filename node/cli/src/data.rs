//! The commands that copy files and tables.

pub(crate) mod connections;
pub(crate) mod copy;
pub(crate) mod cursors;
