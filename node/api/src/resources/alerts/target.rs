//! Targets like `workflow/orders`. A target selects the same alerts in a list, a dismissal and a silence.

use super::access;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Caller;
use relais_core::ledger::Ledger;
use relais_protocol::alerts::alert::Subject;
use relais_protocol::alerts::alert_state::AlertState;
use relais_protocol::alerts::silence::Silence;
use relais_spec::spelling::nearest;

pub(super) fn parse(text: &str) -> Result<Subject, Problem> {
    match text.split_once('/') {
        Some(("workflow", name)) => Ok(Subject::Workflow(name.to_owned())),
        Some(("schedule", name)) => Ok(Subject::Schedule(name.to_owned())),
        Some(("service", name)) => Ok(Subject::Service(name.to_owned())),
        Some(("queue", name)) => Ok(Subject::Queue(name.to_owned())),
        Some(("node", name)) => Ok(Subject::Node(name.to_owned())),
        _ => Err(Problem::invalid_field(
            "/target",
            "must be workflow/NAME, schedule/NAME, service/NAME, queue/NAME or node/NAME",
        )),
    }
}

pub(super) fn covers(target: &Subject, state: &AlertState) -> bool {
    Silence::targets_of(state).any(|one| one == *target)
}

/// Returns all targets of a caller. A queue counts before the first job of its schedule has made it.
fn known(ledger: &Ledger, caller: &Caller) -> Vec<Subject> {
    let mut all: Vec<Subject> = ledger.nodes().map(|row| Subject::Node(row.name.clone())).collect();
    all.extend(ledger.queue_names().map(|name| Subject::Queue(name.to_string())));
    for (row, _) in ledger.schedules() {
        all.push(Ledger::subject_of_definition(&row.schedule));
        all.push(Subject::Queue(row.schedule.job.queue.to_string()));
    }

    all.retain(|target| access::owns(ledger, caller, target));
    all
}

/// Refuses a target that does not exist, or is not the caller's.
pub(super) fn check_exists(ledger: &Ledger, caller: &Caller, target: &Subject) -> Result<(), Problem> {
    let known = known(ledger, caller);
    if known.contains(target) {
        return Ok(());
    }

    let kind = target.kind();
    let name = target.name().unwrap_or_default();
    let near = nearest(name, known.iter().filter_map(Subject::name));
    let meant = known.iter().filter(|one| one.name() == near).min_by_key(|one| one.kind() != kind);
    let advice = meant.map_or_else(
        || format!("`relais {kind}s` lists them all"),
        |meant| format!("did you mean the {} `{}`?", meant.kind(), near.unwrap_or_default()),
    );

    let scope = if caller.is_limited() { " that this token can access" } else { "" };
    Err(Problem::new(ProblemKind::NotFound, format!("there is no {kind} `{name:.200}`{scope}; {advice}")))
}
