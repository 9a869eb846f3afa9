//! Deep, wide and long input for each route of the API description, sent to a node that has 1 GiB of memory.
//!
//! The node must answer each request, and a refusal must be short. The long run fills the requests up to their limits,
//! and allows the node 2 s of CPU time for each.

mod values;

use relais_tests::cluster::http::{Answer, Http};
use relais_tests::cluster::{Cluster, NodeLocation, Options, free_address};
use relais_tests::invalid_requests::{all_objects, noop};
use relais_tests::tier;
use serde_json::{Value, json};
use std::time::Duration;
use values::{PLACE, batch_of, costly_batches, large_values, with_value};

/// The description that nodes serve lacks the fields of unions.
const DESCRIPTION: &str = include_str!("../../../node/api/openapi.exact.json");
const CPU_LIMIT: Duration = Duration::from_secs(2);
/// The size of wide and long values outside the long run. Deep values have up to 4,000 levels then.
const QUICK_BYTES: usize = 8_000;
/// The room that a request leaves for the text around its large value.
const MARGIN_BYTES: usize = 1_000;
/// The longest path with its query.
const TARGET_BYTES_MAX: usize = 64 << 10;
/// The limits of a job without its files, and of its payload.
const INNER_LIMITS: [usize; 2] = [2 << 20, 1 << 20];
const BATCH: &str = "/v1/jobs:batch";
const USUAL_BODY_LIMIT: usize = 64 << 10;

/// Returns the size limit of a route's body.
fn body_limit(path: &str) -> usize {
    match path {
        "/v1/jobs" | "/v1/schedules/{name}" => 24 << 20,
        "/v1/services/{name}" | "/v1/workflows/{name}" | "/v1/runs" | "/v1/runs:preview" | "/v1/apply" => 24 << 20,
        "/v1/files" => 24 << 20,
        "/v1/files:missing" | "/v1/files:read" => 2 << 20,
        BATCH => 16 << 20,
        "/v1/leases:batch" => 8 << 20,
        "/v1/secrets/{name}" => 512 << 10,
        _ if path.starts_with("/v1/leases/") => 2 << 20,
        _ => USUAL_BODY_LIMIT,
    }
}

/// Returns the sizes of the values that are tried under a limit: just under it, and just under the limits within it.
fn sizes_under(limit: usize) -> Vec<usize> {
    let limits = [limit].into_iter().chain(INNER_LIMITS.into_iter().filter(|inner| *inner < limit));
    tier::size(vec![QUICK_BYTES], limits.map(|limit| limit - MARGIN_BYTES).collect())
}

/// A node with little memory. It has no slots, so that no job runs.
struct SmallNode(Cluster);

impl SmallNode {
    fn start() -> Self {
        let under = ["sh", "-c", "ulimit -d 1048576 && exec \"$@\"", "sh"].map(str::to_owned).into();
        let places = vec![NodeLocation { http: free_address(), quic: free_address(), under }];
        Self(Cluster::start(1, Options { slots: 0, places, ..Options::default() }))
    }

    fn send(&self, method: &str, target: &str, body: &str) -> Answer {
        let what = format!("{method} {target:.100} {body:.200} ({} bytes)", body.len());
        let before = self.0.nodes[0].cpu_time();
        let mut client = Http::new(self.0.nodes[0].http, Duration::from_secs(120));
        // A webhook answers 401 without the last two.
        let headers =
            [("Content-Type", "application/json"), ("X-GitHub-Delivery", "1"), ("X-Hub-Signature-256", "sha256=0")];
        let answer = client.send(method, target, &headers, body.as_bytes());
        let answer = answer.unwrap_or_else(|error| panic!("no answer to {what}: {error}"));
        tier::assert_within(&what, self.0.nodes[0].cpu_time() - before, CPU_LIMIT);
        let text = answer.text();
        // With 401, or with a body over the limit, the request would not have reached its handler.
        assert!(![401, 500].contains(&answer.status) && !text.contains("this route's limit"), "{what}: {text:.500}");
        let bytes_max = match answer.status {
            400.. => 256 << 10,
            _ if target == BATCH => 16 << 20,
            _ => usize::MAX,
        };
        assert!(text.len() <= bytes_max, "{what}: the answer has {} bytes", text.len());
        answer
    }

    /// Returns a path in which the handler gets as far as the body.
    fn target_of(&self, path: &str, job: &str) -> String {
        if path.starts_with("/v1/leases/") {
            let _job = self.0.nodes[0].submit(&json!({"kind": "external", "queue": "leased", "payload": {}}));
            let leases =
                self.0.retry_until_accepted("POST", "/v1/leases", &json!({"queues": ["leased"], "wait": "20s"}));
            return path.replace("{id}", leases[0]["lease_id"].as_str().expect("a lease"));
        }
        let is_patch_of_node = path == "/v1/nodes/{name}";
        path.replace("{id}", job).replace("{name}", if is_patch_of_node { "n1" } else { "other" })
    }

