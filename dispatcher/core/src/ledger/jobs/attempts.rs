//! The ends of attempts, and whether another attempt follows.

use crate::ledger::{Event, Ledger};
use crate::planted::is_planted;
use relais_protocol::feature::Feature;
use relais_protocol::fields::{Fields, field};
use relais_protocol::ids::{Fence, Incarnation, JobId, NodeId};
use relais_protocol::jobs::job::{Attempt, AttemptEnd, AttemptOutcome, ErrorKind, ExternalWorker, Job, JobError};
use relais_protocol::jobs::role::rules::Starter;
use relais_protocol::jobs::spec::{Jitter, OnLost, RetryPolicy};
use relais_protocol::jobs::state::JobState;
use relais_protocol::reason::{Reason, why};
use relais_protocol::record::{Finish, Outcome, Refusal};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The maximum number of attempts in a job's row. The oldest are dropped.
pub(super) const ATTEMPTS_KEPT: usize = 50;

impl Ledger {
    /// Ends an attempt with the result that its worker reported. The result is accepted even if the attempt was
    /// declared lost, as long as no newer attempt has started and [only that loss](super::late_results) has ended the job.
    ///
    /// If a worker stopped an attempt although nobody cancelled the job, the attempt counts as lost. A node does this
    /// if it loses contact with the dispatcher or shuts down.
    pub(in crate::ledger) fn finish_attempt(&mut self, finish: Finish) -> Outcome {
        self.finish_with_delay(finish, None)
    }

    /// The same. If the attempt has failed and another one follows, `delay_ms` replaces the pause of the retry policy.
    pub(super) fn finish_with_delay(&mut self, mut finish: Finish, delay_ms: Option<u64>) -> Outcome {
        let Some(mut job) = self.take_job(finish.job) else {
            return Outcome::Refused(Refusal::NoSuchJob);
        };
        if self.is_late_result(&job, &finish) {
            self.accept_late_result(job, finish);
            return Outcome::Done;
        }
        let newest = job.attempts.last().map(|attempt| attempt.fence);
        let has_ended = job.state.is_terminal() && !is_planted("terminal-overwritten");
        let is_old = newest != Some(finish.fence) && !is_planted("late-report-accepted");
        if has_ended || is_old {
            let refusal =
                if job.state.is_terminal() { Refusal::JobEnded(job.state.name()) } else { Refusal::StaleFence };
            self.jobs.put_back(job);
            self.metrics.end_refused(self.now());
            return Outcome::Refused(refusal);
        }
        if finish.outcome == AttemptOutcome::Cancelled && job.cancel.is_none() {
            finish.outcome = AttemptOutcome::Lost;
            if let Some(error) = &mut finish.error {
                error.kind = ErrorKind::Lost;
                if self.nodes.row(finish.node).is_some_and(|row| row.fields.deadline().is_some()) {
                    error.message = self.stored_reason(why::drain_deadline());
                }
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
                self.metrics.end_refused(self.now());
                return Outcome::Refused(Refusal::StaleFence);
            }
        }
        self.end_attempt(&mut job, &finish);
        self.judge_nodes_by(&job, finish.outcome);
        job.result = finish.result;
        match finish.outcome {
            AttemptOutcome::Succeeded => {
                job.error = None;
                job.ended_by = Some(finish.fence);
                self.change_state(job, JobState::Succeeded);
            }
            AttemptOutcome::Cancelled => self.end_cancelled(job),
            AttemptOutcome::Lost => self.after_loss(job),
            AttemptOutcome::Failed | AttemptOutcome::TimedOut => self.after_failure(job, delay_ms),
        }
        Outcome::Done
    }

    /// Declares all attempts on `node` lost.
    pub(in crate::ledger) fn lose_attempts_on(&mut self, node: NodeId) {
        for job in self.nodes.jobs_on(node).map(|(job, _)| job).collect::<Vec<JobId>>() {
            self.lose_attempt(job);
        }
    }

    pub(in crate::ledger) fn lose_attempt(&mut self, id: JobId) {
        let Some(mut job) = self.take_job(id) else { return };
        let JobState::Running { node, fence, incarnation } = job.state else {
            self.jobs.put_back(job);
            return;
        };
        let now = self.now();
        let error = self.job_error(ErrorKind::Lost, self.why_lost(node, incarnation));
        if let Some(attempt) = job.attempts.last_mut() {
            self.metrics.attempt_ended(now, attempt.started_at, AttemptOutcome::Lost);
            attempt.end = Some(AttemptEnd {
                finished_at: now,
                outcome: AttemptOutcome::Lost,
                exit_code: None,
                signal: None,
                error: Some(error),
                progress: None,
                output_tail: Vec::new(),
            });
        }
        self.events.push(Event::AttemptLost { job: id, node, fence });
        self.after_loss(job);
    }

