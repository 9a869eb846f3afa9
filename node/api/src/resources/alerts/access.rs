//! Says whose an alert or a silence is.

use crate::auth::check_permission;
use crate::http::problem::Problem;
use crate::http::request::Caller;
use crate::http::route::Permission;
use crate::queue_access;
use relais_core::ledger::Ledger;
use relais_protocol::access::document::DocumentKind;
use relais_protocol::alerts::alert::Subject;
use relais_protocol::alerts::alert_state::AlertState;
use relais_protocol::queues::queue::covers;
use relais_protocol::schedules::schedule::ScheduleName;

/// Returns whether a subject belongs to the queues of the caller.
pub(super) fn owns(ledger: &Ledger, caller: &Caller, subject: &Subject) -> bool {
    if !caller.is_limited() {
        return true;
    }

    match subject {
        Subject::Job { queue, .. } | Subject::Queue(queue) => caller.may_use(queue),
        Subject::Schedule(name) | Subject::Workflow(name) | Subject::Service(name) => {
            let stored = ScheduleName::parse(name).ok().and_then(|name| ledger.schedule(&name));
            stored.is_some_and(|(row, _)| caller.may_use_job(&row.schedule.job))
        }
        Subject::Outbox(name) => {
            ledger.document(&DocumentKind::Connection.named(name)).is_some_and(|(_, connection)| {
                !connection.queues.is_empty() && covers(&caller.details.queues, &connection.queues)
            })
        }
        Subject::Node(_)
        | Subject::Majority
        | Subject::Backup
        | Subject::Channel(_)
        | Subject::Certificate(_)
        | Subject::Token(_) => false,
    }
}

/// A definition can have moved to other queues since its failure, so the failed work must be the caller's, too.
pub(super) fn may_see(ledger: &Ledger, caller: &Caller, state: &AlertState) -> bool {
    if !caller.is_limited() {
        return true;
    }

    owns(ledger, caller, &state.alert.subject)
        && state.facts.queue.as_deref().is_none_or(|queue| caller.may_use(queue))
        && state.facts.whole.and_then(|id| ledger.job(id)).is_none_or(|job| caller.may_use_job(&job.spec))
}

/// Only the cluster's admin may hide the trouble of the cluster itself.
pub(super) fn check_role(caller: &Caller, subject: &Subject) -> Result<(), Problem> {
    if subject.is_of_cluster() {
        queue_access::check_cluster_admin(caller)
    } else {
        check_permission(caller, Permission::Operate)
    }
}
