//! Tells a copy about data that an earlier run read, but didn't finish processing.
//!
//! A cursor that waits for later steps delivers that data again. If a step has already had it, that takes an explicit `commit`.
//! Any other cursor has moved past it, so a load [tracks it as a batch](relais_formats::Batch) in case a procedure empties the table.

use super::store::{Cursor, Pending, batch_id, pending_id, position_id, put, read, remove};
use super::user::User;
use crate::definition::Step;
use crate::definition::copy_step::CommitPoint;
use crate::definition::staging::Load;
use crate::run::consumption::{Consumption, Tally};
use crate::run::locks;
use crate::run::state::{Source, item_of};
use crate::run::versions::Versions;
use relais_formats::{Answer, Batch, Commit, CopyFields, CopySpec, CursorTask, Leftover, Payload, Record as _};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::JobState;
use relais_protocol::record::Record;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// A batch whose rows haven't been processed yet, and the last job that added to it.
#[derive(Serialize, Deserialize)]
struct OpenBatch {
    batch: Batch,
    job: String,
}

/// What the run of an earlier copy did with its data.
struct Fate {
    tally: Tally,
    run_succeeded: bool,
}

/// `current` is the load that asks. If it names its merge, the same step decides for the earlier run.
fn fate_of(source: &impl Source, versions: &Versions, job: &str, current: Load<'_>) -> Result<Fate, String> {
    let job = job.parse::<JobId>().ok().and_then(|id| source.ledger().job(id));
    let step = job.as_ref().and_then(|job| job.role().step());
    let run = step.and_then(|step| source.ledger().job(step.run.id));
    let (Some(job), Some(step), Some(run)) = (&job, step, run) else {
        let used_by = Some("a run that has since been deleted".to_owned());
        return Ok(Fate { tally: Tally { missing: used_by.clone(), used_by }, run_succeeded: false });
    };

    let workflow = versions.of(source, &run.spec)?;
    let mut tally = match workflow.position(&step.name).ok().and_then(|at| workflow.load_at(at)) {
        Some(load) => {
            let named_now =
                current.named_merge().and_then(|at| workflow.position(&current.workflow.steps[at].name).ok());
            let consumption = Consumption::read(source, versions, &run, load, named_now.or(load.named_merge()))?;
            consumption.of(item_of(job).map(|(_, item)| item))
        }
        None => Tally { used_by: None, missing: Some("its step was removed".to_owned()) },
    };

    tally.used_by = tally.used_by.map(|name| format!("`{name}` in run {}", run.id));
    // The merges of such a run may have seen another run's rows.
    if run.round_of(&step.name) < locks::undisturbed_since(&run) {
        tally.missing.get_or_insert_default();
    }
    Ok(Fate { tally, run_succeeded: run.state == JobState::Succeeded })
}

/// Fills in what `task` needs to know about unprocessed data. Returns the record that tracks its own rows, if it needs one.
pub(super) fn prepare(
    source: &impl Source,
    versions: &Versions,
    user: &User<'_>,
    cursor: &Cursor,
    task: &mut CursorTask,
) -> Result<Option<Record>, String> {
    let Some(load) = user.load() else { return Ok(None) };
    task.has_consumers = load.has_consumers();
    // During an upgrade, a job may not wait although its definition does.
    let waits = user.spec.commit() == Commit::Run;
    if waits {
        check_repeat(source, versions, user, load, cursor, task)?;
    }

    let id = batch_id(&cursor.key);
    let open: Option<OpenBatch> = read(&source.ledger(), &id)?;
    if !load.copy.is_load() || !load.has_consumers() || load.copy.commit() == Some(&CommitPoint::Step) {
        return Ok(open.map(|_| remove(id)));
    }

    let job = user.job.id.to_string();
    let inherited = match &open {
        Some(open) if open.job == job => Some(open.batch.clone()),
        Some(open) => {
            let Fate { tally, run_succeeded } = fate_of(source, versions, &open.job, load)?;
            let earlier = open.batch.leftover.clone().and_then(|leftover| leftover.used_by);
            let leftover = Leftover { used_by: earlier.or(tally.used_by), run_succeeded };
            tally.missing.map(|_| Batch { key: open.batch.key.clone(), leftover: Some(leftover) })
        }
        None => None,
    };

    // A cursor that waits for later steps only has to finish a batch from before it did so.
    let new = (!waits).then(|| Batch { key: job.clone(), leftover: None });
    task.batch = inherited.or(new);
    Ok(match task.batch.clone() {
        Some(batch) => Some(put(id, json!(OpenBatch { batch, job }).to_string(), cursor.owner())),
        None => open.map(|_| remove(id)),
    })
}

