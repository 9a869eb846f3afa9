//! Says in one word how a schedule fares. The API, the metrics and the page all show this word.

use crate::ledger::Ledger;
use relais_protocol::alerts::alert::AlertEvent;
use relais_protocol::alerts::alert_state::{AlertState, WorkKind};
use relais_protocol::jobs::group::completion_of;
use relais_protocol::jobs::state::StateName;
use relais_protocol::schedules::schedule::{Firing, FiringLog, FiringOutcome, ScheduleRow};

/// How a schedule fares. The first one that applies counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScheduleStatus {
    /// Somebody has paused it.
    Paused,
    /// One of its runs or its scan for files has failed, and was neither mended nor dismissed.
    Failing,
    /// No run has succeeded in the time that its alert rule, or else the default, allows.
    Late,
    /// Its last time was missed.
    Missed,
    /// It lacks a secret, a connection or a channel. The API finds that out, because the ledger does not read workflows.
    Incomplete,
    /// Its last run was cancelled.
    Cancelled,
    /// Its last run has failed, and somebody has dismissed that.
    Dismissed,
    /// Somebody has rejected an approval of its last run.
    Rejected,
    /// Its last run has succeeded.
    Ok,
    /// No run is known to have ended.
    New,
}

impl ScheduleStatus {
    /// All values.
    pub const ALL: [Self; 10] = [
        Self::Paused,
        Self::Failing,
        Self::Late,
        Self::Missed,
        Self::Incomplete,
        Self::Cancelled,
        Self::Dismissed,
        Self::Rejected,
        Self::Ok,
        Self::New,
    ];

    /// Returns the name that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Paused => "paused",
            Self::Failing => "failing",
            Self::Late => "late",
            Self::Missed => "missed",
            Self::Cancelled => "cancelled",
            Self::Incomplete => "incomplete",
            Self::Dismissed => "dismissed",
            Self::Rejected => "rejected",
            Self::Ok => "ok",
            Self::New => "new",
        }
    }

    /// Returns whether somebody should look at the schedule.
    #[must_use]
    pub fn needs_attention(self) -> bool {
        matches!(self, Self::Failing | Self::Late | Self::Missed | Self::Incomplete)
    }
}

impl Ledger {
    /// Returns the state of a firing's run. It is unknown if there was no run, or if an earlier version has deleted its job.
    #[must_use]
    pub fn state_of_run(&self, firing: &Firing) -> Option<StateName> {
        let FiringOutcome::Job(id) = firing.outcome else { return None };
        firing.fields.ended().map(|end| end.state).or_else(|| match self.state_of_work(id) {
            first @ (None | Some(StateName::Succeeded)) => self.state_of_work(completion_of(id)).or(first),
            first => first,
        })
    }

    /// Says why the failure of the last run has no alert, unless a success has followed it.
    fn status_of_settled_failure(&self, log: &FiringLog) -> Option<ScheduleStatus> {
        let (firing, end) = log.firings.iter().rev().find_map(|firing| Some((firing, firing.fields.ended()?)))?;
        if log.health().succeeded_at >= Some(end.finished_at) {
            return None;
        }

        let is_rejected = matches!(firing.outcome, FiringOutcome::Job(id) if self.was_rejected(id));
        Some(if is_rejected { ScheduleStatus::Rejected } else { ScheduleStatus::Dismissed })
    }

    /// Returns how a schedule fares.
    #[must_use]
    pub fn schedule_status(&self, row: &ScheduleRow, log: &FiringLog) -> ScheduleStatus {
        let health = log.health();
        let subject = Self::subject_of_definition(&row.schedule);
        let is_about_missed = |state: &AlertState| state.work.kind == WorkKind::MissedRuns;
        let has_alert =
            |event| self.open_alerts_of(&subject).any(|state| state.alert.event == event && !is_about_missed(state));
        let states = || log.firings.iter().rev().filter_map(|firing| self.state_of_run(firing));
        // A success since then makes up for a time without a run.
        let unpaid = log.firings.iter().rfind(|firing| firing.by_hand.is_none());
        let unpaid = unpaid.filter(|firing| health.owed.is_some_and(|owed| owed <= firing.scheduled_at));
        match unpaid.map(|firing| &firing.outcome) {
            _ if row.paused => ScheduleStatus::Paused,
            _ if has_alert(AlertEvent::Failed) => ScheduleStatus::Failing,
            // Version 0.6.0 had no alerts for work without a channel.
            _ if health.failures > 0 || self.failed_scan(&row.schedule).is_some() => ScheduleStatus::Failing,
            _ if health.is_late || has_alert(AlertEvent::Late) => ScheduleStatus::Late,
            Some(FiringOutcome::Missed(_)) => ScheduleStatus::Missed,
            _ if self.open_alerts_of(&subject).any(is_about_missed) => ScheduleStatus::Missed,
            _ => match states().find(|state| state.is_terminal()) {
                Some(StateName::Succeeded) => ScheduleStatus::Ok,
                Some(StateName::Cancelled) => ScheduleStatus::Cancelled,
                // Earlier versions did not count failures.
                Some(_) if health.succeeded_at.is_none() => {
                    self.status_of_settled_failure(log).unwrap_or(ScheduleStatus::Failing)
                }
                Some(_) => self.status_of_settled_failure(log).unwrap_or(ScheduleStatus::Ok),
                None if health.succeeded_at.is_some() => ScheduleStatus::Ok,
                None => ScheduleStatus::New,
            },
        }
    }
}
