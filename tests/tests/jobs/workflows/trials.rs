//! The command line keeps trials and environments away from production.

use super::{ended, id_of, one_node, relais, send, start, write};
use relais_tests::cluster::Cluster;
use relais_tests::cluster::program::program;
use serde_json::{Value, json};
use std::process::{Command, Stdio};

#[test]
fn a_child_comes_from_the_project_with_the_values_of_the_trial() {
    let cluster = one_node();
    write(
        &cluster,
        "p/relais.yaml",
        "project: shop\nenvironments: {prod: {vars: {db: live}}, dev: {vars: {db: scratch}}}",
    );
    let child = write(
        &cluster,
        "p/parts/c.yaml",
        "workflow: child\nsteps: {a: {command: [test, '${{ vars.db }}', '=', scratch]}}",
    );
    let parent = write(&cluster, "p/parent.yaml", "workflow: parent\nsteps: {call: {workflow: child}}");
    relais(&cluster, 0, &["apply", &child, "--env", "prod"]);

    relais(&cluster, 0, &["run", &parent, "--env", "dev", "--wait"]);
    assert!(relais(&cluster, 0, &["runs"]).contains("child (trial)"));

    std::fs::remove_file(child).expect("the file is there");
    assert!(relais(&cluster, 2, &["run", &parent, "--env", "dev"]).contains("never call stored workflows"));
    assert!(relais(&cluster, 2, &["run", "child", "--dry-run"]).contains("only work with a file"));
}

#[test]
fn an_environment_goes_only_to_its_cluster() {
    let cluster = one_node();
    relais(&cluster, 0, &["cluster", "set", "name=production"]);
    write(
        &cluster,
        "p/relais.yaml",
        "project: shop\nenvironments: {prod: {cluster: production}, dev: {cluster: test}}",
    );
    let file = write(&cluster, "p/w.yaml", "workflow: w\nsteps: {a: {run: echo}}");

    for command in ["apply", "diff", "run"] {
        assert!(relais(&cluster, 2, &[command, &file, "--env", "dev"]).contains("`dev` to the cluster `test`"));
        assert!(!relais(&cluster, 0, &[command, &file, "--env", "prod"]).contains("warning"));
    }

    write(&cluster, "p/relais.yaml", "project: shop\nenvironments: {prod: {cluster: spark, db: live}}");
    assert!(relais(&cluster, 2, &["apply", &file, "--env", "prod"]).contains("`prod` to the cluster `spark`"));

    write(&cluster, "p/w.yaml", "workflow: w\nsteps: {a: {command: [echo, 'on ${{ vars.cluster }}']}}");
    assert!(relais(&cluster, 0, &["run", &file, "--env", "prod", "--follow"]).contains("on spark"));
}

