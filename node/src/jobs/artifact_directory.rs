//! The dispatcher's answers about the artifacts that nodes hold. They all follow from the ledger, so they survive a failover.

use crate::base::node::Node;
use crate::jobs::earlier_deliveries;
use relais_core::ledger::Ledger;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::state::StateName;
use relais_protocol::message::Reply;
use relais_protocol::workflows::artifacts::{ArtifactAnswer, ArtifactCall, ArtifactNeed};
use relais_workflow::Versions;
use relais_workflow::files::lost_artifacts;
use relais_workflow::run::holders::held_by;
use std::collections::BTreeSet;

pub(crate) async fn answer(
    node: &Node,
    versions: &Versions,
    from: NodeId,
    call: ArtifactCall,
) -> Result<Reply, String> {
    let source = || node.ledger.read();
    let answer = match call {
        ArtifactCall::Piece(..) => return Err("only the holder has the pieces of an artifact".to_owned()),
        ArtifactCall::Needs(runs) => {
            ArtifactAnswer::Needs(runs.into_iter().map(|run| need_of(&source(), run)).collect())
        }
        ArtifactCall::Locate(job, fence, files) => {
            let job = running_on(&source(), from, job, fence)?;
            let mut held = lost_artifacts::locate(&source, versions, &job)?;
            if files.iter().any(|file| held.iter().all(|held| held.file != *file)) {
                held.extend(earlier_deliveries::copies_of_run(&source(), &job).iter().flat_map(held_by));
            }
            held.retain(|held| files.contains(&held.file));
            ArtifactAnswer::Holders(held)
        }
        ArtifactCall::Lost(job, fence, files) => {
            let job = running_on(&source(), from, job, fence)?;
            match lost_artifacts::repeat_makers(&source, versions, &job, &files) {
                Ok(records) => {
                    tracing::warn!(job = %job.id, "a step's large artifacts are lost; repeating the steps that made them");
                    node.commit_here(records).await?;
                    ArtifactAnswer::Repeating
                }
                Err(why) => ArtifactAnswer::Irreplaceable(why),
            }
        }
    };
    Ok(Reply::Artifacts(answer))
}

fn running_on(ledger: &Ledger, node: NodeId, job: JobId, fence: Fence) -> Result<Job, String> {
    let running = ledger.running_job(job, fence).filter(|(_, runs_on)| *runs_on == node);
    running.map(|(job, _)| job.clone()).ok_or_else(|| "the attempt was abandoned".to_owned())
}

fn need_of(ledger: &Ledger, run: JobId) -> ArtifactNeed {
    // A paused cluster may have been restored from a backup that lacks the run.
    let may_lack_runs = ledger.settings().paused || ledger.is_merge_pending();
    let Some(run) = ledger.job(run) else {
        return if may_lack_runs { ArtifactNeed::Useful } else { ArtifactNeed::Obsolete };
    };

    // A parent's retry can start a new child that delivers the same files again.
    let states: Vec<StateName> =
        ledger.ancestors(&run).map(|above| above.state.name()).chain([run.state.name()]).collect();
    if !run.state.is_terminal() {
        ArtifactNeed::InUse
    } else if run.spec.fields.trial().is_some()
        || states.iter().any(|state| *state != StateName::Succeeded)
        || has_unused_files(ledger, run.id)
    {
        ArtifactNeed::Useful
    } else {
        ArtifactNeed::Obsolete
    }
}

/// A file that no step received is the run's product, such as a backup that somebody will download.
fn has_unused_files(ledger: &Ledger, run: JobId) -> bool {
    let (mut made, mut received) = (BTreeSet::new(), BTreeSet::new());
    for job in JobKind::ALL.into_iter().flat_map(|kind| ledger.step_jobs(run, kind)) {
        made.extend(held_by(&job).into_iter().map(|held| held.file));
        received.extend(job.spec.files().iter().map(|file| file.sha256));
    }
    !made.is_subset(&received)
}
