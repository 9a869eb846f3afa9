//! The runs of schedules: creates them, and lets them wait for each other. The runs of workflows are in
//! [`workflows`](crate::ledger::workflows). [`health`](super::health) follows how runs end, and
//! [`status`](super::status) sums that up.
//!
//! With `overlap: queue`, a run is created at its time like any other. Its jobs are blocked for as long as the schedule's log
//! lists it as waiting.

use crate::ledger::{Ledger, RunEntry};
use relais_protocol::feature::Feature;
use relais_protocol::fields::{Fields, field, of};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::{GroupId, GroupSubmit, completion_of, window_of};
use relais_protocol::jobs::job::{ErrorKind, Job, JobPosition};
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::{Condition, Dependency, JobSpec, Origin, StartTime};
use relais_protocol::jobs::state::{JobState, StateName};
use relais_protocol::reason::{Reason, why};
use relais_protocol::record::{Outcome, Refusal, Submit};
use relais_protocol::schedules::run::{Run, WAITING_RUNS_MAX};
use relais_protocol::schedules::schedule::{DefinitionKind, FiringLog, Missed, Overlap, Schedule, ScheduleName};
use relais_protocol::time::UnixMs;
use std::collections::BTreeSet;
use xxhash_rust::xxh3::xxh3_64;

/// A run that is to be created.
pub(super) struct NewRun {
    pub(super) id: JobId,
    /// The time for which it runs.
    pub(super) time: UnixMs,
    /// The token that has triggered it, or `None` at a scheduled time.
    pub(super) by: Option<String>,
    /// The hash of its request, if that has an idempotency key.
    pub(super) body_hash: u64,
}

/// Returns the id of a schedule's run, which is that of a group if the schedule has an array.
pub(super) fn run_id(schedule: &Schedule, id: JobId) -> JobId {
    if schedule.fields.array().is_some() { GroupId::of(id).as_job() } else { id }
}

/// Returns the job of a schedule for one run.
fn spec_for(schedule: &Schedule, new: &NewRun, now: UnixMs) -> JobSpec {
    let (mut spec, name) = (schedule.job.clone(), schedule.name.to_string());
    let run = Run { schedule: name.clone(), id: new.id, time: new.time, time_zone: schedule.time_zone.clone() };
    if spec.name.is_empty() {
        spec.name = name;
    }
    if let Some(follows) = spec.options.as_mut().and_then(|options| options.on_complete.as_mut()) {
        follows.set_scheduled(run.clone());
    }
    spec.set_scheduled(run);
    if let Some(most) = schedule.fields.random_delay().filter(|_| new.by.is_none()) {
        let own = if let StartTime::After(ms) = spec.options().start { ms } else { 0 };
        spec.options.get_or_insert_default().start =
            StartTime::After(own + xxh3_64(&new.id.0.to_be_bytes()) % (most + 1));
    }
    if let Some(ms) = schedule.fields.start_deadline() {
        spec.options.get_or_insert_default().expires_at = Some(if new.by.is_none() { new.time } else { now }.plus(*ms));
    }
    spec
}

impl Ledger {
    /// Changes the copy of a schedule for one trigger. Returns the hash of the trigger's request.
    pub(super) fn adapt_to_trigger(&self, schedule: &mut Schedule, given: &Fields<of::Trigger>) -> u64 {
        let late_at = self.late_ms_of(schedule).map(|ms| self.now().plus(ms));
        if schedule.kind() != DefinitionKind::Workflow {
            if let Some(at) = late_at.filter(|_| self.entry_has(Feature::MissingWork)) {
                schedule.job.set_late_at(at);
            }
            let Some((key, hash)) = given.key().filter(|_| self.entry_has(Feature::KeyedTriggers)) else { return 0 };
            schedule.job.options.get_or_insert_default().idempotency_key = Some(key.clone());
            return *hash;
        }
        let spec = &mut schedule.job;
        if let Some(params) = given.params() {
            spec.set_params(params.clone());
        }
        spec.fields.extend(given.trigger_file().cloned().map(field::TriggerFile));

        let options = spec.options.get_or_insert_default();
        options.idempotency_key = given.key().map(|(key, _)| key.clone());
        if let Some(after) = given.backfill() {
            options.depends_on = after.iter().map(|job| Dependency { job: *job, on: Condition::Finished }).collect();
            spec.set_backfill(*after);
            schedule.overlap = Overlap::Allow;
            schedule.fields = Fields::default();
        } else if let Some(at) = late_at {
            spec.set_late_at(at);
        }
        given.key().map_or(0, |(_, hash)| *hash)
    }

