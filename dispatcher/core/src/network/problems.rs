//! Finds what is wrong with the network, for the warnings in the status of the cluster.

use super::{LOSS_PERCENT_MAX, Links, Reach, RoundTrip};
use relais_protocol::ids::NodeId;
use relais_protocol::nodes::node::NodeRow;
use relais_protocol::time::Mono;
use std::collections::{BTreeMap, BTreeSet};

/// A problem is shown once it has lasted this long, in ms. A new node or a new voter needs some seconds for all its links.
const LASTING_MS: u64 = 8_000;

/// A problem between a node and a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Problem {
    /// Two voters have no link.
    VotersCut(NodeId, NodeId),
    /// Neither of two voters reports its links.
    VotersUnknown(NodeId, NodeId),
    /// A node without a vote has no link to a voter.
    WorkerCut(NodeId, NodeId),
    /// The round trip between a node and a voter is too long.
    Slow(NodeId, NodeId),
    /// Too many packets between a node and a voter are lost.
    Lossy(NodeId, NodeId),
    /// A node has dialled a voter, but the voter can't dial the node.
    NotDialled(NodeId, NodeId),
}

/// Returns whether a node runs, by its own report or that of a voter. The dispatcher may be unable to reach it.
#[must_use]
pub fn is_reported(links: &Links, node: NodeId, voters: &BTreeSet<NodeId>) -> bool {
    links.of(node).is_some() || voters.iter().any(|voter| links.link(*voter, node).is_some())
}

/// Returns the problems between the nodes that are up.
#[must_use]
pub fn problems(links: &Links, up: &[NodeRow], voters: &BTreeSet<NodeId>) -> BTreeSet<Problem> {
    let mut found = BTreeSet::new();
    for voter in up.iter().filter(|row| voters.contains(&row.id)) {
        for node in up.iter().filter(|row| row.id != voter.id) {
            let votes = voters.contains(&node.id);
            if !votes {
                found.extend(problem_of_worker(links, node.id, voter.id));
            } else if node.id < voter.id {
                found.extend(problem_of_voters(links, node.id, voter.id));
            }

            let is_dialled = links.link(node.id, voter.id).is_none_or(|link| link.has_dialled_in);
            if !is_dialled && !node.is_worker_only() {
                found.insert(Problem::NotDialled(node.id, voter.id));
            }
        }
    }
    found
}

fn problem_of_voters(links: &Links, one: NodeId, other: NodeId) -> Option<Problem> {
    match links.between(one, other) {
        Reach::Cut => Some(Problem::VotersCut(one, other)),
        Reach::Unknown => Some(Problem::VotersUnknown(one, other)),
        reach => problem_of_quality(reach, one, other),
    }
}

/// The worker's report counts first, since that of a voter leaves out most workers of a large cluster. But it does not reach
/// the voter from which the worker is cut off.
fn problem_of_worker(links: &Links, worker: NodeId, voter: NodeId) -> Option<Problem> {
    if links.of(worker).is_none() {
        return links.lacks(voter, worker).then_some(Problem::WorkerCut(worker, voter));
    }

    match Reach::over(links.link(worker, voter)) {
        Reach::Cut => Some(Problem::WorkerCut(worker, voter)),
        reach => problem_of_quality(reach, worker, voter),
    }
}

fn problem_of_quality(reach: Reach, node: NodeId, voter: NodeId) -> Option<Problem> {
    match reach {
        Reach::Poor(link) if RoundTrip::of(&link) > RoundTrip::SUPPORTED => Some(Problem::Slow(node, voter)),
        Reach::Poor(_) => Some(Problem::Lossy(node, voter)),
        Reach::Good | Reach::Cut | Reach::Unknown => None,
    }
}

impl Problem {
    /// Describes the problem and the next step. `name` and `address` describe a node.
    pub fn describe(
        self,
        links: &Links,
        name: impl Fn(NodeId) -> String,
        address: impl Fn(NodeId) -> String,
    ) -> String {
        let both_ends = |one, other| links.link(one, other).into_iter().chain(links.link(other, one));
        match self {
            Self::VotersCut(one, other) => format!(
                "the voters `{}` ({}) and `{}` ({}) can't reach each other; allow UDP between these addresses, or set \
                 --advertise to reachable addresses",
                name(one),
                address(one),
                name(other),
                address(other)
            ),
            Self::VotersUnknown(one, other) => format!(
                "it is unknown whether the voters `{}` and `{}` can reach each other, because neither is reporting its \
                 connection status",
                name(one),
                name(other)
            ),
            Self::WorkerCut(worker, voter) => format!(
                "node `{}` can't reach the voter `{}`, so it gets no jobs while that voter is the dispatcher; allow UDP to {}",
                name(worker),
                name(voter),
                address(voter)
            ),
            Self::Slow(node, voter) => format!(
                "a round trip between `{}` and `{}` takes {} ms, but Relais supports at most {} ms. Elections may fail, and \
                 running jobs may be lost and restarted; move one of the two nodes, or check the network between them",
                name(node),
                name(voter),
                both_ends(node, voter).map(|link| link.round_trip_us / 1_000).max().unwrap_or(0),
                RoundTrip::SUPPORTED.ms()
            ),
            Self::Lossy(node, voter) => format!(
                "{}% of the packets between `{}` and `{}` are being lost, but Relais tolerates at most {LOSS_PERCENT_MAX}%. \
                 Elections may fail, and running jobs may be lost and restarted; check the network between the two nodes",
                both_ends(node, voter).map(|link| link.loss_percent).max().unwrap_or(0),
                name(node),
                name(voter)
            ),
            Self::NotDialled(node, voter) => format!(
                "the voter `{}` can't connect to node `{}` at {}, so that node can run jobs but can't become a voter; allow \
                 UDP to that address, or set --advertise. If the node is behind NAT, rejoin it with --worker-only",
                name(voter),
                name(node),
                address(node)
            ),
        }
    }

