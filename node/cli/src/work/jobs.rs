//! Commands that list, explain, delete and wait for jobs.

pub(crate) mod by_name;
pub(crate) mod continue_run;
pub(crate) mod delete;
pub(crate) mod explain;
pub(crate) mod failures;
pub(crate) mod filter;
pub(crate) mod group;
pub(crate) mod job_ref;
pub(crate) mod last_submit;
pub(crate) mod list;
pub(crate) mod result;
pub(crate) mod show;
pub(crate) mod start_time;
pub(crate) mod wait;
pub(crate) mod waiting;
