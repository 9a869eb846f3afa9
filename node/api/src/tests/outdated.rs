//! Responses and metrics say when they come from old data.

use super::harness::TestServer;
use crate::routes;
use serde_json::json;
use std::sync::atomic::Ordering;

#[actix_web::test]
async fn every_list_says_when_its_data_is_old() {
    let server = TestServer::current(1);
    let reads = routes::operations().iter().map(|operation| &operation.route).filter(|route| route.method == "GET");
    let lists = reads.filter(|route| !route.is_local && !route.path.contains('{')).map(|route| route.path);
    let paths: Vec<&str> = lists.chain(["/v1/queues?consistency=local"]).collect();

    for has_dispatcher in [false, true] {
        server.node.has_dispatcher.store(has_dispatcher, Ordering::SeqCst);
        let mut answered = 0;
        for path in &paths {
            // Only the head, since a stream has no end.
            let response = server.request("GET", path).send().await.expect("a response");
            if response.status().is_success() {
                assert_eq!(response.headers().contains_key("relais-outdated"), !has_dispatcher, "{path}");
                answered += 1;
            }
        }
        assert!(answered > 15, "only {answered} of {paths:?}");
        assert_eq!(server.get("/v1/version").await.header("relais-outdated"), "");
    }
}

#[actix_web::test]
async fn metrics_show_no_old_state() {
    let server = TestServer::current(1);
    server.send_json("PUT", "/v1/services/web", &json!({"command": ["serve"]})).await;
    let metrics = async || server.request("GET", "/metrics").send().await.unwrap().text().await.unwrap();
    let current = metrics().await;
    assert!(current.contains("\nrelais_data_outdated 0") && current.contains("\nrelais_nodes_online 1"), "{current}");

    server.node.has_dispatcher.store(false, Ordering::SeqCst);
    let old = metrics().await;
    for shown in ["\nrelais_data_outdated 1", r#"service="web",status="unknown""#, "relais_jobs_finished_total"] {
        assert!(old.contains(shown), "{shown}: {old}");
    }
    for left_out in ["relais_nodes_online", "relais_jobs{", "relais_schedules{"] {
        assert!(!old.contains(left_out), "{left_out}: {old}");
    }
}
