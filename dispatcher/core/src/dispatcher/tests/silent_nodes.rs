//! Tests of nodes that are silent: they are suspected, given up, and may return.

use super::*;
use relais_protocol::access::document::LEASE_EXTENSION;
use relais_protocol::record::{Outcomes, Refusal};

#[test]
fn silent_nodes_are_suspected_and_given_up_one_second_after_their_lease() {
    let mut fixture = Fixture::impatient();
    fixture.submit(1);
    fixture.ms += 1_600;
    fixture.input(Input::Tick);
    assert_eq!(fixture.ledger.node(NodeId(1)).unwrap().node_state, NodeState::Suspect);
    fixture.ms += 2_300;
    fixture.input(Input::Tick);
    assert_eq!(fixture.ledger.job(JobId(1)).unwrap().state.name(), StateName::Running);
    fixture.ms += 200;
    fixture.input(Input::Tick);
    assert_eq!(fixture.ledger.job(JobId(1)).unwrap().state.name(), StateName::Queued);
}

#[test]
fn far_nodes_get_a_longer_lease_and_are_given_up_later() {
    let mut fixture = Fixture::impatient();
    fixture.input(Input::Propose(Ticket(9), vec![Record::put_state(LEASE_EXTENSION, "8000".to_owned())]));
    fixture.effects.clear();
    fixture.report(2, vec![], vec![]);
    let is_lease =
        |effect: &Effect| matches!(effect, Effect::Answer(_, ReportAnswer::Renewed { lease_ms: 11_000, .. }));
    assert!(fixture.effects.iter().any(is_lease), "{:?}", fixture.effects);

    // After the lease come the usual second, and a quarter of the extension.
    fixture.ms += 13_900;
    fixture.input(Input::Tick);
    assert_eq!(fixture.ledger.node(NodeId(1)).unwrap().node_state, NodeState::Suspect);
    fixture.ms += 200;
    fixture.input(Input::Tick);
    assert_eq!(fixture.ledger.node(NodeId(1)).unwrap().node_state, NodeState::Offline);
}

/// Returns a dispatcher one second after the lease of a node with job 1 has expired, and the batch that gives the node
/// up.
fn given_up() -> (Fixture, Batch) {
    let mut fixture = Fixture::impatient();
    fixture.submit(1);
    fixture.ms += 2_000;
    fixture.input(Input::Tick);
    fixture.ms += 2_100;
    let mut effects = fixture.core.handle(fixture.now(), &fixture.ledger, Input::Tick);
    let Some(Effect::Propose(batch)) = effects.pop() else { panic!("{effects:?}") };
    let gives_up = |record: &Record| matches!(record, Record::NodeStateChanged { node_state, .. } if *node_state == NodeState::Offline);
    assert!(batch.records.iter().any(gives_up), "{batch:?}");
    (fixture, batch)
}

#[test]
fn a_dispatcher_gives_up_no_node_after_a_pause() {
    let mut fixture = Fixture::impatient();
    fixture.submit(1);
    let fence = fixture.fence();
    fixture.ms += 30_000;
    let woken = fixture.core.handle(fixture.now(), &fixture.ledger, Input::Paused);
    assert_eq!(woken, []);
    let report = fixture.reported(5, vec![(JobId(1), fence)], vec![]);
    let effects = fixture.core.handle(fixture.now(), &fixture.ledger, report);
    assert_eq!(effects, [Effect::Answer(Ticket(5), ReportAnswer::Busy)], "another node may be the dispatcher");
    fixture.input(Input::Tick);
    assert_eq!(fixture.core.leases(Mono(fixture.ms + 2_900)).1, 1, "a full lease after the commit");
    fixture.report(6, vec![(JobId(1), fence)], vec![]);
    let leased = |effect: &Effect| matches!(effect, Effect::Answer(Ticket(6), ReportAnswer::Renewed { .. }));
    assert!(fixture.effects.iter().any(leased), "{:?}", fixture.effects);
    fixture.input(Input::Tick);
    let job = fixture.ledger.job(JobId(1)).unwrap();
    assert_eq!((job.state.name(), job.attempts.len()), (StateName::Running, 1));
}

#[test]
fn after_a_pause_a_replaced_dispatcher_renews_no_lease() {
    let mut fixture = Fixture::impatient();
    fixture.submit(1);
    let fence = fixture.fence();
    fixture.ms += 30_000;
    fixture.core.handle(fixture.now(), &fixture.ledger, Input::Paused);
    let mut effects = fixture.core.handle(fixture.now(), &fixture.ledger, Input::Tick);
    let Some(Effect::Propose(batch)) = effects.pop() else { panic!("{effects:?}") };
    // The other node's promotion is before that entry in the journal, but its event arrives later.
    let refused = Outcome::Refused(Refusal::StaleTerm);
    let stale = Outcomes { each: vec![refused; batch.records.len()], ..Outcomes::default() };
    assert_eq!(batch.records.first(), Some(&Record::Tick));
    fixture.input(Input::Committed(Committed { index: Index(99), outcomes: stale }));
    fixture.input(Input::Tick);
    fixture.effects.clear();
    fixture.report(5, vec![(JobId(1), fence)], vec![]);
    assert_eq!(fixture.effects, [Effect::Answer(Ticket(5), ReportAnswer::Busy)]);
}

