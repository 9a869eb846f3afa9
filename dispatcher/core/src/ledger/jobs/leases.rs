//! Leases of external workers, which are not part of a node and ask for jobs themselves.
//!
//! A lease is granted when its record is applied, by the same order, limits and rates as the placement on nodes. The
//! dispatcher keeps the time of each lease. The ledger only learns that a lease has ended.

use super::attempts::is_final;
use crate::ledger::{Event, Ledger};
use relais_protocol::feature::{Feature, RULES};
use relais_protocol::fields::field;
use relais_protocol::ids::{Fence, JobId, LeaseRequestId, NodeId};
use relais_protocol::jobs::job::{AttemptOutcome, ErrorKind, ExternalWorker, Job, JobError};
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::lease::{EndDetails, LeaseEnd, LeaseNote, LeaseOutcome};
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::jobs::state::{JobState, StateName};
use relais_protocol::reason::{Reason, why};
use relais_protocol::record::{Finish, Outcome, Refusal};
use relais_protocol::time::{UnixMs, duration_text};
use std::collections::BTreeSet;

/// The time that an external attempt gets in addition to its time-out, in ms. The worker stops the attempt by its own
/// clock, and may have to report it to a new dispatcher with yet another clock.
const TIMEOUT_GRACE_MS: u64 = 1_000;
/// A worker's timer can run ahead of the ledger's time: by a hundredth of the time-out, up to so many ms.
const TIMER_EARLY_MS_MAX: u64 = 250;

/// The timeouts that the ledger enforces itself, such as those of approvals.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Deadlines(BTreeSet<(UnixMs, JobId)>);

/// Returns the time-out of the running attempt if it is external, or belongs to a job without a slot.
fn deadline(job: &Job) -> Option<(UnixMs, JobId)> {
    let JobState::Running { node: NodeId::EXTERNAL_WORKER, .. } = job.state else { return None };
    if let Some(ms) = job.spec.fields.timeout()
        && !job.has_timed_out()
    {
        return Some((job.attempts.last()?.started_at.plus(*ms), job.id));
    }

    let timeout_ms = job.spec.options().timeout_ms?;
    Some((job.attempts.last()?.started_at.plus(timeout_ms).plus(TIMEOUT_GRACE_MS), job.id))
}

fn is_timed_by_worker(job: &Job) -> bool {
    job.attempts.last().is_some_and(|last| last.fields.timed_by_worker().is_some())
}

fn outlasts_timeout(job: &Job) -> bool {
    job.attempts.last().is_some_and(|last| last.fields.outlasts_timeout().is_some())
}

impl Deadlines {
    pub(super) fn add(&mut self, job: &Job) {
        self.0.extend(deadline(job).filter(|_| !is_timed_by_worker(job)));
    }

    pub(super) fn remove(&mut self, job: &Job) {
        deadline(job).map(|at| self.0.remove(&at));
    }

    pub(super) fn next(&self) -> Option<UnixMs> {
        self.0.first().map(|(at, _)| *at)
    }

    fn pop_expired(&mut self, now: UnixMs) -> Option<JobId> {
        let first = *self.0.first().filter(|(at, _)| *at <= now)?;
        self.0.remove(&first);
        Some(first.1)
    }
}

