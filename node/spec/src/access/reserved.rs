//! Keeps secrets, connections and channels away from reserved nodes, unless their own labels select those nodes.
//!
//! A job's labels don't count: they only say where the job can run, and its author may not own what the job uses.

use super::{Access, Planned, documents_in_payload, labels_among};
use crate::error::{Cause, SpecError};
use relais_core::ledger::Ledger;
use relais_protocol::access::document::{DocumentId, DocumentKind};
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::{JobSpec, Labels};
use relais_protocol::nodes::node::NodeRow;
use relais_protocol::nodes::worker_limits::names_nodes;

/// Returns whether a node may receive a definition that has these labels.
#[must_use]
pub fn may_receive(ledger: &Ledger, node: &NodeRow, labels: &Labels) -> bool {
    node.has_labels(labels) && !is_withheld(ledger, node, labels)
}

/// Checks that a definition may travel to a node, as far as the node's reservation goes.
///
/// # Errors
/// Explains how to open the definition to the node.
pub fn check_reach(ledger: &Ledger, node: &NodeRow, id: &DocumentId) -> Result<(), String> {
    let labels = labels_among(ledger, &Planned::new(), id);
    if is_withheld(ledger, node, &labels) { Err(withheld(id, node)) } else { Ok(()) }
}

fn is_withheld(ledger: &Ledger, node: &NodeRow, labels: &Labels) -> bool {
    node.is_reserved() && !names_nodes(labels.keys()) && Feature::ClosedAccess.is_in(ledger.rules())
}

fn withheld(id: &DocumentId, node: &NodeRow) -> String {
    let kind = if id.kind == DocumentKind::Connection { "connection" } else { "secret" };
    format!(
        "the {id} isn't available on the reserved node `{}`; run the job on another node, or create a separate {kind} for \
         that node with `--node KEY=VALUE` and one of its labels",
        node.name
    )
}

/// Returns a reserved node if only such nodes have the labels that a job requires, and none may receive a definition.
#[must_use]
pub fn withheld_from_all_nodes<'a>(ledger: &'a Ledger, required: &Labels, id: &DocumentId) -> Option<&'a NodeRow> {
    only_reserved(ledger, required).filter(|_| !names_nodes(labels_among(ledger, &Planned::new(), id).keys()))
}

fn only_reserved<'a>(ledger: &'a Ledger, required: &Labels) -> Option<&'a NodeRow> {
    let mut matching = ledger.nodes().filter(|row| row.has_labels(required));
    matching.next().filter(|first| first.is_reserved() && matching.all(NodeRow::is_reserved))
}

impl Access<'_> {
    /// Keeps a job off reserved nodes if it needs something that they may not receive. Rejects it if only they could run it.
    pub(super) fn check_reserved_nodes(
        &self,
        spec: &mut JobSpec,
        far_connection: Option<&str>,
    ) -> Result<(), SpecError> {
        let required = &spec.options().requires.labels;
        let may_select_one = spec.kind() != JobKind::External && names_nodes(required.keys());
        if !may_select_one || !Feature::ClosedAccess.is_in(self.ledger.rules()) {
            return Ok(());
        }

        let secrets = spec.secret_names().map(|name| DocumentKind::Secret.named(&name));
        let near = documents_in_payload(spec).into_iter().filter(|id| Some(id.name.as_str()) != far_connection);
        let is_closed = |id: &DocumentId| !names_nodes(labels_among(self.ledger, self.planned, id).keys());
        let Some(closed) = secrets.chain(near).find(is_closed) else { return Ok(()) };

        if let Some(first) = only_reserved(self.ledger, required) {
            return Err(SpecError::field(Cause::Invalid, "/requires/labels", withheld(&closed, first)));
        }
        spec.options.get_or_insert_default().requires.fields.set(field::Unreserved(()));
        Ok(())
    }
}
