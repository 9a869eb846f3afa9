//! A schedule with one job for each node, while nodes fail and go away.

use super::fleet::add_ephemeral_n3;
use super::removed_nodes::with_n2;
use super::*;
use relais_protocol::fields::field;
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::spec::OnDisconnect;
use relais_protocol::schedules::run::{GroupSize, RunArray};
use relais_protocol::schedules::schedule::Overlap;

use AttemptOutcome::{Failed, Succeeded};

fn on_two_nodes(job: JobSpec) -> Fixture {
    let mut fixture = with_n2();
    fixture.set_default_channel();
    fixture.schedule(Overlap::Forbid, |schedule| {
        schedule.job = job;
        schedule.fields.set(field::Array(RunArray { size: GroupSize::EveryNode, first: 0, max_failures: None }));
    });
    fixture
}

/// Fires the schedule, and ends the first members of its run.
fn run(fixture: &mut Fixture, ends: &[AttemptOutcome]) -> GroupId {
    let group = GroupId::of(JobId(fixture.fire()));
    for (index, outcome) in (0..).zip(ends) {
        fixture.end(group.member(index).0, *outcome);
    }
    group
}

fn outcomes(fixture: &Fixture, id: GroupId) -> String {
    let group = fixture.ledger.group(id).unwrap();
    let nodes = fixture.ledger.node_outcomes(&group.spec);
    let states: Vec<&str> = nodes.iter().map(|one| one.state.map_or("left out", StateName::as_str)).collect();
    format!("{}: {}", group.state.as_str(), states.join(", "))
}

fn drain_n2(on: bool) -> Record {
    Record::Drain { node: NodeId(2), on }
}

#[test]
fn the_alert_of_a_node_stays_until_that_node_succeeds_or_is_removed() {
    let mut fixture = on_two_nodes(spec(JobOptions::default()));
    run(&mut fixture, &[Succeeded, Failed]);
    assert_eq!(fixture.after(60_000), ["schedule s on node n2 failed"]);

    fixture.apply(drain_n2(true));
    let without = run(&mut fixture, &[Succeeded]);
    assert!(fixture.after(60_000).is_empty());
    assert_eq!(outcomes(&fixture, without), "succeeded: succeeded, left out");
    assert_eq!(fixture.status(), ScheduleStatus::Failing);

    fixture.apply(drain_n2(false));
    run(&mut fixture, &[Succeeded, Succeeded]);
    assert_eq!(fixture.after(60_000), ["schedule s on node n2 recovered"]);

    run(&mut fixture, &[Succeeded, Failed]);
    fixture.after(60_000);
    fixture.apply(Record::NodeRemoved(NodeId(2)));
    assert_eq!(fixture.after(60_000), ["the alert for schedule s on node n2 was closed"]);
}

#[test]
fn a_missing_node_can_be_a_failure_that_a_retry_mends() {
    let mut job = spec(JobOptions::default());
    job.fields.set(field::NeedsEveryNode(()));
    let mut fixture = on_two_nodes(job);
    fixture.apply(drain_n2(true));
    let group = run(&mut fixture, &[Succeeded]);
    assert_eq!(outcomes(&fixture, group), "failed: succeeded, failed");
    assert_eq!(fixture.after(60_000), ["schedule s on node n2 failed"]);

    fixture.apply(drain_n2(false));
    fixture.apply(Record::retry(group.member(1)));
    fixture.end(group.member(1).0, Succeeded);
    assert_eq!(fixture.after(60_000), ["schedule s on node n2 recovered"]);
}

#[test]
fn a_dead_node_does_not_hold_up_the_next_run() {
    for on_disconnect in [OnDisconnect::Stop, OnDisconnect::Continue] {
        let mut fixture = on_two_nodes(spec(JobOptions { on_disconnect, ..JobOptions::default() }));
        let first = run(&mut fixture, &[Succeeded]);
        fixture.give_up(2);

        let second = run(&mut fixture, &[]);
        assert_eq!(outcomes(&fixture, first), "failed: succeeded, failed");
        assert_eq!(outcomes(&fixture, second), "running: running, left out");
    }
}

#[test]
fn a_queued_member_ends_when_its_node_is_drained() {
    let mut fixture = on_two_nodes(spec(JobOptions::default()));
    for job in 1..=3 {
        fixture.apply(submit(job, JobOptions::default()));
    }
    let group = run(&mut fixture, &[]);
    fixture.apply(drain_n2(true));
    assert_eq!(outcomes(&fixture, group), "running: queued, failed");
}

#[test]
fn an_ephemeral_node_that_goes_is_left_out() {
    let mut fixture = on_two_nodes(spec(JobOptions::default()));
    add_ephemeral_n3(&mut fixture);
    let group = run(&mut fixture, &[Succeeded, Succeeded]);
    fixture.give_up(3);

    assert_eq!(outcomes(&fixture, group), "succeeded: succeeded, succeeded, left out");
    assert!(fixture.after(60_000).is_empty());
}
