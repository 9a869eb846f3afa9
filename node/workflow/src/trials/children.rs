//! The children of a trial are trials. Their definitions and files travel with the first run.

use super::reuse::{self, Earlier};
use crate::run::state::Source;
use crate::run::versions::Versions;
use relais_protocol::fields::{Fields, field};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::queues::queue::QueuePattern;
use relais_protocol::record::Submit;
use relais_protocol::schedules::schedule::{Overlap, Schedule};
use relais_protocol::workflows::link::LinkedRun;
use relais_protocol::workflows::trial::{Trial, TrialChild};

/// Gives a trial the definition of a child. Its run holds the files, so that they are still there when the child starts.
pub fn add(run: &mut JobSpec, trial: &mut Trial, child: &Schedule) {
    let Some(version) = child.definition().version() else { return };
    let mut files = [run.files(), child.job.files()].concat();
    files.sort_unstable();
    files.dedup();
    run.fields.set(field::Files(files));

    let described = TrialChild {
        version: version.clone(),
        queue: child.job.queue.clone(),
        links: child.job.fields.links().cloned(),
        timeout_ms: child.job.fields.timeout().copied(),
        is_exclusive: child.overlap != Overlap::Allow,
    };
    trial.children.insert(version.workflow.clone(), described);
}

/// Returns the job that the child's workflow would have if it were stored.
pub(crate) fn spec_of(parent: &Job, child: &TrialChild) -> JobSpec {
    let mut spec = JobSpec {
        name: child.version.workflow.clone(),
        queue: child.queue.clone(),
        options: None,
        fields: Fields::of(field::Files(parent.spec.files().to_vec())),
        ..(*parent.spec).clone()
    };
    spec.make_run(child.version.clone(), Vec::new());
    spec.fields.extend(child.links.clone().map(field::Links));
    spec.fields.extend(child.timeout_ms.map(field::Timeout));
    spec
}

/// Returns the child that the same call has in the run from which the parent goes on.
fn earlier_child(source: &impl Source, parent: &Job, wait: &Job) -> Option<Job> {
    let result = parent.reused_result_of(&wait.role().step()?.name)?;
    result.rounds.iter().rev().find_map(|(run, round)| source.ledger().job(wait.child_id_in(*run, *round)?))
}

/// Returns the submit of a child whose workflow has the job `spec`.
pub(crate) fn start(
    source: &impl Source,
    versions: &Versions,
    parent: &Job,
    wait: &Job,
    mut spec: JobSpec,
    run: LinkedRun,
) -> Result<Submit, String> {
    let mut trial = Trial::default();
    if let Some(earlier) = earlier_child(source, parent, wait) {
        // Somebody may have continued that child alone, with a version in other queues.
        if !earlier.spec.queues().all(|queue| parent.spec.queues().any(|own| own == queue)) {
            return Err(
                "the sub-workflow run that this step started earlier now uses a different queue; run this step \
                 on its own with --step"
                    .to_owned(),
            );
        }

        let old = versions.of(source, &earlier.spec)?;
        let new = versions.of(source, &spec)?;
        trial = reuse::plan(source, &new, Some(Earlier { run: &earlier, workflow: &old }), None)?.trial;
        spec.fields.extend(earlier.spec.fields.last_success_time().copied().map(field::LastSuccessTime));
    }

    trial.time_zone = Some(run.time_zone);
    if let Some(above) = parent.spec.fields.trial() {
        trial.environment.clone_from(&above.environment);
        trial.leaves_cursors = above.leaves_cursors;
        if spec.fields.links().is_some() {
            trial.children.clone_from(&above.children);
        }
    }

    let timeout_ms = spec.fields.timeout().copied().into_iter().chain(run.timeout_ms).min();
    spec.fields.extend(timeout_ms.map(field::Timeout));
    spec.fields.set(field::StartedBy(Box::new(run.started_by)));
    spec.fields.set(field::Trial(Box::new(trial)));
    spec.set_tried(&Fields::of(field::Params(run.params)), run.time);
    spec.add_queues(parent.spec.queues().filter_map(|queue| QueuePattern::parse(queue).ok()));
    Ok(Submit { id: run.id, spec, body_hash: 0, submitted_by: format!("run/{}", parent.id) })
}
