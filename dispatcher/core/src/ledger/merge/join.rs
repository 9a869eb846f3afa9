//! Joins: functions that combine the two versions of a row from the two sides of a split.
//!
//! Each join is commutative, associative and idempotent. So the result does not depend on which side merges the other,
//! in which order, or how often. The functions are pure. The ledger itself updates indexes, sends cancellations and
//! ends superseded attempts.

use super::order::{MergeOrder, running_attempt};
use relais_protocol::access::token::TokenRow;
use relais_protocol::cluster::history::Stamp;
use relais_protocol::cluster::settings::SettingRow;
use relais_protocol::codec;
use relais_protocol::fields::field;
use relais_protocol::ids::Fence;
use relais_protocol::jobs::group::{GroupCancellation, GroupRow};
use relais_protocol::jobs::job::{
    Attempt, AttemptEnd, AttemptOutcome, Cancel, Ending, ErrorKind, Job, JobError, KeyRow,
};
use relais_protocol::jobs::state::JobState;
use relais_protocol::nodes::node::{NodeRow, NodeState};
use relais_protocol::queues::queue::QueueRow;
use relais_protocol::reason::{StoredReason, why};
use relais_protocol::schedules::schedule::{
    FIRINGS_KEPT, Firing, FiringCounts, FiringLog, FiringOutcome, ScheduleRow, UNFINISHED_JOBS_MAX,
};
use relais_protocol::services::deploy::{DeployCause, DeployState};
use relais_protocol::time::UnixMs;
use relais_protocol::workflows::workflow::CONTESTED;
use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};

/// Joins two versions of a job.
#[must_use]
pub(in crate::ledger) fn join_jobs(a: &Job, b: &Job, order: MergeOrder) -> Job {
    let winner = if order.compare(a, b) == Ordering::Less { b } else { a };
    join_around(winner, a, b, order)
}

/// Joins two versions of a job, and keeps the state of `winner`, which is one of them.
pub(super) fn join_around(winner: &Job, a: &Job, b: &Job, order: MergeOrder) -> Job {
    let puts_work_first = order == MergeOrder::WorkFirst;
    let first = if creation_order(a) <= creation_order(b) { a } else { b };
    let mut joined = winner.clone();
    joined.place = first.place;
    joined.created_at = first.created_at;
    joined.submitted_by.clone_from(&first.submitted_by);
    joined.submit_stamp = first.submit_stamp;
    joined.body_hash = match (a.body_hash, b.body_hash) {
        _ if !a.role().merge_rule().can_be_contested => first.body_hash,
        _ if puts_work_first && a.rerun != b.rerun => winner.body_hash,
        // A step without work has none.
        (0, hash) | (hash, 0) => hash,
        (one, other) => {
            if one == other {
                one
            } else {
                CONTESTED
            }
        }
    };
    joined.changed = a.changed.max(b.changed);
    joined.attempts = join_attempts(&a.attempts, &b.attempts, order);
    if puts_work_first {
        // Results, output and leases go by the last attempt, and the other side may have failed with a higher fencing token.
        let counting = running_attempt(winner).or(winner.ended_by);
        joined.attempts.sort_by_key(|attempt| Some(attempt.fence) == counting);
    }
    joined.endings = join_endings(a, b, winner);
    joined.alias_of = [a.alias_of, b.alias_of].into_iter().flatten().min();
    if a.rerun == b.rerun {
        joined.replaced_by = [a.replaced_by, b.replaced_by].into_iter().flatten().min();
        joined.cancel = [&a.cancel, &b.cancel]
            .into_iter()
            .min_by_key(|cancel| cancel_order(cancel.as_ref(), order))
            .and_then(Clone::clone);
    }
    joined
}

/// Identifies the submit of a job. If both sides received the same id, the position and time of the first submit are
/// kept.
fn creation_order(job: &Job) -> (Stamp, relais_protocol::jobs::job::JobPosition, UnixMs, &str) {
    (job.submit_stamp, job.place, job.created_at, &job.submitted_by)
}

