//! Jobs and schedules get a warning if a node can't run them as their user.

use super::harness::TestServer;
use relais_protocol::ids::{Incarnation, NodeId};
use relais_protocol::nodes::node::{NodeFacts, USERS_LABEL};
use relais_protocol::record::Record;
use serde_json::json;

#[actix_web::test]
async fn a_user_that_no_node_can_become_gets_a_warning() {
    let server = TestServer::with_slots(1);
    let job = |user: &str| json!({"kind": "exec", "payload": {"command": ["vacuumdb"], "user": user}});
    let warning =
        async |user: &str| server.send_json("POST", "/v1/jobs", &job(user)).await.json()["warnings"][0].clone();
    assert!(warning("postgres").await.is_null(), "a node without the label can become any user");

    let labels = [(USERS_LABEL.to_owned(), "batch,postgres-old".to_owned())].into();
    let facts = NodeFacts { name: "n1".into(), slots: 1, labels, ..NodeFacts::default() };
    server.node.apply(vec![Record::NodeUp { node: NodeId(1), incarnation: Incarnation(1), facts: Box::new(facts) }]);
    assert!(warning("batch").await.is_null());
    assert_eq!(warning("postgres").await["pointer"], "/payload/user");

    let schedule = json!({"cron": "0 3 * * *", "job": job("postgres")});
    let stored = server.send_json("PUT", "/v1/schedules/vacuum", &schedule).await.json();
    assert!(stored["warnings"].to_string().contains("n1 can only run jobs as batch"), "{stored}");
}
