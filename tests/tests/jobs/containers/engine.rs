//! Engines that are broken, slow or untruthful. A script plays the engine.

use super::{assert_failed, in_container, run};
use crate::jobs::workflows::{get, relais};
use relais_tests::cluster::{Cluster, Options};
use serde_json::json;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Its `run` does nothing, and exits with 0. Files beside it say what else it does.
const ENGINE: &str = r#"#!/bin/sh
cd "$(dirname "$0")" || exit
[ ! -e broken ] || { echo 'Error: the store is damaged' >&2; exit 125; }
case $1 in
    image) [ -e pulled ] && echo '{}' ;;
    create) echo 'Copying blob 7' >&2; until [ -e pulled ] || [ ! -e engine ]; do sleep 0.05; done ;;
esac
"#;

fn node(folder: &Path, pull_timeout: &str) -> Cluster {
    let engine = folder.join("engine");
    std::fs::write(&engine, ENGINE).expect("a file");
    std::fs::set_permissions(&engine, PermissionsExt::from_mode(0o755)).expect("a program");

    let env = vec![
        (0, "RELAIS_IMAGES", "*".to_owned()),
        (0, "RELAIS_CONTAINER_RUNTIME", engine.display().to_string()),
        (0, "RELAIS_PULL_TIMEOUT", pull_timeout.to_owned()),
    ];
    Cluster::start(1, Options { env, ..Options::default() })
}

fn await_images(cluster: &Cluster, images: &[&str]) {
    let path = format!("nodes/{}", cluster.nodes[0].name);
    cluster.until("the images of the node", |cluster| (get(cluster, &path)["images"] == json!(images)).then_some(()));
}

#[test]
fn a_node_refuses_images_for_as_long_as_its_engine_is_broken() {
    let folder = tempfile::tempdir().expect("a folder");
    let broken = folder.path().join("broken");
    std::fs::write(&broken, "").expect("a file");
    let cluster = node(folder.path(), "1h");
    await_images(&cluster, &[]);
    relais(&cluster, 0, &["submit", "--wait", "--", "true"]);

    std::fs::remove_file(&broken).expect("a repair");
    await_images(&cluster, &["*"]);

    std::fs::write(&broken, "").expect("a file");
    let id = cluster.submit_all(&[in_container("true")]).remove(0);
    await_images(&cluster, &[]);
    cluster.await_state(&id, "queued");
}

#[test]
fn a_pull_shows_progress_and_a_command_that_never_ran_has_failed() {
    let folder = tempfile::tempdir().expect("a folder");
    let cluster = node(folder.path(), "1h");
    let id = cluster.submit_all(&[in_container("true")]).remove(0);
    cluster.await_row(&id, "pulling", |job| job["progress"].to_string().contains("Copying blob 7"));
    relais(&cluster, 0, &["cancel", &id]);
    cluster.await_state(&id, "cancelled");

    std::fs::write(folder.path().join("pulled"), "").expect("a file");
    assert_failed(&run(&cluster, in_container("true")), "before the command ran");
}

#[test]
fn a_pull_has_its_own_time_limit() {
    let folder = tempfile::tempdir().expect("a folder");
    let cluster = node(folder.path(), "300ms");
    let mut spec = in_container("true");
    spec["timeout"] = json!("10ms");

    assert_failed(&run(&cluster, spec), "--pull-timeout");
}
