//! `POST /v1/alerts:dismiss`: closes alerts whose work nobody is going to mend.

use super::{access, checked_note, no_such_alert, target};
use crate::commit::commit_and_wait;
use crate::http::problem::Problem;
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::{Api, audit, read};
use relais_core::ledger::Ledger;
use relais_protocol::alerts::alert::Subject;
use relais_protocol::record::Record;
use relais_spec::json;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// Bounds the work of one journal entry.
const IDS_PER_ENTRY: usize = 1_000;

/// The alerts to dismiss. Specify either `ids` or `target`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
pub(crate) struct DismissRequest {
    ids: Option<Vec<String>>,
    /// Dismiss all open alerts for a workflow, schedule, service, queue or node, such as `queue/etl`.
    #[schema(value_type = Option<crate::schema::AlertTarget>)]
    target: Option<String>,
    /// The reason for dismissing the alerts: a single line of at most 500 characters.
    note: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct Dismissal {
    /// The ids of the alerts that were still open.
    dismissed: Vec<String>,
}

enum Selection {
    Ids(BTreeSet<String>),
    Target(Subject),
}

/// Returns the open alerts of a selection. One unknown id refuses all.
fn open_ids(ledger: &Ledger, caller: &Caller, selection: &Selection) -> Result<Vec<String>, Problem> {
    let selected = ledger.alerts().filter(|state| match selection {
        Selection::Ids(ids) => ids.contains(&state.id()),
        Selection::Target(target) => target::covers(target, state),
    });
    let found: Vec<_> = selected.filter(|state| access::may_see(ledger, caller, state)).collect();

    match selection {
        Selection::Ids(ids) => {
            let known: BTreeSet<String> = found.iter().map(|state| state.id()).collect();
            if let Some(unknown) = ids.difference(&known).next() {
                return Err(no_such_alert(unknown));
            }
        }
        Selection::Target(target) if found.is_empty() => target::check_exists(ledger, caller, target)?,
        Selection::Target(_) => {}
    }

    let open = found.iter().filter(|state| state.is_open());
    open.map(|state| access::check_role(caller, &state.alert.subject).map(|()| state.id())).collect()
}

pub(crate) async fn dismiss(api: &Api, request: &Request) -> HandlerResult {
    let DismissRequest { ids, target, note } = json::read(&request.body)?;
    let note = checked_note(note)?;
    let selection = match (ids, target) {
        (Some(ids), None) => Selection::Ids(ids.into_iter().collect()),
        (None, Some(target)) => Selection::Target(target::parse(&target)?),
        _ => return Err(Problem::invalid_field("/ids", "specify either `ids` or `target`")),
    };

    read::refresh(api, false).await.require_current()?;
    let dismissed = open_ids(&api.backend.ledger(), &request.caller, &selection)?;
    if dismissed.is_empty() {
        audit::nothing_changed();
    }

    for ids in dismissed.chunks(IDS_PER_ENTRY) {
        let record = Record::AlertsDismissed { ids: ids.to_vec(), by: request.caller.name.clone(), note: note.clone() };
        commit_and_wait(api, record).await?;
    }
    Response::json(&Dismissal { dismissed })
}
