//! The commands that submit, inspect and control jobs.

pub(crate) mod grep;
pub(crate) mod job_actions;
pub(crate) mod job_commands;
pub(crate) mod jobs;
pub(crate) mod logs;
pub(crate) mod queues;
pub(crate) mod submit;
pub(crate) mod workers;
