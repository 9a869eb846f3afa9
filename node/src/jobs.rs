//! What jobs need from their node beyond the worker: files, secrets, checkpoints, output, progress, and webhooks.
//! Copies, SQL, messages and waits for files have modules of their own.

pub(crate) mod artifact_directory;
pub(crate) mod artifact_secrets;
pub(crate) mod artifact_stores;
pub(crate) mod artifact_transfers;
pub(crate) mod channels;
pub(crate) mod checkpoints;
pub(crate) mod copy_executor;
pub(crate) mod copy_tasks;
pub(crate) mod copy_tunnels;
pub(crate) mod cursors;
pub(crate) mod earlier_deliveries;
pub(crate) mod external_output;
pub(crate) mod file_wait;
pub(crate) mod files;
pub(crate) mod inputs;
pub(crate) mod instances;
pub(crate) mod message;
pub(crate) mod node_artifacts;
pub(crate) mod outboxes;
pub(crate) mod output;
pub(crate) mod progress;
pub(crate) mod scans;
pub(crate) mod secrets;
pub(crate) mod sql;
pub(crate) mod step_copies;
pub(crate) mod webhooks;
pub(crate) mod workflows;