    fn send_large_targets(&self, method: &str, path: &str, operation: &Value, job: &str) {
        let bytes = sizes_under(TARGET_BYTES_MAX)[0];
        let fill = |with: &str| path.replace("{id}", with).replace("{name}", with);
        if path.contains('{') {
            self.send(method, &fill(&"a".repeat(bytes)), "");
        }
        // The stream of events would not end.
        let query = if path == "/v1/events" { "?follow=false&" } else { "?" };
        let parameters = operation["parameters"].as_array().into_iter().flatten();
        let names = parameters.filter(|one| one["in"] == "query").filter_map(|one| one["name"].as_str());
        for name in names.chain(["unknown"]) {
            let wide = format!("{name}=a:b&");
            for pairs in [format!("{name}={}", "a".repeat(bytes)), wide.repeat(bytes / wide.len())] {
                self.send(method, &[&fill(job), query, &pairs].concat(), "");
            }
        }
    }

    /// Sends large values as the whole body, and in each field.
    fn send_large_bodies(&self, method: &str, path: &str, fields: &[&String], job: &str) {
        let valid = match path {
            "/v1/jobs" | BATCH => json!({"kind": "external", "payload": {}}),
            "/v1/schedules/{name}" => json!({"cron": "0 0 1 1 *", "job": noop()}),
            _ => json!({}),
        };
        let in_field = |field: &&String| {
            let mut body = valid.clone();
            body[field.as_str()] = PLACE.into();
            body
        };
        let bodies: Vec<Value> = fields.iter().map(in_field).chain([PLACE.into()]).collect();
        // A PATCH of a secret has no value, so it needs no more room than other requests.
        let limit = if (method, path) == ("PATCH", "/v1/secrets/{name}") { USUAL_BODY_LIMIT } else { body_limit(path) };
        for value in sizes_under(limit).into_iter().flat_map(large_values) {
            for body in &bodies {
                let body = with_value(body, &value);
                let is_item = path == BATCH && body.starts_with('{');
                let body = if is_item { batch_of(&body, tier::size(0, limit)) } else { body };
                self.send(method, &self.target_of(path, job), &body);
            }
        }
    }
}

/// Returns the names of the fields of a body, or of its items.
fn fields_of<'a>(description: &'a Value, schema: &'a Value) -> Vec<&'a String> {
    if let Some(place) = schema["$ref"].as_str() {
        return fields_of(description, description.pointer(&place[1..]).expect("a schema"));
    }
    if schema["items"].is_object() {
        return fields_of(description, &schema["items"]);
    }
    let variants = ["oneOf", "anyOf", "allOf"].into_iter().filter_map(|key| schema[key].as_array()).flatten();
    let own = schema["properties"].as_object().into_iter().flat_map(|fields| fields.keys());
    let mut fields: Vec<_> = own.chain(variants.flat_map(|variant| fields_of(description, variant))).collect();
    fields.sort_unstable();
    fields.dedup();
    fields
}

#[test]
fn every_route_answers_deep_wide_and_long_input() {
    let _permit = tier::alone_if_long();
    let node = SmallNode::start();
    let description: Value = serde_json::from_str(DESCRIPTION).expect("the description");
    let (job, mut with_body) = (node.0.nodes[0].submit(&noop()), 0);
    for (path, operations) in description["paths"].as_object().expect("paths") {
        for (method, operation) in operations.as_object().expect("operations") {
            let method = method.to_uppercase();
            node.send_large_targets(&method, path, operation, &job);
            let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
            if schema.is_object() {
                node.send_large_bodies(&method, path, &fields_of(&description, schema), &job);
                with_body += 1;
            }
        }
    }
    assert!(with_body >= 30, "only {with_body} routes have a body");
    assert_eq!(node.send("POST", "/v1/jobs", &noop().to_string()).status, 201);
}

#[test]
fn inner_fields_take_deep_wide_and_long_input() {
    let _permit = tier::alone_if_long();
    let node = SmallNode::start();
    let objects = all_objects(&node.0.nodes[0].submit(&noop()));
    for object in objects.iter().filter(|object| !object.at.is_empty()) {
        let limit = body_limit(object.target).min(INNER_LIMITS[0]);
        for value in sizes_under(limit).into_iter().flat_map(large_values) {
            for (field, _) in &object.wrong {
                node.send(object.method, object.target, &with_value(&object.with(field, &PLACE.into()), &value));
            }
        }
    }
}

#[test]
fn batches_of_costly_jobs_are_answered() {
    let _permit = tier::alone_if_long();
    let mut node = SmallNode::start();
    for (status, batch) in costly_batches(tier::size(100_000, body_limit(BATCH))) {
        let answer = node.send("POST", BATCH, &batch).json();
        let last = answer["results"].as_array().and_then(|results| results.last()).unwrap_or(&answer);
        assert_eq!(last["status"], status, "{batch:.300}: {last}");
        if tier::is_long() {
            // The node goes on storing what it has accepted, and that time must not count for the next request.
            node = SmallNode::start();
        }
    }
}
