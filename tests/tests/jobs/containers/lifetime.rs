//! When the processes in a container end.

use super::{IMAGE, Podman, in_container};
use crate::jobs::workflows::{get, relais};
use nix::sys::signal::Signal;
use relais_tests::cluster::Cluster;
use serde_json::json;

/// Starts a job whose working folder is `shared`, and waits for its first progress.
fn begin(podman: &Podman, cluster: &Cluster, script: &str) -> String {
    podman.shell("mkdir -p shared");
    let mut spec = in_container(script);
    spec["payload"]["cwd"] = json!(podman.path("shared"));
    spec["grace"] = json!("10m");

    let id = cluster.submit_all(&[spec]).remove(0);
    cluster.await_row(&id, "up", |job| !job["progress"].is_null());
    id
}

#[test]
#[ignore = "needs root and podman"]
fn a_container_ends_although_neither_node_nor_spawner_can_clean_up() {
    let podman = Podman::new();
    let mut cluster = podman.cluster(1);
    begin(&podman, &cluster, r#"trap '' TERM; echo up > "$RELAIS_PROGRESS_FILE"; sleep 600"#);

    let node = get(&cluster, &format!("nodes/{}", cluster.nodes[0].name))["pid"].as_u64().expect("a pid");
    podman.shell(&format!("kill -STOP {node} && kill -KILL $(cat /proc/{node}/task/*/children)"));
    cluster.nodes[0].kill();
    cluster.until("the end of the container", |_| (podman.containers() == 0).then_some(()));
}

#[test]
#[ignore = "needs root and podman"]
fn a_container_is_killed_when_its_lease_ends() {
    let podman = Podman::new();
    let cluster = podman.cluster(3);
    cluster.nodes[0].set(&json!({"reassign_after": "0s", "max_lease": "0s"}));
    let id = begin(&podman, &cluster, r#"echo up > "$RELAIS_PROGRESS_FILE"; [ "$RELAIS_ATTEMPT" != 1 ] || sleep 600"#);

    let job = cluster.row(&id);
    let node = cluster.nodes.iter().find(|node| job["node"] == node.name.as_str()).expect("its node");
    node.signal(Signal::SIGSTOP);
    cluster.until("the end of the container", |_| (podman.containers() == 0).then_some(()));
    node.signal(Signal::SIGCONT);

    cluster.await_row(&id, "lost", |job| job["attempts"][0]["outcome"] == "lost");
}

#[test]
#[ignore = "needs root and podman"]
fn the_program_behind_a_script_has_the_grace_in_a_container() {
    let podman = Podman::new();
    let cluster = podman.cluster(1);
    let script = r#"setsid sh -c 'trap "while kill -0 $PPID; do sleep 0.1; done; echo all > saved; exit" TERM
        echo up > "$RELAIS_PROGRESS_FILE"; while :; do sleep 0.1; done'; :"#;
    let id = begin(&podman, &cluster, script);

    relais(&cluster, 0, &["cancel", &id]);
    cluster.await_state(&id, "cancelled");
    assert_eq!(podman.shell("cat shared/saved"), "all\n");
}

#[test]
#[ignore = "needs root and podman"]
fn the_program_of_an_image_gets_its_stop_signal() {
    let podman = Podman::new();
    podman.shell(&format!(r#"tar -C image -c . | podman import -c 'CMD ["sh"]' -c 'STOPSIGNAL SIGUSR2' - {IMAGE}"#));
    let cluster = podman.cluster(1);
    let script = r#"trap 'echo own > saved; exit' USR2; echo up > "$RELAIS_PROGRESS_FILE"; sleep 600 & wait"#;
    let id = begin(&podman, &cluster, script);

    relais(&cluster, 0, &["cancel", &id]);
    cluster.await_state(&id, "cancelled");
    assert_eq!(podman.shell("cat shared/saved"), "own\n");
}
