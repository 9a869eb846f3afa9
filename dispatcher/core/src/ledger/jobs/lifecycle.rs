//! The life of a job: submit, cancel, retry and delete.
//!
//! All state changes go through [`Ledger::change_state`], which keeps the indexes up to date. The start of an attempt
//! is in [`Ledger::place_jobs`], and its end in [`attempts`](super::attempts).

use super::webhooks::PendingWebhooks;
use super::{Jobs, rows};
use crate::ledger::{Event, Ledger, LoadError};
use crate::planted::is_planted;
use crate::rows::Rows;
use relais_protocol::cluster::history::Stamp;
use relais_protocol::cluster::merge::TombstoneId;
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::{ErrorKind, Job, JobPosition};
use relais_protocol::jobs::role::rules::Repeat;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::jobs::state::JobState;
use relais_protocol::reason::{Reason, why};
use relais_protocol::record::{Outcome, Refusal, Submit};
use relais_protocol::time::UnixMs;

/// Returns the first row of a job.
pub(in crate::ledger) fn blocked_job(submit: Submit, place: JobPosition, created_at: UnixMs, stamp: Stamp) -> Job {
    Job {
        id: submit.id,
        spec: submit.spec.into(),
        place,
        submitted_by: submit.submitted_by,
        body_hash: submit.body_hash,
        created_at,
        queued_at: None,
        finished_at: None,
        state: JobState::Blocked,
        attempts: Vec::new(),
        failures: 0,
        losses: 0,
        cancel: None,
        error: None,
        result: None,
        changed: stamp,
        submit_stamp: stamp,
        state_stamp: stamp,
        ended_by: None,
        rerun: 0,
        endings: Vec::new(),
        alias_of: None,
        replaced_by: None,
        notice: None,
    }
}

/// A failure handler usually carries a copy of the payload, and can no longer run.
fn drop_payload(spec: &mut JobSpec) {
    spec.payload = "{}".to_owned();
    spec.fields.remove::<field::Sealed>();
    if let Some(options) = &mut spec.options {
        options.on_complete.take_if(|follow_up| follow_up.fields.only_on_failure().is_some());
    }
}

impl Ledger {
    /// Sets the number of queued jobs from which on new ones are encoded at once, so that small tests reach it. It may differ
    /// between replicas.
    #[doc(hidden)]
    pub fn set_long_queue(&mut self, jobs: u64) {
        self.jobs.table.long_queue = Some(jobs);
    }

    pub(in crate::ledger) fn submit(&mut self, position: JobPosition, mut submit: Submit) -> Outcome {
        let known = self.jobs.read(&self.overlay, submit.id);
        if let Some(known) = known.as_ref().filter(|known| !known.is_discarded()) {
            return Outcome::Submitted { id: known.id, deduplicated: true, state: known.state.name() };
        }
        if let Some(known) = self.find_by_idempotency_key(&submit.spec, submit.body_hash) {
            return known;
        }
        if submit.spec.role().takes_slot() && !self.knows_kind_of(&submit.spec) {
            return Outcome::Refused(Refusal::UnknownKind(submit.spec.kind));
        }
        if let Some(refusal) = self.unknown_parent(&submit.spec.options().depends_on) {
            return Outcome::Refused(refusal);
        }
        if self.lacks_file(&submit.spec) {
            return Outcome::Refused(Refusal::FileMissing);
        }
        let replaced = match self.unique_conflict(&submit) {
            Ok(replaced) => replaced,
            Err(answer) => return answer,
        };
        self.store_idempotency_key(&submit.spec, submit.id, submit.body_hash);
        let failures = self.debounce(&mut submit);
        self.set_late_at(&mut submit.spec);
        self.add_reached_queues(&mut submit.spec);
        let mut job = self.new_job(position, submit);
        job.failures = failures;
        if known.is_some() {
            job = self.replace_discarded(job);
        }
        if let Some(replaced) = replaced {
            self.replace_key_holder(replaced, job.id);
        }
        self.acquire_unique_key(&job);
        self.use_files(&job.spec);
        let must_wait = self.has_unfinished_parent(&job) || self.failed_parent(&job).is_some();
        let state = if must_wait { JobState::Blocked } else { self.unblocked_state(&job) };
        let id = job.id;
        let name = state.name();
        self.metrics.job_created(self.now(), &job);
        self.enter_state(job, state);
        Outcome::Submitted { id, deduplicated: false, state: name }
    }

