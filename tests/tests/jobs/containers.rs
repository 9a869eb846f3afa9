//! Jobs and services in containers of podman.

mod engine;
mod folders;
mod lifetime;

use crate::jobs::workflows::{get, one_node, relais, send};
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::process::Command;
use tempfile::TempDir;

const IMAGE: &str = "localhost/busybox:1";
/// Some machines allow only `runc`, and less than the usual limits.
const SETTINGS: &str =
    "[containers]\ndefault_ulimits = ['nofile=4096:4096', 'nproc=4096:4096']\n[engine]\nruntime = 'runc'\n";

/// A podman with a store of its own, which has one image.
struct Podman(TempDir);

impl Podman {
    fn new() -> Self {
        let podman = Self(tempfile::tempdir().expect("a folder"));
        let store = format!(
            "[storage]\ndriver = 'vfs'\ngraphroot = '{0}/graph'\nrunroot = '{0}/run'\n",
            podman.0.path().display()
        );
        for ((_, path), text) in podman.env().iter().zip([SETTINGS, &store]) {
            std::fs::write(path, text).expect("a file");
        }
        podman.shell(&format!(
            "mkdir -p image/bin && cp /bin/busybox image/bin && chroot image /bin/busybox --install -s /bin &&
             tar -C image -c . | podman import - {IMAGE}"
        ));
        podman
    }

    fn env(&self) -> [(&'static str, String); 2] {
        ["CONTAINERS_CONF", "CONTAINERS_STORAGE_CONF"]
            .map(|name| (name, self.0.path().join(name).display().to_string()))
    }

    fn shell(&self, script: &str) -> String {
        let ended =
            Command::new("sh").args(["-c", script]).envs(self.env()).current_dir(&self.0).output().expect("sh runs");
        assert!(ended.status.success(), "{script}: {}", String::from_utf8_lossy(&ended.stderr));
        String::from_utf8_lossy(&ended.stdout).into_owned()
    }

    fn containers(&self) -> usize {
        self.shell("podman ps --all --quiet").lines().count()
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn cluster(&self, count: usize) -> Cluster {
        self.cluster_with(count, &[])
    }

    fn cluster_with(&self, count: usize, more: &[(&'static str, String)]) -> Cluster {
        let own = [
            ("RELAIS_IMAGES", "localhost/*"),
            ("RELAIS_CONTAINER_OPTIONS", "--pull=never"),
            ("RELAIS_RESOURCES", "gpu=a,"),
        ];
        let all = [&self.env()[..], &own.map(|(name, value)| (name, value.to_owned())), more].concat();
        let env = (0..count).flat_map(|number| all.iter().map(move |(name, value)| (number, *name, value.clone())));
        Cluster::start(count, Options { env: env.collect(), ..Options::default() })
    }
}

fn in_container(script: &str) -> Value {
    json!({"kind": "exec", "payload": {"image": IMAGE, "command": ["sh", "-c", script]}, "retry": {"max_attempts": 1}})
}

/// Runs a job, and returns its row when it has ended.
fn run(cluster: &Cluster, spec: Value) -> Value {
    let id = cluster.submit_all(&[spec]).remove(0);
    cluster.await_row(&id, "ended", |job| !job["finished_at"].is_null())
}

#[track_caller]
fn assert_failed(job: &Value, reason: &str) {
    assert!(job["state"] == "failed" && job["error"].to_string().contains(reason), "{reason}: {job}");
}

const CONTINUES: &str = r#"test ! -e /etc/debian_version && test "$PASSWORD $(cat "$KEY")" = "very-secret very-secret" || exit 9
[ -s "$RELAIS_CHECKPOINT_FILE" ] || { echo halfway > "$RELAIS_CHECKPOINT_FILE"; echo 50% > "$RELAIS_PROGRESS_FILE"; trap '' TERM; sleep 600; }
echo "$PASSWORD"; echo "\"$(cat data/input) $(cat "$RELAIS_CHECKPOINT_FILE") $CUDA_VISIBLE_DEVICES $CUDA_DEVICE_ORDER\"" > "$RELAIS_RESULT_FILE""#;

#[test]
#[ignore = "needs root and podman"]
fn a_job_continues_on_another_node_after_a_kill_and_no_container_is_left() {
    let podman = Podman::new();
    let mut cluster = podman.cluster(3);
    send(&cluster, "PUT", "secrets/db", &json!({"value": "very-secret"}));
    let mut spec = in_container(CONTINUES);
    spec["payload"]["env"] = json!({"PASSWORD": {"secret": "db"}, "KEY": {"secret": "db", "file": true}});
    (spec["files"], spec["requires"]) =
        (json!([{"path": "data/input", "content": "orders"}]), json!({"resources": {"gpu": 1}}));
    let id = cluster.submit_all(&[spec]).remove(0);
    let first = cluster.await_row(&id, "halfway", |job| job["checkpoint"] == "halfway\n" && !job["progress"].is_null());
    assert_eq!(podman.containers(), 1);
    let node = cluster.nodes.iter().position(|node| first["node"] == node.name.as_str()).expect("its node");
    cluster.nodes[node].kill();
    let job = cluster.await_row(&id, "ended", |job| !job["finished_at"].is_null());
    assert!(job["result"] == "orders halfway a PCI_BUS_ID" && job["node"] != first["node"], "{job}");
    cluster.until("the removal of all containers", |_| (podman.containers() == 0).then_some(()));
    let output = cluster.nodes[cluster.others(node)[0]].ask("GET", &format!("/v1/jobs/{id}/logs?stream=stdout"), "");
    assert_eq!(output.expect("output").text(), "***\n");
}

#[test]
#[ignore = "needs root and podman"]
fn a_container_ends_with_its_job_or_service_and_a_missing_image_is_named() {
    let podman = Podman::new();
    let cluster = podman.cluster(1);
    let said = relais(&cluster, 125, &["submit", "--wait", "--image", "localhost/missing:1", "--", "true"]);
    assert!(said.contains("localhost/missing:1") && said.contains("not known"), "{said}");
    let mut stubborn = in_container(r#"trap '' TERM; echo up > "$RELAIS_PROGRESS_FILE"; sleep 600"#);
    stubborn["grace"] = json!("100ms");
    let ids = cluster.submit_all(&[in_container("exit 7"), stubborn]);
    assert_eq!(cluster.await_state(&ids[0], "failed")["exit_code"], 7);
    cluster.await_row(&ids[1], "up", |job| !job["progress"].is_null());
    relais(&cluster, 0, &["cancel", &ids[1]]);
    cluster.await_state(&ids[1], "cancelled");
    assert_eq!(podman.containers(), 0);
    let health = json!({"command": ["test", "-e", "/up"], "timeout": "1m", "start_period": "1m"});
    send(
        &cluster,
        "PUT",
        "services/web",
        &json!({"image": IMAGE, "command": ["sh", "-c", ": > /up; exec sleep 600"], "health": health}),
    );
    cluster.until("a healthy service", |cluster| (get(cluster, "services/web")["healthy"] == 1).then_some(()));
    relais(&cluster, 0, &["services", "stop", "web", "--wait"]);
    assert_eq!(podman.containers(), 0);
}

#[test]
fn a_job_with_an_image_waits_for_a_node_that_allows_images() {
    let cluster = one_node();
    let id = cluster.submit_all(&[in_container("true")]).remove(0);
    let said = relais(&cluster, 0, &["explain", &id]);
    assert!(cluster.row(&id)["state"] == "queued" && said.contains("--images"), "{said}");
}
