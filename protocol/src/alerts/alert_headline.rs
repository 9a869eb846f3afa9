//! The headlines of alerts in messages, the API, the CLI and the web UI.
//!
//! The ledger never stores them, so they can be reworded freely.

use crate::alerts::alert::{Alert, AlertEvent, Subject};
use crate::alerts::alert_state::{AlertState, Facts, WorkKind};

fn predicate(event: AlertEvent) -> &'static str {
    match event {
        AlertEvent::Late => "is late",
        AlertEvent::Waiting => "is waiting for approval",
        other => other.as_str(),
    }
}

impl Alert {
    /// Returns the headline of an alert about a whole subject, such as a node.
    #[must_use]
    pub fn headline(&self) -> String {
        use AlertEvent::{Failed, Late, Recovered};
        match (&self.subject, self.event) {
            (Subject::Node(name), Failed) => format!("node {name} is lost"),
            (Subject::Service(name), Late) => format!("an instance of service {name} is down"),
            (Subject::Channel(name), Failed) => format!("channel {name} can't deliver alerts"),
            (Subject::Channel(name), Recovered) => format!("channel {name} is delivering alerts again"),
            (Subject::Channel(name), _) => format!("test message for channel {name}"),
            (Subject::Majority, _) => "the cluster recovered after losing its majority".to_owned(),
            (Subject::Backup, Recovered) => "scheduled backups are working again".to_owned(),
            (Subject::Backup, _) => "the scheduled backup is overdue".to_owned(),
            (Subject::Queue(name), event @ (Failed | Late)) => format!("a job in queue {name} {}", predicate(event)),
            (subject, event) => {
                format!("{} {} {}", subject.kind(), subject.name().unwrap_or_default(), predicate(event))
            }
        }
    }
}

impl AlertState {
    /// Returns the headline, with the run's scheduled time in UTC.
    #[must_use]
    pub fn summary(&self) -> String {
        self.headline(self.facts.time.map(|time| time.to_string()).as_deref())
    }

    /// Returns the headline. `time` is the run's scheduled time in its workflow's time zone.
    #[must_use]
    pub fn headline(&self, time: Option<&str>) -> String {
        let current = self.current();
        let (work, owner) = (self.work_in_headline(time), self.owner());

        match (self.work.kind, current.event) {
            (_, AlertEvent::Closed) => match self.dismissed_by() {
                Some("") => format!("the alert for {work} was dismissed"),
                Some(by) => format!("the alert for {work} was dismissed by {by}"),
                None => format!("the alert for {work} was closed"),
            },
            (WorkKind::Subject, _) => current.headline(),
            (WorkKind::ExpectedFile, AlertEvent::Recovered) => format!("{work} arrived"),
            (WorkKind::ExpectedFile, _) => format!("{work} hasn't arrived"),
            (WorkKind::Worker, AlertEvent::Recovered) => format!("a worker is available again for {work}"),
            (WorkKind::Worker, _) => format!("no worker is available for {work}"),
            (WorkKind::Others, _) => format!("{owner} had further problems ({} so far)", current.count),
            (WorkKind::Follower, AlertEvent::Recovered) => format!("{work} is no longer late"),
            (WorkKind::Fitness, AlertEvent::Recovered) => format!("{work} is fit again"),
            (WorkKind::Fitness, _) => format!("{work} is unfit"),
            (WorkKind::Duplicates, _) => format!("both sides of a split started {work}"),
            (WorkKind::MissedRuns, AlertEvent::Recovered) => format!("{work} succeeded"),
            (WorkKind::MissedRuns, _) if current.count == 1 => format!("{owner} missed a run"),
            (WorkKind::MissedRuns, _) => format!("{owner} missed {} runs", current.count),
            (WorkKind::Drain, AlertEvent::Recovered) => format!("{owner} is no longer drained"),
            (WorkKind::Drain, _) => format!("{owner} has been drained for more than a day"),
            (WorkKind::Rollback, AlertEvent::Recovered) => format!("{owner} is running what was last deployed"),
            (WorkKind::Rollback, _) => format!("{work} failed and was rolled back"),
            (WorkKind::NoSuccess, AlertEvent::Recovered) => format!("{owner} is succeeding again"),
            (WorkKind::NoSuccess, _) => format!("{owner} isn't succeeding"),
            (WorkKind::Expiry, AlertEvent::Recovered) => format!("{work} was replaced"),
            (WorkKind::Expiry, _) => format!("{work} needs to be replaced"),
            (WorkKind::StuckJobs, AlertEvent::Recovered) => format!("{work} are no longer stuck"),
            (WorkKind::StuckJobs, _) => format!("{work} can't start"),
            (WorkKind::Relay, AlertEvent::Recovered) => format!("{work} is working again"),
            (WorkKind::Relay, _) => format!("{work} isn't submitting jobs"),
            (WorkKind::RejectedRows, AlertEvent::Recovered) => format!("{owner} has no more rejected rows"),
            (WorkKind::RejectedRows, _) => format!("{owner} has rejected rows"),
            (_, event @ AlertEvent::Waiting) if let Some(params) = &self.facts.params => {
                format!("{work} {} ({params})", predicate(event))
            }
            (_, event) => format!("{work} {}", predicate(event)),
        }
    }