/// Whether a job or a group is to stop. The lower one is kept.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Stop {
    Asked,
    No,
    AfterFailure,
}

impl Stop {
    fn of(follows_failure: Option<bool>, order: MergeOrder) -> Self {
        match follows_failure {
            None => Self::No,
            Some(true) if order == MergeOrder::WorkFirst => Self::AfterFailure,
            Some(_) => Self::Asked,
        }
    }
}

fn cancel_order(cancel: Option<&Cancel>, order: MergeOrder) -> (Stop, Option<(UnixMs, &StoredReason)>) {
    (Stop::of(cancel.map(Cancel::follows_failure), order), cancel.map(|cancel| (cancel.at, &cancel.reason)))
}

fn join_attempts(a: &[Attempt], b: &[Attempt], order: MergeOrder) -> Vec<Attempt> {
    let mut joined: BTreeMap<Fence, Attempt> = BTreeMap::new();
    for attempt in a.iter().chain(b) {
        joined
            .entry(attempt.fence)
            .and_modify(|known| {
                if attempt_order(attempt, order) < attempt_order(known, order) {
                    known.clone_from(attempt);
                }
            })
            .or_insert_with(|| attempt.clone());
    }
    joined.into_values().collect()
}

/// Orders two versions of an attempt. The lower one is kept: a reported end, then a lost attempt, then one without an
/// end. If both have the same kind of end, the earlier one is kept. Then the longer lease is kept, since a worker may hold it.
fn attempt_order(attempt: &Attempt, order: MergeOrder) -> impl Ord + use<> {
    let rank = match attempt.end.as_ref().map(|end| end.outcome) {
        // The attempt of a run can end on both sides.
        Some(AttemptOutcome::Succeeded) if order == MergeOrder::WorkFirst => 0,
        Some(AttemptOutcome::Lost) => 2,
        Some(_) => 1,
        None => 3,
    };
    let end = attempt.end.as_ref().map(|end| (end.finished_at, end.outcome));
    let lease_ms = attempt.fields.grown_lease().copied();
    (rank, end, Reverse(lease_ms), codec::encode(codec::FORMAT, attempt))
}

/// Collects the ends of both versions that were not chosen.
fn join_endings(a: &Job, b: &Job, winner: &Job) -> Vec<Ending> {
    let mut endings: BTreeSet<Ending> = BTreeSet::new();
    for job in [a, b] {
        endings.extend(job.endings.iter().cloned());
        endings.extend(job.ending());
    }
    if let Some(kept) = winner.ending() {
        endings.remove(&kept);
    }
    endings.into_iter().collect()
}

/// Ends the attempts that are not running according to the joined state. Results for them are no longer accepted. If
/// another retry of the job has a higher fencing token, the running attempt is superseded, too, and the job is queued
/// again.
pub(in crate::ledger) fn end_superseded_attempts(job: &mut Job, now: UnixMs, rules: u16) {
    if let JobState::Running { fence, .. } = job.state
        && job.attempts.last().is_some_and(|latest| latest.fence > fence)
    {
        job.state = JobState::Queued;
        job.queued_at = Some(now);
    }
    let current = match job.state {
        JobState::Running { fence, .. } => Some(fence),
        _ => None,
    };
    for attempt in job.attempts.iter_mut().filter(|attempt| Some(attempt.fence) != current && attempt.end.is_none()) {
        attempt.end = Some(AttemptEnd {
            finished_at: now,
            outcome: AttemptOutcome::Lost,
            exit_code: None,
            signal: None,
            error: Some(JobError { kind: ErrorKind::Lost, message: why::superseded().stored(rules) }),
            progress: None,
            output_tail: Vec::new(),
        });
    }
}

