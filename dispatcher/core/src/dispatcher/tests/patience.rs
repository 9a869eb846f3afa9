//! Tests of how long the dispatcher waits for a silent node before it reassigns the node's jobs.

use super::*;
use crate::ledger::tests::deploys::web;
use relais_protocol::access::token::{Token, TokenRole};
use relais_protocol::jobs::spec::{Concurrency, OnDisconnect, OnLost, Requires, RetryPolicy};
use relais_protocol::record::Join;

/// The dispatcher's own node. It has no slots.
const OWN: NodeId = NodeId(1);
const SILENT: NodeId = NodeId(2);
const SPARE: NodeId = NodeId(3);
const JOB: JobId = JobId(1);
const HOUR_MS: u64 = 3_600_000;

/// Returns a dispatcher whose only worker is `SILENT`. `SPARE` has joined, but hasn't started.
fn cluster() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.slots = 0;
    heartbeat(&mut fixture, OWN);
    join_two_nodes(&mut fixture);
    heartbeat(&mut fixture, SILENT);
    fixture
}

fn join_two_nodes(fixture: &mut Fixture) {
    let (hash, created_at, fields) = ([1; 32], UnixMs(0), Default::default());
    let token = Token { id: 1, name: "join".into(), role: TokenRole::Join, hash, created_at, expires_at: None, fields };
    let join = |id: u8| Record::Join(Box::new(Join { name: format!("n{id}"), secret_hash: hash, key_hash: [id; 32] }));
    fixture.input(Input::Propose(Ticket(9), vec![Record::TokenCreated(Box::new(token)), join(2), join(3)]));
}

fn with_job_aged(age_ms: u64) -> Fixture {
    let mut fixture = cluster();
    fixture.submit(JOB.0);
    fixture.ms += age_ms;
    heartbeat(&mut fixture, SILENT);
    fixture
}

fn heartbeat_with(fixture: &mut Fixture, node: NodeId, running: Vec<(JobId, Fence)>) -> ReportAnswer {
    let Input::Report(ticket, mut report) = fixture.reported(2, running, vec![]) else { panic!("no report") };
    report.node = node;
    report.facts.as_mut().unwrap().slots = if node == OWN { 0 } else { 2 };
    report.facts.as_mut().unwrap().labels.insert("node".into(), format!("n{node}"));
    fixture.effects.clear();
    fixture.input(Input::Report(ticket, report));

    let answer = |effect: &Effect| if let Effect::Answer(_, answer) = effect { Some(answer.clone()) } else { None };
    fixture.effects.iter().find_map(answer).expect("an answer")
}

fn heartbeat(fixture: &mut Fixture, node: NodeId) -> ReportAnswer {
    let running = fixture.ledger.running_on(node).collect();
    heartbeat_with(fixture, node, running)
}

/// Lets time pass while `SILENT` is silent, and the others that have started keep reporting.
fn be_silent_for(fixture: &mut Fixture, ms: u64) {
    for _ in 0..ms / 100 {
        fixture.ms += 100;
        if fixture.ledger.node(SPARE).unwrap().node_state == NodeState::Online {
            heartbeat(fixture, SPARE);
        }
        fixture.input(Input::Tick);
    }
}

/// Returns after how much more silence the number of attempts on `SILENT` drops.
fn silence_until_loss_ms(fixture: &mut Fixture) -> u64 {
    let began = fixture.ms;
    let attempts = fixture.ledger.running_on(SILENT).count();
    while fixture.ledger.running_on(SILENT).count() == attempts && fixture.ms < began + 200_000 {
        be_silent_for(fixture, 100);
    }
    fixture.ms - began
}

fn state_of_silent(fixture: &Fixture) -> NodeState {
    fixture.ledger.node(SILENT).unwrap().node_state
}

#[test]
fn the_wait_is_the_age_of_the_job_between_the_two_settings() {
    // The dispatcher adds the node's lease to the age, and a second to the result.
    for (reassign_after, max_lease, age_ms, expected_ms) in [
        ("30s", "2m", 0, 31_000),
        ("30s", "2m", 60_000, 64_000),
        ("30s", "2m", 10 * HOUR_MS, 121_000),
        ("3m", "2m", 10 * HOUR_MS, 181_000),
        ("0", "0", 10 * HOUR_MS, 4_000),
        ("0", "2m", 200_000, 121_000),
    ] {
        let mut fixture = cluster();
        fixture.change_setting("reassign_after", reassign_after);
        fixture.change_setting("max_lease", max_lease);
        fixture.ms += 10_000;
        heartbeat(&mut fixture, SILENT);
        fixture.submit(JOB.0);
        fixture.ms += age_ms;
        heartbeat(&mut fixture, SILENT);
        assert_eq!(silence_until_loss_ms(&mut fixture), expected_ms, "{reassign_after}, aged {age_ms} ms");
    }
}

