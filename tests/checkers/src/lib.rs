//! History checkers. Each one is a pure function that returns the violations of one property in a [`History`].

pub mod dispatcher;
pub mod executions;
pub mod history;
pub mod jobs;
pub mod placement;
pub mod queues;
mod replay;
pub mod replicas;
pub mod retention;
pub mod sick_nodes;
pub mod starvation;

use crate::history::History;
use std::fmt;

/// The violation of a property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the property.
    pub property: &'static str,
    /// A description of what was observed.
    pub seen: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.property, self.seen)
    }
}

/// A checker: returns a description of each violation.
type Check = fn(&History) -> Vec<String>;

/// Runs all checkers and returns all violations.
#[must_use]
pub fn check_all(history: &History) -> Vec<Violation> {
    let all: [(&'static str, Check); 21] = [
        ("acked-is-kept", jobs::acknowledged_jobs_are_kept),
        ("one-terminal", jobs::one_terminal_state),
        ("job-history", jobs::legal_state_changes),
        ("bounded-executions", executions::bounded_executions),
        ("outages-restart-nothing", executions::outages_restart_no_running_job),
        ("outages-repeat-nothing", executions::outages_repeat_no_job),
        ("limits-hold", queues::limits_hold),
        ("queues-hold", queues::rates_and_pauses_hold),
        ("room-holds", placement::capacity_holds),
        ("no-job-waits-for-ever", starvation::large_jobs_get_room),
        ("retries-go-elsewhere", sick_nodes::retries_go_elsewhere),
        ("healthy-work-goes-on", sick_nodes::connected_nodes_keep_their_attempts),
        ("only-the-sick-are-suspended", sick_nodes::only_sick_nodes_are_suspended),
        ("each-node-once", placement::one_member_per_node),
        ("forgets-by-rule", retention::only_expired_jobs_are_deleted),
        ("ends-are-true", executions::recorded_outcomes_are_true),
        ("reads-are-fresh", replicas::reads_are_linearizable),
        ("one-dispatcher-per-epoch", dispatcher::one_dispatcher_per_term),
        ("replicas-agree", replicas::replicas_agree),
        ("sticky", dispatcher::healthy_dispatcher_keeps_its_role),
        ("progress", dispatcher::progress),
    ];
    let violations = |(property, check): (&'static str, Check)| {
        check(history).into_iter().map(move |seen| Violation { property, seen })
    };
    all.into_iter().flat_map(violations).collect()
}

#[cfg(test)]
mod tests;