#[test]
fn a_variable_that_overrides_the_context_is_named() {
    let cluster = one_node();
    let address = format!("http://{}", cluster.nodes[0].http);
    let context = json!({"addr": [address]});
    let contexts = json!({"in_use": "dev", "contexts": {"dev": context, "prod": context}});
    write(&cluster, "config/relais/contexts.json", contexts.to_string());

    let told = |variables: &[(&str, &str)], words: &str| {
        let mut command = Command::new(program());
        command.args(words.split(' ')).stdin(Stdio::null()).env_clear().envs(variables.iter().copied());
        let output = command.env("XDG_CONFIG_HOME", cluster.folder().join("config")).output().expect("it runs");
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    let by_address = ("RELAIS_ADDR", address.as_str());
    let by_name = ("RELAIS_CONTEXT", "prod");

    assert!(told(&[by_address], "context use dev").contains("unset RELAIS_ADDR"));
    assert!(told(&[by_name], "context ls").contains("unset RELAIS_CONTEXT"));
    assert!(told(&[by_address, by_name], "nodes").contains("unset one of them"));
    assert!(told(&[("RELAIS_CONTEXT", "typo")], "nodes").contains("no context `typo`"));
    assert!(told(&[by_address], "queues pause default").contains("from RELAIS_ADDR"));
    assert!(!told(&[by_name], "nodes").contains("relais: cluster"));
}

fn with_databases() -> Cluster {
    let cluster = one_node();
    for name in ["erp", "dwh"] {
        let connection = json!({"type": "sqlite", "path": write(&cluster, name, "")});
        send(&cluster, "PUT", &format!("connections/{name}"), &connection);
        sql(&cluster, name, "create table orders (id integer)");
    }
    cluster
}

fn sql(cluster: &Cluster, connection: &str, query: &str) -> Value {
    let job = json!({"kind": "sql", "payload": {"connection": connection, "query": query}});
    cluster.await_state(&id_of(&send(cluster, "POST", "jobs", &job)), "succeeded")["result"]["rows"].clone()
}

fn ids_in(cluster: &Cluster, table: &str) -> Value {
    sql(cluster, "dwh", &format!("select group_concat(id) as ids from {table}"))[0]["ids"].clone()
}

fn try_out(cluster: &Cluster, body: &Value) {
    let trial = ended(cluster, &id_of(&send(cluster, "POST", "runs", body)));
    assert_eq!(trial["state"], "succeeded", "{trial}");
}

#[test]
fn the_real_table_gets_each_row_once_whatever_table_a_trial_loads() {
    let cluster = with_databases();
    let load_of = |table: &str| {
        json!({"workflow": "w", "steps": {"pull": {"copy": {
            "from": {"connection": "erp", "table": "orders", "since": {"column": "id"}},
            "to": {"connection": "dwh", "table": table, "create": true},
            "cursor": {"name": "orders"},
        }}}})
    };

    // In the first round, no real run has made the cursor yet.
    for first in [1, 3] {
        for (id, table) in [(first, "orders"), (first + 1, "scratch")] {
            sql(&cluster, "erp", &format!("insert into orders values ({id})"));
            try_out(&cluster, &json!({"definition": load_of(table), "move_cursors": first > 1 && table == "orders"}));
        }
        assert_eq!(ended(&cluster, &start(&cluster, &load_of("orders")))["state"], "succeeded");
    }

    sql(&cluster, "erp", "insert into orders values (5)");
    let unasked = ended(&cluster, &id_of(&send(&cluster, "POST", "runs", &json!({"definition": load_of("orders")}))));
    assert!(unasked["error"].to_string().contains("add --move-cursors"), "{unasked}");
    assert_eq!(ids_in(&cluster, "orders"), "1,2,3,4");
    assert_eq!(ids_in(&cluster, "scratch"), "1,2,4");
}

#[test]
fn a_run_does_not_repeat_the_commit_of_its_trial_unasked() {
    let cluster = with_databases();
    let insert = |connection: &str, table: &str| {
        let sql = json!({"connection": "${{ vars.db }}", "query": format!("insert into {table} values (1)")});
        json!({"workflow": "w", "vars": {"db": connection}, "steps": {"merge": {"sql": sql}}})
    };
    let real = start(&cluster, &insert("dwh", "typo"));
    assert_eq!(ended(&cluster, &real)["state"], "failed");
    send(&cluster, "PUT", "workflows/w", &insert("dwh", "orders"));

    try_out(&cluster, &json!({"definition": insert("erp", "orders"), "continues": real}));
    assert!(!relais(&cluster, 0, &["retry", &real, "--latest", "--dry-run"]).contains("already committed"));

    try_out(&cluster, &json!({"definition": insert("dwh", "orders"), "continues": real, "step": "merge"}));
    assert!(relais(&cluster, 1, &["retry", &real, "--latest"]).contains("already committed `merge`"));
    assert!(
        relais(&cluster, 0, &["retry", &real, "--from", "merge", "--dry-run"]).contains("already committed `merge`")
    );

    relais(&cluster, 0, &["runs", "mark-done", &real, "merge", "--note", "the trial has done it"]);
    assert_eq!(ended(&cluster, &real)["state"], "succeeded");
    assert_eq!(ids_in(&cluster, "orders"), "1");
}
