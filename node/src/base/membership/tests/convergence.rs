//! Tests of what the nodes learn about each other.

use super::*;

const SEEDS: std::ops::Range<u64> = 0..20;

#[test]
fn all_nodes_learn_about_each_other() {
    for seed in SEEDS {
        for (loss, limit_ms) in [(0, 3_000), (20, 8_000)] {
            let mut cluster = TestCluster::new(5, loss, seed);
            cluster.until(limit_ms, &format!("all alive, seed {seed}, loss {loss}"), TestCluster::all_see_all);
            cluster.until(
                limit_ms,
                &format!("the status on all, seed {seed}, loss {loss}"),
                TestCluster::all_have_status,
            );
        }
    }
}

#[test]
fn without_packet_loss_no_node_is_suspected() {
    let mut cluster = TestCluster::new(5, 0, 7);
    cluster.until(3_000, "all alive", TestCluster::all_see_all);
    cluster.run(60_000);
    let ups = cluster.reports.iter().filter(|(_, _, effect)| matches!(effect, Effect::Up(..))).count();
    assert_eq!((ups, cluster.reports.len()), (20, 20), "{:?}", cluster.reports);
}

#[test]
fn a_new_status_replaces_the_old_one() {
    let mut cluster = TestCluster::new(5, 20, 3);
    cluster.until(8_000, "the status on all", TestCluster::all_have_status);
    cluster.input(NodeId(2), Input::Status(status(99)));
    cluster.until(8_000, "the new status on all", |cluster| {
        [1, 3, 4, 5].map(NodeId).iter().all(|viewer| {
            let members = cluster.members(*viewer);
            members.iter().any(|row| row.node == NodeId(2) && row.status.as_ref().is_some_and(|v| v.running == 99))
        })
    });
    cluster.run(30_000);
    for row in cluster.members(NodeId(1)) {
        assert!(row.heard_ms.is_some_and(|ms| ms < 5_000), "{row:?}");
    }
}

#[test]
fn a_silent_node_is_suspected_and_then_down() {
    for seed in SEEDS {
        for (loss, limit_ms) in [(0, 6_000), (20, 12_000)] {
            let mut cluster = TestCluster::new(5, loss, seed);
            cluster.until(8_000, "all alive", TestCluster::all_see_all);
            cluster.nodes.remove(&NodeId(3));
            cluster.reports.clear();
            cluster.until(limit_ms, &format!("down on all, seed {seed}, loss {loss}"), |cluster| {
                cluster.all_see_state(NodeId(3), MemberState::Down)
            });
            let first =
                |wanted: &Effect| cluster.reports.iter().find(|(_, _, effect)| effect == wanted).map(|(at, ..)| *at);
            let suspect = first(&Effect::Suspect(NodeId(3), Incarnation(100))).expect("a suspicion");
            let down = first(&Effect::Down(NodeId(3), Incarnation(100))).expect("down");
            assert!(down.since(suspect) >= 2_000, "{suspect:?} {down:?}");
        }
    }
}

#[test]
fn a_restarted_node_is_up_with_its_new_incarnation() {
    for seed in SEEDS {
        let mut cluster = TestCluster::new(5, 20, seed);
        cluster.until(8_000, "the status on all", TestCluster::all_have_status);
        cluster.reports.clear();
        // This is too early for any node to have noticed the end of the old run.
        cluster.start(NodeId(4), Incarnation(101), 5);
        cluster.until(8_000, &format!("the new run on all, seed {seed}"), TestCluster::all_see_all);
        cluster.until(8_000, &format!("its status, seed {seed}"), TestCluster::all_have_status);
        for viewer in [1, 2, 3, 5].map(NodeId) {
            assert!(cluster.reported(viewer, &Effect::Down(NodeId(4), Incarnation(100))), "seed {seed}");
            assert!(cluster.reported(viewer, &Effect::Up(NodeId(4), Incarnation(101))), "seed {seed}");
        }
    }
}

#[test]
fn a_node_that_was_down_can_return() {
    let mut cluster = TestCluster::new(5, 0, 11);
    cluster.until(3_000, "all alive", TestCluster::all_see_all);
    cluster.nodes.remove(&NodeId(1));
    cluster.until(6_000, "down on all", |cluster| cluster.all_see_state(NodeId(1), MemberState::Down));
    cluster.start(NodeId(1), Incarnation(200), 5);
    cluster.until(4_000, "up on all", TestCluster::all_see_all);
}

