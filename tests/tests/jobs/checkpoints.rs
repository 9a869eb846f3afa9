//! Checkpoints: the next attempt continues where the last one was, whichever node runs it.

use relais_tests::cluster::program::own_kind;
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};

/// Counts to 1,000 with a checkpoint at each 50, and notes each number. Attempt N stops at 170 N and waits to be killed.
const COUNT: &str = r#"
n=$(cat "$RELAIS_CHECKPOINT_FILE" 2>/dev/null || echo 0)
while [ $n -lt 1000 ]; do
  n=$((n + 1)); sleep 0.02; echo "$RELAIS_NODE $n" >> "$0"
  [ $((n % 50)) != 0 ] || echo $n > "$RELAIS_CHECKPOINT_FILE"
  [ $n != $((RELAIS_ATTEMPT * 170)) ] || sleep 600
done"#;

fn beginnings(job: &Value) -> Vec<u64> {
    let number =
        |attempt: &Value| attempt["resumed_from"].as_str().map_or(0, |text| text.trim().parse().expect("a number"));
    job["attempts"].as_array().expect("attempts").iter().map(number).collect()
}

#[test]
#[ignore = "long: five kills"]
fn a_job_continues_after_each_of_five_kills_of_its_node() {
    let mut cluster = Cluster::start(3, Options::default());
    let file = cluster.folder().join("numbers");
    let spec = json!({"kind": "exec", "payload": {"command": ["sh", "-c", COUNT, file]}, "retry": {"max_lost": 20}});
    let id = cluster.nodes[0].submit(&spec);
    let noted = || std::fs::read_to_string(&file).unwrap_or_default();
    let mut killed = 0;
    loop {
        let job = cluster.await_row(&id, "at a stop", |job| {
            let attempt = job["attempt"].as_u64().unwrap_or(0);
            let stop = format!("{} {}\n", job["node"].as_str().unwrap_or_default(), attempt * 170);
            job["state"] == "succeeded" || attempt > killed && noted().ends_with(&stop)
        });
        if job["state"] == "succeeded" {
            break;
        }
        killed = job["attempt"].as_u64().expect("an attempt");
        let node = cluster.nodes.iter_mut().find(|node| job["node"] == node.name.as_str()).expect("its node");
        node.kill();
        node.start();
        cluster.await_whole();
    }
    let job = cluster.row(&id);
    let began = beginnings(&job);
    let repeated: Vec<u64> = (1..6).map(|attempt| attempt as u64 * 170 - began[attempt]).collect();
    println!("the attempts began at {began:?}; steps of 20 ms that were repeated: {repeated:?}");
    assert!(repeated.iter().all(|steps| steps * 20 <= 10_000) && began[5] > 0, "{job}");
    assert_eq!(job["checkpoint"], "1000\n");
    let numbers: Vec<u64> = noted().lines().map(|line| line[3..].parse().expect("a number")).collect();
    let mut jumps = numbers.windows(2).filter(|pair| pair[1] != pair[0] + 1);
    assert!(
        jumps.all(|pair| pair[1] <= pair[0] && began.contains(&(pair[1] - 1))),
        "the record says where each began: {job}"
    );
    let shown = String::from_utf8(cluster.nodes[1].relais(&["job", &id]).stdout).expect("text");
    assert!(shown.contains("RESUMED FROM") && shown.contains("checkpoint"), "{shown}");
}

#[test]
fn a_retry_gets_the_last_checkpoint_unless_it_begins_from_the_start() {
    let cluster = Cluster::start(1, Options::default());
    let shell = |script: &str| json!({"kind": "exec", "payload": {"command": ["sh", "-c", script]}});
    let id = cluster.nodes[0].submit(&shell(r#"printf "é$RELAIS_ATTEMPT " >> "$RELAIS_CHECKPOINT_FILE"; exit 1"#));
    assert_eq!(cluster.await_state(&id, "failed")["checkpoint"], "é1 ");
    for (flags, expected) in [(&[][..], "é1 é2 "), (&["--from-start"], "é3 "), (&[], "é3 é4 ")] {
        assert!(cluster.nodes[0].relais(&[&["retry", &id], flags].concat()).status.success());
        assert_eq!(cluster.await_state(&id, "failed")["checkpoint"], expected);
    }
    for (command, why) in [("seq 2000", "larger than 4 KiB"), (r"printf '\377'", "not UTF-8")] {
        let id = cluster.nodes[0].submit(&shell(&format!("{command} > $RELAIS_CHECKPOINT_FILE")));
        let job = cluster.await_state(&id, "succeeded");
        assert!(job["checkpoint"].is_null() && job["attempts"][0]["output_tail"].to_string().contains(why), "{job}");
    }
}

#[test]
fn external_workers_and_handlers_continue_too() {
    let cluster = Cluster::start(1, Options { programs: vec![(0, own_kind())], ..Options::default() });
    let post = |path: &str, body: Value| cluster.retry_until_accepted("POST", path, &body);
    let id = cluster.nodes[0].submit(&json!({"kind": "external", "payload": {}}));
    let lease = || post("/v1/leases", json!({"lease": "1h", "wait": "3s"}))[0].clone();
    let path = format!("/v1/leases/{}", lease()["lease_id"].as_str().expect("a lease"));
    for number in 1..=20 {
        post(&format!("{path}:heartbeat"), json!({"checkpoint": number}));
    }
    let long = json!({"checkpoint": "x".repeat(4_097)}).to_string();
    assert_eq!(cluster.nodes[0].ask("POST", &format!("{path}:heartbeat"), &long).expect("an answer").status, 400);
    post(&format!("{path}:release"), json!({}));
    assert_eq!(lease()["job"]["checkpoint"], "20");
    assert_eq!(beginnings(&cluster.row(&id)), [0, 20]);

    // No attempt has the time for all words.
    let retry = json!({"max_attempts": 50, "initial_interval": "0s"});
    let payload = json!({"text": "a b c d e f", "pause_ms": 300});
    let id =
        cluster.nodes[0].submit(&json!({"kind": "count-words", "payload": payload, "timeout": "1s", "retry": retry}));
    assert!(beginnings(&cluster.await_state(&id, "succeeded")).last() > Some(&0));
}
