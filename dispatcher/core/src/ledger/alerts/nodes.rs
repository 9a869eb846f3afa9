//! Decides when a node that is away or drained needs an alert.
//!
//! A permanent node is expected back until somebody deletes it. Only a node that takes running jobs down with it is reported
//! immediately; the dispatcher finds the others by calling [`Ledger::review_nodes`].

use super::timing::DAY_MS;
use crate::ledger::Ledger;
use relais_protocol::alerts::alert::Subject;
use relais_protocol::alerts::alert_state::{LOST_NODES, Work, WorkKind};
use relais_protocol::feature::Feature;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::spec::OnDisconnect;
use relais_protocol::nodes::node::{NodeRow, NodeState};
use relais_protocol::reason::{Reason, why};
use relais_protocol::record::Record;
use relais_protocol::time::UnixMs;

/// How long an idle node may stay offline. This covers a restart by a service manager.
const OFFLINE_GRACE_MS: u64 = 30_000;
/// How long a node may stay away for any other reason. This covers a reboot.
const ABSENCE_GRACE_MS: u64 = 15 * 60_000;
/// How long the message about a lost node waits for other silent nodes, so that one message lists them all.
const FURTHER_LOSSES_MS: u64 = 3_000;

/// Returns when a node's absence needs an alert, or `None` if the node is running.
fn missed_at(row: &NodeRow) -> Option<UnixMs> {
    match row.node_state {
        NodeState::Online | NodeState::Leaving => None,
        NodeState::Offline => Some(row.since.plus(OFFLINE_GRACE_MS)),
        NodeState::Left | NodeState::Joining | NodeState::Suspect => Some(row.since.plus(ABSENCE_GRACE_MS)),
    }
}

/// Returns when a node's drain needs a reminder.
fn drain_overdue_at(row: &NodeRow) -> Option<UnixMs> {
    // Earlier versions didn't record when a drain began.
    let since = row.fields.draining_since().copied().unwrap_or(row.since);
    row.draining.then(|| since.plus(DAY_MS))
}

impl Ledger {
    /// Returns the records that open or close alerts about absent and drained nodes.
    #[must_use]
    pub fn review_nodes(&self, now: UnixMs) -> Vec<Record> {
        let permanent = || self.nodes().filter(|row| !row.is_ephemeral());
        let is_reported = |row: &NodeRow, kind| self.has_condition(&Subject::Node(row.name.clone()), kind);
        let condition =
            |row: &NodeRow, kind, why| Record::AlertCondition(Box::new(Subject::Node(row.name.clone())), kind, why);
        let has_channel = !self.settings().alert_to.is_empty();

        // Nodes that fail together go offline a moment apart.
        let unreported = permanent().filter(|row| !is_reported(row, WorkKind::Subject));
        let first_missed_at = unreported.filter_map(missed_at).min().filter(|at| *at <= now && has_channel);
        let report_until = first_missed_at.map(|_| now.plus(FURTHER_LOSSES_MS));

        let mut records = Vec::new();
        for row in permanent() {
            let has_alert = is_reported(row, WorkKind::Subject);
            if has_alert && row.node_state == NodeState::Online {
                records.push(condition(row, WorkKind::Subject, None));
            } else if !has_alert && missed_at(row).is_some_and(|at| Some(at) <= report_until) {
                records.push(condition(row, WorkKind::Subject, Some(self.describe_absence(row).to_string())));
            }

            let has_alert = is_reported(row, WorkKind::Drain);
            let is_overdue = row.node_state == NodeState::Online && drain_overdue_at(row).is_some_and(|at| at <= now);
            if has_alert && !row.draining {
                records.push(condition(row, WorkKind::Drain, None));
            } else if !has_alert && is_overdue && has_channel {
                let why = format!(
                    "it isn't receiving jobs; run `relais node undrain {}` to put it back in service, or delete the node",
                    row.name
                );
                records.push(condition(row, WorkKind::Drain, Some(why)));
            }
        }
        records
    }

    fn describe_absence(&self, row: &NodeRow) -> Reason {
        let absence = match row.node_state {
            NodeState::Left => why::node_not_back(row.since, &row.name),
            NodeState::Joining => why::node_never_started(row.since, &row.name),
            _ => why::node_down(),
        };
        let awaits_merge = self.entry_has(Feature::MergeKeepsWork) && self.awaits_merge_with(row);
        if awaits_merge { why::merge_pending(absence) } else { absence }
    }

    /// Handles a node that went offline, or came back.
    pub(in crate::ledger) fn alert_on_node(&mut self, node: NodeId, is_lost: bool) {
        let Some(row) = self.nodes.row(node).filter(|row| !row.is_ephemeral()) else { return };
        let interrupts_work = self.nodes.jobs_on(node).any(|(_, on_disconnect)| on_disconnect == OnDisconnect::Stop);
        if is_lost && self.entry_has(Feature::MissingWork) && !interrupts_work {
            return;
        }
        let why = is_lost.then(|| self.describe_absence(row));

        let subject = Subject::Node(row.name.clone());
        self.note_condition(subject.clone(), WorkKind::Subject, why);
        if is_lost && self.entry_has(Feature::EphemeralNodes) {
            self.wait_for_further_losses(&subject);
        }
    }

    /// The leases of nodes that fail together expire one by one. So while other nodes are silent, the message waits for them.
    fn wait_for_further_losses(&mut self, subject: &Subject) {
        let Some(mut state) = self.open_alert_of(subject, &Work::only(WorkKind::Subject)) else { return };
        let now = self.now();
        let latest = now.plus(FURTHER_LOSSES_MS);

        let ids = self.alerts.groups.get(LOST_NODES).into_iter().flat_map(|group| &group.open);
        let mut holds = ids.filter_map(|id| self.alerts.states.get(id)).map(|other| other.told.held_until);
        let planned = holds.find(|until| now < *until && *until <= latest);
        let may_lose_more = self.nodes().any(|row| row.node_state == NodeState::Suspect && !row.is_ephemeral());

        if let Some(until) = planned.or(may_lose_more.then_some(latest)) {
            state.told.held_until = until;
            self.store_alert(&state);
        }
    }
}
