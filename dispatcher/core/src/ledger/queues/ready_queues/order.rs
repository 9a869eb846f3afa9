//! The order in which the jobs of a queue start.
//!
//! The [`SchedulingKey`] of a job is the time since which it can start, plus an offset for its priority `p`: `(100 − p)
//! × aging`. The job with the lowest key starts first. Nothing must be sorted again as time passes.
//!
//! - Jobs with the same priority start in the order of the journal.
//! - Of two jobs that came at about the same time, the one with the higher priority starts first.
//! - **Only jobs that came at most `(100 − p) × aging` after a job can start before it.** So an endless stream of other
//!   jobs can't starve it.
//!
//! When a share starts a job, its other jobs of that priority count as having come at that moment: its [`Turn`]. So the share
//! goes to the back of the line, and the shares take turns.

use super::compact_set::Arrival;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::{Job, JobPosition};
use relais_protocol::jobs::spec::StartTime;
use relais_protocol::time::UnixMs;
use xxhash_rust::xxh3::xxh3_128;

/// The highest priority.
const MAX_PRIORITY: u8 = 100;

/// The order in which jobs start: a time, then the position in the journal, then the id. The id is needed because two
/// jobs can have the same position after a merge.
pub(in crate::ledger::queues) type SchedulingKey = (UnixMs, JobPosition, JobId);

/// The moment at which a share has last started a job.
pub(in crate::ledger::queues) type Turn = (UnixMs, JobPosition);

/// The hash of a share's name. A search compares these without following a pointer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ShareId(u128);

impl ShareId {
    /// Stands for all jobs without a share. Their share has an empty name.
    pub(super) const NONE: Self = Self(0);

    pub(super) fn named(name: &str) -> Self {
        if name.is_empty() { Self::NONE } else { Self(xxh3_128(name.as_bytes())) }
    }
}

/// Returns the name of a job's share, which may be empty.
pub(super) fn share_of(job: &Job) -> &str {
    job.spec.fields.share().map_or("", String::as_str)
}

/// Identifies a lane in its resource class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LaneId {
    pub(super) share: ShareId,
    /// The distance of its priority from the highest one.
    pub(super) offset: u8,
}

impl LaneId {
    pub(super) fn of(job: &Job) -> Self {
        Self { share: ShareId::named(share_of(job)), offset: MAX_PRIORITY.saturating_sub(job.spec.priority) }
    }

    pub(super) fn key(self, (at, position, id): Arrival, turn: Option<Turn>, aging_ms: u64) -> SchedulingKey {
        let (at, position) = turn.map_or((at, position), |turn| turn.max((at, position)));
        (at.plus(u64::from(self.offset).saturating_mul(aging_ms)), position, id)
    }
}

/// Returns the time since which `job` can start, apart from the jobs before it and its dependencies.
pub(in crate::ledger::queues) fn eligible_since(job: &Job) -> UnixMs {
    match job.spec.options().start {
        StartTime::Now => job.created_at,
        StartTime::At(at) => job.created_at.max(at),
        StartTime::After(ms) => job.debounced_until().unwrap_or_else(|| job.created_at.plus(ms)),
    }
}

pub(super) fn arrival(job: &Job) -> Arrival {
    (eligible_since(job), job.place, job.id)
}
