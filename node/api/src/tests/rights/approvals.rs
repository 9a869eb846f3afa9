//! Who answers an approval, and for how much work it counts.

use super::*;
use crate::tests::runs::advance;

async fn act(server: &TestServer, token: &str, run: &str, action: &str, body: Value) -> u16 {
    let status = ask(server, token, &format!("POST runs/{run}:{action}"), body).await.status;
    decide(server);
    status
}

/// The clerk has started a run that waits for its approval.
async fn asking(order: Value) -> (TestServer, String) {
    let server = TestServer::current(2);
    send(&server, "PUT", "workflows/buy", json!({"steps": {"order": {"run": ":"}}})).await;
    let sign = json!({"approval": {"text": "Order?", "exclude_starter": true}});
    let tidy = json!({"needs": {"order": "finished"}, "wait": 0, "without_approval": true});
    send(&server, "PUT", "workflows/w", json!({"steps": {"sign": sign, "order": order, "tidy": tidy}})).await;
    for name in ["clerk", "boss"] {
        add_token(&server, name, json!([{"role": "run"}]));
    }

    let run = ask(&server, "clerk", "POST workflows/w:run", json!({})).await.json();
    decide(&server);
    (server, run["id"].as_str().unwrap().to_owned())
}

#[actix_web::test]
async fn a_failure_is_continued_under_its_approval_but_a_success_is_not_repeated() {
    let (server, run) = asking(json!({"needs": ["sign"], "run": ":"})).await;
    assert_eq!(act(&server, "clerk", &run, "approve", json!({"step": "sign"})).await, 403);
    assert_eq!(act(&server, "boss", &run, "approve", json!({"step": "sign"})).await, 200);

    advance(&server, None);
    assert_eq!(ask(&server, "clerk", &format!("POST jobs/{run}:retry"), json!({})).await.status, 200);
    advance(&server, Some(&json!(1)));

    assert_eq!(act(&server, "clerk", &run, "retry", json!({"from": "order"})).await, 403);
    let many = json!({"ids": [run], "from": "order", "despite_warnings": true});
    assert_eq!(ask(&server, "clerk", "POST runs:retry", many).await.json()["refused"], 1);

    assert_eq!(act(&server, "boss", &run, "retry", json!({"from": "sign"})).await, 200);
    assert_eq!(act(&server, "boss", &run, "approve", json!({"step": "sign"})).await, 403);
    let again = ask(&server, "clerk", &format!("GET runs/{run}"), Value::Null).await.json();
    assert_eq!(again["steps"]["sign"]["state"], "waiting");
}

#[actix_web::test]
async fn the_approval_of_a_parent_also_counts_once_for_its_child() {
    let (server, run) = asking(json!({"needs": ["sign"], "workflow": "buy"})).await;
    act(&server, "boss", &run, "approve", json!({"step": "sign"})).await;
    advance(&server, Some(&json!(1)));

    let ended = ask(&server, "clerk", &format!("GET runs/{run}"), Value::Null).await.json();
    let child = ended["steps"]["order"]["child"].as_str().unwrap();
    assert_eq!(act(&server, "clerk", child, "retry", json!({"from": "order"})).await, 403);
}
