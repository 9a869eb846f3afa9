//! The tasks of a group: create members, abort, cancel members, end, and be removed.

use super::{Completion, Entry, inputs_key, row_key, spec_key};
use crate::ledger::jobs::blocked_job;
use crate::ledger::{Event, Ledger};
use crate::planted::is_planted;
use relais_protocol::cluster::merge::TombstoneId;
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::{GroupCancellation, GroupId, GroupRow, GroupSpec, completion_of};
use relais_protocol::jobs::job::{ErrorKind, Job, JobPosition};
use relais_protocol::jobs::spec::Condition;
use relais_protocol::jobs::spec::Origin;
use relais_protocol::jobs::state::{JobState, StateName};
use relais_protocol::reason::{Reason, why};
use relais_protocol::record::{Outcome, Refusal, Submit};
use relais_protocol::workflows::workflow::fill;
use std::ops::Bound::{Excluded, Unbounded};

/// The maximum number of members that an entry creates or cancels.
const MEMBERS_PER_ENTRY: u32 = 1_000;
/// The position of `on_complete` jobs in their entry: after all records.
const COMPLETION_POSITION: usize = 1 << 19;

/// The next step of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    /// Continue an ended group, because a member was retried.
    Reopen,
    /// Remove an ended group without any members left.
    Remove,
    /// Stop the group, because too many members have failed.
    Abort,
    /// Cancel members of a stopped group.
    Cancel,
    /// Create members.
    Create,
    /// End the group, because all members have ended.
    End,
}

impl Entry {
    /// Returns whether all members have ended and no more will be created.
    pub(super) fn has_ended(&self) -> bool {
        self.unfinished.is_empty() && self.remaining() == 0
    }

    /// Returns the highest id of a member that was created, or the id of the group if there is none.
    fn last_created(&self) -> JobId {
        JobId(self.row.id.as_job().0 + u128::from(self.row.made))
    }

    /// Returns the next task. It depends only on the row of the group and the states of its members.
    pub(super) fn next_task(&self) -> Option<Task> {
        let row = &self.row;
        let too_many = row.max_failures.is_some_and(|most| self.failed() > u64::from(most));
        let is_low = self.waiting() < u64::from((row.window / 2).max(1));
        match row.ended {
            _ if row.healing => None,
            Some(_) if !self.has_ended() => Some(Task::Reopen),
            Some(_) if self.existing() == 0 && row.made > 0 => Some(Task::Remove),
            Some(_) => None,
            None if row.halt.is_none() && too_many => Some(Task::Abort),
            None if row.halt.is_some() && row.swept < self.last_created() => Some(Task::Cancel),
            None if self.remaining() > 0 && is_low => Some(Task::Create),
            None => self.has_ended().then_some(Task::End),
        }
    }
}

impl Ledger {
    /// Processes everything that follows from the changes of an entry: the jobs whose dependencies have ended, the
    /// tasks of groups, `on_complete` jobs, and the runs of schedules. Repeats this until nothing is left or the limit is reached.
    pub(in crate::ledger) fn process_follow_ups(&mut self) {
        let (mut left, mut position) = (MEMBERS_PER_ENTRY, COMPLETION_POSITION);
        loop {
            self.release_dependents();
            let done = self.run_group_tasks(&mut left);
            let submitted = self.submit_completions(&mut position);
            if !(self.follow_scheduled_runs() || submitted || done) {
                self.forget_parent_states();
                return;
            }
        }
    }

    /// Runs the pending tasks of all groups, beginning with the groups with the fewest waiting members. Returns whether
    /// anything was done.
    fn run_group_tasks(&mut self, left: &mut u32) -> bool {
        let groups = &self.groups;
        let waiting = |id: &GroupId| groups.entries.get(id).map_or(0, Entry::waiting);
        let mut due: Vec<(u64, GroupId)> = groups.due.iter().map(|id| (waiting(id), *id)).collect();
        due.sort_unstable();
        let mut done = false;
        for (_, id) in due {
            done |= self.run_group_task(id, left);
        }
        done
    }

