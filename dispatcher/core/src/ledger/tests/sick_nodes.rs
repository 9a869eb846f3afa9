//! Retries that go elsewhere, and nodes that are suspended for a queue.

use super::*;
use relais_protocol::fields::field;
use relais_protocol::jobs::spec::Requires;
use relais_protocol::nodes::failure_streak::Verdict;
use relais_protocol::nodes::fitness::Unfitness;
use xxhash_rust::xxh3::xxh3_64;

const SICK: NodeId = NodeId(1);

/// How long an attempt takes on a node, in ms, and how it ends.
type Behaviour = fn(NodeId, JobId) -> (u64, AttemptOutcome);

const HEALTHY: Behaviour = |_, _| (1_000, AttemptOutcome::Succeeded);
const FAILS_FAST: Behaviour = |node, job| if node == SICK { (10, AttemptOutcome::Failed) } else { HEALTHY(node, job) };
const HANGS: Behaviour = |node, job| if node == SICK { (5_000, AttemptOutcome::TimedOut) } else { HEALTHY(node, job) };
const FAILS_EVERYWHERE: Behaviour = |_, _| (10, AttemptOutcome::Failed);

fn cluster(nodes: u32, slots: u32) -> Fixture {
    let mut fixture = Fixture::new(slots);
    for node in 2..=nodes {
        fixture.ledger.admit_for_test(NodeId(node));
        fixture.apply(up(node, 1, slots));
    }
    fixture
}

fn attempts(max_attempts: u16) -> JobOptions {
    let retry = RetryPolicy { max_attempts, initial_interval_ms: 0, ..RetryPolicy::default() };
    JobOptions { retry, ..JobOptions::default() }
}

fn nodes_of(fixture: &Fixture, job: u128) -> Vec<u32> {
    fixture.ledger.job(JobId(job)).unwrap().attempts.iter().map(|attempt| attempt.node.0).collect()
}

fn explanation(fixture: &Fixture, job: u128) -> String {
    fixture.ledger.explain_waiting(&fixture.ledger.job(JobId(job)).unwrap())
}

fn end(fixture: &mut Fixture, job: u128, outcome: AttemptOutcome) {
    fixture.apply(finish(job, fixture.fence(job), outcome));
}

fn verdict(fixture: &Fixture) -> Verdict {
    let streak = fixture.ledger.node(SICK).unwrap().failure_streak(&QueueName::default());
    streak.map_or(Verdict::Trusted, |streak| streak.verdict)
}

struct Ran {
    failed: u64,
    has_suspended: bool,
}

/// Submits jobs, and plays their workers until all have ended.
fn run(fixture: &mut Fixture, jobs: u32, options: &JobOptions, behaviour: Behaviour) -> Ran {
    for _ in 0..jobs {
        fixture.apply_unchecked(submit(1_000 + u128::from(fixture.index), options.clone()));
    }
    play(fixture, behaviour)
}

