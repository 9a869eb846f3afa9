//! Tokens with several grants, and with kinds.

use super::*;
use crate::tests::auth::token;

#[actix_web::test]
async fn a_kind_is_refused_wherever_a_job_can_be_described() {
    let server = TestServer::current(0);
    send(&server, "PUT", "connections/inbox", json!({"type": "file", "path": "/srv/inbox"})).await;
    let web = token(&server, r#"{"role": "submit", "kinds": ["external"]}"#).await;
    let task = job_of("external", "default");
    let shell = job_of("exec", "default");

    let own = ask(&server, &web, "POST jobs", task.clone()).await.json();
    assert_eq!(ask(&server, &web, "PUT schedules/s", json!({"cron": "@daily", "job": task})).await.status, 201);
    let harmless = json!({"a": {"task": "send"}, "b": {"wait": "1s"}, "c": {"approval": {"text": "?"}}});
    assert_eq!(ask(&server, &web, "PUT workflows/w", json!({"steps": harmless})).await.status, 201);

    let script = json!({"workflow": "w", "steps": {"a": {"run": ":"}}});
    let watching =
        json!({"params": {"file": {}}, "on": {"files": {"connection": "inbox", "path": "a/"}}, "steps": harmless});
    let clone = format!("POST jobs/{}:clone", own["id"].as_str().unwrap());
    let attempts = [
        ("POST jobs", shell.clone()),
        ("POST jobs", json!({"kind": "external", "payload": {}, "on_complete": shell})),
        ("POST jobs", json!({"kind": "exec", "payload": shell["payload"], "array": {"count": 2}})),
        ("POST jobs:batch", json!([shell])),
        (&clone, shell.clone()),
        ("PUT schedules/s", json!({"cron": "@daily", "job": shell})),
        ("PATCH schedules/s", json!({"job": shell})),
        ("PUT services/web", json!({"command": ["true"]})),
        ("PUT workflows/w", script.clone()),
        ("PUT workflows/w", watching),
        ("POST runs", json!({"definition": script})),
        ("POST apply", json!({"documents": [script]})),
        ("POST apply", json!({"documents": [{"schedule": "t", "cron": "@daily", "job": shell}]})),
        ("POST apply", json!({"documents": [{"service": "web", "command": ["true"]}]})),
    ];
    for (request, body) in attempts {
        let response = ask(&server, &web, request, body).await;
        assert!(response.text.contains("isn't allowed to submit `"), "{request}: {}", response.text);
    }
    assert_eq!(server.node.jobs(), 1);
}

#[actix_web::test]
async fn the_kinds_of_one_grant_do_not_mix_with_the_queues_of_another() {
    let server = TestServer::current(0);
    let grants =
        json!([{"role": "submit", "kinds": ["external"]}, {"role": "submit", "queues": ["lab"]}, {"role": "read"}]);
    let both = token(&server, &json!({"grants": grants}).to_string()).await;

    for (kind, queue, status) in [("exec", "lab", 201), ("external", "shop", 201), ("exec", "shop", 403)] {
        assert_eq!(ask(&server, &both, "POST jobs", job_of(kind, queue)).await.status, status, "{kind} in {queue}");
    }
}

#[actix_web::test]
async fn the_role_run_in_one_queue_and_submit_in_another_cancel_no_job_of_the_first() {
    let server = TestServer::current(0);
    let id = server.job(&job_of("noop", "shop").to_string()).await;
    add_token(&server, "mixed", json!([{"role": "run", "queues": ["shop"]}, {"role": "submit", "queues": ["lab"]}]));
    ask(&server, "mixed", &format!("POST jobs/{id}:cancel"), json!({})).await.problem(403);
}
