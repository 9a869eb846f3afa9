//! Planned stops fail no request behind HAProxy, although neither HAProxy nor the clients try again.

use super::await_status;
use super::haproxy::HaProxy;
use crate::jobs::workflows::{relais, send};
use nix::sys::signal::Signal;
use relais_tests::cluster::{Cluster, Options, free_address};
use relais_tests::tier;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::time::Duration;

const CLIENTS: usize = 4;
const STOP_LIMIT: Duration = Duration::from_secs(180);

/// Sends requests until the sender of `running` is dropped, which a panic does, too. Returns their number.
fn keep_asking(haproxy: &HaProxy, running: &Receiver<()>) -> Result<usize, String> {
    let mut answered = 0;
    while running.try_recv() == Err(TryRecvError::Empty) {
        haproxy.request()?;
        answered += 1;
    }
    Ok(answered)
}

fn without_failed_requests(haproxy: &HaProxy, what: &str, work: impl FnOnce()) {
    std::thread::scope(|scope| {
        let mut senders = Vec::new();
        let mut clients = Vec::new();
        for _ in 0..CLIENTS {
            let (sender, running) = mpsc::channel();
            senders.push(sender);
            clients.push(scope.spawn(move || keep_asking(haproxy, &running)));
        }

        work();
        drop(senders);
        for client in clients {
            let answered = client.join().expect("a client");
            assert!(matches!(answered, Ok(1..)), "during {what}: {answered:?}");
        }
    });
}

/// Restarts one node after the other. Like a script, it waits for the nodes and not for the service.
fn patch_all(cluster: &mut Cluster, signal: Signal, drains: bool) {
    for node in 0..cluster.nodes.len() {
        let name = cluster.nodes[node].name.clone();
        if drains {
            relais(cluster, 0, &["node", "drain", &name, "--wait"]);
        }

        cluster.nodes[node].signal(signal);
        assert!(cluster.nodes[node].reap(STOP_LIMIT).success());
        cluster.nodes[node].start();
        if drains {
            send(cluster, "POST", &format!("nodes/{name}:undrain"), &json!({}));
        }
        cluster.await_whole();
    }
    await_status(cluster, "web", "healthy");
}

#[test]
#[ignore = "needs HAProxy"]
fn a_patch_night_and_good_deploys_fail_no_request() {
    // The stop timeout is for jobs. It must not cut short the wait of an instance.
    let env = (0..3).map(|node| (node, "RELAIS_STOP_TIMEOUT", "0s".to_owned())).collect();
    let mut cluster = Cluster::start(3, Options { env, ..Options::default() });
    let port = free_address().port();
    let service = json!({"command": ["/usr/bin/python3", "-S", "server.py"], "count": 2, "port": port,
        "files": [{"path": "server.py", "content": include_str!("slow_server.py")}], "healthy_for": "1s",
        "health": {"command": ["test", "-e", "ready"], "timeout": "1m", "start_period": "1m"}});
    send(&cluster, "PUT", "services/web", &service);
    await_status(&cluster, "web", "healthy");

    // HAProxy begins with all servers up, also the one without an instance.
    let haproxy = HaProxy::patient(&cluster, port);
    cluster.until("answers of both instances, and no failure", |_| {
        let nodes: BTreeSet<String> = (0..6).map(|_| haproxy.request().ok()).collect::<Option<_>>()?;
        (nodes.len() == 2).then_some(())
    });

    let nights = [(Signal::SIGTERM, false), (Signal::SIGUSR1, false), (Signal::SIGTERM, true)];
    for (signal, drains) in nights.into_iter().take(tier::size(1, nights.len())) {
        let what = format!("a patch night with {signal} (drains: {drains})");
        without_failed_requests(&haproxy, &what, || patch_all(&mut cluster, signal, drains));
    }

    let deploys: usize = tier::size(1, 10);
    without_failed_requests(&haproxy, "good deploys", || {
        for version in 0..deploys {
            let command = ["/usr/bin/python3", "-S", "server.py", &version.to_string()];
            relais(&cluster, 0, &[&["services", "update", "web", "--wait", "--"][..], &command].concat());
        }
    });
}
