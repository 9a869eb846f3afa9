//! The properties of a pair, whatever was cut, lost or forked.
//!
//! Each history has the properties of any cluster. After the merge, the record is the union of all histories. Two
//! executions of one job may overlap: two sides that can't reach each other both continue. The record must show such
//! duplicates.

use super::Pair;
use crate::simulator::Simulation;
use relais_checkers::history::{History, StateChange, TermStart};
use relais_checkers::{Violation, dispatcher, executions, jobs};
use relais_core::ledger::{JobFilter, Ledger};
use relais_protocol::ids::{Epoch, Fence, Generation, Index, JobId};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::spec::Origin;
use relais_protocol::jobs::state::StateName;
use std::collections::{BTreeMap, BTreeSet};

/// A job's row keeps at least this many attempts; older ones can be missing.
const ATTEMPTS_KEPT: usize = 50;

impl Simulation {
    /// Returns all violations of a pair.
    pub(crate) fn check_pair(&self) -> Vec<Violation> {
        let Some(pair) = self.pair.as_deref() else { return Vec::new() };
        let mut violations = Vec::new();
        let mut report = |property: &'static str, seen: Vec<String>| {
            violations.extend(seen.into_iter().map(|seen| Violation { property, seen }));
        };
        for generation in pair.histories.keys() {
            let with_ancestors = pair.history(*generation);
            report("job-history", illegal_changes(&with_ancestors.steps, &pair.changes_by_merges(*generation)));
            report("one-terminal", jobs::one_terminal_state(&with_ancestors));
            report("replicas-agree", relais_checkers::replicas::replicas_agree(&with_ancestors));
            report("one-dispatcher-per-epoch", dispatcher::order(&with_ancestors.terms));
        }
        let terms: Vec<_> = pair.histories.values().flat_map(|history| history.terms.iter().copied()).collect();
        report("one-dispatcher-per-epoch", shared_epochs(pair));
        report("one-dispatcher-per-epoch", dispatcher::term_actions(&self.history.term_actions, &terms));
        report("progress", dispatcher::progress(&self.history));
        report("outages-restart-nothing", executions::outages_restart_no_running_job(&self.history));
        report("outages-repeat-nothing", executions::outages_repeat_no_job(&self.history));
        report("ends-are-true", executions::recorded_outcomes_are_true(&self.history));
        let processes = self.nodes.iter().filter_map(|node| node.process.as_deref());
        let Some(process) = processes.max_by_key(|process| (process.core.dispatcher_term(), process.applied)) else {
            return violations;
        };
        let jobs = process.ledger.list(&JobFilter::default(), None, usize::MAX, usize::MAX).0;
        let merged = MergedHistory { history: &self.history, pair, ledger: &process.ledger, jobs: &jobs };
        report("acked-is-kept", merged.lost());
        report("tombstones-hold", merged.resurrected());
        report("successes-hold", merged.lost_successes());
        report("cancels-hold", merged.lost_cancels());
        report("one-key-one-job", merged.keys());
        report("duplicates-shown", merged.duplicates());
        report("bounded-executions", merged.executions());
        violations
    }
}

impl Pair {
    /// Returns one history together with its ancestors.
    fn history(&self, generation: Generation) -> History {
        let steps = self.with_ancestors(generation, |history| &history.steps, |step| step.index);
        let mut reopened = self.with_ancestors(generation, |history| &history.reopened, |(index, _)| *index);
        reopened.extend(self.changes_by_merges(generation));
        let digests = self.histories.get(&generation).map(|history| history.digests.clone()).unwrap_or_default();
        let terms = self.with_ancestors(generation, |history| &history.terms, |began| began.index);
        History { steps, reopened, digests, terms, ..History::default() }
    }

    fn changes_by_merges(&self, generation: Generation) -> BTreeSet<(Index, JobId)> {
        let merges = BTreeSet::from_iter(self.with_ancestors(generation, |history| &history.merges, |index| *index));
        let steps = self.with_ancestors(generation, |history| &history.steps, |step| step.index);
        let taken_back = self.with_ancestors(generation, |history| &history.taken_back, |(index, _)| *index);

        let merged = steps.iter().filter(|step| merges.contains(&step.index));
        merged.map(|step| (step.index, step.job)).chain(taken_back).collect()
    }

