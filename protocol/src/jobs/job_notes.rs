//! The state that the ledger notes about some jobs, such as the files that a step has kept.
//!
//! It is no part of what a client has submitted, so only a [`Job`] shows it, and orders don't carry it. Its bytes lie among
//! the fields of the spec, where released versions have put them.

use crate::fields::{Fields, field, of};
use crate::ids::{JobId, NodeId};
use crate::jobs::file::JobFile;
use crate::jobs::job::Job;
use crate::jobs::spec::{JobSpec, Requires};
use crate::jobs::state::JobState;
use crate::time::UnixMs;
use crate::workflows::step::{Marks, ReceiptRounds, Rounds};
use crate::workflows::trial::ReusedResult;
use std::borrow::Cow;

impl JobSpec {
    /// Sets the time at which the jobs that are made of this spec become [late](Job::late_at).
    pub fn set_late_at(&mut self, at: UnixMs) {
        self.fields.set_hidden(field::LateAt(at));
    }
}

impl Job {
    /// Returns when it becomes late, unless that is not watched any more.
    #[must_use]
    #[inline]
    pub fn late_at(&self) -> Option<UnixMs> {
        self.spec.fields.hidden::<field::LateAt>().copied()
    }

    /// Returns the time from which a debounced job may start. That is before its creation if the jobs that it has replaced were due.
    #[must_use]
    pub fn debounced_until(&self) -> Option<UnixMs> {
        let own = self.spec.fields.debounce()?.due_at(self.created_at);
        let inherited = self.spec.fields.due_for().map(|ms| UnixMs(self.created_at.0.saturating_sub(*ms)));
        Some(inherited.map_or(own, |inherited| inherited.min(own)))
    }

    /// Stops watching whether it becomes late.
    pub fn clear_late_at(&mut self) {
        self.spec_mut().fields.remove_hidden::<field::LateAt>();
    }

    /// Returns the nodes that a queued retry avoids, because its job has failed there. Returns `None` for any other job.
    #[must_use]
    #[inline]
    pub fn avoided_nodes(&self) -> Option<&[NodeId]> {
        // A job gets its next attempt just before it leaves its queue, so the note need not be in the last attempt.
        self.attempts.iter().rev().find_map(|attempt| attempt.fields.failed_on()).map(Vec::as_slice)
    }

    /// Returns how much longer its retries may wait for another node without evidence, in ms. While the job is queued, this
    /// counts from `queued_at`. Returns `None` before its first retry.
    #[must_use]
    pub fn allowance_ms(&self) -> Option<u64> {
        self.attempts.iter().rev().find_map(|attempt| attempt.fields.allowance()).copied()
    }

    /// Returns whether a queued job is set aside because the other side of a split may start it too.
    #[must_use]
    #[inline]
    pub fn is_held_for_peer(&self) -> bool {
        self.spec.fields.hidden::<field::HeldForPeer>().is_some()
    }

    /// Sets the job aside, or ends that.
    pub fn set_held_for_peer(&mut self, is_held: bool) {
        if is_held {
            self.spec_mut().fields.set_hidden(field::HeldForPeer(()));
        } else if self.is_held_for_peer() {
            self.spec_mut().fields.remove_hidden::<field::HeldForPeer>();
        }
    }

    /// Returns whether a queued job was found unfit for a stopping node.
    #[must_use]
    #[inline]
    pub fn needs_staying_node(&self) -> bool {
        self.spec.fields.hidden::<field::NeedsStayingNode>().is_some()
    }

    /// Keeps the job away from stopping nodes, or ends that.
    pub fn set_needs_staying_node(&mut self, is_needed: bool) {
        if is_needed {
            self.spec_mut().fields.set_hidden(field::NeedsStayingNode(()));
        } else if self.needs_staying_node() {
            self.spec_mut().fields.remove_hidden::<field::NeedsStayingNode>();
        }
    }

    /// Returns the steps of a run's current round whose results arrived after they had been given up.
    #[must_use]
    pub fn late_steps(&self) -> &[String] {
        self.spec.fields.hidden::<field::LateSteps>().map_or(&[], Vec::as_slice)
    }