fn check_repeat(
    source: &impl Source,
    versions: &Versions,
    user: &User<'_>,
    load: Load<'_>,
    cursor: &Cursor,
    task: &mut CursorTask,
) -> Result<(), String> {
    let pending: Option<Pending> = read(&source.ledger(), &pending_id(&cursor.key))?;
    let version = source.ledger().next_version(&position_id(&cursor.key));
    let Some(pending) = pending.filter(|pending| !pending.is_empty && pending.version == version) else {
        return Ok(());
    };
    task.reads_again = true;

    let used_by = fate_of(source, versions, pending.position.job.as_deref().unwrap_or_default(), load)?.tally.used_by;
    // A retry that repeats its own load was confirmed.
    let is_retry = user.run.as_ref().is_some_and(|(run, _)| run.id.to_string() == pending.run);
    if let Some(used_by) = used_by.as_ref().filter(|_| load.copy.has_default_commit() && !is_retry && !user.is_trial())
    {
        let (name, end) = (&cursor.name, pending.position.value().unwrap_or_else(|| "VALUE".to_owned()));
        return Err(format!(
            "{used_by} already processed some of the new data, but that run didn't finish. Finish it with `relais retry {}`, \
             or skip its data with `relais cursors set {name} '{end:.200}'`. If your steps can safely get the same data twice, {}",
            pending.run,
            load.workflow.advise_named_merge(load.at, load.copy)
        ));
    }

    task.warning = pending.warning.or(used_by.map(|used_by| {
        let mut warning = format!(
            "{used_by} already received some of this data; if that step only appends rows, check for duplicates"
        );
        if load.named_merge().is_none() {
            warning += &format!(". To avoid this, {}", load.workflow.advise_named_merge(load.at, load.copy));
        }
        warning
    }));
    Ok(())
}

/// Returns whether no other run gets the artifacts of an `earlier` copy, so that the job that repeats it must deliver them again.
/// With an explicit `commit`, the author has chosen that each file is processed once.
#[must_use]
pub fn stays_with_its_run(source: &impl Source, job: &Job, spec: &CopySpec, earlier: &Job) -> bool {
    if CopyFields::of_text(&earlier.spec.payload).cursor.commit.is(&Commit::Run) != Answer::Yes {
        return true;
    }
    let versions = Versions::default();
    let Ok(user) = User::of(source, &versions, job, spec) else { return false };
    let Some((load, (run, _))) = user.load().filter(|load| load.awaits_use_of_artifacts()).zip(user.run.as_ref())
    else {
        return false;
    };

    if earlier.workflow_run_id() != Some(run.id) {
        return fate_of(source, &versions, &earlier.id.to_string(), load)
            .is_ok_and(|fate| fate.tally.used_by.is_some());
    }

    // This round has reset the consumers, so only the jobs of earlier rounds show what they did.
    let own_item = item_of(job).map(|(_, item)| item);
    let has_used = |consumer: &Step, other: Job| {
        let has_other_item = own_item.zip(item_of(&other)).is_some_and(|(own, (_, item))| own != item);
        let is_of_consumer = other.role().step().is_some_and(|step| step.name == consumer.name);
        is_of_consumer
            && other.state == JobState::Succeeded
            && other.created_at >= earlier.created_at
            && !has_other_item
    };
    load.consumers().map(|at| &load.workflow.steps[at]).any(|consumer| {
        let kind = consumer.kind().job_kind();
        kind.is_some_and(|kind| source.ledger().step_jobs(run.id, kind).any(|other| has_used(consumer, other)))
    })
}

/// Returns the record that closes the batch to which a job added its rows, unless a later job has added more.
pub(super) fn close_batch(source: &impl Source, versions: &Versions, job: &Job) -> Result<Option<Record>, String> {
    let Ok(Payload::Copy(spec)) = Payload::parse(&job.spec.payload) else { return Ok(None) };
    let Some(cursor) = User::of(source, versions, job, &spec)?.stored_cursor(&source.ledger())? else {
        return Ok(None);
    };

    let id = batch_id(&cursor.key);
    let open: Option<OpenBatch> = read(&source.ledger(), &id)?;
    Ok(open.filter(|open| open.job == job.id.to_string()).map(|_| remove(id)))
}
