//! Certificates: nodes renew them before the end, also after a time in which they were off, and the certificate authority
//! can be replaced in a running cluster.

use relais_protocol::time::UnixMs;
use relais_tests::cluster::program::released;
use relais_tests::cluster::wait::until;
use relais_tests::cluster::{Cluster, Node, Options};
use relais_tests::tier;
use relais_transport::identity::{HttpCert, Identity, Validity};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use tempfile::NamedTempFile;

const DAY_MS: u64 = 86_400_000;
/// The validity of a certificate, and the day before its creation.
const LIFE_DAYS: u64 = 91;
const STOP_LIMIT: Duration = Duration::from_secs(60);
/// Nodes without a vote act every ten seconds, and a replacement of the authority has three steps.
const LIMIT: Duration = Duration::from_secs(120);

/// The wall clock of all nodes of a cluster.
pub(super) struct SharedClock(NamedTempFile);

impl SharedClock {
    pub(super) fn new() -> Self {
        let clock = Self(NamedTempFile::new().expect("a file"));
        clock.set(0);
        clock
    }

    /// Sets the clocks this number of days ahead.
    pub(super) fn set(&self, days: u64) {
        std::fs::write(self.0.path(), (days * DAY_MS).to_string()).expect("the clock's file can be written");
    }

    pub(super) fn env(&self, nodes: usize) -> Vec<(usize, &'static str, String)> {
        (0..nodes).map(|node| (node, "RELAIS_TEST_CLOCK_FILE", self.0.path().display().to_string())).collect()
    }
}

fn folder(node: &Node) -> PathBuf {
    node.data_dir.join("identity")
}

fn identity(node: &Node) -> Identity {
    Identity::load(&folder(node)).unwrap_or_else(|error| panic!("{}: {error}", node.name))
}

/// Returns the validity of a node's certificate, and of that of its HTTP API.
fn validities(node: &Node) -> Option<[Validity; 2]> {
    let own = Identity::load(&folder(node)).ok()?;
    Some([Validity::of(&own.certificate.0)?, HttpCert::load(&folder(node))?.validity])
}

/// Waits until all nodes have certificates for 90 days from now, `days` ahead.
fn await_certificates(cluster: &Cluster, days: u64) {
    until("certificates for 90 days on all nodes", LIMIT, || {
        let now = cluster.now().plus(days * DAY_MS);
        let is_new = |validity: Validity| {
            validity.includes(now)
                && validity.until.since(now) > (LIFE_DAYS - 2) * DAY_MS
                && life_days(validity) == LIFE_DAYS
        };
        cluster.nodes.iter().all(|node| validities(node).is_some_and(|all| all.into_iter().all(is_new))).then_some(())
    });
}

fn life_days(validity: Validity) -> u64 {
    validity.until.since(validity.from) / DAY_MS
}

/// Runs a job on each node.
fn work_everywhere(cluster: &Cluster) {
    for node in 0..cluster.nodes.len() {
        let spec = json!({"kind": "exec", "payload": {"command": ["true"]}, "requires": cluster.requires_node(node)});
        let id = cluster.submit_all(&[spec]).remove(0);
        cluster.await_state(&id, "succeeded");
    }
}

/// Starts four nodes, of which three vote, and returns the number of the one that does not.
fn start_four(clock: &SharedClock) -> (Cluster, usize) {
    let mut options = Options::labelled(4, 2);
    options.env.extend(clock.env(4));
    // Among nodes that join together, a vote can still move after three have one.
    let mut cluster = Cluster::start(3, options);
    cluster.add(3);
    cluster.await_whole();
    let spare = cluster.until("three voters", |cluster| {
        let nodes = cluster.nodes[0].read("/v1/nodes")?;
        let votes = |node: &Node| {
            let rows = nodes["nodes"].as_array().cloned().unwrap_or_default();
            rows.iter().any(|row| row["name"] == node.name.as_str() && row["voter"] == true)
        };
        let (voters, others): (Vec<usize>, Vec<usize>) = (0..4).partition(|node| votes(&cluster.nodes[*node]));
        (voters.len() == 3).then(|| others[0])
    });
    for (number, node) in cluster.nodes.iter().enumerate() {
        assert_eq!(identity(node).ca.can_sign(), number != spare, "the key comes before the vote, and only then");
    }
    (cluster, spare)
}

