//! The list of what is wrong: opens the alert of a piece of work, counts its failures, and closes it.

use super::timing::{HOUR_MS, is_settled};
use super::work::Target;
use crate::ledger::Ledger;
use relais_protocol::access::document::{DocumentChange, DocumentKind};
use relais_protocol::alerts::alert::{ALERTS_MAX, Alert, AlertEvent, Cause, Subject, to_text};
use relais_protocol::alerts::alert_jobs::JobsWithoutSuccess;
use relais_protocol::alerts::alert_state::{AlertState, ClosedBy, Closure, Work, WorkKind};
use relais_protocol::feature::Feature;
use relais_protocol::reason::Reason;
use relais_protocol::record::Outcome;
use relais_protocol::schedules::run::ALERT_TIMES_MAX;
use relais_protocol::time::UnixMs;

/// The most alerts of one group, and the most once the cluster has [`ALERTS_MAX`]. Further failures share one alert.
const GROUP_MAX: usize = 1_000;
const GROUP_MAX_WHEN_FULL: usize = 20;
/// How long a client has to dismiss a failure that it showed at a terminal. If the client is gone, the message is sent after all.
const FOLLOWER_GRACE_MS: u64 = 10_000;

/// Returns the target that counts the failures for which a group has no room.
fn overflow(target: Target) -> Target {
    let subject = match target.subject {
        Subject::Job { queue, .. } => Subject::Queue(queue),
        other => other,
    };
    Target { subject, work: Work::identified(WorkKind::Others, &target.to.join(",")), listed: None, ..target }
}

/// Returns the group in which the definitions of a queue share their messages, since one incident often hits them all.
///
/// Alerts about single runs or nodes stay apart. A flood of those would slow down the news about other definitions.
fn batch_of(state: &AlertState) -> Option<String> {
    let is_of_definition =
        matches!(state.alert.subject, Subject::Schedule(_) | Subject::Workflow(_) | Subject::Service(_));
    let queue =
        state.facts.queue.as_ref().filter(|_| is_of_definition && state.work.identity == 0 && !state.to.is_empty())?;
    Some(format!("queue/{queue}/{}", state.to.join(",")))
}

impl Ledger {
    /// Returns all alerts by id, also those that were closed lately.
    pub fn alerts(&self) -> impl Iterator<Item = &AlertState> {
        self.alerts.states.values()
    }