impl Ledger {
    /// Ends an external attempt. The result is accepted while the attempt runs, and as a [late result](super::late_results).
    /// A success is also accepted until the next attempt starts.
    /// A repeated report gets the same answer as the first one.
    pub(in crate::ledger) fn end_lease(&mut self, end: LeaseEnd, details: EndDetails) -> Outcome {
        let Some(mut job) = self.take_job(end.job) else { return Outcome::Refused(Refusal::NoSuchJob) };
        let runs = matches!(job.state, JobState::Running { node: NodeId::EXTERNAL_WORKER, fence, .. } if fence == end.fence)
            && job.role().takes_slot();
        if !runs {
            let late =
                Finish { output_tail: details.output_tail, ..finish_from_lease(end.clone(), self.rules_in_force()) };
            let was_leased = job.attempts.last().is_some_and(|last| last.external_worker.is_some());
            if was_leased && self.is_late_result(&job, &late) {
                self.accept_late_result(job, late);
                return self.jobs.state(&self.overlay, end.job).map_or(Outcome::Done, Outcome::LeaseEnded);
            }

            // A late failure may only say that the worker has stopped the job, so the retry goes ahead.
            if was_leased && late.outcome == AttemptOutcome::Succeeded && self.is_not_yet_replaced(&job, end.fence) {
                self.jobs.put_back(job);
                self.finish_attempt(late);
                return self.jobs.state(&self.overlay, end.job).map_or(Outcome::Done, Outcome::LeaseEnded);
            }

            let outcome = match is_repeated(&job, &end) {
                true => Outcome::LeaseEnded(job.state.name()),
                false => {
                    self.metrics.end_refused(self.now());
                    Outcome::Refused(Refusal::LeaseOver)
                }
            };
            self.jobs.put_back(job);
            return outcome;
        }
        let id = job.id;
        let mut finish = Finish { output_tail: details.output_tail, ..finish_from_lease(end, self.rules_in_force()) };
        if self.entry_has(Feature::ReportedTimeouts)
            && has_reached_timeout(&job, self.now())
            && let Some(error) = as_timeout(&job, &finish, self.rules_in_force())
        {
            finish.outcome = AttemptOutcome::TimedOut;
            finish.error = Some(error);
        }

        match finish.outcome {
            AttemptOutcome::Cancelled => {
                self.end_attempt(&mut job, &finish);
                let later = details.delay_ms.map(|ms| JobState::Retrying { at: self.now().plus(ms) });
                match job.cancel {
                    Some(_) => self.end_cancelled(job),
                    None => self.change_state(job, later.unwrap_or(JobState::Queued)),
                }
            }
            outcome => {
                if outcome == AttemptOutcome::Lost {
                    self.metrics.outside_lease_ended(self.now());
                    self.events.push(Event::AttemptLost {
                        job: id,
                        node: NodeId::EXTERNAL_WORKER,
                        fence: finish.fence,
                    });
                }
                self.jobs.put_back(job);
                self.finish_with_delay(finish, details.delay_ms);
            }
        }
        self.jobs.state(&self.overlay, id).map_or(Outcome::Done, Outcome::LeaseEnded)
    }

    pub(in crate::ledger) fn end_leases(&mut self, ends: Vec<LeaseEnd>) -> Outcome {
        let states = ends.into_iter().map(|end| match self.end_lease(end, EndDetails::default()) {
            Outcome::LeaseEnded(state) => Some(state),
            // The job was deleted together with its outcome.
            Outcome::Done => Some(StateName::Succeeded),
            _ => None,
        });
        Outcome::LeasesEnded(states.collect())
    }

    pub(in crate::ledger) fn note_output_node(&mut self, id: JobId, fence: Fence, node: NodeId) -> Outcome {
        let Some(mut job) = self.take_job(id) else { return Outcome::Refused(Refusal::NoSuchJob) };
        let Some(attempt) = job.attempts.iter_mut().find(|attempt| attempt.fence == fence) else {
            self.jobs.put_back(job);
            return Outcome::Refused(Refusal::LeaseOver);
        };
        attempt.fields.set(field::OutputAt(node));
        job.changed = self.stamp();
        self.jobs.put(job);
        Outcome::Done
    }

    pub(in crate::ledger) fn note_on_lease(&mut self, id: JobId, fence: Fence, note: LeaseNote) -> Outcome {
        if self.external_worker(id, fence).is_none() {
            return Outcome::Refused(Refusal::LeaseOver);
        }
        let Some(mut job) = self.take_job(id) else { return Outcome::Refused(Refusal::NoSuchJob) };
        if let Some(attempt) = job.attempts.last_mut() {
            match note {
                LeaseNote::OutlastsTimeout => attempt.fields.set(field::OutlastsTimeout(())),
                LeaseNote::Avoid(labels) => attempt.fields.set(field::AvoidedLabels(labels)),
            }
        }
        job.changed = self.stamp();
        self.jobs.put(job);
        Outcome::Done
    }

