//! Network outages: running jobs continue, none starts again, and a result counts however late it arrives.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use relais_tests::cluster::{Cluster, Gate, Options};
use relais_tests::network_proxy::Rule;
use relais_tests::tier;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::time::Duration;

const LONGEST_OUTAGE_MS: u64 = 25_000;

/// A job that logs its start, waits at a gate, and logs its end.
struct Payment {
    id: String,
    gate: Gate,
    log: PathBuf,
}

impl Payment {
    fn begin(cluster: &Cluster, name: &str, node: Option<usize>, on_lost: &str) -> Self {
        Self::begin_with(cluster, name, node, on_lost, Value::Null)
    }

    fn begin_with(cluster: &Cluster, name: &str, node: Option<usize>, on_lost: &str, concurrency: Value) -> Self {
        let gate = cluster.gate(name);
        let log = cluster.folder().join(name);
        let script = format!("echo debit >> '{0}'; {1}; echo credit >> '{0}'", log.display(), gate.wait());
        let spec = json!({
            "kind": "exec",
            "payload": {"command": ["sh", "-c", script]},
            "retry": {"on_lost": on_lost},
            "requires": node.map_or_else(|| json!({}), |node| cluster.requires_node(node)),
            "idempotency_key": name,
            "concurrency": concurrency,
        });

        let id = cluster.retry_until_accepted("POST", "/v1/jobs", &spec)["id"].as_str().expect("an id").to_owned();
        let payment = Self { id, gate, log };
        cluster.until("the job to start", |_| (payment.written() == "debit\n").then_some(()));
        payment
    }

