//! Workflows on real nodes.

mod apply;
mod copies;
mod crontab;
mod deploys;
mod environments;
mod every_node;
mod failover;
mod file_sets;
mod file_waits;
mod files;
mod kept_files;
mod kept_secrets;
mod memory;
mod messages;
mod node_artifacts;
mod read_files;
mod renames;
mod runs;
mod safe_defaults;
mod scripts;
mod sql;
mod starts;
mod step_data;
mod trials;

use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};

pub(crate) fn one_node() -> Cluster {
    Cluster::start(1, Options { slots: 8, ..Options::default() })
}

pub(crate) fn get(cluster: &Cluster, path: &str) -> Value {
    cluster.retry_until_accepted("GET", &format!("/v1/{path}"), &Value::Null)
}

pub(crate) fn send(cluster: &Cluster, method: &str, path: &str, body: &Value) -> Value {
    cluster.retry_until_accepted(method, &format!("/v1/{path}"), body)
}

/// Stores the workflow `w` and starts a run. Returns its id.
fn start(cluster: &Cluster, definition: &Value) -> String {
    send(cluster, "PUT", "workflows/w", definition);
    id_of(&send(cluster, "POST", "workflows/w:run", &json!({})))
}

fn id_of(run: &Value) -> String {
    run["id"].as_str().expect("an id").to_owned()
}

fn ended(cluster: &Cluster, id: &str) -> Value {
    cluster.until("the end of a run", |cluster| {
        Some(get(cluster, &format!("runs/{id}?wait=1s"))).filter(|run| !run["finished_at"].is_null())
    })
}

fn await_step(cluster: &Cluster, id: &str, step: &str, state: &str) {
    cluster.until(&format!("{step} to be {state}"), |cluster| {
        (get(cluster, &format!("runs/{id}"))["steps"][step]["state"] == state).then_some(())
    });
}

/// Returns the state of a run, and those of its steps in the order of their names.
fn states(run: &Value) -> String {
    let steps = run["steps"].as_object().expect("steps").iter();
    let mut words: Vec<_> = steps.map(|(name, step)| format!("{name} {}", step["state"])).collect();
    words.sort();
    format!("{}: {}", run["state"], words.join(", ")).replace('"', "")
}

/// Runs a command, checks its exit code, and returns all of its output.
#[track_caller]
pub(crate) fn relais(cluster: &Cluster, code: i32, arguments: &[&str]) -> String {
    let output = cluster.nodes[0].relais(arguments);
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{arguments:?}: {said}");
    said
}

/// Writes a file into the folder of the cluster, and returns its path.
pub(crate) fn write(cluster: &Cluster, name: &str, content: impl AsRef<[u8]>) -> String {
    let path = cluster.folder().join(name);
    std::fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
    std::fs::write(&path, content).expect("a file");
    path.display().to_string()
}
