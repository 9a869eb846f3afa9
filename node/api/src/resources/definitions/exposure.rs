//! Warns the cluster admin about connections and channels that give teams more access than was probably intended.

use crate::http::request::Caller;
use relais_core::ledger::Ledger;
use relais_protocol::access::document::{Document, DocumentId, DocumentKind};
use relais_spec::Warning;
use std::collections::BTreeSet;

/// Warns the cluster admin if a team can copy from the connection that holds the large artifacts of all teams.
pub(super) fn open_store(ledger: &Ledger, caller: &Caller, id: &DocumentId, definition: &Document) -> Option<Warning> {
    let store = DocumentKind::Connection.named(&ledger.settings().keep_in.as_ref()?.connection);
    if store != *id || !caller.is_cluster_admin() {
        return None;
    }

    let teams = ledger.team_queues();
    let detail = format!(
        "the {id} stores every team's large artifacts, so teams with access to it can read each other's artifacts. \
         Restrict the connection to a queue that no team uses. The `keep_in` setting will continue to work"
    );
    (!teams.is_empty() && definition.is_visible_to(&teams)).then(|| Warning::new("/queues", detail))
}

/// Warns about a definition that every queue can use, although it belongs to a project whose work only runs in team queues.
/// Earlier versions created these whenever the cluster admin applied a team's project.
pub(super) fn open_in_team_project(
    ledger: &Ledger,
    caller: &Caller,
    id: &DocumentId,
    project: &str,
    definition: &Document,
) -> Option<Warning> {
    if !definition.queues.is_empty() || !caller.is_cluster_admin() {
        return None;
    }

    let schedules = ledger.schedules().map(|(row, _)| &row.schedule);
    let of_project = schedules.filter(|schedule| schedule.fields.project().is_some_and(|own| own == project));
    let used: BTreeSet<&str> = of_project.flat_map(|schedule| schedule.job.queues()).collect();
    let teams = ledger.team_queues();
    if used.is_empty() || !used.iter().all(|queue| teams.iter().any(|team| team.matches(queue))) {
        return None;
    }

    let queues = Vec::from_iter(used).join(", ");
    let detail = format!(
        "every team can use the {id}, although its project `{project}` only runs in {queues}. Add `queues: [{queues}]` to that \
         project's relais.yaml and apply the project. To keep sharing the definition, add `queues: [\"*\"]` to it instead"
    );
    Some(Warning::new("/queues", detail))
}