    fn written(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    fn assert_ran_once(&self, cluster: &Cluster) {
        self.gate.open();
        let job = cluster.await_row(&self.id, "ended", |job| !job["finished_at"].is_null());
        assert_eq!((&job["state"], job["attempts"].as_array().unwrap().len()), (&json!("succeeded"), 1), "{job}");
        assert_eq!(self.written(), "debit\ncredit\n", "{job}");
    }
}

fn set_network(cluster: &Cluster, nodes: &[usize], rule: Rule) {
    let proxy = cluster.proxy.as_ref().expect("a proxy");
    nodes.iter().for_each(|node| proxy.set_all_of_node(*node, rule));
}

#[test]
fn a_job_keeps_working_while_its_node_is_cut_off() {
    let cluster = Cluster::start(3, Options { proxy: true, ..Options::labelled(3, 2) });
    let (dispatcher, _) = cluster.dispatcher();
    let worker = cluster.others(dispatcher)[0];
    // A busy machine must not turn this short outage into a long one.
    cluster.nodes[dispatcher].set(&json!({"reassign_after": "10m"}));
    let payment = Payment::begin(&cluster, "payment", Some(worker), "fail");
    let cancelled = Payment::begin(&cluster, "cancelled", Some(worker), "retry");

    set_network(&cluster, &[worker], Rule::cut());
    let explanation = format!("/v1/jobs/{}/explain", payment.id);
    cluster.until("the node's lease to expire", |cluster| {
        let why = cluster.nodes[dispatcher].read(&explanation)?.to_string();
        let has_noticed = cluster.nodes[worker].log().contains("lost contact with the dispatcher");
        (why.contains("may still be running") && has_noticed).then_some(())
    });
    payment.gate.open();
    cluster.until("the job to finish", |_| (payment.written() == "debit\ncredit\n").then_some(()));

    let cancel = cluster.nodes[dispatcher].relais(&["cancel", &cancelled.id]);
    assert!(String::from_utf8_lossy(&cancel.stdout).contains("may still be running"), "{cancel:?}");

    set_network(&cluster, &[worker], Rule::pass());
    payment.assert_ran_once(&cluster);
    cluster.await_state(&cancelled.id, "cancelled");
}

#[test]
fn jobs_that_nothing_could_replace_outlive_their_leases() {
    let options = Options { proxy: true, ..Options::labelled(3, 2) };
    let cluster = Cluster::with_settings(3, options, &json!({"reassign_after": "0s", "max_lease": "0s"}));
    let (dispatcher, _) = cluster.dispatcher();
    let worker = cluster.others(dispatcher)[0];
    let [once, bound] = ["fail", "retry"].map(|on_lost| Payment::begin(&cluster, on_lost, Some(worker), on_lost));

    set_network(&cluster, &[worker], Rule::cut());
    let path = format!("/v1/nodes/{}", cluster.nodes[worker].name);
    cluster.until("the dispatcher to give the node up", |cluster| {
        cluster.nodes[dispatcher].read(&path).filter(|node| node["status"] == "offline")
    });
    set_network(&cluster, &[worker], Rule::pass());
    cluster.await_whole();

    for payment in [once, bound] {
        payment.gate.open();
        cluster.await_state(&payment.id, "succeeded");
        payment.assert_ran_once(&cluster);
    }
}

#[test]
fn the_jobs_of_a_killed_node_are_retried_without_waiting_for_their_leases() {
    for count in [3, 2] {
        // Without proof of the node's death, this test would time out.
        let mut cluster = Cluster::with_settings(count, Options::default(), &json!({"reassign_after": "10m"}));
        let payment = Payment::begin(&cluster, "payment", None, "retry");
        let name = cluster.await_state(&payment.id, "running")["node"].clone();
        cluster.nodes.iter_mut().find(|node| name == node.name.as_str()).expect("its node").kill();

        cluster.until("the second attempt", |_| (payment.written() == "debit\ndebit\n").then_some(()));
    }
}

#[test]
fn a_result_counts_after_its_job_was_given_up_and_its_node_restarted() {
    let mut cluster = Cluster::start(3, Options { proxy: true, ..Options::labelled(3, 2) });
    let (dispatcher, _) = cluster.dispatcher();
    let worker = cluster.others(dispatcher)[0];
    cluster.nodes[dispatcher].set(&json!({"reassign_after": "0s", "max_lease": "0s"}));
    // Only a job that holds a lock is given up. The gates open before the lease ends, even on a busy machine.
    cluster.nodes[dispatcher].set(&json!({"lease": "8s"}));
    let payments = ["left-alone", "retried"]
        .map(|name| Payment::begin_with(&cluster, name, Some(worker), "fail", json!({"key": name, "limit": 1})));

    set_network(&cluster, &[worker], Rule::cut());
    payments.iter().for_each(|payment| payment.gate.open());
    for payment in &payments {
        let path = format!("/v1/jobs/{}/explain", payment.id);
        cluster.until("an unknown outcome", |cluster| {
            cluster.nodes[dispatcher].read(&path).filter(|why| why["why"].to_string().contains("outcome unknown"))
        });
    }

    let retry = cluster.nodes[dispatcher].relais(&["retry", &payments[1].id]);
    assert!(String::from_utf8_lossy(&retry.stderr).contains("may repeat work that was already done"), "{retry:?}");

    let saved_results = cluster.nodes[worker].data_dir.join("unsettled");
    cluster.until("the results to be saved", |_| saved_results.exists().then_some(()));
    cluster.nodes[worker].kill();
    set_network(&cluster, &[worker], Rule::pass());
    cluster.nodes[worker].start();

    for payment in &payments {
        cluster.await_state(&payment.id, "succeeded");
        payment.assert_ran_once(&cluster);
    }
}

#[test]
fn a_step_with_artifacts_that_finished_during_an_outage_is_not_repeated() {
    let cluster = Cluster::start(3, Options { proxy: true, ..Options::labelled(3, 2) });
    let (dispatcher, _) = cluster.dispatcher();
    let worker = cluster.others(dispatcher)[0];
    // The gate opens before the lease ends, even on a busy machine.
    cluster.nodes[dispatcher].set(&json!({"reassign_after": "0s", "max_lease": "0s", "lease": "8s"}));
    let (gate, log) = (cluster.gate("end"), cluster.folder().join("log"));
    let pay = json!({
        "command": gate.payload(&format!("echo paid | tee receipt >> '{}'", log.display()))["command"],
        "keep": ["receipt"],
        "requires": cluster.requires_node(worker),
        // Only a job that holds a lock is given up.
        "concurrency": {"key": "account", "limit": 1},
    });
    let steps = json!({"pay": pay, "file": {"needs": ["pay"], "run": "grep paid receipt"}});
    cluster.retry_until_accepted("PUT", "/v1/workflows/w", &json!({"steps": steps}));
    let run = cluster.retry_until_accepted("POST", "/v1/workflows/w:run", &json!({}));
    cluster.until("the step to start", |_| gate.is_reached().then_some(()));

    set_network(&cluster, &[worker], Rule::cut());
    gate.open();
    let path = format!("/v1/nodes/{}", cluster.nodes[worker].name);
    cluster.until("the dispatcher to give the node up", |cluster| {
        cluster.nodes[dispatcher].read(&path).filter(|node| node["status"] == "offline")
    });
    set_network(&cluster, &[worker], Rule::pass());

    cluster.await_state(run["id"].as_str().expect("an id"), "succeeded");
    assert_eq!(std::fs::read_to_string(log).unwrap(), "paid\n");
}

/// Cuts off random subsets of the nodes for random times, while each node runs jobs that are pinned to it or could move.
fn ride_out_outages(count: usize) {
    let options = Options { proxy: true, shipped_timers: true, ..Options::labelled(count, 4) };
    let cluster = Cluster::start(count, options);
    let seed = tier::count("RELAIS_SEED", 1, 1);
    let mut rng = StdRng::seed_from_u64(seed);

    for round in 0..tier::count("RELAIS_OUTAGES", 5, 50) {
        let mut payments = Vec::new();
        for node in 0..count {
            payments.push(Payment::begin(&cluster, &format!("pinned-{round}-{node}"), Some(node), "fail"));
            payments.push(Payment::begin(&cluster, &format!("movable-{round}-{node}"), None, "retry"));
        }

        let subset: usize = rng.random_range(1..1 << count);
        let cut_off: Vec<usize> = (0..count).filter(|node| subset & (1 << node) != 0).collect();
        let ms = if round % 5 == 0 { LONGEST_OUTAGE_MS } else { rng.random_range(500..LONGEST_OUTAGE_MS) };
        println!("outage {round} of seed {seed}: nodes {cut_off:?} for {ms} ms");

        set_network(&cluster, &cut_off, Rule::cut());
        // One job finishes during the outage.
        payments[rng.random_range(0..payments.len())].gate.open();
        // There is no condition to wait for, since the passing time is the fault.
        std::thread::sleep(Duration::from_millis(ms));
        set_network(&cluster, &cut_off, Rule::pass());

        cluster.await_whole();
        payments.iter().for_each(|payment| payment.assert_ran_once(&cluster));
    }
}

#[test]
#[ignore = "long: 50 outages of up to 25 s"]
fn outages_restart_no_job_of_three_nodes() {
    ride_out_outages(3);
}

#[test]
#[ignore = "long: 50 outages of up to 25 s"]
fn outages_restart_no_job_of_a_pair() {
    ride_out_outages(2);
}
