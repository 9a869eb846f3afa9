//! Says which of two versions of a job a merge keeps.
//!
//! A machine without a network fails its jobs, because it reaches no database either. So a failure counts least. Each order is
//! total, and a join changes nothing that it compares. That makes the joins associative.

use relais_protocol::cluster::history::Stamp;
use relais_protocol::codec;
use relais_protocol::ids::Fence;
use relais_protocol::jobs::job::{ErrorKind, Job};
use relais_protocol::jobs::spec::{OnLost, Origin};
use relais_protocol::jobs::state::{JobState, StateName};
use relais_protocol::workflows::workflow::Skip;
use std::cmp::{Ordering, Reverse};

/// The order by which a merge chooses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::ledger) enum MergeOrder {
    /// An end beats open work, and the earlier end wins. The rules up to 0.7.0 know only this order.
    EndsFirst,
    /// The higher [`Rank`] wins.
    WorkFirst,
}

/// How much a version of a job counts, from the least to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::ledger) enum Rank {
    /// A step that was left out after a failure or a cancel.
    Skipped,
    /// A failure, a timeout, or the cancel that has followed from one.
    Failed,
    Waiting,
    /// The failure of a job that must not start a second time.
    FailedForGood,
    Running,
    /// A person has cancelled or rejected it, or the workflow has no use for this step.
    Decided,
    Succeeded,
}

impl Rank {
    pub(in crate::ledger) fn of(job: &Job) -> Self {
        let error = job.error.as_ref().map(|error| error.kind);
        let skip = job.role().step().and_then(|step| step.skip);

        match (job.state.name(), skip) {
            (_, Some(Skip::Condition)) => Self::Decided,
            (_, Some(Skip::Failure | Skip::Cancel)) => Self::Skipped,
            (StateName::Succeeded, _) => Self::Succeeded,
            (StateName::Running, _) => Self::Running,
            (state, _) if !state.is_terminal() => Self::Waiting,
            (StateName::Cancelled, _) if job.is_cancelled_on_purpose() => Self::Decided,
            _ if error == Some(ErrorKind::Rejected) => Self::Decided,
            _ if has_used_its_only_start(job) => Self::FailedForGood,
            _ => Self::Failed,
        }
    }

    pub(in crate::ledger) fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::FailedForGood)
    }
}

/// Returns whether a job may run only once, and may have begun.
#[must_use]
pub fn has_used_its_only_start(job: &Job) -> bool {
    let may_have_begun = !job.attempts.is_empty() || job.rerun > 0;
    job.spec.options().retry.on_lost == OnLost::Fail && job.role().takes_slot() && may_have_begun
}

impl MergeOrder {
    /// Returns the order for one job.
    pub(in crate::ledger) fn of_job(self, job: &Job) -> Self {
        if job.role().merge_rule().is_replaced_when_it_ends { Self::EndsFirst } else { self }
    }

    /// Compares two versions of a job. The state of the greater one is kept.
    pub(super) fn compare(self, a: &Job, b: &Job) -> Ordering {
        let by_state = match self {
            Self::EndsFirst => compare_by_ends(a, b),
            Self::WorkFirst => Claim::of(a).cmp(&Claim::of(b)),
        };
        let by_bytes = || state_bytes(a).cmp(&state_bytes(b));

        // A retry must not be lost to the end that it has followed.
        a.rerun.cmp(&b.rerun).then(by_state).then_with(by_bytes).then_with(|| a.notice.cmp(&b.notice))
    }
}

/// The claim of a version to be kept. Earlier fields count more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Claim {
    /// An `on_complete` job must belong to the end that is kept, and a success always is.
    follows_success: bool,
    rank: Rank,
    earliest_end: Option<Reverse<Stamp>>,
    is_in_time: bool,
    running_attempt: Option<Fence>,
    fewest_failures: Reverse<u16>,
    latest_change: Stamp,
}

impl Claim {
    fn of(job: &Job) -> Self {
        let origin = &job.spec.options().origin;
        Self {
            follows_success: matches!(origin, Some(Origin::Completion { state: StateName::Succeeded, .. })),
            rank: Rank::of(job),
            earliest_end: job.state.is_terminal().then_some(Reverse(job.state_stamp)),
            is_in_time: !job.has_timed_out(),
            running_attempt: running_attempt(job),
            fewest_failures: Reverse(job.failures),
            latest_change: job.state_stamp,
        }
    }
}

pub(super) fn running_attempt(job: &Job) -> Option<Fence> {
    if let JobState::Running { fence, .. } = job.state { Some(fence) } else { None }
}

fn compare_by_ends(a: &Job, b: &Job) -> Ordering {
    let end =
        |job: &Job| (job.state.is_terminal(), job.role().merge_rule().success_wins && job.state == JobState::Succeeded);

    end(a).cmp(&end(b)).then_with(|| {
        if a.state.is_terminal() {
            Reverse(a.state_stamp).cmp(&Reverse(b.state_stamp))
        } else {
            latest_attempt(a).cmp(&latest_attempt(b))
        }
    })
}

/// For unfinished jobs: the fencing token of the newest attempt, whether it has ended, and when the job came into its
/// state.
fn latest_attempt(job: &Job) -> (Option<Fence>, bool, Stamp) {
    let last = job.attempts.last();
    (last.map(|attempt| attempt.fence), last.is_some_and(|attempt| attempt.end.is_some()), job.state_stamp)
}

/// Encodes all fields that belong to the state. This only breaks ties.
fn state_bytes(job: &Job) -> Vec<u8> {
    let state = (&job.state, job.state_stamp, job.queued_at, job.finished_at, job.ended_by);
    codec::encode(codec::FORMAT, &(state, job.failures, job.losses, &job.error, &job.result, &job.spec))
}
