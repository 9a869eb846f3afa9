//! Types that Relais nodes send to each other and write to the journal.
//!
//! This crate defines ids, timestamps, jobs, records and messages, and the codec that encodes them. It does no IO and
//! reads no clock: its `Cargo.toml` has no runtime, socket or store.

pub mod alert;
pub mod alert_advice;
pub mod alert_message;
pub mod alert_rule;
pub mod alert_state;
pub mod audit;
pub mod authority;
pub mod backup;
pub mod cluster;
pub mod codec;
pub mod definition;
pub mod deploy;
pub mod document;
pub mod failover;
pub mod feature;
pub mod fields;
pub mod file;
pub mod group;
pub mod history;
pub mod ids;
pub mod job;
pub mod job_checkpoint;
pub mod json_text;
pub mod kept;
pub mod lease;
pub mod limits;
pub mod link;
pub mod merge;
pub mod message;
pub mod mount;
pub mod network;
pub mod node;
pub mod old_form;
pub mod queue;
mod queue_name;
pub mod record;
pub mod redaction;
pub mod retention;
mod revision;
pub mod role;
pub mod run;
pub mod schedule;
pub mod secret;
pub mod service;
pub mod settings;
pub mod short_id;
pub mod silence;
pub mod size;
pub mod spec;
pub mod state;
pub mod text;
pub mod time;
pub mod token;
pub mod trace;
pub mod units;
mod url_password;
pub mod watch;
pub mod webhook;
pub mod workflow;

mod job_notes;
mod step;
mod submit;
