//! `POST /v1/hooks/{name}`: starts a run for a request with the right signature. It needs no token.

use super::find_current;
use super::start::{RunBody, trigger};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Request, Signed};
use crate::http::response::{HandlerResult, Response};
use crate::resources::jobs::hidden::ask_dispatcher;
use crate::schema::Id;
use crate::{Api, audit, premises, resources::runs};
use actix_web::http::StatusCode;
use relais_protocol::access::document::DocumentKind;
use relais_protocol::access::secret::SealedFor;
use relais_protocol::record::Outcome;
use relais_protocol::time::UnixMs;
use relais_spec::job::check_key;
use relais_spec::json::Json;
use relais_spec::webhook_signature::{SigningKey, verifies_github};
use serde::Serialize;
use utoipa::ToSchema;

/// The id of its route.
pub(crate) const ROUTE: &str = "callHook";
/// How far the time of a signature may be from now, in seconds. Later, a recorded request can't be sent again.
const TOLERANCE_S: u64 = 300;

/// The run that a webhook started. It includes no further details, because the sender has no token.
#[derive(Serialize, ToSchema)]
pub(crate) struct HookAnswer {
    id: Option<Id>,
    /// Whether an earlier request with the same delivery id already started the run.
    deduplicated: bool,
    /// Why the request didn't start a run. If this is set, `id` is `null`.
    ignored: Option<String>,
}

/// The status is a success, because senders repeat a request that has failed, or switch their webhook off.
fn ignored(why: &str) -> HandlerResult {
    audit::nothing_changed();
    Response::json_with_status(
        StatusCode::OK,
        &HookAnswer { id: None, deduplicated: false, ignored: Some(why.to_owned()) },
    )
}

/// Returns whether GitHub is only testing a new webhook.
fn is_ping(signed: &Signed) -> bool {
    signed.headers.get("x-github-event").is_some_and(|event| event == "ping")
}

fn refused(why: &str) -> Problem {
    Problem::new(ProblemKind::Unauthorized, why)
}

fn verify(signed: &Signed, secret: &str, body: &[u8], now: UnixMs) -> Result<(), Problem> {
    let is_right = match &signed.timestamp {
        Some(time) if time.parse::<u64>().map_or(true, |seconds| seconds.abs_diff(now.0 / 1_000) > TOLERANCE_S) => {
            return Err(refused(
                "`webhook-timestamp` differs from the current time by more than 5 minutes; sign the request again",
            ));
        }
        Some(time) => SigningKey::of(secret).is_ok_and(|key| key.verifies(&signed.id, time, body, &signed.signature)),
        None => verifies_github(secret, body, &signed.signature),
    };
    if is_right {
        Ok(())
    } else {
        Err(refused("the signature is invalid; sign the body with the workflow's webhook secret"))
    }
}

pub(crate) async fn call(api: &Api, request: &Request) -> HandlerResult {
    let Some(signed) = request.caller.details.signed.as_ref().filter(|signed| check_key(&signed.id).is_ok()) else {
        return Err(refused(
            "the request is not signed; send `webhook-id`, `webhook-timestamp` and `webhook-signature`, or \
             `X-GitHub-Delivery` and `X-Hub-Signature-256`",
        ));
    };
    // A stranger learns no other names.
    let none = || Problem::new(ProblemKind::NotFound, "no workflow with this name has a webhook");
    let row =
        find_current(api, request).await.map_err(|problem| if problem.status() == 404 { none() } else { problem })?;
    let workflow = runs::definition(api, &row.schedule.job)?;
    let hook = workflow.hook.as_ref().ok_or_else(none)?;
    let unusable = || Problem::new(ProblemKind::Conflict, "this webhook's secret can't be used; set it again");
    let (version, sealed, same_secret) = {
        let id = DocumentKind::Secret.named(&hook.secret);
        let ledger = api.backend.ledger();
        let (stored, secret) = ledger.document(&id).ok_or_else(unusable)?;
        (stored.version, secret.text.clone(), ledger.same_document(id))
    };
    let Some(secret) = api.backend.open_sealed(SealedFor::Secret(hook.secret.clone(), version), sealed).await else {
        return ask_dispatcher(api, request).await;
    };
    verify(signed, &secret.map_err(|_| unusable())?.0, &request.body, api.backend.now())?;

    if is_ping(signed) {
        return ignored("a ping doesn't start a run");
    }
    if row.paused {
        return Err(Problem::new(
            ProblemKind::Conflict,
            "the workflow is paused; send the request again after it has been resumed",
        ));
    }

    let body = if request.body.is_empty() { Ok(Json::default()) } else { serde_json::from_slice(&request.body) };
    let body = body.map_err(|error| Problem::new(ProblemKind::Malformed, format!("the body is not JSON: {error}")))?;
    let headers = Json::of(&signed.headers);
    let undecided =
        |why: String| Problem::invalid_field("", format!("can't evaluate the webhook's `if` condition: {why}"));
    if !hook.takes(&body, &headers).map_err(undecided)? {
        return ignored("the webhook's `if` condition is false");
    }

    let params = hook.params(&body, &headers).map_err(|why| Problem::invalid_field("", why))?;
    let by = format!("hook/{}", row.schedule.name);
    let key = format!("hook/{}/{}", row.first_name(), signed.id);
    let start = trigger(api, request, &workflow, RunBody::of(params), by, Some(key));
    match premises::with(vec![same_secret], start).await? {
        (Outcome::Submitted { id, deduplicated, .. }, _) => {
            let status = if deduplicated { StatusCode::OK } else { StatusCode::CREATED };
            Response::json_with_status(status, &HookAnswer { id: Some(Id(id)), deduplicated, ignored: None })
        }
        _ => Err(crate::commit::unexpected_reply()),
    }
}
