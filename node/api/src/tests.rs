//! Tests of the API over real HTTP, with a real ledger that applies each batch at once.

mod alert_list;
mod alerts;
mod audit;
mod auth;
mod availability;
mod batch;
mod batch_references;
mod bulk;
mod clone;
mod cluster;
mod definitions;
mod files;
mod grace;
mod groups;
pub(crate) mod harness;
mod history;
mod job_events;
mod job_specs;
mod job_users;
mod jobs;
mod large_input;
mod leases;
mod lists;
mod logs;
mod long_requests;
mod memory_limits;
mod nodes;
mod outdated;
mod queue_access;
mod queues;
mod repeats;
mod retries;
mod roles;
mod run_model;
mod run_order;
mod runs;
mod schedule_edits;
mod schedules;
mod settings;
mod tokens;
mod values;
mod workflow_checks;
mod year;

/// The smallest valid job.
const NOOP: &str = r#"{"kind":"noop","payload":{}}"#;
