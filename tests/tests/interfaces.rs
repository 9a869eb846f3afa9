//! The interfaces of a cluster of real processes: command line, API, events, metrics, logs and web page, also with
//! wrong and hostile input.

mod bad_input;
mod bench;
mod certificates;
mod command_line;
mod cursors;
pub(crate) mod docs;
mod events;
mod fields;
mod first_steps;
mod followers;
mod hostile;
mod https;
mod large_input;
mod log_format;
mod metrics;
mod obvious_commands;
mod output;
mod page;
mod python;
mod rust_client;
mod secrets;
mod siege;
mod typescript;
mod values;