    /// Applies the overlap policy before a run is created. Returns the unfinished run that prevents it, if any.
    pub(super) fn resolve_overlap(&mut self, name: &ScheduleName, overlap: Overlap) -> Option<JobId> {
        if overlap == Overlap::Allow {
            return None;
        }
        for run in self.keep_open_runs(name) {
            self.give_up_offline_members(run);
        }

        let open = self.keep_open_runs(name);
        match overlap {
            Overlap::Forbid => return open.last().copied(),
            Overlap::Queue => return self.waiting_runs(name).get(WAITING_RUNS_MAX - 1).copied(),
            Overlap::Allow | Overlap::Replace => {}
        }
        for id in open {
            let reason = why::replaced_by_newer_run(name.as_str());
            self.cancel_scheduled_run(id, reason.clone());
            if self.entry_has(Feature::ScheduleRuns) {
                self.cancel(completion_of(id), reason);
            }
        }
        None
    }

    /// Expires the runs that are still waiting for an offline node when the next one is due, so that the node isn't hit by a
    /// burst when it returns. This only applies to schedules that already accept dropped runs.
    pub(super) fn expire_backlog(&mut self, schedule: &Schedule) {
        let accepts_drops = schedule.missed == Missed::Skip && schedule.fields.start_deadline().is_some();
        let needs_node = schedule.kind() == DefinitionKind::Schedule && schedule.job.kind() != JobKind::External;
        if !accepts_drops || !needs_node || schedule.overlap != Overlap::Allow || !self.entry_has(Feature::MissingWork)
        {
            return;
        }

        for id in self.keep_open_runs(&schedule.name) {
            let is_stranded = self.job(id).is_some_and(|job| {
                let has_no_node = || self.nodes.all_suitable(&self.needs_of(&job.spec)).is_empty();
                job.state == JobState::Queued && job.attempts.is_empty() && has_no_node()
            });
            if is_stranded && let Some(mut job) = self.take_job(id) {
                job.error = Some(self.job_error(ErrorKind::Expired, why::overtaken()));
                self.change_state(job, JobState::Expired);
            }
        }
    }

    fn cancel_scheduled_run(&mut self, id: JobId, reason: Reason) {
        match self.group_with_id(id) {
            Some(group) => self.cancel_group(group, reason),
            None => self.cancel(id, reason),
        };
    }

    /// Drops the runs that have ended from the open ones of a schedule, and returns the others.
    fn keep_open_runs(&mut self, name: &ScheduleName) -> Vec<JobId> {
        let known = self.schedules.find(name).map(|(_, log)| log.open.clone()).unwrap_or_default();
        let open: Vec<JobId> = known.into_iter().filter(|id| self.is_run_open(*id)).collect();
        let stamp = self.stamp();
        if let Some(log) = self.schedules.log(name, stamp) {
            log.open.clone_from(&open);
        }
        open
    }

    fn is_run_open(&self, id: JobId) -> bool {
        let is_open = |id| self.state_of_work(id).is_some_and(|state| !state.is_terminal());
        let follows = || self.groups.will_complete(id) || is_open(completion_of(id));
        is_open(id) || self.entry_has(Feature::ScheduleRuns) && follows()
    }

