//! JSON logs: every line on a node's standard error is an object with time, level, message and target.

use relais_tests::cluster::program::has_planted_bugs;
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::time::Duration;

/// Parses and checks all lines of a log.
fn lines(log: &str) -> Vec<Value> {
    let line = |line: &str| {
        let object: Value = serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        for name in ["timestamp", "level", "message", "target"] {
            assert!(object[name].as_str().is_some_and(|text| !text.is_empty()), "no {name} in {line}");
        }
        let time =
            object["timestamp"].as_str().and_then(|time| relais_protocol::time::UnixMs::parse_rfc3339(time).ok());
        assert!(time.is_some(), "no time in {line}");
        assert!(["ERROR", "WARN", "INFO", "DEBUG", "TRACE"].contains(&object["level"].as_str().unwrap()), "{line}");
        object
    };
    log.lines().map(line).collect()
}

fn options() -> Options {
    let json = |node| (node, "RELAIS_LOG_FORMAT", "json".to_owned());
    let more = |node| (node, "RELAIS_LOG", "info,relais_node=debug".to_owned());
    Options { env: (0..2).flat_map(|node| [json(node), more(node)]).collect(), ..Options::default() }
}

#[test]
fn each_line_of_a_log_is_an_object() {
    let mut cluster = Cluster::start(2, options());
    let spec = json!({"kind": "exec", "payload": {"command": ["sh", "-c", "echo out; echo err >&2; exit 3"]}});
    let id = cluster.nodes[0].submit(&spec);
    cluster.until("a job that failed", |cluster| (cluster.row(&id)["state"] == "failed").then_some(()));
    cluster.nodes[1].kill();
    cluster.until("that the other is missed", |cluster| (cluster.view(0)?.status != "running").then_some(()));
    let said = lines(&cluster.nodes[0].log());
    let has = |message: &str| said.iter().any(|line| line["message"].as_str().unwrap().contains(message));
    assert!(has("this node is the dispatcher") && has("peer"), "{said:?}");
    assert!(
        said.iter().any(|line| line["target"] == "relais_node::run::inbound" && line["node"].is_string()),
        "{said:?}"
    );

    // A refused start is also logged as JSON. Here the data directory is in use.
    let mut twin = cluster.nodes[0].copy_with(cluster.nodes[0].data_dir.clone());
    twin.name = "twin".to_owned();
    twin.env = options().env.into_iter().take(2).map(|(_, name, value)| (name.to_owned(), value)).collect();
    twin.start();
    assert!(!twin.reap(Duration::from_secs(60)).success());
    let said = lines(&twin.log());
    let last = said.last().expect("its last words");
    assert_eq!((&last["level"], &last["target"]), (&json!("ERROR"), &json!("last_words")), "{last}");
}

#[test]
fn a_panic_is_one_line_that_names_its_place() {
    assert!(has_planted_bugs(), "the program lacks the feature `planted`: build it with `cargo test --workspace`");
    let mut cluster = Cluster::start(1, options());
    let node = &mut cluster.nodes[0];
    node.kill();
    node.env.push(("RELAIS_PLANTED".to_owned(), "dispatcher-panics".to_owned()));
    node.start();
    let ended = node.reap(Duration::from_secs(120));
    assert_eq!(ended.code(), Some(70));
    let said = lines(&node.log());
    let panics: Vec<&Value> = said.iter().filter(|line| line["target"] == "panic").collect();
    assert!(panics.len() >= 5, "{said:?}");
    for panic in panics {
        assert_eq!((&panic["message"], &panic["level"]), (&json!("deliberate panic for a test"), &json!("ERROR")));
        assert!(panic["place"].as_str().is_some_and(|place| place.contains("dispatcher/src/lib.rs:")), "{panic}");
    }
    assert_eq!(said.last().map(|line| &line["target"]), Some(&json!("last_words")));
}
