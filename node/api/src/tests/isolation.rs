//! The tie of a queue to a user, and what an admin hears about the limits of a token.

use super::harness::TestServer;
use relais_protocol::ids::{Incarnation, NodeId};
use relais_protocol::nodes::node::{ISOLATED_LABEL, NodeFacts};
use relais_protocol::record::Record;
use serde_json::{Value, json};

#[actix_web::test]
async fn only_its_own_queue_can_name_a_tied_user() {
    let server = TestServer::current(0);
    assert_eq!(server.send_json("PUT", "/v1/queues/etl", &json!({"user": "eve"})).await.json()["user"], "eve");
    let job =
        |queue: &str, user: &str| json!({"kind": "exec", "queue": queue, "payload": {"command": ["id"], "user": user}});

    for (method, path, body) in [
        ("POST", "/v1/jobs", job("shop", "eve")),
        ("POST", "/v1/jobs", job("etl", "sam")),
        ("POST", "/v1/jobs", json!({"kind": "noop", "payload": {}, "on_complete": job("shop", "eve")})),
        ("PUT", "/v1/schedules/nightly", json!({"cron": "0 3 * * *", "job": job("shop", "eve")})),
        ("PUT", "/v1/services/web", json!({"command": ["id"], "user": "eve"})),
    ] {
        let refused = server.send_json(method, path, &body).await;
        assert!(refused.status == 403 && refused.text.contains("`eve`"), "{body}: {}", refused.text);
    }
    for allowed in [job("etl", "eve"), job("shop", "sam")] {
        server.job(&allowed.to_string()).await;
    }
}

#[actix_web::test]
async fn the_warning_of_a_token_names_the_next_step_until_its_limits_hold() {
    let server = TestServer::current(1);
    let admin = super::auth::token(&server, r#"{"role":"admin"}"#).await;
    let send = async |method: &str, path: &str, body: Value| {
        let request = server.request(method, path).bearer_auth(&admin).header("content-type", "application/json");
        let response = server.send(request.body(body.to_string())).await;
        assert!(response.status < 300, "{}", response.text);
        response.json()
    };
    let warning = async |token: Value| send("POST", "/v1/tokens", token).await["isolation_warning"].to_string();
    let team = || json!({"role": "run", "queues": ["shop"]});

    for harmless in [json!({"role": "read"}), json!({"role": "work"}), json!({"role": "submit", "kinds": ["external"]})]
    {
        assert_eq!(warning(harmless).await, "null");
    }
    assert!(warning(team()).await.contains("can read the private keys stored on node n1"));

    send("PATCH", "/v1/cluster/settings", json!({"isolation": "required"})).await;
    assert!(warning(team()).await.contains("no node is isolated"));

    let labels = [(ISOLATED_LABEL.to_owned(), "true".to_owned())].into();
    let facts = NodeFacts { name: "n1".into(), slots: 1, labels, ..NodeFacts::default() };
    server.node.apply(vec![Record::NodeUp { node: NodeId(1), incarnation: Incarnation(1), facts: Box::new(facts) }]);
    assert!(warning(team()).await.contains("assign a user to each queue"));

    send("PUT", "/v1/queues/shop", json!({"user": "sam"})).await;
    assert_eq!(warning(team()).await, "null");
    send("PUT", "/v1/queues/shop", json!({"user": "sam", "trusted": true})).await;
    assert!(warning(team()).await.contains("`trusted=false`"));
}
