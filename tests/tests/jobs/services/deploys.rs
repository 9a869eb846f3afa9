//! Deploys and rollbacks by the command line, alone and under constant requests.

use super::haproxy::HaProxy;
use super::{await_status, healthy, set};
use crate::jobs::workflows::{get, one_node, relais, send, write};
use relais_tests::cluster::http::Http;
use relais_tests::cluster::{Cluster, Options, free_address};
use relais_tests::tier;
use serde_json::json;
use std::net::SocketAddr;
use std::time::Duration;

const BROKEN: [&str; 4] = ["crashes-at-once", "crashes-late", "hangs", "never-gets-ready"];

#[test]
fn apply_waits_and_a_rollback_brings_back_files_and_hidden_values() {
    let cluster = one_node();
    let apply = |code: i32, word: &str, last_line: &str| {
        write(
            &cluster,
            "project/run.sh",
            format!("echo file {word}; test $PASSWORD = hush-{word} && touch ready\n{last_line}\n"),
        );
        let text = format!(
            "service: web\ncommand: [sh, run.sh]\nfiles: [run.sh]\nenv: {{PASSWORD: hush-{word}}}\n\
             health: {{command: [test, -e, ready]}}\nhealthy_for: {}\n",
            if code == 0 { "0s" } else { "1h" }
        );
        relais(&cluster, code, &["apply", &write(&cluster, "project/web.yaml", text), "--wait"])
    };
    apply(0, "one", "exec sleep 600");
    apply(0, "two", "exec sleep 600");
    let said = apply(1, "three", "sleep 1; exit 7");
    assert!(said.contains("web | file three") && said.contains("rolling back to deploy 2"), "{said}");

    assert!(
        relais(&cluster, 0, &["services", "rollback", "web", "--wait"])
            .contains("automatically, so nothing was changed")
    );
    assert!(relais(&cluster, 0, &["services"]).contains("deploy 3 failed and was rolled back"));
    for job in get(&cluster, "jobs?state=cancelled,failed")["jobs"].as_array().expect("jobs") {
        let path = format!("/v1/jobs/{}", job["id"].as_str().expect("an id"));
        assert_eq!(cluster.nodes[0].ask("DELETE", &path, "").expect("an answer").status, 204);
    }

    relais(&cluster, 0, &["services", "rollback", "web", "--to", "1", "--wait"]);
    cluster.until("its output", |cluster| {
        relais(cluster, 0, &["services", "logs", "web"]).contains("file one").then_some(())
    });
    relais(&cluster, 0, &["services", "restart", "web", "--wait"]);
    relais(&cluster, 0, &["services", "rollback", "web", "--wait"]);

    let history = relais(&cluster, 0, &["services", "history", "web"]);
    assert!(history.contains("rollback to 4") && history.contains("automatic rollback to 2"), "{history}");
    assert!(!get(&cluster, "services/web/deploys").to_string().contains("hush"));
    assert!(relais(&cluster, 1, &["services", "rollback", "web", "--to", "40"]).contains("no deploy 40"));
}

#[test]
fn update_keeps_the_other_fields_and_set_names_those_that_it_resets() {
    let cluster = one_node();
    set(&cluster, "web", "exec sleep 600", &json!({"count": 2, "env": {"PASSWORD": "hush-hush"}}));
    let first = healthy(&cluster, "web");
    relais(&cluster, 0, &["services", "update", "web", "--count", "3", "--wait"]);
    assert_eq!(healthy(&cluster, "web"), first);

    relais(&cluster, 0, &["services", "update", "web", "--health-every", "2s", "--wait", "--", "sleep", "700"]);
    let service = get(&cluster, "services/web");
    assert!(
        service["count"] == 3 && service["health"]["command"][0] == "true" && service["env"]["PASSWORD"].is_string(),
        "{service}"
    );

    let said = relais(&cluster, 0, &["services", "set", "web", "--", "sleep", "800"]);
    assert!(
        said.contains("count (was 3)") && said.contains("health (was") && said.contains("services update"),
        "{said}"
    );
}

