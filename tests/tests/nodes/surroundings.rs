//! What surrounds a node can change or be wrong: the id of its machine, the IP version of its addresses, the tokens of
//! its operators. Each case has a clear cause and a way on.

use relais_tests::cluster::{Cluster, Node, NodeLocation, Options, free_address};
use serde_json::{Value, json};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::process::Output;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(30);

/// Starts a node that must refuse to start, and returns its last line.
fn refused(node: &mut Node) -> String {
    let before = node.log().len();
    node.start();
    let status = node.reap(SOON);
    let log = node.log()[before..].to_owned();
    assert_eq!(status.code(), Some(1), "{log}");
    log.lines().last().unwrap_or_default().to_owned()
}

/// Changes fields of the file that marks the data directory, as if the node had last run elsewhere.
fn change_marker(node: &Node, fields: &[(&str, &str)]) {
    let file = node.data_dir.join("relais");
    let mut marker: Value = serde_json::from_slice(&std::fs::read(&file).expect("a marker")).expect("JSON");
    for (name, value) in fields {
        marker[name] = json!(value);
    }
    std::fs::write(&file, marker.to_string()).expect("a changed marker");
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim().to_owned()
}

fn error(output: &Output) -> String {
    text(&output.stderr)
}

#[test]
#[ignore = "needs /etc/machine-id"]
fn a_changed_machine_id_is_named_with_the_way_on() {
    let has_id = std::fs::read_to_string("/etc/machine-id").is_ok_and(|id| !id.trim().is_empty());
    assert!(has_id, "this needs an id in /etc/machine-id: 32 random hexadecimal digits");
    let mut cluster = Cluster::start(1, Options::default());
    let id = cluster.nodes[0].submit(&json!({"kind": "noop", "payload": {}}));
    assert!(cluster.nodes[0].stop(SOON).success());
    change_marker(&cluster.nodes[0], &[("machine", "another-id")]);
    cluster.nodes[0].start();
    cluster.await_whole();
    assert!(cluster.nodes[0].stop(SOON).success(), "within a boot, the machine id does not matter");

    change_marker(&cluster.nodes[0], &[("machine", "another-id"), ("boot", "another-boot")]);
    let why = refused(&mut cluster.nodes[0]);
    for word in ["only the machine id differs", "/etc/machine-id", "RELAIS_ACCEPT_MOVED=1", "join as a new node"] {
        assert!(why.contains(word), "`{word}` is not in: {why}");
    }
    cluster.nodes[0].env.push(("RELAIS_ACCEPT_MOVED".to_owned(), "1".to_owned()));
    cluster.nodes[0].start();
    cluster.await_whole();
    assert_eq!(cluster.nodes[0].read(&format!("/v1/jobs/{id}")).expect("the job")["id"], json!(id), "nothing is lost");
    assert!(cluster.nodes[0].stop(SOON).success());
    cluster.nodes[0].env.clear();
    cluster.nodes[0].start();
    cluster.await_whole();
}

#[test]
#[ignore = "needs IPv6"]
fn nodes_connect_across_ip_versions_or_refuse_to_join() {
    UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).expect("this needs IPv6 on the loopback interface");
    let on = |ip: std::net::IpAddr| SocketAddr::new(ip, free_address().port());
    let place = NodeLocation { http: free_address(), quic: on(Ipv6Addr::LOCALHOST.into()), under: Vec::new() };
    let mut cluster = Cluster::start(1, Options { places: vec![place], ..Options::default() });

    let mut ipv4_only = cluster.plan(1);
    ipv4_only.quic = on(Ipv4Addr::UNSPECIFIED.into());
    let why = refused(&mut ipv4_only);
    assert!(why.contains("is an IPv6 address") && why.contains("use --listen [::]:"), "{why}");
    assert!(!ipv4_only.data_dir.exists(), "a refused start leaves nothing behind");

    let mut both = cluster.plan(1);
    both.quic = on(Ipv6Addr::UNSPECIFIED.into());
    both.advertise = SocketAddr::new(Ipv6Addr::LOCALHOST.into(), both.quic.port());
    both.start();
    cluster.nodes.push(both);
    cluster.await_whole();

    // It can reach the second node, but not at the address that this advertises.
    let mut late = cluster.plan(2);
    let token = late.join.take().expect("a join line").1;
    late.join = Some((SocketAddr::new(Ipv4Addr::LOCALHOST.into(), cluster.nodes[1].quic.port()).to_string(), token));
    let why = refused(&mut late);
    assert!(why.contains("`n1` advertises [::1]:") && why.contains("use --listen [::]:"), "{why}");
}

