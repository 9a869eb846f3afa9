//! When the instances of a service leave a node that is drained or stops.

use super::deploys::web;
use super::*;
use relais_protocol::jobs::job::Job;
use relais_protocol::services::service::Service;

fn state_change(node: u32, node_state: NodeState) -> Record {
    Record::NodeStateChanged { node: NodeId(node), incarnation: Incarnation(1), node_state }
}

fn ways_to_empty(node: u32) -> [Record; 2] {
    [state_change(node, NodeState::Leaving), Record::Drain { node: NodeId(node), on: true }]
}

fn add_node(fixture: &mut Fixture, node: u32) {
    fixture.ledger.admit_for_test(NodeId(node));
    fixture.apply(up(node, 1, 1));
}

fn web_with(count: Option<u32>, port: Option<u16>) -> Record {
    let Record::ScheduleSet(mut set) = web(1, 1, |_| {}) else { unreachable!() };
    set.schedule.make_service(Service { count, port, with: None, health: None, version: Default::default() });
    Record::ScheduleSet(set)
}

fn serving(nodes: u32, count: Option<u32>, port: Option<u16>) -> Fixture {
    let mut fixture = Fixture::new(1);
    (2..=nodes).for_each(|node| add_node(&mut fixture, node));

    fixture.apply(web_with(count, port));
    fixture.prove_all();
    fixture
}

/// Counts the instances on a node that were not told to stop.
fn staying(fixture: &Fixture, node: u32) -> usize {
    fixture
        .web_jobs()
        .iter()
        .filter(|job| job.cancel.is_none() && job.attempts.iter().any(|attempt| attempt.node == NodeId(node)))
        .count()
}

/// Node 2 has stopped, and node 1 has the last instance.
fn after_first_stop() -> Fixture {
    let mut fixture = serving(2, Some(2), Some(80));
    fixture.apply_and_stop(state_change(2, NodeState::Leaving));
    fixture.apply(state_change(2, NodeState::Left));
    fixture
}

#[test]
fn an_instance_stays_until_the_one_on_the_restarted_node_is_ready() {
    for record in ways_to_empty(1) {
        let mut fixture = after_first_stop();
        fixture.apply(record);
        fixture.apply(up(2, 2, 1));
        fixture.report_unproven(Record::InstanceHealthy);
        assert_eq!(staying(&fixture, 1), 1);

        fixture.restart();
        fixture.report_unproven(Record::InstanceProven);
        assert_eq!(staying(&fixture, 1), 0);
    }
}

#[test]
fn the_wait_for_another_instance_has_a_bound() {
    for (comes_back, bound_ms) in [(false, 10_000), (true, 300_000)] {
        for record in ways_to_empty(1) {
            let mut fixture = after_first_stop();
            if comes_back {
                fixture.apply(up(2, 2, 1));
            }
            fixture.apply(record);

            fixture.now += bound_ms - 1;
            fixture.apply(Record::Tick);
            assert_eq!(staying(&fixture, 1), 1);

            fixture.now += 1;
            assert_eq!(fixture.ledger.next_due(), Some(UnixMs(fixture.now)));
            fixture.apply(Record::Tick);
            assert_eq!(staying(&fixture, 1), 0);
        }
    }
}

#[test]
fn the_instances_of_one_node_take_turns_only_if_they_can_move() {
    for record in ways_to_empty(1) {
        let mut alone = serving(1, Some(3), None);
        alone.apply(record.clone());
        assert_eq!(staying(&alone, 1), 0);

        let mut fixture = serving(1, Some(3), None);
        add_node(&mut fixture, 2);
        fixture.apply_and_stop(record);
        assert_eq!(staying(&fixture, 1), 2);
        fixture.report_unproven(Record::InstanceHealthy);
        assert_eq!(staying(&fixture, 1), 1);
    }
}

#[test]
fn a_service_on_every_node_stops_after_the_jobs_even_during_a_deploy() {
    for record in ways_to_empty(1) {
        let mut fixture = serving(1, None, Some(80));
        fixture.apply(submit(1, JobOptions::default()));
        add_node(&mut fixture, 2);
        fixture.prove_all();

        fixture.apply(record);
        fixture.apply_and_stop(Record::ServiceRestarted(ScheduleName::parse("web").unwrap()));
        fixture.prove_all();
        assert_eq!(staying(&fixture, 1), 1);

        fixture.apply(finish(1, fixture.fence(1), AttemptOutcome::Succeeded));
        assert_eq!(staying(&fixture, 1), 0);
    }
}

#[test]
fn a_change_between_a_number_and_every_keeps_an_instance_ready() {
    for (before, after) in [(Some(3), None), (None, Some(3))] {
        let mut fixture = serving(3, before, Some(80));
        fixture.apply_and_stop(web_with(after, Some(80)));
        assert!(fixture.web_jobs().iter().any(Job::is_proven));

        fixture.prove_all();
        let counts: Vec<_> = fixture.web_jobs().iter().map(|job| job.role().instance().unwrap().of.count).collect();
        assert_eq!(counts, [after; 3]);
    }
}
