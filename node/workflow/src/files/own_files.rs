//! Finds the files that a run has waited for, was started for, or has written. Its copies know that those are complete.

use crate::definition::{params, scan_of};
use relais_core::ledger::Ledger;
use relais_formats::{CopyTask, End, Mode, OwnFiles, Payload, PayloadFields, QUIET_MS};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::state::JobState;
use relais_protocol::time::UnixMs;
use relais_spec::json::Json;

/// A copy watches further files like any others.
const FILES_MAX: usize = 5_000;

/// Returns those files in the connection of a step's source, also for the runs above a child. Other jobs have none.
#[must_use]
pub fn own_files(ledger: &Ledger, job: &Job, from: &End, task: &CopyTask) -> Option<Vec<OwnFiles>> {
    let own = ledger.job(job.role().step()?.run.id)?;
    let Some(connection) = from.connection() else { return Some(Vec::new()) };

    let mut files = Vec::new();
    for run in ledger.ancestors(&own).chain([own.clone()]) {
        files.extend(of_trigger(ledger, &run, connection));
        for kind in [JobKind::FileWait, JobKind::Copy] {
            let successes = ledger.step_jobs(run.id, kind).filter(|other| other.state == JobState::Succeeded);
            files.extend(successes.filter_map(|other| of_step(&other, connection, task)).flatten());
        }
    }
    files.truncate(FILES_MAX);
    Some(files)
}

fn of_trigger(ledger: &Ledger, run: &Job, connection: &str) -> Option<OwnFiles> {
    Some(OwnFiles { path: trigger_path(ledger, run, connection)?, complete_at: run.created_at, is_single: true })
}

/// Returns the file that a run is for, if its workflow watches this connection.
pub(super) fn trigger_path(ledger: &Ledger, run: &Job, connection: &str) -> Option<String> {
    let watch = ledger.workflow(run.schedule()?)?.definition().watch()?;
    let watched = scan_of(watch)?.connection.get().ok()?;
    let path = params::stored(&run.spec).get(&watch.param).as_str()?.into_owned();

    (watched == connection && !path.is_empty()).then_some(path)
}

fn of_step(job: &Job, connection: &str, task: &CopyTask) -> Option<Vec<OwnFiles>> {
    let complete_at = job.finished_at?;
    // This is cheaper than to parse the payloads of many items with their patterns.
    let used = match PayloadFields::of_text(&job.spec.payload) {
        PayloadFields::Wait(wait) => wait.file.connection,
        PayloadFields::Copy(copy) => copy.to.end.connection,
        _ => return None,
    };
    if used.as_str()? != connection {
        return None;
    }

    match Payload::parse(&job.spec.payload).ok()? {
        Payload::Wait(wait) => {
            // A short `every` also shortens the quiet time, which says too little about the sender.
            let is_proven = wait.quiet_ms >= QUIET_MS || wait.is_quiet_explicit;
            let complete_at = if is_proven { complete_at } else { UnixMs(0) };
            let found = Json::parse(job.result.as_deref()?).ok()?.get("files");
            let paths = found.items().filter_map(|path| Some(path.as_str()?.into_owned()));
            Some(paths.map(|path| OwnFiles { path, complete_at, is_single: wait.pattern.is_none() }).collect())
        }
        Payload::Copy(copy) if !copy.dry_run && copy.mode != Mode::Check => {
            let End::Connection { path, .. } = &copy.to else { return None };
            Some(vec![OwnFiles { path: task.expand(path), complete_at, is_single: false }])
        }
        _ => None,
    }
}
