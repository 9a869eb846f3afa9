//! Pairs without a witness, and clusters that lost their majority: which node continues, and which one waits and says
//! why. F33 and F34 test the death of a node of a pair and a cut between them.

use relais_tests::cluster::wait::stays;
use relais_tests::cluster::{Cluster, Options};
use relais_tests::network_proxy::Rule;
use relais_tests::tier;
use serde_json::{Value, json};
use std::net::TcpListener;
use std::time::Duration;

/// The time limit for a planned stop.
const STOP_LIMIT: Duration = Duration::from_secs(60);
/// The stall of a dispatcher that the nodes tolerate. It is short, since these tests wait for dispatchers to resign.
const STALL: Duration = Duration::from_secs(1);

/// Returns a time that is longer than the silence before a takeover in these tests.
fn longer() -> Duration {
    Duration::from_millis(tier::size(1_500, 2_500))
}

/// Starts a pair that takes over after a second, with this `takeover` setting.
fn pair(takeover: &str) -> Cluster {
    let cluster = Cluster::start(2, Options::tolerating(2, STALL));
    cluster.nodes[0].set(&json!({"takeover": takeover, "takeover_after": "1s", "pair_lease": "3500ms"}));
    // Both nodes must know the settings before the fault.
    cluster.until("the settings at both", |cluster| {
        let known = |settings: &Value| settings["takeover"] == takeover && settings["takeover_after"] == "1s";
        let at = |node: &relais_tests::cluster::Node| node.read("/v1/cluster/settings?consistency=local");
        cluster.nodes.iter().all(|node| at(node).is_some_and(|settings| known(&settings))).then_some(())
    });
    cluster
}

fn never_dispatches(cluster: &Cluster, node: usize) {
    stays("it continues alone", longer(), || {
        let view = cluster.nodes[node].cluster()?;
        (view["status"] != "no dispatcher").then(|| view.to_string())
    });
    let answer = cluster.nodes[node].ask("POST", "/v1/jobs", &json!({"kind": "noop", "payload": {}}).to_string());
    assert_eq!(answer.expect("an answer").status, 503);
}

#[test]
fn without_takeover_the_survivor_waits_for_its_peer() {
    let mut cluster = pair("off");
    cluster.nodes[1].kill();
    let reason = cluster.await_reason(0, &["`off`", "relais cluster recover --lost n2"]);
    println!("takeover = off: {reason}");
    never_dispatches(&cluster, 0);
    cluster.nodes[1].start();
    cluster.await_whole();
    assert_eq!(cluster.nodes[0].generation(), Some(0), "nothing was forked");
}

#[test]
fn a_cold_started_node_waits_for_its_peer_or_a_recovery() {
    let mut cluster = pair("available");
    let (status, kept) = cluster.nodes[0].submit_noop("before");
    assert_eq!(status, 201);
    cluster.nodes.iter_mut().for_each(relais_tests::cluster::Node::kill);
    cluster.nodes[1].start();
    let reason = cluster.await_reason(1, &["since starting", "relais cluster recover --lost n1"]);
    println!("cold: {reason}");
    never_dispatches(&cluster, 1);
    let refused = cluster.nodes[1].relais(&["cluster", "recover", "--lost", "n1"]);
    assert_eq!(refused.status.code(), Some(2), "nobody can be asked, and --yes is not given: {refused:?}");
    let done = cluster.nodes[1].relais(&["cluster", "recover", "--lost", "n1", "--yes"]);
    assert!(
        done.status.success(),
        "{}{}",
        String::from_utf8_lossy(&done.stdout),
        String::from_utf8_lossy(&done.stderr)
    );
    let alone = cluster.await_alone(1);
    assert!(alone["generation"].as_u64().is_some_and(|generation| generation >= 1_000), "{alone}");
    let id = kept["id"].as_str().expect("an id");
    assert!(cluster.nodes[1].job(id).is_some(), "what both had is there");
    cluster.nodes[0].start();
    let whole = cluster.await_whole();
    assert_eq!(whole.dispatcher, Some(1));
}

