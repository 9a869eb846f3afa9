//! The conditions of `needs`.

use super::read;
use crate::run::rules::{Gate, gate};
use crate::run::state::Progress::{self, Cancelled, Failed, Open, Pending, Skipped, Succeeded};
use relais_protocol::workflows::workflow::Skip;
use serde_json::json;

/// Returns the conditions with which a step starts after one with this progress.
fn starts_after(progress: Progress, cancels: u8) -> Vec<&'static str> {
    let starts = |condition: &&str| {
        let steps = json!({"a": {"run": "true"}, "b": {"run": "true", "needs": {"a": condition}}});
        let workflow = read(&steps).expect("a workflow");
        gate(&workflow, &workflow.steps[1], &[progress, Pending], cancels) == Gate::Start
    };
    ["succeeded", "failed", "finished", "not_failed", "ran"].into_iter().filter(starts).collect()
}

#[test]
fn each_condition_holds_for_its_ends() {
    assert_eq!(starts_after(Open, 0), [""; 0]);
    assert_eq!(starts_after(Succeeded, 0), ["succeeded", "finished", "not_failed", "ran"]);
    assert_eq!(starts_after(Failed, 0), ["failed", "finished", "ran"]);
    assert_eq!(starts_after(Skipped(Skip::Condition), 0), ["finished", "not_failed"]);
    for failure in [Progress::Broken, Skipped(Skip::Failure), Cancelled] {
        assert_eq!(starts_after(failure, 0), ["failed", "finished"], "{failure:?}");
    }
}

#[test]
fn a_cancel_leaves_the_steps_that_clean_up_and_a_second_one_none() {
    for progress in [Succeeded, Cancelled, Failed] {
        assert_eq!((starts_after(progress, 1), starts_after(progress, 2)), (vec!["finished"], vec![]));
    }
}