    /// Returns the row of a job that is submitted now, in the state `Blocked`.
    pub(in crate::ledger) fn new_job(&self, position: JobPosition, submit: Submit) -> Job {
        let rerun = self.tombstones.first_retry_number(submit.id);
        Job { rerun, ..blocked_job(submit, position, self.now(), self.stamp()) }
    }

    /// Returns why a submit would be refused now. The parents in `coming` will be submitted before it.
    #[must_use]
    pub fn would_refuse(&self, submit: &Submit, coming: impl Fn(JobId) -> bool) -> Option<Refusal> {
        let mut parents = submit.spec.options().depends_on.iter().map(|parent| parent.job);
        let answer = self.find_by_idempotency_key(&submit.spec, submit.body_hash).or_else(|| {
            if !self.knows_kind_of(&submit.spec) {
                return Some(Outcome::Refused(Refusal::UnknownKind(submit.spec.kind.clone())));
            }
            let unknown = parents.find(|id| !coming(*id) && self.state_of_work(*id).is_none());
            unknown.map(|id| Outcome::Refused(Refusal::NoSuchParent(id))).or_else(|| self.unique_conflict(submit).err())
        });
        if let Some(Outcome::Refused(refusal)) = answer { Some(refusal) } else { None }
    }

    pub(in crate::ledger) fn cancel(&mut self, id: JobId, reason: Reason) -> Outcome {
        let Some(mut job) = self.take_job(id) else { return self.missing_job(id) };
        let request = self.cancel_request(reason);
        match job.state {
            JobState::Running { node, fence, .. } => {
                let takes_no_slot = !job.role().takes_slot();
                if job.cancel.is_none() {
                    job.cancel = Some(request);
                    self.services.add(&job);
                    job.changed = self.stamp();
                    if is_planted("cancel-not-kept") {
                        self.jobs.put_back(job);
                    } else {
                        self.jobs.put(job);
                    }
                } else {
                    self.jobs.put_back(job);
                }
                if takes_no_slot {
                    return self.cancel_without_slot(id);
                }
                self.events.push(Event::CancelRequested { job: id, node, fence });
                Outcome::Cancelled { now: false }
            }
            ref ended if ended.is_terminal() => {
                let state = ended.name();
                self.jobs.put_back(job);
                Outcome::Refused(Refusal::JobEnded(state))
            }
            _ => {
                job.cancel = Some(request);
                self.end_cancelled(job);
                Outcome::Cancelled { now: true }
            }
        }
    }

    pub(in crate::ledger) fn end_cancelled(&mut self, mut job: Job) {
        let reason = job.cancel.as_ref().and_then(|request| request.reason.non_empty());
        let lost_attempt = job.attempts.last().filter(|_| job.keeps_running() && job.lost_attempt().is_some());
        let reason = match lost_attempt.and_then(|attempt| self.node(attempt.node)).filter(|row| row.is_unreachable()) {
            Some(row) => why::cancel_undelivered(&row.name, reason),
            None => why::cancelled(reason),
        };
        job.error = Some(self.job_error(ErrorKind::Cancelled, reason));
        self.change_state(job, JobState::Cancelled);
    }

    pub(in crate::ledger) fn retry(&mut self, id: JobId) -> Outcome {
        let Some(job) = self.take_job(id) else { return self.missing_job(id) };
        let refusal = match job.role().repeat() {
            Repeat::Retry => self.successor_of(&job).filter(|_| job.state.is_terminal()).map(Refusal::Replaced),
            Repeat::Continue => Some(Refusal::PartOfRun(id)),
            Repeat::WithRun(run) => Some(Refusal::PartOfRun(run)),
            Repeat::ByService(name) => Some(Refusal::PartOfService(name.to_owned())),
        };
        if let Some(refusal) = refusal {
            self.jobs.put_back(job);
            return Outcome::Refused(refusal);
        }

        if !job.state.is_terminal() || job.state == JobState::Succeeded {
            let state = job.state.name();
            self.jobs.put_back(job);
            return Outcome::Refused(Refusal::JobNotEnded(state));
        }
        if let Some((parent, state)) = self.failed_parent(&job) {
            self.jobs.put_back(job);
            return Outcome::Refused(Refusal::ParentEnded(parent, state));
        }
        if let Some(holder) = self.conflicting_key_holder(&job) {
            self.jobs.put_back(job);
            return Outcome::Refused(Refusal::UniqueHeld(holder));
        }

        // The schedule looks at the state of its runs, so the job must be in its table.
        let spec = job.spec.clone();
        self.jobs.put_back(job);
        if let Err(refusal) = self.line_up_again(&spec) {
            return Outcome::Refused(refusal);
        }

        let Some(job) = self.take_job(id) else { return self.missing_job(id) };
        self.run_again(job);
        // The next record may retry a job that depends on the group.
        if self.entry_has(Feature::GroupParents) {
            self.reopen_group_of(id);
        }
        Outcome::Done
    }

