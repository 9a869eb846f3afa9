//! Decides which nodes are fit to become voters.
//!
//! A voter that only some nodes reach makes the cluster weaker: it counts towards the majority that is needed, but may be of
//! no use after a loss. A node behind NAT has links to all voters, since it dials them. But if it became the dispatcher, other
//! nodes behind NAT could not reach it. So each voter must have dialled it.

use super::{Facts, NodeView};
use crate::network::{Links, Reach, RoundTrip};
use crate::planted::is_planted;
use relais_protocol::ids::NodeId;
use relais_protocol::nodes::fitness::Unfitness;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the nodes without a vote that must not get one now.
pub(super) fn unfit(facts: &Facts, links: &Links) -> BTreeSet<NodeId> {
    let is_up = |view: &&NodeView| view.is_online && facts.reaches(view.raft.node());
    let (voters, others): (Vec<&NodeView>, Vec<&NodeView>) =
        facts.nodes.iter().filter(is_up).partition(|view| facts.members.voters.contains(&view.raft));

    let mut unfit = BTreeSet::new();
    // Several learners can become voters in one change, so they must also reach each other.
    let mut fit_learners: Vec<NodeId> = Vec::new();
    for view in others {
        let node = view.raft.node();
        let is_learner = facts.members.learners.contains(&view.raft);
        let reaches_voters = voters.iter().all(|voter| is_dialled_by(links, node, voter));
        let reaches_learners =
            !is_learner || fit_learners.iter().all(|other| links.between(node, *other) != Reach::Cut);

        let is_fit = (reaches_voters && reaches_learners) || is_planted("any-node-votes");
        if !is_fit {
            unfit.insert(node);
        } else if is_learner {
            fit_learners.push(node);
        }
    }
    unfit
}

/// Returns those of the nodes that judge themselves unfit which count as down. A node that can still write is a better voter than
/// none, so it only gives way to a fit node.
pub(super) fn passed_over(facts: &Facts, judgements: &BTreeMap<NodeId, &Unfitness>) -> BTreeSet<NodeId> {
    let has_fit_spare = facts.nodes.iter().any(|view| {
        let node = view.raft.node();
        let is_spare = view.is_online && facts.reaches(node) && !view.witness && !facts.members.has_voter(node);
        is_spare && !facts.unfit.contains(&node) && !judgements.contains_key(&node)
    });

    judgements.iter().filter(|(_, unfit)| has_fit_spare || !unfit.can_write).map(|(node, _)| *node).collect()
}

fn is_dialled_by(links: &Links, node: NodeId, voter: &NodeView) -> bool {
    let Some(link) = links.link(node, voter.raft.node()) else { return false };
    let is_near_enough = RoundTrip::of(&link) <= RoundTrip::SUPPORTED;

    is_near_enough && link.has_dialled_in
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::links::tests::{connected, link};
    use crate::voters::tests::cluster;
    use crate::voters::{Change, Reconciler};
    use relais_protocol::ids::RaftId;
    use relais_protocol::nodes::network::Link;
    use relais_protocol::time::Mono;

    fn unfit_ids(facts: &Facts, links: &Links) -> Vec<u32> {
        unfit(facts, links).into_iter().map(|node| node.0).collect()
    }

    #[test]
    fn an_unfit_node_that_can_write_gives_way_only_to_a_fit_one() {
        for (nodes, can_write, is_passed_over) in [(3, true, false), (3, false, true), (4, true, true)] {
            let judgement = Unfitness { reason: "it is ill".to_owned(), can_write, stops_services: false };
            let passed = passed_over(&cluster(nodes, &[1, 2], &[]), &BTreeMap::from([(NodeId(3), &judgement)]));
            assert_eq!(passed.contains(&NodeId(3)), is_passed_over, "{nodes} nodes, {judgement:?}");
        }
    }

    #[test]
    fn a_node_needs_a_link_to_each_voter_that_is_up() {
        let mut facts = cluster(6, &[1, 2], &[]);
        let links = connected(&[(1, 2, 1), (3, 1, 600), (3, 2, 600), (4, 1, 1), (5, 1, 1), (5, 2, 900)]);
        assert_eq!(unfit_ids(&facts, &links), [4, 5, 6]);

        facts.connected.remove(&NodeId(2));
        assert_eq!(unfit_ids(&facts, &links), [6]);
    }

    #[test]
    fn a_node_behind_nat_gets_no_journal() {
        let mut facts = cluster(3, &[1], &[]);
        let mut links = connected(&[(1, 2, 1), (1, 3, 1)]);
        links.reported(Mono(0), NodeId(2), vec![Link { has_dialled_in: false, ..link(1, 1) }]);

        facts.unfit = unfit(&facts, &links);
        assert_eq!(Reconciler::default().next(&facts), Some(Change::AddLearner(RaftId::new(NodeId(3), 1))));
    }

    #[test]
    fn two_learners_that_do_not_reach_each_other_do_not_both_vote() {
        let facts = cluster(3, &[1], &[2, 3]);
        assert_eq!(unfit_ids(&facts, &connected(&[(1, 2, 1), (1, 3, 1)])), [3]);
        assert_eq!(unfit_ids(&facts, &connected(&[(1, 2, 1), (1, 3, 1), (2, 3, 1)])), [0; 0]);
    }
}