#[test]
fn a_lowered_setting_does_not_cut_a_granted_lease_short() {
    let mut fixture = with_job_aged(0);
    fixture.change_setting("reassign_after", "0");
    assert_eq!(silence_until_loss_ms(&mut fixture), 31_000);
}

#[test]
fn a_clock_that_is_set_back_does_not_shorten_a_lease() {
    let mut fixture = with_job_aged(90_000);
    fixture.clock_behind_ms = 80_000;
    assert_eq!(silence_until_loss_ms(&mut fixture), 94_000);
}

#[test]
fn attempts_get_no_leases_of_their_own_while_the_last_release_could_dispatch() {
    let mut fixture = Fixture::upgrading();
    join_two_nodes(&mut fixture);
    let mut answer_with_spare_on = |version: &str| {
        let facts = Box::new(NodeFacts { version: version.into(), ..NodeFacts::default() });
        fixture
            .input(Input::Propose(Ticket(9), vec![Record::NodeUp { node: SPARE, incarnation: Incarnation(1), facts }]));
        heartbeat(&mut fixture, SILENT)
    };
    assert!(matches!(answer_with_spare_on("0.9.0"), ReportAnswer::Taken { .. }));
    assert!(matches!(answer_with_spare_on("0.10.0"), ReportAnswer::Renewed { .. }));
}

#[test]
fn a_new_job_is_reassigned_before_an_old_one_on_the_same_node() {
    let mut fixture = with_job_aged(HOUR_MS);
    fixture.submit(2);
    assert_eq!(silence_until_loss_ms(&mut fixture), 31_000);
    assert_eq!(state_of_silent(&fixture), NodeState::Offline);

    let why = fixture.ledger.explain_silent_node(&fixture.ledger.job(JOB).unwrap()).unwrap();
    assert!(why.contains("After about 2m without contact"), "{why}");
    assert_eq!(silence_until_loss_ms(&mut fixture), 90_000);
}

#[test]
fn an_unfinished_upgrade_does_not_shorten_the_wait_for_an_old_job() {
    let mut fixture = with_job_aged(HOUR_MS);
    fixture.change_setting("upgrade_rules", "9");
    assert_eq!(silence_until_loss_ms(&mut fixture), 121_000);
}

#[test]
fn a_node_that_returns_in_time_keeps_its_job() {
    let mut fixture = with_job_aged(0);
    be_silent_for(&mut fixture, 25_000);
    assert_eq!(state_of_silent(&fixture), NodeState::Suspect);

    assert!(matches!(heartbeat(&mut fixture, SILENT), ReportAnswer::Renewed { stop, .. } if stop.is_empty()));
    assert_eq!((state_of_silent(&fixture), fixture.ledger.job(JOB).unwrap().attempts.len()), (NodeState::Online, 1));
}

#[test]
fn a_node_that_returns_too_late_is_told_to_stop_even_while_the_disks_are_full() {
    for space in [Space::Enough, Space::Out] {
        let mut fixture = with_job_aged(0);
        let running = vec![(JOB, fixture.fence())];
        be_silent_for(&mut fixture, 31_000);
        fixture.input(Input::Space(space));

        let answer = heartbeat_with(&mut fixture, SILENT, running.clone());
        assert!(matches!(&answer, ReportAnswer::Renewed { stop, .. } if *stop == running), "{answer:?}");
    }
}

#[test]
fn a_closed_port_is_no_proof() {
    let mut fixture = with_job_aged(0);
    fixture.input(Input::Gone(SILENT));
    assert_eq!(state_of_silent(&fixture), NodeState::Suspect);
    assert_eq!(silence_until_loss_ms(&mut fixture), 31_000);
}

#[test]
fn a_death_notice_ends_the_wait_only_for_that_run_of_the_process() {
    for (incarnation, expected_ms) in [(1, 4_000), (2, 121_000)] {
        let mut fixture = with_job_aged(HOUR_MS);
        fixture.input(Input::Dead(SILENT, Incarnation(incarnation)));
        assert_eq!(silence_until_loss_ms(&mut fixture), expected_ms);
        assert_eq!(state_of_silent(&fixture), NodeState::Offline);
    }
}

