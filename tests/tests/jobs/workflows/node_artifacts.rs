//! Large artifacts without an artifact store.

use super::{await_step, ended, get, relais, start};
use relais_tests::cluster::{Cluster, Options, TestPermit};
use serde_json::{Value, json};
use std::path::PathBuf;

const CHECK: &str = "test -x big; sha256sum -c sum";

fn three_sites() -> Cluster {
    let env = ["site=a", "site=b", "site=c"]
        .into_iter()
        .enumerate()
        .map(|(node, label)| (node, "RELAIS_LABELS", label.to_owned()));
    Cluster::start(3, Options { env: env.collect(), ..Options::default() })
}

fn on_site(site: &str) -> Value {
    json!({"labels": {"site": site}})
}

fn dump(bytes: u64) -> Value {
    let script = format!("head -c {bytes} /dev/urandom > big; chmod 700 big; sha256sum big > sum");
    json!({"run": script, "keep": ["big", "sum"]})
}

fn with(mut step: Value, field: &str, value: Value) -> Value {
    step[field] = value;
    step
}

fn folder_of(cluster: &Cluster, node: usize, run: &str) -> PathBuf {
    cluster.nodes[node].data_dir.join("artifacts").join(run)
}

fn holder(cluster: &Cluster, run: &str) -> usize {
    (0..cluster.nodes.len()).find(|node| folder_of(cluster, *node, run).exists()).expect("a node with the artifacts")
}

