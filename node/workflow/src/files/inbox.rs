//! Tells a copy about the files that its run takes from an inbox.

use super::place::Place;
use crate::definition::inbox::{Filing, Inbox};
use crate::definition::{Step, params};
use crate::run::filed::filings;
use crate::run::state::{Source, StepState, item_of};
use crate::run::versions::Versions;
use relais_core::ledger::Ledger;
use relais_formats::{CopySpec, EarlierRead, FilingTask, InboxDelivery, InboxTask, KnownFile};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::state::JobState;

/// `is_removed_later` says whether a later step moves or deletes the files that the copy reads.
///
/// # Errors
/// If a definition can't be read.
pub fn inbox_task(
    source: &impl Source,
    versions: &Versions,
    job: &Job,
    spec: &CopySpec,
    is_removed_later: bool,
) -> Result<InboxTask, String> {
    let places = Place::all_of(source, versions, job)?;
    let Some((place, inbox)) = places.iter().find_map(|place| Some((place, place.workflow.inbox.as_ref()?))) else {
        // If a run fails between its load and its move, the next run finds the same files.
        let delivery = is_removed_later.then(|| delivery(&source.ledger(), &places, job, spec, None));
        return Ok(InboxTask { delivery: delivery.flatten(), ..InboxTask::default() });
    };
    let path = params::stored(&place.run.spec).get(&inbox.param).as_str().unwrap_or_default().into_owned();
    let version = place.run.spec.fields.trigger_file();

    if let Some(outcome) = places[0].step().filing {
        let filing = FilingTask {
            name: inbox.name_of(&path).to_owned(),
            spare_folder: place.run.id.to_string(),
            moved_size: version.filter(|_| job.attempts.len() > 1).map(|version| version.size),
            read_earlier: earlier_read(&source.ledger(), place, inbox).filter(|_| outcome == Filing::Done),
        };
        return Ok(InboxTask { filing: Some(filing), ..InboxTask::default() });
    }

    // Whoever starts a run by hand wants the file to be processed as it is.
    let Some(version) = version else { return Ok(InboxTask::default()) };
    let reads_inbox = spec.from.connection() == Some(&inbox.connection);
    Ok(InboxTask {
        required: reads_inbox.then(|| KnownFile { path: path.clone(), version: version.hash.clone() }),
        delivery: delivery(&source.ledger(), &places, job, spec, Some(path)),
        filing: None,
    })
}

/// Returns the first step whose reading of the run's file dates from a round that has filed it.
fn earlier_read(ledger: &Ledger, place: &Place, inbox: &Inbox) -> Option<EarlierRead> {
    let reads_file = |step: &&Step| step.filing.is_none() && step.copy().is_some_and(|copy| inbox.is_read_by(copy));
    let success_of = |step: &Step| {
        let job = StepState::read(ledger, &place.run, step).job.filter(|job| job.state == JobState::Succeeded)?;
        // A step that was marked as done has read nothing.
        (!job.attempts.is_empty()).then(|| (job.finished_at, step.name.clone()))
    };
    let (read_at, step) = place.earlier_steps().filter(reads_file).filter_map(success_of).min()?;

    let (_, result) = filings(ledger, &place.run).into_iter().find(|(filed_at, _)| *filed_at >= read_at)?;
    Some(EarlierRead { step, version: result.get(FilingTask::VERSION).as_str()?.into_owned() })
}

fn delivery(
    ledger: &Ledger,
    places: &[Place],
    job: &Job,
    spec: &CopySpec,
    path: Option<String>,
) -> Option<InboxDelivery> {
    let load = spec.load().filter(|load| !load.replace && !spec.is_incremental())?;
    // After "delete the day's rows", skipping a file that was sent again would leave a gap.
    let may_remove_rows = |step: &Step| {
        let connection = step.sql().map(|sql| &sql.fields.connection);
        connection.is_some_and(|name| name.has_expression() || name.as_str().as_deref() == spec.to.connection())
    };
    if places.iter().flat_map(Place::earlier_steps).any(may_remove_rows) {
        return None;
    }

    let own = &places[0];
    let item = item_of(job).map(|(_, item)| item);
    let is_earlier_success = |other: Job| {
        let is_same_step = other.role().step().is_some_and(|step| step.name == own.step().name);
        is_same_step && other.state == JobState::Succeeded && item_of(&other).map(|(_, item)| item) == item
    };
    Some(InboxDelivery {
        key: serde_json::json!(["inbox", ledger.first_name(&own.workflow.name), own.step().name, item, load.table])
            .to_string(),
        path,
        is_repeated: own.run.rerun > 0 && ledger.step_jobs(own.run.id, JobKind::Copy).any(is_earlier_success),
    })
}
