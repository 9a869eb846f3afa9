//! Runs with a step that may run only once: after its attempt is lost, and after a restore.

use super::{job, start, step};
use relais_protocol::fields::Fields;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::AttemptOutcome;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::Record;
use relais_protocol::workflows::workflow::{RunChange, RunRecord};
use relais_tests::runs_in_memory::RunsInMemory;
use relais_workflow::run::rounds::{self, Wish};
use relais_workflow::{Versions, remaining_at_most_once_steps};
use serde_json::{Value, json};

fn payment(needs: &[&str]) -> Value {
    json!({"run": ":", "needs": needs, "retry": {"on_lost": "fail"}})
}

/// Lets all work succeed. Returns the names of the steps that ran.
fn finish(cluster: &mut RunsInMemory) -> Vec<String> {
    let mut finished = Vec::new();
    cluster.settle(|job| {
        finished.push(job.role().step().unwrap().name.clone());
        "null".to_owned()
    });
    cluster.ledger.check_invariants().unwrap();
    finished.sort();
    finished
}

/// Continues a run as `relais retry` does. Returns the warnings.
fn retry(cluster: &mut RunsInMemory, run: JobId) -> Vec<String> {
    let failed = job(cluster, run);
    let source = || &cluster.ledger;
    let workflow = Versions::default().of(&source, &failed.spec).unwrap();
    let plan = rounds::next(&source, &failed, &workflow, &workflow, Wish::default()).unwrap();

    let change = RunChange::Continue(plan.add_to(Fields::default()));
    cluster.apply(vec![Record::Run(Box::new(RunRecord { run, round: failed.rerun, cancels: 0, change }))]);
    plan.warnings
}

/// Starts a run with the step `pay` and these others, loses the payment's attempt, and lets the run fail. Also returns the record
/// of the attempt's success.
fn lose_payment(mut steps: Value) -> (RunsInMemory, JobId, Record) {
    if steps["pay"].is_null() {
        steps["pay"] = payment(&[]);
    }
    let mut cluster = RunsInMemory::default();
    let run = start(&mut cluster, &steps);
    cluster.decide_all();

    let attempt = cluster.running().remove(0);
    cluster.apply(vec![Record::LeasesExpired(vec![(attempt.id, attempt.attempts[0].fence)])]);
    finish(&mut cluster);
    assert_eq!(job(&cluster, run).state.name(), StateName::Failed);
    assert_eq!(cluster.ledger.unknown_outcome_in(run), Some(attempt.id));
    (cluster, run, RunsInMemory::end_of(&attempt, AttemptOutcome::Succeeded, None))
}

#[test]
fn a_late_success_lets_the_run_continue() {
    let mut of_items = payment(&[]);
    of_items["for_each"] = json!([1, 2]);

    for pay in [payment(&[]), of_items] {
        let (mut cluster, run, success) = lose_payment(json!({
            "pay": pay,
            "ship": {"run": ":", "needs": ["pay"]},
            "thank": {"run": ":", "needs": {"pay": "finished"}, "if": "${{ steps.pay.state == 'succeeded' }}"},
            "never": {"run": ":", "needs": {"pay": "finished"}, "if": "${{ steps.pay.state == 'skipped' }}"},
            "tidy": {"run": ":", "needs": {"pay": "finished"}},
            "bill": {"run": ":", "needs": ["ship"]},
        }));
        cluster.apply(vec![success]);
        assert_eq!(finish(&mut cluster), ["bill", "ship", "thank"]);
        assert_eq!(job(&cluster, run).state.name(), StateName::Succeeded);
    }
}

