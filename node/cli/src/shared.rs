//! What the commands share: options, output, errors and the grammar of the command line.

#[macro_use]
pub(crate) mod terminal;

pub(crate) mod args;
pub(crate) mod completions;
pub(crate) mod contexts;
pub(crate) mod definitions;
pub(crate) mod event_stream;
pub(crate) mod failure;
pub(crate) mod help;
pub(crate) mod job_files;
pub(crate) mod output;
pub(crate) mod peers;
pub(crate) mod piped_input;
pub(crate) mod shell;
pub(crate) mod signals;
pub(crate) mod typed;
pub(crate) mod unknown_names;
pub(crate) mod unset;
pub(crate) mod verbs;
