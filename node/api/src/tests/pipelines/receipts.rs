//! Which jobs of a continued run share a receipt. That does not depend on their kind, so commands stand in for SQL.

use super::*;
use relais_formats::ReceiptCheck;
use relais_protocol::workflows::workflow::{RunChange, RunRecord, step_ids};

fn payment(amount: &str) -> Value {
    json!({"steps": {"prepare": {"run": ":"}, "book": {"needs": ["prepare"], "command": ["echo", amount]}}})
}

/// Starts a run on one slot. The workflow `pay` is there for it to call.
async fn started(definition: Value) -> (TestServer, String) {
    let server = TestServer::current(1);
    put(&server, "pay", payment("100")).await;
    put(&server, "main", definition).await;
    let run = start(&server, "main", "03-01T22:00").await;
    (server, run)
}

async fn retry(server: &TestServer, run: &str, body: Value) {
    send(server, "POST", &format!("{run}:retry"), body).await;
    decide_all(server);
}

/// Lets the jobs before the next `book` succeed, and returns that job.
fn next_booking(server: &TestServer) -> Job {
    loop {
        decide_all(server);
        let job = running(server).pop().expect("a job runs");
        if job.spec.name.ends_with(".book") {
            return job;
        }
        server.node.finish(&job.id.to_string(), AttemptOutcome::Succeeded);
    }
}

/// Ends the next `book`, and returns the receipt that it had.
fn book(server: &TestServer, outcome: AttemptOutcome) -> (String, ReceiptCheck) {
    let job = next_booking(server);
    let receipt =
        relais_workflow::run::receipts::of_job(&server.node.ledger(), &job, &[], |id| id.to_string()).unwrap();
    server.node.finish(&job.id.to_string(), outcome);
    decide_all(server);
    receipt
}

/// Fails the next `book`, and lets it succeed in the continued run with the same receipt. Returns the key.
async fn book_in_two_rounds(server: &TestServer, run: &str) -> String {
    let (key, failed) = book(server, AttemptOutcome::Failed);
    retry(server, run, json!({})).await;
    let (next_key, next) = book(server, AttemptOutcome::Succeeded);
    assert_eq!(next_key, key);
    assert!(next.accepts(failed.work) && next.accepts(None));
    key
}

#[actix_web::test]
async fn only_the_repeat_of_a_success_gets_a_new_receipt() {
    let caller = json!({"steps": {"prepare": {"run": ":"}, "book": {"needs": ["prepare"], "workflow": "pay"}}});
    for definition in [payment("100"), caller] {
        let (server, run) = started(definition).await;
        let mut keys = vec![book_in_two_rounds(&server, &run).await];
        for from in ["book", "prepare"] {
            retry(&server, &run, json!({"from": from})).await;
            let key = book_in_two_rounds(&server, &run).await;
            assert!(!keys.contains(&key), "from {from}");
            keys.push(key);
        }
    }
}

#[actix_web::test]
async fn a_step_that_was_skipped_has_the_receipt_of_the_cluster_that_ran_it() {
    let (server, run) = started(payment("100")).await;
    work(&server, Some("prepare"));
    retry(&server, &run, json!({})).await;

    let id = next_booking(&server).workflow_run_id().unwrap();
    assert_eq!(book(&server, AttemptOutcome::Succeeded).0, step_ids(id, 0, "book").1.to_string());
}

#[actix_web::test]
async fn an_item_keeps_its_receipt_when_it_is_the_only_one_left() {
    let (server, run) = started(json!({"steps": {"book": {"for_each": [5, 5], "run": ":"}}})).await;
    let (of_first_item, _) = book(&server, AttemptOutcome::Succeeded);
    assert_ne!(book_in_two_rounds(&server, &run).await, of_first_item);
}

#[actix_web::test]
async fn an_item_keeps_its_receipt_at_another_place_in_the_list() {
    let booking = |items: Value| json!({"steps": {"book": {"for_each": items, "run": ":"}}});
    let (server, run) = started(booking(json!(["b"]))).await;
    let (of_b, _) = book(&server, AttemptOutcome::Failed);

    put(&server, "main", booking(json!(["a", "b"]))).await;
    retry(&server, &run, json!({"latest": true})).await;
    assert_ne!(book(&server, AttemptOutcome::Succeeded).0, of_b);
    assert_eq!(book(&server, AttemptOutcome::Succeeded).0, of_b);
}

#[actix_web::test]
async fn a_success_that_a_merge_has_contested_keeps_its_receipt() {
    let (server, run) = started(payment("100")).await;
    let job = next_booking(&server);
    let change = RunChange::Contest(job.id);
    let contest = RunRecord { run: job.workflow_run_id().unwrap(), round: 0, cancels: 0, change };
    server.node.apply(vec![Record::Run(Box::new(contest))]);
    let (key, contested) = book(&server, AttemptOutcome::Succeeded);

    retry(&server, &run, json!({})).await;
    let (next_key, next) = book(&server, AttemptOutcome::Succeeded);
    assert_eq!((next_key, next.work), (key, contested.work));
}

#[actix_web::test]
async fn a_receipt_does_not_count_for_other_work_or_after_a_repeated_need() {
    let caller = json!({"steps": {"call": {"workflow": "pay"}}});
    for (definition, wish) in [
        (payment("100"), json!({"latest": true})),
        (payment("100"), json!({"from": "prepare", "latest": false})),
        (caller, json!({"from": "call", "latest": false})),
    ] {
        let (server, run) = started(definition).await;
        let (key, failed) = book(&server, AttemptOutcome::Failed);
        put(&server, "main", payment("200")).await;

        retry(&server, &run, wish.clone()).await;
        let (next_key, next) = book(&server, AttemptOutcome::Failed);
        assert_eq!(next_key, key, "{wish}");
        assert!(!next.accepts(failed.work), "{wish}");
    }
}
