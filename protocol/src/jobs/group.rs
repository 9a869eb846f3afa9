//! Groups: many jobs from one submission, either an array or one job for each node.
//!
//! The last 20 bits of a group's id are zero. The id of member `n` (from 0) is the group's id plus `n + 1`. So a job's
//! id shows which group and member it is, even before the job is created.

use crate::cluster::history::Stamp;
use crate::ids::{JobId, NodeId, ParseIdError};
use crate::jobs::job::{Cancel, JobPosition};
use crate::jobs::spec::JobSpec;
use crate::jobs::state::StateName;
use crate::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

pub use crate::schedules::run::GroupSize;

/// The most jobs in a group.
pub const MEMBERS_MAX: u32 = 1_000_000;
/// The most bytes in all inputs of an array together, as JSON texts.
pub const INPUTS_BYTES_MAX: usize = 2 << 20;
/// The most bytes in the payload of an array. Each member has a copy of it.
pub const ARRAY_PAYLOAD_BYTES_MAX: usize = 64 << 10;
/// The most members that are queued at the same time.
pub const WINDOW_MAX: u32 = 1_000;
/// The approximate size of all queued members, and of one member without its texts, in bytes.
const WINDOW_BYTES: usize = 4 << 20;
const MEMBER_BYTES: usize = 500;
/// The number of bits of a job id that hold the member's number.
const MEMBER_BITS: u32 = 20;

/// The id of a group.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct GroupId(JobId);

impl GroupId {
    /// Returns the group that a job with this id would belong to.
    #[must_use]
    pub fn of(id: JobId) -> Self {
        Self(JobId(id.0 >> MEMBER_BITS << MEMBER_BITS))
    }

    /// Returns the id as a job id. No job has it.
    #[must_use]
    pub fn as_job(self) -> JobId {
        self.0
    }

    /// Returns the id of member `index`, from 0.
    #[must_use]
    pub fn member(self, index: u32) -> JobId {
        JobId(self.0.0 + u128::from(index) + 1)
    }

    /// Returns the highest possible id of a member.
    #[must_use]
    pub fn last(self) -> JobId {
        self.member(MEMBERS_MAX - 1)
    }

    /// Returns the index of a member, or `None` if `id` is not the id of a member.
    #[must_use]
    pub fn index_of(self, id: JobId) -> Option<u32> {
        let index = u32::try_from(id.0.checked_sub(self.0.0 + 1)?).ok()?;
        (index < MEMBERS_MAX).then_some(index)
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "GroupId({self})")
    }
}

impl FromStr for GroupId {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, ParseIdError> {
        let id: JobId = text.parse()?;
        if Self::of(id).0 == id { Ok(Self(id)) } else { Err(ParseIdError) }
    }
}

/// Returns the id of the `on_complete` job of a job or a group. It is a UUID v7 with the same timestamp, and with a
/// hash instead of random bits. So both sides of a split create the same job.
#[must_use]
pub fn completion_of(ended: JobId) -> JobId {
    let mut bytes = ended.0.to_be_bytes().to_vec();
    bytes.extend_from_slice(b"on_complete");
    JobId::v7(ended.unix_ms(), xxhash_rust::xxh3::xxh3_128(&bytes))
}

/// Returns how many members with this spec are queued at the same time. Large ones get a smaller number.
#[must_use]
pub fn window_of(spec: &JobSpec) -> u32 {
    let options = spec.options();
    let bytes = MEMBER_BYTES + spec.input_bytes() + options.metadata.len() + options.depends_on.len() * 20;
    (WINDOW_BYTES / bytes).min(WINDOW_MAX as usize) as u32
}

/// Submits a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSubmit {
    /// Its id, chosen by the node that received the request.
    pub id: GroupId,
    /// The spec of each member. Its `on_complete` belongs to the group.
    pub spec: JobSpec,
    /// The number of members.
    pub size: GroupSize,
    /// The index of the first member, as shown to the job.
    pub first: u32,
    /// How many members are queued at the same time, see [`window_of`].
    pub window: u32,
    /// If more members than this fail, the others are cancelled.
    pub max_failures: Option<u32>,
    /// A hash of the request body. It tells a repeated request from one that reuses the idempotency key for another
    /// group.
    pub body_hash: u64,
    /// The name of the token that submitted it.
    pub submitted_by: String,
}

