//! Tests of a node that becomes the dispatcher right after its restart.

use super::*;
use relais_protocol::jobs::spec::StartTime;

/// Returns a node whose job 1 became due while it was down, and whose ledger lacks the last entries of its log.
fn restarted() -> (Fixture, Batch) {
    let mut fixture = Fixture::new();
    fixture.submit_with(1, JobOptions { start: StartTime::After(500), ..JobOptions::default() });
    let (node, incarnation) = (NodeId(1), Incarnation(2));
    let facts = Box::new(fixture.ledger.node(node).unwrap().facts.clone());
    let DispatcherTerm { generation, epoch } = fixture.ledger.dispatcher_term();
    let records = vec![Record::NodeUp { node, incarnation, facts }, Record::Promote { node, incarnation }];
    let unapplied = Batch { rules: 1, generation, epoch, stamp: UnixMs(fixture.ms), records };
    fixture.ms += 60_000;
    fixture.core = DispatcherCore::new(DispatcherConfig::default(), node, Incarnation(3));
    fixture.input(Input::Majority(true));
    fixture.input(Input::MajorityHeard(ALWAYS));
    (fixture, unapplied)
}

fn propose(fixture: &mut Fixture) -> Batch {
    let mut effects = fixture.core.handle(fixture.now(), &fixture.ledger, Input::Promote(NodeId(1), Incarnation(3)));
    let Some(Effect::Propose(batch)) = effects.pop() else { panic!("{effects:?}") };
    batch
}

#[test]
fn due_jobs_wait_for_the_new_process() {
    for is_behind in [false, true] {
        let (mut fixture, unapplied) = restarted();
        let first = propose(&mut fixture);
        if is_behind {
            fixture.commit(unapplied);
        }
        let committed = fixture.commit(first);
        fixture.input(Input::Committed(committed));
        assert_eq!(fixture.core.dispatcher_term(), Some(fixture.ledger.dispatcher_term()));
        assert_eq!(fixture.ledger.job(JobId(1)).unwrap().state.name(), StateName::Queued);

        let Input::Report(ticket, mut report) = fixture.reported(2, vec![], vec![]) else { unreachable!() };
        report.incarnation = Incarnation(3);
        fixture.input(Input::Report(ticket, report));
        let job = fixture.ledger.job(JobId(1)).unwrap();
        assert_eq!((job.state.name(), job.attempts.len()), (StateName::Running, 1));
    }
}

#[test]
fn the_promotion_fails_with_its_empty_entry_and_can_be_repeated() {
    let (mut fixture, _) = restarted();
    propose(&mut fixture);
    let effects = fixture.core.handle(fixture.now(), &fixture.ledger, Input::Failed(Rejection::Unknown));
    assert_eq!((effects, fixture.core.dispatcher_term()), (vec![Effect::PromoteFailed], None));
    fixture.input(Input::Promote(NodeId(1), Incarnation(3)));
    assert_eq!(fixture.core.dispatcher_term(), Some(fixture.ledger.dispatcher_term()));
}