    /// Ends the external attempts that have timed out.
    pub(in crate::ledger) fn time_out_leases(&mut self) {
        while self.transitions_left > 0
            && let Some(id) = self.jobs.deadlines.pop_expired(self.now())
        {
            self.use_transition();
            let Some(job) = self.jobs.read(&self.overlay, id) else { continue };
            if job.spec.fields.timeout().is_some() {
                self.time_out_without_slot(id);
                continue;
            }

            if let Some(finish) = self.timeout_result(&job) {
                self.finish_attempt(finish);
            }
        }
    }

    /// Returns the result with which the running attempt of a job times out.
    pub(crate) fn timeout_result(&self, job: &Job) -> Option<Finish> {
        let JobState::Running { fence, .. } = job.state else { return None };
        let timeout = duration_text(job.spec.options().timeout_ms?);
        let reason = match job.role() {
            JobRole::Approval(_) => why::unanswered(timeout),
            _ => why::timed_out(timeout, None::<Reason>),
        };
        let error = Some(self.job_error(ErrorKind::Timeout, reason));
        Some(Finish { error, ..new_finish(job.id, fence, AttemptOutcome::TimedOut) })
    }

    /// If an external attempt has reached its timeout at `now`, returns how much of its grace period is left, in ms.
    pub(crate) fn timeout_grace_left_ms(&self, id: JobId, fence: Fence, now: UnixMs) -> Option<u64> {
        let (job, _) = self.running_job(id, fence).filter(|(job, _)| !outlasts_timeout(job))?;
        let (end, _) = deadline(job).filter(|_| is_timed_by_worker(job) && has_reached_timeout(job, now))?;
        Some(end.since(now))
    }

    /// Returns how long an external worker may go on with the attempt that has just ended, in ms.
    ///
    /// If a time-out is found late, the cluster's clock may have jumped ahead. By its own clock, the worker then still has
    /// time, and only the end of its lease stops it.
    pub(super) fn may_still_run_ms(&self, job: &Job) -> u64 {
        let is_late =
            deadline(job).is_some_and(|(at, _)| self.now().since(at) > TIMEOUT_GRACE_MS) && !outlasts_timeout(job);
        let attempt = job.attempts.last().filter(|_| is_late && self.entry_has(Feature::Tasks));
        let timed_out =
            attempt.filter(|last| last.end.as_ref().is_some_and(|end| end.outcome == AttemptOutcome::TimedOut));
        timed_out.and_then(|last| last.external_worker.as_ref()).map_or(0, |worker| worker.lease_ms + TIMEOUT_GRACE_MS)
    }

    /// Returns whether jobs of this kind can run: on any node, on an external worker, or on a known node that offers
    /// the kind, even if it is offline.
    #[must_use]
    pub fn is_known_kind(&self, kind: &str) -> bool {
        let is_offered = || self.nodes.rows().any(|row| row.facts.kinds.iter().any(|offered| offered == kind));
        JobKind::named(kind).has_reserved_name() || is_offered()
    }

    /// Like [`Ledger::is_known_kind`], but also knows the jobs with SQL.
    #[must_use]
    pub fn knows_kind_of(&self, spec: &JobSpec) -> bool {
        spec.kind().is_built_in() || self.is_known_kind(&spec.kind)
    }

    /// Returns the lease of a running external attempt, and whether its cancellation was requested.
    #[must_use]
    pub fn external_worker(&self, job: JobId, fence: Fence) -> Option<(&ExternalWorker, bool)> {
        let job = self.jobs.in_memory(job)?;
        let attempt = job.attempts.last().filter(|last| last.fence == fence && last.end.is_none())?;
        Some((attempt.external_worker.as_deref()?, job.cancel.is_some()))
    }

    /// Returns the running attempts that were granted to a request.
    #[must_use]
    pub fn granted_to(&self, ask: LeaseRequestId) -> Vec<(JobId, Fence)> {
        let is_of =
            |(job, fence): &(JobId, Fence)| self.external_worker(*job, *fence).is_some_and(|(own, _)| own.ask == ask);
        self.running_on(NodeId::EXTERNAL_WORKER).filter(is_of).collect()
    }