#[test]
fn removing_a_node_does_not_shorten_the_leases_of_its_jobs() {
    let mut fixture = with_job_aged(0);
    fixture.input(Input::Unwanted(SILENT));
    be_silent_for(&mut fixture, 4_000);
    assert_eq!(state_of_silent(&fixture), NodeState::Offline);
    assert_eq!(silence_until_loss_ms(&mut fixture), 27_000);
}

fn bound() -> JobOptions {
    let requires = Requires { labels: [("node".into(), "n2".into())].into(), ..Requires::default() };
    JobOptions { requires, ..JobOptions::default() }
}

fn at_most_once() -> JobOptions {
    JobOptions { retry: RetryPolicy { on_lost: OnLost::Fail, ..RetryPolicy::default() }, ..JobOptions::default() }
}

fn is_killed_at_end_of_lease(fixture: &Fixture) -> bool {
    fixture.ledger.start_order(JOB, fixture.fence()).unwrap().on_disconnect == OnDisconnect::Stop
}

#[test]
fn a_bound_job_waits_for_its_node_until_it_is_cancelled() {
    let mut fixture = cluster();
    fixture.submit_with(JOB.0, bound());
    assert!(!is_killed_at_end_of_lease(&fixture));
    let fence = fixture.fence();
    assert_eq!(silence_until_loss_ms(&mut fixture), 200_000);

    fixture.input(Input::Propose(Ticket(9), vec![Record::Cancel { job: JOB, reason: Default::default() }]));
    be_silent_for(&mut fixture, 100);
    let job = fixture.ledger.job(JOB).unwrap();
    assert_eq!(job.state.name(), StateName::Cancelled);
    assert!(job.error.unwrap().message.text().contains("may still be running"));

    let (outcome, fields) = (AttemptOutcome::Succeeded, Default::default());
    let (exit_code, signal, error, result, progress, output_tail) = Default::default();
    let late = Finish {
        job: JOB,
        fence,
        node: SILENT,
        outcome,
        exit_code,
        signal,
        error,
        result,
        progress,
        output_tail,
        fields,
    };
    fixture.input(Input::Propose(Ticket(9), vec![Record::Finish(Box::new(late))]));
    assert_eq!(
        fixture.ledger.job(JOB).unwrap().state.name(),
        StateName::Succeeded,
        "it finished before the cancellation"
    );
}

#[test]
fn a_stopping_node_starts_only_the_jobs_that_fit_or_would_expire() {
    use StateName::{Queued, Running};
    use relais_protocol::fields::field::{StartsExclusiveWork, StopTimeout};

    let with_limit = [Queued, Queued, Queued, Running, Running];
    for (stop_timeout_ms, expected) in [(Some(HOUR_MS), with_limit), (None, [Running; 5])] {
        let mut fixture = cluster();
        let Input::Report(ticket, mut report) = fixture.reported(2, vec![], vec![]) else { panic!("no report") };
        (report.node, report.leaving) = (SILENT, true);
        let facts = report.facts.as_mut().unwrap();
        facts.slots = 5;
        facts.fields.set(StartsExclusiveWork(()));
        facts.fields.extend(stop_timeout_ms.map(StopTimeout));
        fixture.input(Input::Report(ticket, report));

        fixture.submit(1);
        fixture.submit_with(2, JobOptions { timeout_ms: Some(HOUR_MS), ..JobOptions::default() });
        fixture.submit_with(3, JobOptions { expires_at: Some(UnixMs(24 * HOUR_MS)), ..JobOptions::default() });
        fixture.submit_with(4, JobOptions { expires_at: Some(UnixMs(HOUR_MS)), ..at_most_once() });
        fixture.submit_with(5, JobOptions { timeout_ms: Some(HOUR_MS / 2), ..JobOptions::default() });
        let states = |fixture: &Fixture| [1, 2, 3, 4, 5].map(|id| fixture.ledger.job(JobId(id)).unwrap().state.name());
        assert_eq!(states(&fixture), expected);

        heartbeat(&mut fixture, SPARE);
        assert_eq!(states(&fixture)[0], Running, "a node that stays takes the first waiting job");
    }
}

#[test]
fn an_at_most_once_job_stays_running_until_its_timeout_has_surely_ended_it() {
    for timeout_ms in [None, Some(10_000)] {
        let mut fixture = cluster();
        fixture.submit_with(JOB.0, JobOptions { timeout_ms, ..at_most_once() });
        assert!(!is_killed_at_end_of_lease(&fixture));
        be_silent_for(&mut fixture, 150_000);
        assert_eq!(fixture.ledger.job(JOB).unwrap().state.name(), StateName::Running);

        be_silent_for(&mut fixture, 120_000);
        assert_eq!(fixture.ledger.job(JOB).unwrap().has_unknown_outcome(), timeout_ms.is_some());
    }
}

