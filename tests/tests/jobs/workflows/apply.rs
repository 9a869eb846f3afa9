//! `relais apply`, `diff`, `export` and `schema`.

use super::{get, one_node, relais, send, write};
use serde_json::{Value, json};

const OTHERS: &str = "queue: etl\nconcurrency: 2\n---\nconnection: lake\ntype: file\npath: /srv/lake\n---\n\
    channel: ops\ntype: webhook\nurl: http://127.0.0.1:1/\n---\n\
    schedule: tidy\ncron: '0 3 * * *'\njob: {kind: exec, payload: {command: [echo, hi], env: {A: b}}}\n";
const WORKFLOW: &str = "workflow: w\nalert: {to: [ops]}\nsteps:\n  a:\n    files: [hello.sh]\n    run: sh hello.sh\n";

#[test]
fn a_project_is_applied_compared_exported_and_pruned() {
    let cluster = one_node();
    write(&cluster, "p/relais.yaml", "project: p\n");
    write(&cluster, "p/hello.sh", "echo hello");
    write(&cluster, "p/w.yaml", WORKFLOW);
    let others = write(&cluster, "p/others.yaml", OTHERS);
    let [project, exported] = ["p", "exported"].map(|name| cluster.folder().join(name).display().to_string());
    send(&cluster, "PUT", "schedules/foreign", &json!({"cron": "@daily", "job": {"kind": "noop", "payload": {}}}));
    assert_eq!(relais(&cluster, 1, &["diff", &project]).matches("would be created").count(), 5);
    assert_eq!(relais(&cluster, 0, &["apply", &project]).matches("created").count(), 5);
    relais(&cluster, 0, &["workflows", "pause", "w"]);
    assert_eq!(relais(&cluster, 0, &["apply", &project]).matches("unchanged").count(), 5);
    // As an editor on Windows saves it.
    write(&cluster, "p/w.yaml", format!("\u{feff}{}", WORKFLOW.replace('\n', "\r\n")));
    relais(&cluster, 0, &["diff", &project]);

    write(&cluster, "p/hello.sh", "echo changed");
    assert!(relais(&cluster, 1, &["diff", &project]).contains("workflow w would be"));
    relais(&cluster, 0, &["apply", &project]);
    assert_eq!(get(&cluster, "workflows/w")["paused"], true);
    relais(&cluster, 0, &["export", &exported]);
    let other = one_node();
    assert!(relais(&other, 2, &["apply", &exported]).contains("job.payload.env.A: is a redacted value"));
    std::fs::remove_file(format!("{exported}/schedules/tidy.yaml")).expect("a file");
    relais(&other, 0, &["apply", &exported]);
    assert!(relais(&other, 0, &["run", "w", "--follow"]).contains("changed"));

    std::fs::write(others, OTHERS.split("---\nschedule").next().expect("a beginning")).expect("a file");
    relais(&cluster, 0, &["apply", &project]);
    assert_eq!(get(&cluster, "schedules")["schedules"].as_array().map(Vec::len), Some(2));
    relais(&cluster, 0, &["apply", &project, "--prune"]);
    let left = &get(&cluster, "schedules")["schedules"];
    assert_eq!((&left[0]["name"], &left[1]), (&json!("foreign"), &Value::Null));
    let empty = write(&cluster, "empty/relais.yaml", "project: p\n").replace("/relais.yaml", "");
    relais(&cluster, 2, &["apply", &empty, "--prune"]);
    assert_eq!(get(&cluster, "workflows/w")["name"], "w");
}

#[test]
fn a_mistake_is_named_with_its_place_and_nothing_changes() {
    let cluster = one_node();
    let text = format!(
        "{OTHERS}---\nworkflow: w\nsteps:\n  first: {{run: 'true'}}\n  b:\n    needs: [frist]\n    run: 'true'\n"
    );
    let said = relais(&cluster, 2, &["apply", &write(&cluster, "all.yaml", text)]);
    assert!(said.contains("all.yaml:20:13: steps.b.needs") && said.contains("`first`"), "{said}");
    let said = relais(&cluster, 2, &["apply", "no-such.yaml"]);
    assert!(
        said.contains("can't read no-such.yaml: No such file") && said.contains("specify a readable YAML file"),
        "{said}"
    );
    assert_eq!(get(&cluster, "schedules")["schedules"], json!([]));
    assert_eq!(get(&cluster, "channels")["channels"], json!([]));
}

#[test]
fn the_schema_refers_only_to_its_own_parts() {
    let text = relais(&one_node(), 0, &["schema"]);
    let schema: Value = serde_json::from_str(&text).expect("JSON");
    let references: Vec<_> = text.split("\"#/").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    assert!(references.len() > 5 && text.contains("for_each"), "{text}");
    for reference in references {
        assert!(schema.pointer(&format!("/{reference}")).is_some(), "{reference}");
    }
}

#[test]
fn sending_a_folder_loses_no_document() {
    let cluster = one_node();
    let project = write(&cluster, "p/relais.yaml", "project: p\nignore: [charts/]\n").replace("/relais.yaml", "");
    let sends =
        |path: &str| write(&cluster, "p/w.yaml", format!("workflow: w\nsteps: {{a: {{run: ls, files: [{path}]}}}}"));
    write(&cluster, "p/charts/web.yaml", "service: {{ name");
    write(&cluster, "p/more/data.yaml", "colour: red");
    write(&cluster, "p/more/queue.yaml", "queue: etl\nconcurrency: 2");
    sends("./");
    assert_eq!(relais(&cluster, 0, &["apply", &project, "--strict"]).matches("created").count(), 2);

    sends("more");
    assert!(relais(&cluster, 2, &["apply", &project, "--prune"]).contains("would delete the queue `etl`"));
    assert!(relais(&cluster, 0, &["apply", &project]).contains("`etl` was not applied"));

    sends("../p");
    write(&cluster, "p/more/queue.yaml", "queue: etl\nconcurrency: [");
    assert!(relais(&cluster, 2, &["apply", &project, "--prune"]).contains("invalid YAML"));
}

#[test]
fn strict_changes_nothing_after_a_warning_of_either_side() {
    let cluster = one_node();
    for step in ["{run: ls, timeout: 5ms}", "{run: ./report.sh}"] {
        let file = write(&cluster, "w.yaml", format!("workflow: w\nsteps: {{a: {step}}}"));
        let said = relais(&cluster, 2, &["apply", &file, "--strict"]);
        assert!(said.contains("w.yaml:2:") && said.contains("1 warning"), "{said}");
        assert_eq!(get(&cluster, "workflows")["workflows"], json!([]));
    }
}

#[test]
fn the_commands_name_the_users_of_a_deleted_secret() {
    let cluster = one_node();
    send(&cluster, "PUT", "secrets/key", &json!({"value": "hush"}));
    send(&cluster, "PUT", "workflows/w", &json!({"steps": {"a": {"run": "cat", "stdin": {"secret": "key"}}}}));
    assert!(relais(&cluster, 0, &["secrets", "rm", "key"]).contains("used by workflow w"));
    assert!(relais(&cluster, 0, &["workflows", "show", "w"]).contains("the secret `key`"));

    let findings = cluster.nodes[0].relais(&["doctor", "-o", "json"]).stdout;
    assert!(String::from_utf8_lossy(&findings).contains("it is missing the secret `key`"));
}