/// Why no more members of a group are started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupCancellation {
    /// The request to cancel it, with time and reason.
    pub wish: Cancel,
    /// Whether the group was cancelled automatically: too many members failed, or a job that all members depend on did.
    pub aborted: bool,
}

/// A group. The number of members in each state is not stored here; it follows from their rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRow {
    /// Its id.
    pub id: GroupId,
    /// The number of members, whether created yet or not.
    pub count: u32,
    /// The number of members that were created: those below this index.
    pub made: u32,
    /// Its position in the journal, which is also that of its members.
    pub place: JobPosition,
    /// When its submit was committed.
    pub created_at: UnixMs,
    /// A hash of the request body.
    pub body_hash: u64,
    /// Whether it was submitted with an idempotency key.
    pub keyed: bool,
    /// If more members than this fail, the others are cancelled.
    pub max_failures: Option<u32>,
    /// How many members are queued at the same time.
    pub window: u32,
    /// Set if no more members are to be started.
    pub halt: Option<GroupCancellation>,
    /// Members up to this id were already cancelled.
    pub swept: JobId,
    /// When the last member ended, and the resulting state.
    pub ended: Option<(UnixMs, StateName)>,
    /// Whether its `on_complete` job was submitted.
    pub completed: bool,
    /// Whether rows from the other side of a split are still being merged. Until then the group creates no members and
    /// does not end.
    pub healing: bool,
    /// The change that submitted it.
    #[serde(rename = "born")]
    pub submit_stamp: Stamp,
    /// The last change to this row.
    pub changed: Stamp,
}

impl GroupRow {
    /// Lets the group go on if it was stopped automatically.
    pub fn take_back_abort(&mut self) {
        if self.halt.take_if(|halt| halt.aborted).is_some() {
            self.swept = self.id.as_job();
        }
    }
}

/// The template for the members of a group. It never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSpec {
    /// The group.
    pub id: GroupId,
    /// The spec of each member. Its `on_complete` belongs to the group.
    pub spec: JobSpec,
    /// The index of the first member, as shown to the job.
    pub first: u32,
    /// The name of the token that submitted it.
    pub submitted_by: String,
    /// The node of each member, if each has its own.
    pub nodes: Vec<NodeId>,
    /// The change that submitted the group.
    #[serde(rename = "born")]
    pub submit_stamp: Stamp,
}

/// A part of a group's inputs. It never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupInputs {
    /// The group.
    pub id: GroupId,
    /// The member that the first input belongs to.
    pub first: u32,
    /// The inputs: one JSON text on each line.
    pub lines: String,
    /// The change that submitted the group.
    #[serde(rename = "born")]
    pub submit_stamp: Stamp,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_ids_contain_the_group_and_the_index() {
        let group = GroupId::of(JobId::v7(1_700_000_000_123, u128::MAX / 3));
        for index in [0, 1, 77, MEMBERS_MAX - 1] {
            let member = group.member(index);
            assert_eq!((GroupId::of(member), group.index_of(member)), (group, Some(index)));
            assert_eq!(member.unix_ms(), 1_700_000_000_123);
        }
        assert_eq!(group.index_of(group.as_job()), None);
        assert_eq!(group.index_of(JobId(group.last().0 + 1)), None);
        assert_eq!(group.to_string().parse::<GroupId>(), Ok(group));
        assert!(group.member(0).to_string().parse::<GroupId>().is_err());
    }

    #[test]
    fn completion_ids_are_unique_and_stable() {
        let [a, b] = [1, 2].map(|n| JobId::v7(5, n << 64));
        assert_eq!(completion_of(a), completion_of(a));
        assert_ne!(completion_of(a), completion_of(b));
        assert_eq!(completion_of(a).unix_ms(), 5);
    }
}
