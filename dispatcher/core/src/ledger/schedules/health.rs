//! Follows how the runs of a schedule end, and whether the schedule is late.
//!
//! Each scheduled time is *owed* until its own run or a later one has succeeded. A schedule becomes late with its oldest time that
//! is either owed or still running, so a later success doesn't hide a run that hangs.

use super::scheduled_runs::run_id;
use crate::ledger::Ledger;
use relais_protocol::alerts::alert::{AlertEvent, Cause};
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::completion_of;
use relais_protocol::jobs::spec::Origin;
use relais_protocol::jobs::state::StateName;
use relais_protocol::reason::why;
use relais_protocol::record::{Outcome, Refusal};
use relais_protocol::schedules::run::{Health, Run, RunEnd};
use relais_protocol::schedules::schedule::{Firing, FiringLog, FiringOutcome, ScheduleName, ScheduleRow};
use relais_protocol::time::UnixMs;

/// Selects the firings whose time stays owed after an earlier run has succeeded.
type IsOwed = fn(&Firing) -> bool;

/// A time that `overlap` skipped was waiting for the run that has now succeeded, and a missed time has its own alert.
fn needs_success(firing: &Firing) -> bool {
    match firing.outcome {
        FiringOutcome::Skipped(_) => firing.fields.key_held().is_some(),
        FiringOutcome::Missed(_) => false,
        FiringOutcome::Job(_) | FiringOutcome::Refused => true,
    }
}

/// Returns the first owed time after `time` that the log knows.
fn first_time_after(log: &FiringLog, time: UnixMs, is_owed: IsOwed) -> Option<UnixMs> {
    let scheduled = log.firings.iter().filter(|firing| firing.by_hand.is_none() && is_owed(firing));
    let times = scheduled.flat_map(|firing| firing.fields.time().copied().into_iter().chain([firing.scheduled_at]));
    // A long line of runs is older than the firings that are kept.
    let waiting = log.waiting().iter().map(|id| UnixMs(id.unix_ms()));
    let waiting = waiting.filter(|at| log.firings.first().is_some_and(|first| *at < first.scheduled_at));
    times.chain(waiting).filter(|later| *later > time).min()
}

/// Notes that the scheduled times up to `time` are no longer owed.
fn pay(health: &mut Health, log: &FiringLog, time: UnixMs, is_owed: IsOwed) {
    let Some(owed) = health.owed else { return };
    // A manual run is older than the times that were skipped because of it.
    let is_excused = |firing: &Firing| firing.by_hand.is_none() && firing.scheduled_at == owed && !is_owed(firing);
    if owed <= time || log.firings.iter().any(is_excused) {
        health.owed = first_time_after(log, time.max(owed), is_owed);
    }
}

impl Ledger {
    fn owed_firings(&self) -> IsOwed {
        if self.entry_has(Feature::MissingWork) { needs_success } else { |_| true }
    }

    /// Returns the scheduled time that makes a schedule late first.
    fn oldest_pending_time(&self, row: &ScheduleRow, health: Health) -> Option<UnixMs> {
        let late_ms = self.late_ms_of(&row.schedule)?;
        if !self.entry_has(Feature::MissingWork) || row.paused {
            return health.owed;
        }

        // A dismissal covers the runs that were already late.
        let dismissed = self.alert_of_scheduled_runs(&row.schedule).filter(|state| state.dismissed_by().is_some());
        let dismissed_at = dismissed.and_then(|state| state.closure.as_ref()).map(|closure| closure.at);
        let from =
            dismissed_at.map_or(UnixMs(0), |at| UnixMs(at.0.saturating_sub(late_ms)).plus(1)).max(row.created_at);

        // The retry of an old run would be late the moment it starts.
        let is_first_round = |id: JobId| self.job(id).is_some_and(|job| job.rerun == 0);
        let running =
            row.names().filter_map(|name| self.alerts.open_runs(name, from).find(|(_, id)| is_first_round(*id)));
        health.owed.into_iter().chain(running.map(|(time, _)| time)).min()
    }

