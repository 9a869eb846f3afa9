//! What `GET /v1/history` shows, and its percentiles.

use super::*;
use crate::samples::{NodeSample, new_durations};
use crate::tests::harness::TestServer;
use relais_core::ledger::DurationHistogram;

const STEP_MS: u64 = 10_000;

fn sample(number: u64) -> Sample {
    let running = (number % 3) as u16;
    Sample {
        at: UnixMs(number * STEP_MS),
        interval_ms: STEP_MS as u32,
        submitted: 2,
        ended: [1, 0, 0, 1],
        running: running.into(),
        nodes: [NodeSample { node: NodeId(1), running, cpu_percent: (number % 2 == 0).then_some(40) }].into(),
        ..Sample::default()
    }
}

/// Returns the durations of an interval, after another one with a duration of 20 ms.
fn durations(all_ms: &[u64]) -> Durations {
    let mut before = DurationHistogram { count: 1, sum_ms: 20, ..DurationHistogram::default() };
    before.within[3] = 1;
    let mut now = before;
    for ms in all_ms {
        if let Some(bucket) = BUCKET_BOUNDS_MS.iter().position(|bound| ms <= bound) {
            now.within[bucket] += 1;
        }
        (now.count, now.sum_ms) = (now.count + 1, now.sum_ms + ms);
    }
    new_durations(&before, &now)
}

#[test]
fn a_single_duration_is_exact() {
    assert_eq!(percentile(&durations(&[]), 50), None);
    for ms in [0, 7, 11_000, 720_000, 200_000_000] {
        assert_eq!([50, 95].map(|percent| percentile(&durations(&[ms]), percent)), [Some(ms); 2]);
    }
}

#[test]
fn percentiles_of_several_durations_are_close() {
    let even: Vec<u64> = (1..=100).map(|number| number * 100).collect();
    let cases = [(&even[..], 50, 5_000), (&even, 95, 9_500), (&[1, 11_000], 95, 11_000), (&[720_000; 40], 95, 720_000)];
    for (all_ms, percent, exact) in cases {
        let estimate = percentile(&durations(all_ms), percent).unwrap();
        assert!(estimate.abs_diff(exact) < exact / 6, "{estimate} for {exact}");
    }
}

#[actix_web::test]
async fn the_range_and_the_node_are_checked() {
    let server = TestServer::with_slots(1);
    let history = server.get("/v1/history?range=2d&node=n1").await.json();
    assert_eq!((&history["recorded_by"], &history["at"]), (&"n1".into(), &serde_json::json!([])));
    for (query, named) in [("range=3d", "2 days"), ("range=soon", "`range` is `soon`"), ("range=0s", "between")] {
        let problem = server.get(&format!("/v1/history?{query}")).await.problem(400).clone();
        assert!(problem["detail"].as_str().unwrap().contains(named), "{problem}");
    }
    server.get("/v1/history?node=n9").await.problem(404);
}

#[test]
fn the_view_has_one_value_for_each_time() {
    let samples: Vec<Sample> = (1..=3).map(sample).collect();
    let shown = serde_json::to_value(view("n2".to_owned(), &samples, Some(NodeId(1)))).unwrap();
    assert_eq!(shown["node"]["cpu_percent"], serde_json::json!([null, 40, null]));
    assert_eq!(shown["expired"], serde_json::json!([1, 1, 1]));
    assert_eq!(shown["wait_ms"]["p95"], serde_json::json!([null, null, null]));
    assert!(view("n2".to_owned(), &samples, Some(NodeId(7))).node.is_none());
}
