//! Opens the alerts of runs, and decides which success resolves them.
//!
//! | failure | resolved by |
//! |---|---|
//! | a scheduled run | a success for its time, or of a later run with the default input |
//! | a run with its own parameters or time | its own success, or that of a run with the same input |
//! | any run of a workflow | a success with the same period and parameters. The dispatcher's node finds it, since periods need cron |

use super::work::Target;
use crate::ledger::Ledger;
use crate::planted::is_planted;
use relais_protocol::alerts::alert::{AlertEvent, Cause};
use relais_protocol::alerts::alert_state::{AlertState, ClosedBy, Work, WorkKind};
use relais_protocol::feature::Feature;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::ErrorKind;
use relais_protocol::reason::{Reason, why};
use relais_protocol::schedules::run::{ALERT_TIMES_MAX, Run};
use relais_protocol::schedules::schedule::{Schedule, ScheduleName};
use relais_protocol::time::UnixMs;

/// A recovery names so many times that still have no success.
const TIMES_NAMED: usize = 20;

fn times_without_success(state: &AlertState) -> Option<Reason> {
    let count = state.failed_times.len();
    if count == 0 {
        return None;
    }

    let unnamed = count.saturating_sub(TIMES_NAMED);
    let named: Vec<String> = state.failed_times.iter().skip(unnamed).map(UnixMs::to_string).collect();
    let earlier = (unnamed > 0).then_some(unnamed);
    let (exactly, at_least) = if count + 1 >= ALERT_TIMES_MAX { (None, earlier) } else { (earlier, None) };
    Some(why::times_without_success(named.join(", "), exactly, at_least))
}

impl Ledger {
    fn target_of_stored_run(&self, run: &Run) -> Target {
        self.target_of_run(run, self.job(run.id).as_ref())
    }

    /// Returns whether a run has ended because a person has rejected its approval. That is an answer, and no failure.
    pub(in crate::ledger) fn was_rejected(&self, id: JobId) -> bool {
        self.job(id).and_then(|job| job.error).is_some_and(|error| error.kind == ErrorKind::Rejected)
    }

    /// Returns whether the success of a run makes up for scheduled times. That of a file, for one, does not.
    pub(in crate::ledger) fn stands_for_scheduled_run(&self, run: &Run) -> bool {
        !self.alerts_by_work() || self.target_of_stored_run(run).has_usual_input
    }

    /// A parent tells of the failure of its child. Returns the channels that the child's own workflow names and that don't hear of
    /// the parent, or `None` if no parent waits for this run.
    fn channels_beside_parent(&self, run: &Run) -> Option<Vec<String>> {
        let child = self.job(run.id)?;
        self.open_wait(child.parent()?.wait)?;

        let named_by = |name: &str| self.workflow(name)?.fields.alert()?.to.clone();
        let mut channels = named_by(&run.schedule).unwrap_or_default();
        let mut is_allowed = child.parent()?.allows_failure;
        for above in self.ancestors(&child) {
            if is_allowed || above.state.is_terminal() {
                break;
            }
            let told = match above.parent() {
                Some(_) => above.schedule().and_then(named_by).unwrap_or_default(),
                None => self.target_of_job(&above).to,
            };
            channels.retain(|channel| !told.contains(channel));
            is_allowed = above.parent().is_some_and(|parent| parent.allows_failure);
        }
        Some(channels)
    }

    pub(in crate::ledger) fn alert_on_failed_run(&mut self, run: &Run, cause: Cause) {
        let mut target = self.target_of_stored_run(run);
        target.facts.node = cause.job.and_then(|id| self.node_name_of(&self.job(id)?));

        if let Some(others) = self.channels_beside_parent(run) {
            if others.is_empty() {
                return;
            }
            target.to = others;
        }

        let is_stored =
            self.target_of_definition(&run.schedule, WorkKind::Run).is_some() && !self.is_of_former_owner(run);
        if is_stored || (self.alerts_by_work() && !target.to.is_empty()) {
            self.alert_on_failed_nodes_of_steps(run.id, &target.to);
            if !self.alert_on_failed_nodes(run.id, &target.to) {
                self.report(target, AlertEvent::Failed, cause);
            }
        }
    }

    /// Follows a scheduled time that is late, or whose job was refused.
    pub(in crate::ledger) fn alert_on_time(
        &mut self,
        name: &ScheduleName,
        time: UnixMs,
        event: AlertEvent,
        cause: Cause,
    ) {
        let Some(mut target) = self.target_of_definition(name.as_str(), WorkKind::ScheduledRuns) else { return };
        target.is_scheduled = true;
        target.facts.time = Some(time);
        self.report(target, event, cause);
    }

    /// `is_well` says whether the schedule is neither failing nor late, which is all that the rules of 0.6.0 ask.
    pub(in crate::ledger) fn alert_on_successful_run(&mut self, run: &Run, is_well: bool) {
        if self.alerts.states.is_empty() && self.alerts.incidents.is_empty() {
            return;
        }

        let target = self.target_of_stored_run(run);
        if self.alerts_by_work() {
            self.mend(&target);
            self.resolve_missed_runs(&target);
            if target.has_usual_input {
                self.end_condition(
                    &target.subject,
                    WorkKind::NoSuccess,
                    ClosedBy::Recovery(Some(run.id)),
                    Reason::default(),
                );
            }
        } else if is_well {
            self.resolve(&target.subject, Some(run.id));
        }
    }

