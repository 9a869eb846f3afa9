//! Keeps a team's files from changing the ceiling of a queue, even when the cluster admin applies them.

use super::owners::Owner;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Caller;
use crate::resources::queues::change::{self, Author, Form};
use crate::resources::queues::rights::{Excess, check_ceiling};
use relais_core::ledger::Ledger;
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::queues::queue::QueueConfig;
use relais_spec::Warning;

/// Returns in whose name the document of a queue is applied, or `None` if the files don't say.
pub(super) fn author(ledger: &Ledger, caller: &Caller, owner: &Owner, queue: &QueueName) -> Option<Author> {
    let is_team_queue = || ledger.team_queues().iter().any(|pattern| pattern.matches(queue.as_str()));
    match owner {
        _ if !caller.is_cluster_admin() => Some(Author::Team),
        Owner::Declared(queues) if !queues.is_empty() => Some(Author::Team),
        Owner::Known(queues) if !queues.is_empty() && is_team_queue() => Some(Author::Team),
        Owner::Ambiguous if is_team_queue() => None,
        _ => Some(Author::ClusterAdmin),
    }
}

/// Returns the configuration that the document of a queue asks for, and the notes about it.
pub(super) fn plan(
    ledger: &Ledger,
    caller: &Caller,
    owner: &Owner,
    queue: &QueueName,
    body: &[u8],
) -> Result<(QueueConfig, Vec<Warning>), Problem> {
    let before = ledger.queue_config(queue);
    let plan_as = |author| change::plan(author, &before, body, Form::Whole);
    let Some(author) = author(ledger, caller, owner, queue) else {
        let of_admin = plan_as(Author::ClusterAdmin)?;
        if of_admin.0 == plan_as(Author::Team)?.0 {
            return Ok(of_admin);
        }
        let detail = format!(
            "can't tell whether this document should change the ceiling (the limits set by a cluster admin) for the queue \
             `{queue}`. Declare the project's owner in relais.yaml. Use `queues: []` if a cluster admin owns the project, or \
             `queues: [{queue}]` if a team owns it. Only a cluster admin's project can change a ceiling"
        );
        return Err(Problem::of_field(ProblemKind::Conflict, "/queue", detail));
    };

    let (config, notes) = plan_as(author)?;
    // Anybody else is held to the ceiling when their rights are checked.
    if author == Author::Team && caller.is_cluster_admin() {
        check_ceiling(ledger, &before, &config).map_err(|Excess { pointer, most }| {
            let detail = format!(
                "exceeds the limit of {most} set by a cluster admin. A team's project can't change that ceiling; raise it first \
                 with `relais queues set {queue}`"
            );
            Problem::of_field(ProblemKind::Conflict, pointer, detail)
        })?;
    }
    Ok((config, notes))
}
