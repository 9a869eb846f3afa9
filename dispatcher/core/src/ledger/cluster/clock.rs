//! The ledger's time, and its correction.
//!
//! Each entry has a timestamp from the dispatcher's wall clock. The order of the entries is given by their index, so a
//! timestamp that is a little earlier than the previous one does no harm. But if the clock was ahead by more than
//! [`TOLERANCE_MS`] and is right again, the dispatcher proposes a
//! [`Record::CorrectClock`](relais_protocol::record::Record::CorrectClock):
//!
//! ```text
//!   10:00:01 │ 11:00:02 … 11:00:06 │ CorrectClock │ 10:00:07
//!            └─ an hour ahead ─────┘
//! ```
//!
//! This corrects all timestamps from the wrong period, and all times that were calculated from them: the ends of
//! delays, back-offs, time-outs and keys. Times that a user gave, such as `run_at`, do not change.
//!
//! Small tables are corrected at once. There can be many jobs, so each entry corrects only some of them, newest first.
//! A job that changes before that is corrected at that moment.

use crate::ledger::{Event, Ledger, LoadError};
use crate::rows::{Rows, tables};
use relais_protocol::cluster::history::Stamp;
use relais_protocol::cluster::merge::MergeRow;
use relais_protocol::cluster::settings::IDEMPOTENCY_RETENTION_MS_MAX;
use relais_protocol::codec;
use relais_protocol::feature::Feature;
use relais_protocol::fields::{FieldOf, Fields, Holder, field};
use relais_protocol::ids::{DispatcherTerm, JobId};
use relais_protocol::jobs::group::GroupRow;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::StartTime;
use relais_protocol::jobs::state::JobState;
use relais_protocol::record::Outcome;
use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};

/// Clock differences up to this value, in ms, are not corrected. The ledger's time then continues from the latest
/// timestamp.
pub const TOLERANCE_MS: u64 = 5_000;
/// A larger step between two entries, in ms, means an outage or a wrong clock. An idle cluster writes an entry each
/// minute.
const JUMP_MS: u64 = 120_000;

/// All times from `since` on are ahead by `ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockError {
    /// The first wrong time.
    pub since: UnixMs,
    /// The error in ms.
    pub ms: u64,
}

/// A correction of the ledger's time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockCorrection {
    /// The entry that made the correction. Only rows that changed before it can have wrong times.
    by: Stamp,
    /// The wrong time before the correction.
    pub from: UnixMs,
    /// The time after the correction.
    pub to: UnixMs,
    /// The error that was corrected.
    pub error: ClockError,
    /// Jobs up to this id are not corrected yet. `None` when all are.
    rest: Option<JobId>,
}

/// The stored state of the clock correction. Earlier rules never write this row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(in crate::ledger) struct ClockRow {
    /// The last step of more than [`JUMP_MS`] between two entries.
    #[serde(rename = "leap")]
    last_jump: Option<ClockError>,
    correction: Option<ClockCorrection>,
    /// The latest wrong time that was ever recorded.
    ahead_until: UnixMs,
    /// The clock error of the other side of a split, with that side's dispatcher term. All chunks of a merge use the
    /// same value.
    other_side: Option<(DispatcherTerm, ClockError)>,
}

impl ClockRow {
    pub(super) fn load(rows: &dyn Rows) -> Result<Self, LoadError> {
        rows.read(tables::CLOCK).map_or(Ok(Self::default()), |row| tables::decode_row(tables::CLOCK, &row))
    }

    /// Returns the correction and its next job, if not all jobs are corrected yet.
    fn unfinished(&self) -> Option<(ClockCorrection, JobId)> {
        self.correction.and_then(|correction| Some((correction, correction.rest?)))
    }
}

impl ClockError {
    /// Returns the corrected time, but not less than `earliest`.
    pub(in crate::ledger) fn correct(self, at: UnixMs, earliest: UnixMs) -> UnixMs {
        if at >= self.since { UnixMs(at.0.saturating_sub(self.ms)).max(earliest) } else { at }
    }

    /// Corrects the times of a group.
    pub(in crate::ledger) fn correct_group(self, row: &mut GroupRow) {
        row.created_at = self.correct(row.created_at, UnixMs(0));
        if let Some(halt) = &mut row.halt {
            halt.wish.at = self.correct(halt.wish.at, row.created_at);
        }
        if let Some((at, _)) = &mut row.ended {
            *at = self.correct(*at, row.created_at);
        }
    }

