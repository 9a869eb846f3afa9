//! Finds the secrets that earlier steps may have written into the files of a step.

use crate::definition::Step;
use crate::run::state::{Source, StepState, groups_of};
use crate::run::versions::Versions;
use relais_protocol::jobs::file::{FileHash, JobFile};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::JobSpec;
use std::collections::BTreeSet;

/// What to look for, and where.
pub struct EarlierSecrets {
    /// The secrets of all steps before it that keep files. So it does not matter through how many files a secret has passed.
    pub names: BTreeSet<String>,
    /// Its files, without those of its definition.
    pub kept_files: Vec<JobFile>,
}

impl EarlierSecrets {
    /// Returns `None` unless the job is a step that has got files from a step with a secret.
    #[must_use]
    pub fn of(source: &impl Source, versions: &Versions, job: &Job) -> Option<Self> {
        let stored = job.role().step()?;
        let run = source.ledger().job(stored.run.id)?;
        let workflow = versions.of(source, &run.spec).ok()?;
        let step = workflow.steps.iter().find(|step| step.name == stored.name)?;

        let written = step.written_job().files.unwrap_or_default();
        let own: BTreeSet<FileHash> = written
            .items()
            .filter_map(|file| Some(serde_json::from_str::<JobFile>(file.text()).ok()?.sha256))
            .collect();
        let mut kept_files = job.spec.fields.files()?.clone();
        kept_files.retain(|file| !own.contains(&file.sha256));
        if kept_files.is_empty() {
            return None;
        }

        let earlier = workflow.steps.iter().zip(&step.before).filter(|(_, is_before)| **is_before);
        let names: BTreeSet<String> = earlier.flat_map(|(other, _)| secrets_of(source, &run, other)).collect();
        (!names.is_empty()).then_some(Self { names, kept_files })
    }
}

/// Returns the secrets of a step, if it keeps files. Its jobs tell, because they may be from an older version of the workflow.
pub fn secrets_of(source: &impl Source, run: &Job, step: &Step) -> Vec<String> {
    let job = StepState::read(&source.ledger(), run, step).job;
    let groups = groups_of(source, run, step);

    let mut specs: Vec<&JobSpec> = groups.iter().map(|group| &group.spec.spec).collect();
    if let Some(job) = &job {
        specs.push(&job.spec);
    }
    specs.retain(|spec| spec.role().step().is_some_and(|step| !step.keep.is_empty()));

    specs.into_iter().flat_map(JobSpec::secret_names).collect()
}
