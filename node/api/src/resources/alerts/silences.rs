//! Sets, lists and lifts silences.

use super::{access, checked_note, target};
use crate::commit::commit_and_wait;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::schema::{self, Time};
use crate::{Api, audit, read};
use relais_protocol::alerts::silence::Silence;
use relais_protocol::record::Record;
use relais_protocol::time::{UnixMs, parse_duration_ms};
use relais_spec::json;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;
use utoipa::ToSchema;

/// A silence that somebody forgets must end by itself.
const DURATIONS_MS: RangeInclusive<u64> = 1_000..=30 * 24 * 3_600_000;
/// Counts the silences that a caller sees, so that one team can't use up those of another.
const SILENCES_MAX: usize = 1_000;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct SilenceRequest {
    /// The workflow, schedule, service, queue or node to silence, such as `queue/etl`.
    #[schema(value_type = schema::AlertTarget)]
    target: String,
    /// How long the silence lasts, from 1s to 30d.
    #[schema(value_type = schema::Duration)]
    duration: String,
    /// The reason for the silence: a single line of at most 500 characters.
    note: Option<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct LiftRequest {
    /// The target whose silence should end.
    #[schema(value_type = schema::AlertTarget)]
    target: String,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct SilencePage {
    silences: Vec<SilenceView>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Silence)]
pub(crate) struct SilenceView {
    target: String,
    until: Time,
    /// The name of the token that created the silence. Empty if no token was used.
    by: String,
    note: String,
}

fn view(silence: Silence) -> SilenceView {
    SilenceView { target: silence.target.key(), until: Time(silence.until), by: silence.by, note: silence.note }
}

fn in_force(api: &Api, caller: &Caller) -> Vec<Silence> {
    let now = api.backend.now();
    let ledger = api.backend.ledger();
    ledger.silences().filter(|silence| silence.until > now && access::owns(&ledger, caller, &silence.target)).collect()
}

/// `GET /v1/silences`.
pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let silences = in_force(api, &request.caller).into_iter().map(view).collect();
    Ok(Response::json(&SilencePage { silences })?.with_staleness(freshness.stale_ms))
}

/// `POST /v1/silences`.
pub(crate) async fn set(api: &Api, request: &Request) -> HandlerResult {
    let SilenceRequest { target, duration, note } = json::read(&request.body)?;
    let target = target::parse(&target)?;
    let note = checked_note(note)?;
    let Some(ms) = parse_duration_ms(&duration).ok().filter(|ms| DURATIONS_MS.contains(ms)) else {
        return Err(Problem::invalid_field("/duration", "must be a duration from 1s to 30d, such as `2h`"));
    };

    let caller = &request.caller;
    access::check_role(caller, &target)?;
    read::refresh(api, false).await.require_current()?;
    target::check_exists(&api.backend.ledger(), caller, &target)?;
    if in_force(api, caller).iter().filter(|other| other.target != target).count() >= SILENCES_MAX {
        let detail = format!(
            "the limit of {SILENCES_MAX} silences has been reached; remove some, or use a single silence for a whole queue"
        );
        return Err(Problem::new(ProblemKind::Conflict, detail));
    }

    let silence = Silence { target, until: api.backend.now().plus(ms), by: caller.name.clone(), note };
    commit_and_wait(api, Record::Silenced(Box::new(silence.clone()))).await?;
    Response::json(&view(silence))
}

/// `POST /v1/silences:lift`. Maintenance can outlast its silence, so a target without one is no error.
pub(crate) async fn lift(api: &Api, request: &Request) -> HandlerResult {
    let LiftRequest { target } = json::read(&request.body)?;
    let target = target::parse(&target)?;
    let caller = &request.caller;
    access::check_role(caller, &target)?;
    read::refresh(api, false).await.require_current()?;

    let is_silenced = in_force(api, caller).iter().any(|silence| silence.target == target);
    if is_silenced {
        let ended = Silence { target, until: UnixMs(0), by: caller.name.clone(), note: String::new() };
        commit_and_wait(api, Record::Silenced(Box::new(ended))).await?;
    } else {
        target::check_exists(&api.backend.ledger(), caller, &target)?;
        audit::nothing_changed();
    }
    Ok(Response::no_content())
}
