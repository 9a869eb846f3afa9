//! The core logic of the dispatcher. It does no IO: the time, random numbers and all events are arguments, and effects
//! are return values. So tests and the simulator run the same code as a node.
//!
//! The [`ledger`] is a replicated state machine. Only journal entries change it, and every replica applies them in the
//! same way. Placement is part of that: the node of each job follows from the ledger alone. So limits hold through a
//! failover, and every replica can explain why a job waits. In return, a change of the placement rules is a change of
//! the format, and each entry carries the version of its rules.

pub mod cron;
pub mod dispatcher;
pub mod election;
pub mod ledger;
pub mod network;
pub mod planted;
pub mod removal;
pub mod rotation;
pub mod rows;
pub mod takeover;
pub mod timetable;
pub mod voters;