#[test]
fn tie_break_and_fence_commands_decide_a_takeover() {
    let gateway = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = gateway.local_addr().expect("an address").to_string();
    let mut cluster = pair(&format!("tiebreak:{address}"));
    drop(gateway);
    cluster.nodes[1].kill();
    cluster.await_reason(0, &["the tie-break", address.as_str()]);
    never_dispatches(&cluster, 0);
    let gateway = TcpListener::bind(&address).expect("the same port");
    cluster.await_alone(0);
    drop(gateway);
    cluster.nodes[1].start();
    cluster.await_whole();
    let proof = cluster.folder().join("fenced");
    let fence = format!("fence:test -e {p}.on && echo $RELAIS_PEER > {p}", p = proof.display());
    cluster.nodes[0].set(&json!({"takeover": fence}));
    let (dispatcher, _) = cluster.dispatcher();
    let dead = 1 - dispatcher;
    cluster.nodes[dead].kill();
    cluster.await_reason(dispatcher, &["the fence"]);
    std::fs::write(proof.with_extension("on"), "").expect("a file");
    cluster.until("a takeover after the fence", |cluster| cluster.nodes[dispatcher].dispatches().then_some(()));
    let peer = std::fs::read_to_string(&proof).expect("the fence left a mark");
    assert_eq!(peer.trim(), cluster.nodes[dead].name);
}

#[test]
fn a_planned_stop_does_not_fork_the_history() {
    let mut cluster = pair("available");
    let (old, _) = cluster.dispatcher();
    let rest = 1 - old;
    cluster.nodes[old].stop(STOP_LIMIT);
    cluster.until("the other to go on", |cluster| cluster.nodes[rest].dispatches().then_some(()));
    stays("it forks", longer(), || {
        let generation = cluster.nodes[rest].generation()?;
        (generation != 0).then(|| format!("generation {generation}"))
    });
    let (status, job) = cluster.nodes[rest].submit_noop("alone by plan");
    assert_eq!((status, &job["durability"]), (201, &json!("single")), "{job}");
    cluster.nodes[old].start();
    let whole = cluster.await_whole();
    assert_eq!((whole.dispatcher, cluster.nodes[rest].generation()), (Some(rest), Some(0)), "a voter again");
    // Kills one node, and restarts the survivor while it is alone.
    cluster.nodes[old].kill();
    let alone = cluster.await_alone(rest);
    cluster.nodes[rest].kill();
    cluster.nodes[rest].start();
    let again = cluster.await_alone(rest);
    assert_eq!(again["generation"], alone["generation"], "it continues the same history");
    // The outdated node must not dispatch alone, and returns as a worker.
    cluster.nodes[rest].kill();
    cluster.nodes[old].start();
    cluster.await_reason(old, &["recover --lost"]);
    never_dispatches(&cluster, old);
    cluster.nodes[rest].start();
    let whole = cluster.await_whole();
    assert_eq!(whole.dispatcher, Some(rest));
}

/// Returns whether the status and the open alerts of a node say that a merge is due.
fn tells_of_merge(cluster: &Cluster, node: usize) -> Option<[bool; 2]> {
    let status = cluster.nodes[node].cluster()?;
    let alerts = cluster.nodes[node].read("/v1/alerts")?;
    let has_warning = status["warnings"].to_string().contains("merge is pending");
    Some([has_warning, alerts["alerts"].to_string().contains("merge is pending")])
}

