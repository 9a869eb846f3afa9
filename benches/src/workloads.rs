//! The workloads without faults: durable submits in batches and one by one, submit to done, one job at a time, memory.
//! Each function is one round of a row and returns its times.

use crate::Failed;
use crate::cluster::{Cluster, Node, until};
use crate::figure::{ms, quantile};
use crate::ids::ids_in;
use crate::record::Record;
use futures::future::try_join_all;
use relais_test_support::http::{Answer, AsyncHttp, Http, request};
use std::sync::Barrier;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;

/// Jobs per batch.
pub const BATCH_JOBS: usize = 1_000;
/// Connections that send batches.
pub const BATCH_CONNECTIONS: usize = 4;
/// Connections that send single jobs.
pub const SINGLE_CONNECTIONS: usize = 64;
/// The approximate size of a job's spec, in bytes.
pub const JOB_BYTES: usize = 100;
const END_LIMIT: Duration = Duration::from_secs(600);

/// The times of requests that were sent one after the other, in milliseconds. For requests with a schedule, see
/// [`crate::open_loop`].
#[derive(Clone, Debug)]
pub struct SequentialLatencies(pub Vec<f64>);

impl SequentialLatencies {
    /// Returns a quantile.
    #[must_use]
    pub fn at(&self, share: f64) -> f64 {
        quantile(&self.0, share)
    }
}

/// Returns the spec of a job with about [`JOB_BYTES`] bytes.
#[must_use]
pub fn job() -> String {
    let job = r#"{"kind":"noop","payload":{},"queue":"bench","name":"a job of about a hundred bytes, as they are"}"#;
    assert!(job.len().abs_diff(JOB_BYTES) < 10);
    job.to_owned()
}

/// Batches of identical jobs.
#[derive(Clone, Copy, Debug)]
pub struct Batches<'a> {
    pub spec: &'a str,
    /// Jobs per batch.
    pub jobs: usize,
    /// Batches per connection.
    pub count: usize,
}

/// Submits `batches` batches over each of [`BATCH_CONNECTIONS`] connections to the voters in turn. Returns the time
/// until all were acknowledged.
///
/// # Errors
/// When one was not.
pub fn submit_batches(cluster: &Cluster, record: &Record, batches: usize) -> Result<Duration, Failed> {
    submit_batches_of(cluster, record, Batches { spec: &job(), jobs: BATCH_JOBS, count: batches })
}

/// Submits batches of any job over each of [`BATCH_CONNECTIONS`] connections to the voters in turn.
///
/// # Errors
/// When one was not acknowledged.
pub fn submit_batches_of(cluster: &Cluster, record: &Record, batches: Batches<'_>) -> Result<Duration, Failed> {
    let body = format!("{}\n", batches.spec).repeat(batches.jobs);
    let whole = request("POST", "/v1/jobs:batch", "Content-Type: application/x-ndjson\r\n", body.as_bytes());
    together(cluster, BATCH_CONNECTIONS, |connection| {
        for _ in 0..batches.count {
            let answer = connection.send_built(&whole)?;
            let before = record.len();
            let ids: Vec<u128> = ids_in(&answer.body).collect();
            if answer.status != 200 || ids.len() != batches.jobs || created_of(&answer.body) != batches.jobs {
                return Err(unexpected(&answer, &format!("a batch, after {before} jobs")));
            }
            record.note(ids);
        }
        Ok(())
    })
    .map(|(took, _)| took)
}

/// Counts the jobs of a batch that exist. A node repeats a batch when the dispatcher does not answer in time, and then
/// gets the jobs of its first attempt. The final check shows whether each job exists once.
fn created_of(body: &[u8]) -> usize {
    const CREATED: &[u8] = b"\"status\":201";
    const THERE: &[u8] = b"\"status\":200";
    body.windows(CREATED.len()).filter(|text| [CREATED, THERE].contains(text)).count()
}

/// Submits single jobs over [`SINGLE_CONNECTIONS`] connections for `time`. Returns the time and the number of jobs.
///
/// # Errors
/// When one was not acknowledged.
pub fn submit_singles(cluster: &Cluster, record: &Record, time: Duration) -> Result<(Duration, usize), Failed> {
    let whole = request("POST", "/v1/jobs", "Content-Type: application/json\r\n", job().as_bytes());
    let submit = |mut connection: AsyncHttp, start: Instant| {
        let whole = whole.clone();
        tokio::spawn(async move {
            let mut ids = Vec::new();
            while start.elapsed() < time {
                ids.push(created(&connection.send_built(&whole).await?)?);
            }
            Ok::<_, Failed>(ids)
        })
    };
    client_runtime()?.block_on(async {
        let nodes = cluster.voters().iter().cycle().take(SINGLE_CONNECTIONS);
        let connections = try_join_all(nodes.map(|node| AsyncHttp::open(node.http))).await?;
        let start = Instant::now();
        let clients = try_join_all(connections.into_iter().map(|connection| submit(connection, start)));
        let ended = tokio::time::timeout(time + END_LIMIT, clients).await.ok().and_then(Result::ok);
        let took = start.elapsed();
        let each = ended.ok_or_else(|| Failed::Answer("a client hangs or has panicked".into()))?;
        let ids = each.into_iter().collect::<Result<Vec<_>, _>>()?.concat();
        let count = ids.len();
        record.note(ids);
        Ok((took, count))
    })
}

