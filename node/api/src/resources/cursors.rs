//! The cursors of incremental copies: listing, showing, setting and deleting.

pub(crate) mod view;

use crate::backend::Backend;
use crate::commit::{commit_or_fail, wait_until_applied};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::read::{self, Freshness};
use crate::{Api, premises, queue_access, schema};
use relais_core::ledger::Ledger;
use relais_protocol::access::guard::Premise;
use relais_protocol::ids::Index;
use relais_protocol::record::{Record, Refusal};
use relais_spec::json::{self, EmptyBody};
use relais_spec::spelling::nearest;
use relais_workflow::cursors::{self, Cursor, Status};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use utoipa::ToSchema;
use view::{CursorPage, CursorView};

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct SetCursorBody {
    #[schema(value_type = schema::CursorValue)]
    value: Box<RawValue>,
}

fn stored(ledger: &Ledger, slot: &str) -> Result<Option<Cursor>, Problem> {
    Cursor::find(ledger, slot).map_err(|why| Problem::new(ProblemKind::Internal, why))
}

/// Calls `visit` for each cursor that the caller sees. There can be thousands, so the ledger is locked for one at a time.
fn each_visible(backend: &dyn Backend, caller: &Caller, mut visit: impl FnMut(&Ledger, Cursor)) -> Result<(), Problem> {
    let slots: Vec<String> = Cursor::slots(&backend.ledger()).map(str::to_owned).collect();
    for slot in slots {
        let ledger = backend.ledger();
        let Some(cursor) = stored(&ledger, &slot)? else { continue };
        if caller.may_use(&cursor.queue) && !cursor.is_replaced() {
            visit(&ledger, cursor);
        }
    }
    Ok(())
}

/// Suggests the nearest name among the cursors that the caller sees.
async fn advice(api: &Api, request: &Request) -> Result<String, Problem> {
    let (backend, caller, name) = (api.backend.clone(), request.caller.clone(), request.object.clone());
    let search = move || -> Result<String, Problem> {
        let mut names = Vec::new();
        each_visible(&*backend, &caller, |_, cursor| names.push(cursor.name))?;
        let near = nearest(&name, names.iter().map(String::as_str));
        Ok(near
            .map_or_else(|| "GET /v1/cursors lists all cursors".to_owned(), |near| format!("did you mean `{near}`?")))
    };
    read::in_turn(api, search).await?
}

/// Returns the cursor in the path, if the caller may use it.
async fn find(api: &Api, request: &Request, freshness: Freshness) -> Result<Cursor, Problem> {
    let name = &request.object;
    let queue = request.query.one("queue")?;
    let found = Cursor::all_named(&api.backend.ledger(), name);
    let mut found = found.map_err(|why| Problem::new(ProblemKind::Internal, why))?;
    found.retain(|cursor| queue.is_none_or(|queue| cursor.queue == queue));
    if found.is_empty() {
        let advice = advice(api, request).await?;
        let place = queue.map(|queue| format!(" in the queue `{queue:.64}`")).unwrap_or_default();
        let detail = format!(
            "there is no cursor `{name}`{place}. A cursor is created when an incremental copy first uses it; {advice}"
        );
        return Err(freshness.not_found(Problem::new(ProblemKind::NotFound, detail)));
    }

    found.retain(|cursor| request.caller.may_use(&cursor.queue));
    if found.len() > 1 {
        let queues: Vec<&str> = found.iter().map(|cursor| cursor.queue.as_str()).collect();
        let detail = format!(
            "the queues {} each have a cursor named `{name}`; choose one with the `queue` parameter (--queue)",
            queues.join(", ")
        );
        return Err(Problem::new(ProblemKind::Conflict, detail));
    }
    let cursor = found.pop().ok_or_else(|| queue_access::refused(&request.caller))?;
    // No copy reads its position any more, so a change would succeed without an effect.
    if cursor.is_replaced() {
        let detail = format!("`{name}` was replaced by another cursor; GET /v1/cursors lists all cursors");
        return Err(Problem::new(ProblemKind::NotFound, detail));
    }
    Ok(cursor)
}

async fn find_to_change(api: &Api, request: &Request) -> Result<Cursor, Problem> {
    let freshness = read::refresh(api, false).await;
    freshness.require_current()?;
    find(api, request, freshness).await
}

