//! `PATCH /v1/nodes/{name}`: changes the slots and labels of a running node with a JSON merge patch (RFC 7396).
//!
//! Values that are set here override the flags of `relais start`. `null` for `slots` or `labels` restores the values
//! from the start. `null` for a single label removes it.

use crate::commit::commit_and_wait;
use crate::http::problem::{FieldError, Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::HandlerResult;
use crate::resources::nodes::show;
use crate::{Api, audit, read};
use relais_host::config::{LABELS_MAX, SLOTS_MAX, check_label};
use relais_protocol::cluster::history::Stamp;
use relais_protocol::nodes::node::{ISOLATED_LABEL, NODE_LABEL, USERS_LABEL};
use relais_protocol::nodes::node::{NodeChange, NodeRow};
use relais_protocol::record::Record;
use relais_spec::json::{self, escaped};
use serde_json::{Map, Value};

pub(crate) async fn set(api: &Api, request: &Request, name: &str) -> HandlerResult {
    let changes: Map<String, Value> = json::read(&request.body)?;
    let freshness = read::refresh(api, false).await;
    let row = api.backend.ledger().nodes().find(|row| row.name == name).cloned();
    let row = row.ok_or_else(|| freshness.not_found(Problem::no_such_node(name)))?;
    let change = change(&row, &changes)?;
    if changes.is_empty() {
        audit::nothing_changed();
    } else {
        commit_and_wait(api, Record::NodeSet(Box::new(change))).await?;
    }
    show(api, request, name).await
}

fn change(row: &NodeRow, changes: &Map<String, Value>) -> Result<NodeChange, Problem> {
    let mut change = NodeChange { node: row.id, ..NodeChange::default() };
    let mut errors = Vec::new();
    let mut wrong = |pointer: String, detail: String| errors.push(FieldError { pointer, detail });
    for (key, value) in changes {
        match (key.as_str(), value) {
            ("slots", Value::Null) => change.slots = Some(None),
            ("slots", value) => match value.as_u64().and_then(|n| u32::try_from(n).ok()).filter(|n| *n <= SLOTS_MAX) {
                Some(slots) => change.slots = Some(Some(slots)),
                None => wrong("/slots".into(), format!("must be an integer from 0 to {SLOTS_MAX}, or null")),
            },
            ("labels", Value::Null) => change.labels_unset = true,
            ("labels", Value::Object(labels)) => {
                for (key, value) in labels {
                    match label(key, value) {
                        Ok(value) => drop(change.labels.insert(key.clone(), value)),
                        Err(why) => wrong(format!("/labels/{}", escaped(key)), why),
                    }
                }
            }
            ("labels", _) => wrong("/labels".into(), "must be an object with string values, or null".into()),
            (key, _) => wrong(format!("/{}", escaped(key)), "unknown field; expected `slots` or `labels`".into()),
        }
    }
    let mut after = row.clone();
    after.change(change.clone(), Stamp::default());
    let automatic = [NODE_LABEL, USERS_LABEL, ISOLATED_LABEL];
    if after.labels().keys().filter(|key| !automatic.contains(&key.as_str())).count() > LABELS_MAX
        || after.set.labels.len() > LABELS_MAX
    {
        wrong("/labels".into(), format!("the node would have more than {LABELS_MAX} labels"));
    }
    if !errors.is_empty() {
        return Err(Problem::invalid_fields(errors));
    }
    if row.facts.witness {
        return Err(Problem::new(
            ProblemKind::Conflict,
            format!("node `{}` is a witness and runs no jobs, so it has no slots or labels", row.name),
        ));
    }
    Ok(change)
}

/// The new value of a label; `None` removes the label.
fn label(key: &str, value: &Value) -> Result<Option<String>, String> {
    if key == ISOLATED_LABEL {
        return Err("can only be set by the node itself; see `relais start --job-users`".to_owned());
    }

    let text = match value {
        Value::Null => None,
        Value::String(text) => Some(text),
        _ => return Err("must be a string, or null".to_owned()),
    };
    check_label(key, text.map_or("", String::as_str)).map_err(|why| why.to_string())?;
    Ok(text.cloned())
}
