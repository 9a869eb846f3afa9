//! The output of jobs as JSON lines.

use crate::jobs::workflows::send;
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};

#[test]
fn the_output_log_names_the_service_and_has_no_secret() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("output.jsonl");
    let env = vec![(0, "RELAIS_OUTPUT_LOG", path.display().to_string())];
    let cluster = Cluster::start(1, Options { env, ..Options::default() });

    send(&cluster, "PUT", "secrets/db", &json!({"value": "hush-hush-hush"}));
    let command = ["sh", "-c", "echo using $PASSWORD now >&2; exec sleep 600"];
    send(&cluster, "PUT", "services/web", &json!({"command": command, "env": {"PASSWORD": {"secret": "db"}}}));

    let text = cluster.until("a line", |_| std::fs::read_to_string(&path).ok().filter(|text| text.ends_with('\n')));
    let line: Value = serde_json::from_str(&text).expect("one line of JSON");
    assert!(text.contains("using ") && !text.contains("hush"), "{text}");
    assert!(line["service"] == "web" && line["node"] == "n1" && line["stream"] == "stderr", "{text}");
    assert!(line["timestamp"].is_string(), "{text}");
}