#[test]
fn instances_with_an_older_value_of_a_secret_are_shown_until_a_restart() {
    let cluster = one_node();
    send(&cluster, "PUT", "secrets/db", &json!({"value": "first value"}));
    set(&cluster, "web", "exec sleep 600", &json!({"env": {"PASSWORD": {"secret": "db"}}}));
    healthy(&cluster, "web");
    relais(&cluster, 0, &["secrets", "rotate-key"]);
    assert_eq!(healthy(&cluster, "web")["outdated_secrets"], json!([]));

    send(&cluster, "PUT", "secrets/db", &json!({"value": "second value"}));
    assert!(relais(&cluster, 0, &["services"]).contains("old value of the secret `db`"));
    relais(&cluster, 0, &["services", "restart", "web", "--wait"]);
    assert_eq!(healthy(&cluster, "web")["outdated_secrets"], json!([]));
}

/// Returns whether the instance on a node answers. One that hangs is killed long before this gives up.
fn serves(node: u8, port: u16) -> bool {
    let address = SocketAddr::from(([127, 0, 1, node], port));
    Http::new(address, Duration::from_secs(60)).send("GET", "/", &[], b"").is_ok()
}

fn deploy_good_and_broken_versions(cluster: &Cluster, count: usize) {
    let mut good = 0;
    for number in 1..=count {
        let is_broken = number % 2 == 1;
        let behaviour = if is_broken { BROKEN[number / 2 % BROKEN.len()] } else { "works" };
        let command = ["/usr/bin/python3", "-S", "versions.py", behaviour, &number.to_string()];
        // However slow the machine is, a broken version shows its fault within this time.
        let healthy_for = if is_broken { "1m" } else { "1s" };
        let update = ["services", "update", "web", "--healthy-for", healthy_for, "--wait", "--"];
        let said = relais(cluster, is_broken.into(), &[&update[..], &command].concat());

        let service = if is_broken {
            assert!(said.contains(&format!("deploy {number} {behaviour}")), "{said}");
            await_status(cluster, "web", "healthy")
        } else {
            good = number;
            get(cluster, "services/web")
        };
        assert_eq!(service["healthy"], 3);
        for instance in service["instances"].as_array().expect("instances") {
            let output = relais(cluster, 0, &["logs", instance["job"].as_str().expect("a job")]);
            assert!(output.contains(&format!("deploy {good} works")), "after deploy {number}: {output}");
        }
    }
}

#[test]
#[ignore = "needs HAProxy"]
fn two_of_three_instances_serve_through_good_and_broken_deploys() {
    let cluster = Cluster::start(3, Options::default());
    let port = free_address().port();
    let check = ["sh", "-c", "exec curl -sf --noproxy '*' http://127.0.1.${RELAIS_NODE#n}:$RELAIS_PORT/health"];
    let service = json!({"command": ["/usr/bin/python3", "-S", "versions.py", "works", "0"], "count": 3, "port": port,
        "files": [{"path": "versions.py", "content": include_str!("versions.py")}], "healthy_for": "1s",
        "health": {"command": check, "every": "500ms", "timeout": "5s", "failures": 2, "start_period": "15s"}});
    send(&cluster, "PUT", "services/web", &service);
    await_status(&cluster, "web", "healthy");
    let haproxy = HaProxy::start(&cluster, port);
    let deploys = tier::size(8, 20);

    let mut answered = 0;
    let mut unanswered = 0;
    std::thread::scope(|scope| {
        let deployer = scope.spawn(|| deploy_good_and_broken_versions(&cluster, deploys));
        while !deployer.is_finished() {
            // The three are asked at the same moment, because the one that is missing changes.
            let asked = [1, 2, 3].map(|node| scope.spawn(move || serves(node, port)));
            scope.spawn(move || {
                let serving = asked.map(|thread| thread.join().expect("an answer"));
                assert!(serving.iter().filter(|serves| **serves).count() >= 2, "{serving:?}");
            });

            if haproxy.ask().is_some() {
                answered += 1;
            } else {
                unanswered += 1;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    });
    println!("in {deploys} deploys, HAProxy without retries has answered {answered} requests, and not {unanswered}");
    assert!(answered > unanswered);
}
