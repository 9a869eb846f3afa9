//! Passes files from step to step: fetches the large ones before a command, and stores all that it keeps after it.

use super::artifacts::{self, Artifacts};
use super::blocking;
use super::files::AttemptFiles;
use super::job_files::{FetchError, FileStore};
use crate::executor::{AttemptStatus, StopReason, StopSignal, Task, run_with_limits, wait_for_stop, write_message};
use futures::TryFutureExt;
use relais_formats::KeepPattern;
use relais_protocol::jobs::job::ErrorKind;
use relais_protocol::jobs::role::JobRole;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// How long artifacts wait for the dispatcher once the lease has ended, and once the job or its node was told to stop.
const PATIENCE_AFTER_LEASE: Duration = Duration::from_mins(10);
const PATIENCE_AFTER_STOP: Duration = Duration::from_mins(1);

/// Fetches the files of an attempt that are too large for the ledger.
pub(super) async fn fetch_large(
    store: Option<&dyn FileStore>,
    task: &Task,
    folder: &Path,
    stop: StopSignal,
) -> Result<(), AttemptStatus> {
    let large: Vec<_> = task.fields.files().into_iter().flatten().filter(|file| file.is_outside()).cloned().collect();
    if large.is_empty() {
        return Ok(());
    }

    let fetching =
        required(store).map_err(AttemptStatus::node_fault)?.fetch((task.job, task.fence), large, folder.to_owned());
    let failure = |error| {
        let (kind, why) = match error {
            FetchError::Failed(why) => (ErrorKind::Worker, why),
            FetchError::Lost(why) => (ErrorKind::WorkerFinal, why),
        };
        AttemptStatus::failed(kind, format!("can't fetch the large artifacts from earlier steps: {why}"))
    };
    transfer(fetching.map_err(failure), task, stop).await
}

/// Stores the files that a step keeps. Only then has it succeeded.
pub(super) async fn keep(
    store: Option<&dyn FileStore>,
    task: &Task,
    files: &Arc<AttemptFiles>,
    stop: StopSignal,
) -> Result<(), AttemptStatus> {
    let Some(step) = JobRole::of_order(&task.fields).step().filter(|step| !step.keep.is_empty()) else { return Ok(()) };
    let paths = step.keep.clone();

    let failed = |why| AttemptStatus::failed(ErrorKind::Worker, why);
    let listing = blocking::call({
        let files = Arc::clone(files);
        move || artifacts::list(&files, &paths)
    });
    let listing = blocking::after_end(listing, task.timeout_ms, stop.clone()).await?.map_err(failed)?;

    // Hashing a huge file takes minutes, which would be wasted if there is nowhere to put it.
    let store = required(store).map_err(AttemptStatus::node_fault)?;
    let received = task.fields.files().cloned().unwrap_or_default();
    let attempt = (task.job, task.fence);
    let not_stored = |why| failed(format!("can't keep the artifacts: {why}"));
    let mut location = None;
    if listing.is_large() {
        let choice = store.choose_location(attempt, listing.new_bytes(&received));
        location = Some(transfer(choice.map_err(not_stored), task, stop.clone()).await?);
    }

    let folder = files.folder.clone().unwrap_or_default();
    let (files, mask) = (Arc::clone(files), task.input.mask.clone());
    let reading = blocking::call(move || artifacts::read(&files, &listing, &received, location, mask.as_ref()));
    let kept = blocking::after_end(reading, task.timeout_ms, stop.clone()).await?.map_err(failed)?;

    if !kept.large.is_empty() {
        transfer(store.put(attempt, step.run.id, kept.large, folder).map_err(not_stored), task, stop.clone()).await?;
    }
    let stored = store_small(store, task, kept.all, stop).await;
    stored.map_err(|why| AttemptStatus::node_fault(format!("its artifacts were not stored: {why}")))
}

/// Stores the files of a failed command, so that a person can read them. The attempt keeps its own error in any case.
pub(super) async fn keep_after_failure(
    store: Option<&dyn FileStore>,
    task: &Task,
    files: &Arc<AttemptFiles>,
    stop: StopSignal,
) {
    let paths = JobRole::of_order(&task.fields).step().map(|step| step.keep.clone()).unwrap_or_default();
    let Some(store) = store else { return };
    // The next attempt of a copy would take such files for delivered ones.
    if paths.is_empty() || paths == [KeepPattern::ALL] {
        return;
    }

    let (files, mask) = (Arc::clone(files), task.input.mask.clone());
    let reading = blocking::call(move || artifacts::read_after_failure(&files, &paths, mask.as_ref()));
    let Ok((kept, mut refusals)) = blocking::after_end(reading, task.timeout_ms, stop.clone()).await else { return };

    if !kept.is_empty()
        && let Err(why) = store_small(store, task, kept, stop).await
    {
        refusals.push(format!("its artifacts were not stored: {why}"));
    }
    for why in refusals {
        write_message(&task.output, &why).await;
    }
}

/// Storing files does no harm after the lease has ended, and can save the step from being repeated. So it outlasts a stop request.
async fn store_small(store: &dyn FileStore, task: &Task, files: Artifacts, mut stop: StopSignal) -> Result<(), String> {
    let limit = async {
        let is_cut_off = wait_for_stop(&mut stop, None).await == StopReason::Fenced;
        tokio::time::sleep(if is_cut_off { PATIENCE_AFTER_LEASE } else { PATIENCE_AFTER_STOP }).await;
    };
    tokio::select! {
        stored = store.keep(task.job, task.fence, files) => stored,
        () = limit => Err("the dispatcher is unreachable".to_owned()),
    }
}

fn required(store: Option<&dyn FileStore>) -> Result<&dyn FileStore, &'static str> {
    store.ok_or("this node has no access to job files")
}

async fn transfer<T>(
    work: impl Future<Output = Result<T, AttemptStatus>>,
    task: &Task,
    stop: StopSignal,
) -> Result<T, AttemptStatus> {
    let mut value = None;
    let work = async { work.await.map(|done| value = Some(done)).err().unwrap_or_else(AttemptStatus::succeeded) };
    let status = run_with_limits(work, task.timeout_ms, stop).await;
    value.ok_or(status)
}
