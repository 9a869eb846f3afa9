//! The rows of the table. Each row starts what it needs and cleans up after itself.

mod checkpoints;
mod completion;
mod expensive_work;
mod failover;
mod idle;
mod long_queue;
mod many_workers;
mod memory;
mod neighbours;
mod processes;
mod rare_job;
mod submits;
mod throughput;

use crate::Failed;
use crate::run::{Run, print_progress};
use std::fmt::{self, Display};
use std::str::FromStr;

/// A row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Row {
    /// Durable submits in batches.
    W1,
    /// Durable submits, one per request.
    W1s,
    /// From submit to completion, many jobs at once.
    W2,
    /// From submit to completion, one job at a time.
    W3,
    /// Memory use.
    W4,
    /// Jobs that start a process.
    W5,
    /// Interruptions when the dispatcher fails.
    W6,
    /// The cost of a long queue.
    W7,
    /// Many worker nodes.
    W8,
    /// The cost of checkpoints.
    W9,
    /// Expensive work, and submits beside it.
    W10,
    /// Submits beside a copy job.
    W11,
    /// Idle nodes.
    W12,
    /// The largest cluster.
    W13,
    /// Finding one job among many.
    W14,
}

/// All rows, in order.
pub const ALL: [Row; 15] = [
    Row::W1,
    Row::W1s,
    Row::W2,
    Row::W3,
    Row::W4,
    Row::W5,
    Row::W6,
    Row::W7,
    Row::W8,
    Row::W9,
    Row::W10,
    Row::W11,
    Row::W12,
    Row::W13,
    Row::W14,
];

impl Row {
    /// Returns the description of the workload.
    #[must_use]
    pub fn work(self) -> &'static str {
        match self {
            Self::W1 => "durable submits, batches of 1,000 over 4 connections",
            Self::W1s => "durable submits, one a request over 64 connections",
            Self::W2 => "submit to succeeded, many at once",
            Self::W3 => "submit to succeeded, one at a time",
            Self::W4 => "memory of a node, idle and with jobs queued",
            Self::W5 => "processes `echo done`, output captured",
            Self::W6 => "failover when the dispatcher is killed, stopped, or hands over",
            Self::W7 => "growth with what is queued",
            Self::W8 => "three voters and many workers",
            Self::W9 => "W2 beside jobs that save checkpoints",
            Self::W10 => "expensive work, and submits beside it",
            Self::W11 => "submits beside a copy job",
            Self::W12 => "CPU of idle nodes",
            Self::W13 => "joins, spread and failover with very many workers",
            Self::W14 => "a rare job among many, by each filter",
        }
    }

    /// Returns whether the released program does this row afterwards. In W1 and W2 it takes turns, and it can't do W9 to W11
    /// and W14.
    #[must_use]
    pub fn is_repeated_by_released(self) -> bool {
        !matches!(self, Self::W1 | Self::W2 | Self::W9 | Self::W10 | Self::W11 | Self::W14)
    }

    /// Runs the row. If it fails, adds the reason to the run.
    pub fn run(self, run: &mut Run) {
        print_progress(&format!("{self}: {}", self.work()));
        if let Err(failed) = self.try_run(run) {
            eprintln!("{self} FAILED: {failed}");
            run.failures.push((self.to_string(), failed));
        }
    }

    fn try_run(self, run: &mut Run) -> Result<(), Failed> {
        match self {
            Self::W1 => submits::batches(run),
            Self::W1s => submits::singles(run),
            Self::W2 => completion::many(run),
            Self::W3 => completion::one_by_one(run),
            Self::W4 => memory::idle_and_full(run),
            Self::W5 => processes::run(run),
            Self::W6 => failover::run(run),
            Self::W7 => long_queue::with_depth(run),
            Self::W8 => many_workers::run(run),
            Self::W9 => checkpoints::run(run),
            Self::W10 => expensive_work::run(run),
            Self::W11 => neighbours::copy(run),
            Self::W12 => idle::run(run),
            Self::W13 => many_workers::largest(run),
            Self::W14 => rare_job::run(run),
        }
    }
}

impl Display for Row {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{self:?}")
    }
}

impl FromStr for Row {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = ALL.into_iter().find(|row| row.to_string().eq_ignore_ascii_case(text));
        found.ok_or_else(|| format!("`{text}` is no row; there are W1, W1s and W2 to W14"))
    }
}
