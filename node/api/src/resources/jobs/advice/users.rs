//! Warns of a job whose user a node can't run it as. Placement does not look at users, so the job would fail there.

use relais_core::ledger::Ledger;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::nodes::node::{NodeRow, NodeState, USERS_LABEL};
use relais_spec::Warning;

/// Returns a warning if the job can get to a node that refuses `user`.
pub(super) fn refusal(ledger: &Ledger, spec: &JobSpec, user: &str) -> Option<Warning> {
    let labels = &spec.options().requires.labels;
    let could_get_it = |row: &&NodeRow| row.slots() > 0 && row.node_state != NodeState::Left && row.has_labels(labels);
    let refuses = |row: &&NodeRow| row.label(USERS_LABEL).is_some_and(|all| all.split(',').all(|one| one != user));
    let (refusing, able): (Vec<_>, Vec<_>) = ledger.nodes().filter(could_get_it).partition(refuses);

    let example = refusing.first()?;
    let cause = format!("{} can only run jobs as {}", example.name, example.label(USERS_LABEL)?);
    let detail = match able.first() {
        Some(other) => {
            format!("the job will fail on some nodes: {cause}. Restrict the job to a node such as {}", other.name)
        }
        None => format!(
            "no node can run this job as `{user}`, so it will fail: {cause}. Omit `user`, or run that node as root with \
             `{user}` in its `job_users`"
        ),
    };
    Some(Warning::new("/payload/user", detail))
}