    /// Returns the problem without the second node, if one example of it is enough for each node.
    fn subject(self) -> Self {
        match self {
            Self::NotDialled(node, _) => Self::NotDialled(node, node),
            other => other,
        }
    }
}

/// Remembers since when each problem has been there.
#[derive(Debug, Default)]
pub struct LastingProblems {
    since: BTreeMap<Problem, Mono>,
}

impl LastingProblems {
    /// Takes the problems of this moment, and returns those that have lasted.
    pub fn update(&mut self, now: Mono, problems: BTreeSet<Problem>) -> Vec<Problem> {
        let began = |problem: Problem| (problem, self.since.get(&problem).copied().unwrap_or(now));
        self.since = problems.into_iter().map(began).collect();

        let lasting = self.since.iter().filter(|(_, since)| now.since(**since) >= LASTING_MS);
        let mut lasting: Vec<Problem> = lasting.map(|(problem, _)| *problem).collect();
        lasting.dedup_by_key(|problem| problem.subject());
        lasting
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::links::tests::{connected, link};
    use relais_protocol::fields::field;
    use relais_protocol::ids::Incarnation;
    use relais_protocol::nodes::network::Link;
    use relais_protocol::nodes::node::NodeState;
    use relais_protocol::time::UnixMs;

    fn rows(count: u32) -> Vec<NodeRow> {
        let row = |id| NodeRow {
            id: NodeId(id),
            name: format!("n{id}"),
            facts: Default::default(),
            set: Default::default(),
            incarnation: Incarnation(1),
            node_state: NodeState::Online,
            draining: false,
            key_hash: [0; 32],
            since: UnixMs(0),
            changed: Default::default(),
            fields: Default::default(),
        };
        (1..=count).map(row).collect()
    }

    #[test]
    fn each_bad_link_to_a_voter_is_found() {
        let links = connected(&[(1, 2, 900), (1, 3, 600), (4, 1, 5), (4, 2, 5)]);
        let found = problems(&links, &rows(4), &[1, 2, 3].map(NodeId).into());

        let slow = Problem::Slow(NodeId(1), NodeId(2));
        let cut = [Problem::VotersCut(NodeId(2), NodeId(3)), Problem::WorkerCut(NodeId(4), NodeId(3))];
        assert_eq!(found, [cut[0], cut[1], slow].into());
        let text = slow.describe(&links, |node| format!("n{node}"), |_| String::new());
        assert!(text.starts_with("a round trip between `n1` and `n2` takes 900 ms"), "{text}");
    }

    #[test]
    fn a_voter_learns_from_another_one_that_a_node_runs_without_a_link_to_it() {
        let voters = [NodeId(1), NodeId(2)].into();
        let mut links = connected(&[(1, 2, 5)]);
        assert!(!is_reported(&links, NodeId(3), &voters));

        links.reported(Mono(0), NodeId(2), vec![link(1, 5), link(3, 5)]);
        assert!(is_reported(&links, NodeId(3), &voters));
        assert_eq!(problems(&links, &rows(3), &voters), [Problem::WorkerCut(NodeId(3), NodeId(1))].into());
    }

    #[test]
    fn only_a_worker_only_node_may_be_behind_nat() {
        let mut links = connected(&[(1, 2, 5)]);
        links.reported(Mono(0), NodeId(2), vec![Link { has_dialled_in: false, ..link(1, 5) }]);
        let mut rows = rows(2);
        assert_eq!(problems(&links, &rows, &[NodeId(1)].into()), [Problem::NotDialled(NodeId(2), NodeId(1))].into());

        rows[1].fields.set(field::WorkerOnly(()));
        assert_eq!(problems(&links, &rows, &[NodeId(1)].into()), [].into());
    }

    #[test]
    fn a_problem_is_shown_once_it_has_lasted_and_once_for_each_node() {
        let not_dialled = [1, 2].map(|voter| Problem::NotDialled(NodeId(3), NodeId(voter)));
        let mut lasting = LastingProblems::default();
        assert_eq!(lasting.update(Mono(0), not_dialled.into()), []);
        assert_eq!(lasting.update(Mono(LASTING_MS), not_dialled.into()), [not_dialled[0]]);
        assert_eq!(lasting.update(Mono(LASTING_MS + 1), [].into()), []);
        assert_eq!(lasting.update(Mono(LASTING_MS + 2), not_dialled.into()), []);
    }
}
