//! Combines the two versions of a job with what a [join](super::join) can't know: which side has seen what.

use super::Split;
use super::join::{join_around, join_jobs};
use super::order::{MergeOrder, Rank, running_attempt};
use crate::ledger::Ledger;
use relais_protocol::jobs::job::{AttemptOutcome, ErrorKind, Job};
use relais_protocol::jobs::role::rules::Repeat;
use relais_protocol::jobs::spec::Origin;
use relais_protocol::jobs::state::JobState;

impl Ledger {
    /// Returns the job as it is after the merge.
    pub(in crate::ledger) fn combine(&self, own: &Job, incoming: &Job, split: Split) -> Job {
        let order = split.order.of_job(own);
        if order == MergeOrder::EndsFirst {
            return join_jobs(own, incoming, order);
        }

        if is_old_news(incoming, own, split) || is_plain_ancestor(incoming, own, split) {
            return own.clone();
        }
        if is_plain_ancestor(own, incoming, split) {
            return incoming.clone();
        }

        let versions = [self.corrected(own, incoming, true), self.corrected(incoming, own, false)];
        let mut joined = match self.choose_by_progress(&versions) {
            Some(chosen) => {
                Job { body_hash: chosen.body_hash, ..join_around(chosen, &versions[0], &versions[1], order) }
            }
            None => join_jobs(&versions[0], &versions[1], order),
        };

        if running_attempt(&joined).is_some()
            && let Some(attempt) = joined.attempts.last_mut()
        {
            attempt.end = None;
        }
        // A higher fencing token that is in use invalidates the running attempt, which is then superseded.
        if running_attempt(&joined).is_some_and(|fence| versions.iter().any(|one| running_attempt(one) > Some(fence))) {
            joined.attempts.sort_by_key(|attempt| attempt.fence);
        }

        // The side that has released the job may have gone by a failure that no longer counts.
        let is_in_doubt = |version: &Job| version.rerun == joined.rerun && is_held_by_parent(version);
        if Rank::of(&joined) == Rank::Waiting && versions.iter().any(is_in_doubt) {
            joined.state = JobState::Blocked;
        }
        joined
    }

    /// Corrects a version by the facts in the other one.
    fn corrected(&self, version: &Job, other: &Job, is_own: bool) -> Job {
        let mut job = version.clone();

        // Whoever has retried the job on the other side has asked for this success.
        let is_completion = matches!(job.spec.options().origin, Some(Origin::Completion { .. }));
        if job.state == JobState::Succeeded && job.role().repeat() == Repeat::Retry && !is_completion {
            job.rerun = job.rerun.max(other.rerun);
            job.notice.iter_mut().for_each(|notice| notice.rerun = notice.rerun.max(job.rerun));
        }

        if self.has_missed_end(version, other, is_own) {
            job.state = JobState::Queued;
        }
        job
    }

    /// Returns whether a version takes an attempt for running that has ended. A side gives up all attempts that it can't
    /// reach, so it is believed only about its own machine.
    fn has_missed_end(&self, version: &Job, other: &Job, is_own: bool) -> bool {
        let Some(fence) = running_attempt(version).filter(|_| version.role().takes_slot()) else { return false };
        let Some(attempt) = other.attempts.iter().find(|attempt| attempt.fence == fence) else { return false };
        let Some(end) = &attempt.end else { return false };

        // Any other worker may have been on either side.
        let is_of_pair = self.node(attempt.node).is_some_and(|row| !row.is_worker_only());
        let is_here = self.lineage().last().is_some_and(|takeover| takeover.node == attempt.node);
        let has_seen_it_run = is_of_pair && is_here == is_own;

        end.outcome != AttemptOutcome::Lost || !has_seen_it_run
    }
}

fn is_held_by_parent(job: &Job) -> bool {
    let is_unmet = job.error.as_ref().is_some_and(|error| error.kind == ErrorKind::Dependency);
    let is_held = job.state == JobState::Blocked || job.state == JobState::Cancelled && is_unmet;
    is_held && !job.spec.options().depends_on.is_empty()
}

/// Returns whether a version is from before the split, and the other side has only added notes, such as kept files.
fn is_plain_ancestor(version: &Job, other: &Job, split: Split) -> bool {
    version.changed <= split.since && version.state_stamp == other.state_stamp && !other.has_timed_out()
}

/// Returns whether this side has moved on from the incoming version. Such a version must not open a failed job again.
fn is_old_news(incoming: &Job, own: &Job, split: Split) -> bool {
    let knows_state = match incoming.ending() {
        Some(ending) => own.endings.contains(&ending),
        None => !split.has_two_histories && incoming.rerun <= own.rerun,
    };
    let knows_attempts = incoming.attempts.iter().all(|one| own.attempts.iter().any(|known| known.fence == one.fence));
    let knows_cancel = own.is_cancelled_on_purpose() || !incoming.is_cancelled_on_purpose();
    let knows_keys = (own.alias_of.is_some() || incoming.alias_of.is_none())
        && (own.replaced_by.is_some() || incoming.replaced_by.is_none());

    knows_state && knows_attempts && knows_cancel && knows_keys
}
