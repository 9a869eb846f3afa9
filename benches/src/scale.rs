//! The amount of work: a full run, and a quick one of about a minute.

use crate::open_loop::Arrivals;
use std::time::Duration;

/// The size of the workloads.
#[derive(Clone, Copy, Debug)]
pub struct Scale {
    /// The name.
    pub name: &'static str,
    /// Rounds of W1 to W3 and of W5. The two systems take turns.
    pub rounds: usize,
    /// W1: batches of 1,000 jobs per connection and round.
    pub batches: usize,
    /// W1s: the duration of a round.
    pub singles: Duration,
    /// W1s and W7: the requests whose latency is measured.
    pub arrivals: Arrivals,
    /// W2: jobs per round.
    pub done_jobs: usize,
    /// W3: jobs per round.
    pub waits: usize,
    /// W4 and W7: queued jobs. W10: a tenth of them. W11: kilobytes.
    pub queued: usize,
    /// W5: processes per round. W9: running jobs.
    pub processes: usize,
    /// W6: rounds per fault.
    pub faults: usize,
    /// W6: rounds per fault for JetStream, which needs seconds for each.
    pub peer_faults: usize,
    /// W7: jobs submitted and finished in one turn.
    pub growth_jobs: usize,
    /// W8: worker nodes in addition to the three voters.
    pub workers: usize,
    /// W13: the same.
    pub most_workers: usize,
    /// W8 and W13: jobs.
    pub short_jobs: usize,
    /// W8, W12 and W13: how long the idle cluster is measured.
    pub idle: Duration,
    /// The duration of each measurement of the disk.
    pub disk: Duration,
}

/// The complete run.
pub const FULL: Scale = Scale {
    name: "full",
    rounds: 3,
    batches: 25,
    singles: Duration::from_secs(5),
    arrivals: Arrivals { per_second: 1_000, time: Duration::from_secs(5) },
    done_jobs: 100_000,
    waits: 1_000,
    queued: 1_000_000,
    processes: 10_000,
    faults: 30,
    peer_faults: 5,
    growth_jobs: 20_000,
    workers: 60,
    most_workers: 250,
    short_jobs: 20_000,
    idle: Duration::from_secs(10),
    disk: Duration::from_millis(400),
};

/// A short run, for about a minute.
pub const QUICK: Scale = Scale {
    name: "quick",
    rounds: 3,
    batches: 4,
    singles: Duration::from_millis(500),
    arrivals: Arrivals { per_second: 500, time: Duration::from_secs(1) },
    done_jobs: 8_000,
    waits: 100,
    queued: 24_000,
    processes: 500,
    faults: 1,
    peer_faults: 1,
    growth_jobs: 4_000,
    workers: 6,
    most_workers: 12,
    short_jobs: 4_000,
    idle: Duration::from_secs(3),
    disk: Duration::from_millis(100),
};
