//! The end of a run: without faults, the cluster must elect a dispatcher, acknowledge a job, and bring every host to
//! the same ledger within a time limit.

use super::JournalSimulation;
use super::clients;
use super::process::Process;
use crate::rng::Rng;
use relais_checkers::history::{FinalJob, Recovery};
use relais_core::ledger::JobFilter;
use relais_journal::Journal;
use relais_protocol::ids::Index;
use relais_protocol::record::Record;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The time limit for the recovery, in ms.
const RECOVERY_LIMIT_MS: u64 = 20_000;
/// The pause between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Waits until the cluster has recovered, or the time limit is over.
pub(crate) async fn recover(simulation: &Arc<JournalSimulation>, rng: &mut Rng) {
    let mut recovery = Recovery { healed: simulation.observer.now(), ..Recovery::default() };
    let mut unfinished = String::from("there is no dispatcher");
    let all_right = timeout(Duration::from_millis(RECOVERY_LIMIT_MS), async {
        until(|| simulation.dispatcher().is_some()).await;
        recovery.dispatcher = Some(simulation.observer.now());
        "a new submit is not acknowledged".clone_into(&mut unfinished);
        let mut number = 0;
        while !clients::submit(simulation, rng, Some(format!("last-{number}"))).await {
            number += 1;
        }
        "not every wanted host is a voter".clone_into(&mut unfinished);
        until(|| voters_are_as_wanted(simulation)).await;
        "the ledgers are not compared".clone_into(&mut unfinished);
        let hashed = hash_rows(simulation).await;
        for host in &simulation.hosts {
            unfinished = format!("{} does not come to index {hashed}: {}", host.node, show(host.process()));
            until(|| host.process().is_some_and(|process| has_applied(&process, hashed))).await;
        }
    });
    if all_right.await.is_err() {
        recovery.gave_up = Some(simulation.observer.now());
        recovery.unfinished = vec![unfinished];
    } else {
        recovery.all_ended = Some(simulation.observer.now());
    }
    simulation.observer.history(|history| history.recovery = Some(recovery));
}

async fn until(mut condition: impl FnMut() -> bool) {
    while !condition() {
        sleep(CHECK_INTERVAL).await;
    }
}

fn show(process: Option<Arc<Process>>) -> String {
    process.map_or_else(|| "it is down".to_owned(), |process| format!("{:?}", *process.journal.status().borrow()))
}

/// Returns whether the wanted number of voters vote under their current raft ids, and no old one is a member.
pub(crate) fn voters_are_as_wanted(simulation: &JournalSimulation) -> bool {
    let Some(process) = simulation.dispatcher().and_then(|node| simulation.host(node).process()) else { return false };
    let status = process.journal.status().borrow().clone();
    let members: BTreeSet<_> = status.voters.union(&status.learners).copied().collect();
    let current = simulation.hosts.iter().map(|host| host.raft_id()).collect();
    status.voters.len() == simulation.plan.voters && !status.is_joint && members == current
}

/// Makes every replica hash its rows at one index.
async fn hash_rows(simulation: &JournalSimulation) -> Index {
    loop {
        if let Some(process) = simulation.dispatcher().and_then(|node| simulation.host(node).process())
            && let Ok(committed) = process.propose(vec![Record::HashRows]).await
        {
            return committed.index;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

fn has_applied(process: &Process, index: Index) -> bool {
    let applied = process.journal.status().borrow().applied;
    let hashed = process.journal.checkpoint().borrow().is_some_and(|made| made.index >= index);
    applied >= Some(index) && hashed
}

/// Records the jobs of the dispatcher, or of the most advanced host.
pub(crate) fn write_finals(simulation: &JournalSimulation) {
    let processes = simulation.hosts.iter().filter_map(|host| host.process());
    let last = processes.max_by_key(|process| (process.dispatches(), process.journal.status().borrow().applied));
    let Some(process) = last else { return };
    simulation.observer.count(|counts| counts.purged += process.journal.purged());
    let ledger = process.machine.ledger.read();
    if let Err(broken) = ledger.check_invariants() {
        simulation.observer.report_violation("ledger-invariant", broken.0);
    }
    let jobs = ledger.list(&JobFilter::default(), None, usize::MAX, usize::MAX).0;
    let finals = jobs.into_iter().map(|job| {
        let options = job.spec.options();
        FinalJob {
            id: job.id,
            state: job.state.name(),
            key: options.idempotency_key.clone(),
            attempts: job.attempts.iter().map(|a| (a.fence, a.end.as_ref().map(|end| end.outcome))).collect(),
            failures_max: options.retry.max_attempts,
            losses_max: options.retry.max_lost,
            fatal: BTreeSet::new(),
            at_timeout: BTreeSet::new(),
        }
    });
    let finals = finals.collect();
    simulation.observer.history(|history| history.finals = finals);
}
