//! A node's access to its machine: settings, data directory, clock, randomness, addresses, encryption of backups, and
//! metrics. Also the errors of its services.

pub mod clock;
pub mod config;
pub mod data_dir;
pub mod encryption;
pub mod entropy;
pub mod failure;
pub mod keyring;
pub mod metrics;
pub mod network;
pub mod new_file;
