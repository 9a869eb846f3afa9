//! Tests of the selection, as tables of cluster states.

use super::*;

const RULES: Rules = Rules { voters: 5, replace_after_ms: 60_000 };

fn raft(node: u32) -> RaftId {
    RaftId::new(NodeId(node), 1)
}

fn rafts(nodes: &[u32]) -> BTreeSet<RaftId> {
    nodes.iter().copied().map(raft).collect()
}

fn node(node: u32) -> Candidate {
    Candidate { raft: raft(node), domain: format!("m{node}"), witness: false, up: true, gone_ms: 0 }
}

fn gone(id: u32, ms: u64) -> Candidate {
    Candidate { up: false, gone_ms: ms, ..node(id) }
}

fn witness(id: u32) -> Candidate {
    Candidate { witness: true, ..node(id) }
}

fn members(voters: &[u32], learners: &[u32]) -> Members {
    Members { voters: rafts(voters), learners: rafts(learners) }
}

fn voters(now: &Members, nodes: &[Candidate], rules: Rules) -> Vec<u32> {
    select(raft(1), now, nodes, rules).voters.iter().map(|raft| raft.node().0).collect()
}

fn up(count: u32) -> Vec<Candidate> {
    (1..=count).map(node).collect()
}

#[test]
fn the_number_of_voters_is_odd_except_in_a_pair() {
    let cases: &[(&[u32], &[u32], usize, &[u32])] = &[
        (&[1], &[], 5, &[1]),
        (&[1], &[2], 5, &[1, 2]),
        (&[1, 2], &[], 5, &[1, 2]),
        (&[1, 2], &[3], 5, &[1, 2, 3]),
        (&[1], &[2, 3], 5, &[1, 2, 3]),
        (&[1, 2, 3], &[4], 5, &[1, 2, 3]),
        (&[1, 2, 3], &[4, 5], 5, &[1, 2, 3, 4, 5]),
        (&[1, 2, 3], &[4, 5], 3, &[1, 2, 3]),
        (&[1, 2, 3, 4, 5], &[6, 7], 5, &[1, 2, 3, 4, 5]),
        (&[1, 2, 3, 4, 5], &[6, 7], 7, &[1, 2, 3, 4, 5, 6, 7]),
        (&[1, 2, 3, 4, 5], &[], 3, &[1, 2, 3]),
        (&[1], &[2, 3], 1, &[1]),
        (&[1, 2, 3], &[], 1, &[1]),
        (&[1, 2], &[], 1, &[1]),
    ];
    for (voting, following, setting, expected) in cases {
        let now = members(voting, following);
        let count = (voting.len() + following.len()) as u32;
        assert_eq!(voters(&now, &up(count), Rules { voters: *setting, ..RULES }), *expected, "{now:?} of {setting}");
    }
}

#[test]
fn a_voter_that_stays_down_is_replaced() {
    let now = members(&[1, 2, 3], &[4]);
    let nodes = |ms| vec![node(1), node(2), gone(3, ms), node(4)];
    assert_eq!(voters(&now, &nodes(60_000), RULES), [1, 2, 3]);
    assert_eq!(voters(&now, &nodes(60_001), RULES), [1, 2, 4]);
    // When it is back it gets its vote back.
    assert_eq!(voters(&members(&[1, 2, 4], &[3]), &up(4), RULES), [1, 2, 3]);
    // There is no replacement, so it remains a voter.
    assert_eq!(voters(&members(&[1, 2, 3], &[]), &[node(1), node(2), gone(3, 99_999)], RULES), [1, 2, 3]);
    let down = [node(1), node(2), gone(3, 99_999), gone(4, 1)];
    assert_eq!(voters(&now, &down, RULES), [1, 2, 3]);
}

#[test]
fn the_number_of_voters_never_shrinks_by_itself() {
    let five = members(&[1, 2, 3, 4, 5], &[6]);
    let nodes = [node(1), node(2), node(3), gone(4, 70_000), gone(5, 80_000), node(6)];
    assert_eq!(voters(&five, &nodes, RULES), [1, 2, 3, 4, 6]);
    let three = members(&[1, 2, 3], &[]);
    assert_eq!(voters(&three, &[node(1), gone(2, 1), gone(3, 99_999)], RULES), [1, 2, 3]);
    // A pair keeps its second voter, too, if there is no replacement.
    assert_eq!(voters(&members(&[1, 2], &[]), &[node(1), gone(2, 99_999)], RULES), [1, 2]);
}

#[test]
fn a_dead_voter_is_replaced_before_voters_are_added() {
    let now = members(&[1, 2, 3], &[4, 5]);
    let nodes = [node(1), node(2), gone(3, 70_000), node(4), node(5)];
    assert_eq!(voters(&now, &nodes, RULES), [1, 2, 4]);
}

