//! What a node tells its service manager, and how a service manager lets it finish its jobs.

use nix::sys::signal::Signal;
use relais_tests::cluster::{Cluster, Options};
use serde_json::json;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

/// How long a part of the test may take on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);

/// Waits for a message of the node, which may send others before.
fn hear(socket: &UnixDatagram, expected: &str) {
    let mut buffer = [0; 100];
    loop {
        let length =
            socket.recv(&mut buffer).unwrap_or_else(|error| panic!("the node did not send {expected}: {error}"));
        if String::from_utf8_lossy(&buffer[..length]).trim() == expected {
            return;
        }
    }
}

#[test]
fn a_service_manager_hears_when_a_node_serves_and_drains_it() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("a socket");
    socket.set_read_timeout(Some(LIMIT)).expect("a time limit");
    let env = vec![
        (0, "NOTIFY_SOCKET", path.to_str().expect("a path").to_owned()),
        (0, "RELAIS_STOP_TIMEOUT", "0s".to_owned()),
    ];
    let mut cluster = Cluster::start(1, Options { env, ..Options::default() });
    hear(&socket, "READY=1");
    cluster.nodes[0].stop(LIMIT);
    hear(&socket, "STOPPING=1");
    cluster.nodes[0].start();
    hear(&socket, "READY=1");
    assert_eq!(cluster.nodes[0].ask("GET", "/livez", "").map(|answer| answer.status), Some(200), "it serves already");

    cluster.await_whole();
    let gate = cluster.gate("end");
    let id = cluster.nodes[0].submit(&json!({"kind": "exec", "payload": gate.payload("exit 0")}));
    cluster.until("its process", |_| gate.is_reached().then_some(()));
    cluster.nodes[0].signal(Signal::SIGUSR1);
    hear(&socket, "STOPPING=1");
    hear(&socket, "EXTEND_TIMEOUT_USEC=60000000");
    cluster.until("a word of what it waits for", |cluster| {
        cluster.nodes[0].log().contains("waiting for running jobs; send a second signal to kill them").then_some(())
    });
    gate.open();
    assert!(cluster.nodes[0].reap(LIMIT).success());
    cluster.nodes[0].start();
    let job = cluster.await_state(&id, "succeeded");
    assert_eq!(job["attempts"].as_array().map(Vec::len), Some(1), "SIGUSR1 has no time limit: {job}");
}
