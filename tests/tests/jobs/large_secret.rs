//! The largest secret is masked in much output, and costs the node little more than a short one.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use relais_protocol::access::secret::VALUE_BYTES_MAX;
use relais_tests::cluster::{Cluster, Options};
use relais_tests::tier;
use serde_json::json;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

/// Returns 64 KiB in lines that differ, like a bundle of certificates.
fn bundle() -> String {
    let word = |number: usize| {
        let mut hasher = DefaultHasher::new();
        number.hash(&mut hasher);
        hasher.finish().to_le_bytes()
    };
    let line = |line: usize| STANDARD.encode((line * 6..line * 6 + 6).flat_map(word).collect::<Vec<_>>()) + "\n";
    (0..1_024).map(line).collect::<String>()[..VALUE_BYTES_MAX].to_owned()
}

/// Runs the first job of a new secret. It prints numbers, and then the secret. Returns the CPU time of the node.
fn cost_of_a_job(cluster: &Cluster, name: &str, value: &str) -> Duration {
    // 1,400,000 numbers are 10 MB.
    let numbers = tier::size(10_000, 1_400_000);
    cluster.retry_until_accepted("PUT", &format!("/v1/secrets/{name}"), &json!({"value": value}));
    let (node, script) = (&cluster.nodes[0], format!(r#"seq {numbers}; cat "$S""#));
    let payload = json!({"command": ["sh", "-c", script], "env": {"S": {"secret": name, "file": true}}});
    let before = node.cpu_time();
    let id = node.submit(&json!({"kind": "exec", "payload": payload}));
    // Frequent questions would cost more than the job.
    cluster.until("the job has ended", |_| {
        node.read(&format!("/v1/jobs/{id}?wait=1s")).filter(|job| !job["finished_at"].is_null())
    });
    let cost = node.cpu_time() - before;
    cluster.await_state(&id, "succeeded");
    let output = node.ask("GET", &format!("/v1/jobs/{id}/logs?stream=stdout"), "").expect("an answer").text();
    let (_, rest) = output.rsplit_once(&format!("\n{numbers}\n")).expect("the last number");
    assert!(rest.starts_with("***") && rest.trim_matches(['*', '\n']).is_empty(), "{rest:.200}");
    cost
}

#[test]
fn the_largest_secret_is_masked_and_costs_at_most_three_times_as_much_as_a_short_one() {
    let _turn = tier::alone_if_long();
    let cluster = Cluster::start(1, Options::default());
    let (mut short, mut large) = (Duration::ZERO, Duration::ZERO);
    for round in 0..tier::size(1, 5) {
        short += cost_of_a_job(&cluster, &format!("short-{round}"), &format!("correct horse {round}"));
        large += cost_of_a_job(&cluster, &format!("large-{round}"), &format!("{round}{}", &bundle()[1..]));
    }
    println!("CPU time of the node: {short:?} with short secrets, {large:?} with large ones");
    tier::assert_within("the jobs with large secrets", large, 3 * short);
}
