//! The list of what is wrong. [`dismiss`] closes alerts by hand, and [`silences`] holds back their messages.

mod access;
pub(crate) mod dismiss;
pub(crate) mod silences;
mod target;
pub(crate) mod view;

use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::{Api, read};
use relais_core::ledger::Ledger;
use relais_protocol::alerts::alert::AlertEvent;
use relais_protocol::alerts::alert_state::{AlertState, WorkKind};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use view::{AlertPage, AlertView, MessageView};

/// The most items in each list.
pub(crate) const LISTED_MAX: usize = 1_000;
const NOTE_CHARS_MAX: usize = 500;

fn checked_note(note: Option<String>) -> Result<String, Problem> {
    let note = note.unwrap_or_default();
    if note.chars().count() > NOTE_CHARS_MAX || note.contains(char::is_control) {
        let detail = format!("must be a single line of at most {NOTE_CHARS_MAX} characters");
        return Err(Problem::invalid_field("/note", detail));
    }
    Ok(note)
}

fn no_such_alert(id: &str) -> Problem {
    Problem::new(ProblemKind::NotFound, format!("there is no alert `{id:.40}`; `relais alerts` lists the open ones"))
}

/// Takes the newest alerts of each group in turn, so that a flood in one group hides no other. Returns the oldest first.
fn fair_share(ledger: &Ledger, alerts: &[&AlertState], limit: usize) -> Vec<AlertView> {
    let mut groups: BTreeMap<String, Vec<&AlertState>> = BTreeMap::new();
    for state in alerts {
        groups.entry(state.alert.subject.group()).or_default().push(state);
    }

    let mut turns = Vec::new();
    for mut group in groups.into_values() {
        let total = group.len();
        group.sort_by_key(|state| (state.work.kind != WorkKind::Others, Reverse(state.failed_at)));
        turns.extend(group.into_iter().enumerate().map(|(turn, state)| (turn, state, total)));
    }
    turns.sort_by_key(|(turn, state, _)| (*turn, Reverse(state.failed_at)));
    turns.truncate(limit);

    turns.sort_by_key(|(_, state, _)| state.alert.since);
    turns.into_iter().map(|(_, state, total)| AlertView::of(ledger, state, total)).collect()
}

/// `GET /v1/alerts`.
pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let Request { caller, query, .. } = request;
    let wants_dismissed = query.boolean("dismissed")?;
    let limit = query.integer("limit", 1, LISTED_MAX as u64)?.map_or(LISTED_MAX, |limit| limit as usize);
    let target = query.one("target")?.map(target::parse).transpose()?;
    let freshness = read::refresh(api, query.is_local_read()?).await;

    let ledger = api.backend.ledger();
    let is_selected = |state: &AlertState| {
        target.as_ref().is_none_or(|target| target::covers(target, state)) && access::may_see(&ledger, caller, state)
    };
    let found: Vec<_> = ledger
        .alerts()
        .filter(|state| if wants_dismissed { state.dismissed_by().is_some() } else { state.is_open() })
        .filter(|state| is_selected(state))
        .collect();

    // A misspelt name must not look as if all were well.
    if found.is_empty()
        && let Some(target) = &target
    {
        target::check_exists(&ledger, caller, target).map_err(|problem| freshness.not_found(problem))?;
    }

    let wants_all = target.is_none() && !caller.is_limited();
    let messages = ledger.message_names().take(limit).filter_map(|name| ledger.message(name));
    let undelivered = messages
        .filter(|message| message.alert.event != AlertEvent::Test)
        .filter(|message| wants_all || message.contents.named.first().is_some_and(is_selected))
        .map(MessageView::of)
        .collect();

    let page = AlertPage { alerts: fair_share(&ledger, &found, limit), total: found.len(), undelivered };
    drop(found);
    drop(ledger);
    Ok(Response::json(&page)?.with_staleness(freshness.stale_ms))
}

/// `GET /v1/alerts/{id}`.
pub(crate) async fn one(api: &Api, request: &Request) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let ledger = api.backend.ledger();
    let is_visible = |state: &AlertState| access::may_see(&ledger, &request.caller, state);

    let found = ledger.alerts().find(|state| state.id() == request.object && is_visible(state));
    let state = found.ok_or_else(|| freshness.not_found(no_such_alert(&request.object)))?;
    let group_total = ledger.open_alerts_of(&state.alert.subject).filter(|other| is_visible(other)).count();

    let view = AlertView::of(&ledger, state, group_total).with_output(state);
    Ok(Response::json(&view)?.with_staleness(freshness.stale_ms))
}
