//! SQL as a step and as a plain job, and who may send it. The tests on servers are in `worker/copy/tests`.

use super::{one_node, relais, send, write};
use relais_tests::cluster::Cluster;
use serde_json::{Value, json};

fn database(cluster: &Cluster) -> Value {
    json!({"type": "sqlite", "path": write(cluster, "db", "")})
}

fn job(query: &str) -> Value {
    json!({"kind": "sql", "payload": {"connection": "db", "query": query}})
}

#[test]
fn steps_and_jobs_run_sql() {
    let cluster = one_node();
    send(&cluster, "PUT", "connections/db", &database(&cluster));
    write(&cluster, "p/create.sql", "\u{feff}create table t (n int);\r\nselect 2 as n union select 3;\r\n");
    let steps = json!({
        "create": {"sql": {"connection": "db", "file": "create.sql"}},
        "fill": {"needs": "create", "for_each": "${{ steps.create.result.rows }}",
            "sql": {"connection": "db", "query": "insert into t values (:n)", "params": {"n": "${{ item.n * 2 }}"}}},
    });
    let file = write(&cluster, "p/w.yaml", json!({"workflow": "w", "steps": steps}).to_string());
    relais(&cluster, 0, &["apply", &file]);
    relais(&cluster, 0, &["run", "w", "--wait"]);

    let id = cluster.nodes[0].submit(&job("update t set n = n + 1; select sum(n) as sum from t"));
    assert_eq!(cluster.await_state(&id, "succeeded")["result"], json!({"rows": [{"sum": 12}], "changed": 2}));

    let mut endless = job("with recursive r(n) as (select 1 union all select n from r) select count(*) from r");
    endless["timeout"] = "1s".into();
    assert_eq!(cluster.await_state(&cluster.nodes[0].submit(&endless), "failed")["error"]["type"], "timeout");
}

#[test]
fn the_right_to_copy_gives_no_free_sql() {
    let cluster = one_node();
    let mut connection = database(&cluster);
    let admin = cluster.nodes[0].relais(&["token", "create", "--role", "admin", "--name", "ops", "-o", "quiet"]);
    let admin = String::from_utf8(admin.stdout).expect("text");
    let file = write(&cluster, "token", &admin);
    let clerk = cluster.nodes[0].relais(&[
        "token",
        "create",
        "--role",
        "submit",
        "--name",
        "clerk",
        "-o",
        "quiet",
        "--token-file",
        &file,
    ]);
    let clerk = String::from_utf8(clerk.stdout).expect("text");
    let ask = |token: &str, method: &str, path: &str, body: &Value| {
        let bearer = format!("Bearer {}", token.trim());
        let headers = [("Authorization", bearer.as_str()), ("Content-Type", "application/json")];
        cluster.nodes[0].client().send(method, path, &headers, body.to_string().as_bytes()).expect("an answer")
    };

    let sql = job("select 1");
    let workflow = json!({"workflow": "w", "steps": {"a": {"sql": sql["payload"]}}});
    let ways = [
        ("POST", "/v1/jobs", sql.clone()),
        ("POST", "/v1/jobs", json!({"kind": "noop", "payload": {}, "array": {"count": 1}, "on_complete": sql})),
        ("POST", "/v1/jobs:batch", json!([sql])),
        ("PUT", "/v1/schedules/s", json!({"cron": "@yearly", "job": sql})),
        ("POST", "/v1/runs", json!({"definition": workflow})),
        ("PUT", "/v1/workflows/w", workflow),
    ];
    let cases = [
        (None, &clerk, Some("sql=true")),
        (None, &admin, None),
        (Some(true), &clerk, None),
        (Some(false), &admin, Some("sql=false")),
    ];
    for (setting, token, refusal) in cases {
        connection["sql"] = json!(setting);
        assert!(ask(&admin, "PUT", "/v1/connections/db", &connection).status < 300);
        for (method, path, body) in &ways {
            let answer = ask(token, method, path, body);
            let text = answer.text();
            let is_right = refusal.map_or(answer.status < 300 && !text.contains("sql="), |words| text.contains(words));
            assert!(is_right, "{setting:?} {path}: {text}");
        }
    }
}
