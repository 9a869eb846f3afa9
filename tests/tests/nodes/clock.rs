//! A node whose wall clock is wrong for a while, and one that was off for a while.

use relais_protocol::time::{UnixMs, parse_duration_ms};
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::time::Duration;
use tempfile::NamedTempFile;

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
/// The tolerance for times on a busy machine, in ms.
const SPARE: u64 = 30_000;
const STOP_LIMIT: Duration = Duration::from_secs(60);

/// Starts one node, and returns it with the file that shifts its wall clock by a number of ms.
fn start() -> (Cluster, NamedTempFile) {
    let file = NamedTempFile::new().expect("a file");
    set(&file, 0);
    let env = vec![(0, "RELAIS_TEST_CLOCK_FILE", file.path().display().to_string())];
    (Cluster::start(1, Options { env, ..Options::default() }), file)
}

fn set(file: &NamedTempFile, ms: u64) {
    std::fs::write(file.path(), ms.to_string()).expect("the clock's file can be written");
}

fn time(value: &Value) -> UnixMs {
    UnixMs::parse_rfc3339(value.as_str().unwrap_or_else(|| panic!("{value} is no time"))).expect("a time")
}

fn submit(cluster: &Cluster, start: Value) -> String {
    let mut spec = json!({"kind": "noop", "payload": {}});
    spec.as_object_mut().expect("an object").extend(start.as_object().cloned().unwrap_or_default());
    cluster.submit_all(&[spec]).remove(0)
}

/// Submits jobs until one has a time stamp that is about `ahead` ms ahead.
fn await_time(cluster: &Cluster, ahead: u64) {
    cluster.until("the cluster to take over the clock's time", |cluster| {
        let id = submit(cluster, json!({}));
        let created_at = time(&cluster.row(&id)["created_at"]);
        (created_at.0.abs_diff(cluster.now().plus(ahead).0) < SPARE).then_some(())
    });
}

#[test]
fn times_are_corrected_after_a_clock_was_ahead() {
    let (mut cluster, file) = start();
    let long_before = submit(&cluster, json!({"delay": "5h"}));
    let due = time(&cluster.row(&long_before)["due_at"]);
    set(&file, HOUR);
    await_time(&cluster, HOUR);
    let began = cluster.now();
    let delayed = submit(&cluster, json!({"delay": "10m"}));
    assert!(time(&cluster.row(&delayed)["due_at"]) > began.plus(HOUR));
    assert!(cluster.nodes[0].read("/v1/cluster").expect("an answer")["warnings"] == json!([]));
    set(&file, 0);
    await_time(&cluster, 0);

    let is_due_in = |row: &Value, ms: u64| time(&row["due_at"]).0.abs_diff(began.plus(ms).0) < SPARE;
    cluster.await_row(&delayed, "corrected", |row| is_due_in(row, 10 * MINUTE));
    assert_eq!(time(&cluster.row(&long_before)["due_at"]), due, "it was submitted before");
    let soon = submit(&cluster, json!({"run_at": cluster.now().plus(20 * MINUTE).rfc3339()}));
    let error = cluster.until("a warning", |cluster| {
        let seen = cluster.nodes[0].read("/v1/cluster")?;
        let rest = seen["warnings"][0].as_str()?.strip_prefix("the cluster's time was ")?;
        parse_duration_ms(rest.split(' ').next()?).ok()
    });
    assert!(error.abs_diff(HOUR) < SPARE, "the warning names an error of {error} ms");
    assert!(cluster.nodes[0].log().contains("correcting it now"), "the log tells of it");

    cluster.nodes[0].stop(STOP_LIMIT);
    cluster.nodes[0].start();
    cluster.await_whole();
    assert_eq!(cluster.row(&soon)["state"], "scheduled");
    assert_eq!(cluster.row(&delayed)["state"], "scheduled");
    await_time(&cluster, 0);
}

#[test]
fn the_first_job_after_an_outage_has_the_current_time() {
    let (mut cluster, file) = start();
    submit(&cluster, json!({}));
    cluster.nodes[0].stop(STOP_LIMIT);
    // This simulates an hour without the node.
    set(&file, HOUR);
    cluster.nodes[0].start();
    let first = submit(&cluster, json!({"delay": "30m"}));
    let row = cluster.row(&first);
    assert!(time(&row["created_at"]) > cluster.now().plus(HOUR - SPARE), "{row}");
    assert_eq!(row["state"], "scheduled");
}
