//! The tasks that only the dispatcher runs end with its term.

use relais_tests::cluster::{Cluster, Node, Options};
use serde_json::json;
use std::collections::BTreeMap;

/// Replays a node's log, and returns the term of each dispatcher task that is still running.
fn running_tasks(node: &Node) -> BTreeMap<String, String> {
    let mut running = BTreeMap::new();
    let log = node.log();
    // The node may be in the middle of writing the last line.
    for line in log.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
        let Some((event, fields)) = line.split_once(" term=") else { continue };
        let Some((term, task)) = fields.trim_end().split_once(" task=") else { continue };

        if event.ends_with("dispatcher task started") {
            assert!(running.values().all(|other| other == term), "{task} of {term} started beside {running:?}");
            assert_eq!(running.insert(task.to_owned(), term.to_owned()), None, "{task} runs twice");
        } else {
            assert_eq!(running.remove(task).as_deref(), Some(term), "{line}");
        }
    }
    running
}

#[test]
fn no_dispatcher_task_survives_ten_changes_of_dispatcher() {
    let env = (0..3).map(|node| (node, "RELAIS_LOG", "info,relais_node::run::term=debug".to_owned())).collect();
    let cluster = Cluster::start(3, Options { env, ..Options::default() });
    cluster.retry_until_accepted("PUT", "/v1/workflows/w", &json!({"steps": {"only": {"run": "true"}}}));

    for _ in 0..10 {
        let (old, epoch) = cluster.dispatcher();
        let to = json!({"to": cluster.nodes[(old + 1) % 3].name});
        cluster.until("a handover", |cluster| {
            let has_moved = cluster.view(old)?.epoch > epoch;
            if !has_moved {
                cluster.nodes[old].ask("POST", "/v1/cluster:handover", &to.to_string())?;
            }
            has_moved.then_some(())
        });
        let (new, epoch) = cluster.dispatcher();

        cluster.until("tasks on the new dispatcher, and nowhere else", |cluster| {
            let of_new = running_tasks(&cluster.nodes[new]);
            let is_current = !of_new.is_empty() && of_new.values().all(|term| *term == format!("0.{epoch}"));
            let are_others_idle =
                cluster.others(new).iter().all(|other| running_tasks(&cluster.nodes[*other]).is_empty());
            (is_current && are_others_idle).then_some(())
        });

        // Only one of those tasks can advance a run.
        let run = cluster.retry_until_accepted("POST", "/v1/workflows/w:run", &json!({}));
        cluster.await_state(run["id"].as_str().expect("an id"), "succeeded");
    }
}