    /// Returns the open alerts of a subject's group.
    pub fn open_alerts_of<'a>(&'a self, subject: &Subject) -> impl Iterator<Item = &'a AlertState> + use<'a> {
        let ids = self.alerts.subjects.get(&subject.group()).into_iter().flat_map(|group| &group.open);
        ids.filter_map(|id| self.alerts.states.get(id))
    }

    pub(super) fn alert_of(&self, subject: &Subject, work: &Work) -> Option<&AlertState> {
        self.alerts.states.get(&work.alert_id(subject))
    }

    pub(super) fn open_alert_of(&self, subject: &Subject, work: &Work) -> Option<AlertState> {
        self.alert_of(subject, work).filter(|state| state.is_open()).cloned()
    }

    pub(super) fn store_alert(&mut self, state: &AlertState) {
        self.change_document(DocumentChange::put(DocumentKind::Alert.named(&state.id()), to_text(state), None));
    }

    /// Notes trouble of a piece of work.
    pub(super) fn open_alert(&mut self, mut target: Target, event: AlertEvent, mut cause: Cause) {
        if !self.make_room_for(&target) {
            cause.text = self.stored_reason(super::overflow::latest_problem(&target, event, &cause.text));
            target = overflow(target);
        }
        let mut state = self.going_on(&target).unwrap_or_else(|| self.new_alert(&target, event));

        let is_new_job = self.list_job(&mut state, &target);

        // That it is late, too, adds nothing to a failure. And the jobs of an array become late one by one.
        let is_known = state.alert.event == AlertEvent::Failed || state.alert.cause.job == cause.job;
        let is_missed = state.work.kind == WorkKind::MissedRuns;
        if event != AlertEvent::Failed && is_known && !is_missed && state.is_open() && state.alert.count > 0 {
            if is_new_job {
                state.told.untold += u64::from(!state.to.is_empty());
                state.failed_at = self.now();
                state.mended_at = None;
                self.store_alert(&state);
            }
            return;
        }

        let is_unheard = target.to.iter().any(|channel| !state.told.channels.contains(channel));
        state.told.is_news |= is_unheard || event != state.alert.event || state.work.kind == WorkKind::Others;
        state.told.is_news &= !target.to.is_empty();
        state.told.untold += u64::from(!target.to.is_empty());
        let waits_for_follower = target.is_followed && event == AlertEvent::Failed && state.alert.count == 0;
        state.told.held_until = if waits_for_follower { self.now().plus(FOLLOWER_GRACE_MS) } else { UnixMs(0) };
        state.to = target.to;

        // If a late run is cancelled, the message that closes the alert must say that it never succeeded.
        if target.is_scheduled && (event == AlertEvent::Failed || self.entry_has(Feature::MissingWork)) {
            state.failed_times.extend(target.facts.time);
            if state.failed_times.len() > ALERT_TIMES_MAX {
                state.failed_times.pop_first();
            }
        }

        // Of scheduled runs, the one for the latest time decides what mends them.
        let is_earlier_run = state.work.kind == WorkKind::ScheduledRuns && target.facts.time < state.facts.time;
        if !is_earlier_run || !state.is_open() {
            state.alert.subject = target.subject;
            state.alert.cause = cause;
            state.facts = target.facts;
        }

        if state.batch.is_none() && self.entry_has(Feature::Checkups) {
            state.batch = batch_of(&state);
        }
        state.alert.event = event;
        state.alert.count += 1;
        state.failed_at = self.now();
        state.mended_at = None;
        state.closure = None;
        self.store_alert(&state);
    }

    /// Adds the target's job to an alert's list. Returns whether it wasn't listed before.
    fn list_job(&self, state: &mut AlertState, target: &Target) -> bool {
        let Some((job, input)) = target.listed else { return false };
        if !state.is_open() {
            state.jobs = JobsWithoutSuccess::default();
        } else if state.alert.count > 0 {
            self.list_last_job(state);
        }

        let is_new = state.jobs.ids().all(|listed| listed != job);
        state.jobs.add(job, input);
        is_new
    }

    /// Returns the alert that a failure adds to: one that is open, or of whose end the channels have not heard.
    fn going_on(&self, target: &Target) -> Option<AlertState> {
        let mut state = self.alert_of(&target.subject, &target.work).filter(|state| !is_settled(state))?.clone();
        state.told.is_news |= state.dismissed_by().is_some();
        Some(state)
    }

    fn new_alert(&self, target: &Target, event: AlertEvent) -> AlertState {
        let now = self.now();
        let alert = Alert { subject: target.subject.clone(), event, since: now, count: 0, cause: Cause::default() };
        let mut state = AlertState::new(alert, target.work.clone(), target.facts.clone(), Vec::new());

        let recent = self.alert_of(&target.subject, &target.work).filter(|closed| now.since(closed.told.at) < HOUR_MS);
        state.told.recoveries = recent.map_or(0, |closed| closed.told.recoveries);
        state
    }

    /// Returns whether the work can have an alert of its own. A full group forgets a closed one for it.
    fn make_room_for(&mut self, target: &Target) -> bool {
        let Some(group) = self.alerts.subjects.get(&target.subject.group()) else { return true };
        let limit = if self.alerts.states.len() < ALERTS_MAX { GROUP_MAX } else { GROUP_MAX_WHEN_FULL };
        let is_one_of_many =
            matches!(target.work.kind, WorkKind::Job | WorkKind::Run | WorkKind::Approval | WorkKind::OnNode);
        if group.size < limit || !is_one_of_many || self.alert_of(&target.subject, &target.work).is_some() {
            return true;
        }

        let Some((_, oldest)) = group.settled.first() else { return false };
        self.remove_document(&DocumentKind::Alert.named(oldest));
        true
    }

    pub(super) fn close_alert(&mut self, mut state: AlertState, reason: ClosedBy, note: Reason) {
        // Nobody must be asked for an answer that is there, or be told of what a person has dismissed.
        if state.work.kind == WorkKind::Approval || matches!(reason, ClosedBy::Dismissal(_)) {
            state.told.is_news = false;
        }

        state.mended_at = None;
        state.closure = Some(Closure { at: self.now(), reason, note: self.stored_reason(note) });
        self.store_alert(&state);
    }

    /// Closes the alerts of a subject that is gone. An approval still waits, since its run goes on.
    pub(in crate::ledger) fn close_alerts_of(&mut self, subject: &Subject, note: &Reason) {
        let open = self.open_alerts_of(subject).filter(|state| state.work.kind != WorkKind::Approval);
        for state in open.cloned().collect::<Vec<_>>() {
            self.close_alert(state, ClosedBy::Lapse, note.clone());
        }
    }

    pub(in crate::ledger) fn dismiss_alerts(&mut self, ids: &[String], by: &str, note: &str) -> Outcome {
        for id in ids {
            let Some(state) = self.alerts.states.get(id).filter(|state| state.is_open()).cloned() else { continue };
            let subject = state.alert.subject.clone();
            let is_of_times = state.work == Work::only(WorkKind::ScheduledRuns);
            self.close_alert(state, ClosedBy::Dismissal(by.to_owned()), note.to_owned().into());

            let (Subject::Schedule(name) | Subject::Workflow(name)) = &subject else { continue };
            if is_of_times {
                self.forget_late_times(name);
            }
            if !self.has_failed_work(&subject) {
                self.forget_failures(name);
            }
        }
        Outcome::Done
    }

    pub(in crate::ledger) fn has_failed_work(&self, subject: &Subject) -> bool {
        self.open_alerts_of(subject).any(|state| state.alert.event == AlertEvent::Failed)
    }
}