/// Joins two versions of a node. The higher incarnation wins, then the later change. For the same incarnation, the
/// better state is kept: a node that seems dead to only one side was just unreachable from there. The overrides are
/// joined separately: the later ones win.
#[must_use]
pub(in crate::ledger) fn join_nodes(a: &NodeRow, b: &NodeRow) -> NodeRow {
    let order = |row: &NodeRow| (row.incarnation, row.changed, codec::encode(codec::FORMAT, row));
    let (later, other) = if order(a) >= order(b) { (a, b) } else { (b, a) };
    let mut joined = later.clone();
    joined.changed = a.changed.max(b.changed);
    let set = |row: &NodeRow| (row.set.changed, codec::encode(codec::FORMAT, &row.set));
    joined.set = if set(a) >= set(b) { a.set.clone() } else { b.set.clone() };
    if a.incarnation == b.incarnation && state_rank(other.node_state) > state_rank(later.node_state) {
        joined.node_state = other.node_state;
    }
    joined
}

fn state_rank(node_state: NodeState) -> u8 {
    match node_state {
        NodeState::Joining => 0,
        NodeState::Offline => 1,
        NodeState::Suspect => 2,
        NodeState::Online => 3,
        NodeState::Leaving => 4,
        NodeState::Left => 5,
    }
}

/// Joins two versions of a setting. The later one wins.
#[must_use]
pub(in crate::ledger) fn join_settings(a: &SettingRow, b: &SettingRow) -> SettingRow {
    let order = |row: &SettingRow| (row.fields.set_at().copied(), row.changed, row.value.clone());
    if order(a) >= order(b) { a.clone() } else { b.clone() }
}

/// Joins two versions of a queue configuration. The later one wins.
#[must_use]
pub(in crate::ledger) fn join_queues(a: &QueueRow, b: &QueueRow) -> QueueRow {
    let order = |row: &QueueRow| (row.fields.set_at().copied(), row.changed, codec::encode(codec::FORMAT, row));
    if order(a) >= order(b) { a.clone() } else { b.clone() }
}

/// Joins two versions of a token. The later one wins.
#[must_use]
pub(in crate::ledger) fn join_tokens(a: &TokenRow, b: &TokenRow) -> TokenRow {
    let order = |row: &TokenRow| (row.changed, codec::encode(codec::FORMAT, row));
    if order(a) >= order(b) { a.clone() } else { b.clone() }
}

/// Joins two versions of an idempotency key. The first job keeps the key, and the later expiry is used.
#[must_use]
pub(in crate::ledger) fn join_keys(a: &KeyRow, b: &KeyRow) -> KeyRow {
    let order = |row: &KeyRow| (row.changed, row.job, row.body_hash);
    let first = if order(a) <= order(b) { a } else { b };
    KeyRow { ends_at: a.ends_at.max(b.ends_at), ..*first }
}

/// Joins two versions of a schedule. The later definition wins, then a deploy that has succeeded, then the one that has
/// come further.
#[must_use]
pub(in crate::ledger) fn join_schedules(a: &ScheduleRow, b: &ScheduleRow, order: MergeOrder) -> ScheduleRow {
    let order = |row: &ScheduleRow| {
        let has_succeeded = order == MergeOrder::WorkFirst
            && row.deploys().last().is_some_and(|last| {
                last.state == DeployState::Succeeded && !matches!(last.cause, DeployCause::AutomaticRollback(_))
            });
        let definition = codec::encode(codec::FORMAT, &(&row.schedule, row.paused));
        (row.fields.set_at().copied(), row.defined, has_succeeded, row.deploys().to_vec(), definition)
    };
    let (later, other) = if order(a) >= order(b) { (a, b) } else { (b, a) };
    ScheduleRow {
        created_at: later.created_at.min(other.created_at),
        changed: a.changed.max(b.changed),
        ..later.clone()
    }
}