    /// Changes the health of a schedule, and works out when it becomes late.
    fn change_health(&mut self, name: &ScheduleName, change: impl FnOnce(&mut Health, &FiringLog)) -> Option<Health> {
        let (row, log) = self.schedules.find(name).filter(|_| self.entry_has(Feature::ScheduleRuns))?;
        let (now, before) = (self.now(), log.health());
        let mut health = before;
        change(&mut health, log);
        let pending = self.oldest_pending_time(row, health);
        let late_at = pending.zip(self.late_ms_of(&row.schedule)).map(|(time, ms)| time.plus(ms));
        health.is_late &= late_at.is_some_and(|at| at <= now);
        health.late_at = late_at.filter(|_| !health.is_late);
        if health != before {
            let stamp = self.stamp();
            self.schedules.set_health(name, Health { changed_at: now, ..health }, stamp);
        }
        Some(health)
    }

    /// Notes a scheduled time, whatever has become of it.
    pub(super) fn owe(&mut self, name: &ScheduleName, time: UnixMs) {
        self.change_health(name, |health, _| health.owed = Some(health.owed.map_or(time, |owed| owed.min(time))));
    }

    /// Follows a change of a schedule. One that is paused owes nothing.
    pub(in crate::ledger) fn review_health(&mut self, name: &ScheduleName) {
        let is_paused = self.schedules.find(name).is_some_and(|(row, _)| row.paused);
        let now = self.now();
        // A time in the future comes from a clock that was wrong.
        self.change_health(name, |health, _| health.owed = health.owed.filter(|owed| !is_paused && *owed <= now));
        if is_paused {
            self.alert_on_pause(name);
        }
    }

    /// Follows a change of a rule that schedules may inherit.
    pub(in crate::ledger) fn update_late_times(&mut self) {
        let has_open_run =
            |row: &ScheduleRow| row.names().any(|name| self.alerts.open_runs(name, UnixMs(0)).next().is_some());
        let may_be_late = |row: &ScheduleRow, log: &FiringLog| {
            log.health().owed.is_some() || (self.entry_has(Feature::MissingWork) && has_open_run(row))
        };
        let owing = self.schedules.all().filter(|(row, log)| may_be_late(row, log));
        for name in owing.map(|(_, log)| log.name.clone()).collect::<Vec<_>>() {
            self.review_health(&name);
        }
    }

    pub(in crate::ledger) fn schedule_became_late(&mut self, name: &ScheduleName) {
        let Some((row, log)) = self.schedules.find(name) else { return };
        let (health, stamp) = (log.health(), self.stamp());
        let owed = self.oldest_pending_time(row, health).or(health.owed).unwrap_or_default();
        let firing = log.firings.iter().find(|firing| firing.by_hand.is_none() && firing.scheduled_at >= owed);
        // A run that hangs can outlive its entry in the log.
        let own_run = Some(run_id(&row.schedule, name.job_of(owed)))
            .filter(|id| self.entry_has(Feature::MissingWork) && self.state_of_work(*id).is_some());
        let (what, job) = match own_run.map(FiringOutcome::Job).as_ref().or(firing.map(|firing| &firing.outcome)) {
            Some(FiringOutcome::Job(id)) => {
                (self.state_of_work(*id).map(|state| why::job_in_state(state.as_str())), Some(*id))
            }
            Some(FiringOutcome::Skipped(_)) => {
                let (job, reason) = firing.and_then(Firing::skipped_for).unwrap_or_default();
                (Some(why::skipped(reason)), job)
            }
            Some(FiringOutcome::Missed(_)) => (Some(why::missed()), None),
            Some(FiringOutcome::Refused) | None => (None, None),
        };
        self.schedules.set_health(
            name,
            Health { changed_at: self.now(), late_at: None, is_late: true, ..health },
            stamp,
        );
        self.alert_on_time(
            name,
            owed,
            AlertEvent::Late,
            Cause { job, ..self.alert_cause(why::run_overdue(owed, what)) },
        );
    }

