//! The life of a job: submit, cancel, retry, delete, and the end of its attempts.
//!
//! All state changes go through [`Ledger::change_state`], which keeps the indexes up to date. The start of an attempt
//! is in [`placement`](super::placement).

use super::job_rows;
use super::job_table::JobTable;
use super::nodes::RunningAttempt;
use super::resources::Resources;
use super::{Event, Ledger, LoadError};
use crate::planted::is_planted;
use crate::rows::Rows;
use relais_protocol::feature::Feature;
use relais_protocol::fields::Field;
use relais_protocol::history::Stamp;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::job::{AttemptEnd, AttemptOutcome, Cancel, ErrorKind, Job, JobError, JobPosition};
use relais_protocol::merge::TombstoneId;
use relais_protocol::record::{Finish, Outcome, Refusal, Submit};
use relais_protocol::spec::{Jitter, OnDisconnect, OnLost, RetryPolicy};
use relais_protocol::state::JobState;
use xxhash_rust::xxh3::xxh3_64_with_seed;

impl Ledger {
    /// Returns the version stamp for rows that change now.
    pub(super) fn stamp(&self) -> Stamp {
        (self.head.dispatcher_term.generation, self.applied)
    }

    pub(super) fn submit(&mut self, position: JobPosition, mut submit: Submit) -> Outcome {
        if let Some(known) = self.jobs.read(&self.overlay, submit.id) {
            return Outcome::Submitted { id: known.id, deduplicated: true, state: known.state.name() };
        }
        if let Some(known) = self.find_by_idempotency_key(&submit.spec, submit.body_hash) {
            return known;
        }
        if !self.is_known_kind(&submit.spec.kind) {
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
        self.set_late_at(&mut submit.spec);
        let now = self.head.now;
        let job = Job {
            id: submit.id,
            place: position,
            submitted_by: submit.submitted_by,
            body_hash: submit.body_hash,
            created_at: now,
            queued_at: None,
            finished_at: None,
            state: JobState::Blocked,
            attempts: Vec::new(),
            failures: 0,
            losses: 0,
            cancel: None,
            error: None,
            result: None,
            changed: self.stamp(),
            submit_stamp: self.stamp(),
            state_stamp: self.stamp(),
            ended_by: None,
            rerun: self.tombstones.first_retry_number(submit.id),
            endings: Vec::new(),
            alias_of: None,
            replaced_by: None,
            notice: None,
            spec: submit.spec,
        };
        if let Some(replaced) = replaced {
            self.replace_key_holder(replaced, job.id);
        }
        self.acquire_unique_key(&job);
        self.use_files(&job.spec);
        let must_wait = self.has_unfinished_parent(&job) || self.failed_parent(&job).is_some();
        let state = if must_wait { JobState::Blocked } else { self.unblocked_state(&job) };
        let id = job.id;
        let name = state.name();
        self.metrics.job_created(self.head.now);
        self.enter_state(job, state);
        Outcome::Submitted { id, deduplicated: false, state: name }
    }

    /// Returns why a submit would be refused now. The parents in `coming` will be submitted before it.
    #[must_use]
    pub fn would_refuse(&self, submit: &Submit, coming: impl Fn(JobId) -> bool) -> Option<Refusal> {
        let mut parents = submit.spec.options().depends_on.iter().map(|parent| parent.job);
        let answer = self.find_by_idempotency_key(&submit.spec, submit.body_hash).or_else(|| {
            if !self.is_known_kind(&submit.spec.kind) {
                return Some(Outcome::Refused(Refusal::UnknownKind(submit.spec.kind.clone())));
            }
            let unknown = parents.find(|id| !coming(*id) && self.state_of_work(*id).is_none());
            unknown.map(|id| Outcome::Refused(Refusal::NoSuchParent(id))).or_else(|| self.unique_conflict(submit).err())
        });
        if let Some(Outcome::Refused(refusal)) = answer { Some(refusal) } else { None }
    }

    pub(super) fn cancel(&mut self, id: JobId, reason: String) -> Outcome {
        let Some(mut job) = self.take_job(id) else { return self.missing_job(id) };
        let request = Cancel { at: self.head.now, reason };
        match job.state {
            JobState::Running { node, fence, .. } => {
                if job.cancel.is_none() {
                    job.cancel = Some(request);
                    job.changed = self.stamp();
                    if is_planted("cancel-not-kept") {
                        self.jobs.put_back(job);
                    } else {
                        self.jobs.put(job);
                    }
                } else {
                    self.jobs.put_back(job);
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

    pub(super) fn end_cancelled(&mut self, mut job: Job) {
        let reason = job.cancel.as_ref().map_or("", |request| &request.reason);
        let message = if reason.is_empty() { "cancelled".to_owned() } else { format!("cancelled: {reason}") };
        job.error = Some(JobError { kind: ErrorKind::Cancelled, message });
        self.change_state(job, JobState::Cancelled);
    }

    pub(super) fn retry(&mut self, id: JobId) -> Outcome {
        let Some(mut job) = self.take_job(id) else { return self.missing_job(id) };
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
        job.endings.extend(job.ending());
        job.replaced_by = None;
        job.rerun = job.rerun.saturating_add(1);
        job.failures = 0;
        job.losses = 0;
        job.cancel = None;
        job.error = None;
        job.finished_at = None;
        let now = self.head.now;
        if let Some(options) = job.spec.options.as_mut()
            && options.expires_at.is_some_and(|end| end <= now)
        {
            options.expires_at = None;
        }
        job.spec.fields.retain(|field| !matches!(field, Field::LateAt(_)));
        self.acquire_unique_key(&job);
        self.forget_deleted_parents(&mut job);
        let state = if self.has_unfinished_parent(&job) { JobState::Blocked } else { JobState::Queued };
        self.change_state(job, state);
        // The next record may retry a job that depends on the group.
        if self.entry_has(Feature::GroupParents) {
            self.reopen_group_of(id);
        }
        Outcome::Done
    }

    pub(super) fn delete(&mut self, id: JobId) -> Outcome {
        let Some(job) = self.take_job(id) else { return self.missing_job(id) };
        let state = job.state.name();
        if !state.is_terminal() {
            self.jobs.put_back(job);
            return Outcome::Refused(Refusal::JobNotEnded(state));
        }
        if let Some(group) = self.groups.retaining_group(id, self.head.now) {
            self.jobs.put_back(job);
            return Outcome::Refused(Refusal::GroupNotEnded(group));
        }
        if let Some(child) = self.waiting_child_of(id) {
            self.jobs.put_back(job);
            return Outcome::Refused(Refusal::JobNeeded(child));
        }
        self.ready_queues.count(&job.spec.queue, Some(state), None);
        self.groups.remove_member(id, state);
        self.remove_unique_key(&job);
        self.pending_webhooks.remove(id);
        self.jobs.delete(id);
        self.delete_job_checkpoint(id);
        self.release_files(&job.spec);
        self.dependencies.remove_parent(id);
        self.add_tombstone(TombstoneId::Job { job: id, rerun: job.rerun });
        self.events.push(Event::Forgotten(id));
        Outcome::Done
    }

    /// Moves a job to another state. There is no other way to change the state of a stored job.
    pub(super) fn change_state(&mut self, job: Job, state: JobState) {
        self.unindex(&job);
        self.ready_queues.count(&job.spec.queue, Some(job.state.name()), None);
        self.enter_state(job, state);
    }

    pub(super) fn enter_state(&mut self, mut job: Job, state: JobState) {
        let state = self.fail_if_out_of_attempts(&mut job, state);
        let state = self.fail_if_node_is_removed(&mut job, state);
        job.changed = self.stamp();
        job.state_stamp = job.changed;
        job.state = state;
        if job.state == JobState::Queued {
            job.queued_at = Some(self.head.now);
        }
        self.metrics.job_entered(self.head.now, job.state.name());
        if job.state.is_terminal() {
            job.finished_at = Some(self.head.now);
            self.release_unique_key(&job);
            self.groups.job_ended(&job);
            self.alert_on_end(&job);
        } else {
            job.ended_by = None;
        }
        // The deadline of a run is for its start, not for further attempts.
        if matches!(job.state, JobState::Running { .. })
            && job.spec.fields.run().is_some()
            && let Some(options) = job.spec.options.as_mut()
        {
            options.expires_at = None;
        }
        self.note_run(&job);
        self.create_webhook(&mut job);
        self.index_and_store(job);
    }

    /// Stores a job that is already in its new state, and adds it to all indexes.
    pub(super) fn index_and_store(&mut self, job: Job) {
        let name = job.state.name();
        self.ready_queues.count(&job.spec.queue, None, Some(name));
        self.groups.add_member(job.id, name);
        self.index(&job);
        if job.state == JobState::Blocked {
            self.block(&job);
        }
        self.dependencies.state_changed(job.id, name);
        self.events.push(Event::State { job: job.id, state: name });
        self.jobs.put(job);
    }

    fn index(&mut self, job: &Job) {
        self.ready_queues.add(job);
        self.deadlines.add(job);
        self.pending_webhooks.add(job);
        self.alerts.add_job(job);
        if let JobState::Running { node, fence, .. } = job.state {
            let options = job.spec.options();
            let demand = Resources::required_by(&options.requires);
            let attempt = RunningAttempt { fence, demand, on_disconnect: options.on_disconnect };
            self.nodes.occupy(node, job.id, attempt);
        }
    }

    pub(super) fn unindex(&mut self, job: &Job) {
        self.ready_queues.remove(job);
        self.deadlines.remove(job);
        self.pending_webhooks.remove(job.id);
        self.alerts.remove_job(job);
        self.groups.remove_member(job.id, job.state.name());
        if job.state == JobState::Blocked {
            self.dependencies.remove(job.id);
        }
        if let JobState::Running { node, .. } = job.state {
            self.nodes.release(node, job.id);
        }
    }

    /// Indexes all stored jobs. Returns the blocked ones, for [`Ledger::load_blocked`].
    pub(super) fn load_jobs(&mut self, rows: &dyn Rows) -> Result<Vec<Job>, LoadError> {
        let mut blocked = Vec::new();
        self.jobs = JobTable::over(rows);
        job_rows::each_job(rows, |job| {
            self.jobs.note_stored(&job);
            self.ready_queues.count(&job.spec.queue, None, Some(job.state.name()));
            self.groups.add_member(job.id, job.state.name());
            self.index(&job);
            match job.state {
                JobState::Running { .. } => self.jobs.put_back(job),
                JobState::Blocked => blocked.push(job),
                _ => {}
            }
        })?;
        Ok(blocked)
    }

    /// Ends an attempt with the result that its worker reported. The result is accepted even if the attempt was
    /// declared lost, as long as no newer attempt has started and the job has not ended.
    ///
    /// If a worker stopped an attempt although nobody cancelled the job, the attempt counts as lost. A node does this
    /// if it loses contact with the dispatcher or shuts down.
    pub(super) fn finish_attempt(&mut self, mut finish: Finish) -> Outcome {
        let Some(mut job) = self.take_job(finish.job) else {
            return Outcome::Refused(Refusal::NoSuchJob);
        };
        let newest = job.attempts.last().map(|attempt| attempt.fence);
        let has_ended = job.state.is_terminal() && !is_planted("terminal-overwritten");
        let is_old = newest != Some(finish.fence) && !is_planted("late-report-accepted");
        if has_ended || is_old {
            let refusal =
                if job.state.is_terminal() { Refusal::JobEnded(job.state.name()) } else { Refusal::StaleFence };
            self.jobs.put_back(job);
            self.metrics.end_refused(self.head.now);
            return Outcome::Refused(refusal);
        }
        if finish.outcome == AttemptOutcome::Cancelled && job.cancel.is_none() {
            finish.outcome = AttemptOutcome::Lost;
            if let Some(error) = &mut finish.error {
                error.kind = ErrorKind::Lost;
            }
        }
        match job.attempts.last().and_then(|attempt| attempt.end.as_ref()).map(|end| end.outcome) {
            None => {}
            Some(AttemptOutcome::Lost) if finish.outcome != AttemptOutcome::Lost => {
                job.losses = job.losses.saturating_sub(1);
            }
            // Workers may repeat a result. It counts only once.
            Some(_) => {
                self.jobs.put_back(job);
                self.metrics.end_refused(self.head.now);
                return Outcome::Refused(Refusal::StaleFence);
            }
        }
        self.end_attempt(&mut job, &finish);
        job.result = finish.result;
        match finish.outcome {
            AttemptOutcome::Succeeded => {
                job.error = None;
                job.ended_by = Some(finish.fence);
                self.change_state(job, JobState::Succeeded);
            }
            AttemptOutcome::Cancelled => self.end_cancelled(job),
            AttemptOutcome::Lost => self.after_loss(job),
            AttemptOutcome::Failed | AttemptOutcome::TimedOut => self.after_failure(job),
        }
        Outcome::Done
    }

    /// Declares the attempts on `node` lost. Unless `all` is set, jobs with `on_disconnect: continue` are left out.
    pub(super) fn lose_attempts_on(&mut self, node: NodeId, all: bool) {
        let spared = |on_disconnect| !all && on_disconnect == OnDisconnect::Continue;
        let running = self.nodes.running(node).filter(|(_, attempt)| !spared(attempt.on_disconnect));
        for job in running.map(|(job, _)| job).collect::<Vec<JobId>>() {
            self.lose_attempt(job);
        }
    }

    pub(super) fn lose_attempt(&mut self, id: JobId) {
        let Some(mut job) = self.take_job(id) else { return };
        let JobState::Running { node, fence, incarnation } = job.state else {
            self.jobs.put_back(job);
            return;
        };
        let now = self.head.now;
        let message = self.why_lost(node, incarnation).to_owned();
        if let Some(attempt) = job.attempts.last_mut() {
            self.metrics.attempt_ended(now, attempt.started_at, AttemptOutcome::Lost);
            attempt.end = Some(AttemptEnd {
                finished_at: now,
                outcome: AttemptOutcome::Lost,
                exit_code: None,
                signal: None,
                error: Some(JobError { kind: ErrorKind::Lost, message }),
                progress: None,
                output_tail: Vec::new(),
            });
        }
        self.events.push(Event::AttemptLost { job: id, node, fence });
        self.after_loss(job);
    }

    pub(super) fn end_attempt(&mut self, job: &mut Job, finish: &Finish) {
        let now = self.head.now;
        if let Some(attempt) = job.attempts.last_mut() {
            if attempt.end.is_none() {
                self.metrics.attempt_ended(now, attempt.started_at, finish.outcome);
            }
            attempt.end = Some(AttemptEnd {
                finished_at: now,
                outcome: finish.outcome,
                exit_code: finish.exit_code,
                signal: finish.signal,
                error: finish.error.clone(),
                progress: finish.progress.clone(),
                output_tail: finish.output_tail.clone(),
            });
        }
    }

    fn after_loss(&mut self, mut job: Job) {
        job.losses += u16::from(!is_planted("losses-not-counted"));
        let policy = job.spec.options().retry.clone();
        if job.cancel.is_some() {
            self.end_cancelled(job);
        } else if policy.on_lost == OnLost::Fail {
            self.fail(job, ErrorKind::Lost, "its attempt was lost, and `on_lost` is `fail`".to_owned());
        } else if job.losses > policy.max_lost {
            let last = job.attempts.last().and_then(|attempt| attempt.end.as_ref()?.error.as_ref());
            let last = last.map_or_else(String::new, |error| format!("; of the last: {}", error.message));
            let message = format!("{} attempts were lost, `max_lost` is {}{last}", job.losses, policy.max_lost);
            self.fail(job, ErrorKind::LostTooOften, message);
        } else {
            self.change_state(job, JobState::Queued);
        }
    }

    fn after_failure(&mut self, mut job: Job) {
        job.failures += 1 + u16::from(is_planted("failure-counted-twice"));
        let policy = job.spec.options().retry.clone();
        let end = job.attempts.last().and_then(|attempt| attempt.end.clone());
        if job.cancel.is_some() {
            self.end_cancelled(job);
            return;
        }
        if job.failures >= policy.max_attempts || end.as_ref().is_some_and(|end| is_final(&policy, end)) {
            let error = end.and_then(|end| end.error);
            let error = error.unwrap_or(JobError { kind: ErrorKind::Exit, message: "it failed".into() });
            job.ended_by = job.attempts.last().map(|attempt| attempt.fence);
            self.fail(job, error.kind, error.message);
            return;
        }
        let (kept, number) = (job.attempts.len(), job.attempts.last().map_or(0, |last| last.number));
        let number = if self.numbers_all_attempts() { u64::from(number) } else { kept as u64 };
        let wait = if policy.initial_interval_ms == 0 && self.numbers_all_attempts() {
            0
        } else {
            retry_wait_ms(&policy, job.failures, xxh3_64_with_seed(&job.id.0.to_be_bytes(), number))
        };
        let at = self.head.now.plus(wait);
        self.change_state(job, JobState::Retrying { at });
    }

    /// Returns whether all attempts of a job have their own number, no matter how many there are. Earlier rules reuse
    /// the fencing token after the last number, stop spreading the retry delays after as many attempts as the row
    /// keeps, and turn a delay of 0 into the longest one after very many failures.
    fn numbers_all_attempts(&self) -> bool {
        self.entry_has(Feature::AllAttemptsNumbered)
    }

    /// Returns `state`, or `Failed` if the job would wait for another attempt but has no attempt number left. Two
    /// attempts with the same fencing token could not be told apart.
    pub(super) fn fail_if_out_of_attempts(&self, job: &mut Job, state: JobState) -> JobState {
        let waits = matches!(state, JobState::Queued | JobState::Retrying { .. });
        let is_spent = job.attempts.last().is_some_and(|last| last.number == u16::MAX);
        if !(waits && is_spent && self.numbers_all_attempts()) {
            return state;
        }
        let message = format!("it had {} attempts, and no job can have more; submit it anew", u16::MAX);
        job.error = Some(JobError { kind: ErrorKind::LostTooOften, message });
        JobState::Failed
    }

    fn fail(&mut self, mut job: Job, kind: ErrorKind, message: String) {
        job.error = Some(JobError { kind, message });
        self.change_state(job, JobState::Failed);
    }
}

fn is_final(policy: &RetryPolicy, end: &AttemptEnd) -> bool {
    let says = end.error.as_ref();
    if is_planted("final-end-retried") {
        return false;
    }
    if says.is_some_and(|error| error.kind == ErrorKind::WorkerFinal) {
        return true;
    }
    policy.non_retryable.iter().any(|rule| match rule.strip_prefix("exit:") {
        Some(code) => end.exit_code.is_some_and(|exit| code == exit.to_string()),
        None => says.is_some_and(|error| match rule.strip_prefix("worker:") {
            Some(name) => error.kind == ErrorKind::Worker && error.message.split(": ").next() == Some(name),
            None => error.kind.as_str() == rule,
        }),
    })
}

/// Returns the delay before the next attempt, after `failures` failures. It grows exponentially up to a maximum. With
/// full jitter, `dice` selects a value between 0 and that delay ("Exponential Backoff And Jitter", M. Brooker, 2015).
#[must_use]
pub(super) fn retry_wait_ms(policy: &RetryPolicy, failures: u16, dice: u64) -> u64 {
    let factor = f64::from(policy.backoff_permille) / 1_000.0;
    let wait = policy.initial_interval_ms as f64 * factor.powi(i32::from(failures) - 1);
    let wait =
        if wait.is_finite() { wait.min(policy.maximum_interval_ms as f64) as u64 } else { policy.maximum_interval_ms };
    match policy.jitter {
        Jitter::None => wait,
        Jitter::Full => dice % (wait + 1),
    }
}
