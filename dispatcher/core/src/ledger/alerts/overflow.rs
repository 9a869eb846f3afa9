//! Describes the latest problem in the shared alert of a group that has no room for more alerts.

use super::work::Target;
use relais_protocol::alerts::alert::{AlertEvent, Subject};
use relais_protocol::alerts::alert_state::{Facts, WorkKind};
use relais_protocol::reason::{Reason, why};

/// Only the kinds of work that a group can have many of end up here.
fn describe_work(target: &Target) -> Reason {
    let subject = &target.subject;
    let owner = subject.name().map_or_else(|| subject.kind().to_owned(), |name| format!("{} {name}", subject.kind()));
    let Facts { name, queue, params, node, time, .. } = &target.facts;

    let whole = match target.work.kind {
        WorkKind::Run => why::run_of(owner, time, params),
        WorkKind::Job => {
            let queue = queue.as_ref().filter(|_| matches!(subject, Subject::Queue(_)));
            why::named_job(name.as_deref().unwrap_or_default(), queue)
        }
        WorkKind::OnNode => {
            let work = name.as_ref().map_or(owner.into(), |name| why::named_job(name, None::<&str>));
            why::on_node(work, node.as_deref().unwrap_or_default())
        }
        _ => owner.into(),
    };
    match &target.work.step {
        Some(step) => why::step_of(step, whole),
        None => whole,
    }
}

pub(super) fn latest_problem(target: &Target, event: AlertEvent, reason: &Reason) -> Reason {
    let work = describe_work(target);
    match event {
        AlertEvent::Waiting => why::latest_approval(work, &target.facts.params, reason),
        AlertEvent::Late => why::latest_delay(work, reason),
        event => why::latest_failure(work, event.as_str(), reason),
    }
}
