//! Extends the silence of a node to the work that is waiting for that node.

use crate::ledger::Ledger;
use crate::ledger::nodes::is_match;
use crate::ledger::workflows::single_job_of;
use relais_protocol::alerts::alert::Subject;
use relais_protocol::alerts::alert_state::{AlertState, WorkKind};
use relais_protocol::alerts::silence::Silence;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::jobs::state::JobState;
use relais_protocol::time::UnixMs;
use std::collections::BTreeSet;

/// The most members of an array that are examined. They all have the same requirements.
const MEMBERS_MAX: usize = 1_000;

impl Ledger {
    /// If an alert's work depends only on silenced nodes, returns when the first of those silences ends.
    pub(super) fn end_of_node_silences(&self, state: &AlertState) -> Option<UnixMs> {
        let end_of = |node: NodeId| self.end_of_silence(&Subject::Node(self.node(node)?.name.clone()));
        // Reading the jobs is expensive, and usually no node is silenced.
        let is_for_node = |silence: Silence| matches!(silence.target, Subject::Node(_)) && silence.until > self.now();
        if state.work.kind == WorkKind::MissedRuns || !self.silences().any(is_for_node) {
            return None;
        }

        let id = state.alert.cause.job.filter(|id| self.state_of_work(*id).is_some());
        let nodes = match (id, state.alert.subject.name()) {
            (Some(id), _) => self.nodes_needed_by(id),
            // Retention or a newer instance may have removed the job.
            (None, Some(name)) if state.facts.queue.is_some() && state.work.kind != WorkKind::Job => {
                self.nodes_matching(&self.definition_named(name)?.job)
            }
            (None, _) => return None,
        };
        // `None` sorts first, so one node without a silence lets the alert through.
        nodes.into_iter().map(end_of).min()?
    }

    /// Returns the nodes that a job, an array or a workflow run is running on or waiting for.
    fn nodes_needed_by(&self, id: JobId) -> BTreeSet<NodeId> {
        let unfinished = |group: GroupId| self.groups.unfinished_members(group).into_iter().take(MEMBERS_MAX);
        if let Some(group) = self.group_with_id(id) {
            return unfinished(group).flat_map(|member| self.nodes_needed_by(member)).collect();
        }

        let Some(job) = self.job(id) else { return BTreeSet::new() };
        if !matches!(job.role(), JobRole::Run(_)) {
            return self.nodes_needed_by_job(&job);
        }
        let steps = self.steps_of(id).into_iter().flat_map(|step| unfinished(step).chain([single_job_of(step)]));
        let open_steps = steps.filter_map(|step| self.job(step)).filter(|step| !step.state.is_terminal());
        open_steps.flat_map(|step| self.nodes_needed_by_job(&step)).collect()
    }

    fn nodes_needed_by_job(&self, job: &Job) -> BTreeSet<NodeId> {
        match (&job.state, job.role()) {
            (JobState::Running { node, .. }, _) => BTreeSet::from([*node]),
            // A service without a count has one instance per node, numbered after that node.
            (_, JobRole::Instance(instance)) if instance.of.count.is_none() => {
                BTreeSet::from([NodeId(instance.number)])
            }
            _ => self.nodes_matching(&job.spec),
        }
    }

    fn nodes_matching(&self, spec: &JobSpec) -> BTreeSet<NodeId> {
        if !spec.role().takes_slot() || spec.kind() == JobKind::External {
            return BTreeSet::new();
        }
        let needs = self.needs_of(spec);
        self.nodes().filter(|row| !row.facts.witness && is_match(row, &needs)).map(|row| row.id).collect()
    }
}
