//! A submit warns if no node would hold the job to its memory.

use super::harness::TestServer;
use relais_protocol::ids::{Incarnation, NodeId};
use relais_protocol::jobs::limits::LABEL;
use relais_protocol::nodes::node::NodeFacts;
use relais_protocol::record::Record;
use serde_json::{Value, json};

#[actix_web::test]
async fn a_memory_limit_that_no_node_enforces_gets_a_warning() {
    let server = TestServer::with_slots(1);
    let warned = async |requires: Value| {
        let job = json!({"kind": "exec", "payload": {"command": ["true"]}, "requires": requires});
        server.post("/v1/jobs", &job.to_string()).await.json()["warnings"][0]["pointer"].clone()
    };
    assert_eq!(warned(json!({"memory": "1GiB"})).await, "/requires/memory");
    assert_eq!(warned(json!({"cpu": 1})).await, Value::Null);
    let labels = [(LABEL.to_owned(), "cpu,memory".to_owned())].into();
    let facts = NodeFacts { name: "n1".into(), slots: 1, memory_bytes: 8 << 30, labels, ..NodeFacts::default() };
    server.node.apply(vec![Record::NodeUp { node: NodeId(1), incarnation: Incarnation(1), facts: Box::new(facts) }]);
    assert_eq!(warned(json!({"memory": "1GiB"})).await, Value::Null);
}
