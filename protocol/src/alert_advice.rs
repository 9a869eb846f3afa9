//! The command with which a person goes on from an alert.

use crate::alert::{AlertEvent, Subject};
use crate::alert_state::{AlertState, WorkKind};

impl AlertState {
    /// Returns the command that continues the work, or else the one that shows what is wrong. A closed alert has none.
    ///
    /// `is_array` says whether [`Facts::whole`](crate::alert_state::Facts::whole) is the id of an array.
    #[must_use]
    pub fn next_command(&self, is_array: bool) -> Option<String> {
        if !self.is_open() {
            return None;
        }

        let subject = &self.alert.subject;
        let arguments = match (self.work.kind, self.facts.whole) {
            (WorkKind::Approval, run) => format!("approve {} {}", run?, self.work.step.as_ref()?),
            (WorkKind::Fitness, _) => format!("node show {}", subject.name()?),
            (WorkKind::Duplicates, _) => format!("show {}", self.alert.cause.job?),
            (WorkKind::Worker, _) => "workers".to_owned(),
            (WorkKind::ScheduledRuns | WorkKind::Run | WorkKind::Job | WorkKind::OnNode, Some(id)) => match subject {
                _ if self.alert.event == AlertEvent::Failed => format!("retry {id}"),
                Subject::Workflow(_) => format!("runs show {id}"),
                _ if is_array => format!("jobs --group {id}"),
                _ => format!("explain {id}"),
            },
            _ => arguments_to_show(subject)?,
        };
        Some(format!("relais {arguments}"))
    }
}

fn arguments_to_show(subject: &Subject) -> Option<String> {
    Some(match subject {
        Subject::Schedule(name) => format!("schedules show {name}"),
        Subject::Workflow(name) => format!("workflows show {name}"),
        Subject::Service(name) => format!("services show {name}"),
        Subject::Queue(queue) | Subject::Job { queue, .. } => format!("jobs --queue {queue} --state failed,expired"),
        Subject::Node(_) | Subject::Backup => "cluster status".to_owned(),
        Subject::Majority => "cluster failovers".to_owned(),
        Subject::Channel(_) => return None,
    })
}
