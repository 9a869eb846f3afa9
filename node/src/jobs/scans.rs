//! Starts a run for each file that arrives in the folder of a workflow. See [`relais_protocol::workflows::watch`].
//!
//! A file counts as taken only after its run exists. If a node dies in between, the next scan finds the file again, and the
//! idempotency key of its run prevents a second one.

use crate::base::client::DispatcherClient;
use crate::base::node::Node;
use relais_core::dispatcher::Rejection;
use relais_core::ledger::Ledger;
use relais_formats::{NewFile, Payload, ScanResult, ScanSpec, ScanTask};
use relais_host::entropy::new_job_id;
use relais_protocol::access::document::{DocumentChange, DocumentId, DocumentKind};
use relais_protocol::feature::Feature;
use relais_protocol::fields::{Fields, Owner, field};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::JobState;
use relais_protocol::record::{Outcome, Record, Refusal, Submit};
use relais_protocol::schedules::schedule::{Schedule, ScheduleName};
use relais_protocol::time::UnixMs;
use relais_protocol::workflows::watch::Watch;
use relais_spec::access::{Hints, authorize};
use relais_spec::job::{ValidSpec, check_single, hash};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);
/// A scan that no node has begun in so many ms fails, so that somebody hears of it.
const START_MS_MAX: u64 = 1_800_000;
/// A generous estimate of how long a scan runs, in ms.
const SCAN_MS_MAX: u64 = 3_600_000;
/// How the names of the lists of taken files begin.
const LIST_PREFIX: &str = "files_";

pub(crate) async fn submit_when_due(node: Arc<Node>) {
    let mut troubles = BTreeMap::new();
    loop {
        let watching: Vec<ScheduleName> = {
            let ledger = node.ledger.read();
            let active = ledger.schedules().map(|(row, _)| row).filter(|row| !row.paused && !ledger.settings().paused);
            active
                .filter(|row| row.schedule.definition().watch().is_some())
                .map(|row| row.schedule.name.clone())
                .collect()
        };

        let known = std::mem::take(&mut troubles);
        for name in watching {
            // If this fails, the scan is still due at the next check. So each trouble is logged only when it begins.
            let Err(trouble) = submit_if_due(&node, &name).await else { continue };
            if known.get(&name) != Some(&trouble) {
                tracing::error!(workflow = %name, "can't scan the workflow's folder, because {trouble}");
            }
            troubles.insert(name, trouble);
        }
        node.next_tick(INTERVAL).await;
    }
}

/// Why a scan that is due was not submitted.
#[derive(Debug, PartialEq, thiserror::Error)]
enum NotSubmitted {
    #[error("its `on.files` can't be read; apply the workflow again")]
    Unreadable,
    #[error("the scan job is too large; shorten `on.files`")]
    TooLong,
    #[error("some nodes can't read the scan job yet; finish the upgrade")]
    TooNew,
    #[error("the voters are low on disk space")]
    Full,
    #[error("the scan job was rejected ({0:?}); apply the workflow again")]
    Refused(Refusal),
}

async fn submit_if_due(node: &Node, name: &ScheduleName) -> Result<(), NotSubmitted> {
    let Some(records) = records_if_due(node, &node.ledger.read(), name).transpose()? else { return Ok(()) };
    match node.dispatcher.propose(records).await {
        Ok(committed) => match committed.outcomes.each.first() {
            Some(Outcome::Refused(why)) => Err(NotSubmitted::Refused(why.clone())),
            _ => Ok(()),
        },
        Err(Rejection::TooLong) => Err(NotSubmitted::TooLong),
        Err(Rejection::TooNew) => Err(NotSubmitted::TooNew),
        Err(Rejection::Full) => Err(NotSubmitted::Full),
        // The next dispatcher goes on.
        Err(Rejection::NotDispatcher | Rejection::Unknown) => Ok(()),
    }
}

fn is_next_due(last: &Job, watch: &Watch, now: UnixMs) -> bool {
    let found = last.result.as_deref().and_then(|text| serde_json::from_str::<ScanResult>(text).ok());
    let is_behind = found.is_some_and(|found| found.has_more) && last.error.is_none();
    let is_outdated = last.spec.role().watch().is_none_or(|old| old != watch);
    // After a clock was set back, the end can lie in the future.
    last.finished_at.is_some_and(|end| is_behind || is_outdated || end.0.abs_diff(now.0) >= watch.every_ms)
}

