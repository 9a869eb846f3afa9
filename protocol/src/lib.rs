//! Types that Relais nodes send to each other and write to the journal.
//!
//! This crate defines ids, timestamps, jobs, records and messages, and the codec that encodes them. It does no IO and
//! reads no clock: its `Cargo.toml` has no runtime, socket or store.

pub mod access;
pub mod alerts;
pub mod backoff;
pub mod cluster;
pub mod codec;
pub mod decode_error;
pub mod feature;
pub mod fields;
pub mod ids;
pub mod jobs;
pub mod json_text;
pub mod message;
pub mod nodes;
pub mod old_form;
pub mod queues;
pub mod reason;
pub mod record;
pub mod schedules;
pub mod services;
pub mod size;
pub mod text;
pub mod time;
pub mod workflows;
