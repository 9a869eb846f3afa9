//! `last`: the job that this user submitted last.

use crate::fake_node::{FakeNode, ID, Reply, job, relais, run};
use serde_json::json;
use std::os::unix::fs::PermissionsExt;

const GROUP: &str = "01963a0c-7f1e-7abc-8def-012345600000";

/// A node on which another user's job is the newest one. It knows the job `ID` only if `has_job`.
fn shared_node(has_job: bool) -> FakeNode {
    FakeNode::new(move |_, request| match (request.method.as_str(), request.path.as_str()) {
        ("POST", "/v1/jobs") if request.json()["array"].is_object() => {
            Reply::json(201, json!({"group": GROUP, "count": 2, "first_id": ID}))
        }
        ("POST", "/v1/jobs") => Reply::json(201, job("queued", json!({}))),
        ("GET", path) if path.contains("submitted_by=@me") => Reply::json(200, json!({"jobs": []})),
        ("GET", path) if path.starts_with("/v1/jobs?") => {
            Reply::json(200, json!({"jobs": [{"id": "0abc", "name": "payroll"}]}))
        }
        ("GET", path) if path == format!("/v1/jobs/{ID}") && !has_job => Reply::problem(404, "no such job"),
        _ => Reply::json(200, job("cancelled", json!({}))),
    })
}

#[test]
fn last_is_the_own_job_and_not_the_newest_one() {
    let state = tempfile::tempdir().unwrap();
    let node = shared_node(true);
    let run = |words: &[&str]| -> crate::fake_node::Run {
        relais(&[&node]).args(words).env("XDG_STATE_HOME", state.path()).output().unwrap().into()
    };
    assert_eq!(run(&["submit", "--", "true"]).code, 0);
    let result = run(&["cancel", "last"]);
    assert_eq!((result.code, result.out), (0, format!("{ID} is cancelled\n")));
    assert_eq!(result.err, format!("relais: last is job {ID} (sh -c exit 7)\n"));
    assert_eq!(node.requests().last().unwrap().path, format!("/v1/jobs/{ID}:cancel"));
    let file = state.path().join("relais/last").join(node.address.to_string());
    assert_eq!(std::fs::metadata(file).unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(run(&["submit", "--array", "2", "--", "true"]).code, 0);
    assert_eq!(run(&["cancel", "last"]).code, 0);
    assert_eq!(node.requests().last().unwrap().path, format!("/v1/groups/{GROUP}:cancel"));
}

#[test]
fn another_users_job_is_shown_but_never_changed() {
    let state = tempfile::tempdir().unwrap();
    let node = shared_node(false);
    let submit = relais(&[&node]).args(["submit", "--", "true"]).env("XDG_STATE_HOME", state.path()).output();
    assert!(submit.unwrap().status.success());
    for action in ["cancel", "retry"] {
        let output = relais(&[&node]).args([action, "last"]).env("XDG_STATE_HOME", state.path()).output();
        let result: crate::fake_node::Run = output.unwrap().into();
        assert_eq!(result.code, 1);
        assert!(
            result.err.contains("specify a job id. The newest job in the cluster is 0abc (payroll)"),
            "{}",
            result.err
        );
    }
    assert!(node.requests().iter().all(|request| request.method == "GET" || request.path == "/v1/jobs"));
    let result = run(&[&node], &["job", "last", "-o", "quiet"]);
    assert_eq!((result.code, result.err.as_str()), (0, "relais: last is job 0abc (payroll)\n"));
}
