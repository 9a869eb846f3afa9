//! The history of a service's deploys, and going back to one of them.

use super::deploy_view::DeployView;
use super::view::definition;
use super::{edit, find, result};
use crate::commit::commit_and_wait;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::resources::definitions::uses;
use crate::{Api, queue_access};
use actix_web::http::StatusCode;
use relais_protocol::record::Record;
use relais_protocol::schedules::schedule::ScheduleRow;
use relais_protocol::services::deploy::{Deploy, DeployCause, DeployState, last_good};
use relais_spec::{Warning, json};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub(crate) struct DeployPage {
    /// The deploys, newest first.
    deploys: Vec<DeployView>,
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct RollbackRequest {
    /// The deploy number to roll back to. Defaults to the last successful deploy with a different definition.
    to: Option<u32>,
}

/// `GET /v1/services/{name}/deploys`. A limited token does not see those from the service's time in another queue.
pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let (row, freshness) = find(api, request).await?;
    let view = |deploy: &Deploy| {
        let schedule =
            deploy.revision.restored_in(&row.schedule).filter(|then| request.caller.may_use_job(&then.job))?;
        Some(DeployView::of(deploy).with_definition(definition(&schedule)))
    };

    let deploys = row.deploys().iter().rev().filter_map(view).collect();
    Ok(Response::json(&DeployPage { deploys })?.with_staleness(freshness.stale_ms))
}

fn target_of(row: &ScheduleRow, number: Option<u32>) -> Option<Deploy> {
    let mut candidates = row.deploys().to_vec();
    if let Some(number) = number {
        return candidates.into_iter().find(|deploy| deploy.number == number);
    }

    // A rollback in the middle of a restart stops that restart. Otherwise it would be no use to go back to the same.
    let newest = candidates.pop()?;
    if newest.state != DeployState::Running || newest.cause != DeployCause::Restart {
        candidates.retain(|deploy| !deploy.revision.runs_the_same_as(&newest.revision));
    }
    last_good(&candidates).cloned()
}

/// `POST /v1/services/{name}:rollback`.
pub(crate) async fn roll_back(api: &Api, request: &Request) -> HandlerResult {
    let RollbackRequest { to } = json::read_optional(&request.body)?;
    let (row, freshness) = find(api, request).await?;
    freshness.require_current()?;

    let name = &row.schedule.name;
    let refused =
        |why: String| Problem::new(ProblemKind::Conflict, format!("{why}; see `relais services history {name}`"));

    // A script that answers a failed deploy with a rollback must not go back twice.
    if to.is_none()
        && let Some(DeployCause::AutomaticRollback(number)) = row.deploys().last().map(|newest| newest.cause)
    {
        let detail = format!(
            "the service already rolled back to deploy {number} automatically, so nothing was changed; to roll back further, \
             specify a deploy"
        );
        crate::audit::nothing_changed();
        return result(api, name, StatusCode::OK, vec![Warning::new("", detail)]);
    }

    let target =
        target_of(&row, to).and_then(|deploy| Some((deploy.number, deploy.revision.restored_in(&row.schedule)?)));
    let Some((number, restored)) = target else {
        return Err(refused(match to {
            Some(number) => format!("the service has no deploy {number}"),
            None => "the service has no earlier successful deploy with a different definition".to_owned(),
        }));
    };

    queue_access::check_run(&request.caller, &restored.job)?;
    edit::check_with(&api.backend.ledger(), &[(name.to_string(), restored.definition().service().cloned())].into())?;
    let lacks = uses::lacks_of(&api.backend.ledger(), &restored);
    if !lacks.is_empty() {
        return Err(refused(format!("can't roll back to deploy {number}, because it needs {}", lacks.join(", "))));
    }

    commit_and_wait(api, Record::ServiceRolledBack(name.clone(), number)).await?;
    let undone = row.schedule.fields.project().map(|project| {
        Warning::new(
            "",
            format!(
                "the next `relais apply` of the project `{project}` will undo this; update the project's files too"
            ),
        )
    });
    result(api, name, StatusCode::OK, undone.into_iter().collect())
}