    fn work_in_headline(&self, time: Option<&str>) -> String {
        let owner = self.owner();
        let Facts { name, queue, params, node, .. } = &self.facts;

        let whole = match (self.work.kind, &self.alert.subject) {
            (WorkKind::Run, _) => {
                let details: Vec<&str> = time.into_iter().chain(params.as_deref()).collect();
                if details.is_empty() { owner } else { format!("{owner} ({})", details.join(", ")) }
            }
            (WorkKind::Job, Subject::Queue(_)) if let Some(queue) = queue => {
                format!("job {} in queue {queue}", name.as_deref().unwrap_or_default())
            }
            (WorkKind::Scan, _) => format!("the file scan for {owner}"),
            (WorkKind::ExpectedFile, _) => format!("the file expected by {owner}"),
            (WorkKind::Worker, _) => format!("tasks in {owner}"),
            (WorkKind::Others, _) => format!("further problems in {owner}"),
            (WorkKind::Job, _) => format!("job {}", name.as_deref().unwrap_or_default()),
            (WorkKind::OnNode, _) => {
                let work = name.as_ref().map_or(owner, |name| format!("job {name}"));
                format!("{work} on node {}", node.as_deref().unwrap_or_default())
            }
            (WorkKind::MissedRuns, _) => format!("the missed runs of {owner}"),
            (WorkKind::Drain, _) => format!("the drain of {owner}"),
            (WorkKind::Follower, _) => format!("the start of {owner}"),
            (WorkKind::Duplicates, _) if self.alert.count == 1 => "an at-most-once job".to_owned(),
            (WorkKind::Duplicates, _) => format!("{} at-most-once jobs", self.alert.count),
            (WorkKind::Rollback, _) => format!("the deploy of {owner}"),
            (WorkKind::StuckJobs, _) => format!("jobs in {owner}"),
            (WorkKind::Expiry, Subject::Certificate(name)) if name == Subject::AUTHORITY => format!("the {name}"),
            (WorkKind::Expiry, Subject::Certificate(node)) => format!("the certificate of node {node}"),
            (WorkKind::Subject | WorkKind::ScheduledRuns | WorkKind::Approval | WorkKind::Fitness, _) => owner,
            (WorkKind::RejectedRows, _) => format!("the rejected rows of {owner}"),
            (WorkKind::NoSuccess | WorkKind::Expiry | WorkKind::Relay, _) => owner,
        };
        self.work.step.as_ref().map_or(whole.clone(), |step| format!("step {step} of {whole}"))
    }
}
