//! Alerts and their messages, as the API shows them.

use crate::error_line;
use crate::reason::{Details, code_and_details};
use crate::schema::{self, Id, Time};
use relais_core::ledger::Ledger;
use relais_protocol::alerts::alert_message::AlertMessage;
use relais_protocol::alerts::alert_state::AlertState;
use serde::Serialize;
use utoipa::ToSchema;

/// Alerts and undelivered messages, up to 1,000 of each.
#[derive(Serialize, ToSchema)]
pub(crate) struct AlertPage {
    /// The alerts, oldest first. If there are too many to list, only the newest in each group are included.
    pub(super) alerts: Vec<AlertView>,
    /// The total number of alerts, including those that aren't listed.
    pub(super) total: usize,
    pub(super) undelivered: Vec<MessageView>,
}

/// An open or closed alert about a failure, a delay or another problem.
#[derive(Serialize, ToSchema)]
#[schema(as = Alert)]
pub(crate) struct AlertView {
    /// The alert's id. Repeated failures of the same work share an id.
    id: String,
    /// `schedule`, `workflow`, `service`, `job`, `queue`, `node`, `majority`, `backup`, `channel`, `certificate` or `token`.
    subject: &'static str,
    name: Option<String>,
    #[schema(value_type = schema::AlertEvent)]
    event: &'static str,
    summary: String,
    /// The summary for display, which uses `local_time` instead of `time`.
    local_summary: String,
    since: Time,
    /// How many times the work has failed or been late since the alert opened.
    count: u64,
    /// The most recent error.
    error: String,
    /// The line of the job's output that best explains the failure.
    error_line: Option<String>,
    /// Identifies the error regardless of its wording. `null` if it is free text.
    code: Option<&'static str>,
    /// The values that the error mentions, by name.
    #[schema(value_type = BTreeMap<String, String>)]
    details: Details,
    job: Option<Id>,
    channels: Vec<String>,
    #[schema(value_type = schema::AlertWork)]
    work: &'static str,
    /// The alert's group, such as `queue/etl` or `workflow/orders`.
    group: String,
    /// The number of alerts in the group.
    group_total: usize,
    queue: Option<String>,
    /// The node that ran the last attempt.
    node: Option<String>,
    /// The step that the alert is about: an approval, or a step that has its own channels.
    step: Option<String>,
    /// The id of the top-level run, array or job.
    whole: Option<Id>,
    /// The run's scheduled time.
    time: Option<Time>,
    /// The scheduled time formatted in the run's time zone, such as `2026-12-31 02:30 Europe/Berlin`.
    local_time: Option<String>,
    /// For an alert about a job: the job's name, task or program.
    job_name: Option<String>,
    /// The run's parameters, as text.
    params: Option<String>,
    /// The most recent scheduled times whose runs failed and haven't succeeded since.
    times_without_success: Vec<Time>,
    /// The last 20 jobs that failed or are late and haven't succeeded since.
    jobs_without_success: Vec<Id>,
    silenced_until: Option<Time>,
    /// The command that retries the work.
    command: Option<String>,
    closed_at: Option<Time>,
    /// The name of the token that dismissed the alert. Empty if no token was used.
    dismissed_by: Option<String>,
    /// Why the alert was closed.
    note: Option<String>,
    /// The last lines of output. Not included in lists.
    output: Option<String>,
}

impl AlertView {
    pub(super) fn of(ledger: &Ledger, state: &AlertState, group_total: usize) -> Self {
        let AlertState { alert, work, facts, closure, .. } = state;
        let local_time = ledger.local_time_of_alert(state);
        let (code, details) = code_and_details(alert.cause.text.decoded());

        Self {
            id: state.id(),
            subject: alert.subject.kind(),
            name: alert.subject.name().map(str::to_owned),
            event: state.current().event.as_str(),
            summary: state.summary(),
            local_summary: state.headline(local_time.as_deref()),
            since: Time(alert.since),
            count: alert.count,
            error: alert.cause.text.to_string(),
            error_line: error_line::of_alert(ledger, state)
                .or_else(|| error_line::of_message(&alert.cause.text.text())),
            code,
            details,
            job: alert.cause.job.map(Id),
            channels: state.to.clone(),
            work: work.kind.as_str(),
            group: alert.subject.group(),
            group_total,
            queue: facts.queue.clone(),
            node: facts.node.clone(),
            step: work.step.clone(),
            whole: facts.whole.map(Id),
            time: facts.time.map(Time),
            local_time,
            job_name: facts.name.clone(),
            params: facts.params.clone(),
            times_without_success: state.failed_times.iter().copied().map(Time).collect(),
            jobs_without_success: state.jobs.ids().map(Id).collect(),
            silenced_until: ledger.silenced_until(state).map(Time),
            command: ledger.next_command_for(state),
            closed_at: closure.as_ref().map(|closure| Time(closure.at)),
            dismissed_by: state.dismissed_by().map(str::to_owned),
            note: closure.as_ref().map(|closure| closure.note.to_string()),
            output: None,
        }
    }

    pub(super) fn with_output(self, state: &AlertState) -> Self {
        Self { output: Some(state.alert.cause.output.clone()), ..self }
    }
}

/// A message that hasn't been delivered to its channel yet.
#[derive(Serialize, ToSchema)]
#[schema(as = UndeliveredAlert)]
pub(super) struct MessageView {
    channel: String,
    summary: String,
    created_at: Time,
    /// Why the last delivery attempt failed.
    error: Option<String>,
}

impl MessageView {
    pub(super) fn of(message: AlertMessage) -> Self {
        Self {
            summary: message.summary(),
            channel: message.channel,
            created_at: Time(message.at),
            error: message.error,
        }
    }
}
