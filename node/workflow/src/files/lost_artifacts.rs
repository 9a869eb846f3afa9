//! Locates the large artifacts of a step, and repeats the steps that made them if they are lost.
//!
//! A step is repeated only if Relais would also repeat it after its node died in the middle of it, and if no other step has finished
//! its work with the lost version. The run then continues as if the first attempt had been lost.

use super::place::Place;
use crate::definition::Step;
use crate::run::holders::{held_before, held_by};
use crate::run::state::{Progress, Source, StepState, last_jobs_of};
use crate::run::versions::Versions;
use relais_protocol::jobs::file::FileHash;
use relais_protocol::jobs::job::Job;
use relais_protocol::record::Record;
use relais_protocol::workflows::artifacts::HeldArtifact;
use relais_protocol::workflows::workflow::{RunChange, RunRecord};

/// Each repetition adds two to a job's `rerun`: one when the job is discarded, and one when it is replaced.
const RERUN_MAX: u16 = 2 * 3;

fn place_of(source: &impl Source, versions: &Versions, job: &Job) -> Result<Place, String> {
    Place::all_of(source, versions, job)?.into_iter().next().ok_or_else(|| "its run was deleted".to_owned())
}

/// Returns the artifacts that the steps before a job left on their nodes.
///
/// # Errors
/// If the job's run or its definition is gone.
pub fn locate(source: &impl Source, versions: &Versions, job: &Job) -> Result<Vec<HeldArtifact>, String> {
    let place = place_of(source, versions, job)?;
    Ok(Vec::from_iter(held_before(source, &place.workflow, &place.run, place.step())))
}

/// Returns the records that repeat the steps which made these files, and the unfinished steps after those.
///
/// # Errors
/// Why that isn't safe, and what to do instead.
pub fn repeat_makers(
    source: &impl Source,
    versions: &Versions,
    job: &Job,
    lost: &[FileHash],
) -> Result<Vec<Record>, String> {
    let place = place_of(source, versions, job)?;
    let Place { run, workflow, position } = &place;
    let made_lost_file = |at: &usize| {
        let step = &workflow.steps[*at];
        let is_lost = |job: Job| held_by(&job).iter().any(|held| lost.contains(&held.file));
        place.step().before[*at] && step.keeps_files() && last_jobs_of(source, run, step).any(is_lost)
    };
    let makers: Vec<usize> = workflow.order.iter().copied().filter(made_lost_file).collect();
    let first = &workflow.steps[*makers.first().unwrap_or(position)].name;

    let mut records = Vec::new();
    for &at in &workflow.order {
        let step = &workflow.steps[at];
        let is_affected = at == *position || makers.iter().any(|maker| at == *maker || step.before[*maker]);
        let state = StepState::read(&source.ledger(), run, step);
        if !is_affected || state.progress == Progress::Pending {
            continue;
        }

        let job = repeatable_job(run, step, state, makers.contains(&at)).map_err(|why| {
            format!(
                "`{first}` wasn't repeated, because `{}` {why}. If that is safe, run `relais retry {} --from {first}`",
                step.name, run.id
            )
        })?;
        let change = RunChange::Discard(job.id, job.rerun);
        records.push(Record::Run(Box::new(RunRecord {
            run: run.id,
            round: run.rerun,
            cancels: run.cancels(),
            change,
        })));
    }
    Ok(records)
}

fn repeatable_job(run: &Job, step: &Step, state: StepState, is_maker: bool) -> Result<Job, &'static str> {
    let job = state.job.ok_or("has items")?;
    let is_of_this_round = run.round_of(&step.name) == run.rerun && run.reused_from(&step.name).is_none();
    match state.progress {
        _ if run.cancel.is_some() => Err("belongs to a run that is being cancelled"),
        _ if !is_of_this_round => Err("ran before this retry or trial"),
        _ if job.rerun >= RERUN_MAX => Err("was already repeated three times"),
        Progress::Skipped(_) => Ok(job),
        Progress::Succeeded | Progress::Failed | Progress::Cancelled | Progress::Broken if !is_maker => {
            Err("has already ended, and may have used the lost version")
        }
        _ if step.runs_at_most_once() => Err("must not run twice"),
        _ if step.copy().is_some_and(|copy| copy.cursor.is_some()) => Err("advances a cursor"),
        _ if !step.kind().needs_worker() => Err("is waiting"),
        _ => Ok(job),
    }
}