    fn run_group_task(&mut self, id: GroupId, left: &mut u32) -> bool {
        let (now, stamp) = (self.now(), self.stamp());
        let Some(task) = self.groups.entries.get(&id).and_then(Entry::next_task) else {
            self.groups.due.remove(&id);
            return false;
        };
        match task {
            Task::Reopen => self.reopen(id),
            Task::Remove => self.remove_group(id),
            Task::Abort => self.abort(id),
            Task::Cancel | Task::Create if *left == 0 => return false,
            Task::Cancel => self.cancel_members(id, left),
            Task::Create => self.create_members(id, left),
            Task::End => {
                let Some(state) = self.groups.entries.get(&id).map(Entry::final_state) else { return false };
                let state = self.state_without_left_out(id, state);
                self.mend_alerts_on_nodes(id);
                let was_completed = self.groups.entries.get(&id).is_some_and(|entry| entry.row.completed);
                self.groups.change(id, stamp, |row| (row.ended, row.completed) = (Some((now, state)), true));
                self.group_state_changed(id);
                let spec = self.group_spec(id).map(|row| row.spec);
                match spec.as_ref().map(|spec| (spec, spec.role().scheduled())) {
                    Some((_, Some(run))) => self.schedules.run_changed(run.clone(), id.as_job()),
                    Some((spec, None)) => self.alert_on_group_end(spec, id.as_job(), state),
                    None => {}
                }
                if let Some(step) = spec.as_ref().and_then(|spec| spec.role().step()) {
                    self.events.push(Event::Run { run: step.run.id, step: Some(id.as_job()) });
                }
                if !was_completed && let Some(spec) = spec.and_then(|spec| spec.options?.on_complete) {
                    self.groups.completions.push(Completion { of: id.as_job(), state, spec });
                }
                self.events.push(Event::Group(id));
            }
        }
        true
    }

    /// Ends a group now instead of at the end of the entry, if all its members have ended.
    pub(super) fn end_group_if_done(&mut self, id: GroupId) {
        if self.groups.entries.get(&id).and_then(Entry::next_task) == Some(Task::End) {
            self.run_group_task(id, &mut 0);
        }
    }

    /// Tells the jobs that depend on a group about its state.
    pub(super) fn group_state_changed(&mut self, id: GroupId) {
        if let Some(state) = self.groups.state(id.as_job()) {
            self.groups.dependencies.state_changed(id.as_job(), state);
        }
    }

    /// Continues the group of a job that was retried, if that had ended.
    pub(in crate::ledger) fn reopen_group_of(&mut self, job: JobId) {
        if let Some(entry) = self.groups.entry_of(job).filter(|entry| entry.next_task() == Some(Task::Reopen)) {
            self.reopen(entry.row.id);
        }
    }

    fn reopen(&mut self, id: GroupId) {
        let stamp = self.stamp();
        self.groups.change(id, stamp, |row| row.ended = None);
        self.group_state_changed(id);
        let run = self.group_spec(id).and_then(|row| row.spec.role().scheduled().cloned());
        if let Some(run) = run {
            self.schedules.run_changed(run, id.as_job());
        }
    }

    /// Submits the pending `on_complete` jobs. Returns whether there were any.
    fn submit_completions(&mut self, position: &mut usize) -> bool {
        let completions = std::mem::take(&mut self.groups.completions);
        let any = !completions.is_empty();
        for Completion { of, state, spec } in completions {
            let id = completion_of(of);
            // The job existed and was deleted. It must not be submitted again.
            if self.tombstones.has_job(id, 0) {
                continue;
            }
            let mut spec = *spec;
            if spec.fields.only_on_failure().is_some() {
                if !Condition::Failed.is_met_by(state) {
                    continue;
                }
                spec.fields.extend(self.job(of).and_then(|job| job.error).map(|error| field::EndedWith(error.message)));
            }
            spec.options.get_or_insert_default().origin = Some(Origin::Completion { of, state });
            *position += 1;
            let submit = Submit { id, spec, body_hash: 0, submitted_by: format!("on_complete/{of}") };
            let outcome = self.submit(JobPosition::new(self.applied, *position), submit);
            if let Outcome::Refused(refusal) = outcome {
                tracing::error!(%of, ?refusal, "can't submit an `on_complete` job");
            }
        }
        any
    }

