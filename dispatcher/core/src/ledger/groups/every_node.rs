//! Groups with one member for each node: which nodes get one, what becomes of a member whose node goes away, and the outcome
//! on each node.

use crate::ledger::nodes::is_match;
use crate::ledger::{Event, Ledger};
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::group::{GroupId, GroupSpec};
use relais_protocol::jobs::job::{ErrorKind, Job, JobError};
use relais_protocol::jobs::spec::{JobSpec, OnDisconnect};
use relais_protocol::jobs::state::{JobState, StateName};
use relais_protocol::nodes::node::{NodeRow, NodeState};
use relais_protocol::reason::{Reason, why};

/// The outcome of a job for every node on one of those nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeOutcome {
    /// The node.
    pub node: NodeId,
    /// Its member, if it has got one.
    pub job: Option<JobId>,
    /// The state of that member, or `None` if the node was left out.
    pub state: Option<StateName>,
    /// Why the member has failed, or why the node was left out.
    pub reason: Option<String>,
}

/// Says why a node takes no jobs, unless it has only been silent for a moment.
fn why_absent(row: &NodeRow) -> Option<Reason> {
    match row.node_state {
        NodeState::Offline => Some(why::node_was_offline(&row.name)),
        NodeState::Left | NodeState::Leaving => Some(why::node_was_shut_down(&row.name)),
        _ if row.draining => Some(why::node_was_drained(&row.name)),
        _ if row.facts.fields.unhealthy().is_some() => Some(why::node_was_unfit(&row.name)),
        _ => None,
    }
}

/// A node keeps its index through the rounds of a run, so that its result keeps its place.
pub(super) fn first_index(group: &GroupSpec, index: u32) -> u32 {
    let remaining = group.spec.fields.remaining_nodes().and_then(|nodes| nodes.get(index as usize));
    remaining.map_or(index, |(first, _)| *first)
}

fn is_left_out(member: &Job) -> bool {
    member.state == JobState::Cancelled && member.error.as_ref().is_some_and(|error| error.kind == ErrorKind::Lost)
}

impl Ledger {
    /// Returns the nodes that get a member, and notes the ephemeral ones in the template.
    pub(super) fn choose_member_nodes(&self, spec: &mut JobSpec) -> Vec<NodeId> {
        let nodes = match spec.fields.remaining_nodes() {
            Some(remaining) => remaining.iter().map(|(_, node)| *node).collect(),
            None => self.choose_matching_nodes(spec),
        };

        let ephemeral: Vec<NodeId> =
            nodes.iter().copied().filter(|id| self.node(*id).is_some_and(NodeRow::is_ephemeral)).collect();
        if !ephemeral.is_empty() {
            spec.fields.set(field::EphemeralNodes(ephemeral));
        }
        nodes
    }

    /// Notes the matching nodes that it leaves out in the template.
    fn choose_matching_nodes(&self, spec: &mut JobSpec) -> Vec<NodeId> {
        let needs = self.needs_of(spec).into_owned();
        let mut nodes = self.nodes.all_suitable(&needs);
        if !self.entry_has(Feature::NodeOutcomes) {
            return nodes;
        }

        let mut left_out = Vec::new();
        let away = self.nodes().filter(|row| !row.accepts_work() && !row.facts.witness);
        for row in away.filter(|row| is_match(row, &needs) && self.nodes.is_large_enough(row, &needs)) {
            if spec.fields.needs_every_node().is_some() && !row.is_ephemeral() {
                // Its member fails, and can be retried when the node is back.
                nodes.push(row.id);
            } else {
                let reason = why_absent(row).unwrap_or_else(|| why::node_was_silent(&row.name));
                left_out.push((row.id, self.stored_reason(reason)));
            }
        }
        if !left_out.is_empty() {
            spec.fields.set(field::LeftOutNodes(left_out));
        }
        nodes
    }

    /// Returns the state and the error with which a member ends instead of waiting for its node.
    fn end_without_node(&self, member: &Job) -> Option<(JobState, JobError)> {
        let node = member.spec.options().requires.node?;
        let reason = if let Some(removed) = self.removed_node_of(member) {
            why::node_was_removed(&removed.name)
        } else {
            let row = self.node(node)?;
            let has_changed = !is_match(row, &self.needs_of(&member.spec));
            why_absent(row).or_else(|| has_changed.then(|| why::node_was_unsuitable(&row.name)))?
        };
        let error = self.job_error(ErrorKind::Lost, reason);

        let template = self.group_spec(GroupId::of(member.id))?.spec;
        if template.fields.ephemeral_nodes().is_some_and(|nodes| nodes.contains(&node)) {
            // The end of a machine must not hide that the job has failed there.
            let has_failed = member.failures > 0 || member.rerun > 0;
            return Some((if has_failed { JobState::Failed } else { JobState::Cancelled }, error));
        }

        // A group outside of a run holds up no next run, so it can wait through a reboot.
        let is_of_run = template.role().scheduled().is_some() || template.role().step().is_some();
        (is_of_run || template.fields.needs_every_node().is_some()).then_some((JobState::Failed, error))
    }

