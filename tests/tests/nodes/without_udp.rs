//! Workers that join over HTTPS: directly, and through squid and the manual's nginx.

mod company;

use super::worker_only::{add, assert_copies_between, assert_runs_whole_job, plan_worker};
use company::{Company, WORKER};
use relais_tests::cluster::{Cluster, Node, Options};
use serde_json::json;
use std::net::Ipv4Addr;
use std::time::Duration;

const EXIT_LIMIT: Duration = Duration::from_secs(60);

fn plan_at(cluster: &Cluster, url: &str) -> Node {
    let mut worker = plan_worker(cluster);
    worker.join.as_mut().expect("a join line").0 = url.to_owned();
    worker.env.push(("NO_PROXY".to_owned(), "127.0.0.1".to_owned()));
    worker
}

fn assert_refused(mut node: Node, advice: &str) {
    let earlier = node.log().len();
    node.start();
    assert!(!node.reap(EXIT_LIMIT).success());
    assert!(node.log()[earlier..].contains(advice), "{}", node.log());
}

#[test]
fn workers_join_at_the_http_port_of_a_node() {
    let mut cluster = Cluster::start(1, Options::default());
    let url = format!("https://{}", cluster.nodes[0].http);
    cluster.until("the certificate for HTTPS", |cluster| {
        cluster.nodes[0].data_dir.join("identity/http.pem").metadata().ok()
    });

    let mut voter = plan_at(&cluster, &url);
    voter.env.clear();
    assert_refused(voter, "add --worker-only");
    assert_refused(plan_at(&cluster, &url.replace("https", "http")), "must begin with https://");
    assert_refused(plan_at(&cluster, &format!("{url}/relais")), "check the URL's path");

    for _ in 0..2 {
        let worker = plan_at(&cluster, &url);
        add(&mut cluster, worker);
    }
    assert_runs_whole_job(&cluster, 1, 2);
    assert_copies_between(&cluster, 1, 2);

    cluster.nodes[1].kill();
    cluster.nodes[1].join = None;
    cluster.nodes[1].start();
    assert_runs_whole_job(&cluster, 1, 0);
    cluster.until("the remembered URL", |cluster| (cluster.nodes[1].output().matches(&url).count() == 2).then_some(()));
}

#[test]
#[ignore = "needs root, nftables, squid, nginx and PostgreSQL"]
fn a_worker_behind_a_proxy_outlasts_its_gateway_the_dispatcher_and_the_proxy() {
    let mut company = Company::start();
    let options = Options { places: company.places(), ..Options::default() };
    let mut cluster = Cluster::with_settings(3, options, &json!({"lease": "30s"}));

    let plan = |env: &[(String, String)]| {
        let mut worker = plan_at(&cluster, &company.url());
        worker.env.extend_from_slice(env);
        worker
    };
    assert_refused(plan_worker(&cluster), "--join https://");
    assert_refused(plan(&[company.proxy("wrong"), company.authority()]), "proxy authorization required");
    assert_refused(plan(&[company.proxy("p%40ss")]), "SSL_CERT_FILE");
    let worker = plan(&[company.proxy("p%40ss"), company.authority()]);
    add(&mut cluster, worker);

    assert_runs_whole_job(&cluster, WORKER, 1);
    assert_exports_own_database(&cluster, &company);
    company.assert_command_line_passes(&cluster.nodes[0]);

    let gate = cluster.gate("night");
    let job = json!({"kind": "exec", "payload": gate.payload("echo done"), "requires": cluster.requires_node(WORKER)});
    let id = cluster.nodes[0].submit(&job);
    cluster.until("the job to run", |_| gate.is_reached().then_some(()));

    // One of them is the gateway, and one is the dispatcher.
    for voter in 0..3 {
        cluster.nodes[voter].kill();
        assert_runs_whole_job(&cluster, WORKER, (voter + 1) % 3);
        cluster.nodes[voter].quic.set_ip(Ipv4Addr::UNSPECIFIED.into());
        cluster.nodes[voter].start();
        cluster.await_whole();
    }
    company.restart_proxy();
    assert_runs_whole_job(&cluster, WORKER, 0);

    gate.open();
    let job = cluster.await_state(&id, "succeeded");
    assert_eq!(job["attempts"].as_array().map(Vec::len), Some(1), "{job}");

    // The voters now listen on all addresses. A connection that began on loopback could not move to another gateway.
    let earlier: Vec<usize> = cluster.nodes.iter().map(|node| node.log().len()).collect();
    cluster.nodes[WORKER].kill();
    cluster.nodes[WORKER].start();
    for (voter, earlier) in cluster.nodes[..WORKER].iter().zip(earlier) {
        let log = cluster.until("the worker to connect", |_| {
            Some(voter.log().split_off(earlier)).filter(|log| log.contains("name=n4 remote="))
        });
        assert!(!log.contains("remote=127."), "{log}");
    }
}

/// Copies rows from a database on the worker's loopback into a folder of a voter.
fn assert_exports_own_database(cluster: &Cluster, company: &Company) {
    let database = company.start_database();
    let mut erp = database.connection();
    erp["host"] = json!("127.0.0.1");
    erp["password"] = json!({"secret": "word"});
    erp["nodes"] = json!({"node": cluster.nodes[WORKER].name});
    cluster.retry_until_accepted("PUT", "/v1/connections/erp", &erp);

    let folder = cluster.folder().join("lake");
    std::fs::create_dir(&folder).expect("a folder");
    let lake = json!({"type": "file", "path": folder, "nodes": {"node": "n2"}});
    cluster.retry_until_accepted("PUT", "/v1/connections/lake", &lake);

    let from = json!({"connection": "erp", "query": "select generate_series(1, 100000) as id"});
    let payload = json!({"from": from, "to": {"connection": "lake", "path": "orders.csv"}});
    cluster.await_state(&cluster.nodes[0].submit(&json!({"kind": "copy", "payload": payload})), "succeeded");

    let exported = std::fs::read_to_string(folder.join("orders.csv")).expect("the export");
    assert!(exported.lines().skip(1).eq((1..=100_000).map(|id| id.to_string())));
}