#[test]
fn a_lost_journal_is_replaced_by_the_next_one_of_its_node() {
    let again = Candidate { raft: RaftId::new(NodeId(3), 2), ..node(3) };
    let nodes = [node(1), node(2), again.clone()];
    let first = select(raft(1), &members(&[1, 2, 3], &[]), &nodes, RULES);
    assert_eq!((first.add_learner, &first.voters), (Some(again.raft), &rafts(&[1, 2, 3])));
    let mut now = members(&[1, 2, 3], &[]);
    now.learners.insert(again.raft);
    let then = select(raft(1), &now, &nodes, RULES);
    assert_eq!(then.voters, BTreeSet::from([raft(1), raft(2), again.raft]));
    let mut end = members(&[1, 2], &[3]);
    end.voters.insert(again.raft);
    assert_eq!(select(raft(1), &end, &nodes, RULES).remove_learner, Some(raft(3)));
}

#[test]
fn the_leaders_own_row_may_be_outdated() {
    let me = RaftId::new(NodeId(1), 7);
    let now = Members { voters: BTreeSet::from([me]), learners: rafts(&[2]) };
    let next = select(me, &now, &up(2), RULES);
    assert_eq!((next.add_learner, next.voters), (None, BTreeSet::from([me, raft(2)])));
}

#[test]
fn voters_are_spread_over_failure_domains() {
    let rack = |id: u32, rack: &str| Candidate { domain: rack.into(), ..node(id) };
    let nodes = [rack(1, "a"), rack(2, "a"), rack(3, "a"), rack(4, "b"), rack(5, "c")];
    assert_eq!(voters(&members(&[1], &[2, 3, 4, 5]), &nodes, Rules { voters: 3, ..RULES }), [1, 4, 5]);
    let nodes = [
        rack(1, "a"),
        rack(2, "b"),
        Candidate { up: false, gone_ms: 70_000, ..rack(3, "c") },
        rack(4, "a"),
        rack(5, "c"),
    ];
    assert_eq!(voters(&members(&[1, 2, 3], &[4, 5]), &nodes, RULES), [1, 2, 5]);
}

#[test]
fn a_witness_can_be_the_third_voter_but_not_the_second() {
    let nodes = [node(1), node(2), witness(3)];
    assert_eq!(voters(&members(&[1], &[3]), &[node(1), witness(3)], RULES), [1]);
    assert_eq!(voters(&members(&[1, 2], &[3]), &nodes, RULES), [1, 2, 3]);
    assert_eq!(voters(&members(&[1], &[2, 3]), &nodes, RULES), [1, 2, 3]);
    let two = [node(1), witness(2), witness(3)];
    assert_eq!(voters(&members(&[1], &[2, 3]), &two, RULES), [1]);
    let many = [node(1), node(2), node(3), witness(4), witness(5), witness(6)];
    assert_eq!(voters(&members(&[1], &[2, 3, 4, 5, 6]), &many, RULES), [1, 2, 3, 4, 5]);
}

#[test]
fn an_unfinished_change_is_completed() {
    let nodes = [node(1), node(2), gone(3, 70_000), node(4)];
    assert_eq!(voters(&members(&[1, 2, 3, 4], &[]), &nodes, RULES), [1, 2, 4]);
    assert_eq!(voters(&members(&[1, 2, 3, 4, 5], &[]), &up(5), RULES), [1, 2, 3, 4, 5]);
}

#[test]
fn absences_are_counted_from_the_first_report() {
    let mut absences = Absences::default();
    let node = NodeId(2);
    assert_eq!(absences.record(Mono(1_000), node, false), 0);
    assert_eq!(absences.record(Mono(4_000), node, false), 3_000);
    assert_eq!(absences.record(Mono(5_000), node, true), 0);
    assert_eq!(absences.record(Mono(6_000), node, false), 0);
    assert_eq!((absences.unfinished_ms(Mono(1)), absences.unfinished_ms(Mono(9))), (0, 8));
    absences.change_finished();
    assert_eq!(absences.unfinished_ms(Mono(20)), 0);
}

/// The leader remains, the number of voters is allowed, and no node that is down becomes a voter.
#[test]
fn all_small_clusters_keep_the_rules() {
    for voting in 1..=5u32 {
        for following in 0..=3u32 {
            let all = voting + following;
            for state in 0..3u32.pow(all - 1) {
                let of = |id: u32| match if id == 1 { 0 } else { state / 3u32.pow(id - 2) % 3 } {
                    0 => node(id),
                    1 => gone(id, 1),
                    _ => gone(id, 70_000),
                };
                let nodes: Vec<Candidate> = (1..=all).map(of).collect();
                let now = members(&(1..=voting).collect::<Vec<_>>(), &(voting + 1..=all).collect::<Vec<_>>());
                let next = voters(&now, &nodes, RULES);
                let pair = voting <= 2 && next.len() == 2;
                assert!(
                    next.contains(&1) && (pair || [1, 3, 5, 7].contains(&next.len())),
                    "{now:?} {nodes:?}: {next:?}"
                );
                assert!(next.len() >= voting as usize || voting == 4, "{now:?} {nodes:?}: {next:?}");
                let down_node_added = next.iter().any(|id| *id > voting && !nodes[*id as usize - 1].up);
                assert!(!down_node_added, "{now:?} {nodes:?}: {next:?}");
            }
        }
    }
}