    /// Lets a job that has ended begin anew.
    pub(in crate::ledger) fn run_again(&mut self, mut job: Job) {
        job.endings.extend(job.ending());
        job.replaced_by = None;
        job.rerun = job.rerun.saturating_add(1);
        let now = self.now();
        if let Some(options) = job.spec_mut().options.as_mut()
            && options.expires_at.is_some_and(|end| end <= now)
        {
            options.expires_at = None;
        }
        self.begin_anew(job, JobState::Queued);
    }

    /// Clears the end of a job. It gets the state `ready`, unless it must wait for other jobs.
    pub(super) fn begin_anew(&mut self, mut job: Job, ready: JobState) {
        job.failures = 0;
        job.losses = 0;
        job.cancel = None;
        job.error = None;
        job.finished_at = None;
        job.clear_late_at();
        self.acquire_unique_key(&job);
        self.forget_deleted_parents(&mut job);
        let state = if self.has_unfinished_parent(&job) { JobState::Blocked } else { ready };
        self.change_state(job, state);
    }

    pub(in crate::ledger) fn delete(&mut self, id: JobId) -> Outcome {
        let Some(job) = self.take_job(id) else {
            let Some(summary) = self.stored_summary(id) else { return self.missing_job(id) };
            self.delete_run_summary(id);
            self.add_tombstone(TombstoneId::Job { job: id, rerun: summary.round });
            return Outcome::Done;
        };

        let state = job.state.name();
        if !state.is_terminal() {
            self.jobs.put_back(job);
            return Outcome::Refused(Refusal::JobNotEnded(state));
        }
        let group = if self.entry_has(Feature::History) {
            self.groups.open_group(id)
        } else {
            self.groups.retaining_group(id, self.now())
        };
        if let Some(group) = group {
            self.jobs.put_back(job);
            return Outcome::Refused(Refusal::GroupNotEnded(group));
        }
        if let Some(run) = self.retaining_run(&job).or_else(|| self.retaining_parent(&job)) {
            self.jobs.put_back(job);
            return Outcome::Refused(Refusal::PartOfRun(run));
        }
        if let Some(child) = self.waiting_child_of(id).or_else(|| self.borrowing_trial(id)) {
            self.jobs.put_back(job);
            return Outcome::Refused(Refusal::JobNeeded(child));
        }

        self.remove_unique_key(&job);
        self.remove_ended_job(&job);
        self.add_tombstone(TombstoneId::Job { job: id, rerun: job.rerun });
        self.delete_rest_of_run(&job);
        Outcome::Done
    }

    /// Removes the rows of an ended job, and its entries in all indexes.
    pub(in crate::ledger) fn remove_ended_job(&mut self, job: &Job) {
        self.queues.count_out(job);
        self.groups.remove_member(job.id, job.state.name());
        self.jobs.pending_webhooks.remove(job.id);
        self.jobs.index.remove(job);
        self.jobs.last_runs.remove(job);
        self.jobs.unknown_outcomes.remove(job);
        self.jobs.decided_dependents.remove(job.id);
        self.workflows.remove_job(job);

        self.remove_rows_of(job);
        self.groups.forget_parent(job.id);
        self.events.push(Event::Forgotten(job.id));
    }

    /// The job must have left the indexes.
    pub(super) fn remove_rows_of(&mut self, job: &Job) {
        self.jobs.index.job_deleted(job.id);
        self.jobs.replaceable.remove(job);
        self.workflows.job_deleted(job.id);
        self.jobs.table.delete(job.id);
        self.delete_job_checkpoint(job.id);
        self.delete_reading(job);
        self.release_files(&job.spec);
    }

    /// Moves a job to another state. There is no other way to change the state of a stored job.
    pub(in crate::ledger) fn change_state(&mut self, job: Job, state: JobState) {
        self.unindex(&job);
        self.queues.count_out(&job);
        self.enter_state(job, state);
    }

