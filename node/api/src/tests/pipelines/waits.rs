//! Steps that wait for another workflow or for a time.

use super::*;
use crate::tests::history::{DAY_MS, clean_up_after};

async fn waiting(wait: Value) -> TestServer {
    let server = TestServer::current(1);
    let rates = json!({"on": {"schedule": "0 18 * * *"}, "result": {"day": "${{ run.date }}"}, "steps": one_step()});
    put(&server, "rates", rates).await;
    let defaults = json!({"timeout": "1s", "retry": {"max_attempts": 3}, "image": "debian"});
    put(&server, "report", json!({"defaults": defaults, "steps": {"ready": {"wait": wait}}})).await;
    server
}

#[actix_web::test]
async fn a_wait_outlasts_a_failure_of_the_run_for_its_shifted_time() {
    let server = waiting(json!({"workflow": "rates", "shift": "-1d"})).await;
    let report = start(&server, "report", "03-02T06:00").await;
    start(&server, "rates", "03-02T18:00").await;
    work(&server, None);

    let awaited = start(&server, "rates", "03-01T18:00").await;
    server.node.pass(60_000);
    work(&server, Some("rates"));
    assert_says(&get(&server, &report).await["steps"]["ready"]["reason"], "finished with state failed");

    act(&server, &awaited, "retry").await;
    work(&server, None);
    assert_eq!(get(&server, &report).await["steps"]["ready"]["result"], json!({"day": "2021-03-01"}));
}

#[actix_web::test]
async fn a_summary_is_enough_and_a_timeout_says_what_was_missing() {
    let server =
        waiting(json!({"workflow": "rates", "time": "${{ run.date | start_of('month') }}", "timeout": "2h"})).await;
    send(&server, "PATCH", "cluster/settings", json!({"retention_runs": 0})).await;
    start(&server, "rates", "03-01T18:00").await;
    work(&server, None);
    clean_up_after(&server, 100 * DAY_MS);

    let march = start(&server, "report", "03-20T06:00").await;
    let april = start(&server, "report", "04-20T06:00").await;
    server.node.pass(7_200_001);
    decide_all(&server);
    assert_eq!(get(&server, &march).await["state"], "succeeded");
    assert_says(
        &get(&server, &april).await["error"],
        "timed out after 2h while waiting for a successful run of `rates` for 2021-04-01",
    );
}

#[actix_web::test]
async fn a_wait_for_a_duration_takes_no_slot() {
    let server = waiting(json!("10m")).await;
    let run = start(&server, "report", "03-02T06:00").await;
    start(&server, "rates", "03-02T18:00").await;
    assert_eq!(running(&server).len(), 1);

    for (ms, state) in [(500_000, "running"), (100_001, "succeeded")] {
        server.node.pass(ms);
        decide_all(&server);
        assert_eq!(get(&server, &run).await["state"], state);
    }
}
