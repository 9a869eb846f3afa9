//! Describes the latest problem in the shared alert of a group that has no room for more alerts.
//!
//! This text is stored, so rewording it needs new rules, unlike an alert's headline.

use super::work::Target;
use relais_protocol::alert::{AlertEvent, Subject};
use relais_protocol::alert_state::{Facts, WorkKind};

fn describe_subject(subject: &Subject, event: AlertEvent) -> String {
    use AlertEvent::{Failed, Late};
    match (subject, event) {
        (Subject::Channel(name), Failed) => format!("channel {name} can't deliver alerts"),
        (Subject::Channel(name), _) => format!("test of the channel {name}"),
        (Subject::Majority, _) => "the cluster had lost its majority, and has recovered".to_owned(),
        (Subject::Backup, _) => "the scheduled backup is overdue".to_owned(),
        (Subject::Node(name), Failed) => format!("node {name} is lost"),
        (Subject::Service(name), Late) => format!("an instance of service {name} is down"),
        (Subject::Queue(name), Failed) => format!("a job of queue {name} has failed"),
        (Subject::Queue(name), Late) => format!("a job of queue {name} is late"),
        (_, Late) => format!("{} is late", name_of(subject)),
        (_, event) => format!("{} has {}", name_of(subject), event.as_str()),
    }
}

fn name_of(subject: &Subject) -> String {
    subject.name().map_or_else(|| subject.kind().to_owned(), |name| format!("{} {name}", subject.kind()))
}

fn describe_work(target: &Target) -> String {
    let owner = name_of(&target.subject);
    let Facts { name, queue, params, node, time, .. } = &target.facts;

    let whole = match target.work.kind {
        WorkKind::Subject
        | WorkKind::ScheduledRuns
        | WorkKind::Approval
        | WorkKind::Fitness
        | WorkKind::MissedRuns
        | WorkKind::Drain => owner,
        WorkKind::Run => {
            let time = time.map(|time| format!(" for {time}")).unwrap_or_default();
            let params = params.as_ref().map(|params| format!(" with {params}")).unwrap_or_default();
            format!("the run of {owner}{time}{params}")
        }
        WorkKind::Job => match (&target.subject, name.as_deref().unwrap_or_default(), queue) {
            (Subject::Queue(_), name, Some(queue)) => format!("job {name} of queue {queue}"),
            (_, name, _) => format!("job {name}"),
        },
        WorkKind::OnNode => {
            let work = name.as_ref().map_or(owner, |name| format!("job {name}"));
            format!("{work} on node {}", node.as_deref().unwrap_or_default())
        }
        WorkKind::Follower => format!("the start of {owner}"),
        WorkKind::Scan => format!("the scan for files of {owner}"),
        WorkKind::ExpectedFile => format!("the expected file of {owner}"),
        WorkKind::Worker => format!("the tasks of {owner}"),
        WorkKind::Others => format!("further work of {owner}"),
        WorkKind::Duplicates => "an at-most-once job".to_owned(),
    };
    match &target.work.step {
        Some(step) => format!("step {step} of {whole}"),
        None => whole,
    }
}

pub(super) fn describe_problem(target: &Target, event: AlertEvent) -> String {
    let (work, owner) = (describe_work(target), name_of(&target.subject));
    match (target.work.kind, event) {
        (WorkKind::Subject, _) => describe_subject(&target.subject, event),
        (WorkKind::ExpectedFile, _) => format!("{work} has not come"),
        (WorkKind::Worker, _) => format!("{work} have no worker"),
        (WorkKind::Fitness, _) => format!("{work} is unfit"),
        (WorkKind::Others, _) => format!("{work} has had trouble 1 times"),
        (WorkKind::Duplicates, _) => format!("both sides of a split started {work}"),
        (WorkKind::MissedRuns, _) => format!("{owner} missed a run"),
        (WorkKind::Drain, _) => format!("{owner} has been drained for more than a day"),
        (_, AlertEvent::Waiting) => match &target.facts.params {
            Some(params) => format!("{work} waits for an approval, with {params}"),
            None => format!("{work} waits for an approval"),
        },
        (_, AlertEvent::Late) => format!("{work} is late"),
        (_, event) => format!("{work} has {}", event.as_str()),
    }
}