    fn in_all_histories<T: Copy + Ord>(&self, of: impl Fn(&super::ObservedHistory) -> &[T]) -> BTreeSet<T> {
        self.histories.values().flat_map(|history| of(history).iter().copied()).collect()
    }
}

/// Returns illegal state changes, except those that a merge caused.
fn illegal_changes(steps: &[StateChange], by_merges: &BTreeSet<(Index, JobId)>) -> Vec<String> {
    let mut last: BTreeMap<JobId, StateName> = BTreeMap::new();
    let mut seen = Vec::new();
    for step in steps {
        let before = last.insert(step.job, step.state);
        if !by_merges.contains(&(step.index, step.job)) && !jobs::is_legal(before, step.state) {
            seen.push(format!("{} went from {before:?} to {:?} at index {}", step.job, step.state, step.index));
        }
    }
    seen
}

/// Returns epochs that began twice, which would repeat fencing tokens. One entry that is part of two histories begins
/// one term.
fn shared_epochs(pair: &Pair) -> Vec<String> {
    let mut holders: BTreeMap<Epoch, TermStart> = BTreeMap::new();
    let mut seen = Vec::new();
    for began in pair.histories.values().flat_map(|history| &history.terms) {
        if let Some(other) = holders.insert(began.dispatcher_term.epoch, *began).filter(|other| other != began) {
            seen.push(format!("the epoch {} began by {other:?} and by {began:?}", began.dispatcher_term.epoch));
        }
    }
    seen
}

/// The record after the merge, and everything that all sides observed.
struct MergedHistory<'a> {
    history: &'a History,
    pair: &'a Pair,
    ledger: &'a Ledger,
    jobs: &'a [Job],
}

