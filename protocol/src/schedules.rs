//! Schedules and their runs.

pub mod date_move;
pub mod definition;
pub mod run;
pub mod schedule;
