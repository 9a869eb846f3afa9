//! The clients of a benchmark. Each submits to another node. All jobs have the same label, and an idempotency key, so
//! that repeated requests create no duplicates.

use crate::operations::bench::QUEUE;
use crate::shared::args::TOOL_LABEL;
use crate::shared::failure::Failure;
use crate::shared::peers::Peers;
use futures::future::try_join_all;
use relais_client::types::BatchResults;
use relais_client::{Client, Request, types};
use serde_json::{Value, json};
use std::cell::{Cell, RefCell};
use std::time::Duration;
use tokio::time::Instant;

/// The clients and the ids of their acknowledged jobs.
pub(super) struct LoadClients {
    clients: Vec<Client>,
    label: String,
    /// The number of idempotency keys that were used.
    keys: Cell<u64>,
    acknowledged: RefCell<Vec<String>>,
}

impl LoadClients {
    /// Creates `count` clients. Each prefers a different node.
    pub(super) fn new(peers: &Peers, retry_for: Duration, count: u16) -> Result<Self, Failure> {
        let client = |index: usize| {
            let mut addresses = peers.addresses().to_vec();
            addresses.rotate_left(index % peers.addresses().len());
            peers.client(addresses, retry_for)
        };
        let clients = (0..usize::from(count)).map(client).collect::<Result<Vec<_>, _>>()?;
        let label = format!("{:x}", relais_host::entropy::random_u64());
        Ok(Self { clients, label, keys: Cell::new(0), acknowledged: RefCell::default() })
    }

    /// Returns the value of the label `bench` of all jobs.
    pub(super) fn label(&self) -> &str {
        &self.label
    }

    /// Returns the ids of all acknowledged jobs.
    pub(super) fn acknowledged(&self) -> Vec<String> {
        self.acknowledged.borrow().clone()
    }

    /// Submits `jobs` jobs in batches.
    pub(super) async fn submit_batches(&self, jobs: u32, batch: u32) -> Result<(), Failure> {
        let remaining = Cell::new(jobs);
        let clients = self.clients.iter().map(|client| async {
            while remaining.get() > 0 {
                let count = remaining.get().min(batch);
                remaining.set(remaining.get() - count);
                self.submit_batch(client, count).await?;
            }
            Ok::<(), Failure>(())
        });
        try_join_all(clients).await.map(drop)
    }

    async fn submit_batch(&self, client: &Client, count: u32) -> Result<(), Failure> {
        let jobs = vec![self.spec(); count as usize];
        let request = Request::post("/v1/jobs:batch", Value::from(jobs).to_string()).idempotency_key(self.key());
        let response: BatchResults = client.send(&request).await?.json()?;
        for result in response.results {
            match (result.id, result.problem) {
                (Some(id), None) => self.acknowledged.borrow_mut().push(id),
                (_, problem) => {
                    let problem = problem.unwrap_or_default();
                    return Err(Failure::Local(format!("a job in a batch was rejected: {problem}")));
                }
            }
        }
        Ok(())
    }

    /// Submits `jobs` jobs with one request each. Returns the latency of each request.
    pub(super) async fn submit_singles(&self, jobs: u32) -> Result<Vec<Duration>, Failure> {
        let remaining = Cell::new(jobs);
        let clients = self.clients.iter().map(|client| async {
            let mut latencies = Vec::new();
            while remaining.get() > 0 {
                remaining.set(remaining.get() - 1);
                latencies.push(self.submit(client, "/v1/jobs").await?.1);
            }
            Ok::<Vec<Duration>, Failure>(latencies)
        });
        Ok(try_join_all(clients).await?.concat())
    }

    /// Submits `jobs` jobs with one client, each after the previous one has succeeded. Returns the time that each took.
    pub(super) async fn run_one_at_a_time(&self, jobs: u32) -> Result<Vec<Duration>, Failure> {
        let mut latencies = Vec::new();
        for _ in 0..jobs {
            let (job, latency) = self.submit(&self.clients[0], "/v1/jobs?wait=10s").await?;
            if job.state != "succeeded" {
                let (id, state) = (job.id, job.state);
                return Err(Failure::Local(format!(
                    "job {id} is still {state} after 10 s; run `relais explain {id}` to see why"
                )));
            }
            latencies.push(latency);
        }
        Ok(latencies)
    }

    async fn submit(&self, client: &Client, path: &str) -> Result<(types::Job, Duration), Failure> {
        let request = Request::post(path, self.spec().to_string()).idempotency_key(self.key());
        let start = Instant::now();
        let response = client.send(&request).await?;
        let latency = start.elapsed();
        let job: types::Job = response.json()?;
        self.acknowledged.borrow_mut().push(job.id.clone());
        Ok((job, latency))
    }

    fn spec(&self) -> Value {
        let labels = json!({TOOL_LABEL: "bench", "bench": self.label});
        json!({"kind": "noop", "payload": {}, "queue": QUEUE, "labels": labels})
    }

    fn key(&self) -> String {
        self.keys.set(self.keys.get() + 1);
        format!("bench-{}-{}", self.label, self.keys.get())
    }
}