#[test]
fn a_proposal_that_is_committed_after_its_term_is_an_error() {
    let mut fixture = Fixture::impatient();
    let mut effects =
        fixture.core.handle(fixture.now(), &fixture.ledger, Input::Propose(Ticket(7), vec![Record::Tick]));
    let Some(Effect::Propose(batch)) = effects.pop() else { panic!("{effects:?}") };

    let each = vec![Outcome::Refused(Refusal::StaleTerm); batch.records.len()];
    let committed = Committed { index: Index(99), outcomes: Outcomes { each, ..Outcomes::default() } };
    let effects = fixture.core.handle(fixture.now(), &fixture.ledger, Input::Committed(committed));
    assert_eq!(effects, [Effect::Reply(Ticket(7), Err(Rejection::NotDispatcher))]);
}

#[test]
fn a_node_that_is_being_given_up_gets_no_lease_until_the_commit() {
    let (mut fixture, batch) = given_up();
    let report = fixture.reported(5, vec![], vec![]);
    let effects = fixture.core.handle(fixture.now(), &fixture.ledger, report);
    assert_eq!(effects, [Effect::Answer(Ticket(5), ReportAnswer::Busy)]);
    let committed = fixture.commit(batch);
    fixture.input(Input::Committed(committed));
    assert_eq!(fixture.ledger.job(JobId(1)).unwrap().state.name(), StateName::Queued);
    fixture.effects.clear();
    fixture.report(6, vec![], vec![]);
    let leased = |effect: &Effect| matches!(effect, Effect::Answer(Ticket(6), ReportAnswer::Renewed { .. }));
    assert!(fixture.effects.iter().any(leased), "{:?}", fixture.effects);
    let second = Fence::new(fixture.ledger.dispatcher_term().epoch, 2);
    assert!(matches!(&fixture.orders()[..], [Order::Start(start)] if start.fence == second));
}

#[test]
fn a_restarted_node_is_accepted_while_its_old_run_is_given_up() {
    let (mut fixture, batch) = given_up();
    let Input::Report(ticket, mut report) = fixture.reported(5, vec![], vec![]) else { panic!("no report") };
    report.incarnation = Incarnation(2);
    assert_eq!(fixture.core.handle(fixture.now(), &fixture.ledger, Input::Report(ticket, report)), []);
    let committed = fixture.commit(batch);
    fixture.input(Input::Committed(committed));
    let row = fixture.ledger.node(NodeId(1)).unwrap();
    assert_eq!((row.incarnation, row.node_state), (Incarnation(2), NodeState::Online));
}

#[test]
fn giving_up_a_node_is_repeated_if_the_record_fails() {
    let (mut fixture, _) = given_up();
    fixture.input(Input::Failed(Rejection::NotDispatcher));
    fixture.input(Input::Tick);
    assert_eq!(fixture.ledger.node(NodeId(1)).unwrap().node_state, NodeState::Suspect);
    fixture.ms += 1_000;
    fixture.input(Input::Tick);
    assert_eq!(fixture.ledger.node(NodeId(1)).unwrap().node_state, NodeState::Offline);
}

#[test]
fn without_a_majority_no_node_gets_a_lease() {
    let mut fixture = Fixture::impatient();
    fixture.input(Input::Majority(false));
    for space in [Space::Enough, Space::Out] {
        fixture.input(Input::Space(space));
        fixture.ms += 1_600;
        let report = fixture.reported(5, vec![], vec![]);
        let effects = fixture.core.handle(fixture.now(), &fixture.ledger, report);
        assert_eq!(effects, [Effect::Answer(Ticket(5), ReportAnswer::Busy)]);
    }
    let leased = |fixture: &Fixture| fixture.core.leases(fixture.now().mono).1;
    assert_eq!(leased(&fixture), 0, "the earlier lease has expired");
    fixture.input(Input::Majority(true));
    fixture.report(6, vec![], vec![]);
    assert_eq!(leased(&fixture), 1);
}

/// Returns how long the successor of a dispatcher waits for a silent node, if it takes over so long after a pair has grown.
fn wait_of_a_successor_ms(after_ms: u64) -> u64 {
    let mut fixture = Fixture::impatient();
    fixture.submit(1);
    let over = fixture.core.dispatcher_term().unwrap();
    for input in [Input::Deposed(over), Input::Voters(2), Input::Tick, Input::Voters(3), Input::Tick] {
        fixture.input(input);
    }
    fixture.ms += after_ms;
    fixture.input(Input::Promote(NodeId(1), Incarnation(1)));
    let began = fixture.ms;
    while fixture.ledger.job(JobId(1)).unwrap().state.name() == StateName::Running && fixture.ms < began + 60_000 {
        fixture.ms += 100;
        fixture.input(Input::Tick);
    }
    fixture.ms - began
}

#[test]
fn a_successor_waits_for_the_longer_lease_that_a_worker_may_still_hold() {
    assert_eq!([500, 6_000].map(wait_of_a_successor_ms), [7_000, 4_000]);
}
