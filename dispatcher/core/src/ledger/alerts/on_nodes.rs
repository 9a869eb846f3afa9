//! The alerts of a job for every node. Each node has its own, so a run that leaves a node out can't resolve its failure.

use super::causes::cause_of;
use super::sources::is_spoken_for;
use super::work::Target;
use crate::ledger::Ledger;
use relais_protocol::alerts::alert::AlertEvent;
use relais_protocol::alerts::alert_state::{AlertState, ClosedBy, Work, WorkKind};
use relais_protocol::feature::Feature;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::group::{GroupId, GroupSpec};
use relais_protocol::jobs::state::StateName;
use relais_protocol::reason::why;

impl Ledger {
    /// Returns `None` for a node that was removed.
    fn target_on_node(&self, group: &GroupSpec, node: NodeId) -> Option<Target> {
        let name = &self.node(node)?.name;
        let mut target = self.target_of_spec(&group.spec, group.id.as_job());

        let identity = format!("{} {name}", target.work.alert_id(&target.subject));
        target.work = Work { step: target.work.step, ..Work::identified(WorkKind::OnNode, &identity) };
        target.facts.node = Some(name.clone());
        Some(target)
    }

    /// Opens an alert for each node on which a group has failed. Returns whether these alerts tell the whole failure.
    pub(super) fn alert_on_failed_nodes(&mut self, id: JobId, to: &[String]) -> bool {
        if !self.entry_has(Feature::NodeOutcomes) {
            return false;
        }
        let Some(group) = self.group_with_id(id).and_then(|id| self.group_spec(id)) else { return false };
        let mut failed = self.members_by_node(&group);
        failed.retain(|(_, member)| matches!(member.state.name(), StateName::Failed | StateName::Expired));

        let mut is_all_told = !failed.is_empty();
        for (node, member) in failed {
            match self.target_on_node(&group, node) {
                Some(target) => {
                    self.open_alert(Target { to: to.to_vec(), ..target }, AlertEvent::Failed, cause_of(&member))
                }
                None => is_all_told = false,
            }
        }
        is_all_told
    }

    /// Does the same for the steps of a run that has failed. A step with channels of its own has done so already.
    pub(super) fn alert_on_failed_nodes_of_steps(&mut self, run: JobId, to: &[String]) {
        let Some(run) = self.job(run).filter(|job| job.role().workflow_run().is_some()) else { return };
        for id in self.failed_groups_of(&run) {
            if self.group_spec(id).is_some_and(|group| is_spoken_for(&group.spec)) {
                self.alert_on_failed_nodes(id.as_job(), to);
            }
        }
    }

    /// Closes the alerts of the nodes on which a group has succeeded, whatever has happened on the others.
    pub(in crate::ledger) fn mend_alerts_on_nodes(&mut self, id: GroupId) {
        if self.alerts.states.is_empty() {
            return;
        }
        let Some(group) = self.group_spec(id) else { return };

        for (node, member) in self.members_by_node(&group) {
            // A group ends again after a retry. Its old successes say nothing about a later failure.
            if member.state.name() == StateName::Succeeded
                && let Some(target) = self.target_on_node(&group, node)
                && let Some(state) = self.open_alert_of(&target.subject, &target.work)
                && member.finished_at >= Some(state.failed_at)
                && target.facts.time >= state.facts.time
            {
                self.recover_run(state, Some(member.id), target.facts.time);
            }
        }
    }

    /// Returns whether the failed run of an alert has failed on a node that has not succeeded since.
    pub(super) fn still_fails_on_a_node(&self, state: &AlertState) -> bool {
        let is_of_run =
            |other: &AlertState| other.work.kind == WorkKind::OnNode && other.facts.whole == state.facts.whole;
        self.open_alerts_of(&state.alert.subject).any(is_of_run)
    }

    /// No success can follow on a node that was removed.
    pub(in crate::ledger) fn close_alerts_on_node(&mut self, name: &str) {
        let open = self.alerts().filter(|state| state.is_open() && state.work.kind == WorkKind::OnNode);
        let on_node: Vec<AlertState> =
            open.filter(|state| state.facts.node.as_deref() == Some(name)).cloned().collect();
        for state in on_node {
            self.close_alert(state, ClosedBy::Lapse, why::node_removed());
        }
    }
}
