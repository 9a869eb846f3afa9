//! Describes jobs, schedules, services and queues. The code that uses their values checks them.

pub mod documents;
pub mod job;

#[cfg(test)]
mod tests;

pub use relais_formats::description::{Change, Context, Field, Form, Spelling, Type, types};