#[test]
fn a_run_that_has_acted_on_the_failure_waits_for_a_person() {
    let handlers = [
        json!({"run": ":", "needs": {"pay": "failed"}}),
        json!({"run": ":", "needs": {"pay": "finished"}, "if": "${{ steps.pay.state == 'failed' }}"}),
        json!({"run": ":", "needs": {"ship": "finished"}}),
    ];
    for undo in handlers {
        let (mut cluster, run, success) = lose_payment(json!({"ship": {"run": ":", "needs": ["pay"]}, "undo": undo}));
        cluster.apply(vec![success]);
        assert_eq!(finish(&mut cluster), [""; 0]);
        assert_eq!(step(&cluster, run, "pay").state.name(), StateName::Succeeded);
        let error = job(&cluster, run).error.unwrap().message;
        assert!(
            error.text().contains("`pay` succeeded, but its result arrived after the failure handler `undo`"),
            "{error}"
        );

        retry(&mut cluster, run);
        let repeated = finish(&mut cluster);
        assert!(
            repeated.iter().any(|name| name == "ship") && repeated.iter().all(|name| name != "pay"),
            "{repeated:?}"
        );
    }
}

#[test]
fn a_late_failure_gives_the_run_its_real_error() {
    let (mut cluster, run, _) = lose_payment(json!({"ship": {"run": ":", "needs": ["pay"]}}));
    assert!(job(&cluster, run).error.unwrap().message.text().contains("outcome unknown"));

    cluster.apply(vec![RunsInMemory::end_of(&step(&cluster, run, "pay"), AttemptOutcome::Failed, None)]);
    assert_eq!(finish(&mut cluster), [""; 0]);
    assert!(job(&cluster, run).error.unwrap().message.text().ends_with("it failed"));
    assert_eq!(retry(&mut cluster, run), [""; 0]);
}

#[test]
fn a_retry_warns_and_ends_the_wait_for_the_result() {
    let (mut cluster, run, success) = lose_payment(json!({}));
    assert_eq!(
        retry(&mut cluster, run),
        ["the outcome of `pay` is unknown, so a retry may repeat work that was already done"]
    );

    cluster.apply(vec![success]);
    assert_eq!(step(&cluster, run, "pay").state.name(), StateName::Failed);
    assert_eq!(finish(&mut cluster), ["pay"]);
}

#[test]
fn a_cancelled_run_does_not_repeat_a_lost_payment_without_a_warning() {
    for does_result_arrive in [false, true] {
        let mut cluster = RunsInMemory::default();
        let run = start(&mut cluster, &json!({"pay": payment(&[]), "ship": {"run": ":", "needs": ["pay"]}}));
        cluster.decide_all();
        let attempt = cluster.running().remove(0);
        cluster.apply(vec![Record::Cancel { job: run, reason: "".into() }]);
        cluster.decide_all();
        cluster.apply(vec![Record::LeasesExpired(vec![(attempt.id, attempt.attempts[0].fence)])]);
        assert_eq!(finish(&mut cluster), [""; 0]);

        if does_result_arrive {
            cluster.apply(vec![RunsInMemory::end_of(&attempt, AttemptOutcome::Succeeded, None)]);
        }
        assert_eq!(finish(&mut cluster), [""; 0], "a late result must not undo the cancellation");
        assert_eq!(job(&cluster, run).state.name(), StateName::Cancelled);

        let warnings = retry(&mut cluster, run);
        assert_eq!(warnings.len(), usize::from(!does_result_arrive), "{warnings:?}");
        assert_eq!(finish(&mut cluster), if does_result_arrive { &["ship"][..] } else { &["pay", "ship"] });
    }
}

#[test]
fn after_a_restore_each_at_most_once_step_waits_for_a_person() {
    let steps = json!({"prepare": {"run": ":"}, "pay": payment(&["prepare"]), "tip": payment(&["pay"])});
    let mut cluster = RunsInMemory::default();
    let run = start(&mut cluster, &steps);
    cluster.decide_all();
    assert_eq!(remaining_at_most_once_steps(&cluster.ledger), [(run, "pay".to_owned()), (run, "tip".to_owned())]);

    cluster.restore();
    assert_eq!(finish(&mut cluster), ["prepare"]);
    for name in ["pay", "tip"] {
        assert!(retry(&mut cluster, run)[0].contains(name));
        assert_eq!(finish(&mut cluster), [name]);
    }
    assert_eq!(job(&cluster, run).state.name(), StateName::Succeeded);

    start(&mut cluster, &steps);
    assert_eq!(finish(&mut cluster), ["pay", "prepare", "tip"]);
}