    /// Returns `state`, or the end of a member that must not wait for its node.
    pub(in crate::ledger) fn end_if_node_is_absent(&self, job: &mut Job, state: JobState) -> JobState {
        if state != JobState::Queued || !self.entry_has(Feature::NodeOutcomes) {
            return state;
        }
        let Some((end, error)) = self.end_without_node(job) else { return state };
        job.error = Some(error);
        end
    }

    /// Ends the queued members whose nodes have gone away in this entry.
    pub(in crate::ledger) fn end_members_of_absent_nodes(&mut self) {
        if !self.entry_has(Feature::NodeOutcomes) {
            return;
        }

        let mut members = Vec::new();
        for event in &self.events {
            if let Event::Node(node) = event {
                members.extend(self.queues.jobs_bound_to(*node));
            }
        }
        members.sort_unstable();
        members.dedup();
        members.into_iter().for_each(|id| self.end_member_without_node(id));
    }

    fn end_member_without_node(&mut self, id: JobId) {
        let Some((end, error)) = self.job(id).and_then(|member| self.end_without_node(&member)) else { return };
        let Some(mut member) = self.take_job(id) else { return };
        member.error = Some(error);
        self.change_state(member, end);
    }

    /// Ends what is left of a run on offline nodes, because the next run is due. No lease ends an attempt with
    /// `on_disconnect: continue`, and a retry may wait for long.
    pub(in crate::ledger) fn give_up_offline_members(&mut self, run: JobId) {
        if !self.entry_has(Feature::NodeOutcomes) {
            return;
        }
        for group in self.steps_of(run).into_iter().chain(self.group_with_id(run)) {
            self.give_up_offline_members_of(group);
        }
    }

    fn give_up_offline_members_of(&mut self, id: GroupId) {
        let Some(group) = self.group_spec(id).filter(|group| !group.nodes.is_empty()) else { return };
        for (node, member) in self.members_by_node(&group) {
            if self.node(node).is_none_or(|row| row.node_state != NodeState::Offline) {
                continue;
            }
            match member.state {
                JobState::Running { .. } if member.spec.options().on_disconnect == OnDisconnect::Continue => {
                    self.lose_attempt(member.id)
                }
                JobState::Queued | JobState::Retrying { .. } => self.end_member_without_node(member.id),
                _ => {}
            }
        }
        self.end_group_if_done(group.id);
    }

    /// Returns the members that were not deleted, with their nodes. An array has none.
    pub(in crate::ledger) fn members_by_node(&self, group: &GroupSpec) -> Vec<(NodeId, Job)> {
        let members = (0..group.nodes.len() as u32).filter_map(|index| self.job(group.id.member(index)));
        members.filter_map(|member| Some((member.spec.options().requires.node?, member))).collect()
    }

    /// Returns the [nodes that remain](field::RemainingNodes) after a group. A node that was removed owes nothing.
    #[must_use]
    pub fn nodes_without_success(&self, group: &GroupSpec) -> Vec<(u32, NodeId)> {
        let mut remaining = Vec::new();
        for (index, node) in (0..).zip(&group.nodes) {
            let has_succeeded = self.state_of_work(group.id.member(index)) == Some(StateName::Succeeded);
            if !has_succeeded && self.node(*node).is_some() {
                remaining.push((first_index(group, index), *node));
            }
        }
        remaining
    }

    /// Corrects the end of a group whose only cancelled members are those of ephemeral nodes that have gone.
    pub(super) fn state_without_left_out(&self, id: GroupId, state: StateName) -> StateName {
        if state != StateName::Cancelled || self.groups.row(id).is_some_and(|row| row.halt.is_some()) {
            return state;
        }
        let Some(group) = self.group_spec(id).filter(|group| group.spec.fields.ephemeral_nodes().is_some()) else {
            return state;
        };

        let mut counted = self.members_by_node(&group);
        counted.retain(|(_, member)| !is_left_out(member));
        if counted.is_empty() {
            // It has run nowhere.
            StateName::Failed
        } else if counted.iter().all(|(_, member)| member.state == JobState::Succeeded) {
            StateName::Succeeded
        } else {
            state
        }
    }

    /// Returns the outcome on each node that matched when the group was submitted.
    #[must_use]
    pub fn node_outcomes(&self, group: &GroupSpec) -> Vec<NodeOutcome> {
        let of_member = |(node, member): (NodeId, Job)| NodeOutcome {
            node,
            job: Some(member.id),
            state: (!is_left_out(&member)).then(|| member.state.name()),
            reason: member.error.map(|error| error.message.to_string()),
        };
        let mut outcomes: Vec<NodeOutcome> = self.members_by_node(group).into_iter().map(of_member).collect();

        for (node, reason) in group.spec.fields.left_out_nodes().into_iter().flatten() {
            outcomes.push(NodeOutcome { node: *node, job: None, state: None, reason: Some(reason.to_string()) });
        }
        outcomes
    }

    /// Returns the steps of a workflow's run that are groups and have failed.
    pub(in crate::ledger) fn failed_groups_of(&self, run: &Job) -> Vec<GroupId> {
        let rows = self.steps_of(run.id).into_iter().filter_map(|step| self.groups.row(step));
        rows.filter(|row| matches!(row.ended, Some((_, StateName::Failed)))).map(|row| row.id).collect()
    }
}
