//! Limits secrets, connections and channels without a scope to the queues that use them, once the cluster has teams.
//!
//! Such definitions predate the first team, or version 0.10.0. A deliberately shared one has the scope `*`, and is left alone.

use super::uses::{needed_by, secrets_of};
use crate::backend::Backend;
use crate::commit::wait_until_applied;
use crate::http::problem::Problem;
use crate::queue_access::in_words;
use crate::{Api, audit, read};
use relais_core::ledger::Ledger;
use relais_protocol::access::document::{Document, DocumentChange, DocumentId, DocumentKind};
use relais_protocol::access::guard::Guard;
use relais_protocol::feature::Feature;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::queues::queue::QueuePattern;
use relais_protocol::record::{Outcome, Record};
use relais_spec::access::{NO_QUEUE, names_any};
use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// How many jobs are read while the ledger is locked.
const JOBS_PER_PAGE: usize = 500;

type Needs = BTreeSet<(DocumentId, QueueName)>;

/// Runs as long as the API does. This covers the end of an upgrade, a restored backup, and teams that arrive through sign-on.
pub async fn keep_definitions_scoped(api: Weak<Api>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(api) = api.upgrade() else { return std::future::pending().await };
        let cluster = api.backend.response_metadata();
        if cluster.dispatcher.as_ref() == Some(&cluster.node)
            && let Err(problem) = limit_unscoped(&api).await
        {
            tracing::warn!(?problem, "could not limit the definitions without a scope; trying again");
        }
    }
}

/// Returns the definitions that it has limited, each with its new scope.
pub(crate) async fn limit_unscoped(api: &Api) -> Result<Vec<(DocumentId, Vec<QueuePattern>)>, Problem> {
    if unscoped(&api.backend.ledger()).is_empty() {
        return Ok(Vec::new());
    }
    read::refresh(api, false).await.require_current()?;

    let (backend, uses) = (api.backend.clone(), api.uses.clone());
    let needs = read::in_turn(api, move || {
        let mut needs = uses.needed_by_definitions(&*backend);
        needs.extend(needed_by_stored_jobs(&*backend));
        needs
    });
    let needs = needs.await?;

    let mut limited = Vec::new();
    let ids = unscoped(&api.backend.ledger());
    for id in ids {
        let Some((guard, change)) = plan(&api.backend.ledger(), &id, &needs) else { continue };
        let queues = change.content.as_ref().map(|content| content.queues.clone()).unwrap_or_default();

        let (target, record) = (format!("{id} to {}", in_words(&queues)), Record::DocumentChanged(Box::new(change)));
        let committed = audit::propose_own(api, "limitDefinition", target.clone(), guard, record).await?;
        wait_until_applied(api, committed.index).await;
        if committed.outcomes.each == [Outcome::Done] {
            tracing::info!("limited the {target}");
            limited.push((id, queues));
        }
    }
    Ok(limited)
}

/// Connections come before secrets: until a connection has a scope, its jobs need access to its secrets too.
fn unscoped(ledger: &Ledger) -> Vec<DocumentId> {
    if !Feature::ClosedAccess.is_in(ledger.rules()) || ledger.team_queues().is_empty() {
        return Vec::new();
    }

    let kinds = [DocumentKind::Connection, DocumentKind::Channel, DocumentKind::Secret];
    let all = kinds.into_iter().flat_map(|kind| ledger.documents(kind));
    all.filter(|(_, stored)| stored.queues.is_empty()).map(|(row, _)| row.id.clone()).collect()
}

/// Applications that submit single jobs have no definition, so the history is the only record of what they need.
fn needed_by_stored_jobs(backend: &dyn Backend) -> Needs {
    let mut needs = Needs::new();
    let mut newest = Some(JobId(u128::MAX));
    while let Some(to) = newest {
        let page = backend.ledger().jobs_between(JobId(0), to, JOBS_PER_PAGE);
        needs.extend(page.iter().filter(|job| names_any(&job.spec)).flat_map(|job| needed_by(&job.spec)));
        newest = page.last().and_then(|oldest| oldest.id.0.checked_sub(1)).map(JobId);
    }
    needs
}

fn plan(ledger: &Ledger, id: &DocumentId, needs: &Needs) -> Option<(Guard, DocumentChange)> {
    let (row, stored) = ledger.document(id).filter(|(_, stored)| stored.queues.is_empty())?;

    // A scope lets a connection use its secrets from any of those queues, so it must not include one that they exclude.
    let secrets = if id.kind == DocumentKind::Connection { secrets_of(stored) } else { BTreeSet::new() };
    let secrets: Vec<&Document> = secrets.iter().filter_map(|secret| Some(ledger.document(secret)?.1)).collect();
    let users = needs.iter().filter(|(needed, queue)| needed == id && secrets.iter().all(|one| one.is_open_to(queue)));

    let mut queues: Vec<QueuePattern> = users.map(|(_, queue)| queue.clone().into()).collect();
    if queues.is_empty() {
        queues.extend(QueuePattern::parse(NO_QUEUE));
    }

    // A secret's value is sealed for its version.
    let version = if id.kind == DocumentKind::Secret { row.version } else { ledger.next_version(id) };
    let content = Some(Document { queues, ..stored.clone() });
    let guard = Guard { premises: vec![ledger.same_document(id.clone())], request: None };
    Some((guard, DocumentChange { id: id.clone(), version, content, fields: Default::default() }))
}