    pub(in crate::ledger) fn check_deadlines(&self, jobs: &[Job]) -> Option<String> {
        let mut expected = Deadlines::default();
        jobs.iter().for_each(|job| expected.add(job));
        let indexed = &self.jobs.deadlines;
        (*indexed != expected).then(|| format!("the time-outs of external attempts are wrong: {indexed:?}"))
    }
}

fn new_finish(job: JobId, fence: Fence, outcome: AttemptOutcome) -> Finish {
    Finish {
        progress: None,
        job,
        fence,
        node: NodeId::EXTERNAL_WORKER,
        outcome,
        exit_code: None,
        signal: None,
        error: None,
        result: None,
        output_tail: Vec::new(),
        fields: Default::default(),
    }
}

fn finish_from_lease(end: LeaseEnd, rules: u16) -> Finish {
    let new_error = |kind, reason: Reason| Some(JobError { kind, message: reason.stored(rules) });
    let (outcome, error, result) = match end.how {
        LeaseOutcome::Completed { result } => (AttemptOutcome::Succeeded, None, result),
        LeaseOutcome::Failed(error) if error.kind == ErrorKind::Lost => (AttemptOutcome::Lost, Some(error), None),
        LeaseOutcome::Failed(error) => (AttemptOutcome::Failed, Some(error), None),
        LeaseOutcome::FailedWithResult(error, result) => (AttemptOutcome::Failed, Some(error), Some(result)),
        LeaseOutcome::Released => (AttemptOutcome::Cancelled, new_error(ErrorKind::Cancelled, why::released()), None),
        LeaseOutcome::Expired => (AttemptOutcome::Lost, new_error(ErrorKind::Lost, why::lease_expired()), None),
    };
    Finish { error, result, ..new_finish(end.job, end.fence, outcome) }
}

fn has_reached_timeout(job: &Job, now: UnixMs) -> bool {
    let (Some(attempt), Some(timeout_ms)) = (job.attempts.last(), job.spec.options().timeout_ms) else { return false };
    let early_ms = (timeout_ms / 100).min(TIMER_EARLY_MS_MAX);
    now >= attempt.started_at.plus(timeout_ms - early_ms)
}

/// Returns the error for a failure that a worker reports at the time-out. A final failure stays as it is, because a
/// time-out may be retried.
fn as_timeout(job: &Job, reported: &Finish, rules: u16) -> Option<JobError> {
    let options = job.spec.options();
    let error = reported.error.as_ref().filter(|error| error.kind == ErrorKind::Worker)?;
    if is_final(&options.retry, Some(error), None) {
        return None;
    }

    let reason = why::timed_out(duration_text(options.timeout_ms?), &error.message);
    Some(JobError { kind: ErrorKind::Timeout, message: reason.stored(rules) })
}

/// Returns whether the job's row already contains exactly this result.
fn is_repeated(job: &Job, end: &LeaseEnd) -> bool {
    // The first report may have been stored before an upgrade.
    (Feature::ReportedTimeouts.rules()..=RULES).any(|rules| is_stored_as(job, end, rules))
}

fn is_stored_as(job: &Job, end: &LeaseEnd, rules: u16) -> bool {
    let attempt = job.attempts.iter().find(|attempt| attempt.fence == end.fence && attempt.external_worker.is_some());
    let Some(known) = attempt.and_then(|attempt| attempt.end.as_ref()) else { return false };
    let reported = finish_from_lease(end.clone(), rules);
    if known.outcome == AttemptOutcome::TimedOut {
        return as_timeout(job, &reported, rules).is_some_and(|error| known.error == Some(error));
    }

    let is_same_result = match end.how {
        LeaseOutcome::Completed { .. } => job.ended_by == Some(end.fence) && job.result == reported.result,
        _ => true,
    };
    known.outcome == reported.outcome && known.error == reported.error && is_same_result
}
