//! Services: showing, stopping, starting and deleting. [`edit`] sets them, and [`deploys`] rolls them back.
//!
//! A service is stored as a schedule, so the two share their names.

mod deploy_view;
pub(crate) mod deploys;
pub(crate) mod edit;
pub(crate) mod view;

use crate::commit::commit_and_wait;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::{Api, queue_access, read};
use actix_web::http::StatusCode;
use relais_protocol::record::Record;
use relais_protocol::schedules::schedule::{ScheduleName, ScheduleRow};
use relais_spec::Warning;
use relais_spec::json::{self, EmptyBody};
use relais_spec::spelling::nearest;
use view::{ServicePage, ServiceView};

/// Returns the service of a request, if its caller may use it.
async fn find(api: &Api, request: &Request) -> Result<(ScheduleRow, read::Freshness), Problem> {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let (ledger, name) = (api.backend.ledger(), &request.object);
    let Some((row, _)) = ledger.service(name) else {
        let own = ledger.services().filter(|(row, _)| request.caller.may_use_job(&row.schedule.job));
        let near = nearest(name, own.map(|(row, _)| row.schedule.name.as_str()));
        let advice = near.map_or_else(
            || "`relais services` lists all services".to_owned(),
            |near| format!("did you mean `{near}`?"),
        );
        return Err(
            freshness.not_found(Problem::new(ProblemKind::NotFound, format!("there is no service `{name}`; {advice}")))
        );
    };
    queue_access::check_run(&request.caller, &row.schedule.job).map(|()| (row.clone(), freshness))
}

/// `GET /v1/services`.
pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let (backend, caller) = (api.backend.clone(), request.caller.clone());
    let page = move || {
        let names: Vec<ScheduleName> = {
            let ledger = backend.ledger();
            let own = ledger.services().filter(|(row, _)| caller.may_use_job(&row.schedule.job));
            own.map(|(row, _)| row.schedule.name.clone()).collect()
        };
        // One by one, because the node can't apply journal entries while the ledger is held.
        let services = names.iter().filter_map(|name| ServiceView::of(&backend.ledger(), name.as_str(), backend.now()));
        Response::json(&ServicePage { services: services.map(|view| view.read_with(freshness)).collect() })
    };
    Ok(read::large_response(api, page).await?.with_staleness(freshness.stale_ms))
}

/// `GET /v1/services/{name}`.
pub(crate) async fn one(api: &Api, request: &Request) -> HandlerResult {
    let (row, freshness) = find(api, request).await?;
    let warnings = edit::split_warning(api).into_iter().collect();
    let view = ServiceView::of(&api.backend.ledger(), row.schedule.name.as_str(), api.backend.now());
    let view = view.ok_or_else(|| Problem::new(ProblemKind::NotFound, "the service was just deleted"))?;
    Ok(Response::json(&ServiceView { warnings, ..view.read_with(freshness) })?.with_staleness(freshness.stale_ms))
}

/// `GET /v1/services/{name}/here`. It needs no ledger and no dispatcher.
pub(crate) fn here(api: &Api, request: &Request) -> HandlerResult {
    match api.backend.probe_service(&request.object) {
        true => Ok(Response::text(StatusCode::OK, "ok\n")),
        false => {
            Err(Problem::new(ProblemKind::NotReady, "this node has no healthy instance of a service with that name"))
        }
    }
}

/// `DELETE /v1/services/{name}`. The jobs of its instances are kept.
pub(crate) async fn remove(api: &Api, request: &Request) -> HandlerResult {
    let name = find(api, request).await?.0.schedule.name;
    edit::check_with(&api.backend.ledger(), &[(name.to_string(), None)].into())?;
    commit_and_wait(api, Record::ScheduleRemoved(name)).await?;
    Ok(Response::no_content())
}

/// `POST /v1/services/{name}:restart`, `:stop` and `:start`.
pub(crate) async fn change(api: &Api, request: &Request, record: fn(ScheduleName) -> Record) -> HandlerResult {
    let _: EmptyBody = json::read_optional(&request.body)?;
    let (row, _) = find(api, request).await?;
    let (record, name) = (record(row.schedule.name.clone()), &row.schedule.name);
    if row.paused && matches!(record, Record::ServiceRestarted(_)) {
        return Err(Problem::new(
            ProblemKind::Conflict,
            format!("the service is stopped; use `relais services start {name}`"),
        ));
    }
    commit_and_wait(api, record).await?;
    result(api, name, StatusCode::OK, Vec::new())
}

/// If this node has not applied a change yet, the response has only the name.
fn result(api: &Api, name: &ScheduleName, status: StatusCode, warnings: Vec<Warning>) -> HandlerResult {
    match ServiceView::of(&api.backend.ledger(), name.as_str(), api.backend.now()) {
        Some(view) => Response::json_with_status(status, &ServiceView { warnings, ..view }),
        None => Response::json_with_status(status, &serde_json::json!({ "name": name.as_str(), "warnings": warnings })),
    }
}