#[test]
fn a_job_that_holds_a_concurrency_key_is_killed_even_if_nothing_else_could_run_it() {
    for options in [bound(), at_most_once()] {
        let mut fixture = cluster();
        let concurrency = Some(Concurrency { key: "ledger".into(), limit: 1 });
        fixture.submit_with(JOB.0, JobOptions { concurrency, ..options });
        assert!(is_killed_at_end_of_lease(&fixture));
        assert_eq!(silence_until_loss_ms(&mut fixture), 31_000);
    }
}

#[test]
fn a_report_overrules_the_evidence_of_death() {
    let mut fixture = with_job_aged(0);
    fixture.input(Input::Dead(SILENT, Incarnation(1)));
    heartbeat(&mut fixture, SILENT);
    assert_eq!(silence_until_loss_ms(&mut fixture), 31_000);
}

#[test]
fn a_job_that_needs_no_lease_is_reassigned_only_when_it_is_dead() {
    let mut fixture = cluster();
    fixture.submit_with(JOB.0, JobOptions { on_disconnect: OnDisconnect::Continue, ..JobOptions::default() });
    fixture.input(Input::Gone(SILENT));
    assert_eq!(silence_until_loss_ms(&mut fixture), 200_000);

    fixture.input(Input::Dead(SILENT, Incarnation(1)));
    assert_eq!(silence_until_loss_ms(&mut fixture), 100);
}

#[test]
fn only_the_sole_instance_of_a_service_moves_quickly() {
    for (count, expected_ms) in [(1, 4_000), (2, 31_000)] {
        let mut fixture = cluster();
        heartbeat(&mut fixture, SPARE);
        fixture.input(Input::Propose(Ticket(9), vec![web(1, count, |_| {})]));
        assert_eq!(fixture.ledger.running_on(SILENT).count(), 1);

        fixture.ms += HOUR_MS;
        heartbeat(&mut fixture, SILENT);
        assert_eq!(silence_until_loss_ms(&mut fixture), expected_ms, "{count} instances");
    }
}

#[test]
fn a_sole_instance_that_cannot_move_gets_the_usual_lease() {
    let mut fixture = cluster();
    heartbeat(&mut fixture, SPARE);
    fixture.input(Input::Propose(Ticket(9), vec![web(1, 1, |options| *options = bound())]));
    assert_eq!(silence_until_loss_ms(&mut fixture), 31_000);
}

#[test]
fn a_node_gets_no_lease_until_the_loss_of_its_attempt_is_committed() {
    let mut fixture = with_job_aged(HOUR_MS);
    be_silent_for(&mut fixture, 120_900);
    fixture.ms += 100;
    fixture.core.handle(fixture.now(), &fixture.ledger, Input::Tick);
    assert_eq!(heartbeat(&mut fixture, SILENT), ReportAnswer::Busy);

    fixture.input(Input::Failed(Rejection::Unknown));
    assert_eq!(silence_until_loss_ms(&mut fixture), 1_000, "the record is repeated");
    assert!(matches!(heartbeat(&mut fixture, SILENT), ReportAnswer::Renewed { .. }));
}

#[test]
fn a_new_dispatcher_places_jobs_only_on_nodes_that_it_has_heard() {
    let mut fixture = cluster();
    let online_since = fixture.ledger.node(SILENT).unwrap().since;
    fixture.ms += 500;
    fixture.input(Input::Promote(OWN, Incarnation(1)));
    fixture.submit(JOB.0);
    assert_eq!(fixture.ledger.job(JOB).unwrap().state.name(), StateName::Queued);

    heartbeat(&mut fixture, SILENT);
    assert_eq!(fixture.ledger.job(JOB).unwrap().state.name(), StateName::Running);
    assert_eq!(fixture.ledger.node(SILENT).unwrap().since, online_since);
}

#[test]
fn a_node_that_keeps_the_pace_of_its_longer_lease_is_not_suspected() {
    let mut fixture = cluster();
    fixture.change_setting("lease", "1m");
    heartbeat(&mut fixture, SILENT);
    fixture.change_setting("lease", "5s");

    be_silent_for(&mut fixture, 10_000);
    assert_eq!(state_of_silent(&fixture), NodeState::Online);
}
