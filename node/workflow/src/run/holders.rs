//! Finds the nodes that hold the large artifacts of a step's earlier steps.

use crate::definition::{Step, Workflow};
use crate::run::state::{Source, each_job_of};
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::file::JobFile;
use relais_protocol::jobs::job::{AttemptOutcome, Job};
use relais_protocol::workflows::artifacts::HeldArtifact;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the artifacts that a job left on its node. A file that it only passed on stays with the step that made it.
pub fn held_by(job: &Job) -> Vec<HeldArtifact> {
    // A late result can come from an earlier attempt than the last.
    let succeeded = job
        .attempts
        .iter()
        .rfind(|attempt| attempt.end.as_ref().is_some_and(|end| end.outcome == AttemptOutcome::Succeeded));
    let Some((attempt, run)) = succeeded.or(job.attempts.last()).zip(job.workflow_run_id()) else { return Vec::new() };

    let was_received =
        |file: &JobFile| job.spec.files().iter().any(|other| other.is_outside() && other.sha256 == file.sha256);
    let made = job.kept_files().iter().filter(|file| file.is_on_node() && !was_received(file));
    made.map(|file| HeldArtifact { file: file.sha256, node: attempt.node, run }).collect()
}

pub(crate) fn held_before(source: &impl Source, workflow: &Workflow, run: &Job, step: &Step) -> BTreeSet<HeldArtifact> {
    let mut held = BTreeSet::new();
    let earlier =
        workflow.steps.iter().zip(&step.before).filter(|(other, is_before)| **is_before && other.keeps_files());
    for (other, _) in earlier {
        // The visitor returns no error.
        _ = each_job_of(source, run, other, |job| {
            held.extend(held_by(&job));
            Ok(())
        });
    }
    held
}

/// Returns the node that would have to fetch the fewest bytes of these files.
pub(crate) fn best_node(held: &BTreeSet<HeldArtifact>, files: &[JobFile]) -> Option<NodeId> {
    let sizes: BTreeMap<_, _> = files.iter().map(|file| (file.sha256, file.size)).collect();
    let mut bytes = BTreeMap::<NodeId, u64>::new();
    for artifact in held {
        *bytes.entry(artifact.node).or_default() += sizes.get(&artifact.file).copied().unwrap_or(0);
    }
    bytes.into_iter().max_by_key(|(_, bytes)| *bytes).map(|(node, _)| node)
}
