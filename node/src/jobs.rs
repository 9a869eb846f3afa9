//! What jobs need from their node beyond the worker: files, secrets, checkpoints, output, progress, webhooks and copies.

pub(crate) mod checkpoints;
pub(crate) mod copy_executor;
pub(crate) mod copy_increments;
pub(crate) mod copy_tasks;
pub(crate) mod copy_tunnels;
pub(crate) mod earlier_deliveries;
pub(crate) mod external_output;
pub(crate) mod files;
pub(crate) mod inputs;
pub(crate) mod instances;
pub(crate) mod kept_secrets;
pub(crate) mod kept_stores;
pub(crate) mod kept_transfers;
pub(crate) mod message_tasks;
pub(crate) mod output;
pub(crate) mod progress;
pub(crate) mod scans;
pub(crate) mod secrets;
pub(crate) mod sql_tasks;
pub(crate) mod step_copies;
pub(crate) mod webhooks;
pub(crate) mod workflows;
