//! Lets groups, runs and dependent jobs follow their merged parts.
//!
//! The parts arrive in any order, so each merged row only notes which work is affected. That work waits, and is reviewed after
//! the last row. Like all work on many jobs, a large review continues in the next entries. The late result of a lost attempt
//! overrules a failure too, and starts a review of its own.

use super::Split;
use super::order::{MergeOrder, Rank};
use crate::ledger::{Event, Ledger, LoadError};
use crate::rows::{Rows, tables};
use relais_protocol::cluster::history::Stamp;
use relais_protocol::cluster::merge::RunProgress;
use relais_protocol::codec;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Work waits so long for the next chunk, in ms. The other node may never come back.
const HOLD_MS: u64 = 30_000;

/// The work to review. Groups come first, because runs and jobs depend on their states. A child has a lower id than its parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::ledger) enum Affected {
    Group(JobId),
    Job(JobId),
}

/// The facts that the merged rows have shown about a group, a run or a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::ledger) struct Findings {
    /// It or one of its parts had a failure that no longer counts.
    pub(in crate::ledger) has_overruled_failure: bool,
    /// Both sides had it, and one has not finished it. So the parts that only the other side has reached are open work, too.
    pub(in crate::ledger) is_open_on_one_side: bool,
    /// The members of a group below this index are reviewed.
    pub(in crate::ledger) next_member: u32,
    /// The progress of a run before the merge: on this side, and on the other one.
    pub(in crate::ledger) progress: Option<[RunProgress; 2]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Phase {
    Receiving { hold_until: UnixMs },
    Reviewing { since: Stamp },
}

/// The review of the current merge. One that was interrupted has no phase, and keeps its findings for the next try.
#[derive(Default)]
pub(in crate::ledger) struct Review {
    phase: Option<Phase>,
    affected: BTreeMap<Affected, Findings>,
}

impl Review {
    pub(in crate::ledger) fn load(rows: &dyn Rows) -> Result<Self, LoadError> {
        let mut review = Self::default();
        tables::each_row(rows, tables::MERGE_PHASE, |phase: Phase| review.phase = Some(phase))?;
        tables::each_row(rows, tables::MERGE_FINDINGS, |(work, findings): (Affected, Findings)| {
            review.affected.insert(work, findings);
        })?;
        Ok(review)
    }
}

impl Ledger {
    /// Returns whether a merge has brought only some parts of this run or of this job's dependencies.
    #[must_use]
    pub fn is_half_merged(&self, id: JobId) -> bool {
        self.review.affected.contains_key(&Affected::Job(id))
    }

    /// Returns whether this run or blocked job waits for the rest of a merge.
    #[must_use]
    pub fn waits_for_merge(&self, id: JobId) -> bool {
        self.review.phase.is_some() && self.is_half_merged(id)
    }

    pub(in crate::ledger) fn compared_progress(&self, run: JobId) -> Option<[RunProgress; 2]> {
        self.review.affected.get(&Affected::Job(run))?.progress
    }

    pub(in crate::ledger) fn next_review_due(&self) -> Option<UnixMs> {
        self.review.phase.map(|phase| match phase {
            Phase::Receiving { hold_until } => hold_until,
            Phase::Reviewing { .. } => self.now(),
        })
    }

    fn set_phase(&mut self, phase: Option<Phase>) {
        self.review.phase = phase;
        self.overlay.write(vec![tables::MERGE_PHASE], phase.map(|phase| codec::encode(codec::FORMAT, &phase)));
    }

    fn store_findings(&mut self, work: Affected, findings: Option<Findings>) {
        let key = tables::key(tables::MERGE_FINDINGS, &codec::encode(codec::FORMAT, &work));
        self.overlay.write(key, findings.map(|findings| codec::encode(codec::FORMAT, &(work, findings))));
        match findings {
            Some(findings) => self.review.affected.insert(work, findings),
            None => self.review.affected.remove(&work),
        };
    }

    pub(in crate::ledger) fn note_for_review(&mut self, work: Affected, add: impl FnOnce(&mut Findings)) {
        let known = self.review.affected.get(&work).copied();
        let mut findings = known.unwrap_or_default();
        add(&mut findings);

        if known != Some(findings) {
            self.store_findings(work, Some(findings));
        }
    }

