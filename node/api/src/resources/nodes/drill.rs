//! `POST /v1/nodes/{name}:drill`: makes a node inject a fault into itself, for `relais drill`. This is refused unless
//! the cluster setting `drill` is on.

use crate::http::problem::Problem;
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::{Api, audit, read, schema};
use actix_web::http::StatusCode;
use relais_protocol::message::DrillFault;
use relais_protocol::time::parse_duration_ms;
use relais_spec::json;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The maximum duration of a fault, in ms.
pub const DURATION_MS_MAX: u64 = 600_000;

/// The default duration of a fault.
const DURATION_MS: u64 = 5_000;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = DrillSpec)]
pub(crate) struct DrillBody {
    fault: Fault,
    #[schema(value_type = Option<schema::Duration>)]
    #[serde(rename = "for")]
    lasts: Option<String>,
}

/// The fault that is about to be injected.
#[derive(Serialize, ToSchema)]
#[schema(as = Struck)]
pub(crate) struct DrillStarted<'a> {
    node: &'a str,
    fault: &'static str,
    for_ms: u64,
}

#[derive(Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = DrillFault)]
enum Fault {
    Kill,
    Pause,
    Cut,
    Restart,
}

impl Fault {
    fn of(self) -> (DrillFault, &'static str) {
        match self {
            Self::Kill => (DrillFault::Kill, "kill"),
            Self::Pause => (DrillFault::Pause, "pause"),
            Self::Cut => (DrillFault::Cut, "cut"),
            Self::Restart => (DrillFault::Restart, "restart"),
        }
    }
}

/// `POST /v1/nodes/{name}:drill`. Responds with 202 shortly before the fault begins.
pub(crate) async fn start(api: &Api, request: &Request, name: &str) -> HandlerResult {
    let body: DrillBody = json::read(&request.body)?;
    let for_ms = match &body.lasts {
        Some(text) => parse_duration_ms(text).map_err(|why| Problem::invalid_field("/for", why))?,
        None => DURATION_MS,
    };
    if for_ms > DURATION_MS_MAX {
        return Err(Problem::invalid_field("/for", format!("must be at most {} minutes", DURATION_MS_MAX / 60_000)));
    }
    let node = read::find_node(api, name).await?;
    let (fault, fault_name) = body.fault.of();
    // The fault may begin before an entry could be committed, and would then cut off the response.
    let is_allowed = api.backend.ledger().settings().drill;
    if is_allowed {
        audit::add_ahead(api).await;
    }
    let started = api.backend.drill(node, fault, for_ms).await;
    started.map_err(|why| Problem::of_operation(&why, format!("no fault was injected into {name}: {why}")))?;
    Response::json_with_status(StatusCode::ACCEPTED, &DrillStarted { node: name, fault: fault_name, for_ms })
}