    /// Corrects the times of a job, including the time at which it is due if that was calculated from them.
    fn correct_job(self, job: &mut Job) {
        let last_end = |job: &Job| Some(job.attempts.last()?.end.as_ref()?.finished_at);
        let (was_created_at, had_ended_at) = (job.created_at, last_end(job));
        job.created_at = self.correct(job.created_at, UnixMs(0));
        let created_at = job.created_at;
        let mut earliest = created_at;
        for attempt in &mut job.attempts {
            attempt.started_at = self.correct(attempt.started_at, earliest);
            earliest = attempt.started_at;
            if let Some(end) = &mut attempt.end {
                end.finished_at = self.correct(end.finished_at, earliest);
                earliest = end.finished_at;
            }
        }
        job.queued_at = job.queued_at.map(|at| self.correct(at, created_at));
        job.finished_at = job.finished_at.map(|at| self.correct(at, earliest));
        for ending in &mut job.endings {
            ending.finished_at = self.correct(ending.finished_at, created_at);
        }
        if let Some(cancel) = &mut job.cancel {
            cancel.at = self.correct(cancel.at, created_at);
        }
        if let Some(notice) = &mut job.notice {
            notice.at = self.correct(notice.at, created_at);
        }
        let has_ended_at = last_end(job);
        match &mut job.state {
            JobState::Scheduled { at } if created_at != was_created_at => {
                *at = start_at(job.spec.options().start, created_at);
            }
            JobState::Retrying { at } => {
                if let Some((before, after)) = had_ended_at.zip(has_ended_at) {
                    *at = after.plus(at.since(before));
                }
            }
            _ => {}
        }
    }

    /// Corrects the times of a row if the clock of its side was ahead. If the row was created during the split, all of its
    /// times are wrong.
    pub(in crate::ledger) fn correct_merged_row(self, row: &mut MergeRow, since: Stamp) {
        let now = UnixMs(self.since.0.saturating_sub(1));
        let of =
            |submit_stamp: Stamp| if submit_stamp > since { ClockError { since: UnixMs(0), ..self } } else { self };

        match row {
            MergeRow::Job(job) => of(job.submit_stamp).correct_job(job),
            MergeRow::Group(group) => of(group.submit_stamp).correct_group(group),
            MergeRow::Node(node) => {
                node.since = node.since.min(now);
                node.fields.remove::<field::FailureStreaks>();
                node.fields.remove::<field::Probations>();
            }
            MergeRow::RemovedNode(node) => node.at = node.at.min(now),
            MergeRow::Tombstone(tombstone) => tombstone.at = tombstone.at.min(now),
            MergeRow::Key(_, key) => key.ends_at = key.ends_at.min(now.plus(IDEMPOTENCY_RETENTION_MS_MAX)),
            MergeRow::HashedKey(_, key) => key.ends_at = key.ends_at.min(now.plus(IDEMPOTENCY_RETENTION_MS_MAX)),
            MergeRow::Schedule(schedule, log) => {
                schedule.created_at = schedule.created_at.min(now);
                log.settled = log.settled.min(now);
                correct_set_at(&mut schedule.fields, now);
            }
            MergeRow::AuditEntry(row) => row.at = row.at.min(now),
            MergeRow::Document(row) => {
                row.updated_at = row.updated_at.min(now);
                correct_set_at(&mut row.fields, now);
            }
            MergeRow::Setting(row) => correct_set_at(&mut row.fields, now),
            MergeRow::Queue(row) => correct_set_at(&mut row.fields, now),
            MergeRow::JobCheckpoint(row) => row.at = row.at.min(now),
            MergeRow::DeletedJob(row) => row.ends_at = row.ends_at.min(now.plus(IDEMPOTENCY_RETENTION_MS_MAX)),
            MergeRow::RunSummary(row) => row.finished_at = row.finished_at.min(Some(now)),
            MergeRow::Token(_)
            | MergeRow::LimitedToken(_)
            | MergeRow::RunProgress(..)
            | MergeRow::Failover(_)
            | MergeRow::GroupSpec(_)
            | MergeRow::GroupInputs(_)
            | MergeRow::FilePiece(_) => {}
        }
    }
}

impl ClockCorrection {
    /// Returns whether the job may have wrong times.
    fn affects(&self, job: &Job) -> bool {
        let attempt = job.attempts.last();
        let attempt = attempt.map(|last| last.end.as_ref().map_or(last.started_at, |end| end.finished_at));
        let others = [job.queued_at, job.finished_at, job.cancel.as_ref().map(|cancel| cancel.at)];
        let notice = job.notice.as_ref().map(|notice| notice.at);
        let latest = others.into_iter().chain([attempt, notice]).flatten().fold(job.created_at, UnixMs::max);
        job.changed < self.by && latest >= self.error.since
    }
}

/// Returns the earliest time at which a job may start, without regard to its dependencies.
pub(in crate::ledger) fn start_at(start: StartTime, created_at: UnixMs) -> UnixMs {
    match start {
        StartTime::Now => created_at,
        StartTime::At(at) => at,
        StartTime::After(ms) => created_at.plus(ms),
    }
}

impl Ledger {
    /// Returns whether the rules of the current entry correct the time.
    pub(in crate::ledger) fn corrects_time(&self) -> bool {
        self.entry_has(Feature::ClockCorrection)
    }

    /// Returns the last correction.
    #[must_use]
    pub fn clock_correction(&self) -> Option<ClockCorrection> {
        self.cluster.clock.correction
    }

    /// Returns the latest wrong time that was ever recorded. Until then, things may have been done too early.
    pub(in crate::ledger) fn ahead_until(&self) -> UnixMs {
        self.cluster.clock.ahead_until
    }

