//! Tests of the order of changes, and of what the reconciler remembers between two calls.

use super::*;

fn raft(node: u32) -> RaftId {
    RaftId::new(NodeId(node), 1)
}

fn rafts(nodes: &[u32]) -> BTreeSet<RaftId> {
    nodes.iter().copied().map(raft).collect()
}

/// Returns the facts of node 1 in a cluster that wants three voters. All `nodes` are up.
pub(crate) fn cluster(nodes: u32, voters: &[u32], learners: &[u32]) -> Facts {
    let view = |node| NodeView {
        raft: raft(node),
        incarnation: Incarnation(1),
        domain: format!("m{node}"),
        witness: false,
        is_online: true,
    };
    Facts {
        now: Mono(0),
        members: Membership { leader: raft(1), voters: rafts(voters), learners: rafts(learners), is_joint: false },
        nodes: (1..=nodes).map(view).collect(),
        connected: (2..=nodes).map(NodeId).collect(),
        unfit: BTreeSet::new(),
        rules: Rules { voters: 3, replace_after_ms: 60_000 },
    }
}

fn set_voters(nodes: &[u32]) -> Option<Change> {
    Some(Change::SetVoters(rafts(nodes)))
}

#[test]
fn all_new_nodes_become_learners_before_the_voters_change() {
    let next = |voters, learners| Reconciler::default().next(&cluster(3, voters, learners));
    assert_eq!(next(&[1], &[]), Some(Change::AddLearner(raft(2))));
    assert_eq!(next(&[1], &[2]), Some(Change::AddLearner(raft(3))));
    assert_eq!(next(&[1], &[2, 3]), set_voters(&[1, 2, 3]));
    assert_eq!(next(&[1, 2, 3], &[]), None);
    assert_eq!(next(&[1, 2, 3], &[9]), Some(Change::RemoveLearner(raft(9))));
}

#[test]
fn a_voter_is_replaced_after_one_dispatcher_has_missed_it_for_long() {
    let (mut reconciler, mut facts) = (Reconciler::default(), cluster(4, &[1, 2, 3], &[4]));
    facts.connected.remove(&NodeId(3));
    let at = |ms| Facts { now: Mono(ms), ..facts.clone() };
    assert_eq!(reconciler.next(&at(0)), None);
    reconciler.not_dispatcher();
    assert_eq!(reconciler.next(&at(70_000)), None, "it may have been up meanwhile");
    assert_eq!(reconciler.next(&at(130_000)), None);
    assert_eq!(reconciler.next(&at(130_001)), set_voters(&[1, 2, 4]));
}

#[test]
fn an_abandoned_change_is_completed_before_a_node_is_added() {
    let (mut reconciler, mut facts) = (Reconciler::default(), cluster(4, &[1, 2, 3], &[]));
    facts.members.is_joint = true;
    let mut at = |ms| reconciler.next(&Facts { now: Mono(ms), ..facts.clone() });
    assert_eq!([at(0), at(ABANDONED_MS - 1), at(ABANDONED_MS)], [None, None, set_voters(&[1, 2, 3])]);
}

#[test]
fn a_voter_that_stops_leaves_only_a_pair_and_votes_again_in_its_next_run() {
    let mut reconciler = Reconciler::default();
    assert_eq!(reconciler.stop_voter(NodeId(2), Incarnation(1), &rafts(&[1, 2, 3])), None);
    assert_eq!(reconciler.stop_voter(NodeId(2), Incarnation(1), &rafts(&[1, 3])), None);
    assert_eq!(reconciler.stop_voter(NodeId(2), Incarnation(1), &rafts(&[1, 2])), Some(rafts(&[1])));
    let mut facts = cluster(2, &[1], &[2]);
    assert_eq!(reconciler.next(&facts), None);
    facts.nodes[1].incarnation = Incarnation(2);
    assert_eq!(reconciler.next(&facts), set_voters(&[1, 2]));
}

#[test]
fn a_released_node_stays_out_until_the_release_ends() {
    let mut reconciler = Reconciler::default();
    reconciler.release(NodeId(3));
    assert_eq!(reconciler.next(&cluster(4, &[1, 2, 3], &[4])), set_voters(&[1, 2, 4]));
    assert_eq!(reconciler.next(&cluster(4, &[1, 2, 4], &[3])), Some(Change::RemoveLearner(raft(3))));
    assert_eq!(reconciler.next(&cluster(4, &[1, 2, 4], &[])), None);
    reconciler.end_release(NodeId(3));
    assert_eq!(reconciler.next(&cluster(4, &[1, 2, 4], &[])), Some(Change::AddLearner(raft(3))));
}

#[test]
fn a_vote_is_needed_if_the_others_could_not_dispatch() {
    let without = |facts: &Facts, node| Reconciler::default().check_without(facts, NodeId(node));
    assert_eq!(without(&cluster(2, &[1], &[2]), 1), Err(VoteNeeded::OnlyVoter));
    assert_eq!(without(&cluster(2, &[1], &[2]), 2), Ok(()));
    let mut facts = cluster(3, &[1, 2, 3], &[]);
    assert_eq!(without(&facts, 2), Ok(()));
    facts.connected.remove(&NodeId(3));
    assert_eq!(without(&facts, 2), Err(VoteNeeded::NoMajority(vec![NodeId(3)])));
    assert_eq!(without(&facts, 3), Ok(()));
    let mut facts = cluster(2, &[1, 2], &[]);
    facts.nodes[1].witness = true;
    assert_eq!(without(&facts, 1), Err(VoteNeeded::OnlyWitnesses));
}