/// Returns the premises that nobody else changes the documents of these records. For example, two people who set a cursor at
/// once must not both succeed.
fn premises_of(ledger: &Ledger, cursor: &Cursor, records: &[Record]) -> Result<Vec<Premise>, Problem> {
    // The ledger may have moved on since the caller's rights were checked.
    if stored(ledger, cursor.slot())?.as_ref() != Some(cursor) {
        return Err(Refusal::PremiseChanged.into());
    }

    let unchanged = |record: &Record| match record {
        Record::DocumentChanged(change) => Some(ledger.same_document(change.id.clone())),
        _ => None,
    };
    Ok(records.iter().filter_map(unchanged).collect())
}

async fn commit_change(api: &Api, cursor: &Cursor, records: Vec<Record>) -> Result<Index, Problem> {
    let unchanged = premises_of(&api.backend.ledger(), cursor, &records)?;
    let index = premises::with(unchanged, commit_or_fail(api, records)).await?;
    wait_until_applied(api, index).await;
    Ok(index)
}

/// `GET /v1/cursors`.
pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let wanted = request.query.one("workflow")?.map(str::to_owned);
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let (backend, caller) = (api.backend.clone(), request.caller.clone());

    let page = move || -> HandlerResult {
        let mut cursors = Vec::new();
        each_visible(&*backend, &caller, |ledger, cursor| {
            if wanted.is_none() || cursor.definition.as_deref() == wanted.as_deref().map(|name| ledger.first_name(name))
            {
                cursors.push(CursorView::read(ledger, cursor));
            }
        })?;

        // A named cursor outlasts its workflow, so an unknown workflow is a mistake only if it has no cursor.
        if cursors.is_empty()
            && let Some(name) = &wanted
        {
            queue_access::check_workflow(&backend.ledger(), &caller, name)?;
        }
        cursors.sort_by(|one, other| (&one.name, &one.queue).cmp(&(&other.name, &other.queue)));
        Response::json(&CursorPage { cursors })
    };
    Ok(read::large_response(api, page).await?.with_staleness(freshness.stale_ms))
}

/// `GET /v1/cursors/{name}`.
pub(crate) async fn one(api: &Api, request: &Request) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let cursor = find(api, request, freshness).await?;
    let view = CursorView::read(&api.backend.ledger(), cursor);
    Ok(Response::json(&view)?.with_staleness(freshness.stale_ms))
}

/// `POST /v1/cursors/{name}:set`.
pub(crate) async fn set(api: &Api, request: &Request) -> HandlerResult {
    let SetCursorBody { value } = json::read(&request.body)?;
    let text = match serde_json::from_str(value.get()) {
        Ok(Value::String(text)) => text,
        // A parsed number could lose digits.
        Ok(Value::Number(_)) => value.get().to_owned(),
        _ => {
            let detail = "must be a string or a number; to copy everything again, reset the cursor";
            return Err(Problem::invalid_field("/value", detail));
        }
    };
    move_to(api, request, Some(text)).await
}

/// `POST /v1/cursors/{name}:reset`.
pub(crate) async fn reset(api: &Api, request: &Request) -> HandlerResult {
    let _: EmptyBody = json::read_optional(&request.body)?;
    move_to(api, request, None).await
}

async fn move_to(api: &Api, request: &Request, value: Option<String>) -> HandlerResult {
    let mut cursor = find_to_change(api, request).await?;
    let (by, now) = (&request.caller.name, api.backend.now());
    let records = cursors::set(&api.backend.ledger(), &cursor, value.as_deref(), by, now);
    let records = records.map_err(|why| Problem::invalid_field("/value", why))?;
    let index = commit_change(api, &cursor, records).await?;

    let ledger = api.backend.ledger();
    let view = match stored(&ledger, cursor.slot())? {
        Some(changed) if ledger.applied() >= index => CursorView::read(&ledger, changed),
        // A node that is behind must not answer with the old value.
        _ => {
            cursor.problem = None;
            CursorView::new(
                &ledger,
                cursor,
                Status { value, moved_at: Some(now), set_by: Some(by.clone()), ..Status::default() },
            )
        }
    };
    Response::json(&view)
}

/// `DELETE /v1/cursors/{name}`.
pub(crate) async fn remove(api: &Api, request: &Request) -> HandlerResult {
    let cursor = find_to_change(api, request).await?;
    if !cursor.is_named() {
        let detail = format!(
            "a cursor with a default name is only deleted with its workflow or schedule; to copy everything again, use \
             `relais cursors reset {}`",
            cursor.name
        );
        return Err(Problem::new(ProblemKind::Conflict, detail));
    }

    let records = cursors::delete(&api.backend.ledger(), &cursor);
    commit_change(api, &cursor, records).await?;
    Ok(Response::no_content())
}
