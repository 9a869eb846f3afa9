//! Finds the files that a run has listed or read before a step deletes them. A sender may have replaced one since, above all
//! while a failed run waited to be continued.

use crate::definition::{Step, StepKind, Workflow};
use crate::run::state::{Source, each_job_of};
use crate::run::versions::Versions;
use relais_formats::{FileAction, FilesSpec, LastSeen, PayloadFields};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::JobState;
use relais_spec::json::Json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The step of a job, or a call that has led to it.
struct Place {
    run: Job,
    workflow: Arc<Workflow>,
    position: usize,
}

impl Place {
    /// Returns the steps of this kind that come before it, the latest first.
    fn steps_before(&self, kind: StepKind) -> impl Iterator<Item = (&Job, &Step)> {
        let steps = &self.workflow.steps;
        let earlier = self.workflow.order.iter().rev().filter(|at| steps[self.position].before[**at]);
        earlier.map(|at| (&self.run, &steps[*at])).filter(move |(_, step)| step.kind() == kind)
    }
}

/// Returns those among the files of a job, by path. The runs above a child count, too.
///
/// # Errors
/// If a definition or a result can't be read.
pub fn read_files(
    source: &impl Source,
    versions: &Versions,
    job: &Job,
    spec: &FilesSpec,
) -> Result<BTreeMap<String, LastSeen>, String> {
    let mut files = BTreeMap::new();
    let places = places_of(source, versions, job)?;

    // A list knows the exact version, so it goes first.
    for kind in [StepKind::List, StepKind::Copy] {
        for (run, step) in places.iter().flat_map(|place| place.steps_before(kind)) {
            each_job_of(source, run, step, |reader| {
                for (path, seen) in seen_by(&reader, &spec.connection)? {
                    if spec.takes(&path) {
                        files.entry(path).or_insert(seen);
                    }
                }
                Ok(())
            })?;
        }
        if spec.pattern.is_none() && !files.is_empty() {
            break;
        }
    }
    Ok(files)
}

fn places_of(source: &impl Source, versions: &Versions, job: &Job) -> Result<Vec<Place>, String> {
    let mut places = Vec::new();
    let mut next = job.role().step().map(|step| (step.run.id, step.name.clone()));

    while let Some((id, name)) = next {
        let Some(run) = source.ledger().job(id) else { break };
        let workflow = versions.of(source, &run.spec)?;
        next = run.parent().map(|parent| (parent.run, parent.step.clone()));
        places.push(Place { position: workflow.position(&name)?, run, workflow });
    }
    Ok(places)
}

fn seen_by(job: &Job, connection: &str) -> Result<Vec<(String, LastSeen)>, String> {
    let (JobState::Succeeded, Some(finished_at)) = (&job.state, job.finished_at) else { return Ok(Vec::new()) };
    let parse = |json: &str| Json::parse(json).map_err(|error| format!("job {} can't be read: {error}", job.id));
    let text_of = |value: Json| Some(value.as_str()?.into_owned());

    match PayloadFields::of(parse(&job.spec.payload)?) {
        PayloadFields::Copy(copy) if copy.from.end.connection.as_str().as_deref() == Some(connection) => {
            let path = copy.from.end.path.get().ok();
            return Ok(path.map(|path| (path, LastSeen::ReadAt(finished_at))).into_iter().collect());
        }
        PayloadFields::Files(FileAction::List, list)
            if list.files.connection.as_str().as_deref() == Some(connection) => {}
        _ => return Ok(Vec::new()),
    }

    let result = parse(job.result.as_deref().unwrap_or("null"))?;
    let (paths, versions) = (result.get("files"), result.get("versions"));
    let versions = versions.items().filter_map(text_of).map(LastSeen::Version);
    Ok(paths.items().filter_map(text_of).zip(versions).collect())
}
