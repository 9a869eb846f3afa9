//! Services on real nodes.

mod behind_haproxy;
mod changes;
mod deploys;
mod failures;
mod haproxy;
mod health;
mod patch_night;
mod stopping_node;

use crate::jobs::workflows::{get, send};
use relais_tests::cluster::Cluster;
use serde_json::{Value, json};

/// Stores a service that runs a shell script. It is healthy at once, unless `fields` has another check.
fn set(cluster: &Cluster, name: &str, script: &str, fields: &Value) {
    let mut all = json!({"command": ["sh", "-c", script, cluster.folder()], "health": {"command": ["true"]}, "healthy_for": "0s"});
    all.as_object_mut().expect("fields").extend(fields.as_object().expect("fields").clone());
    send(cluster, "PUT", &format!("services/{name}"), &all);
}

fn await_service(cluster: &Cluster, name: &str, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    cluster.until(&format!("{name} to be {what}"), |cluster| {
        Some(get(cluster, &format!("services/{name}"))).filter(&wanted)
    })
}

fn await_status(cluster: &Cluster, name: &str, status: &str) -> Value {
    await_service(cluster, name, status, |service| service["status"] == status && is_settled(service))
}

/// Waits until a service is healthy, and returns its first instance.
fn healthy(cluster: &Cluster, name: &str) -> Value {
    await_status(cluster, name, "healthy")["instances"][0].take()
}

/// Waits until a service is healthy with a later job than `old`, and returns that instance.
fn successor(cluster: &Cluster, name: &str, old: &Value) -> Value {
    let is_new = |service: &Value| service["instances"][0]["fence"].as_u64() > old["fence"].as_u64();
    await_service(cluster, name, "replaced", |service| {
        service["status"] == "healthy" && is_settled(service) && is_new(service)
    })["instances"][0]
        .take()
}

fn node_of(cluster: &Cluster, instance: &Value) -> usize {
    cluster.nodes.iter().position(|node| instance["node"] == node.name.as_str()).expect("the node of an instance")
}

fn lines(cluster: &Cluster, file: &str) -> Vec<String> {
    std::fs::read_to_string(cluster.folder().join(file)).unwrap_or_default().lines().map(str::to_owned).collect()
}

/// Returns whether all healthy instances are proven, so that the view of the service no longer changes by itself.
fn is_settled(service: &Value) -> bool {
    let mut instances = service["instances"].as_array().into_iter().flatten();
    instances.all(|one| one["state"] != "healthy" || one["proven"] == true)
}
