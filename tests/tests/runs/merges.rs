//! A run follows its merged steps, although one side of a split has failed it.

use super::{job, start, step};
use relais_protocol::cluster::history::Side;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::AttemptOutcome;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::Record;
use relais_tests::runs_in_memory::RunsInMemory;
use serde_json::{Value, json};

/// The steps that succeed on one side, and those that fail. Any other step runs until the merge.
type Outcomes<'a> = (&'a [&'a str], &'a [&'a str]);

fn deploy() -> Value {
    json!({
        "deploy": {"run": ":"},
        "announce": {"run": ":", "needs": ["deploy"]},
        "roll_back": {"run": ":", "needs": {"deploy": "failed"}},
        "tidy": {"run": ":", "needs": {"deploy": "finished"}},
    })
}

fn work(side: &mut RunsInMemory, (succeeding, failing): Outcomes<'_>) {
    loop {
        side.decide_all();
        let ended = side.running().into_iter().find_map(|job| {
            let name = job.role().step()?.name.as_str();
            let success = succeeding.contains(&name).then_some(AttemptOutcome::Succeeded);
            let outcome = success.or(failing.contains(&name).then_some(AttemptOutcome::Failed))?;
            Some((job, outcome))
        });
        let Some((job, outcome)) = ended else { return };
        side.apply(vec![RunsInMemory::end_of(&job, outcome, None)]);
    }
}

fn split(steps: &Value) -> ([RunsInMemory; 2], JobId) {
    let mut run = JobId(0);
    let sides = [Side::Odd, Side::Even].map(|side| {
        let mut cluster = RunsInMemory::default();
        run = start(&mut cluster, steps);
        cluster.take_over(side);
        cluster
    });
    (sides, run)
}

/// Merges in both directions, and lets all work succeed. Checks which steps end after the merge, and how the run ends.
#[track_caller]
fn assert_merge(steps: &Value, one: Outcomes<'_>, other: Outcomes<'_>, rest: &[&str], end: StateName) {
    for (of_loser, of_winner) in [(one, other), (other, one)] {
        let ([mut loser, mut winner], run) = split(steps);
        work(&mut loser, of_loser);
        work(&mut winner, of_winner);
        winner.merge(&loser);

        let mut finished = Vec::new();
        winner.settle(|job| {
            finished.push(job.role().step().unwrap().name.clone());
            "null".to_owned()
        });
        finished.sort();

        let run = job(&winner, run);
        assert_eq!(run.state.name(), end, "the winner had {of_winner:?}: {:?}", run.error);
        assert_eq!(finished, rest, "the winner had {of_winner:?}");
        winner.ledger.check_invariants().unwrap();
    }
}

#[test]
fn the_steps_after_an_overruled_failure_are_decided_again() {
    let cut_off: [Outcomes<'_>; 3] =
        [(&[], &["deploy", "roll_back", "tidy"]), (&["roll_back", "tidy"], &["deploy"]), (&[], &["deploy"])];

    for cut_off in cut_off {
        assert_merge(&deploy(), (&[], &[]), cut_off, &["announce", "deploy", "tidy"], StateName::Succeeded);
        assert_merge(&deploy(), (&["deploy"], &[]), cut_off, &["announce", "tidy"], StateName::Succeeded);
        assert_merge(&deploy(), (&["deploy", "announce", "tidy"], &[]), cut_off, &[], StateName::Succeeded);
    }
}

#[test]
fn a_run_succeeds_if_each_step_has_succeeded_on_some_side() {
    let steps = json!({"a": {"run": ":"}, "b": {"run": ":"}, "c": {"run": ":", "needs": ["a", "b"]}});
    assert_merge(&steps, (&["a"], &["b"]), (&["b"], &["a"]), &["c"], StateName::Succeeded);
    assert_merge(&steps, (&["a"], &["b"]), (&[], &["a", "b"]), &[], StateName::Failed);
}

#[test]
fn a_step_that_the_good_side_has_not_reached_is_open_work() {
    let steps = json!({
        "a": {"run": ":"},
        "b": {"run": ":", "needs": ["a"]},
        "each": {"run": ":", "needs": ["a"], "for_each": [1, 2]},
    });
    assert_merge(&steps, (&[], &[]), (&["a"], &["b", "each"]), &["b", "each", "each"], StateName::Succeeded);
}

#[test]
fn a_local_step_of_the_side_without_a_network_voids_no_later_success() {
    let steps = json!({
        "prepare": {"run": ":"},
        "load": {"run": ":", "needs": ["prepare"]},
        "each": {"run": ":", "needs": ["prepare"], "for_each": [1, 2]},
        "report": {"run": ":", "needs": ["load", "each"]},
    });
    let good: Outcomes<'_> = (&["prepare", "load", "each"], &[]);
    assert_merge(&steps, good, (&["prepare"], &["load", "each"]), &["report"], StateName::Succeeded);
    assert_merge(&steps, good, (&["prepare"], &[]), &["report"], StateName::Succeeded);
}

/// Lets each side make a build of its own, whose result is the side's index. Returns the run's end and the build that is kept.
fn merge_builds(outcomes: [Outcomes<'_>; 2]) -> (StateName, String) {
    let steps = json!({
        "build": {"run": ":"},
        "pack": {"run": ":", "needs": ["build"]},
        "test": {"run": ":", "needs": ["pack"], "env": {"BUILD": "${{ steps.build.result }}"}},
        "scan": {"run": ":", "needs": ["pack"], "for_each": [1, 2]},
        "ship": {"run": ":", "needs": ["test", "scan"]},
    });
    let (mut sides, run) = split(&steps);
    for (version, side) in sides.iter_mut().enumerate() {
        side.decide_all();
        let build = step(side, run, "build");
        side.apply(vec![RunsInMemory::end_of(&build, AttemptOutcome::Succeeded, Some(version.to_string()))]);
        work(side, (&["pack"], &[]));
        work(side, outcomes[version]);
    }

    let [loser, mut winner] = sides;
    winner.merge(&loser);
    winner.settle(|_| "null".to_owned());
    winner.ledger.check_invariants().unwrap();
    (job(&winner, run).state.name(), step(&winner, run, "build").result.unwrap())
}

#[test]
fn the_build_on_which_the_good_work_rests_is_kept() {
    let tested: Outcomes<'_> = (&["test"], &[]);
    let scanned: Outcomes<'_> = (&["scan"], &[]);
    let testing: Outcomes<'_> = (&[], &[]);
    let cut_off: Outcomes<'_> = (&[], &["test", "scan"]);

    for (good, other) in [(tested, testing), (tested, cut_off), (scanned, cut_off), (testing, cut_off)] {
        assert_eq!(merge_builds([good, other]), (StateName::Succeeded, "0".to_owned()), "{good:?} {other:?}");
        assert_eq!(merge_builds([other, good]), (StateName::Succeeded, "1".to_owned()), "{other:?} {good:?}");
    }
}

#[test]
fn a_check_of_another_build_does_not_count() {
    assert_eq!(merge_builds([(&["test"], &[]), (&["scan"], &[])]).0, StateName::Failed);
    assert_eq!(merge_builds([(&["scan"], &[]), (&["test"], &[])]).0, StateName::Failed);
}

#[test]
fn tolerated_failures_of_one_side_do_not_end_the_run() {
    let steps = json!({
        "load": {"run": ":", "allow_failure": true},
        "each": {"run": ":", "for_each": [1, 2], "max_failures": 2},
        "report": {"run": ":", "needs": {"load": "ran", "each": "succeeded"}},
    });
    let cut_off: Outcomes<'_> = (&["report"], &["load", "each"]);
    assert_merge(&steps, (&[], &[]), cut_off, &["each", "each", "load", "report"], StateName::Succeeded);
    assert_merge(&steps, (&["load", "each", "report"], &[]), cut_off, &[], StateName::Succeeded);
}

#[test]
fn a_cancel_stops_the_steps_of_the_other_side() {
    let steps = json!({"a": {"run": ":"}});
    for cancelling in [0, 1] {
        let (mut sides, run) = split(&steps);
        sides[cancelling].apply(vec![Record::Cancel { job: run, reason: "".into() }]);
        sides.iter_mut().for_each(RunsInMemory::decide_all);

        let [loser, mut winner] = sides;
        winner.merge(&loser);
        assert_eq!(job(&winner, run).state.name(), StateName::Cancelled);
        assert!(step(&winner, run, "a").cancel.is_some());
    }
}
