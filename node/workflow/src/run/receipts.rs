//! Finds the receipt of a job. Of the jobs that share a receipt in a database, only one commits.
//!
//! A step gets a new job in each round, but its receipt keeps the id of the first job. That id can be calculated, so a restored
//! cluster and the other side of a split find it, too. Only the repeat of a success begins a new receipt.

use crate::run::state::item_of;
use relais_core::ledger::Ledger;
use relais_formats::ReceiptCheck;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::file::JobFile;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::state::StateName;
use relais_protocol::workflows::link::{DEPTH_MAX, WaitFor};
use relais_protocol::workflows::workflow::{ReceiptRounds, step_ids};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

/// Returns the key of a job's receipt, and how to check a receipt that exists. `files` are the kept files that the job loads,
/// and `key_of` makes a key of an id. Databases have these keys and hashes, so their recipes must not change.
///
/// # Errors
/// If the run of the job is not stored, or its payload can't be read.
pub fn of_job(
    ledger: &Ledger,
    job: &Job,
    files: &[JobFile],
    key_of: impl Fn(JobId) -> String,
) -> Result<(String, ReceiptCheck), String> {
    let Some(step) = job.role().step() else {
        let check = ReceiptCheck { work: Some(hash_of_work(job, files, &[])?), ..ReceiptCheck::default() };
        return Ok((key_of(job.id), check));
    };
    let run = ledger
        .job(step.run.id)
        .ok_or("the run is no longer stored, so Relais can't tell whether this step already committed its changes")?;
    let rounds = run.receipt_of(&step.name);

    // The id of a child changes with its parameters and with the round that starts it. So the id of the call stands in for it.
    let calls = calls_above(ledger, &run);
    let root = calls.last().map_or(run.id, |call| call.run.id);
    let lasting_run = calls.iter().rev().fold(root, |above, call| {
        let id = lasting_id(above, call.rounds.first, &call.step, &call.wait);
        JobId::v7(above.unix_ms(), xxh3_128(format!("{id} {}", call.workflow).as_bytes()))
    });
    let id = lasting_id(lasting_run, rounds.first, &step.name, job);

    let first = id_in_round(run.id, rounds.first, &step.name, job);
    let mut former = vec![first, job.id];
    former.dedup();
    let is_same = |other: Job| other.spec.payload == job.spec.payload && other.spec.files() == job.spec.files();
    let mut inputs: Vec<u16> = calls.iter().map(|call| call.rounds.inputs).chain([rounds.inputs]).collect();
    // A merge has taken back a success that came before the real work. Its commit must not pass for this one.
    if job.endings.iter().any(|ending| ending.rerun < job.rerun && ending.state == StateName::Succeeded) {
        inputs.push(job.rerun);
    }

    let check = ReceiptCheck {
        work: Some(hash_of_work(job, files, &inputs)?),
        former_keys: former.into_iter().filter(|other| *other != id).map(&key_of).collect(),
        has_changed: rounds.inputs != rounds.first || !ledger.job(first).is_some_and(is_same),
    };
    Ok((key_of(id), check))
}

/// The step that has started a child.
struct Call {
    run: Job,
    step: String,
    wait: Job,
    rounds: ReceiptRounds,
    /// The workflow of the child.
    workflow: String,
}

/// Returns the calls that have led to a run, the nearest first.
fn calls_above(ledger: &Ledger, run: &Job) -> Vec<Call> {
    std::iter::successors(call_of(ledger, run), |call| call_of(ledger, &call.run)).take(DEPTH_MAX).collect()
}

fn call_of(ledger: &Ledger, child: &Job) -> Option<Call> {
    let parent = child.parent()?;
    let run = ledger.job(parent.run)?;
    let wait = ledger.job(parent.wait)?;
    let JobRole::Wait(_, WaitFor::Child { first_round }) = wait.role() else { return None };

    let current = run.receipt_of(&parent.step);
    // A person can continue a child that a repeat has replaced. It must not take the receipts of its successor.
    let rounds = if first_round < current.first { ReceiptRounds::since(first_round) } else { current };
    let workflow = ledger.first_name(&child.role().workflow_run()?.version.workflow).to_owned();
    Some(Call { run, step: parent.step.clone(), wait, rounds, workflow })
}

/// Returns the id that the job of a step or an item has in a round with all items.
fn id_in_round(run: JobId, round: u16, step: &str, job: &Job) -> JobId {
    let (group, single) = step_ids(run, round, step);
    item_of(job).map_or(single, |(index, _)| group.member(index))
}

/// Like [`id_in_round`], but an item goes by its value. After a restore or on the other side of a split, the list may have
/// grown, and the item may have another index.
fn lasting_id(run: JobId, round: u16, step: &str, job: &Job) -> JobId {
    let Some((_, item)) = item_of(job).filter(|_| job.spec.fields.distinct_items().is_some()) else {
        return id_in_round(run, round, step, job);
    };
    let (_, single) = step_ids(run, round, step);
    JobId::v7(single.unix_ms(), xxh3_128(format!("{single} {item}").as_bytes()))
}

fn hash_of_work(job: &Job, files: &[JobFile], inputs: &[u16]) -> Result<u64, String> {
    let mut payload: BTreeMap<String, Value> =
        serde_json::from_str(&job.spec.payload).map_err(|error| format!("its payload can't be read: {error}"))?;
    // A person may raise these after a failure, and they change no row.
    payload.remove("limits");
    payload.remove("max_rows");

    let files: Vec<String> = files.iter().map(|file| format!("{} {}", file.sha256, file.path)).collect();
    Ok(xxh3_64(json!([payload, files, inputs]).to_string().as_bytes()) >> 1)
}