    /// Adds a step to [`Job::late_steps`].
    pub fn add_late_step(&mut self, step: &str) {
        if !self.late_steps().iter().any(|known| known == step) {
            let steps = [self.late_steps(), &[step.to_owned()]].concat();
            self.spec_mut().fields.set_hidden(field::LateSteps(steps));
        }
    }

    /// Returns when an instance became healthy.
    #[must_use]
    pub fn healthy_at(&self) -> Option<UnixMs> {
        self.spec.fields.hidden::<field::HealthyAt>().copied()
    }

    /// Notes that an instance has become healthy.
    pub fn set_healthy_at(&mut self, at: UnixMs) {
        self.spec_mut().fields.set_hidden(field::HealthyAt(at));
    }

    /// Returns whether an instance has stayed healthy for its `healthy_for`. Instances that 0.6.0 has created have no such time.
    #[must_use]
    pub fn is_proven(&self) -> bool {
        match self.spec.fields.healthy_for() {
            Some(_) => self.spec.fields.hidden::<field::Proven>().is_some(),
            None => self.healthy_at().is_some(),
        }
    }

    /// Notes that an instance has stayed healthy.
    pub fn set_proven(&mut self) {
        self.spec_mut().fields.set_hidden(field::Proven(()));
    }

    /// Returns whether a stopping instance has left its place to its replacement.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.spec.fields.hidden::<field::Draining>().is_some()
    }

    /// Lets the replacement of a stopping instance start.
    pub fn set_draining(&mut self) {
        self.spec_mut().fields.set_hidden(field::Draining(()));
    }

    /// Returns the job's requirements, together with the labels of the workers that have declined it.
    #[must_use]
    #[inline]
    pub fn requirements_of_worker(&self) -> Cow<'_, Requires> {
        let mut requires = Cow::Borrowed(&self.spec.options().requires);
        let avoided = self.attempts.iter().filter_map(|attempt| attempt.fields.avoided_labels());
        let avoided: Vec<_> = avoided.flatten().cloned().collect();
        if !avoided.is_empty() {
            requires.to_mut().fields.set(field::AvoidedLabels(avoided));
        }
        requires
    }

    /// Returns whether the job's payload was deleted when it succeeded.
    #[must_use]
    pub fn has_dropped_payload(&self) -> bool {
        self.state == JobState::Succeeded && self.spec.fields.drops_payload().is_some()
    }

    /// Returns the files that the last attempt of a step has kept.
    #[must_use]
    pub fn kept_files(&self) -> &[JobFile] {
        self.spec.fields.hidden::<field::Kept>().map_or(&[], Vec::as_slice)
    }

    /// Notes the files that an attempt of a step keeps.
    pub fn set_kept_files(&mut self, files: Vec<JobFile>) {
        self.spec_mut().fields.set_hidden(field::Kept(files));
    }

    /// Returns how often a run was cancelled in its current round: 0, 1 or 2.
    #[must_use]
    pub fn cancels(&self) -> u8 {
        let is_aborted = self.spec.fields.hidden::<field::Aborted>().is_some();
        self.cancel.as_ref().map_or(0, |_| 1 + u8::from(is_aborted))
    }

    /// Notes the second cancel of a run.
    pub fn set_aborted(&mut self) {
        self.spec_mut().fields.set_hidden(field::Aborted(()));
    }

    /// Returns whether the timeout of a run or a wait has passed in its current round.
    #[must_use]
    pub fn has_timed_out(&self) -> bool {
        self.spec.fields.hidden::<field::TimedOut>().is_some()
    }

    /// Notes that its timeout has passed.
    pub fn set_timed_out(&mut self) {
        self.spec_mut().fields.set_hidden(field::TimedOut(()));
    }

    /// Returns how many children the current round of a run has asked for, with their own children.
    #[must_use]
    pub fn descendants(&self) -> u32 {
        self.spec.fields.hidden::<field::Descendants>().copied().unwrap_or(0)
    }

    /// Notes that number.
    pub fn set_descendants(&mut self, count: u32) {
        self.spec_mut().fields.set_hidden(field::Descendants(count));
    }

    /// Returns the rounds of the steps that stayed when this run was last continued.
    #[must_use]
    pub fn rounds(&self) -> Option<&Rounds> {
        self.spec.fields.hidden::<field::Rounds>()
    }

    /// Returns the rounds of a step of this run. There is at least one.
    #[must_use]
    pub fn rounds_of(&self, step: &str) -> Vec<u16> {
        self.rounds().and_then(|all| all.get(step)).cloned().unwrap_or_else(|| vec![self.rerun])
    }

    /// Returns the last of these rounds, which is the one that counts.
    #[must_use]
    pub fn round_of(&self, step: &str) -> u16 {
        self.rounds().and_then(|all| all.get(step)?.last().copied()).unwrap_or(self.rerun)
    }

    /// Returns the work that this trial reuses for a step. The reuse ends when a later round begins the step anew.
    #[must_use]
    pub fn reused_result_of(&self, step: &str) -> Option<&ReusedResult> {
        let result = self.spec.fields.trial()?.reused.get(step)?;
        (self.rounds_of(step)[0] == 0).then_some(result)
    }

    /// Returns the other run and its round, if this trial reuses a whole step.
    #[must_use]
    pub fn reused_from(&self, step: &str) -> Option<(JobId, u16)> {
        self.reused_result_of(step).filter(|result| result.is_whole)?.rounds.last().copied()
    }

    /// Returns each run and round that has a part of a step's work, oldest first.
    #[must_use]
    pub fn rounds_including_reused(&self, step: &str) -> Vec<(JobId, u16)> {
        let mut rounds = self.reused_result_of(step).map_or_else(Vec::new, |result| result.rounds.clone());
        if self.reused_from(step).is_none() {
            rounds.extend(self.rounds_of(step).into_iter().map(|round| (self.id, round)));
        }
        rounds
    }

    /// Returns the step that this trial runs alone.
    #[must_use]
    pub fn only_step(&self) -> Option<&str> {
        self.spec.fields.trial()?.only_step.as_deref()
    }

    /// Returns the receipt of a step of this run. If 0.7.0 has continued the run, each repeated step has got a new one.
    #[must_use]
    pub fn receipt_of(&self, step: &str) -> ReceiptRounds {
        let noted = self.spec.fields.hidden::<field::Receipts>().and_then(|all| all.get(step));
        noted.copied().unwrap_or_else(|| ReceiptRounds::since(self.rounds_of(step)[0]))
    }

    /// Returns the marks with which the current round of this run has begun.
    #[must_use]
    pub fn marks(&self) -> Option<&Marks> {
        self.spec.fields.hidden::<field::Marks>()
    }

    /// Returns whether this step counts as succeeded only because a person has said so.
    #[must_use]
    pub fn is_marked_done(&self) -> bool {
        self.spec.fields.mark().is_some()
    }

    /// Returns the spec that a run has in its next round.
    #[must_use]
    pub fn spec_in(&self, next_round: &Fields<of::NextRound>) -> JobSpec {
        let mut spec = (*self.spec).clone();
        spec.fields.remove_hidden::<field::Aborted>();
        spec.fields.remove_hidden::<field::Marks>();
        spec.fields.remove_hidden::<field::Receipts>();
        spec.fields.remove_hidden::<field::TimedOut>();
        spec.fields.remove_hidden::<field::Descendants>();
        spec.fields.remove_hidden::<field::LateSteps>();
        spec.fields.remove::<field::Latest>();

        let has_other_version = next_round.hidden::<field::Workflow>().is_some();
        if has_other_version {
            spec.fields.remove::<field::Links>();
            spec.fields.remove::<field::GrantedLinks>();
            spec.fields.remove::<field::Timeout>();
        }
        spec.fields.inherit(next_round);
        spec
    }
}