    pub(super) fn end_attempt(&mut self, job: &mut Job, finish: &Finish) {
        let now = self.now();
        if let Some(attempt) = job.attempts.last_mut() {
            if attempt.end.is_none() && job.spec.role().counts_as_work() {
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
            attempt.fields.inherit(&finish.fields);
        }
    }

    fn after_loss(&mut self, mut job: Job) {
        job.losses += u16::from(!is_planted("losses-not-counted"));
        let policy = job.spec.options().retry.clone();
        if job.cancel.is_some() {
            self.end_cancelled(job);
        } else if policy.on_lost == OnLost::Fail {
            self.fail_as_lost(job, ErrorKind::Lost, why::lost_without_retry());
        } else if job.losses > policy.max_lost {
            let last = job.attempts.last().and_then(|attempt| attempt.end.as_ref()?.error.as_ref());
            let reason = why::lost_too_often(job.losses, policy.max_lost, last.map(|error| &error.message));
            self.fail_as_lost(job, ErrorKind::LostTooOften, reason);
        } else {
            self.change_state(job, JobState::Queued);
        }
    }

    fn after_failure(&mut self, mut job: Job, delay_ms: Option<u64>) {
        job.failures += 1 + u16::from(is_planted("failure-counted-twice"));
        let policy = job.spec.options().retry.clone();
        let end = job.attempts.last().and_then(|attempt| attempt.end.clone());
        if job.cancel.is_some() {
            self.end_cancelled(job);
            return;
        }
        let ends_job = end.as_ref().is_some_and(|end| is_final(&policy, end.error.as_ref(), end.exit_code));
        if job.failures >= policy.max_attempts || ends_job {
            job.ended_by = job.attempts.last().map(|attempt| attempt.fence);
            self.fail(job, self.final_error(end.and_then(|end| end.error)));
            return;
        }
        let (kept, number) = (job.attempts.len(), job.attempts.last().map_or(0, |last| last.number));
        let number = if self.numbers_all_attempts() { u64::from(number) } else { kept as u64 };
        let wait = if policy.initial_interval_ms == 0 && self.numbers_all_attempts() {
            0
        } else {
            retry_wait_ms(&policy, job.failures, xxh3_64_with_seed(&job.id.0.to_be_bytes(), number))
        };
        let at = self.now().plus(delay_ms.unwrap_or(wait).max(self.may_still_run_ms(&job)));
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
        job.error = Some(self.job_error(ErrorKind::LostTooOften, why::out_of_attempts(u16::MAX)));
        JobState::Failed
    }

    fn fail_as_lost(&mut self, job: Job, kind: ErrorKind, reason: Reason) {
        let accepts_late_result =
            self.entry_has(Feature::AtMostOnce) && !job.role().merge_rule().is_replaced_when_it_ends;
        let reason = if accepts_late_result { why::outcome_unknown(reason) } else { reason };
        self.fail(job, self.job_error(kind, reason));
    }

    /// Returns the error of a job whose last attempt failed with `reported`.
    pub(super) fn final_error(&self, reported: Option<JobError>) -> JobError {
        reported.unwrap_or_else(|| self.job_error(ErrorKind::Exit, why::failed()))
    }

    fn fail(&mut self, mut job: Job, error: JobError) {
        job.error = Some(error);
        self.change_state(job, JobState::Failed);
    }

    /// Starts an attempt on a node, or at an external worker. Returns its fencing token.
    pub(in crate::ledger) fn start_attempt(
        &mut self,
        mut job: Job,
        node: NodeId,
        incarnation: Incarnation,
        external_worker: Option<Box<ExternalWorker>>,
    ) -> Fence {
        let id = job.id;
        // After a merge, the last attempt need not have the highest fencing token.
        job.attempts.sort_by_key(|attempt| attempt.fence);
        let number = match job.role().starter() {
            Starter::Service => self.next_attempt_of_services(),
            Starter::Queue | Starter::Itself => job.attempts.last().map_or(1, |last| last.number.saturating_add(1)),
        };
        let units = self.nodes.choose_units(node, &job.spec.options().requires);
        let is_timed_by_worker = external_worker.is_some()
            && job.spec.options().timeout_ms.is_some()
            && self.entry_has(Feature::UndisturbedAttempts);
        let fields = Fields::default()
            .with_optional(units.filter(|units| !units.is_empty()).map(field::Units))
            .with_optional(self.is_irreplaceable(&job).then_some(field::KeepsRunning(())))
            .with_optional(self.is_immovable_instance(&job, node).then_some(field::CannotMove(())))
            .with_optional(is_timed_by_worker.then_some(field::TimedByWorker(())));
        let epoch = self.dispatcher_term().epoch;
        let fence = Fence::new(epoch, number);
        self.metrics.attempt_started(self.now(), job.queued_at.unwrap_or(job.created_at));
        let surplus = (job.attempts.len() + 1).saturating_sub(ATTEMPTS_KEPT);
        job.attempts.drain(..surplus);
        job.attempts.push(Attempt {
            number,
            node,
            epoch,
            fence,
            started_at: self.now(),
            end: None,
            external_worker,
            fields,
        });
        self.change_state(job, JobState::Running { node, incarnation, fence });
        self.events.push(Event::Started { job: id, node, incarnation, fence });
        fence
    }
}

pub(super) fn is_final(policy: &RetryPolicy, says: Option<&JobError>, exit_code: Option<i32>) -> bool {
    if is_planted("final-end-retried") {
        return false;
    }
    if says.is_some_and(|error| error.kind == ErrorKind::WorkerFinal) {
        return true;
    }
    policy.non_retryable.iter().any(|rule| match rule.strip_prefix("exit:") {
        Some(code) => exit_code.is_some_and(|exit| code == exit.to_string()),
        None => says.is_some_and(|error| match rule.strip_prefix("worker:") {
            Some(name) => error.kind == ErrorKind::Worker && error.message.error_class().as_deref() == Some(name),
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