    fn halt(&mut self, id: GroupId, reason: Reason, aborted: bool) {
        let halt = GroupCancellation { wish: self.cancel_request(reason), aborted };
        let stamp = self.stamp();
        self.groups.change(id, stamp, |row| row.halt = Some(halt));
        self.events.push(Event::Group(id));
    }

    fn abort(&mut self, id: GroupId) {
        let Some(entry) = self.groups.entries.get(&id) else { return };
        let most = entry.row.max_failures.unwrap_or(0);
        self.halt(id, why::too_many_failures(entry.failed(), most), true);
    }

    /// Cancels the next members of a stopped group.
    fn cancel_members(&mut self, id: GroupId, left: &mut u32) {
        let Some(entry) = self.groups.entries.get(&id) else { return };
        let reason = entry.row.halt.as_ref().map(halt_reason).unwrap_or_default();
        let rest = entry.unfinished.range((Excluded(entry.row.swept), Unbounded));
        let some: Vec<JobId> = rest.take(*left as usize).copied().collect();
        let is_all = some.len() < *left as usize;
        let swept = some.last().copied().filter(|_| !is_all).unwrap_or(entry.last_created());
        *left -= some.len() as u32;
        for job in some {
            self.cancel(job, reason.clone());
        }
        let stamp = self.stamp();
        self.groups.change(id, stamp, |row| row.swept = swept);
    }

    /// Creates the next members.
    fn create_members(&mut self, id: GroupId, left: &mut u32) {
        let Some(entry) = self.groups.entries.get(&id) else { return };
        let room = u64::from(entry.row.window).saturating_sub(entry.waiting()) as u32;
        let (row, count) = (entry.row.clone(), room.min(*left).min(entry.remaining()));
        let Some(spec) = self.group_spec(id) else {
            self.halt(id, why::template_missing(), true);
            return;
        };
        let mut template = member(&row, &spec, 0, None);
        self.forget_deleted_parents(&mut template);
        if let Some((parent, state)) = self.failed_parent(&template) {
            self.halt(id, why::group_dependency_unmet(parent, state.as_str()), true);
            return;
        }
        let must_wait = self.has_unfinished_parent(&template);
        let state = if must_wait { JobState::Blocked } else { self.unblocked_state(&template) };
        let mut inputs = self.inputs(id, row.made, count).into_iter();
        for index in row.made..row.made + count {
            let input = inputs.next();
            let job = id.member(index);
            // A merge can add the rows of members before the row of their group.
            if self.tombstones.has_job(job, 0) || self.jobs.read(&self.overlay, job).is_some() {
                continue;
            }
            let mut job = member(&row, &spec, index, input);
            if let (Some(options), Some(of_template)) =
                (job.spec_mut().options.as_mut(), template.spec.options.as_ref())
            {
                options.depends_on.clone_from(&of_template.depends_on);
            }
            self.use_files(&job.spec);
            self.metrics.job_created(self.now(), &job);
            self.enter_state(job, state.clone());
        }
        *left -= count;
        let stamp = self.stamp();
        let skipped = u32::from(is_planted("group-skips-a-member") && count > 0);
        self.groups.change(id, stamp, |row| row.made = (row.made + count + skipped).min(row.count));
    }

    /// Returns a member that is not created yet, in its expected state. Returns `None` if there is no such member, or
    /// if it was deleted on the other side of a split.
    pub(in crate::ledger) fn future_member(&self, id: JobId) -> Option<Job> {
        let entry = self.groups.entry_of(id)?;
        let index = entry.row.id.index_of(id).filter(|index| *index >= entry.row.made)?;
        if self.tombstones.has_job(id, 0) {
            return None;
        }
        let spec = self.group_spec(entry.row.id)?;
        let input = self.inputs(entry.row.id, index, 1).pop();
        let mut job = member(&entry.row, &spec, index, input);
        if let Some(halt) = &entry.row.halt {
            job.state = JobState::Cancelled;
            job.error = Some(self.job_error(ErrorKind::Cancelled, why::not_created(halt_reason(halt))));
            job.finished_at = Some(halt.wish.at);
            job.cancel = Some(halt.wish.clone());
        } else if !self.has_unfinished_parent(&job) {
            job.state = self.unblocked_state(&job);
        }
        Some(job)
    }