/// Returns the runtime for many clients at once. Those of Relais and those of its peer get the same.
pub(crate) fn client_runtime() -> std::io::Result<Runtime> {
    Builder::new_multi_thread().worker_threads(2).enable_all().build()
}

/// Submits jobs in batches and waits until all jobs in the record have succeeded. Returns the total time.
///
/// # Errors
/// When that does not come about.
pub fn submit_to_done(cluster: &Cluster, record: &Record, jobs: usize) -> Result<Duration, Failed> {
    let start = Instant::now();
    submit_batches(cluster, record, jobs / (BATCH_JOBS * BATCH_CONNECTIONS))?;
    await_done(&cluster.nodes[0], record)?;
    Ok(start.elapsed())
}

/// Waits until the number of succeeded jobs is the number of acknowledged jobs.
///
/// # Errors
/// When that takes too long.
pub fn await_done(node: &Node, record: &Record) -> Result<(), Failed> {
    await_count(node, record.len() as u64)
}

/// Waits until `done` jobs have succeeded.
///
/// # Errors
/// When that takes too long.
pub fn await_count(node: &Node, done: u64) -> Result<(), Failed> {
    let ask = request("GET", "/v1/jobs:count?group_by=state", "", b"");
    let mut connection = node.connect()?;
    until("all jobs to succeed", END_LIMIT, || {
        let counts = connection.send_built(&ask).ok()?.json();
        (counts["groups"]["succeeded"].as_u64()? >= done).then_some(())
    })
}

/// Waits until no job is in this state.
///
/// # Errors
/// When that takes too long.
pub fn await_none(node: &Node, state: &str) -> Result<(), Failed> {
    until(&format!("no job to be {state}"), END_LIMIT, || {
        let counts = node.read("/v1/jobs:count?group_by=state").ok()?;
        (counts["groups"][state].as_u64().unwrap_or(0) == 0).then_some(())
    })
}

/// Submits `jobs` jobs to a node, each after the one before it has succeeded. Returns the time of each.
///
/// # Errors
/// When one did not succeed.
pub fn one_at_a_time(node: &Node, record: &Record, jobs: usize) -> Result<SequentialLatencies, Failed> {
    let whole = request("POST", "/v1/jobs?wait=10s", "Content-Type: application/json\r\n", job().as_bytes());
    let mut connection = node.connect()?;
    let mut each = Vec::with_capacity(jobs);
    for _ in 0..jobs {
        let sent = Instant::now();
        let answer = connection.send_built(&whole)?;
        each.push(ms(sent.elapsed()));
        record.note([created(&answer)?]);
        if answer.json()["state"] != "succeeded" {
            return Err(unexpected(&answer, "a job that waits for its end"));
        }
    }
    Ok(SequentialLatencies(each))
}

/// Returns the resident memory of each node, in MB.
///
/// # Errors
/// When one does not answer.
pub fn memory_mb(cluster: &Cluster) -> Result<Vec<f64>, Failed> {
    let bytes = cluster.nodes.iter().map(|node| node.figure("process_resident_memory_bytes"));
    bytes.map(|bytes| Ok(bytes? / 1e6)).collect()
}

/// Returns the number of syncs of all journals, for the log and for its mark.
///
/// # Errors
/// When one does not answer.
pub fn syncs(cluster: &Cluster) -> Result<f64, Failed> {
    Ok(cluster.sum("relais_journal_syncs_total")? + cluster.sum("relais_journal_mark_syncs_total")?)
}

/// Runs `work` on `count` connections to the voters in turn, which start together. Returns the total time.
fn together<T: Send>(
    cluster: &Cluster,
    count: usize,
    work: impl Fn(&mut Http) -> Result<T, Failed> + Sync,
) -> Result<(Duration, Vec<T>), Failed> {
    let mut connections = Vec::with_capacity(count);
    for node in cluster.voters().iter().cycle().take(count) {
        connections.push(node.connect()?);
    }
    let start_line = Barrier::new(count + 1);
    std::thread::scope(|scope| {
        let run = |mut connection| {
            start_line.wait();
            work(&mut connection)
        };
        let threads: Vec<_> = connections.into_iter().map(|connection| scope.spawn(move || run(connection))).collect();
        start_line.wait();
        let start = Instant::now();
        let ended: Vec<_> = threads.into_iter().map(std::thread::ScopedJoinHandle::join).collect();
        let took = start.elapsed();
        let results =
            ended.into_iter().map(|end| end.unwrap_or_else(|_| Err(Failed::Answer("a client panicked".into()))));
        Ok((took, results.collect::<Result<_, _>>()?))
    })
}

/// Returns the id of the created job.
pub(crate) fn created(answer: &Answer) -> Result<u128, Failed> {
    let id = ids_in(&answer.body).next().filter(|_| answer.status == 201);
    id.ok_or_else(|| unexpected(answer, "a submit"))
}

/// Sends a request that must succeed. Null stands for no body.
pub(crate) fn call(
    connection: &mut Http,
    method: &str,
    target: &str,
    body: &serde_json::Value,
) -> Result<Answer, Failed> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let answer =
        connection.send_built(&request(method, target, "Content-Type: application/json\r\n", body.as_bytes()))?;
    if answer.status < 300 { Ok(answer) } else { Err(unexpected(&answer, target)) }
}

pub(crate) fn unexpected(answer: &Answer, to: &str) -> Failed {
    let text: String = answer.text().chars().take(300).collect();
    Failed::Answer(format!("the answer to {to} was {}: {text}", answer.status))
}