fn records_if_due(node: &Node, ledger: &Ledger, name: &ScheduleName) -> Option<Result<Vec<Record>, NotSubmitted>> {
    let (schedule, now): (&Schedule, _) = (&ledger.schedule(name)?.0.schedule, node.clock.unix());
    let watch = schedule.definition().watch()?;
    if !ledger.scans(schedule).next().is_none_or(|last| is_next_due(&last, watch, now)) {
        return None;
    }
    let Ok(ValidSpec { mut spec, .. }) = check_single(watch.job.as_bytes(), None) else {
        return Some(Err(NotSubmitted::Unreadable));
    };
    // If the connection is gone, the attempt fails with the same error, and that makes an alert.
    drop(authorize(ledger, &mut spec, Hints::None));
    spec.options.get_or_insert_default().expires_at = Some(now.plus(START_MS_MAX));
    spec.make_scan(watch.clone());
    spec.fields.set(field::Alert(schedule.fields.alert().cloned().unwrap_or_default()));
    let scan = Submit { id: new_job_id(&node.clock), spec, body_hash: 0, submitted_by: format!("files/{name}") };
    Some(Ok(ledger.next_scan(schedule, scan)))
}

/// Returns the document with the files that a workflow has taken from a connection.
fn seen_id(watch: &Watch, scan: &ScanSpec) -> DocumentId {
    DocumentKind::CopyMark.named(&format!(
        "{LIST_PREFIX}{:.32}",
        hash(format!("{} {}", watch.workflow, scan.connection).as_bytes()).to_string()
    ))
}

/// Returns the text of that document, followed by those for the workflow's earlier connections: the same store may have had
/// another name.
pub(crate) fn seen(ledger: &Ledger, watch: &Watch, scan: &ScanSpec) -> String {
    let own = seen_id(watch, scan);
    let owner = Owner::Schedule(watch.workflow.clone());
    let lists = ledger.documents(DocumentKind::CopyMark).filter(|(row, _)| row.id.name.starts_with(LIST_PREFIX));
    let earlier = lists.filter(|(row, _)| row.id != own && row.fields.owner() == Some(&owner));

    ledger.own_document(&own).into_iter().chain(earlier.map(|(_, list)| list.text.as_str())).collect()
}

/// Returns the empty document that each scan with a new file writes again. Runs can't tell that time, since they are deleted.
fn arrival_id(workflow: &str) -> DocumentId {
    DocumentKind::CopyMark.named(&format!("arrival_{workflow}"))
}

/// Returns when a scan of a workflow last found a new file.
pub(crate) fn last_arrival(ledger: &Ledger, workflow: &str) -> Option<UnixMs> {
    ledger.document(&arrival_id(ledger.first_name(workflow))).map(|(row, _)| row.updated_at)
}

/// Returns the changes with which a scan records what it found. Their contents are placeholders.
pub(crate) fn changes(watch: &Watch, scan: &ScanSpec) -> Vec<DocumentChange> {
    let put = |id| DocumentChange::put(id, String::new(), Some(Owner::Schedule(watch.workflow.clone())));
    vec![put(arrival_id(&watch.workflow)), put(seen_id(watch, scan))]
}

/// Returns the record that starts the run for a file. The previous release can't store the file's version.
fn trigger(watch: &Watch, scan: &ScanSpec, file: &NewFile, has_version: bool, job: JobId) -> Result<Record, String> {
    let name = ScheduleName::parse(&watch.workflow)?;
    let mut params: Value = serde_json::from_str(&watch.params).map_err(|error| error.to_string())?;
    params[&watch.param] = file.path.as_str().into();

    let key = format!("{}/{}", seen_id(watch, scan).name, file.hash);
    let fields = Fields::of(field::Params(params.to_string())).with(field::Key((key, 0)));
    let fields = fields.with_optional(has_version.then(|| field::TriggerFile(file.version.clone())));
    Ok(Record::ScheduleTriggered { by: format!("files/{name}"), name, job, fields })
}

/// Returns whether `job` is a scan that would propose this record for some file.
pub(crate) fn may_start(job: &Job, record: &Record) -> bool {
    let expected = || {
        let Record::ScheduleTriggered { job: run, fields, .. } = record else { return None };
        let Ok(Payload::Scan(scan)) = Payload::parse(&job.spec.payload) else { return None };
        let watch = job.role().watch()?;

        let params: Value = serde_json::from_str(fields.params()?).ok()?;
        let (_, hash) = fields.key()?.0.split_once('/')?;
        let version = fields.trigger_file().cloned().unwrap_or_default();
        let file = NewFile { path: params[&watch.param].as_str()?.to_owned(), hash: hash.to_owned(), version };
        trigger(watch, &scan, &file, fields.trigger_file().is_some(), *run).ok()
    };
    expected().as_ref() == Some(record)
}

