//! The files of this machine that jobs get: finds and hashes them, and sends those that the cluster lacks.

pub(crate) mod bundle;
pub(crate) mod finder;
pub(crate) mod transfer;