fn next(now: &Members, nodes: &[Candidate]) -> (Option<u32>, Option<u32>) {
    let selection = select(raft(1), now, nodes, Rules { voters: 3, ..RULES });
    (selection.add_learner.map(|raft| raft.node().0), selection.remove_learner.map(|raft| raft.node().0))
}

#[test]
fn there_are_two_non_voting_members() {
    assert_eq!(next(&members(&[1], &[]), &up(8)), (Some(2), None));
    assert_eq!(next(&members(&[1, 2, 3], &[]), &up(8)), (Some(4), None));
    assert_eq!(next(&members(&[1, 2, 3], &[4]), &up(8)), (Some(5), None));
    assert_eq!(next(&members(&[1, 2, 3], &[4, 5]), &up(8)), (None, None));
    assert_eq!(next(&members(&[1, 2, 3], &[4, 5, 6, 7]), &up(8)), (None, Some(6)));
}

#[test]
fn a_non_voter_that_is_down_for_a_short_time_remains_a_member() {
    let with_4 = |four: Candidate| vec![node(1), node(2), node(3), four, node(5), node(6)];
    let now = members(&[1, 2, 3], &[4, 5]);
    assert_eq!(next(&now, &with_4(gone(4, 60_000))), (None, None));
    assert_eq!(next(&now, &with_4(gone(4, 60_001))), (Some(6), None));
    // When it is back there is one member too many. The oldest ones remain.
    assert_eq!(next(&members(&[1, 2, 3], &[4, 5, 6]), &up(6)), (None, Some(6)));
    // A node that is down is not removed, because it could not be told.
    assert_eq!(next(&members(&[1, 2, 3], &[4, 5, 6]), &with_4(gone(4, 70_000))), (None, None));
}

#[test]
fn non_voters_are_spread_over_failure_domains() {
    let rack = |id: u32, rack: &str| Candidate { domain: rack.into(), ..node(id) };
    let nodes = [rack(1, "a"), rack(2, "b"), rack(3, "c"), rack(4, "a"), rack(5, "a"), rack(6, "d"), rack(7, "b")];
    assert_eq!(next(&members(&[1, 2, 3], &[]), &nodes), (Some(4), None));
    assert_eq!(next(&members(&[1, 2, 3], &[4]), &nodes), (Some(6), None));
    // A member is not replaced by a node that would have to catch up.
    assert_eq!(next(&members(&[1, 2, 3], &[5, 6]), &nodes), (None, None));
}

#[test]
fn without_a_removed_node_the_rest_votes() {
    // Voters and learners that remain, their nodes, and the voters then. The removed node is not among the candidates.
    let cases: &[(&[u32], &[u32], Vec<Candidate>, &[u32])] = &[
        (&[1, 2], &[], up(2), &[1, 2]),
        (&[1, 2], &[3], up(3), &[1, 2, 3]),
        (&[1, 2, 3, 4], &[], up(4), &[1, 2, 3]),
        (&[1], &[], up(1), &[1]),
        (&[1, 2], &[], vec![node(1), witness(2)], &[1]),
        (&[1, 2], &[3], vec![node(1), witness(2), node(3)], &[1, 2, 3]),
    ];
    for (voting, following, nodes, expected) in cases {
        assert_eq!(voters(&members(voting, following), nodes, RULES), *expected, "{voting:?} {following:?} {nodes:?}");
    }
    let selection = select(raft(1), &members(&[1, 2], &[5]), &up(2), RULES);
    assert_eq!(selection.remove_learner, Some(raft(5)), "its journal is no member any more");
}

#[test]
fn a_vote_is_given_back_unless_that_weakens_the_cluster() {
    assert_eq!(voters(&members(&[1, 2, 4, 5, 6], &[3]), &up(6), RULES), [1, 2, 3, 4, 5]);
    assert_eq!(voters(&members(&[1, 2, 3, 4, 5], &[6]), &up(6), RULES), [1, 2, 3, 4, 5]);

    let now = members(&[1, 2, 4], &[3]);
    let with = |two, three| voters(&now, &[node(1), two, three, node(4)], RULES);
    assert_eq!(with(node(2), witness(3)), [1, 2, 3]);
    assert_eq!(with(witness(2), witness(3)), [1, 2, 4], "too many witnesses");
    assert_eq!(with(gone(2, 1), node(3)), [1, 2, 4], "a voter is down");
    assert_eq!(with(node(2), Candidate { domain: "m2".into(), ..node(3) }), [1, 2, 4], "two votes on one machine");
    assert_eq!(select(raft(4), &now, &up(4), RULES).voters, now.voters, "the stand-in leads");
}
