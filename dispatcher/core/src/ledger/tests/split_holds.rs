//! Jobs wait while the other side of a split pair may start them too.

use super::leases::{asks, external};
use super::merge::split_pair;
use super::*;
use relais_protocol::alerts::alert_state::WorkKind;
use relais_protocol::cluster::history::Side;
use relais_protocol::jobs::spec::Requires;
use relais_protocol::schedules::schedule::Overlap;

/// Makes a job due shortly after the split.
fn delayed(options: JobOptions) -> JobOptions {
    JobOptions { start: StartTime::After(1_000), ..options }
}

/// Returns the side of node 1 a second after it took over. Node 2 hasn't been heard from since.
fn survivor(past: impl Fn(&mut Fixture)) -> Fixture {
    let mut fixture = Fixture::pair();
    past(&mut fixture);
    fixture.take_over_unheard(1, 1, Side::Odd, fixture.index);
    fixture.now += 1_000;
    fixture.apply(Record::Tick);
    fixture
}

#[test]
fn a_job_waits_until_the_peer_is_given_up_and_new_jobs_pass_it() {
    let mut fixture = survivor(|past| {
        (1..=5).for_each(|id| _ = past.apply(submit(id, delayed(at_most_once()))));
        past.apply(submit(6, delayed(JobOptions::default())));
    });
    let new = JobId::v7(fixture.now, 0).0;
    fixture.apply(submit(new, JobOptions::default()));
    assert_eq!([1, 6, new].map(|id| fixture.state(id)), [StateName::Queued, StateName::Queued, StateName::Running]);
    let why = fixture.ledger.explain_waiting(&fixture.ledger.job(JobId(1)).unwrap());
    assert!(why.contains("node n2 is unreachable and might also start it"), "{why}");

    fixture.restart();
    fixture.apply(Record::Cancel { job: JobId(1), reason: "".into() });
    fixture.ledger.limit_transitions(1);
    fixture.give_up(2);
    assert_eq!([2, 3].map(|id| fixture.state(id)), [StateName::Running, StateName::Queued]);
    assert_eq!(fixture.ledger.next_due(), Some(fixture.ledger.now()), "the other jobs are released next");
}

#[test]
fn jobs_that_only_this_side_knows_or_can_run_start_at_once() {
    let pinned = JobOptions { requires: Requires { node: Some(NodeId(1)), ..Requires::default() }, ..at_most_once() };
    let mut fixture = survivor(|past| _ = past.apply(submit(1, delayed(pinned.clone()))));

    let [in_flight, new] = [fixture.now - 1_001, fixture.now].map(|ms| JobId::v7(ms, 0).0);
    fixture.apply(submit(in_flight, at_most_once()));
    fixture.apply(submit(new, at_most_once()));
    assert_eq!(
        [1, in_flight, new].map(|id| fixture.state(id)),
        [StateName::Running, StateName::Queued, StateName::Running]
    );
}

#[test]
fn scheduled_runs_and_the_jobs_of_external_workers_wait_too() {
    let mut fixture = survivor(|past| {
        past.schedule(Overlap::Allow, |schedule| schedule.job = spec(at_most_once()));
        past.apply(external("default", 50, 1, at_most_once()));
    });
    let run = fixture.fire();
    assert_eq!(fixture.apply(Record::Lease(Box::new(asks(1, &[])))), Outcome::Leased(Vec::new()));
    assert_eq!([1, run].map(|id| fixture.state(id)), [StateName::Queued; 2]);
    assert_eq!(fixture.ledger.count_leasable(&asks(1, &[]), 10), 0);
}

#[test]
fn the_merge_releases_the_jobs() {
    let [loser, mut winner] = [(1, Side::Odd), (2, Side::Even)].map(|(node, side)| {
        let mut fixture = Fixture::pair();
        fixture.apply(submit(1, delayed(at_most_once())));
        fixture.take_over_unheard(node, node.into(), side, fixture.index);
        fixture.now += 1_000;
        fixture.apply(Record::Tick);
        fixture
    });
    winner.merge_with(&loser);
    winner.apply(up(2, 1, 2));

    let job = winner.ledger.job(JobId(1)).unwrap();
    assert_eq!((job.state.name(), job.attempts.len()), (StateName::Running, 1));
    assert_eq!(winner.ledger.alerts().count(), 0);
}

#[test]
fn one_alert_lists_the_at_most_once_jobs_that_both_sides_started() {
    let mut sides = split_pair(|past| {
        past.set_default_channel();
        for (id, options) in [(1, at_most_once()), (2, at_most_once()), (3, JobOptions::default())] {
            past.apply(submit(id, delayed(options)));
        }
    });
    for side in &mut sides {
        side.now += 1_000;
        side.apply(Record::Tick);
    }

    let [loser, mut winner] = sides;
    winner.merge_with(&loser);
    winner.merge_with(&loser);
    assert_eq!(winner.told(), ["both sides of a split started 2 at-most-once jobs"]);

    let alert = winner.ledger.alerts().find(|state| state.work.kind == WorkKind::Duplicates).unwrap();
    let is_listed = |id| alert.alert.cause.text.text().contains(&JobId(id).to_string());
    assert_eq!([1, 2, 3].map(is_listed), [true, true, false]);
}