    pub(in crate::ledger) fn enter_state(&mut self, mut job: Job, state: JobState) {
        let state = self.end_if_replaced(&mut job, state);
        let state = self.fail_if_out_of_attempts(&mut job, state);
        let state = self.end_if_node_is_absent(&mut job, state);
        let state = self.fail_if_node_is_removed(&mut job, state);
        let state = self.fail_if_run_before_restore(&mut job, state);
        job.set_held_for_peer(false);
        job.set_needs_staying_node(false);
        self.track_last_success(&mut job, &state);
        let state = self.start_without_slot(&mut job, state);
        job.changed = self.stamp();
        job.state_stamp = job.changed;
        self.use_up_allowance(&mut job);
        job.state = state;
        if job.state == JobState::Queued {
            job.queued_at = Some(self.now());
        }
        self.note_avoided_nodes(&mut job);
        self.metrics.job_entered(self.now(), &job);
        if job.state.is_terminal() {
            job.finished_at = Some(self.now());
            self.count_if_duplicate(&job);
            self.release_unique_key(&job);
            self.groups.job_ended(&job);
            self.alert_on_end(&job);
            self.services.note_end(&job);
        } else {
            job.ended_by = None;
        }
        // The deadline of a run is for its start, not for further attempts.
        if matches!(job.state, JobState::Running { .. })
            && job.role().scheduled().is_some()
            && let Some(options) = job.spec_mut().options.as_mut()
        {
            options.expires_at = None;
        }
        self.alert_on_approval(&job);
        self.note_scheduled_run(&job);
        self.create_webhook(&mut job);
        if job.has_dropped_payload() {
            drop_payload(job.spec_mut());
        }
        self.index_and_store(job);
    }

    /// Stores a job that is already in its new state, and adds it to all indexes.
    pub(super) fn index_and_store(&mut self, job: Job) {
        let name = job.state.name();
        self.queues.count_in(&job);
        self.groups.add_member(job.id, name);
        self.index(&job);
        if job.state == JobState::Blocked {
            self.block(&job);
        }
        self.groups.parent_changed(job.id, name);
        self.events.push(Event::State { job: job.id, state: name });
        self.note_step(&job);
        self.note_for_followers(&job);
        self.jobs.put(job);
    }

    fn index(&mut self, job: &Job) {
        self.queues.add(job);
        self.jobs.index.add(job);
        self.jobs.last_runs.add(job);
        self.jobs.deadlines.add(job);
        self.jobs.replaceable.add(job);
        self.jobs.pending_webhooks.add(job);
        self.jobs.unknown_outcomes.add(job);
        self.jobs.decided_dependents.add(job);
        self.alerts.add_job(job);
        self.services.add(job);
        self.workflows.add_job(job);
        self.nodes.add_job(job);
    }

    pub(in crate::ledger) fn unindex(&mut self, job: &Job) {
        self.queues.remove(job);
        self.jobs.index.remove(job);
        self.jobs.last_runs.remove(job);
        self.workflows.remove_job(job);
        self.jobs.deadlines.remove(job);
        self.jobs.replaceable.remove(job);
        self.jobs.pending_webhooks.remove(job.id);
        self.jobs.unknown_outcomes.remove(job);
        self.jobs.decided_dependents.remove(job.id);
        self.alerts.remove_job(job);
        self.services.remove(job);
        self.groups.remove_member(job.id, job.state.name());
        if job.state == JobState::Blocked {
            self.groups.remove_dependent(job.id);
        }
        self.nodes.remove_job(job);
    }

    /// Indexes all stored jobs. Returns the blocked ones, for [`Ledger::load_blocked`].
    pub(in crate::ledger) fn load_jobs(&mut self, rows: &dyn Rows) -> Result<Vec<Job>, LoadError> {
        let mut blocked = Vec::new();
        self.jobs = Jobs::load(rows)?;
        rows::each_job(rows, |job| {
            self.jobs.table.note_stored(&job);
            self.queues.count_in(&job);
            self.groups.add_member(job.id, job.state.name());
            self.index(&job);
            match job.state {
                JobState::Running { .. } => self.jobs.put_back(job),
                JobState::Blocked => blocked.push(job),
                _ => {}
            }
        })?;
        if is_planted("notices-in-memory") {
            self.jobs.pending_webhooks = PendingWebhooks::default();
        }
        Ok(blocked)
    }
}
