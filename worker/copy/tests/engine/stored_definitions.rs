//! A workflow that a released version has stored must create the same jobs after an upgrade.

use crate::node::Node;
use crate::run::{Folder, THEN};
use crate::servers::databases::sqlite;
use serde_json::{Value, json};
use std::path::Path;

const JOB_FIELDS: [&str; 9] =
    ["name", "kind", "queue", "priority", "payload", "retry", "timeout", "requires", "labels"];

fn definition(version: &str) -> Value {
    let stage = json!({"connection": "db", "table": "stage"});
    let mut definition = json!({
        "workflow": "orders",
        "params": {"shop": {"default": "north"}},
        "defaults": {"queue": "etl", "timeout": "10m", "retry": {"max_attempts": 2}, "env": {"SHOP": "${{ params.shop }}"}},
        "steps": {
            "fetch": {"copy": {"from": {"connection": "share", "path": "in/"}, "to": {"path": "new/"}}},
            "clear": {"sql": {"connection": "db", "query": "DELETE FROM stage WHERE shop = :shop", "params": {"shop": "${{ params.shop }}"}}},
            "load": {"needs": ["fetch", "clear"], "copy": {"from": {"path": "new/", "format": "csv"}, "to": stage}},
            "pull": {"needs": ["load"], "queue": "slow", "copy": {
                "from": {"connection": "db", "table": "stage", "since": {"column": "id"}},
                "to": {"connection": "db", "table": "orders"},
            }},
            "each": {"needs": ["pull"], "for_each": [1, 2], "parallel": 1, "max_failures": 1, "command": ["echo", "${{ item }}"]},
            "never": {"needs": ["each"], "if": "${{ params.shop == 'south' }}", "run": "true"},
            "report": {"needs": {"never": "finished"}, "timeout": "1m", "allow_failure": true, "run": "echo done > report", "keep": ["report"]},
        },
    });
    if version == "0.6.0" {
        // It had no SQL steps, and its copies couldn't use artifacts or cursors.
        let steps = &mut definition["steps"];
        for name in ["fetch", "clear"] {
            steps[name] = json!({"run": "true"});
        }
        steps["load"]["copy"]["from"] = json!({"connection": "share", "path": "in/", "format": "csv"});
        steps["pull"]["copy"]["from"] = stage;
    }
    definition
}

/// Runs the workflow, and returns each step's state with the fields of its job.
fn jobs_of_a_run(node: &Node) -> Value {
    let run: Value = node.run("run orders --wait -o json").parse().unwrap();
    let describe = |step: &Value| {
        let job = step["job"].as_str().map(|id| node.run(&format!("show {id} -o json")).parse::<Value>().unwrap());
        json!([step["state"], step["items"]["total"], job.map(|job| JOB_FIELDS.map(|field| job[field].clone()))])
    };
    run["steps"].as_object().unwrap().iter().map(|(name, step)| (name.clone(), describe(step))).collect()
}

#[test]
#[ignore = "needs sqlite3 and the released programs"]
fn a_stored_workflow_creates_the_same_jobs_after_an_upgrade() {
    // Earlier releases have no workflows.
    for version in ["0.6.0", "0.7.0", "0.8.0", "0.9.0"] {
        let released =
            Path::new(&std::env::var("RELAIS_RELEASED").expect("RELAIS_RELEASED")).join(version).join("relais");
        let (mut node, database, share) = (Node::start_program(released, "--name one"), sqlite(), Folder::new());
        database.sql("CREATE TABLE stage (id int, shop text); CREATE TABLE orders (id int, shop text)");
        share.write("in/1.csv", "id,shop\n1,north\n", THEN);
        node.add_connection("db", &database.end);
        node.add_connection("share", &share.end());
        node.home.write("project/orders.yaml", &definition(version).to_string(), THEN);
        node.run("apply project");

        let before = jobs_of_a_run(&node);
        assert_eq!(before["pull"][2][2], "slow", "{before}");
        node.upgrade();
        assert_eq!(jobs_of_a_run(&node), before, "{version}");
    }
}
