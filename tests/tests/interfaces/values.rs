//! Values as people and their tools write them, from the request to the process and back.

use relais_tests::cluster::{Cluster, Options};
use serde_json::json;

/// A number that neither fits into 64 bits nor into a double.
const LONG: &str = "123456789012345678901234567890.12345678901234567890";

/// A job that writes its array input to the result.
const ECHO: &str = r#"{"kind": "exec", "name": "für alle", "timeout": "2 min", "priority": "70", "retry": {"initial_interval": 5},
    "payload": {"command": ["sh", "-c", "printf %s \"$RELAIS_ARRAY_INPUT\" > \"$RELAIS_RESULT_FILE\""]}, "array": {"inputs": [{input}]}}"#;

#[test]
fn a_job_file_of_another_system_gives_the_same_job() {
    let cluster = Cluster::start(1, Options::default());
    let input = format!(r#"{{"id":9223372036854775807,"amount":{LONG}}}"#);
    let text = ECHO.replace("{input}", &input).replace('\n', "\r\n");
    let utf16 = [0xFF, 0xFE].into_iter().chain(text.encode_utf16().flat_map(u16::to_le_bytes)).collect();
    for body in [text.clone().into_bytes(), [b"\xEF\xBB\xBF", text.as_bytes()].concat(), utf16] {
        let headers = [("Content-Type", "application/json; charset=utf-8")];
        let answer = cluster.nodes[0].client().send("POST", "/v1/jobs", &headers, &body).expect("an answer");
        let group = answer.json();
        assert_eq!((answer.status, &group["count"]), (201, &json!(1)), "{group}");
        assert_eq!(group["warnings"][0]["pointer"], "/retry/max_attempts", "{group}");
        let id = group["first_id"].as_str().expect("an id");
        let job = cluster.await_state(id, "succeeded");
        assert_eq!(
            (&job["name"], &job["timeout"], &job["priority"]),
            (&json!("für alle"), &json!("2m"), &json!(70)),
            "{job}"
        );
        // The digits pass through the environment of the process and its result file.
        let result = cluster.nodes[0].ask("GET", &format!("/v1/jobs/{id}/result"), "").expect("a result");
        assert_eq!(result.text(), input);
    }
}

#[test]
fn a_paused_queue_that_is_new_is_named_with_its_nearest_neighbour() {
    let cluster = Cluster::start(1, Options::default());
    let id = cluster.nodes[0].submit(&json!({"kind": "noop", "payload": {}, "queue": "payments"}));
    cluster.await_state(&id, "succeeded");
    let paused = cluster.nodes[0].ask("POST", "/v1/queues/paymnts:pause", "").expect("an answer").json();
    assert_eq!(paused["paused"], true);
    let detail = paused["warnings"][0]["detail"].as_str().expect("a warning");
    assert!(detail.contains("did you mean `payments`?"), "{detail}");
    for (action, name) in [("pause", "paymentss"), ("resume", "paymments")] {
        let printed = String::from_utf8(cluster.nodes[0].relais(&["queues", action, name]).stderr).expect("text");
        assert!(
            printed.contains(&format!("queue `{name}` didn't exist before; did you mean `payments`?")),
            "{printed}"
        );
    }
}