    fn end_of_work(&self, id: JobId) -> Option<RunEnd> {
        if let Some(row) = self.group_with_id(id).and_then(|group| self.groups.row(group)) {
            return row.ended.map(|(finished_at, state)| RunEnd {
                finished_at,
                started_at: Some(row.created_at),
                state,
            });
        }
        let job = self.jobs.read(&self.overlay, id)?;
        let started_at = job.attempts.first().map(|first| first.started_at);
        Some(RunEnd { finished_at: job.finished_at?, started_at, state: job.state.name() })
    }

    /// Follows a run whose job, group or `on_complete` job `part` has ended or was retried.
    pub(super) fn note_outcome(&mut self, name: &ScheduleName, run: &Run, part: JobId) {
        let follows = completion_of(run.id);
        // Retention may have deleted the first job while the second one ran. Only its state was passed on.
        let (end, decided_by) = match self.end_of_work(run.id).or_else(|| self.end_before(follows)) {
            Some(first) if first.state != StateName::Succeeded && part == follows => return,
            Some(first) if first.state == StateName::Succeeded && self.state_of_work(follows).is_some() => {
                let whole = |last: RunEnd| RunEnd {
                    finished_at: last.finished_at.max(first.finished_at),
                    started_at: first.started_at,
                    ..last
                };
                (self.end_of_work(follows).map(whole), follows)
            }
            first => (first, run.id),
        };
        let (stamp, is_of_run) = (self.stamp(), |firing: &&mut Firing| firing.outcome == FiringOutcome::Job(run.id));
        if let Some(firing) = self.schedules.log(name, stamp).and_then(|log| log.firings.iter_mut().rfind(is_of_run)) {
            firing.fields.remove::<field::Ended>();
            firing.fields.extend(end.map(field::Ended));
        }
        match end.map(|end| end.state) {
            // Its own channels hear of it, but it says nothing about the schedule that has its name now.
            Some(state) if self.is_of_former_owner(run) => match state {
                StateName::Succeeded => self.alert_on_successful_run(run, false),
                StateName::Failed | StateName::Expired => {
                    self.alert_on_failed_run(run, self.cause_of_failure(decided_by))
                }
                _ => {}
            },
            Some(StateName::Succeeded) => {
                self.note_duration(name, run, end);
                self.run_succeeded(name, run);
            }
            Some(StateName::Failed) if self.entry_has(Feature::AlertsByWork) && self.was_rejected(run.id) => {
                let (pays, is_owed) = (self.stands_for_scheduled_run(run), self.owed_firings());
                self.change_health(name, |health, log| {
                    if pays {
                        pay(health, log, run.time, is_owed);
                    }
                });
                self.alert_on_rejected_run(run);
            }
            Some(StateName::Failed | StateName::Expired) => {
                self.count_failure(name, run.time);
                self.alert_on_failed_run(run, self.cause_of_failure(decided_by));
            }
            Some(_) if self.entry_has(Feature::MissingWork) => {
                // A cancelled run can't become late any more.
                self.change_health(name, |_, _| {});
                self.alert_on_cancelled_run(run);
            }
            _ => {}
        }
    }

    fn end_before(&self, follows: JobId) -> Option<RunEnd> {
        let job = self.jobs.read(&self.overlay, follows)?;
        let Some(Origin::Completion { of, state }) = job.spec.options().origin else { return None };
        self.state_of_work(of).is_none().then_some(RunEnd { finished_at: job.created_at, started_at: None, state })
    }

    pub(in crate::ledger) fn count_failure(&mut self, name: &ScheduleName, time: UnixMs) {
        let time = time.min(self.now());
        self.change_health(name, |health, _| {
            health.failed_time = if health.failures == 0 { time } else { health.failed_time.max(time) };
            health.failures = health.failures.saturating_add(1);
        });
    }

