//! Alerts, their rules and their messages.

pub mod alert;
pub mod alert_advice;
pub(crate) mod alert_headline;
pub mod alert_jobs;
pub mod alert_message;
pub mod alert_rule;
pub mod alert_state;
pub mod silence;
