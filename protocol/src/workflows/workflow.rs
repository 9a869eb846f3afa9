//! Workflows as the ledger knows them. It never reads a definition.
//!
//! ```text
//!   workflow   a schedule, perhaps without times, whose job has the definition as a file
//!   run        a job of that schedule. It takes no slot, and a record ends it
//!   step       a job or a group whose id follows from the run, the round and the step's name
//! ```
//!
//! A run begins with round 0. Each time it is continued, the next round begins.

use crate::fields::{Fields, of};
use crate::ids::JobId;
use crate::jobs::group::{GroupId, GroupSubmit};
use crate::jobs::job::{Job, JobError};
use crate::jobs::state::StateName;
use crate::jobs::submit::Submit;
use crate::workflows::link::LinkedRun;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

pub use crate::workflows::step::{Basis, Mark, Marks, ReceiptRounds, Receipts, Rounds, Skip, Step, Version};

/// The kind of runs. Only their field [`Version`] tells them from the jobs of a handler with the same name.
pub const WORKFLOW: &str = "workflow";
/// The kind of approvals.
pub const APPROVAL: &str = "approval";
/// The `body_hash` of a step that the two sides of a split have decided differently, or for which they had different inputs.
pub const CONTESTED: u64 = u64::MAX;
/// The `body_hash` of a step whose decision was [taken back](RunChange::Discard).
pub const DISCARDED: u64 = u64::MAX - 1;

impl Job {
    /// Returns whether it is a step that will be decided again.
    #[must_use]
    pub fn is_discarded(&self) -> bool {
        self.body_hash == DISCARDED && self.role().step().is_some()
    }
}

/// A change of a run. It has no effect if the run is in another round.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunRecord {
    /// The run.
    pub run: JobId,
    /// The round in which the proposer saw it.
    pub round: u16,
    /// How many [cancels](crate::jobs::job::Job::cancels) the proposer saw. After a further one, a decision has no effect.
    pub cancels: u8,
    /// The change.
    pub change: RunChange,
}

/// What happens to a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunChange {
    /// A step becomes a job.
    Job(Submit),
    /// A step becomes a group.
    Group(GroupSubmit),
    /// A step ends without work: it is skipped, has an error, or has no items.
    NoWork(Submit, Verdict),
    /// All steps have ended.
    End(Verdict),
    /// It is cancelled for the second time.
    Abort,
    /// Its next round begins, with these fields.
    Continue(Fields<of::NextRound>),
    /// The step with this job or group becomes [`CONTESTED`], because a merge has replaced its [`Basis`].
    Contest(JobId),
    /// The step with this job becomes undecided, because a merge has changed the steps before it. The number is the job's
    /// [`rerun`](crate::jobs::job::Job::rerun), so that a repeated record does not hit the next decision.
    Discard(JobId, u16),
}

/// A change of a [wait](crate::workflows::link). It has no effect if the wait has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WaitChange {
    /// Its child begins.
    StartChild(LinkedRun),
    /// Its child, which has ended in this round, begins the next one with these fields.
    ContinueChild(u16, Fields<of::NextRound>),
    /// It ends, perhaps with a result as JSON text.
    End(Verdict, Option<String>),
    /// Its child begins as a [trial](crate::workflows::trial), which needs no stored workflow.
    StartTrial(Box<Submit>),
}

/// How a run or a step without work ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The final state.
    pub state: StateName,
    /// Why it has not succeeded.
    pub error: Option<JobError>,
    /// The last output of the step that has failed.
    pub output_tail: Vec<u8>,
}

/// The answer to an approval.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The job of the step.
    pub job: JobId,
    /// Whether the run may go on.
    pub is_approved: bool,
    /// The name of the token that has answered.
    pub by: String,
    /// What the person has added.
    pub comment: String,
}

impl Answer {
    /// Returns the result of its step, as JSON text.
    #[must_use]
    pub fn result(&self) -> String {
        let [by, comment] = [&self.by, &self.comment].map(|text| serde_json::Value::from(text.as_str()));
        format!(r#"{{"approved":{},"by":{by},"comment":{comment}}}"#, self.is_approved)
    }
}

/// Returns the ids that a step has in a round: as a group, and as a single job. No member of a group has the second one.
#[must_use]
pub fn step_ids(run: JobId, round: u16, step: &str) -> (GroupId, JobId) {
    let bytes = [&run.0.to_be_bytes()[..], &round.to_be_bytes(), step.as_bytes()].concat();
    let group = GroupId::of(JobId::v7(run.unix_ms(), xxhash_rust::xxh3::xxh3_128(&bytes)));
    (group, JobId(group.last().0 + 1))
}

/// Marks a round in which one side of a split pair repeats some items of a step. The other side may have other items left, so
/// the two must not share the ids of their jobs.
pub const ODD_SIDE: u16 = 1 << 15;

/// Returns the index, the item and the payload of a member of a step. Its input is a JSON array of the index, the item, and
/// the values that stand between the `pieces` of the payload.
#[must_use]
pub fn fill(pieces: &[String], input: &str) -> Option<(u32, String, String)> {
    let all: Vec<&RawValue> = serde_json::from_str(input).ok()?;
    let [index, item, values @ ..] = &all[..] else { return None };
    let values = values.iter().map(|value| value.get()).chain([""]);
    let payload = pieces.iter().zip(values).flat_map(|(piece, value)| [piece.as_str(), value]).collect();
    Some((index.get().parse().ok()?, item.get().to_owned(), payload))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_has_other_ids_in_each_run_and_round() {
        let [one, other] = [1, 2].map(|n| JobId::v7(5, n << 64));
        let all = [step_ids(one, 0, "a"), step_ids(one, 1, "a"), step_ids(one, 0, "b"), step_ids(other, 0, "a")];
        assert_eq!(all.iter().collect::<std::collections::BTreeSet<_>>().len(), 4);
        let (group, job) = all[0];
        assert_eq!((step_ids(one, 0, "a"), group.index_of(job), job.unix_ms()), (all[0], None, 5));
    }

    #[test]
    fn values_come_between_the_pieces_as_they_were_written() {
        let pieces = ["{\"a\":", ",\"b\":", "}"].map(str::to_owned);
        let filled = fill(&pieces, r#"[7,{"n":1.10},"x\"y",[1]]"#);
        assert_eq!(filled, Some((7, r#"{"n":1.10}"#.to_owned(), r#"{"a":"x\"y","b":[1]}"#.to_owned())));
    }
}
