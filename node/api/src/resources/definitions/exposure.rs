//! Finds out whether teams can use the connection that holds the large artifacts of all teams.

use crate::http::request::Caller;
use relais_core::ledger::Ledger;
use relais_protocol::access::document::{Document, DocumentId, DocumentKind};
use relais_spec::Warning;

/// Only an upgraded cluster can have such a store, if a team's deployed work uses the connection.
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
