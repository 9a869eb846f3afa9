//! Tests of leases that grow with the age of their attempts, and of leases that become shorter.

use super::*;
use crate::ledger::tests::deploys::web;
use relais_protocol::spec::OnDisconnect;

const NODE: NodeId = NodeId(1);
const OLD: JobId = JobId(1);
const HOUR_MS: u64 = 3_600_000;

/// Sends a heartbeat after `ms`. Returns the lengths of the grown leases in the answer.
fn heartbeat_after(fixture: &mut Fixture, ms: u64) -> Vec<u64> {
    fixture.ms += ms;
    fixture.effects.clear();
    let running = fixture.ledger.running_on(NODE).collect();
    fixture.report(2, running, vec![]);

    let lengths = fixture.effects.iter().find_map(|effect| match effect {
        Effect::Answer(_, ReportAnswer::Taken { .. }) => Some(Vec::new()),
        Effect::Answer(_, ReportAnswer::TakenWithLeases { grown, .. }) => {
            Some(grown.iter().map(|lease| lease.ms).collect())
        }
        _ => None,
    });
    lengths.expect("the heartbeat is taken")
}

/// Lets the running attempts become older by `ms`. Returns their grown leases.
fn age(fixture: &mut Fixture, ms: u64) -> Vec<u64> {
    let before = heartbeat_after(fixture, 0);
    assert_eq!(heartbeat_after(fixture, ms), before, "no lease is granted before it is committed");
    heartbeat_after(fixture, 0)
}

/// Returns a dispatcher whose job `OLD` has just got a lease of 30 s.
fn with_old_attempt() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.slots = 2;
    fixture.submit(OLD.0);
    assert_eq!(age(&mut fixture, 600_000), [30_000]);
    fixture
}

fn change_setting(fixture: &mut Fixture, key: &str, value: &str) {
    fixture.input(Input::Propose(Ticket(9), vec![Record::Setting { key: key.into(), value: value.into() }]));
}

fn is_lost(fixture: &Fixture, job: JobId) -> bool {
    fixture.ledger.job(job).unwrap().losses > 0
}

fn tick_after(fixture: &mut Fixture, ms: u64) {
    fixture.ms += ms;
    fixture.input(Input::Tick);
}

/// Returns after how much more silence a job is lost.
fn silence_until_lost_ms(fixture: &mut Fixture, job: JobId) -> u64 {
    let began = fixture.ms;
    while !is_lost(fixture, job) && fixture.ms < began + 200_000 {
        tick_after(fixture, 100);
    }
    fixture.ms - began
}

#[test]
fn a_lease_grows_in_steps_to_a_twentieth_of_the_age_and_up_to_the_setting() {
    let mut fixture = Fixture::new();
    fixture.submit(OLD.0);
    assert!(age(&mut fixture, 60_000).is_empty());
    assert_eq!(age(&mut fixture, 140_000), [10_000]);
    assert_eq!(age(&mut fixture, 10_000), [10_000]);
    assert_eq!(age(&mut fixture, HOUR_MS), [120_000]);
}

#[test]
fn no_lease_grows_during_an_upgrade_or_if_that_is_switched_off() {
    for (key, value) in [("upgrade_rules", "7"), ("max_lease", "0s")] {
        let mut fixture = Fixture::new();
        change_setting(&mut fixture, key, value);
        fixture.submit(OLD.0);
        assert!(age(&mut fixture, HOUR_MS).is_empty(), "{key}");
    }
}

#[test]
fn a_job_that_needs_no_lease_gets_none_that_could_expire() {
    let mut fixture = Fixture::new();
    fixture.submit_with(OLD.0, JobOptions { on_disconnect: OnDisconnect::Continue, ..JobOptions::default() });
    assert!(age(&mut fixture, HOUR_MS).is_empty());
}

#[test]
fn the_instance_of_a_service_keeps_its_short_lease() {
    let mut fixture = Fixture::new();
    fixture.input(Input::Propose(Ticket(9), vec![web(1, 1, |_| {})]));
    assert!(age(&mut fixture, HOUR_MS).is_empty());
    assert_eq!(fixture.ledger.running_on(NODE).count(), 1);
}

#[test]
fn a_young_attempt_is_lost_early_beside_an_old_one() {
    let mut fixture = with_old_attempt();
    fixture.submit(2);
    assert_eq!(silence_until_lost_ms(&mut fixture, JobId(2)), 4_000);

    let why = fixture.ledger.explain_silent_node(&fixture.ledger.job(OLD).unwrap()).unwrap();
    assert!(why.contains("only after 30s of silence"), "{why}");
    assert_eq!(fixture.core.next_silent_node_at(&fixture.ledger), Some(Mono(fixture.ms + 27_000)));
    assert_eq!(silence_until_lost_ms(&mut fixture, OLD), 27_000);
}

#[test]
fn a_node_that_returns_within_the_lease_keeps_the_attempt() {
    let mut fixture = with_old_attempt();
    tick_after(&mut fixture, 20_000);
    assert_eq!(fixture.ledger.node(NODE).unwrap().node_state, NodeState::Offline);

    assert_eq!(heartbeat_after(&mut fixture, 0), [30_000]);
    assert_eq!(silence_until_lost_ms(&mut fixture, OLD), 31_000);
}

#[test]
fn a_restarted_node_loses_an_old_attempt_at_once() {
    let mut fixture = with_old_attempt();
    let Input::Report(ticket, mut report) = fixture.reported(5, vec![], vec![]) else { panic!("no report") };
    report.incarnation = Incarnation(2);
    fixture.input(Input::Report(ticket, report));
    assert!(is_lost(&fixture, OLD));
}

#[test]
fn a_successor_without_any_memory_waits_for_the_lease_although_the_setting_was_lowered() {
    let mut fixture = with_old_attempt();
    change_setting(&mut fixture, "max_lease", "5s");
    tick_after(&mut fixture, 5_000);

    fixture.core = DispatcherCore::new(DispatcherConfig::default(), NODE, Incarnation(1));
    fixture.input(Input::Promote(NODE, Incarnation(1)));
    assert_eq!(silence_until_lost_ms(&mut fixture, OLD), 31_000);
}

#[test]
fn a_node_gets_no_lease_until_the_loss_of_its_attempt_is_committed() {
    let mut fixture = with_old_attempt();
    tick_after(&mut fixture, 4_000);
    fixture.ms += 27_000;
    fixture.core.handle(fixture.now(), &fixture.ledger, Input::Tick);

    let report = fixture.reported(5, vec![(OLD, fixture.fence())], vec![]);
    let effects = fixture.core.handle(fixture.now(), &fixture.ledger, report);
    assert_eq!(effects, [Effect::Answer(Ticket(5), ReportAnswer::Busy)]);

    fixture.input(Input::Failed(Rejection::Unknown));
    assert_eq!(silence_until_lost_ms(&mut fixture, OLD), 1_000, "the record is repeated");
    assert!(heartbeat_after(&mut fixture, 0).is_empty());
}

#[test]
fn a_node_that_keeps_the_pace_of_its_longer_lease_is_not_suspected() {
    let mut fixture = Fixture::new();
    change_setting(&mut fixture, "lease", "1m");
    heartbeat_after(&mut fixture, 0);
    change_setting(&mut fixture, "lease", "5s");

    tick_after(&mut fixture, 10_000);
    assert_eq!(fixture.ledger.node(NODE).unwrap().node_state, NodeState::Online);
}
