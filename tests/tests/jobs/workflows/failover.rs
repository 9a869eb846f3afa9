//! Runs go on when their dispatcher dies.

use super::{ended, id_of, send};
use relais_tests::cluster::{Cluster, Options};
use relais_tests::tier;
use serde_json::{Map, json};

/// Each of its ten steps adds to the number before it. The fifth one has three items.
fn chain() -> serde_json::Value {
    let mut steps = Map::new();
    for number in 0..10 {
        let before = match number {
            0 => "params.n".to_owned(),
            5 => "steps.s4.results | sum".to_owned(),
            _ => format!("steps.s{}.result", number - 1),
        };
        let mut step = json!({"env": {"N": format!("${{{{ {before} }}}}"), "MORE": "1"},
            "run": r#"sleep 0.05; echo $((N + MORE)) > "$RELAIS_RESULT_FILE""#});
        if number > 0 {
            step["needs"] = json!([format!("s{}", number - 1)]);
        }
        if number == 4 {
            (step["for_each"], step["env"]["MORE"]) = (json!([1, 2, 3]), json!("${{ item }}"));
        }
        steps.insert(format!("s{number}"), step);
    }
    json!({"params": {"n": {"type": "integer"}}, "defaults": {"retry": {"max_lost": 100}}, "steps": steps})
}

#[test]
fn every_result_is_right_after_kills_of_the_dispatcher() {
    let mut cluster = Cluster::start(3, Options { slots: 4, ..Options::default() });
    send(&cluster, "PUT", "workflows/w", &chain());
    let mut ids = Vec::new();
    for _ in 0..tier::size(2, 20) {
        cluster.fail_over_after(|cluster| {
            for _ in 0..10 {
                ids.push(id_of(&send(cluster, "POST", "workflows/w:run", &json!({"params": {"n": ids.len()}}))));
            }
            // Each kill meets the runs at another step.
            let first = &ids[ids.len() - 10];
            super::await_step(cluster, first, &format!("s{}", ids.len() / 10 % 7), "succeeded");
        });
    }
    for (n, id) in ids.iter().enumerate() {
        let run = ended(&cluster, id);
        assert_eq!(run["steps"]["s4"]["results"], json!([n + 5, n + 6, n + 7]), "{run}");
        assert_eq!((&run["state"], &run["steps"]["s9"]["result"]), (&json!("succeeded"), &json!(3 * n + 23)), "{run}");
    }
    // A run is a job, too.
    cluster.until("one job for each run, step and item", |cluster| {
        (cluster.nodes[0].jobs().len() == ids.len() * 13).then_some(())
    });
}