    fn waiting_runs(&self, name: &ScheduleName) -> &[JobId] {
        self.schedules.find(name).map_or(&[], |(_, log)| log.waiting())
    }

    fn change_waiting(&mut self, name: &ScheduleName, change: impl FnOnce(&mut BTreeSet<JobId>)) {
        let stamp = self.stamp();
        let Some(log) = self.schedules.log(name, stamp) else { return };
        let mut waiting = log.waiting().iter().copied().collect();
        change(&mut waiting);
        log.set_waiting(waiting);
    }

    /// Submits the job or the group of a run.
    pub(super) fn create_scheduled_run(&mut self, position: JobPosition, schedule: &Schedule, new: &NewRun) -> Outcome {
        let (id, name) = (new.id, &schedule.name);
        let submitted_by = new.by.clone().unwrap_or_else(|| format!("schedule/{name}"));
        if !self.entry_has(Feature::ScheduleRuns) {
            return self.submit(position, Submit { id, spec: schedule.job.clone(), body_hash: 0, submitted_by });
        }
        let is_busy =
            self.schedules.find(name).is_some_and(|(_, log)| !log.open.is_empty() || !log.waiting().is_empty());
        if schedule.overlap == Overlap::Queue && is_busy {
            self.change_waiting(name, |waiting| _ = waiting.insert(id));
        }
        let spec = spec_for(schedule, new, self.now());
        let outcome = match schedule.fields.array().cloned() {
            None => self.submit(position, Submit { id, spec, body_hash: new.body_hash, submitted_by }),
            Some(array) => {
                let (id, window) = (GroupId::of(id), window_of(&spec));
                let (size, first, max_failures, body_hash) =
                    (array.size, array.first, array.max_failures, new.body_hash);
                self.submit_group(
                    position,
                    GroupSubmit { id, spec, size, first, window, max_failures, body_hash, submitted_by },
                )
            }
        };
        if self.state_of_work(id).is_none() {
            self.change_waiting(name, |waiting| _ = waiting.remove(&id));
        }
        outcome
    }

    /// Applies the overlap policy before a job that has ended runs again.
    ///
    /// Its run waits for its turn under every policy but `allow`. Somebody has asked for it, so it is not skipped, and it is
    /// older than the open runs, so it does not replace them.
    pub(in crate::ledger) fn line_up_again(&mut self, job: &JobSpec) -> Result<(), Refusal> {
        let Some(run) = job.role().scheduled() else { return Ok(()) };
        let Ok(name) = ScheduleName::parse(&run.schedule) else { return Ok(()) };
        let is_exclusive = self.schedules.find(&name).is_some_and(|(row, _)| row.schedule.overlap != Overlap::Allow);
        if !is_exclusive || !self.entry_has(Feature::OrderedRuns) || self.is_run_open(run.id) {
            return Ok(());
        }
        if self.is_of_former_owner(run) {
            return Ok(());
        }
        if let Some(last) = self.waiting_runs(&name).get(WAITING_RUNS_MAX - 1) {
            return Err(Refusal::Overlaps(*last));
        }

        let is_busy = !self.keep_open_runs(&name).is_empty() || !self.waiting_runs(&name).is_empty();
        if is_busy {
            self.change_waiting(&name, |waiting| _ = waiting.insert(run.id));
        } else if let Some(log) = self.schedules.log(&name, self.stamp()) {
            log.open = vec![run.id];
        }
        Ok(())
    }

    /// Returns whether a job belongs to a run that waits for the earlier ones of its schedule.
    #[must_use]
    pub fn waits_for_turn(&self, job: &Job) -> bool {
        let waits = |run: &Run| {
            Some(self.waiting_runs(&ScheduleName::parse(&run.schedule).ok()?).binary_search(&run.id).is_ok())
        };
        job.role().scheduled().and_then(waits) == Some(true)
    }

