//! A requested handover under load: clients that retry see no failure, and no job restarts. (F16 tests the handover
//! after SIGTERM.)

use relais_tests::cluster::program::has_planted_bugs;
use relais_tests::cluster::{Cluster, Options};
use relais_tests::load_generator::{Gap, LoadGenerator, LoadReport, Plan};
use relais_tests::tier;
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

/// The time limit for a handover.
const MOVE_MAX: Duration = Duration::from_secs(2);

fn plans() -> [Plan; 2] {
    let spec = json!({"kind": "noop", "payload": {}});
    let second = json!({"kind": "exec", "payload": {"command": ["sleep", "1"]}});
    [
        Plan { clients: 4, per_second: tier::size(10.0, 50.0), prefix: "quick", spec },
        Plan { clients: 1, per_second: 5.0, prefix: "second", spec: second },
    ]
}

fn await_load(cluster: &Cluster, load: &LoadGenerator) {
    let before = load.acknowledged();
    cluster.until("submits", |_| (load.acknowledged() > before + tier::size(20, 100)).then_some(()));
}

#[test]
fn a_requested_handover_is_quick_and_disturbs_nothing() {
    let _turn = tier::alone_if_long();
    let cluster = Cluster::start(3, Options::default());
    let load = LoadGenerator::start(&cluster, &plans());
    let (mut gaps, mut answers) = (Gap::default(), Gap::default());
    for _ in 0..tier::size(2, 5) {
        await_load(&cluster, &load);
        let (old, epoch) = cluster.dispatcher();
        let at = Instant::now();
        let answer = cluster.nodes[(old + 1) % 3].ask("POST", "/v1/cluster:handover", "");
        let answer = answer.expect("an answer to the handover");
        answers.0.push(at.elapsed());
        assert_eq!(answer.status, 200, "{}", answer.text());
        let first = cluster.until("a submit after it", |_| load.first_acknowledged_of_those_sent_after(at));
        gaps.0.push(first - at);
        let (new, after) = cluster.dispatcher();
        assert_ne!(new, old, "the role has moved");
        assert_eq!(after, epoch + 1, "in one step");
        assert_eq!(answer.json()["dispatcher"], cluster.nodes[new].name.as_str());
    }
    let sent = load.finish();
    cluster.await_all_ended(0, Duration::from_secs(60));
    let verdict = LoadReport::of(&sent, &cluster.nodes[0].jobs(), &[]);
    println!(
        "handover by request: the role moved in: {answers}; until a later submit was acknowledged: {gaps}; {verdict}"
    );
    tier::assert_within("the slowest handover", answers.worst().max(gaps.worst()), MOVE_MAX);
    verdict.assert_flawless();
}

/// The journal stands and wins while the election thread is not scheduled, so both changes wait in its queue.
#[test]
fn a_successor_that_notices_its_election_late_starts_one_term() {
    assert!(has_planted_bugs(), "this needs a program with the feature `planted`: unset RELAIS_BIN");
    let env = (1..3).map(|node| (node, "RELAIS_PLANTED", "election-thread-stalls".to_owned())).collect();
    let cluster = Cluster::start(3, Options { env, ..Options::default() });
    let (old, epoch) = cluster.dispatcher();
    // The dispatcher learns from their heartbeats that the others are ready. Until then, it refuses and changes nothing.
    let answer = cluster.until("a voter that is ready", |cluster| {
        let answer = cluster.nodes[old].ask("POST", "/v1/cluster:handover", "").expect("an answer to the handover");
        (!answer.text().contains("no other voter is ready")).then_some(answer)
    });
    assert_eq!(answer.status, 200, "{}", answer.text());
    // A job is committed after all promotions that were proposed before it.
    let _ = cluster.submit_all(&[json!({"kind": "noop", "payload": {}})]);
    cluster.await_all_ended(old, Duration::from_secs(60));
    let (new, after) = cluster.dispatcher();
    assert_ne!(new, old, "the role has moved");
    assert_eq!(after, epoch + 1, "in one step");
}