/// Runs 300 jobs without retries. Each third one has a program that works everywhere.
fn run_two_programs(fixture: &mut Fixture, behaviour: Behaviour) -> Ran {
    for id in 1..=300 {
        let Record::Submit(mut job) = submit(id, attempts(1)) else { panic!("no submit") };
        let program = if has_good_program(job.id) { "true" } else { "dbt" };
        job.spec.kind = "exec".into();
        job.spec.payload = format!(r#"{{"command":["{program}","{id}"]}}"#);
        fixture.apply_unchecked(Record::Submit(job));
    }
    play(fixture, behaviour)
}

fn has_good_program(job: JobId) -> bool {
    job.0.is_multiple_of(3)
}

fn play(fixture: &mut Fixture, behaviour: Behaviour) -> Ran {
    let count = |fixture: &Fixture, state: StateName| fixture.ledger.counts()[state as usize];
    let failed_before = count(fixture, StateName::Failed);

    let mut has_suspended = false;
    while let Some((at, record)) = next_end(&fixture.ledger, behaviour) {
        let due = fixture.ledger.next_due().filter(|due| *due < at);
        fixture.now = due.unwrap_or(at).0;
        fixture.apply_unchecked(if due.is_some() { Record::Tick } else { record });
        has_suspended |= fixture.ledger.nodes().any(|row| row.suspensions().next().is_some());
    }

    fixture.ledger.check_invariants().unwrap();
    assert_eq!(count(fixture, StateName::Queued), 0, "jobs wait in an idle cluster");
    Ran { failed: count(fixture, StateName::Failed) - failed_before, has_suspended }
}

fn next_end(ledger: &Ledger, behaviour: Behaviour) -> Option<(UnixMs, Record)> {
    let ends = ledger.nodes().flat_map(|row| ledger.running_on(row.id)).map(|(job, fence)| {
        let attempt = ledger.job(job).unwrap().attempts.pop().unwrap();
        let (ms, outcome) = behaviour(attempt.node, job);
        (attempt.started_at.plus(ms), finish(job.0, fence, outcome))
    });
    ends.min_by_key(|(at, _)| *at)
}

/// Job 1 has failed on the first node, while job 2 fills the second one.
fn with_waiting_retry() -> Fixture {
    let mut fixture = cluster(2, 1);
    fixture.apply(submit(1, attempts(3)));
    fixture.apply(submit(2, attempts(1)));
    end(&mut fixture, 1, AttemptOutcome::Failed);
    fixture
}

fn with_suspended_node() -> Fixture {
    let mut fixture = cluster(2, 4);
    run(&mut fixture, 100, &attempts(1), FAILS_FAST);
    assert_eq!(verdict(&fixture), Verdict::Suspended);
    fixture
}

#[test]
fn a_retry_waits_for_an_untried_node_and_keeps_its_place() {
    let mut fixture = with_waiting_retry();
    assert!(explanation(&fixture, 1).contains("it failed on node n1"), "{}", explanation(&fixture, 1));

    fixture.apply(submit(3, attempts(1)));
    fixture.apply(submit(4, attempts(1)));
    assert_eq!(nodes_of(&fixture, 3), [1], "the jobs behind it pass");

    end(&mut fixture, 2, AttemptOutcome::Succeeded);
    assert_eq!(nodes_of(&fixture, 1), [1, 2]);

    end(&mut fixture, 1, AttemptOutcome::Failed);
    assert_eq!(nodes_of(&fixture, 1), [1, 2, 2], "no node is untried now");
}

#[test]
fn the_wait_of_a_retry_is_bounded_and_outlasts_a_restart() {
    let mut fixture = with_waiting_retry();
    fixture.rows.keep(&fixture.ledger.drain_changes());
    fixture.ledger = Ledger::load(fixture.rows.clone(), Index(fixture.index)).unwrap();

    fixture.now += fixture.ledger.settings().retry_elsewhere_ms - 1;
    fixture.apply(Record::Tick);
    assert_eq!(fixture.state(1), StateName::Queued);

    fixture.now += 1;
    assert_eq!(fixture.ledger.next_due(), Some(UnixMs(fixture.now)));
    fixture.apply(Record::Tick);
    assert_eq!(nodes_of(&fixture, 1), [1, 1]);
}

#[test]
fn a_retry_does_not_wait_for_a_node_that_takes_no_work() {
    let mut fixture = with_waiting_retry();
    fixture.apply(Record::Drain { node: NodeId(2), on: true });
    assert_eq!(nodes_of(&fixture, 1), [1, 1]);
}

#[test]
fn a_job_avoids_a_node_that_has_lost_it_twice() {
    let mut fixture = cluster(2, 1);
    fixture.apply(submit(1, attempts(1)));
    fixture.apply(submit(2, attempts(1)));

    end(&mut fixture, 1, AttemptOutcome::Lost);
    end(&mut fixture, 1, AttemptOutcome::Lost);
    end(&mut fixture, 2, AttemptOutcome::Succeeded);
    assert_eq!(nodes_of(&fixture, 1), [1, 1, 2]);
}

#[test]
fn a_node_with_little_space_gets_only_the_jobs_that_have_no_other_node() {
    let mut fixture = cluster(2, 1);
    let Record::NodeUp { node, incarnation, mut facts } = up(1, 1, 1) else { unreachable!() };
    facts.fields.set(field::Unfit(Unfitness { reason: "it is full".into(), can_write: true, stops_services: false }));
    fixture.apply(Record::NodeUp { node, incarnation, facts });

    fixture.apply(submit(1, attempts(1)));
    fixture.apply(submit(2, attempts(1)));
    assert!(explanation(&fixture, 2).ends_with("n1 has room, but is unfit: it is full"));

    fixture
        .apply(submit(3, JobOptions { requires: Requires { node: Some(SICK), ..Requires::default() }, ..attempts(1) }));
    assert_eq!(nodes_of(&fixture, 3), [1]);
}

#[test]
fn a_sick_node_costs_few_jobs_and_none_that_has_a_retry() {
    for behaviour in [FAILS_FAST, HANGS] {
        assert_eq!(run(&mut cluster(5, 4), 1_000, &attempts(2), behaviour).failed, 0);

        let ran = run(&mut cluster(5, 4), 1_000, &attempts(1), behaviour);
        assert!(ran.has_suspended && ran.failed <= 20, "{} have failed", ran.failed);
    }
}

#[test]
fn a_node_that_flaps_stays_suspended() {
    let mut fixture = cluster(5, 4);
    let spells = [FAILS_FAST, HEALTHY].repeat(5);
    let failed: u64 = spells.into_iter().map(|spell| run(&mut fixture, 100, &attempts(1), spell).failed).sum();

    assert!(failed <= 20, "{failed} have failed");
    assert_eq!(verdict(&fixture), Verdict::Suspended);
}

#[test]
fn retries_of_long_jobs_never_test_a_sick_node() {
    let takes_an_hour: Behaviour =
        |node, job| if node == SICK { FAILS_FAST(node, job) } else { (3_600_000, AttemptOutcome::Succeeded) };
    assert_eq!(run(&mut cluster(3, 2), 40, &attempts(2), takes_an_hour).failed, 0);
}

#[test]
fn work_that_fails_on_any_node_suspends_nobody() {
    let every_third_fails: Behaviour = |node, job| {
        let is_bad = xxh3_64(&job.0.to_le_bytes()) % 3 == 0;
        if is_bad { FAILS_EVERYWHERE(node, job) } else { HEALTHY(node, job) }
    };

    let mut fixture = cluster(3, 4);
    for behaviour in [FAILS_EVERYWHERE, HEALTHY, every_third_fails] {
        assert!(!run(&mut fixture, 1_000, &attempts(1), behaviour).has_suspended);
    }
}

#[test]
fn failures_of_work_that_only_one_node_can_run_do_not_count() {
    let mut fixture = cluster(2, 1);
    fixture.apply(up(1, 1, 2));
    let large = JobOptions { requires: Requires { slots: 2, ..Requires::default() }, ..attempts(1) };

    assert_eq!(run(&mut fixture, 30, &large, FAILS_FAST).failed, 30);
    assert_eq!(verdict(&fixture), Verdict::Trusted);
}

#[test]
fn a_suspended_node_serves_other_queues_and_stays_if_it_is_the_last() {
    let mut fixture = with_suspended_node();
    for job in 1..=6 {
        fixture.apply(submit(job, attempts(1)));
    }
    assert!(explanation(&fixture, 6).contains("n1 has room, but is suspended"), "{}", explanation(&fixture, 6));

    let Record::Submit(mut other) = submit(7, attempts(1)) else { unreachable!() };
    other.spec.queue = QueueName::parse("other").unwrap();
    fixture.apply(Record::Submit(other));
    assert_eq!(nodes_of(&fixture, 7), [1]);

    fixture.apply(Record::Drain { node: NodeId(2), on: true });
    assert_eq!(nodes_of(&fixture, 6), [1]);
}

#[test]
fn a_mended_node_returns_although_the_others_have_room() {
    let mut fixture = with_suspended_node();
    fixture.now += 300_000;
    for _ in 0..50 {
        run(&mut fixture, 1, &attempts(1), HEALTHY);
    }
    assert_eq!(verdict(&fixture), Verdict::Trusted);
}

#[test]
fn a_restart_an_undrain_or_a_long_time_ends_a_suspension() {
    for (days, record) in [(0, up(1, 2, 4)), (0, Record::Drain { node: SICK, on: false }), (8, Record::HashRows)] {
        let mut fixture = with_suspended_node();
        fixture.now += days * 24 * 3_600_000;
        fixture.apply(record);
        assert_eq!(verdict(&fixture), Verdict::Trusted);
    }
}

#[test]
fn the_successes_of_other_programs_do_not_hide_a_missing_one() {
    let lacks_one: Behaviour =
        |node, job| if has_good_program(job) { (10, AttemptOutcome::Succeeded) } else { FAILS_FAST(node, job) };
    let mut fixture = cluster(3, 4);
    let ran = run_two_programs(&mut fixture, lacks_one);
    assert!(ran.has_suspended && ran.failed <= 12, "{} have failed", ran.failed);

    run(&mut fixture, 1_000, &attempts(1), HEALTHY);
    assert_eq!(verdict(&fixture), Verdict::Trusted, "the queue no longer has that program");
}

#[test]
fn a_program_that_fails_everywhere_beside_a_good_one_suspends_nobody() {
    let one_is_broken: Behaviour =
        |node, job| if has_good_program(job) { HEALTHY(node, job) } else { FAILS_EVERYWHERE(node, job) };
    assert!(!run_two_programs(&mut cluster(3, 4), one_is_broken).has_suspended);
}

#[test]
fn a_retry_waits_for_a_drained_node_rather_than_return_to_a_suspended_one() {
    let mut fixture = with_suspended_node();
    fixture.apply(Record::Drain { node: NodeId(2), on: true });
    fixture.apply(submit(1, attempts(3)));
    end(&mut fixture, 1, AttemptOutcome::Failed);
    assert!(explanation(&fixture, 1).contains("is suspended"), "{}", explanation(&fixture, 1));

    fixture.now += fixture.ledger.settings().retry_elsewhere_ms;
    fixture.apply(Record::Tick);
    end(&mut fixture, 1, AttemptOutcome::Failed);
    fixture.apply(Record::Drain { node: NodeId(2), on: false });
    assert_eq!(nodes_of(&fixture, 1), [1, 1, 2]);
}

#[test]
fn bursts_of_four_failures_add_up() {
    // Twenty jobs run at a time, and the sick node spoils every second round.
    let flaps: Behaviour = |node, job| {
        let fails = node == SICK && (job.0 / 20).is_multiple_of(2);
        (1_000, if fails { AttemptOutcome::Failed } else { AttemptOutcome::Succeeded })
    };
    let mut fixture = cluster(5, 4);
    for id in 20..1_020 {
        fixture.apply_unchecked(submit(id, attempts(1)));
    }

    let ran = play(&mut fixture, flaps);
    assert!(ran.has_suspended && ran.failed <= 20, "{} have failed", ran.failed);
}