    /// A paused schedule is not late. Its failures stay.
    pub(in crate::ledger) fn alert_on_pause(&mut self, name: &ScheduleName) {
        let Some(target) = self.target_of_definition(name.as_str(), WorkKind::ScheduledRuns) else { return };
        self.end_condition(&target.subject, WorkKind::NoSuccess, ClosedBy::Lapse, why::paused());
        if let Some(state) = self.open_alert_of(&target.subject, &target.work)
            && state.alert.event == AlertEvent::Late
        {
            self.close_alert(state, ClosedBy::Lapse, why::paused());
        }
    }

    /// Closes the alert about a late run that was cancelled, unless its schedule is still late.
    pub(in crate::ledger) fn alert_on_cancelled_run(&mut self, run: &Run) {
        let target = self.target_of_stored_run(run);
        if let Some(state) = self.open_alert_of(&target.subject, &target.work)
            && (state.alert.event, state.alert.cause.job) == (AlertEvent::Late, Some(run.id))
            && !self.is_still_late(&state, &target)
        {
            let note = why::late_run_cancelled(times_without_success(&state));
            self.close_alert(state, ClosedBy::Lapse, note);
        }
    }

    /// A run that was only late has had its answer.
    pub(in crate::ledger) fn alert_on_rejected_run(&mut self, run: &Run) {
        let target = self.target_of_stored_run(run);
        if let Some(state) = self.open_alert_of(&target.subject, &target.work)
            && state.alert.event == AlertEvent::Late
            && !self.is_still_late(&state, &target)
        {
            self.close_alert(state, ClosedBy::Lapse, why::approval_rejected());
        }
    }

    /// Closes the alerts that the success of this work mends.
    pub(super) fn mend(&mut self, success: &Target) {
        let is_related = |state: &&AlertState| {
            // A run that is continued with a newer version can have other parameters.
            let is_same_run = state.work.kind == WorkKind::Run && state.facts.whole == success.facts.whole;
            let is_scheduled = state.work.kind == WorkKind::ScheduledRuns && success.has_usual_input;
            let is_any_run = is_planted("any-success-mends") && state.work.kind == WorkKind::Run;
            state.work == success.work
                || (state.work.step == success.work.step && (is_same_run || is_scheduled || is_any_run))
        };
        let related: Vec<AlertState> = match success.work.kind {
            WorkKind::Run | WorkKind::ScheduledRuns => {
                self.open_alerts_of(&success.subject).filter(is_related).cloned().collect()
            }
            _ => self.open_alert_of(&success.subject, &success.work).into_iter().collect(),
        };

        let time = success.facts.time;
        for mut state in related {
            let is_in_time = match (state.work.kind, success.work.kind) {
                (WorkKind::ScheduledRuns, WorkKind::ScheduledRuns) => time >= state.facts.time,
                (WorkKind::ScheduledRuns, _) => time == state.facts.time || state.alert.event == AlertEvent::Late,
                _ => true,
            };

            if is_in_time && !self.is_still_late(&state, success) && !self.still_fails_on_a_node(&state) {
                self.recover_run(state, success.facts.whole, time);
            } else if time.is_some_and(|time| state.failed_times.remove(&time)) {
                self.store_alert(&state);
            }
        }
    }

    /// Returns whether an alert closes when another run does the work of its run. The alert of a step stays, because that step
    /// can have failed again with `allow_failure`.
    #[must_use]
    pub fn ends_if_redone(&self, state: &AlertState) -> bool {
        let is_of_run = matches!(state.work.kind, WorkKind::Run | WorkKind::ScheduledRuns) && state.work.step.is_none();
        is_of_run && state.alert.event == AlertEvent::Failed && !self.still_fails_on_a_node(state)
    }

    /// Closes the alerts of a run whose work another run has done. Returns whether its workflow has no failure left.
    pub(in crate::ledger) fn alert_on_redone_run(&mut self, failed: &Run, success: JobId) -> bool {
        let target = self.target_of_stored_run(failed);
        let is_mended = |state: &&AlertState| state.facts.whole == Some(failed.id) && self.ends_if_redone(state);

        let mended: Vec<AlertState> = self.open_alerts_of(&target.subject).filter(is_mended).cloned().collect();
        for state in mended {
            self.recover_run(state, Some(success), Some(failed.time));
        }
        !self.has_failed_work(&target.subject)
    }

    /// The end of one job does not help another one that is late, or a schedule that owes further times.
    fn is_still_late(&self, state: &AlertState, ended: &Target) -> bool {
        let other = state.facts.whole.filter(|late| Some(*late) != ended.facts.whole);
        let is_other_late = state.alert.event == AlertEvent::Late
            && other.and_then(|id| self.state_of_work(id)).is_some_and(|late| !late.is_terminal());
        if state.work.kind != WorkKind::ScheduledRuns || state.work.step.is_some() {
            return is_other_late;
        }

        let name = state.alert.subject.name().and_then(|name| ScheduleName::parse(name).ok());
        let is_schedule_late = name.and_then(|name| self.schedule(&name)).is_some_and(|(_, log)| log.health().is_late);
        is_schedule_late || (is_other_late && self.entry_has(Feature::MissingWork))
    }

    /// Returns the alert that the scheduled runs of a schedule or a workflow share, even if it is closed.
    pub(in crate::ledger) fn alert_of_scheduled_runs(&self, schedule: &Schedule) -> Option<&AlertState> {
        self.alert_of(&Self::subject_of_definition(schedule), &Work::only(WorkKind::ScheduledRuns))
    }

    /// Closes an alert because of a job, or of the run for `time`.
    pub(super) fn recover_run(&mut self, mut state: AlertState, by: Option<JobId>, time: Option<UnixMs>) {
        state.failed_times.retain(|failed| Some(*failed) != time);
        let note = times_without_success(&state).unwrap_or_default();
        self.close_alert(state, ClosedBy::Recovery(by), note);
    }
}
