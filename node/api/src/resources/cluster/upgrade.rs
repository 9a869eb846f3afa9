//! How far back the cluster can go, and the end of an upgrade.

use crate::commit::commit_and_wait;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::response::{HandlerResult, Response};
use crate::{Api, audit, read, schema};
use relais_core::ledger::Ledger;
use relais_protocol::feature::{RULES, version_of};
use serde::Serialize;
use utoipa::ToSchema;

/// The state of the last upgrade.
#[derive(Serialize, ToSchema)]
#[schema(as = Upgrade)]
pub(crate) struct UpgradeView {
    /// Whether the cluster uses all features of this node's version.
    finished: bool,
    /// The oldest version that the cluster's nodes can run.
    oldest_version: String,
    /// When the upgrade will finish automatically. Null if it has already finished, or if some nodes are still running an earlier
    /// version.
    finishes_at: Option<schema::Time>,
}

impl UpgradeView {
    pub(super) fn of(ledger: &Ledger) -> Self {
        let rules = ledger.rules();
        let finishes_at = ledger.upgrade_finishes_at().map(schema::Time);
        Self { finished: rules == RULES, oldest_version: version_of(rules), finishes_at }
    }
}

/// `POST /v1/cluster:finish-upgrade`. If the upgrade is finished already, nothing changes.
pub(crate) async fn finish(api: &Api) -> HandlerResult {
    read::refresh(api, false).await;
    let record = api.backend.ledger().finish_upgrade();
    if let Some(record) = record {
        commit_and_wait(api, record).await?;
    } else {
        let refused = |why| Problem::new(ProblemKind::Conflict, format!("can't finish the upgrade: {why}"));
        api.backend.ledger().check_rules(RULES, api.backend.now()).map_err(refused)?;
        audit::nothing_changed();
    }
    Response::json(&UpgradeView::of(&api.backend.ledger()))
}
