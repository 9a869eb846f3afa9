//! The dispatcher's part in [cursors]: it lists those of earlier versions, and lets copies take turns.

use crate::base::node::Node;
use relais_formats::{CopySpec, Payload};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_workflow::{Versions, cursors};
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

/// Adds the cursors that earlier versions created to the list of cursors.
pub(crate) async fn discover(node: Arc<Node>) {
    loop {
        let shared = node.clone();
        let search = move || cursors::discover(&|| shared.ledger.read(), &Versions::default());
        let records = match tokio::task::spawn_blocking(search).await.unwrap_or_else(|panic| Err(panic.to_string())) {
            Ok(records) => records,
            Err(why) => {
                return tracing::warn!("some cursors won't be listed until their workflows next run, because {why}");
            }
        };
        if node.commit_here(records).await.is_ok() {
            return;
        }
        node.next_tick(INTERVAL).await;
    }
}

/// Returns a job that has begun to copy with the same cursor before this one, and still runs. Both would take the same data.
pub(crate) fn job_before(node: &Node, versions: &Versions, job: &Job, spec: &CopySpec) -> Option<JobId> {
    let source = || node.ledger.read();
    let name = cursors::name_of(&source, versions, job, spec)?;
    let turn = |job: &Job| (job.attempts.last().map(|attempt| attempt.started_at), job.id);

    let ledger = node.ledger.read();
    let definition_of = |job: &Job| {
        let run = job.role().step().map(|step| &step.run).or(job.role().scheduled());
        run.map(|run| ledger.current_name(&run.schedule).to_owned())
    };
    let running = ledger
        .nodes()
        .flat_map(|row| ledger.running_on(row.id))
        .filter_map(|(id, fence)| ledger.running_job(id, fence));
    let is_rival = |other: &Job| {
        // A named cursor belongs to its queue, but follows a definition that moves to another one.
        let is_same_definition = definition_of(job).is_some() && definition_of(other) == definition_of(job);
        let may_share = is_same_definition || spec.cursor_name().is_some() && other.spec.queue == job.spec.queue;
        other.spec.kind() == JobKind::Copy && turn(other) < turn(job) && may_share
    };
    let rivals: Vec<Job> = running.filter(|(other, _)| is_rival(other)).map(|(other, _)| other.clone()).collect();
    drop(ledger);

    let has_same_cursor = |other: &&Job| match Payload::parse(&other.spec.payload) {
        Ok(Payload::Copy(copy)) => cursors::name_of(&source, versions, other, &copy).as_ref() == Some(&name),
        _ => false,
    };
    rivals.iter().find(has_same_cursor).map(|other| other.id)
}