#[test]
fn a_node_that_leaves_is_down_quickly() {
    for seed in SEEDS {
        for (nodes, loss, limit_ms) in [(5, 0, 700), (5, 20, 1_500), (2, 20, 700)] {
            let mut cluster = TestCluster::new(nodes, loss, seed);
            cluster.until(8_000, "all alive", TestCluster::all_see_all);
            cluster.input(NodeId(nodes), Input::Leave);
            assert_eq!(cluster.nodes[&NodeId(nodes)].next_deadline(), None);
            cluster.until(limit_ms, &format!("down on all {nodes}, seed {seed}, loss {loss}"), |cluster| {
                cluster.all_see_state(NodeId(nodes), MemberState::Down)
            });
        }
    }
}

#[test]
fn nodes_find_each_other_after_a_network_split() {
    for seed in SEEDS {
        let mut cluster = TestCluster::new(5, 0, seed);
        cluster.until(3_000, "all alive", TestCluster::all_see_all);
        cluster.split = true;
        cluster.until(15_000, &format!("each side declares the other down, seed {seed}"), |cluster| {
            let members =
                |viewer| cluster.members(NodeId(viewer)).into_iter().filter(|r| r.state == MemberState::Down).count();
            [1, 3, 5].iter().all(|viewer| members(*viewer) == 2) && [2, 4].iter().all(|viewer| members(*viewer) == 3)
        });
        cluster.run(10_000);
        cluster.split = false;
        cluster.until(15_000, &format!("all alive again, seed {seed}"), TestCluster::all_see_all);
        assert!(cluster.reports.iter().any(|(_, _, effect)| *effect == Effect::Rejoined), "seed {seed}");
    }
}

#[test]
fn a_suspended_process_is_up_again_when_it_continues() {
    for seed in SEEDS {
        let mut cluster = TestCluster::new(5, 20, seed);
        cluster.until(8_000, "all alive", TestCluster::all_see_all);
        let stopped = cluster.nodes.remove(&NodeId(2)).expect("the node");
        cluster.until(12_000, "down on all", |cluster| cluster.all_see_state(NodeId(2), MemberState::Down));
        cluster.run(20_000);
        cluster.nodes.insert(NodeId(2), stopped);
        cluster.until(15_000, &format!("all alive again, seed {seed}"), TestCluster::all_see_all);
        assert!(cluster.reported(NodeId(2), &Effect::Rejoined), "seed {seed}");
    }
}

#[test]
fn a_single_node_rejoins_after_all_others_were_down() {
    for seed in SEEDS {
        let mut cluster = TestCluster::new(2, 0, seed);
        cluster.until(3_000, "both alive", TestCluster::all_see_all);
        cluster.split = true;
        cluster.run(20_000);
        cluster.split = false;
        cluster.until(10_000, &format!("both alive again, seed {seed}"), TestCluster::all_see_all);
    }
}

#[test]
fn a_removed_node_is_neither_listed_nor_announced_to() {
    let mut cluster = TestCluster::new(3, 0, 5);
    cluster.until(3_000, "all alive", TestCluster::all_see_all);
    cluster.nodes.remove(&NodeId(3));
    cluster.until(6_000, "down on all", |cluster| cluster.all_see_state(NodeId(3), MemberState::Down));
    cluster.input(NodeId(1), Input::Forget(vec![NodeId(3)]));
    cluster.input(NodeId(2), Input::Forget(vec![NodeId(3)]));
    assert_eq!(cluster.members(NodeId(1)).len(), 1);
    // A node that is declared down is told so, once for each probe that had failed before.
    cluster.run(3_000);
    cluster.in_flight.clear();
    let end = cluster.now.plus(10_000);
    while cluster.step(end) {
        for (_, to, bytes) in cluster.in_flight.values() {
            assert_ne!(*to, NodeId(3), "{:?}", crate::base::membership::wire::inspect(bytes));
        }
    }
}

#[test]
fn two_processes_with_one_id_do_not_flood_the_network() {
    let mut cluster = TestCluster::new(3, 0, 9);
    cluster.until(3_000, "all alive", TestCluster::all_see_all);
    // The others know a newer run, so they refuse this one for ever.
    cluster.start(NodeId(3), Incarnation(1), 3);
    let before = cluster.sent;
    cluster.run(10_000);
    assert!(cluster.sent - before < 3 * 10 * 40, "{} datagrams in 10 s", cluster.sent - before);
}

#[test]
fn a_large_cluster_settles_with_little_traffic() {
    let mut cluster = TestCluster::new(63, 0, 1);
    cluster.until(15_000, "all alive", TestCluster::all_see_all);
    cluster.until(30_000, "the status on all", TestCluster::all_have_status);
    let before = cluster.sent;
    cluster.run(10_000);
    let per_node_and_second = (cluster.sent - before) / 63 / 10;
    assert!(per_node_and_second <= 20, "{per_node_and_second} datagrams");
    assert!(!cluster.reports.iter().any(|(_, _, effect)| matches!(effect, Effect::Down(..))));
}