    /// Lets the next waiting run of a schedule begin, if the earlier ones have ended.
    pub(super) fn give_turn(&mut self, name: &ScheduleName) {
        if self.waiting_runs(name).is_empty() {
            return;
        }
        let mut open = self.keep_open_runs(name);
        // After a merge, a run can be in both lists.
        let mut released: Vec<JobId> = self.waiting_runs(name).iter().copied().filter(|id| open.contains(id)).collect();
        let mut waiting = self.waiting_runs(name).iter().copied();
        while open.is_empty()
            && let Some(id) = waiting.next()
        {
            released.push(id);
            open.extend(self.is_run_open(id).then_some(id));
        }
        self.change_waiting(name, |waiting| released.iter().for_each(|id| _ = waiting.remove(id)));
        let stamp = self.stamp();
        if let Some(log) = self.schedules.log(name, stamp) {
            log.open = open;
        }
        released.into_iter().for_each(|id| self.wake_run(id));
    }

    fn wake_run(&mut self, id: JobId) {
        let members = self.group_with_id(id).map(|group| self.groups.unfinished_members(group)).unwrap_or_default();
        members.into_iter().chain([id, completion_of(id)]).for_each(|job| self.groups.wake_dependent(job));
    }

    /// Cancels the waiting runs of a schedule that was deleted. The runs that go on get its alert rule.
    pub(super) fn release_runs_of(&mut self, deleted: &Schedule, log: &FiringLog) {
        for id in log.waiting() {
            self.cancel_scheduled_run(*id, why::schedule_deleted());
            self.wake_run(*id);
        }
        if !self.entry_has(Feature::OrderedRuns) {
            return;
        }

        // The log does not list the runs of backfills.
        let is_open =
            |run: &RunEntry| run.is_stored && !run.state.is_terminal() && run.workflow == deleted.name.as_str();
        let of_workflow: Vec<_> =
            self.runs(None).filter(|(_, run)| is_open(run)).map(|(id, run)| (id, run.state)).collect();
        let mut going_on: BTreeSet<JobId> = log.open.iter().copied().collect();
        for (id, state) in of_workflow {
            if state == StateName::Running {
                going_on.insert(id);
            } else {
                self.cancel(id, why::workflow_deleted());
            }
        }

        let Some(rule) = deleted.fields.alert().filter(|rule| rule.to.is_some()) else { return };
        going_on.retain(|id| self.is_run_open(*id));
        for id in going_on {
            let Some(mut job) = self.take_job(id) else { continue };
            job.spec_mut().fields.set(field::Alert(rule.clone()));
            job.changed = self.stamp();
            self.jobs.put(job);
        }
    }

    /// Keeps a job from the other side of a split waiting. The log that says so arrives after it.
    pub(in crate::ledger) fn keep_waiting(&mut self, job: &Job) {
        if let Some(run) = job.role().scheduled().filter(|_| job.state == JobState::Blocked)
            && let Ok(name) = ScheduleName::parse(&run.schedule)
            && !self.waits_for_turn(job)
        {
            self.change_waiting(&name, |waiting| _ = waiting.insert(run.id));
        }
    }

    /// Notes a job of a run that has ended or was retried. A group speaks for its members.
    pub(in crate::ledger) fn note_scheduled_run(&mut self, job: &Job) {
        if let Some(run) = job.role().scheduled()
            && (job.state.is_terminal() || job.rerun > 0 && (job.state == JobState::Queued || !job.role().takes_slot()))
            && !matches!(job.spec.options().origin, Some(Origin::Member { .. }))
        {
            self.schedules.changed_runs.push((run.clone(), job.id));
        }
    }

    /// Passes the changes of runs on to their schedules. Returns whether there were any.
    pub(in crate::ledger) fn follow_scheduled_runs(&mut self) -> bool {
        let changed = std::mem::take(&mut self.schedules.changed_runs);
        for (run, part) in &changed {
            if let Ok(name) = ScheduleName::parse(&run.schedule) {
                self.note_outcome(&name, run, *part);
                self.give_turn(&name);
            }
        }
        !changed.is_empty()
    }
}
