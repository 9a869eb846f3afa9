//! Workflows that call, follow and wait for each other. Each decision is made by a new driver, as after a failover.

mod children;
mod followers;
mod last_success;
mod locks;
mod receipts;
mod rights;
mod same_work;
mod trials;

mod waits;

use super::harness::TestServer;
use super::history::send;
use crate::backend::Backend;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::job::{AttemptOutcome, Job};
use relais_protocol::record::Record;
use relais_workflow::Driver;
use serde_json::{Value, json};

async fn put(server: &TestServer, name: &str, definition: Value) -> Value {
    send(server, "PUT", &format!("workflows/{name}"), definition).await
}

fn one_step() -> Value {
    json!({"work": {"run": ":"}})
}

async fn put_timed(server: &TestServer, name: &str, cron: &str, zone: &str) {
    put(server, name, json!({"on": {"schedule": {"cron": cron, "time_zone": zone}}, "steps": one_step()})).await;
}

/// Starts a run for a time in 2021, written like `03-01T02:30`. Returns its path.
async fn start(server: &TestServer, name: &str, time: &str) -> String {
    start_with(server, name, time, json!({})).await
}

async fn start_with(server: &TestServer, name: &str, time: &str, params: Value) -> String {
    let body = json!({"time": format!("2021-{time}:00Z"), "params": params});
    let run = send(server, "POST", &format!("workflows/{name}:run"), body).await;
    decide_all(server);
    format!("runs/{}", run["id"].as_str().unwrap())
}

async fn get(server: &TestServer, path: &str) -> Value {
    server.get(&format!("/v1/{path}")).await.json()
}

async fn runs_of(server: &TestServer, name: &str) -> Vec<Value> {
    get(server, &format!("runs?workflow={name}")).await["runs"].as_array().unwrap().clone()
}

async fn act(server: &TestServer, path: &str, action: &str) {
    send(server, "POST", &format!("{path}:{action}"), json!({})).await;
    decide_all(server);
}

/// A new driver repeats the cancel of a job that is still running, so equal records mean that nothing is left.
fn decide_all(server: &TestServer) {
    let mut last = vec![Record::Tick];
    loop {
        server.node.apply(last.iter().cloned().chain([Record::Tick]).collect());
        let records = Driver::default().decide(&|| server.node.ledger());
        if records == last {
            return;
        }
        last = records;
    }
}

fn running(server: &TestServer) -> Vec<Job> {
    let ledger = server.node.ledger();
    ledger.running_on(NodeId(1)).filter_map(|(id, _)| ledger.job(id)).collect()
}

/// Ends all attempts, until none is left. Those with `failing` in their name or payload fail. Returns the names of the jobs.
fn work(server: &TestServer, failing: Option<&str>) -> Vec<String> {
    let mut names = Vec::new();
    loop {
        decide_all(server);
        let Some(job) = running(server).pop() else { return names };
        let text = format!("{} {}", job.spec.name, job.spec.payload);
        let outcome = match failing {
            _ if job.cancel.is_some() => AttemptOutcome::Cancelled,
            Some(word) if text.contains(word) => AttemptOutcome::Failed,
            _ => AttemptOutcome::Succeeded,
        };
        server.node.finish(&job.id.to_string(), outcome);
        names.push(job.spec.name.clone());
    }
}

#[track_caller]
fn assert_says(text: &Value, part: &str) {
    assert!(text.to_string().contains(part), "`{part}` is not in {text}");
}
