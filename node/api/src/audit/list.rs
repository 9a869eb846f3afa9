//! `GET /v1/audit`: the entries of the audit trail, newest first, as pages or as one stream of lines.

use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{Body, HandlerResult, Response};
use crate::schema::{self, Time};
use crate::{Api, read};
use actix_web::http::StatusCode;
use bytes::Bytes;
use futures::{StreamExt, stream};
use relais_protocol::access::audit::AuditRow;
use relais_protocol::ids::AuditId;
use relais_protocol::queues::queue::{QueuePattern, covers};
use relais_protocol::time::UnixMs;
use serde::Serialize;
use std::sync::Arc;
use utoipa::ToSchema;

/// The number of rows to read before releasing the lock on the ledger.
const ROWS_PER_READ: usize = 1_000;
/// The default number of entries on a page.
const PAGE_ENTRIES: usize = 50;

#[derive(Serialize, ToSchema)]
#[schema(as = AuditPage)]
pub(crate) struct AuditPage {
    entries: Vec<AuditView>,
    next_cursor: Option<String>,
}

/// A request that changed something or was rejected.
#[derive(Serialize, ToSchema)]
#[schema(as = AuditEntry)]
struct AuditView {
    id: String,
    time: Time,
    /// The token's name, or null if the request had no token.
    token: Option<String>,
    token_id: Option<String>,
    /// The IP address of the client, or of the proxy in front of the node.
    address: Option<String>,
    /// The request's `operationId`, as listed in this API reference.
    action: String,
    /// The object's name or id, a filter, or the changed settings and their new values.
    target: Option<String>,
    #[schema(value_type = schema::AuditResult)]
    result: &'static str,
    /// The number of changes that the request made, such as how many jobs it cancelled. For rejected requests, the number that
    /// were rejected within one minute.
    count: u64,
}

impl AuditView {
    fn of(row: AuditRow) -> Self {
        let some = |text: String| (!text.is_empty()).then_some(text);
        Self {
            id: format!("{:032x}", row.entry.id.0),
            time: Time(row.at),
            token: some(row.entry.token),
            token_id: row.entry.token_id.map(|id| format!("{id:016x}")),
            address: some(row.entry.address),
            action: row.entry.action,
            target: some(row.entry.target),
            result: row.entry.result.as_str(),
            count: row.count,
        }
    }
}

/// The entries that a request selects.
#[derive(Default)]
struct AuditFilter {
    /// The queues of the caller; none for all.
    queues: Vec<QueuePattern>,
    token: Option<String>,
    /// In lower case.
    action: Option<String>,
    target: Option<String>,
    result: Option<String>,
    since: Option<UnixMs>,
    until: Option<UnixMs>,
}

impl AuditFilter {
    fn of(request: &Request) -> Result<Self, Problem> {
        let query = &request.query;
        let text = |name| query.one(name).map(|value| value.map(str::to_owned));
        let result = text("result")?;
        if let Some(other) = result.as_deref().filter(|result| !["done", "refused"].contains(result)) {
            return Err(wrong(format!("`result` is `{other}`, but must be done or refused")));
        }
        Ok(Self {
            queues: request.caller.details.queues.clone(),
            token: text("token")?,
            action: text("action")?.map(|action| action.to_ascii_lowercase()),
            target: text("target")?,
            result,
            since: query.time("since")?,
            until: query.time("until")?,
        })
    }

    fn selects(&self, row: &AuditRow) -> bool {
        let entry = &row.entry;
        let contains = |text: &str, part: &Option<String>| part.as_ref().is_none_or(|part| text.contains(part));
        covers(&self.queues, entry.fields.scope().map_or(&[], Vec::as_slice))
            && self.token.as_ref().is_none_or(|token| entry.token == *token)
            && contains(&entry.action.to_ascii_lowercase(), &self.action)
            && contains(&entry.target, &self.target)
            && self.result.as_ref().is_none_or(|result| entry.result.as_str() == result)
            && self.since.is_none_or(|since| row.at >= since)
            && self.until.is_none_or(|until| row.at < until)
    }
}

fn wrong(detail: String) -> Problem {
    Problem::new(ProblemKind::InvalidRequest, detail)
}

/// The next rows below `before`, and the `before` of the rows after them.
fn rows(api: &Api, before: Option<AuditId>) -> (Vec<AuditRow>, Option<AuditId>) {
    let rows = api.backend.ledger().audit_entries(before, ROWS_PER_READ);
    let next = rows.last().map(|row| row.entry.id).filter(|_| rows.len() == ROWS_PER_READ);
    (rows, next)
}

/// `GET /v1/audit`.
pub(crate) async fn list(api: &Arc<Api>, request: &Request) -> HandlerResult {
    let query = &request.query;
    let filter = AuditFilter::of(request)?;
    let limit = query.integer("limit", 1, 500)?.map(|limit| limit as usize);
    let before = query.one("cursor")?.map(read_cursor).transpose()?;
    let are_lines = match query.one("format")? {
        None | Some("json") => false,
        Some("ndjson") => true,
        Some(other) => return Err(wrong(format!("`format` is `{other}`, but must be json or ndjson"))),
    };
    let freshness = read::refresh(api, query.is_local_read()?).await;
    let response = if are_lines {
        lines(api, filter, before, limit.unwrap_or(usize::MAX))
    } else {
        page(api, &filter, before, limit.unwrap_or(PAGE_ENTRIES)).await?
    };
    Ok(response.with_staleness(freshness.stale_ms))
}

async fn page(api: &Api, filter: &AuditFilter, mut before: Option<AuditId>, limit: usize) -> HandlerResult {
    let mut found = Vec::new();
    loop {
        let (rows, next) = rows(api, before);
        found.extend(rows.into_iter().filter(|row| filter.selects(row)));
        before = next;
        if before.is_none() || found.len() > limit {
            break;
        }
        tokio::task::yield_now().await;
    }
    let is_last = found.len() <= limit;
    found.truncate(limit);
    let next_cursor = found.last().filter(|_| !is_last).map(|row| format!("a{:032x}", row.entry.id.0));
    Response::json(&AuditPage { entries: found.into_iter().map(AuditView::of).collect(), next_cursor })
}

/// Streams the selected entries, each as a line of JSON.
fn lines(api: &Arc<Api>, filter: AuditFilter, before: Option<AuditId>, limit: usize) -> Response {
    let first = Some((api.clone(), filter, before, limit));
    let pieces = stream::unfold(first, |state| async move {
        let (api, filter, before, mut left) = state?;
        let (rows, next) = rows(&api, before);
        let mut text = String::new();
        for row in rows.into_iter().filter(|row| filter.selects(row)).take(left) {
            left -= 1;
            // Writing text and numbers as JSON never fails.
            text += &serde_json::to_string(&AuditView::of(row)).unwrap_or_default();
            text.push('\n');
        }
        Some((text, next.filter(|_| left > 0).map(|next| (api, filter, Some(next), left))))
    });
    // An empty piece would end the response.
    let pieces = pieces.filter(|text| std::future::ready(!text.is_empty())).map(|text| Ok(Bytes::from(text)));
    Response::new(StatusCode::OK, "application/x-ndjson", Body::Stream(pieces.boxed()))
}

fn read_cursor(text: &str) -> Result<AuditId, Problem> {
    let digits = text.strip_prefix('a').filter(|digits| digits.len() == 32);
    let id = digits.and_then(|digits| u128::from_str_radix(digits, 16).ok());
    id.map(AuditId)
        .ok_or_else(|| wrong("invalid `cursor`; use the `next_cursor` of the previous page unchanged".to_owned()))
}
