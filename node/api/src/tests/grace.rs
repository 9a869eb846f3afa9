//! The field `grace` of a job.

use super::harness::TestServer;
use serde_json::json;

#[actix_web::test]
async fn grace_is_checked_shown_and_cloned() {
    let server = TestServer::with_slots(0);
    let job = |kind: &str, grace: &str| {
        let payload = if kind == "exec" { json!({"command": ["true"]}) } else { json!({}) };
        json!({"kind": kind, "payload": payload, "grace": grace}).to_string()
    };
    let id = server.job(&job("exec", "45s")).await;
    assert_eq!(server.get(&format!("/v1/jobs/{id}")).await.json()["grace"], "45s");
    assert_eq!(server.post(&format!("/v1/jobs/{id}:clone"), "{}").await.json()["grace"], "45s");
    for wrong in [job("exec", "61m"), job("exec", "soon"), job("noop", "1s")] {
        assert_eq!(server.post("/v1/jobs", &wrong).await.problem(400)["errors"][0]["pointer"], "/grace", "{wrong}");
    }
}