/// Joins two versions of a schedule's log. A scheduled time is settled if either side has settled it. If the two logs
/// differ for the same time, the one with a job wins. Both sides give that job the same id.
#[must_use]
pub(in crate::ledger) fn join_logs(a: &FiringLog, b: &FiringLog) -> FiringLog {
    let rank = |firing: &Firing| match firing.outcome {
        FiringOutcome::Job(_) => 0,
        FiringOutcome::Skipped(_) => 1,
        FiringOutcome::Refused => 2,
        FiringOutcome::Missed(_) => 3,
    };
    // Of two runs with the same job, the later end is kept: the job may have been retried.
    let rank = |firing: &Firing| (rank(firing), Reverse(firing.fields.ended().copied()));
    let mut firings: BTreeMap<_, Firing> = BTreeMap::new();
    for firing in a.firings.iter().chain(&b.firings) {
        firings
            .entry(firing.key())
            .and_modify(|known| {
                if (rank(firing), firing) < (rank(known), known) {
                    known.clone_from(firing);
                }
            })
            .or_insert_with(|| firing.clone());
    }
    let open: BTreeSet<_> = a.open.iter().chain(&b.open).copied().collect();
    let counts = |of: fn(&FiringCounts) -> u64| of(&a.counts).max(of(&b.counts));
    let mut joined = FiringLog {
        name: a.name.clone(),
        settled: a.settled.max(b.settled),
        open: open.iter().skip(open.len().saturating_sub(UNFINISHED_JOBS_MAX)).copied().collect(),
        counts: FiringCounts {
            fired: counts(|c| c.fired),
            by_hand: counts(|c| c.by_hand),
            skipped: counts(|c| c.skipped),
            missed: counts(|c| c.missed),
            refused: counts(|c| c.refused),
        },
        firings: firings.values().skip(firings.len().saturating_sub(FIRINGS_KEPT)).cloned().collect(),
        changed: a.changed.max(b.changed),
        fields: a.fields.health().max(b.fields.health()).copied().map(field::Health).into_iter().collect(),
    };
    let successes = [a, b].into_iter().filter_map(|log| log.fields.last_successes().cloned());
    joined.fields.extend(successes.reduce(|one, other| one.with(other.0)).map(field::LastSuccesses));
    joined.fields.extend(a.fields.usual_duration().max(b.fields.usual_duration()).copied().map(field::UsualDuration));
    joined.set_waiting(a.waiting().iter().chain(b.waiting()).copied().collect());
    joined
}

/// Joins two versions of a group. Whether the group has ended is decided again after the last row of the merge.
#[must_use]
pub(in crate::ledger) fn join_groups(a: &GroupRow, b: &GroupRow, order: MergeOrder, rules: u16) -> GroupRow {
    let first = if (a.submit_stamp, a.place) <= (b.submit_stamp, b.place) { a } else { b };
    // Only the group of a step can have other members on each side.
    let contested = (a.body_hash != b.body_hash).then(|| {
        let reason = why::different_items().stored(rules);
        GroupCancellation { wish: Cancel { at: UnixMs(0), reason }, aborted: true }
    });
    let halt_order = |halt: &Option<&GroupCancellation>| {
        let stop = Stop::of(halt.map(|halt| halt.aborted), order);
        (stop, halt.map(|halt| (halt.wish.at, halt.aborted, halt.wish.reason.clone())))
    };
    let halt = contested.as_ref().or(std::cmp::min_by_key(a.halt.as_ref(), b.halt.as_ref(), halt_order));
    let stop = halt_order(&halt).0;
    let sweeps = [a, b].into_iter().filter(|row| halt_order(&row.halt.as_ref()).0 == stop).map(|row| row.swept);

    GroupRow {
        count: a.count.max(b.count),
        body_hash: if contested.is_some() { CONTESTED } else { first.body_hash },
        made: a.made.max(b.made),
        halt: halt.cloned(),
        // Members that one side has cancelled are also marked in their own rows.
        swept: sweeps.max().unwrap_or(a.id.as_job()),
        ended: [a.ended, b.ended].into_iter().flatten().min(),
        completed: a.completed || b.completed,
        healing: a.healing || b.healing,
        changed: a.changed.max(b.changed),
        ..first.clone()
    }
}