#[test]
fn a_split_pair_says_that_a_merge_is_due_and_merges_after_a_reboot() {
    let options = Options { proxy: true, ..Options::tolerating(2, STALL) };
    let mut cluster = Cluster::with_settings(2, options, &json!({"takeover_after": "1s", "pair_lease": "3500ms"}));
    let receiver = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/", receiver.local_addr().expect("an address"));
    cluster.retry_until_accepted("PUT", "/v1/channels/ops", &json!({"type": "webhook", "url": url}));
    // An idle node is reported 30 seconds after it is declared offline.
    cluster.nodes[0].set(&json!({"alert_to": "ops", "reassign_after": "0s", "max_lease": "0s"}));

    cluster.proxy.as_ref().expect("a network proxy").set_all(Rule::cut());
    let jobs = [0, 1].map(|node| {
        cluster
            .until("a warning and an alert", |cluster| tells_of_merge(cluster, node).filter(|told| *told == [true; 2]));
        cluster.nodes[node].submit(&json!({"kind": "noop", "payload": {}, "delay": "1h"}))
    });

    // `n2` has the higher generation. With its longer journal, `n1` looks like the node that knows better.
    cluster.nodes[1].kill();
    for number in 0..20 {
        assert_eq!(cluster.nodes[0].submit_noop(&format!("job {number}")).0, 201);
    }
    cluster.proxy.as_ref().expect("a network proxy").set_all(Rule::pass());
    cluster.nodes[1].start();
    cluster.await_whole();

    for node in [0, 1] {
        for id in &jobs {
            cluster.until("the job of each side", |cluster| cluster.nodes[node].job(id));
        }
        cluster.until("no warning and no alert", |cluster| {
            tells_of_merge(cluster, node).filter(|told| *told == [false; 2])
        });
    }
}

#[test]
fn a_peer_without_its_journal_counts_as_lost() {
    let mut cluster = pair("available");
    // Longer than a restart, so the peer is up again before its silence counts.
    cluster.nodes[0].set(&json!({"takeover_after": "4s", "pair_lease": "7s"}));
    let (status, job) = cluster.nodes[0].submit_noop("before");
    assert_eq!(status, 201);
    cluster.nodes[1].kill();
    let vote = cluster.nodes[1].journal().join("current/vote");
    std::fs::write(&vote, b"this is no vote").expect("its file can be spoilt");
    cluster.nodes[1].start();
    cluster.until("a journal put aside", |cluster| (!cluster.nodes[1].put_aside().is_empty()).then_some(()));
    cluster.await_alone(0);
    let whole = cluster.await_whole();
    assert_eq!(whole.dispatcher, Some(0));
    let id = job["id"].as_str().expect("an id");
    cluster.until("the job at the other", |cluster| cluster.nodes[1].job(id));
}

#[test]
fn a_lost_majority_is_recovered_from_a_named_survivor() {
    let mut cluster = Cluster::start(3, Options::tolerating(3, STALL));
    let jobs: Vec<String> = (0..20)
        .map(|n| cluster.nodes[0].submit_noop(&format!("job {n}")).1["id"].as_str().expect("an id").to_owned())
        .collect();
    let recover = |cluster: &Cluster, node: usize, lost: &str| {
        let output = cluster.nodes[node].relais(&["cluster", "recover", "--lost", lost, "--yes"]);
        let said = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        (output.status.code(), said)
    };
    let (code, said) = recover(&cluster, 0, "n2,n3");
    assert!(code == Some(1) && said.contains("so there is nothing to recover"), "{said}");
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    cluster.until("no dispatcher", |cluster| (cluster.nodes[0].cluster()?["status"] == "no dispatcher").then_some(()));
    let (code, said) = recover(&cluster, 0, "n2");
    assert!(code == Some(1) && said.contains("`n3`") && said.contains("--lost"), "it refuses to guess: {said}");
    let (code, said) = recover(&cluster, 0, "n2,n3");
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("most complete") && said.contains("(result unknown)"), "{said}");
    let alone = cluster.await_alone(0);
    assert_eq!(alone["generation"], 1_000, "{alone}");
    assert!(jobs.iter().all(|id| cluster.nodes[0].job(id).is_some()));
    // A node that was declared lost returns and joins the new history.
    cluster.nodes[2].start();
    cluster.until("a second node", |cluster| {
        let view = cluster.nodes[2].cluster()?;
        (view["dispatcher"] == "n1" && view["generation"] == 1_000 && !cluster.nodes[2].put_aside().is_empty())
            .then_some(())
    });
    cluster.nodes[1].start();
    let whole = cluster.await_whole();
    assert_eq!(whole.dispatcher, Some(0));
    assert!(jobs.iter().all(|id| cluster.nodes[1].job(id).is_some()));
}
