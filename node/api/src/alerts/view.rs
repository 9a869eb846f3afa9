//! Alerts and their messages, as the API shows them.

use crate::schema::{self, Id, Time};
use relais_core::ledger::Ledger;
use relais_protocol::alert_message::AlertMessage;
use relais_protocol::alert_state::AlertState;
use serde::Serialize;
use utoipa::ToSchema;

/// The alerts, and the undelivered messages; at most 1,000 of each.
#[derive(Serialize, ToSchema)]
pub(crate) struct AlertPage {
    /// Oldest first. If there are too many, each group has its newest ones.
    pub(super) alerts: Vec<AlertView>,
    /// The number of alerts, also of those that are left out.
    pub(super) total: usize,
    pub(super) undelivered: Vec<MessageView>,
}

/// A piece of work that is or was in trouble.
#[derive(Serialize, ToSchema)]
#[schema(as = Alert)]
pub(crate) struct AlertView {
    /// The same work always has the same id.
    id: String,
    /// `schedule`, `workflow`, `service`, `job`, `queue`, `node`, `majority`, `backup` or `channel`.
    subject: &'static str,
    name: Option<String>,
    #[schema(value_type = schema::AlertEvent)]
    event: &'static str,
    summary: String,
    /// The summary for people: it has `local_time` in place of `time`.
    local_summary: String,
    since: Time,
    /// How often it has failed or was late since then.
    count: u64,
    /// What has happened last, and to which job or group.
    error: String,
    job: Option<Id>,
    channels: Vec<String>,
    #[schema(value_type = schema::AlertWork)]
    work: &'static str,
    /// The alerts of a group, such as `queue/etl`, share their messages.
    group: String,
    /// The number of alerts in that group.
    group_total: usize,
    queue: Option<String>,
    /// The node of the last attempt.
    node: Option<String>,
    /// An approval, or a step with channels of its own.
    step: Option<String>,
    /// The run, array or job as a whole.
    whole: Option<Id>,
    /// The time for which the run is.
    time: Option<Time>,
    /// That time for people, in the time zone of the run, like `2026-12-31 02:30 Europe/Berlin`.
    local_time: Option<String>,
    /// Of a job: its name, its task or its program.
    job_name: Option<String>,
    /// The parameters of the run, as text.
    params: Option<String>,
    /// The last scheduled times whose runs have failed, and have not succeeded since.
    times_without_success: Vec<Time>,
    /// The last 20 jobs that failed or are late, and whose work has not succeeded since.
    jobs_without_success: Vec<Id>,
    silenced_until: Option<Time>,
    /// The command that continues the work.
    command: Option<String>,
    closed_at: Option<Time>,
    /// The name of the token; empty for a request without one.
    dismissed_by: Option<String>,
    /// Why it was closed.
    note: Option<String>,
    /// The last lines of output. Lists don't have them.
    output: Option<String>,
}

impl AlertView {
    pub(super) fn of(ledger: &Ledger, state: &AlertState, group_total: usize) -> Self {
        let AlertState { alert, work, facts, closure, .. } = state;
        let local_time = ledger.local_time_of_alert(state);

        Self {
            id: state.id(),
            subject: alert.subject.kind(),
            name: alert.subject.name().map(str::to_owned),
            event: state.current().event.as_str(),
            summary: state.summary(),
            local_summary: state.summary_with(local_time.as_deref()),
            since: Time(alert.since),
            count: alert.count,
            error: alert.cause.text.clone(),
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
            note: closure.as_ref().map(|closure| closure.note.clone()),
            output: None,
        }
    }

    pub(super) fn with_output(self, state: &AlertState) -> Self {
        Self { output: Some(state.alert.cause.output.clone()), ..self }
    }
}

/// A message that its channel has not taken yet.
#[derive(Serialize, ToSchema)]
#[schema(as = UndeliveredAlert)]
pub(super) struct MessageView {
    channel: String,
    summary: String,
    created_at: Time,
    /// Why the last try has failed.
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
