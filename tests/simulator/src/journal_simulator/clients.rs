//! Clients that submit through any host and retry, and readers that must find every job acknowledged before they asked.

use super::JournalSimulation;
use super::process::Process;
use crate::rng::Rng;
use relais_checkers::history::SubmittedJob;
use relais_core::dispatcher::Rejection;
use relais_journal::Journal;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::spec::{JobOptions, JobSpec, QueueName};
use relais_protocol::record::{Outcome, Record, Submit};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The time after which a client gives up waiting.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);
/// The number of tries for a submit with a key.
const SUBMIT_TRIES: u32 = 12;

/// The result of one try.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestOutcome {
    /// The job is in the record, under this id.
    Acknowledged(JobId),
    /// This try did not create the job.
    Refused,
    /// The result is unknown.
    Unknown,
}

/// Submits jobs until the simulation closes.
pub(crate) async fn run_client(simulation: Arc<JournalSimulation>, number: u64, mut rng: Rng) {
    let mut count = 0;
    while !simulation.is_closing() {
        let pace = simulation.plan.pace_ms;
        sleep(Duration::from_millis(rng.range(pace / 2, pace * 2))).await;
        count += 1;
        let key = rng.chance(75).then(|| format!("c{number}-{count}"));
        submit(&simulation, &mut rng, key).await;
    }
}

/// Submits one job. With a key, it retries until there is an answer.
pub(crate) async fn submit(simulation: &Arc<JournalSimulation>, rng: &mut Rng, key: Option<String>) -> bool {
    let submit = simulation.observer.history(|history| {
        history.submits.push(SubmittedJob { key: key.clone(), sent_as: Vec::new(), acked: Vec::new() });
        history.submits.len() - 1
    });
    let spec = spec(rng, key.clone());
    simulation.observer.count(|counts| counts.proposals += 1);
    let mut unknown = false;
    for _ in 0..if key.is_some() { SUBMIT_TRIES } else { 1 } {
        let id = JobId::v7(simulation.observer.now().0, rng.next_u128());
        let front = NodeId(rng.range(1, simulation.plan.hosts.into()) as u32);
        simulation.observer.history(|history| history.submits[submit].sent_as.push(id));
        match attempt(simulation, front, record(id, spec.clone())).await {
            RequestOutcome::Acknowledged(job) => {
                let now = simulation.observer.now();
                simulation.observer.history(|history| history.submits[submit].acked.push((now, job)));
                simulation.observer.count(|counts| counts.acknowledged += 1);
                return true;
            }
            RequestOutcome::Unknown => unknown = true,
            RequestOutcome::Refused => {}
        }
        sleep(Duration::from_millis(rng.range(20, 300))).await;
    }
    simulation.observer.count(|counts| counts.unknown += u64::from(unknown));
    false
}

fn record(id: JobId, spec: JobSpec) -> Record {
    Record::Submit(Box::new(Submit { id, spec, body_hash: 1, submitted_by: "client".to_owned() }))
}

fn spec(rng: &mut Rng, key: Option<String>) -> JobSpec {
    // Some payloads are longer than a value in the store can be.
    let bytes = if rng.chance(8) { rng.range(4_000, 40_000) } else { rng.range(0, 200) };
    let payload = format!("\"{}\"", "x".repeat(bytes as usize));
    let options = JobOptions { idempotency_key: key, ..JobOptions::default() };
    let spec = JobSpec {
        kind: "noop".into(),
        queue: QueueName::default(),
        priority: 50,
        name: String::new(),
        payload,
        options: None,
        fields: Default::default(),
    };
    spec.with_options(options)
}

/// Sends a record through the host `front` to the dispatcher that this one knows.
async fn attempt(simulation: &Arc<JournalSimulation>, front: NodeId, record: Record) -> RequestOutcome {
    let Some(door) = simulation.host(front).process() else { return RequestOutcome::Refused };
    let Some(dispatcher) = door.view_hears() else { return RequestOutcome::Refused };
    if !simulation.network.passes(front, dispatcher).await {
        return RequestOutcome::Refused;
    }
    let Some(process) = simulation.network.process(dispatcher) else { return RequestOutcome::Refused };
    let answer = timeout(ANSWER_LIMIT, process.propose(vec![record])).await;
    if !process.is_alive() || !simulation.network.passes(dispatcher, front).await || !door.is_alive() {
        return RequestOutcome::Unknown;
    }
    match answer {
        Ok(Ok(committed)) => match committed.outcomes.each.first() {
            Some(Outcome::Submitted { id, .. }) => RequestOutcome::Acknowledged(*id),
            _ => RequestOutcome::Refused,
        },
        Ok(Err(Rejection::NotDispatcher | Rejection::Full | Rejection::TooLong | Rejection::TooNew)) => {
            RequestOutcome::Refused
        }
        Ok(Err(Rejection::Unknown)) | Err(_) => RequestOutcome::Unknown,
    }
}

/// Reads from random hosts, and checks that earlier acknowledged jobs are there.
pub(crate) async fn reader(simulation: Arc<JournalSimulation>, mut rng: Rng) {
    while !simulation.is_closing() {
        sleep(Duration::from_millis(rng.range(20, 120))).await;
        let leaders: Vec<Arc<Process>> =
            simulation.hosts.iter().filter_map(|host| host.process()).filter(|process| process.leads()).collect();
        if leaders.is_empty() {
            continue;
        }
        // Any host that believes it leads, even a deposed one.
        let leader = leaders[rng.range(0, leaders.len() as u64 - 1) as usize].clone();
        let acknowledged = simulation.observer.acknowledged();
        let Ok(Ok(index)) = timeout(ANSWER_LIMIT, leader.journal.read_index()).await else { continue };
        let other = NodeId(rng.range(1, simulation.plan.hosts.into()) as u32);
        let reads = simulation.host(other).process().filter(|_| rng.chance(50)).unwrap_or(leader.clone());
        let Ok(Ok(())) = timeout(ANSWER_LIMIT, reads.journal.wait_applied(index)).await else { continue };
        if !reads.is_alive() || !leader.is_alive() {
            continue;
        }
        simulation.observer.count(|counts| counts.reads += 1);
        let lost = {
            let ledger = reads.machine.ledger.read();
            acknowledged.iter().rev().take(20).find(|job| ledger.job(**job).is_none()).copied()
        };
        if let Some(job) = lost {
            let seen = format!("{} at {index} of {} has no {job}, acknowledged before", reads.id, leader.id);
            simulation.observer.report_violation("reads-are-linearizable", seen);
        }
    }
}