#[test]
fn a_lost_admin_token_is_replaced_by_the_owner_of_the_data_directory() {
    let cluster = Cluster::start(1, Options::default());
    let node = &cluster.nodes[0];
    let first = node.relais(&["token", "create", "--role", "admin", "--name", "lost"]);
    assert!(text(&first.stdout).starts_with("rlt_") && first.status.success(), "{}", error(&first));
    assert_eq!(text(&first.stdout).lines().count(), 1, "programs read one token");
    assert!(error(&first).contains("Clients without one will get status 401"), "{}", error(&first));

    let locked_out = node.relais(&["token", "create", "--role", "admin"]);
    assert_eq!(locked_out.status.code(), Some(77));
    assert!(error(&locked_out).contains("--data-dir"), "{}", error(&locked_out));

    let folder = node.data_dir.to_str().expect("a path");
    let next = node.relais(&["token", "create", "--role", "admin", "--data-dir", folder, "-o", "quiet"]);
    assert!(next.status.success() && next.stderr.is_empty(), "{}", error(&next));
    let bearer = format!("Bearer {}", text(&next.stdout));
    let ask = |bearer: &str, target: &str| {
        node.client().send("GET", target, &[("Authorization", bearer)], b"").expect("an answer").status
    };
    assert_eq!(ask(&bearer, "/v1/tokens"), 200);

    // The secret in the directory manages tokens, and nothing else.
    let access = std::fs::read(node.data_dir.join("local-access.json")).expect("the file of the owner");
    let access: Value = serde_json::from_slice(&access).expect("JSON");
    let secret = format!("Bearer {}", access["secret"].as_str().expect("a secret"));
    assert_eq!((ask(&secret, "/v1/tokens"), ask(&secret, "/v1/jobs")), (200, 401));
}

#[test]
fn a_cluster_recovers_from_a_standby_when_its_only_voter_is_lost() {
    let mut cluster = Cluster::start(2, Options::default());
    cluster.retry_until_accepted("PATCH", "/v1/cluster/settings", &json!({"voters": 1}));
    let is_standby = |cluster: &Cluster| {
        let nodes = cluster.nodes[1].read("/v1/nodes")?;
        let votes = |name: &str| nodes["nodes"].as_array()?.iter().find(|row| row["name"] == name)?["voter"].as_bool();
        (votes("n1") == Some(true) && votes("n2") == Some(false)).then_some(())
    };
    cluster.until("one voter and a standby", is_standby);
    let id = cluster.nodes[0].submit(&json!({"kind": "noop", "payload": {}}));
    cluster.until("the job on the standby", |cluster| {
        cluster.nodes[1].read(&format!("/v1/jobs/{id}?consistency=local")).map(drop)
    });
    cluster.nodes[0].kill();
    let recovered = cluster.until("the recovery", |cluster| {
        let output = cluster.nodes[1].relais(&["cluster", "recover", "--lost", "n1", "--yes"]);
        let said = error(&output);
        let too_early = ["is the dispatcher", "is reachable", "can be reached"].iter().any(|why| said.contains(why));
        (!too_early).then_some(output)
    });
    assert!(recovered.status.success(), "{}", error(&recovered));
    assert!(text(&recovered.stdout).contains("n2 is the dispatcher"), "{}", text(&recovered.stdout));
    let kept = cluster.until("the job", |cluster| cluster.nodes[1].read(&format!("/v1/jobs/{id}")));
    assert_eq!(kept["id"], json!(id));
    cluster.nodes[0].start();
    cluster.until("the old voter to come back", |cluster| {
        (cluster.view(1)?.online == 2 && cluster.view(0)?.dispatcher == Some(1)).then_some(())
    });
}
