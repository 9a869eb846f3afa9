//! The harness that all fault tests share.

pub(crate) mod execution_marks;
pub(crate) mod history;
pub(crate) mod observer;
pub(crate) mod report;
pub(crate) mod runner;
pub(crate) mod scenario;
