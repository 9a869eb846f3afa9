//! The command with which a person goes on from an alert.

use crate::alerts::alert::{AlertEvent, Subject};
use crate::alerts::alert_state::{AlertState, WorkKind};
use crate::ids::JobId;

impl AlertState {
    /// Returns the command that continues the work, or else the one that shows what is wrong. A closed alert has none.
    ///
    /// `is_array` says whether [`Facts::whole`](crate::alerts::alert_state::Facts::whole) is the id of an array.
    #[must_use]
    pub fn next_command(&self, is_array: bool) -> Option<String> {
        if !self.is_open() {
            return None;
        }

        let subject = &self.alert.subject;
        let arguments = match (self.work.kind, self.facts.whole) {
            (WorkKind::Approval, run) => format!("approve {} {}", run?, self.work.step.as_ref()?),
            (WorkKind::Fitness | WorkKind::Drain, _) => format!("node show {}", subject.name()?),
            (WorkKind::Duplicates, _) => format!("show {}", self.alert.cause.job?),
            (WorkKind::Worker, _) => "workers".to_owned(),
            (WorkKind::StuckJobs, _) => format!("jobs --queue {} --state queued", subject.name()?),
            (WorkKind::MissedRuns, _) => match (subject, self.failed_times.first().zip(self.failed_times.last())) {
                (Subject::Schedule(name), Some((first, _))) => format!("schedules trigger {name} --time {first}"),
                // Unlike `relais run`, a backfill uses the parameters of the schedule.
                (Subject::Workflow(name), Some((first, last))) => format!("backfill {name} --from {first} --to {last}"),
                _ => return Some(self.overview_command()),
            },
            (WorkKind::ScheduledRuns | WorkKind::Run | WorkKind::Job | WorkKind::OnNode, Some(id)) => {
                if self.alert.event != AlertEvent::Failed {
                    return Some(self.inspect_command(id, is_array));
                }
                format!("retry {id}")
            }
            _ => return Some(self.overview_command()),
        };
        Some(format!("relais {arguments}"))
    }

    /// Returns the command that shows one of the alert's jobs, arrays or runs.
    #[must_use]
    pub fn inspect_command(&self, id: JobId, is_array: bool) -> String {
        match self.alert.subject {
            Subject::Workflow(_) => format!("relais runs show {id}"),
            _ if is_array => format!("relais jobs --group {id}"),
            _ => format!("relais explain {id}"),
        }
    }

    /// Returns a command that shows the alert's subject, and works without its job.
    #[must_use]
    pub fn overview_command(&self) -> String {
        format!("relais {}", arguments_to_show(&self.alert.subject))
    }
}

fn arguments_to_show(subject: &Subject) -> String {
    match subject {
        Subject::Schedule(name) => format!("schedules show {name}"),
        Subject::Workflow(name) => format!("workflows show {name}"),
        Subject::Service(name) => format!("services show {name}"),
        Subject::Queue(queue) | Subject::Job { queue, .. } => format!("jobs --queue {queue} --state failed,expired"),
        Subject::Node(_) | Subject::Backup => "cluster status".to_owned(),
        Subject::Certificate(_) => "doctor".to_owned(),
        Subject::Token(_) => "token list".to_owned(),
        Subject::Outbox(name) => format!("connections show {name}"),
        Subject::Majority => "cluster failovers".to_owned(),
        Subject::Channel(name) => format!("channels test {name}"),
    }
}
