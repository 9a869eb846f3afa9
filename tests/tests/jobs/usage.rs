//! The CPU time and the peak memory of attempts.

use crate::jobs::workflows::{get, one_node, relais};
use serde_json::{Value, json};

const HUNGRY: &str = "import time\nheld = b'x' * (200 << 20)\nwhile time.process_time() < 0.5: pass";

#[test]
fn each_attempt_has_its_own_usage_with_that_of_its_children() {
    let cluster = one_node();
    let run = |command: Value, state: &str| {
        let spec = json!({"kind": "exec", "payload": {"command": command}, "retry": {"max_attempts": 1}});
        let id = cluster.nodes[0].submit(&spec);
        cluster.await_state(&id, state);
        assert!(relais(&cluster, 0, &["job", &id]).contains("MEMORY"));

        let attempt = get(&cluster, &format!("jobs/{id}"))["attempts"][0].take();
        ["cpu_ms", "peak_memory_bytes"].map(|name| attempt[name].as_u64().expect("a number"))
    };

    let [cpu_ms, memory] = run(json!(["sh", "-c", "python3 -c \"$0\"; exit 1", HUNGRY]), "failed");
    assert!(cpu_ms >= 450 && (200..400).contains(&(memory >> 20)), "{cpu_ms} ms, {memory} bytes");

    let [next_cpu_ms, next_memory] = run(json!(["true"]), "succeeded");
    assert!(next_cpu_ms < cpu_ms && next_memory < memory / 2, "{next_cpu_ms} ms, {next_memory} bytes");
}