    /// Takes a run's failure out of the count before it is counted again.
    pub(in crate::ledger) fn uncount_failure_of_run(&mut self, run: &Run) {
        let Ok(name) = ScheduleName::parse(&run.schedule) else { return };
        self.change_health(&name, |health, _| health.failures = health.failures.saturating_sub(1));
    }

    /// Follows a merge or a late result that has overruled a failure in `part` of a run.
    pub(in crate::ledger) fn take_back_failure(&mut self, run: &Run, part: JobId) {
        let Ok(name) = ScheduleName::parse(&run.schedule) else { return };
        let has_failed = |id| matches!(self.state_of_work(id), Some(StateName::Failed | StateName::Expired));
        if has_failed(run.id) || has_failed(completion_of(run.id)) {
            return;
        }

        self.change_health(&name, |health, _| {
            if health.failed_time == run.time {
                health.failures = 0;
            }
        });
        self.note_outcome(&name, run, part);
    }

    /// Follows the dismissal of a schedule's last failure.
    pub(in crate::ledger) fn forget_failures(&mut self, name: &str) {
        if let Ok(name) = ScheduleName::parse(name) {
            self.change_health(&name, |health, _| health.failures = 0);
        }
    }

    /// Follows the dismissal of a schedule that may be late. Its next time can then become late, and open an alert again.
    pub(in crate::ledger) fn forget_late_times(&mut self, name: &str) {
        let Ok(name) = ScheduleName::parse(name) else { return };
        self.change_health(&name, |health, _| {
            if health.is_late {
                health.owed = None;
            }
        });
    }

    /// Follows the news that the run `success` has done the work of the run `failed`.
    pub(in crate::ledger) fn note_redone_work(&mut self, failed: JobId, success: JobId) -> Outcome {
        let run = self.job(failed).and_then(|job| job.role().scheduled().cloned());
        let (Some(run), Some(StateName::Succeeded)) = (run, self.run_entry(success).map(|entry| entry.state)) else {
            return Outcome::Refused(Refusal::RunChanged);
        };
        let Ok(name) = ScheduleName::parse(&run.schedule) else { return Outcome::Refused(Refusal::NoSuchSchedule) };

        if self.stands_for_scheduled_run(&run) {
            let is_owed = self.owed_firings();
            self.change_health(&name, |health, log| {
                pay(health, log, run.time, is_owed);
                // A later time that is still late opens the alert again.
                health.is_late = false;
            });
        }
        if self.alert_on_redone_run(&run, success) {
            self.forget_failures(&run.schedule);
        }
        Outcome::Done
    }

    fn run_succeeded(&mut self, name: &ScheduleName, run: &Run) {
        let now = self.now();
        let (pays, is_owed) = (self.stands_for_scheduled_run(run), self.owed_firings());
        let health = self.change_health(name, |health, log| {
            health.succeeded_at = Some(now);
            if run.time >= health.failed_time {
                health.failures = 0;
            }
            if pays {
                pay(health, log, run.time, is_owed);
            }
        });

        let needs_new_alert = health.is_some_and(|health| health.is_late) && self.is_alert_outdated(name);
        if needs_new_alert {
            self.change_health(name, |health, _| health.is_late = false);
        }
        self.alert_on_successful_run(run, health.is_some_and(|health| health.failures == 0 && !health.is_late));
        // Reopening the alert within the same entry keeps the channels from being told that the schedule recovered.
        if needs_new_alert {
            self.schedule_became_late(name);
        }
    }

    /// Returns whether a late schedule's alert is about something other than the run that is late now.
    fn is_alert_outdated(&self, name: &ScheduleName) -> bool {
        let Some((row, log)) = self.schedules.find(name).filter(|_| self.entry_has(Feature::MissingWork)) else {
            return false;
        };
        let pending = self.oldest_pending_time(row, log.health());
        let alert = self.alert_of_scheduled_runs(&row.schedule).filter(|state| state.is_open());
        alert.is_none_or(|state| state.alert.event != AlertEvent::Late || state.facts.time != pending)
    }
}