    pub(in crate::ledger) fn cancel_group(&mut self, id: GroupId, reason: Reason) -> Outcome {
        let Some(entry) = self.groups.entries.get(&id) else { return Outcome::Refused(Refusal::NoSuchGroup) };
        // During a merge, the end and the abort of one side may not hold.
        let is_in_doubt = entry.row.healing && self.entry_has(Feature::MergeKeepsWork);
        if let Some((_, state)) = entry.row.ended.filter(|_| !is_in_doubt) {
            return Outcome::Refused(Refusal::GroupEnded(state));
        }
        let stamp = self.stamp();
        if entry.row.healing {
            // The merge may never be completed, so don't wait for it.
            self.groups.change(id, stamp, |row| {
                row.healing = false;
                row.ended = None;
                if is_in_doubt {
                    row.take_back_abort();
                }
            });
        }
        if self.groups.entries.get(&id).is_some_and(|entry| entry.row.halt.is_none()) {
            self.halt(id, reason, false);
        }
        let runs = self.groups.entries.get(&id).is_some_and(|entry| entry.in_states(&[StateName::Running]) > 0);
        Outcome::Cancelled { now: !runs }
    }

    fn remove_group(&mut self, id: GroupId) {
        if let Some(entry) = self.groups.entries.remove(&id) {
            self.keep_key_of_group(&entry.row);
        }

        // Only a merge removes a group for which jobs wait.
        if self.groups.dependencies.has_children(id.as_job()) {
            self.add_tombstone(TombstoneId::Job { job: id.as_job(), rerun: 0 });
        }
        self.groups.dependencies.job_deleted(id.as_job());
        self.groups.due.remove(&id);
        self.groups.changed.remove(&id);
        self.overlay.write(row_key(id), None);
        if let Some(spec) = self.group_spec(id) {
            self.release_files(&spec.spec);
        }
        self.overlay.write(spec_key(id), None);
        let mut inputs = Vec::new();
        self.overlay.scan(&inputs_key(id, 0), &inputs_key(id, u32::MAX), false, |key, _| {
            inputs.push(key.to_vec());
            true
        });
        for key in inputs {
            self.overlay.write(key, None);
        }
    }
}

pub(super) fn halt_reason(halt: &GroupCancellation) -> Reason {
    let reason = halt.wish.reason.non_empty();
    if halt.aborted { why::group_aborted(reason) } else { why::group_cancelled(reason) }
}

/// Returns a new member in the state `Blocked`.
fn member(row: &GroupRow, spec: &GroupSpec, index: u32, input: Option<String>) -> Job {
    let mut own = spec.spec.clone();
    own.fields.remove::<field::LeftOutNodes>();
    own.fields.remove::<field::EphemeralNodes>();
    own.fields.remove::<field::RemainingNodes>();
    let mut origin =
        Origin::Member { index: spec.first.saturating_add(super::every_node::first_index(spec, index)), input };
    if let (Some(pieces), Origin::Member { index, input }) = (spec.spec.fields.pieces(), &mut origin) {
        own.fields.remove::<field::Pieces>();
        if let Some((of_item, item, payload)) = input.as_deref().and_then(|input| fill(pieces, input)) {
            (*index, *input, own.payload) = (of_item, Some(item), payload);
        }
    }
    let options = own.options.get_or_insert_default();
    options.on_complete = None;
    options.idempotency_key = None;
    options.origin = Some(origin);
    if let Some(node) = spec.nodes.get(index as usize).filter(|_| !is_planted("every-node-unbound")) {
        options.requires.node = Some(*node);
    }
    let submitted_by = spec.submitted_by.clone();
    let submit = Submit { id: row.id.member(index), spec: own, body_hash: row.body_hash, submitted_by };
    blocked_job(submit, row.place, row.created_at, row.submit_stamp)
}
