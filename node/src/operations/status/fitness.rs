//! The effect of unfit and suspended nodes on the promises and the warnings of the status.

use crate::operations::status::Status;
use relais_core::network::{Links, Survival, SurvivalNode, survival};
use relais_protocol::cluster::settings::Settings;
use relais_protocol::ids::NodeId;
use relais_protocol::nodes::node::NodeRow;
use std::collections::BTreeSet;

impl Status {
    /// Returns those of `voters` on whose journals a majority can't count.
    pub(super) fn stalled_voters(&self, rows: &[NodeRow], voters: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let members = self.gossip.members();
        let can_write = |row: &NodeRow| {
            if row.id == self.node.id {
                return self.node.facts.read().fields.unfit().is_none_or(|unfit| unfit.can_write);
            }
            if let Some(unfit) = row.facts.fields.unfit() {
                return unfit.can_write;
            }

            // Without a majority that can write, the reason never gets into the ledger. Gossip still has the news.
            let status = members.iter().find(|member| member.node == row.id).and_then(|member| member.status.as_ref());
            row.why_unfit().is_some() || status.is_none_or(|status| status.ready)
        };

        rows.iter().filter(|row| voters.contains(&row.id) && !can_write(row)).map(|row| row.id).collect()
    }
}

/// Returns the losses that the cluster would survive. The `stalled` voters are as good as lost already.
pub(super) fn survival_without(
    stalled: &BTreeSet<NodeId>,
    mut nodes: Vec<SurvivalNode>,
    links: &Links,
    settings: &Settings,
) -> Survival {
    for node in &mut nodes {
        node.up &= !stalled.contains(&node.id);
    }

    let voters = nodes.iter().filter(|node| node.voter).count();
    let working = nodes.iter().filter(|node| node.voter && node.up).count();
    if !stalled.is_empty() && working * 2 <= voters {
        let sentence = format!("Nothing: {working} of {voters} voters can write, but more than half are needed.");
        return Survival { sentence, ..Survival::default() };
    }
    survival(&nodes, links, settings)
}

/// The warnings name no queue, because the tokens of other teams read them, too.
pub(super) fn warnings(rows: &[NodeRow], up: &BTreeSet<NodeId>, stalled: &BTreeSet<NodeId>) -> Vec<String> {
    let mut warnings = Vec::new();
    for row in rows.iter().filter(|row| up.contains(&row.id)) {
        let name = &row.name;
        let advice = format!("see `relais node show {name}`");
        if stalled.contains(&row.id) {
            warnings.push(format!("voter {name} is unfit, so its journal doesn't count towards a majority; {advice}"));
        }
        for (key, value) in row.ignored_labels() {
            warnings.push(format!(
                "node {name} was started with the label {key}={value}, but the label is ignored because reserved nodes \
                 can't change their own labels; to apply the label, run `relais nodes set {name} label.{key}={value}`"
            ));
        }
        if row.suspensions().next().is_some() {
            warnings.push(format!(
                "node {name} is suspended from a queue, because that queue's jobs fail on this node but succeed on \
                other nodes; {advice}"
            ));
        }
    }
    warnings
}
