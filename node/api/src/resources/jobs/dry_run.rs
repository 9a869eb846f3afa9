//! Submits with `dry_run=true`: all checks, and no change.

use crate::http::problem::Problem;
use crate::http::response::{HandlerResult, Response};
use crate::resources::jobs::files::check_features;
use crate::{Api, queue_access, read};
use relais_protocol::record::{Outcome, Record};
use relais_spec::Warning;
use serde::Serialize;
use std::collections::HashSet;
use utoipa::ToSchema;

/// The response to a valid submission with `dry_run=true`.
#[derive(Serialize, ToSchema)]
pub(crate) struct DryRun {
    /// Always true.
    dry_run: bool,
    /// Warnings about possible mistakes in the request.
    warnings: Vec<Warning>,
}

/// Returns for each record the refusal that the ledger would give now, or [`Outcome::Done`].
pub(crate) async fn outcomes(api: &Api, records: &[Record]) -> Result<Vec<Outcome>, Problem> {
    read::refresh(api, false).await;
    check_features(api, records)?;
    let (mut coming, mut outcomes) = (HashSet::new(), Vec::new());
    for record in records {
        let Record::Submit(submit) = record else { continue };
        let refusal = api.backend.ledger().would_refuse(submit, |parent| coming.contains(&parent));
        coming.extend(refusal.is_none().then_some(submit.id));
        outcomes.push(refusal.map_or(Outcome::Done, Outcome::Refused));
    }
    queue_access::hide_foreign_jobs(api, &mut outcomes).await;
    Ok(outcomes)
}

/// Answers the dry run of a job or a group.
pub(crate) async fn respond(api: &Api, record: Record, warnings: Vec<Warning>) -> HandlerResult {
    match outcomes(api, &[record]).await?.pop() {
        Some(Outcome::Refused(refusal)) => Err(refusal.into()),
        _ => Response::json(&DryRun { dry_run: true, warnings }),
    }
}