#[test]
fn a_cluster_renews_its_certificates_and_goes_on() {
    let clock = SharedClock::new();
    let (mut cluster, spare) = start_four(&clock);
    await_certificates(&cluster, 0);

    // All certificates expire at once, while the nodes run.
    clock.set(91);
    await_certificates(&cluster, 91);
    work_everywhere(&cluster);
    let expiry = cluster.nodes[spare].ask("GET", "/metrics", "").expect("metrics").text();
    let expiry = expiry.lines().find_map(|line| {
        line.strip_prefix("relais_certificate_expiry_time_seconds{certificate=\"node\"} ")?.parse::<f64>().ok()
    });
    let left = expiry.expect("the metric") - cluster.now().plus(91 * DAY_MS).0 as f64 / 1_000.0;
    assert!((89.0..91.0).contains(&(left / 86_400.0)), "{left} s are left");

    // They expire while all nodes are off.
    for node in &mut cluster.nodes {
        node.stop(STOP_LIMIT);
    }
    clock.set(200);
    for node in &mut cluster.nodes {
        node.start();
    }
    await_certificates(&cluster, 200);
    cluster.await_whole();
    work_everywhere(&cluster);

    // One expires while its node is off. The node has no key of the authority, so a voter has to renew it.
    cluster.nodes[spare].stop(STOP_LIMIT);
    clock.set(300);
    cluster.nodes[spare].start();
    await_certificates(&cluster, 300);
    cluster.await_whole();
    work_everywhere(&cluster);
}

#[test]
fn an_expired_certificate_with_another_key_is_not_renewed() {
    let clock = SharedClock::new();
    let (mut cluster, spare) = start_four(&clock);
    cluster.nodes[spare].stop(STOP_LIMIT);
    // The authority issues a certificate for another key, as somebody could who has stolen its key.
    let own = identity(&cluster.nodes[spare]);
    let voter = cluster.others(spare)[0];
    let ca = identity(&cluster.nodes[voter]).ca;
    let key = relais_transport::identity::NodeKey::generate().expect("a key");
    let old = UnixMs(cluster.now().0 - 100 * DAY_MS);
    let certificate = ca.admit_own(own.cluster, own.node, &key, old, 90).expect("a certificate");
    let ca = relais_transport::identity::ClusterCa::from_pem(&own.ca_pem(), None).expect("the authority");
    Identity::new(ca, certificate, key).expect("an identity").save(&folder(&cluster.nodes[spare])).expect("saved");
    cluster.nodes[spare].start();
    cluster.until("the refusal", |cluster| {
        cluster.nodes[spare].log().contains("is registered in this cluster with a different key").then_some(())
    });
    cluster.until("the node to be missed", |cluster| (cluster.view(voter)?.online == 3).then_some(()));
    cluster.until("its certificate to be refused", |cluster| {
        cluster.nodes[voter].log().contains("reason=expired").then_some(())
    });

    own.save(&folder(&cluster.nodes[spare])).expect("saved");
    cluster.nodes[spare].stop(STOP_LIMIT);
    cluster.nodes[spare].start();
    cluster.await_whole();
}

#[test]
fn the_http_api_has_a_certificate_for_its_names() {
    let mut cluster = Cluster::start(1, Options::default());
    let mut second = cluster.plan(1);
    second.env.push(("RELAIS_ADVERTISE_HTTP".to_owned(), "https://jobs.example.com:8443/relais".to_owned()));
    second.start();
    cluster.nodes.push(second);
    let certificate = cluster.until("its certificate", |cluster| HttpCert::load(&folder(&cluster.nodes[1])));
    let expected = ["localhost", "n2", "127.0.0.1", "::1", "jobs.example.com"].map(str::to_owned);
    assert!(BTreeSet::from(expected).is_subset(&certificate.names), "{:?}", certificate.names);
    let own = identity(&cluster.nodes[1]);
    assert!(own.ca.has_issued(&certificate.certificate));
    let chain = std::fs::read_to_string(folder(&cluster.nodes[1]).join("http.pem")).expect("the chain");
    assert!(chain.ends_with(&own.ca.certificate_pem()), "the authority's certificate follows");
    assert!(folder(&cluster.nodes[1]).join("http-key.pem").exists());
}

fn certificates(cluster: &Cluster, at: usize) -> Option<Value> {
    cluster.nodes[at].read("/v1/cluster/certificates")
}

/// Waits until the replacement of the authority is in a step, and returns the nodes that it waits for.
fn await_step(cluster: &Cluster, at: usize, step: &str) -> Value {
    until(&format!("the step `{step}`"), LIMIT, || {
        let rotation = certificates(cluster, at)?["rotation"].clone();
        (rotation["step"] == step).then(|| rotation["waiting_for"].clone())
    })
}

