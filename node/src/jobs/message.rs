//! The job of a `message` step. The dispatcher prepares its task, and the node of the attempt sends a letter to each channel.

mod executor;
mod letter;
mod task;

pub(crate) use executor::MessageExecutor;
pub(crate) use task::input;
