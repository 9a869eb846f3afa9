//! Who may use a secret or a connection after it was set again.

use super::audit::with;
use super::harness::TestServer;
use serde_json::{Value, json};

#[actix_web::test]
async fn queues_and_nodes_that_are_left_out_stay() {
    let server = TestServer::with_slots(0);
    for (path, content) in
        [("/v1/secrets/a", json!({"value": "hush"})), ("/v1/connections/a", json!({"type": "file", "path": "/srv"}))]
    {
        let limited = json!({"queues": ["finance"], "nodes": {"zone": "dmz"}});
        for (given, expected) in [
            (limited.clone(), limited.clone()),
            (json!({}), limited.clone()),
            (json!({"queues": null, "nodes": null}), limited.clone()),
            (json!({"queues": []}), json!({"queues": [], "nodes": {"zone": "dmz"}})),
            (json!({"nodes": {}}), json!({"queues": [], "nodes": {}})),
        ] {
            let body: Value = [&content, &given].iter().flat_map(|part| part.as_object().unwrap().clone()).collect();
            let set = with(&server, "", "PUT", path, &body.to_string()).await.json();
            assert_eq!(json!({"queues": set["queues"], "nodes": set["nodes"]}), expected, "{path} {given}: {set}");
        }
    }
}
