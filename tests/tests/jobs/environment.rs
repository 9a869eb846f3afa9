//! What a process learns about its schedule, its parents and its node, and how it is told that its node stops.

use relais_tests::cluster::program::program;
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::time::Duration;

fn relais(cluster: &Cluster, arguments: &[&str]) -> (Option<i32>, String) {
    let output = cluster.nodes[0].relais(arguments);
    print!("{}", String::from_utf8_lossy(&output.stderr));
    (output.status.code(), String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[test]
fn a_run_knows_its_time_and_its_date_in_the_zone_of_the_schedule() {
    let cluster = Cluster::start(1, Options::default());
    let set = ["schedules", "set", "report", "--cron", "@yearly", "--time-zone", "Asia/Tokyo", "--node", "n1"];
    relais(
        &cluster,
        &[&set[..], &["--", "sh", "-c", "echo $RELAIS_SCHEDULE $RELAIS_TIME $RELAIS_DATE; exit 7"]].concat(),
    );
    let (code, id) = relais(&cluster, &["schedules", "trigger", "report", "--time", "2026-12-24", "--wait"]);
    assert_eq!(
        (code, relais(&cluster, &["logs", &id]).1.as_str()),
        (Some(7), "report 2026-12-23T15:00:00.000Z 2026-12-24")
    );
    assert_eq!(relais(&cluster, &["jobs", "--schedule", "report", "-o", "quiet"]).1, id);
    assert!(relais(&cluster, &["doctor"]).1.contains("schedule report"));

    let (source, target) = (cluster.folder().join("source"), cluster.folder().join("{date}-{time}"));
    std::fs::write(&source, "a").unwrap();
    let payload = json!({"from": {"path": source}, "to": {"path": target}});
    cluster.retry_until_accepted(
        "PATCH",
        "/v1/schedules/report",
        &json!({"job": {"kind": "copy", "payload": payload}}),
    );
    assert_eq!(
        relais(&cluster, &["schedules", "trigger", "report", "--time", "2026-12-25 02:30", "--wait"]).0,
        Some(0)
    );
    assert!(cluster.folder().join("2026-12-25-023000").exists());
}

#[test]
fn a_job_after_an_array_has_a_user_a_umask_and_can_call_its_node() {
    let cluster = Cluster::start(1, Options::default());
    let (_, group) = relais(&cluster, &["submit", "--array", "2", "--", "true"]);
    let script = format!(
        r#"[ "$USER $LOGNAME" = "$(id -un) $(id -un)" ] && umask && {} wait $RELAIS_PARENT_IDS"#,
        program().display()
    );
    let after = |more: &[&str]| {
        relais(
            &cluster,
            &[&["submit", "--follow", "--depends-on", &group], more, &["--", "sh", "-c", &script]].concat(),
        )
    };
    assert_eq!(after(&["--umask", "022"]), (Some(0), "0022".to_owned()));
    assert_eq!(after(&[]), (Some(0), "0077".to_owned()));
}

#[test]
fn a_job_file_with_a_wrong_step_runs_nothing() {
    let cluster = Cluster::start(1, Options::default());
    let file = cluster.folder().join("steps.yaml").display().to_string();
    std::fs::write(&file, "- {kind: noop, payload: {}}\n- {kind: noop, payload: {}, timeot: 1h}\n").unwrap();
    for (flags, submitted) in [(&[][..], 0), (&["--dry-run"], 0), (&["--partial"], 1)] {
        assert_eq!(relais(&cluster, &[&["submit", "-f", &file], flags].concat()).0, Some(1));
        assert_eq!(cluster.nodes[0].jobs().len(), submitted, "{flags:?}");
    }
}

#[test]
fn a_node_that_stops_gives_its_jobs_sigterm_and_their_grace() {
    let mut cluster =
        Cluster::start(1, Options { env: vec![(0, "RELAIS_STOP_TIMEOUT", "1s".to_owned())], ..Options::default() });
    let began = cluster.folder().join("began");
    let script = format!(
        r#"[ -s $RELAIS_CHECKPOINT_FILE ] && exit; trap 'sleep 1; echo saved > $RELAIS_CHECKPOINT_FILE; exit 0' TERM
        touch {}; while :; do sleep 0.1; done"#,
        began.display()
    );
    let id =
        cluster.nodes[0].submit(&json!({"kind": "exec", "grace": "1m", "payload": {"command": ["sh", "-c", script]}}));
    cluster.until("the job's process", |_| began.exists().then_some(()));
    assert!(cluster.nodes[0].stop(Duration::from_secs(120)).success());
    cluster.nodes[0].start();
    let job = cluster.await_state(&id, "succeeded");
    let of_attempts = |field: &str| {
        job["attempts"].as_array().unwrap().iter().map(|one| one.pointer(field).cloned()).collect::<Vec<_>>()
    };
    assert_eq!(
        of_attempts("/outcome"),
        [Some(Value::from("lost")), Some(Value::from("succeeded"))],
        "an exit with 0 is no success"
    );
    assert_eq!(of_attempts("/error/message")[0], Some(Value::from("stopped because its node was shutting down")));
}
