//! Tests with more work than fits into one journal entry.

use super::*;
use relais_protocol::feature::{RULES, rules_of};
use relais_protocol::jobs::spec::StartTime;
use relais_protocol::record::BATCH_BYTES_MAX;

#[test]
fn a_report_for_several_entries_is_confirmed_after_the_last_one() {
    let mut fixture = Fixture::new();
    fixture.slots = 40;
    fixture.report(1, vec![], vec![]);
    for job in 1..=40 {
        fixture.submit(job);
    }
    fixture.effects.clear();
    let before = fixture.index;
    let large = |job| Finish { result: Some("r".repeat(60_000)), ..finish(job, fixture.fence()) };
    fixture.report(2, vec![], (1..=40).map(large).collect());
    let settled = fixture.effects.iter().find_map(|effects| match effects {
        Effect::Answer(Ticket(2), ReportAnswer::Renewed { settled, .. }) => Some(settled.len()),
        _ => None,
    });
    assert_eq!(settled, Some(40));
    assert_eq!(fixture.index - before, (40 * 60_000u64).div_ceil(BATCH_BYTES_MAX as u64));
    assert_eq!(fixture.ledger.counts()[StateName::Succeeded as usize], 40);
}

#[test]
fn proposals_that_fit_into_no_entry_are_rejected() {
    let mut fixture = Fixture::new();
    fixture.effects.clear();
    let reason = "x".repeat(5 << 20);
    fixture.input(Input::Propose(Ticket(7), vec![Record::Cancel { job: JobId(1), reason: reason.into() }]));
    assert_eq!(fixture.effects, [Effect::Reply(Ticket(7), Err(Rejection::TooLong))]);
}

/// The test journal commits at once, so all entries that one tick causes follow each other here.
#[test]
fn due_jobs_that_one_entry_can_not_move_are_moved_by_the_next() {
    let mut fixture = Fixture::new();
    fixture.ledger.limit_transitions(7);
    for id in 1..=50 {
        fixture.submit_with(id, JobOptions { start: StartTime::At(UnixMs(5_000)), ..JobOptions::default() });
    }
    fixture.ms = 5_000;
    let before = fixture.index;
    fixture.input(Input::Tick);
    assert_eq!(fixture.ledger.counts()[StateName::Scheduled as usize], 0);
    assert_eq!(fixture.index - before, 50u64.div_ceil(7));
}

#[test]
fn entries_use_the_newest_rules_that_all_nodes_support() {
    let mut fixture = Fixture::new();
    let rules = |fixture: &mut Fixture| {
        let effects =
            fixture.core.handle(fixture.now(), &fixture.ledger, Input::Propose(Ticket(1), vec![Record::Tick]));
        let proposed = effects.into_iter().find_map(|effect| match effect {
            Effect::Propose(batch) => Some(batch),
            _ => None,
        });
        let batch = proposed.expect("an entry");
        let rules = batch.rules;
        let committed = fixture.commit(batch);
        fixture.input(Input::Committed(committed));
        rules
    };
    assert_eq!(rules(&mut fixture), RULES);
    let facts = NodeFacts { name: "n1".into(), slots: 1, version: "0.9.0".into(), ..NodeFacts::default() };
    let up = Record::NodeUp { node: NodeId(1), incarnation: Incarnation(1), facts: Box::new(facts) };
    fixture.input(Input::Propose(Ticket(2), vec![up]));
    assert_eq!(rules(&mut fixture), rules_of("0.9.0"));
}

#[test]
fn a_restarted_node_gets_no_jobs_until_it_has_reported_old_attempts() {
    let mut fixture = Fixture::new();
    (1..=3).for_each(|job| fixture.submit(job));
    assert_eq!(fixture.ledger.counts()[StateName::Running as usize], 1);
    let Input::Report(ticket, mut report) = fixture.reported(2, vec![], vec![finish(1, fixture.fence())]) else {
        unreachable!()
    };
    (report.incarnation, report.facts, report.running) = (Incarnation(2), None, None);
    fixture.input(Input::Report(ticket, report.clone()));
    assert_eq!(fixture.ledger.counts()[StateName::Running as usize], 0, "its slot stays free");
    let facts = NodeFacts { name: "n1".into(), slots: 1, ..NodeFacts::default() };
    (report.facts, report.running, report.finished) = (Some(Box::new(facts)), Some(vec![]), vec![]);
    fixture.input(Input::Report(Ticket(3), report));
    let next = fixture.ledger.job(JobId(2)).expect("a job");
    assert_eq!((next.state.name(), next.attempts.len(), next.losses), (StateName::Running, 1, 0));
}