    /// Notes the work that depends on a merged job. `versions` are the ranks that it had, if both sides had it.
    pub(in crate::ledger) fn note_merged_job(&mut self, job: &Job, versions: Option<[Rank; 2]>, split: Split) {
        if split.order.of_job(job) == MergeOrder::EndsFirst {
            return;
        }
        let has_failed_somewhere = versions.into_iter().flatten().any(Rank::is_failure);
        self.note_changed_part(job, has_failed_somewhere && !Rank::of(job).is_failure());

        if versions.is_some() && !job.state.is_terminal() {
            let is_run = job.role().workflow_run().is_some();
            if is_run || !job.spec.options().depends_on.is_empty() {
                let work = Affected::Job(job.id);
                self.note_for_review(work, |findings| findings.is_open_on_one_side |= split.has_two_histories);
            }
        }
    }

    pub(in crate::ledger) fn note_changed_part(&mut self, job: &Job, is_overruled: bool) {
        let add = |findings: &mut Findings| findings.has_overruled_failure |= is_overruled;
        if let Some(run) = job.workflow_run_id() {
            self.note_for_review(Affected::Job(run), add);
        }
        if !is_overruled {
            return;
        }

        if let Some(group) = self.groups.group_of(job.id) {
            self.note_for_review(Affected::Group(group.as_job()), add);
        } else if job.role().scheduled().is_some() || job.spec.options().on_complete.is_some() {
            self.note_for_review(Affected::Job(job.id), add);
        }
        self.note_decided_dependents(job.id);
    }

    /// Notes the dependents of a job or group whose failure no longer counts.
    pub(in crate::ledger) fn note_decided_dependents(&mut self, parent: JobId) {
        if self.has_decided_dependents(parent) {
            self.note_for_review(Affected::Job(parent), |findings| findings.has_overruled_failure = true);
        }
    }

    /// Reviews the work that followed from a job's failure. An unfinished merge does that after its last row instead.
    pub(in crate::ledger) fn review_overruled_failure(&mut self, job: &Job) {
        if self.review.phase.is_none() && self.review.affected.is_empty() {
            self.set_phase(Some(Phase::Reviewing { since: self.stamp() }));
        }
        self.note_changed_part(job, true);
    }

    pub(super) fn await_next_chunk(&mut self) {
        // A chunk that is sent again must not stop the review, because no last chunk may follow it.
        if matches!(self.review.phase, Some(Phase::Reviewing { .. })) && !self.is_merge_pending() {
            return;
        }
        self.set_phase(Some(Phase::Receiving { hold_until: self.now().plus(HOLD_MS) }));
    }

    pub(super) fn begin_review(&mut self, since: Stamp) {
        for group in self.groups.healing() {
            self.note_for_review(Affected::Group(group.as_job()), |_| {});
        }
        self.set_phase(Some(Phase::Reviewing { since }));
    }

    pub(in crate::ledger) fn continue_review(&mut self) {
        match self.review.phase {
            Some(Phase::Reviewing { since }) => self.review_some(since),
            Some(Phase::Receiving { hold_until }) if hold_until <= self.now() => {
                self.set_phase(None);
                for work in self.review.affected.keys().copied().collect::<Vec<_>>() {
                    self.release(work);
                }
            }
            Some(Phase::Receiving { .. }) | None => {}
        }
    }

    fn review_some(&mut self, since: Stamp) {
        while let Some((&work, &findings)) = self.review.affected.first_key_value() {
            if !self.use_transition() {
                return;
            }

            let rest = match work {
                Affected::Group(id) => self.review_merged_group(id, findings, since),
                Affected::Job(id) => {
                    self.review_job(id, findings, since);
                    (findings.has_overruled_failure && !self.review_dependents(id)).then_some(findings)
                }
            };
            self.store_findings(work, rest);
            self.release(work);
        }

        self.set_phase(None);
        self.give_turns();
        self.review_alerts_after_merge();
    }

    fn review_job(&mut self, id: JobId, findings: Findings, since: Stamp) {
        self.review_run(id, findings, since);
        if findings.has_overruled_failure {
            self.review_completion(id);
            if let Some(run) = self.job(id).and_then(|job| job.role().scheduled().cloned()) {
                self.take_back_failure(&run, id);
            }
        }
    }

    fn release(&mut self, work: Affected) {
        let Affected::Job(id) = work else { return };
        self.groups.wake_dependent(id);
        if self.stored_run(id).is_some() {
            self.events.push(Event::Run { run: id, step: None });
        }
    }
}
