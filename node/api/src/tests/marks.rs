//! Steps that a person marks as done.

use super::audit::with;
use super::auth::token;
use super::harness::TestServer;
use super::run_order::{decide, running_step, send, succeed};
use super::runs::{advance, start_run};
use serde_json::{Value, json};

fn mark(step: &str) -> Value {
    json!({"steps": [step], "note": "done at the desk"})
}

async fn failed_run(server: &TestServer, steps: Value) -> String {
    let run = start_run(server, steps).await;
    advance(server, None);
    run
}

async fn assert_refused(server: &TestServer, run: &str, step: &str, why: &str) {
    let problem = server.send_json("POST", &format!("{run}:mark-done"), &mark(step)).await.problem(409);
    assert!(problem["detail"].as_str().unwrap().contains(why), "{problem}");
}

#[actix_web::test]
async fn a_mark_needs_the_role_submit_and_shows_who_has_made_it() {
    let server = TestServer::current(4);
    let run = failed_run(&server, json!({"pay": {"run": ":"}, "mail": {"needs": ["pay"], "run": ":"}})).await;
    let path = format!("{run}:mark-done");
    for weak in [r#"{"role":"run"}"#, r#"{"role":"submit","queues":["other"]}"#] {
        with(&server, &token(&server, weak).await, "POST", &path, &mark("pay").to_string()).await.problem(403);
    }

    let ada = token(&server, r#"{"role":"admin","name":"ada"}"#).await;
    assert_eq!(with(&server, &ada, "POST", &path, &mark("pay").to_string()).await.status, 200);
    advance(&server, Some(&json!(1)));

    let shown = with(&server, &ada, "GET", &run, "").await.json();
    assert_eq!(shown["state"], "succeeded");
    assert_eq!(shown["steps"]["pay"]["marked_done"], json!({"by": "ada", "note": "done at the desk"}));
    assert_eq!(shown["steps"]["pay"]["executions"], json!([]));
    assert_eq!(shown["steps"]["mail"]["result"], 1);

    let job = format!("/v1/jobs/{}", shown["steps"]["pay"]["job"].as_str().unwrap());
    for path in ["/v1/audit".to_owned(), format!("{job}/explain"), job, run.replace("runs", "jobs") + "/explain"] {
        assert!(with(&server, &ada, "GET", &path, "").await.text.contains("done at the desk"), "{path}");
    }
}

#[actix_web::test]
async fn a_mark_stays_in_later_rounds_until_its_step_is_repeated() {
    let server = TestServer::current(4);
    let run = failed_run(&server, json!({"pay": {"run": ":"}, "mail": {"needs": ["pay"], "run": ":"}})).await;
    send(&server, "POST", &format!("{run}:mark-done"), mark("pay")).await;
    advance(&server, None);

    for (wish, is_marked) in [(json!({}), true), (json!({"from": "pay"}), false)] {
        send(&server, "POST", &format!("{run}:retry"), wish).await;
        advance(&server, Some(&json!(1)));
        let pay = server.get(&run).await.json()["steps"]["pay"].clone();
        assert_eq!(pay["marked_done"].is_object(), is_marked);
        assert_eq!(pay["result"].is_null(), is_marked);
    }
}

#[actix_web::test]
async fn no_mark_passes_an_approval_or_an_open_step() {
    let server = TestServer::current(4);
    let run =
        failed_run(&server, json!({"ask": {"approval": {"text": "Go?"}}, "ship": {"needs": ["ask"], "run": ":"}}))
            .await;
    assert_refused(&server, &run, "ask", "hasn't finished").await;

    send(&server, "POST", &format!("{run}:reject"), json!({"step": "ask"})).await;
    advance(&server, None);
    assert_refused(&server, &run, "ask", "is an approval").await;
    assert_refused(&server, &run, "ship", "hasn't started").await;

    let shown = server.get(&run).await.json();
    assert!(shown["duration_ms"].is_null(), "the wait for an answer is no duration: {shown}");
}

#[actix_web::test]
async fn later_steps_do_not_miss_results_or_files_in_silence() {
    let server = TestServer::current(4);
    let keeps =
        failed_run(&server, json!({"a": {"run": ":", "keep": ["out"]}, "b": {"needs": ["a"], "run": ":"}})).await;
    assert_refused(&server, &keeps, "a", "`b` would be missing the artifacts").await;

    let reader = json!({"needs": ["a"], "command": ["echo", "${{ steps.a.result.rows }} rows"]});
    let run = failed_run(&server, json!({"a": {"run": ":"}, "b": reader})).await;
    assert_refused(&server, &run, "a", "`b` would receive null").await;

    let body = json!({"steps": ["a"], "note": "counted", "results": {"a": {"rows": 41}}});
    send(&server, "POST", &format!("{run}:mark-done"), body).await;
    decide(&server);
    let payload: Value = serde_json::from_str(&running_step(&server, "b").spec.payload).unwrap();
    assert_eq!(payload["command"][1], "41 rows");
}

#[actix_web::test]
async fn the_items_that_have_succeeded_stay() {
    let server = TestServer::current(4);
    let run = start_run(&server, json!({"each": {"for_each": [1, 2, 3], "run": ":"}})).await;
    succeed(&server, "each", &[]);
    advance(&server, None);

    send(&server, "POST", &format!("{run}:mark-done"), mark("each")).await;
    advance(&server, None);
    let shown = server.get(&run).await.json();
    assert_eq!(shown["state"], "succeeded");
    assert_eq!(shown["steps"]["each"]["items"]["succeeded"], 1);
}

#[actix_web::test]
async fn a_failed_step_is_marked_together_with_the_one_before_it() {
    let server = TestServer::current(1);
    let path =
        start_run(&server, json!({"a": {"run": "false"}, "b": {"needs": {"a": "finished"}, "run": "false"}})).await;
    advance(&server, None);

    let marked =
        server.send_json("POST", &format!("{path}:mark-done"), &json!({"steps": ["a", "b"], "note": "by hand"})).await;
    assert_eq!(marked.status, 200, "{}", marked.text);
    advance(&server, None);
    assert_eq!(server.get(&path).await.json()["state"], "succeeded");
}
