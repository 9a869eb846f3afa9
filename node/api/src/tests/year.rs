//! A simulated year of a cluster with a busy queue, a nightly and a monthly workflow, and a service. The limit on jobs is scaled down.

use super::harness::TestServer;
use super::history::{DAY_MS, clean_up_after, history, send};
use crate::backend::Backend;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::job::{AttemptOutcome, Job};
use relais_workflow::Driver;
use serde_json::json;

const TASKS_PER_DAY: u64 = 40;
const STEP_MS: u64 = 1_500;

fn running(server: &TestServer) -> Vec<Job> {
    let ledger = server.node.ledger();
    ledger.running_on(NodeId(1)).filter_map(|(id, _)| ledger.job(id)).collect()
}

/// Runs all but the service to the end.
fn work(server: &TestServer) {
    loop {
        let records = Driver::default().decide(&|| server.node.ledger());
        let has_decided = !records.is_empty();
        server.node.apply(records);

        let mut jobs = running(server);
        jobs.retain(|job| job.role().instance().is_none());
        if jobs.is_empty() && !has_decided {
            return;
        }

        server.node.pass(STEP_MS);
        for job in jobs {
            server.node.finish(&job.id.to_string(), AttemptOutcome::Succeeded);
        }
    }
}

async fn live_a_day(server: &TestServer, day: u64) {
    let task = |number| json!({"kind": "noop", "payload": {}, "queue": "busy", "idempotency_key": format!("{day:03}-{number}")});
    send(server, "POST", "jobs:batch", (0..TASKS_PER_DAY).map(task).collect()).await;
    send(server, "POST", "workflows/nightly:run", json!({})).await;
    if day % 30 == 15 {
        send(server, "POST", "workflows/monthly:run", json!({})).await;
    }
    work(server);

    if day % 30 == 10 {
        server.node.finish(&running(server)[0].id.to_string(), AttemptOutcome::Failed);
    }
    clean_up_after(server, DAY_MS / 2);
    clean_up_after(server, DAY_MS / 2);
}

#[actix_web::test]
async fn a_year_keeps_its_history_and_the_stored_size_levels_off() {
    let server = TestServer::current(64);
    send(&server, "PATCH", "cluster/settings", json!({"retention_count": 50, "audit_retention": "7d"})).await;
    let workflow = json!({"steps": {"extract": {"run": "true"}, "load": {"needs": ["extract"], "run": "true"}}});
    send(&server, "PUT", "workflows/nightly", workflow.clone()).await;
    send(&server, "PUT", "workflows/monthly", workflow).await;
    send(&server, "PUT", "services/web", json!({"command": ["serve"]})).await;

    for day in 0..365 {
        live_a_day(&server, day).await;
    }

    let nightly = history(&server, "workflow=nightly").await;
    let monthly = history(&server, "workflow=monthly").await;
    assert_eq!((nightly.len(), monthly.len()), (365, 12));
    for run in nightly.iter().chain(&monthly) {
        assert_eq!([&run["duration_ms"], &run["steps"]["load"]["duration_ms"]], [2 * STEP_MS, STEP_MS], "{run}");
    }

    let last = server.get(&format!("/v1/runs/{}", monthly[0]["id"].as_str().unwrap())).await.json();
    let step = server.node.ledger().job(last["steps"]["load"]["job"].as_str().unwrap().parse().unwrap()).unwrap();
    assert_eq!(step.attempts[0].end.as_ref().unwrap().output_tail, b"tail");
    assert!(server.node.ledger().is_kept(&step), "its node keeps the whole output");
    assert_eq!(server.get("/v1/jobs:count?state=failed").await.json()["total"], 5, "the last crashes");

    // Summaries grow until the first one is 400 days old.
    let mut sizes = Vec::new();
    for day in 365..=510 {
        live_a_day(&server, day).await;
        if day >= 420 && day % 30 == 0 {
            sizes.push(server.node.stored_bytes());
        }
    }
    assert!(sizes.iter().all(|size| size.abs_diff(sizes[0]) < sizes[0] / 100), "{sizes:?}");
    server.node.ledger().check_invariants().unwrap();
}
