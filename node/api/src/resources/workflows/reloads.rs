//! Compares the folder that a workflow watches with connections and stored workflows, to reject changes that let a file start a second run.

use crate::http::request::Caller;
use relais_core::ledger::Ledger;
use relais_protocol::access::document::DocumentKind;
use relais_protocol::workflows::watch::Watch;
use relais_spec::FieldError;
use relais_spec::access::Planned;
use relais_spec::json::Json;
use relais_workflow::{ValidWorkflow, WatchedFolder};

/// The fields of a connection that say which store it leads to.
const OF_STORE: [&str; 7] = ["endpoint", "host", "port", "user", "bucket", "account", "container"];

/// Returns the errors that need no stored workflow.
pub(crate) fn of_steps(ledger: &Ledger, workflow: &ValidWorkflow, planned: &Planned) -> Vec<FieldError> {
    let roots = |name: &str| root_of(ledger, planned, name);
    let folder = workflow.schedule.definition().watch().and_then(|watch| WatchedFolder::of(watch, &roots));
    folder.map(|folder| folder.errors_of_steps(&workflow.definition, &roots)).unwrap_or_default()
}

pub(super) fn errors(ledger: &Ledger, caller: &Caller, workflow: &ValidWorkflow, planned: &Planned) -> Vec<FieldError> {
    let roots = |name: &str| root_of(ledger, planned, name);
    let stored_roots = |name: &str| root_of(ledger, &Planned::new(), name);
    let Some(watch) = workflow.schedule.definition().watch() else { return Vec::new() };
    let Some(folder) = WatchedFolder::of(watch, &roots) else { return Vec::new() };
    let mut errors = of_steps(ledger, workflow, planned);

    let visible = ledger.schedules().map(|(row, _)| &row.schedule).filter(|schedule| caller.may_use_job(&schedule.job));
    let stored: Vec<_> = visible.filter_map(|schedule| schedule.definition().watch()).collect();
    if let Some(before) = stored.iter().find(|other| other.workflow == watch.workflow) {
        let before = WatchedFolder::of(before, &stored_roots);
        errors.extend(before.and_then(|before| folder.error_of_change(&before)));
    } else {
        let of_twin = |other: &&Watch| {
            folder.error_of_twin(&WatchedFolder::of(other, &stored_roots)?, ledger.current_name(&other.workflow))
        };
        errors.extend(stored.iter().find_map(of_twin));
    }
    errors
}

/// Returns a text that is equal for two connections with the same root.
fn root_of(ledger: &Ledger, planned: &Planned, name: &str) -> String {
    let id = DocumentKind::Connection.named(name);
    let document = planned.get(&id).and_then(Option::as_ref).or_else(|| Some(ledger.document(&id)?.1));
    let Some(fields) = document.and_then(|document| Json::parse(&document.text).ok()) else {
        return format!("{name}:/");
    };

    let store: String = OF_STORE.iter().filter_map(|field| Some(fields.given(field)?.to_string())).collect();
    let root = format!("{store}/{}", fields.get("path").as_str().unwrap_or_default().trim_matches('/'));
    format!("{}/", root.trim_end_matches('/'))
}
