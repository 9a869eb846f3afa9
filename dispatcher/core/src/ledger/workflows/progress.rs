//! Compares how far each side of a split has taken a run.
//!
//! Later steps rest on the results of earlier ones, so a merge must not pick those results from both sides at random. Before any
//! step arrives, it learns which side leads. That side's version counts wherever the two have done a step differently.

use super::steps::single_job_of;
use crate::ledger::Ledger;
use crate::ledger::merge::{Affected, ChunkBuilder, Rank, Split, has_used_its_only_start, parse_key};
use relais_protocol::cluster::history::Stamp;
use relais_protocol::cluster::merge::{MergeRow, RunProgress};
use relais_protocol::fields::field;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::{GroupId, GroupSpec};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::jobs::state::{JobState, StateName};
use std::cmp::Reverse;

impl Ledger {
    fn progress_of(&self, run: JobId, since: Stamp) -> RunProgress {
        let steps = self.workflows.steps.of(run).filter_map(|step| self.standing_of(step));
        let mut steps: Vec<(Stamp, Rank)> = steps.filter(|(at, _)| *at > since).collect();
        steps.sort_by_key(|(at, rank)| (*at, Reverse(*rank)));

        // A success after a failure may only be a rollback or a clean-up.
        let before_failure = steps.iter().take_while(|(_, rank)| !rank.is_failure());
        RunProgress {
            succeeded: before_failure.filter(|(_, rank)| *rank == Rank::Succeeded).count() as u32,
            failed: steps.iter().filter(|(_, rank)| rank.is_failure()).count() as u32,
        }
    }

    /// Returns how a step stands, and since when. A group counts as failed with its first failed item.
    fn standing_of(&self, step: GroupId) -> Option<(Stamp, Rank)> {
        let Some(group) = self.group(step) else {
            return self.job(single_job_of(step)).map(|job| (job.state_stamp, Rank::of(&job)));
        };

        let has = |state: StateName| group.counts[state as usize] > 0;
        if has(StateName::Failed) || has(StateName::Expired) {
            return Some((group.row.changed, Rank::Failed));
        }
        has(StateName::Succeeded).then_some((group.row.changed, Rank::Succeeded))
    }

    pub(in crate::ledger) fn export_progress(
        &self,
        since: Stamp,
        after: Option<&[u8]>,
        chunk: &mut ChunkBuilder,
    ) -> bool {
        if !self.exports_open_work(since) {
            return true;
        }

        let after = parse_key(after).map(|bytes| JobId(u128::from_be_bytes(bytes)));
        let runs = self.workflows.steps.runs().filter(|id| Some(*id) > after).filter_map(|id| self.job(id));
        runs.filter(|run| run.changed > since || !run.state.is_terminal()).all(|run| {
            let row = MergeRow::RunProgress(run.id, self.progress_of(run.id, since));
            chunk.push(run.id.0.to_be_bytes().to_vec(), row)
        })
    }

    pub(in crate::ledger) fn merge_progress(&mut self, run: JobId, incoming: RunProgress, split: Split) {
        if !split.has_two_histories || self.stored_run(run).is_none() {
            return;
        }

        // After an interrupted merge, this side already has steps of the other one. So the first comparison stays.
        let own = self.progress_of(run, split.since);
        self.note_for_review(Affected::Job(run), |findings| {
            findings.progress.get_or_insert([own, incoming]);
        });
    }

    /// Returns whether this side leads in the run of a step. It is `None` unless both sides have had that run.
    fn leads(&self, step: &JobSpec) -> Option<bool> {
        let sides = self.compared_progress(step.role().step()?.run.id)?;
        let [here, there] = sides.map(|side| (side.succeeded, Reverse(side.failed)));
        Some(here > there)
    }

    /// The items that have no job yet will rest on the results of the leading side.
    pub(in crate::ledger) fn merge_group_spec(&mut self, mut incoming: GroupSpec) {
        if self.leads(&incoming.spec) == Some(true)
            && let Some(own) = self.group_spec(incoming.id)
            && let Some(basis) = own.spec.fields.basis()
        {
            incoming.spec.fields.set(field::Basis(basis.clone()));
        }
        self.store_group_spec(&incoming);
    }

    /// Returns the version of a run or a step that the progress of the two sides calls for, if there is one.
    pub(in crate::ledger) fn choose_by_progress<'a>(&self, [own, incoming]: &'a [Job; 2]) -> Option<&'a Job> {
        if own.rerun != incoming.rerun {
            return None;
        }

        if own.role().workflow_run().is_some() {
            let [here, there] = self.compared_progress(own.id)?;
            let (cleaner, other) = if here.failed < there.failed { (own, incoming) } else { (incoming, own) };
            // A run that tolerates failures succeeds fastest on the side without a network.
            let is_hollow = other.state == JobState::Succeeded && here.failed != there.failed;
            return (is_hollow && Rank::of(cleaner) == Rank::Running && cleaner.cancel.is_none()).then_some(cleaner);
        }

        let (leading, other) = if self.leads(&own.spec)? { (own, incoming) } else { (incoming, own) };
        may_replace(leading, other).then_some(leading)
    }
}

/// Returns whether the leading side's version of a step takes the place of the other one.
fn may_replace(leading: &Job, other: &Job) -> bool {
    if leading.state == JobState::Succeeded {
        return true;
    }

    let has_other_inputs = leading.spec.fields.basis() != other.spec.fields.basis();
    let is_skipped = other.role().step().is_some_and(|step| step.skip.is_some());
    let may_be_dropped = is_skipped || matches!(Rank::of(other), Rank::Failed | Rank::Waiting | Rank::Running);
    let would_start_twice = leading.attempts.is_empty() && has_used_its_only_start(other);

    has_other_inputs && !leading.state.is_terminal() && may_be_dropped && !would_start_twice
}