impl MergedHistory<'_> {
    /// Returns acknowledged jobs that are missing although nobody deleted them, and jobs that nobody submitted.
    fn lost(&self) -> Vec<String> {
        let kept: BTreeSet<JobId> = self.jobs.iter().map(|job| job.id).collect();
        let deleted: BTreeSet<JobId> = self.deleted().into_iter().map(|(job, _)| job).collect();
        let acked = self.history.submits.iter().flat_map(|submit| &submit.acked);
        let gone = acked.filter(|(_, job)| !kept.contains(job) && !deleted.contains(job));
        let mut seen: Vec<String> = gone
            .map(|(at, job)| format!("{job} was acknowledged at {} ms, not deleted, and is not in the record", at.0))
            .collect();
        let sent: BTreeSet<JobId> = self.history.submits.iter().flat_map(|s| s.sent_as.iter().copied()).collect();
        seen.extend(kept.difference(&sent).map(|job| format!("no client submitted {job}")));
        seen
    }

    fn deleted(&self) -> BTreeSet<(JobId, u16)> {
        self.pair.in_all_histories(|history| &history.deleted)
    }

    /// Returns deleted jobs that came back.
    fn resurrected(&self) -> Vec<String> {
        let rows = self.deleted().into_iter().filter_map(|(id, life)| Some((self.ledger.job(id)?, life)));
        let resurrected = rows.filter(|(row, life)| row.rerun <= *life);
        resurrected
            .map(|(row, life)| format!("{} was deleted in life {life}, and is there in {}", row.id, row.rerun))
            .collect()
    }

    /// Returns the jobs that have succeeded on some side, but not in the record. Only work after a failure can be taken back.
    fn lost_successes(&self) -> Vec<String> {
        let deleted: BTreeSet<JobId> = self.deleted().into_iter().map(|(job, _)| job).collect();
        let succeeded = self.pair.in_all_histories(|history| &history.succeeded);
        let rows =
            succeeded.into_iter().filter(|(id, _)| !deleted.contains(id)).filter_map(|(id, _)| self.ledger.job(id));

        let is_final = |job: &Job| match job.role() {
            JobRole::Plain(_) => !matches!(job.spec.options().origin, Some(Origin::Completion { .. })),
            JobRole::Instance(_) | JobRole::Scan(_) => false,
            _ => job.rerun == 0,
        };
        let lost = rows.filter(|job| is_final(job) && job.state.name() != StateName::Succeeded);
        lost.map(|job| format!("{} has succeeded on one side, and is {:?}", job.id, job.state)).collect()
    }

    /// Returns accepted cancels that are missing from the record.
    fn lost_cancels(&self) -> Vec<String> {
        let wishes = self.pair.in_all_histories(|history| &history.cancelled);
        let rows = wishes.into_iter().filter_map(|(id, life)| Some((self.ledger.job(id)?, life)));
        let forgotten = rows.filter(|(row, life)| row.rerun == *life && row.cancel.is_none());
        forgotten.map(|(row, life)| format!("the wish to cancel {} in life {life} is gone", row.id)).collect()
    }

    /// Returns keys with two jobs, and aliases of jobs that never existed.
    fn keys(&self) -> Vec<String> {
        let deleted = self.deleted();
        let is_known = |id: JobId| self.ledger.job(id).is_some() || deleted.iter().any(|(job, _)| *job == id);
        let mut owners: BTreeMap<&str, JobId> = BTreeMap::new();
        let mut seen = Vec::new();
        for job in self.jobs {
            let key = job.spec.options().idempotency_key.as_deref();
            match (key, job.alias_of) {
                (Some(key), None) => {
                    if let Some(other) = owners.insert(key, job.id) {
                        seen.push(format!("the key {key} has the jobs {other} and {}, neither an alias", job.id));
                    }
                }
                (_, Some(owner)) if !is_known(owner) => {
                    seen.push(format!("{} is an alias of {owner}, which was never there", job.id));
                }
                _ => {}
            }
        }
        seen
    }

    /// Returns duplicate executions that are not shown or not counted.
    fn duplicates(&self) -> Vec<String> {
        let mut ends: BTreeMap<JobId, BTreeSet<Fence>> = BTreeMap::new();
        for (job, fence) in self.pair.in_all_histories(|history| &history.succeeded) {
            ends.entry(job).or_default().insert(fence);
        }
        let mut seen = Vec::new();
        for job in self.jobs {
            let (ended, shown) = (ends.get(&job.id).map_or(0, BTreeSet::len), job.duplicate_executions());
            // A job that was retried manually on one side only has a life that the other side knows nothing about.
            if job.rerun == 0 && ended > shown as usize + 1 {
                seen.push(format!("{ended} executions ended {}, {shown} are shown as duplicates", job.id));
            }
        }
        let shown: u64 = self.jobs.iter().map(|job| u64::from(job.duplicate_executions())).sum();
        let counted = self.ledger.duplicate_executions();
        if counted < shown {
            seen.push(format!("{shown} duplicate executions are shown, {counted} were counted"));
        }
        seen
    }

    /// Returns attempts that ran twice, and executions that are missing from the record.
    fn executions(&self) -> Vec<String> {
        let rows: BTreeMap<JobId, &Job> = self.jobs.iter().map(|job| (job.id, job)).collect();
        let (mut state, mut seen) = (BTreeSet::new(), Vec::new());
        // A later life survives the tombstone of an earlier one, whose attempts were deleted with its row.
        let deleted: BTreeSet<JobId> = self.deleted().into_iter().map(|(job, _)| job).collect();
        for execution in &self.history.executions {
            if !state.insert((execution.job, execution.fence)) {
                seen.push(format!("attempt {} of {} was executed twice", execution.fence, execution.job));
            }
            let row =
                rows.get(&execution.job).filter(|row| row.attempts.len() < ATTEMPTS_KEPT && !deleted.contains(&row.id));
            if row.is_some_and(|row| row.attempts.iter().all(|attempt| attempt.fence != execution.fence)) {
                seen.push(format!("attempt {} of {} is not in the record", execution.fence, execution.job));
            }
        }
        seen
    }
}