fn is_filed(ledger: &Ledger, run: JobId) -> bool {
    ledger.job(run).is_some_and(|run| relais_workflow::has_filed(ledger, &run))
}

/// Returns the hashes of the files that runs have moved away since the last successful scan. The list forgets them, so a file
/// that is put back starts a new run. Being absent isn't enough for that, because a share may only be unmounted.
pub(crate) fn recently_filed(ledger: &Ledger, watch: &Watch, scan: &ScanSpec) -> Vec<String> {
    let Some((list, _)) = ledger.document(&seen_id(watch, scan)) else { return Vec::new() };
    let mut schedules = ledger.schedules().map(|(row, _)| &row.schedule);
    let Some(schedule) = schedules.find(|schedule| schedule.definition().watch() == Some(watch)) else {
        return Vec::new();
    };

    // After a failed scan, the last successful one has been deleted. It began shortly before the list was written, or later.
    let last_success = ledger.scans(schedule).find(|scan| scan.state == JobState::Succeeded);
    let since = last_success.map_or(UnixMs(list.updated_at.0.saturating_sub(SCAN_MS_MAX)), |scan| scan.created_at);

    let recent =
        ledger.runs(None).filter(|(_, run)| run.finished_at >= Some(since) && run.workflow == schedule.name.as_str());
    let filed = recent.filter_map(|(id, _)| ledger.job(id)).filter(|run| relais_workflow::has_filed(ledger, run));
    let hash_of = |run: Job| {
        let mut parts = run.spec.options().idempotency_key.as_ref()?.split('/');
        parts.next().filter(|name| *name == list.id.name).and(parts.next()).map(str::to_owned)
    };
    filed.filter_map(hash_of).collect()
}

/// Starts the runs for what a scan has found, and adds their files to the list `seen`.
pub(crate) async fn start_runs(
    node: &Node,
    client: &Arc<DispatcherClient>,
    task: &ScanTask,
    found: &ScanResult,
    mut seen: String,
) -> Result<(), String> {
    let (Some(watch), Ok(Payload::Scan(scan))) = (&task.watch, Payload::parse(&task.payload)) else { return Ok(()) };
    let list = seen_id(watch, &scan);
    let propose = async |record| match client.clone().propose(vec![record]).await {
        Ok(mut committed) => Ok(committed.outcomes.each.pop()),
        Err(error) => Err(error.to_string()),
    };
    let has_versions = Feature::FileVersions.is_in(node.ledger.read().rules());
    for file @ NewFile { path, hash, .. } in &found.files {
        let mut delivery = file.clone();
        let outcome = loop {
            let outcome = propose(trigger(watch, &scan, &delivery, has_versions, new_job_id(&node.clock))?).await?;
            match outcome {
                // That run took the file away, so somebody has put it back.
                Some(Outcome::Submitted { id, deduplicated: true, .. }) if is_filed(&node.ledger.read(), id) => {
                    delivery.hash = format!("{hash}/{id}");
                }
                outcome => break outcome,
            }
        };
        match outcome {
            Some(Outcome::Submitted { .. }) => seen.extend([hash, "\n"]),
            // The file waits for a later scan.
            Some(Outcome::Refused(Refusal::Overlaps(_))) => break,
            Some(Outcome::Refused(Refusal::NoSuchSchedule)) => return Ok(()),
            _ => return Err(format!("the run for \"{path:.200}\" was rejected; apply the workflow again")),
        }
    }

    if !found.files.is_empty() {
        let owner = Owner::Schedule(watch.workflow.clone());
        let change = DocumentChange::put(arrival_id(&watch.workflow), String::new(), Some(owner));
        propose(Record::DocumentChanged(Box::new(change))).await?;
    }

    let is_stored = node.ledger.read().own_document(&list) == Some(seen.as_str());
    if !is_stored {
        let change = DocumentChange::put(list, seen, Some(Owner::Schedule(watch.workflow.clone())));
        propose(Record::DocumentChanged(Box::new(change))).await?;
    }
    Ok(())
}