    /// Returns whether some jobs are not corrected yet.
    #[must_use]
    pub fn is_correcting_jobs(&self) -> bool {
        self.cluster.clock.unfinished().is_some()
    }

    /// Returns the last large step of the time, caused by an outage or a wrong clock.
    #[must_use]
    pub fn last_clock_jump(&self) -> Option<ClockError> {
        self.cluster.clock.last_jump
    }

    /// Advances the time to the timestamp of an entry.
    pub(in crate::ledger) fn advance_time(&mut self, stamp: UnixMs) {
        let ms = stamp.since(self.now());
        if ms > JUMP_MS && self.now() > UnixMs(0) && self.corrects_time() {
            self.cluster.clock.last_jump = Some(ClockError { since: stamp, ms });
            self.write_clock();
        }
        self.cluster.head.now = self.now().max(stamp);
    }

    fn write_clock(&mut self) {
        self.overlay.write(tables::CLOCK.to_vec(), Some(codec::encode(codec::FORMAT, &self.cluster.clock)));
    }

    /// Sets the time back to `to`. Does nothing while the jobs of an earlier correction are not finished.
    pub(in crate::ledger) fn correct_clock(&mut self, to: UnixMs, since: UnixMs) -> Outcome {
        let (from, by) = (self.now(), self.stamp());
        if !self.corrects_time() || from.since(to) <= TOLERANCE_MS || self.cluster.clock.unfinished().is_some() {
            return Outcome::Done;
        }
        // Times after the present are always wrong.
        let error = ClockError { since: since.min(to.plus(1)), ms: from.since(to) };
        let correction = ClockCorrection { by, from, to, error, rest: Some(JobId(u128::MAX)) };
        let ahead_until = self.cluster.clock.ahead_until.max(from);
        self.cluster.clock =
            ClockRow { last_jump: None, correction: Some(correction), ahead_until, ..self.cluster.clock };
        self.write_clock();
        self.cluster.head.now = to;
        self.nodes.correct_times(error, by);
        self.correct_streak_times(error);
        self.correct_probation_times();
        self.groups.correct_times(error, by);
        self.queues.correct_times(error.ms, to);
        self.metrics.correct_since(from, to);
        for name in self.schedules.correct_times(error, to, by) {
            self.review_health(&name);
            self.events.push(Event::Schedule(name));
        }
        self.correct_alert_times();
        self.events.push(Event::ClockCorrected(correction));
        Outcome::Done
    }

    /// Returns the clock error of the other side of a split, whose time is `theirs`. A time in the past is no error:
    /// there were just no newer entries on that side.
    pub(in crate::ledger) fn clock_error_of(&mut self, side: DispatcherTerm, theirs: UnixMs) -> Option<ClockError> {
        let known = self
            .cluster
            .clock
            .other_side
            .filter(|(dispatcher_term, _)| *dispatcher_term == side)
            .map(|(_, error)| error);
        let ms = theirs.since(self.now());
        if !self.corrects_time() || known.is_some() || ms <= TOLERANCE_MS {
            return known.filter(|_| self.corrects_time());
        }
        let error = ClockError { since: self.now().plus(1), ms };
        self.cluster.clock.other_side = Some((side, error));
        self.cluster.clock.ahead_until = self.cluster.clock.ahead_until.max(theirs);
        self.write_clock();
        Some(error)
    }

    /// Corrects the next jobs and idempotency keys.
    pub(in crate::ledger) fn continue_clock_correction(&mut self) {
        let Some((mut correction, from)) = self.cluster.clock.unfinished().filter(|_| self.corrects_time()) else {
            return;
        };
        let (mut rows_read, mut rest, mut wrong) = (0, None, Vec::new());
        self.jobs.newest_first(&self.overlay, JobId(0), from, |job| {
            if rows_read >= self.max_transitions {
                rest = Some(job.id);
                return false;
            }
            rows_read += job.weight();
            if correction.affects(job) {
                wrong.push(job.id);
            }
            true
        });
        for id in wrong {
            self.correct_job(id, &correction);
        }
        let has_more_keys = self.correct_idempotency_keys(correction.error.ms);
        correction.rest = rest.or(has_more_keys.then_some(JobId(0)));
        self.cluster.clock.correction = Some(correction);
        self.write_clock();
    }

    /// Corrects a job that the current correction has not reached yet.
    #[inline]
    pub(in crate::ledger) fn correct_job_if_pending(&mut self, id: JobId) {
        if let Some((correction, rest)) = self.cluster.clock.unfinished()
            && id <= rest
            && self.corrects_time()
        {
            self.correct_job(id, &correction);
        }
    }

    fn correct_job(&mut self, id: JobId, correction: &ClockCorrection) {
        self.correct_job_times(id, |wrong| {
            correction.affects(wrong).then(|| {
                let mut job = wrong.clone();
                correction.error.correct_job(&mut job);
                job
            })
        });
    }
}

fn correct_set_at<H: Holder>(fields: &mut Fields<H>, now: UnixMs)
where
    field::SetAt: FieldOf<H>,
{
    if fields.set_at().is_some_and(|at| *at > now) {
        fields.set(field::SetAt(now));
    }
}