#[test]
fn the_authority_is_replaced_in_a_running_cluster_despite_failovers() {
    let clock = SharedClock::new();
    let (mut cluster, spare) = start_four(&clock);
    let (before, old_token) = (identity(&cluster.nodes[0]).ca.sha256(), cluster.join_line().expect("a join line").1);
    let spare_name = cluster.nodes[spare].name.clone();

    // It waits for a node that is off, also at the next dispatcher.
    cluster.nodes[spare].stop(STOP_LIMIT);
    cluster.retry_until_accepted("POST", "/v1/cluster:rotate-ca", &Value::Null);
    let (first, epoch) = cluster.dispatcher_of(&cluster.others(spare));
    cluster.nodes[first].kill();
    let left: Vec<usize> = cluster.others(spare).into_iter().filter(|node| *node != first).collect();
    let next = cluster.until("the next dispatcher", |cluster| cluster.agreed(&left).filter(|view| view.epoch > epoch));
    let next = next.dispatcher.expect("a dispatcher");
    let is_waiting = |cluster: &Cluster, names: &[&str]| {
        until("the nodes that are off", LIMIT, || {
            (await_step(cluster, next, "distribute") == json!(names)).then_some(())
        });
    };
    let mut both = [cluster.nodes[first].name.as_str(), spare_name.as_str()];
    both.sort_unstable();
    is_waiting(&cluster, &both);
    cluster.nodes[first].start();
    is_waiting(&cluster, &[&spare_name]);

    // The dispatcher dies while the nodes get their new certificates.
    cluster.nodes[spare].start();
    await_step(&cluster, next, "renew");
    cluster.nodes[next].kill();
    cluster.nodes[next].start();
    until("the end", LIMIT, || {
        let is_done = |node: usize| {
            let own = identity(&cluster.nodes[node]);
            own.trusted().count() == 1 && own.ca.sha256() != before && own.ca.has_issued(&own.certificate.0)
        };
        (0..4).all(is_done).then_some(())
    });
    cluster.await_whole();
    assert_eq!(certificates(&cluster, spare).expect("the certificates")["rotation"], Value::Null);
    let authorities: BTreeSet<[u8; 32]> = cluster.nodes.iter().map(|node| identity(node).ca.sha256()).collect();
    assert_eq!(authorities.len(), 1, "all have the same one");
    work_everywhere(&cluster);

    // The nodes connect again with the new certificates.
    for node in tier::size(vec![spare], vec![0, 1, 2, 3]) {
        cluster.nodes[node].stop(STOP_LIMIT);
        cluster.nodes[node].start();
        cluster.await_whole();
    }

    // The replaced authority is only in the ledger. Until a node has read it after its start, it takes the old token for a foreign one.
    cluster.until("the first node to know the replaced authority", |cluster| {
        let log = cluster.nodes[0].log();
        let (_, since_start) = log.rsplit_once("the journal is open")?;
        since_start.contains(r#"completed a step in the CA rotation step="done""#).then_some(())
    });
    let mut newcomer = cluster.plan(4);
    newcomer.join = newcomer.join.take().map(|(at, _)| (at, old_token));
    newcomer.start();
    assert_eq!(newcomer.reap(STOP_LIMIT).code(), Some(1));
    assert!(newcomer.log().contains("the join token is out of date"), "{}", newcomer.log());
    let token = cluster.retry_until_accepted("POST", "/v1/tokens", &json!({"kind": "join"}));
    newcomer.join = newcomer.join.take().map(|(at, _)| (at, token["token"].as_str().expect("a token").to_owned()));
    newcomer.start();
    cluster.nodes.push(newcomer);
    cluster.await_whole();
}

#[test]
#[ignore = "needs the released programs"]
fn the_long_certificates_of_the_first_release_are_replaced() {
    let programs = (0..3).map(|node| (node, released("0.1.0"))).collect();
    let mut cluster = Cluster::start(3, Options { programs, ..Options::default() });
    assert!(Validity::of(&identity(&cluster.nodes[0]).certificate.0).map(life_days) > Some(3_000));
    cluster.nodes.iter_mut().for_each(|node| node.kill());
    for node in &mut cluster.nodes {
        node.program = None;
        node.start();
    }
    cluster.await_whole();
    await_certificates(&cluster, 0);
}
