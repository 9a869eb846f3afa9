//! Without any option, Relais does the safe thing or refuses, and healthy work is left alone.

use super::{ended, get, id_of, one_node, relais, send, start, states, write};
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::time::Duration;

fn lines_of(path: &str) -> Vec<String> {
    fs::read_to_string(path).expect("a log").lines().map(str::to_owned).collect()
}

#[test]
fn a_script_must_choose_the_version_of_a_changed_workflow() {
    let cluster = one_node();
    let log = write(&cluster, "log", "");
    let version =
        |word: &str, code: u8| json!({"steps": {"bill": {"run": format!("echo {word} >> {log}; exit {code}")}}});
    let run = start(&cluster, &version("faulty", 1));
    ended(&cluster, &run);
    relais(&cluster, 3, &["retry", &run, "--wait"]);

    send(&cluster, "PUT", "workflows/w", &version("fixed", 0));
    for command in [&["retry", &run][..], &["retry", &run, "--yes"], &["runs", "retry", &run]] {
        let output = cluster.nodes[0].relais(command);
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(!output.status.success() && said.contains("--original"), "{command:?}: {said}");
    }
    relais(&cluster, 3, &["retry", &run, "--original", "--wait"]);
    relais(&cluster, 0, &["retry", &run, "--latest", "--wait"]);
    assert_eq!(lines_of(&log), ["faulty", "faulty", "faulty", "fixed"]);
}

#[test]
fn a_script_must_confirm_the_old_command_of_a_changed_schedule() {
    let cluster = one_node();
    let set =
        |program: &str, cron: &str| relais(&cluster, 0, &["schedules", "set", "bill", "--cron", cron, "--", program]);
    set("false", "0 3 29 2 *");
    let job = id_of(&send(&cluster, "POST", "schedules/bill:trigger", &json!({})));
    relais(&cluster, 1, &["wait", &job]);

    set("false", "0 4 29 2 *");
    relais(&cluster, 1, &["retry", &job, "--wait"]);
    set("true", "0 4 29 2 *");
    for command in [&["retry", &job][..], &["retry", "--state", "failed"]] {
        assert!(relais(&cluster, 1, command).contains("relais schedules trigger bill"));
    }
    assert!(relais(&cluster, 0, &["retry", &job, "--original"]).contains("old definition"));
}

#[test]
fn a_future_run_deletes_only_what_is_old_today() {
    let cluster = one_node();
    let [old, new] = [("old", 30), ("new", 1)].map(|(name, days)| {
        let path = write(&cluster, &format!("backups/{name}.gz"), "dump");
        let written = fs::metadata(&path).and_then(|file| file.modified()).expect("a time");
        let time = written - Duration::from_secs(days * 86_400);
        File::options().write(true).open(&path).and_then(|file| file.set_modified(time)).expect("a time");
        path
    });
    send(&cluster, "PUT", "connections/nas", &json!({"type": "file", "path": cluster.folder().join("backups")}));
    let prune = json!({"delete": {"connection": "nas", "path": "*.gz", "modified": {"until": "14d"}}});
    send(&cluster, "PUT", "workflows/w", &json!({"steps": {"prune": prune}}));

    relais(&cluster, 0, &["run", "w", "--time", "2099-01-01", "--wait"]);
    assert_eq!([old, new].map(|path| fs::exists(path).expect("a folder")), [false, true]);
}

#[test]
fn a_result_that_is_too_large_fails_its_job_once() {
    let cluster = one_node();
    let log = write(&cluster, "log", "");
    let submit = |bytes: u32, code: i32| {
        let script = format!(r#"echo ran >> {log}; printf '"%0{bytes}d"' 0 > "$RELAIS_RESULT_FILE""#);
        relais(&cluster, code, &["submit", "--retries", "2", "--wait", "--", "sh", "-c", &script])
    };
    submit(60_000, 0);
    assert!(submit(70_000, 3).contains("larger than 64 KiB"));
    assert_eq!(lines_of(&log).len(), 2);
}

#[test]
fn every_kind_of_loop_can_stop_at_its_first_failure() {
    let cluster = Cluster::start(3, Options::default());
    for mut step in [json!({"placement": "every"}), json!({"array": {"count": 3}}), json!({"for_each": [1, 2, 3]})] {
        step["parallel"] = json!(1);
        for (max_failures, starts) in [(json!(0), 1), (Value::Null, 3)] {
            let log = write(&cluster, "log", "");
            step["run"] = json!(format!("echo started >> {log}; exit 1"));
            step["max_failures"] = max_failures;
            let run = ended(&cluster, &start(&cluster, &json!({"steps": {"patch": step}})));
            assert_eq!((states(&run).as_str(), lines_of(&log).len()), ("failed: patch failed", starts), "{step}");
        }
    }
}

#[test]
fn a_new_database_connection_keeps_the_zone_of_its_server() {
    let cluster = one_node();
    let mut connection = json!({"type": "postgres", "host": "db.test", "database": "shop", "user": "etl"});
    let zone_after = |connection: &Value| {
        send(&cluster, "PUT", "connections/db", connection);
        get(&cluster, "connections/db")["time_zone"].clone()
    };
    assert_eq!(zone_after(&connection), "server");
    connection["time_zone"] = json!("UTC");
    assert_eq!(zone_after(&connection), "UTC");
}
