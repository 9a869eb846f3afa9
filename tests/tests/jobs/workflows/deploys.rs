//! A deploy doesn't undo what people rely on, and reports its outcome.

use super::renames::deploy;
use super::{get, one_node, relais, send, write};
use crate::jobs::alert_list::await_alerts;
use serde_json::{Value, json};
use std::process::Command;

fn workflow(name: &str, script: &str) -> Value {
    json!({"workflow": name, "steps": {"a": {"run": script}}})
}

#[test]
fn a_change_of_owner_and_the_replacement_of_a_project_need_force() {
    let cluster = one_node();
    deploy(&cluster, 0, &[workflow("orders", "true"), workflow("unused", "true")], &[]);
    deploy(&cluster, 0, &[workflow("orders", "true")], &["--strict"]);

    let same = write(&cluster, "same.yaml", workflow("orders", "true").to_string());
    relais(&cluster, 0, &["apply", &same]);
    let loose = write(&cluster, "loose.yaml", workflow("orders", "false").to_string());
    assert!(relais(&cluster, 1, &["diff", &loose]).contains("belongs to the project `shop`"));
    assert!(relais(&cluster, 2, &["apply", &loose]).contains("--force"));
    relais(&cluster, 0, &["apply", &loose, "--force"]);

    let other = [workflow("reports", "true")];
    assert!(deploy(&cluster, 1, &other, &[]).contains("the entire project `shop`"));
    assert_eq!(get(&cluster, "workflows/orders")["project"], "shop");
    deploy(&cluster, 0, &other, &["--force", "--strict"]);
    assert_eq!(get(&cluster, "workflows")["workflows"].as_array().unwrap().len(), 1);
}

#[test]
fn a_deploy_is_recorded_and_an_outdated_plan_is_refused() {
    let cluster = one_node();
    deploy(&cluster, 0, &[workflow("orders", "true")], &[]);
    let body = json!({"project": "shop", "documents": [workflow("orders", "echo stale")]});
    let mut planned = body.clone();
    planned["revision"] = send(&cluster, "POST", "apply?dry_run=true", &body)["revision"].take();

    let git = |arguments: &str| {
        let mut git = Command::new("git");
        git.current_dir(cluster.folder().join("shop")).args(["-c", "user.name=ci", "-c", "user.email=ci@example.org"]);
        String::from_utf8(git.args(arguments.split(' ')).output().unwrap().stdout).unwrap().trim().to_owned()
    };
    let [.., commit] = ["init", "add .", "commit -m first", "rev-parse --short=12 HEAD"].map(git);
    deploy(&cluster, 0, &[workflow("orders", "true")], &[]);
    assert!(relais(&cluster, 0, &["workflows", "show", "orders"]).contains(&format!("from commit {commit}\n")));
    deploy(&cluster, 0, &[workflow("orders", "echo edited")], &[]);
    assert_eq!(get(&cluster, "workflows/orders")["project_deploy"]["commit"], format!("{commit}-dirty"));

    let answer = cluster.nodes[0].ask("POST", "/v1/apply", &planned.to_string()).unwrap();
    assert!(answer.status == 409 && answer.text().contains("in the meantime"), "{}", answer.text());
}

#[test]
fn a_rollback_fails_the_deploy_and_its_alert_stays_open_until_the_files_match_again() {
    let cluster = one_node();
    let service = |script: &str| [json!({"service": "api", "healthy_for": "1s", "command": ["sh", "-c", script]})];
    let await_rollback = || {
        cluster.until("the rollback", |cluster| {
            let deploy = get(cluster, "services/api")["deploy"].take();
            (deploy["cause"] == "automatic_rollback" && deploy["state"] == "succeeded").then_some(())
        });
        await_alerts(&cluster, 1).remove(0)
    };
    deploy(&cluster, 0, &service("exec sleep 600"), &[]);

    assert!(deploy(&cluster, 1, &service("echo ERROR no config >&2; exit 1"), &[]).contains("no config"));
    let alert = await_rollback();
    assert_eq!((&alert["work"], &alert["error_line"]), (&json!("rollback"), &json!("ERROR no config")));
    deploy(&cluster, 0, &service("exec sleep 601"), &[]);
    await_alerts(&cluster, 0);

    deploy(&cluster, 0, &service("exit 2"), &["--no-wait"]);
    await_rollback();
    deploy(&cluster, 0, &service("exec sleep 601"), &[]);
    await_alerts(&cluster, 0);

    relais(&cluster, 0, &["services", "stop", "api"]);
    deploy(&cluster, 0, &service("exec sleep 602"), &[]);
}