#[test]
fn a_large_artifact_reaches_other_nodes_and_is_deleted_after_the_run() {
    let cluster = three_sites();
    let gate = cluster.gate("download");
    let near = format!(r#"{CHECK}; echo "\"$RELAIS_NODE\"" > "$RELAIS_RESULT_FILE""#);
    let steps = json!({
        "dump": with(dump(17_000_000), "requires", on_site("c")),
        "near": {"needs": "dump", "run": near},
        "far": {"needs": "near", "requires": on_site("b"), "run": CHECK, "keep": ["big"]},
        "last": {"needs": "far", "requires": on_site("a"), "run": format!("{CHECK}; {}", gate.wait())},
    });
    let id = start(&cluster, &json!({"steps": steps}));
    await_step(&cluster, &id, "last", "running");
    assert_eq!(holder(&cluster, &id), 2);

    let downloads = cluster.folder().join("downloads");
    relais(&cluster, 0, &["files", &format!("{id}/far"), "--to", downloads.to_str().unwrap()]);
    assert_eq!(downloads.join("big").metadata().unwrap().len(), 17_000_000);
    gate.open();

    let run = ended(&cluster, &id);
    assert_eq!(run["state"], "succeeded", "{run}");
    assert_eq!(run["steps"]["near"]["result"], cluster.nodes[2].name);
    cluster.until("the deletion", |cluster| (!folder_of(cluster, 2, &id).exists()).then_some(()));
    let refusal = cluster.nodes[0].relais(&["files", &format!("{id}/dump"), "big"]);
    assert!(String::from_utf8_lossy(&refusal.stderr).contains("soon after their run succeeds"), "{refusal:?}");
}

#[test]
fn the_steps_that_made_an_artifact_run_again_if_their_node_dies() {
    let mut cluster = three_sites();
    let gate = cluster.gate("upload");
    let steps = json!({
        "dump": dump(17_000_000),
        "pack": {"needs": "dump", "run": "cat big sum > packed", "keep": ["packed"]},
        "hold": {"run": gate.wait()},
        "upload": {"needs": ["pack", "hold"], "run": format!("{CHECK}; cat big sum | cmp - packed")},
    });
    let id = start(&cluster, &json!({"steps": steps}));
    await_step(&cluster, &id, "pack", "succeeded");

    let dead = holder(&cluster, &id);
    cluster.nodes[dead].kill();
    gate.open();
    let run = ended(&cluster, &id);
    assert_eq!(run["state"], "succeeded", "{run}");
}

#[test]
fn a_lost_artifact_fails_the_run_if_repeating_its_step_is_not_safe() {
    let cluster = super::one_node();
    let once = with(dump(17_000_000), "retry", json!({"on_lost": "fail"}));
    for (maker, user, words) in
        [(once, None, "must not run twice"), (dump(17_000_000), Some(CHECK), "has already ended")]
    {
        let gate = cluster.gate(&words.replace(' ', "-"));
        let mut steps = json!({
            "dump": maker,
            "hold": {"run": gate.wait()},
            "upload": {"needs": ["dump", "hold"], "run": CHECK},
        });
        if let Some(script) = user {
            steps["verify"] = json!({"needs": "dump", "run": script});
        }
        let id = start(&cluster, &json!({"steps": steps}));
        await_step(&cluster, &id, if user.is_some() { "verify" } else { "dump" }, "succeeded");

        for file in std::fs::read_dir(folder_of(&cluster, 0, &id)).unwrap() {
            std::fs::write(file.unwrap().path(), "damaged").unwrap();
        }
        gate.open();
        let error = ended(&cluster, &id)["error"].to_string();
        assert!(error.contains("damaged") && error.contains(words) && error.contains("--from dump"), "{error}");

        relais(&cluster, 0, &["retry", &id, "--from", "dump", "--despite-warnings"]);
        assert_eq!(ended(&cluster, &id)["state"], "succeeded");
    }
}

#[test]
fn artifacts_of_failed_runs_make_room_but_those_in_use_do_not() {
    let env = vec![(0, "RELAIS_MAX_ARTIFACTS", "30MiB".to_owned())];
    let cluster = Cluster::start(1, Options { slots: 4, env, ..Options::default() });
    let gate = cluster.gate("upload");
    let steps =
        json!({"dump": dump(17_000_000), "upload": {"needs": "dump", "run": format!("{}; false", gate.wait())}});
    let definition = json!({"steps": steps});

    let first = start(&cluster, &definition);
    await_step(&cluster, &first, "upload", "running");
    let refused = ended(&cluster, &start(&cluster, &definition));
    assert!(refused["error"].to_string().contains("`max_artifacts`"), "{refused}");

    gate.open();
    assert_eq!(ended(&cluster, &first)["state"], "failed");
    assert!(folder_of(&cluster, 0, &first).exists());
    let third = start(&cluster, &definition);
    assert_eq!(ended(&cluster, &third)["steps"]["dump"]["state"], "succeeded");
    assert!(!folder_of(&cluster, 0, &first).exists());
}

#[test]
#[ignore = "long: it writes 2 GB four times"]
fn two_gigabytes_pass_between_nodes_in_little_memory() {
    let _alone = TestPermit::exclusive();
    let cluster = three_sites();
    let memory_kib = |field: &str| -> Vec<u64> {
        let of_node = |node: &relais_tests::cluster::Node| {
            let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
            status.split_once(field).unwrap().1.split_whitespace().next().unwrap().parse().unwrap()
        };
        cluster.nodes.iter().map(of_node).collect()
    };
    let before = memory_kib("VmRSS:");

    let steps = json!({
        "dump": with(dump(2_000_000_000), "requires", on_site("b")),
        "check": {"needs": "dump", "requires": on_site("c"), "run": CHECK},
    });
    let id = start(&cluster, &json!({"steps": steps}));
    while get(&cluster, &format!("runs/{id}?wait=5s"))["finished_at"].is_null() {}
    let run = ended(&cluster, &id);
    assert_eq!(run["state"], "succeeded", "{run}");

    let extra: Vec<u64> = memory_kib("VmHWM:").iter().zip(before).map(|(peak, before)| peak - before).collect();
    println!("extra memory in KiB: {extra:?}; steps: {}", run["steps"]);
    assert!(extra.iter().all(|kib| *kib < 100_000_000 / 1_024), "{extra:?}");
}
