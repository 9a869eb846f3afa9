//! The parts of the benchmark `cluster`: real processes, a client that uses little CPU, the workloads, the systems to
//! compare with, and the figures.
//!
//! ```text
//!   cluster.rs ─► Run ─► rows ─┬─► Cluster (three `relais start`) ─► Record: every job there, once
//!                         │    ├─► Servers (three `nats-server`), the same work in turn
//!                         ▼    └─► xargs, a plain write and sync
//!                      figures ─► table, result file
//! ```
//!
//! [`single_ledger`] and [`single_journal`] are for the other benchmarks: `micro` times them, `instructions` counts them.
//!
//! Correctness comes first. A row fails if an acknowledged job is missing from the record or is there twice, or if
//! there was an unexpected election. A figure that misses its target is printed with the difference.

pub mod cluster;
pub mod disk;
pub mod failover;
pub mod figure;
pub mod ids;
pub mod jetstream;
pub mod load;
pub mod open_loop;
pub mod process;
pub mod record;
pub mod rows;
pub mod run;
pub mod scale;
pub mod single_journal;
pub mod single_ledger;
pub mod table;
pub mod workloads;

/// Why a run can't go on, in a sentence for the person who started it.
#[derive(Debug, thiserror::Error)]
pub enum Failed {
    /// A connection, a file or a process failed.
    #[error("{0}")]
    Io(#[from] std::io::Error),
    /// An answer was not what it must be.
    #[error("{0}")]
    Answer(String),
    /// A promise was broken.
    #[error("BROKEN PROMISE: {0}")]
    Promise(String),
    /// Something did not come about in time.
    #[error("waited in vain for {0}")]
    Late(String),
    /// The program is not there.
    #[error("{0}")]
    NoProgram(String),
}
