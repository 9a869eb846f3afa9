//! The memory that results take in a real node.

use super::{ended, get, one_node, start, write};
use relais_tests::cluster::Cluster;
use serde_json::json;

fn peak_mib(cluster: &Cluster) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.nodes[0].pid())).expect("a status");
    let (_, rest) = status.split_once("VmHWM:").expect("a peak");
    rest.split_whitespace().next().and_then(|kib| kib.parse::<u64>().ok()).expect("a number") >> 10
}

/// The results have 2 MB. As a tree, their 400,000 maps would take 250 MiB.
#[test]
fn results_with_many_small_maps_stay_text() {
    let cluster = one_node();
    let chain = r#"{"":"#.repeat(100) + "1" + &"}".repeat(100);
    let result = write(&cluster, "result.json", format!("[{}]", vec![chain; 125].join(",")));
    let before = peak_mib(&cluster);

    let steps = json!({
        "fetch": {"for_each": "${{ range(32) }}", "run": format!("cat '{result}' > $RELAIS_RESULT_FILE")},
        "count": {
            "needs": "fetch",
            "env": {"COUNT": "${{ steps.fetch.results | map(attribute=0) | length }}"},
            "run": "echo $COUNT > $RELAIS_RESULT_FILE",
        },
    });
    let id = start(&cluster, &json!({"steps": steps}));
    cluster.until("the end of the run", |cluster| {
        (get(cluster, &format!("runs/{id}?wait=1s&without_results=true"))["state"] != "running").then_some(())
    });

    let run = ended(&cluster, &id);
    assert_eq!(run["steps"]["count"]["result"], 32);
    assert_eq!(run["steps"]["fetch"]["results"].as_array().map(Vec::len), Some(32));
    let growth = peak_mib(&cluster) - before;
    assert!(growth < 120, "the node has grown by {growth} MiB");
}
