//! The settings of the cluster. Durations are strings, as in job specs.

use crate::commit::{check_feature, commit_or_fail, wait_until_applied};
use crate::http::problem::{FieldError, Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::{Api, audit, read};
use relais_protocol::access::document::DocumentKind;
use relais_protocol::cluster::settings::{SettingError, Settings};
use relais_protocol::record::Record;
use relais_spec::access::{check_store, missing};
use relais_spec::json;
use serde_json::{Map, Value};

fn view(settings: &Settings) -> Map<String, Value> {
    let row = |key: &&'static str| {
        let value = match *key {
            "voters" => Value::from(settings.voters),
            "drill" => Value::from(settings.drill),
            "paused" => Value::from(settings.paused),
            "retention_count" => Value::from(settings.retention_count),
            "retention_runs" => Value::from(settings.retention_runs),
            "summary_retention_count" => Value::from(settings.summary_retention_count),
            "audit_retention_count" => Value::from(settings.audit_retention_count),
            "backup_keep" => Value::from(settings.backup_keep),
            "output_copies" => Value::from(settings.output_copies),
            key => Value::from(settings.text(key)),
        };
        ((*key).to_owned(), value)
    };
    Settings::KEYS.iter().map(row).collect()
}

/// `GET /v1/cluster/settings`.
pub(crate) async fn show(api: &Api, request: &Request) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let settings = view(api.backend.ledger().settings());
    Ok(Response::json(&settings)?.with_staleness(freshness.stale_ms))
}

/// `PATCH /v1/cluster/settings`: changes the given settings; `null` restores the default. If one value is invalid,
/// nothing changes. The response has all settings.
pub(crate) async fn change(api: &Api, request: &Request) -> HandlerResult {
    let changes: Map<String, Value> = json::read(&request.body)?;
    // The new values are checked together with the current ones.
    read::refresh(api, false).await;
    let mut settings = api.backend.ledger().settings().clone();
    let keys = apply(&mut settings, &changes)?;
    for key in &keys {
        check_feature(api, Settings::feature_of(key), &pointer(key))?;
    }
    if keys.contains(&"alert_to") {
        check_channels(api, &settings.alert_to)?;
    }
    if keys.contains(&"keep_in")
        && let Some(keep_in) = &settings.keep_in
    {
        let ledger = api.backend.ledger();
        let id = DocumentKind::Connection.named(&keep_in.connection);
        let (_, connection) =
            ledger.document(&id).ok_or_else(|| Problem::invalid_field("/keep_in", missing(&ledger, &id, &[])))?;
        check_store(connection)?;
        let teams = ledger.team_queues();
        if !teams.is_empty() && connection.is_visible_to(&teams) {
            let detail = format!(
                "teams can use the {id}, so they could read and delete each other's artifacts; restrict the connection to a \
                 queue that no team uses. Every queue can still keep artifacts there"
            );
            return Err(Problem::invalid_field("/keep_in", detail));
        }
    }

    let records: Vec<Record> = keys
        .iter()
        .map(|key| Record::Setting { key: (*key).to_owned(), value: settings.text(key).unwrap_or_default() })
        .collect();
    if records.is_empty() {
        audit::nothing_changed();
        return Response::json(&view(&settings));
    }
    let index = commit_or_fail(api, records).await?;
    wait_until_applied(api, index).await;
    // Not read from the ledger, which may still be behind on a node that has just joined.
    Response::json(&view(&settings))
}

fn check_channels(api: &Api, names: &[String]) -> Result<(), Problem> {
    let ledger = api.backend.ledger();
    let unknown = names.iter().map(|name| DocumentKind::Channel.named(name)).find(|id| ledger.document(id).is_none());
    unknown.map_or(Ok(()), |id| Err(Problem::invalid_field("/alert_to", missing(&ledger, &id, &[]))))
}

/// Applies the changes to `settings`. Returns the keys of the changed settings.
fn apply(settings: &mut Settings, changes: &Map<String, Value>) -> Result<Vec<&'static str>, Problem> {
    let (mut errors, mut keys) = (Vec::new(), Vec::new());
    for (key, value) in changes {
        let set = match text_of(key, value) {
            Ok(text) => settings.set(key, &text).map_err(|error| wrong(&error)),
            Err(detail) => Err(FieldError { pointer: pointer(key), detail }),
        };
        match set {
            Ok(()) => keys.extend(Settings::KEYS.into_iter().filter(|known| known == key)),
            Err(error) => errors.push(error),
        }
    }
    if errors.is_empty() {
        errors.extend(settings.check().err().map(|error| wrong(&error)));
    }
    if errors.is_empty() { Ok(keys) } else { Err(Problem::with_field_errors(ProblemKind::InvalidBody, errors)) }
}

fn text_of(key: &str, value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(_) | Value::Bool(_) if key == "name" => Err("must be a string".to_owned()),
        Value::Number(number) => Ok(number.to_string()),
        Value::Bool(on) => Ok(on.to_string()),
        // Unknown settings have no default; `Settings::set` reports them.
        Value::Null => Ok(Settings::default().text(key).unwrap_or_default()),
        Value::Array(names) if key == "alert_to" && names.is_empty() => text_of(key, &Value::Null),
        Value::Array(names) if key == "alert_to" => {
            Ok(names.iter().map(|name| name.as_str().unwrap_or_default()).collect::<Vec<_>>().join(","))
        }
        Value::Array(_) | Value::Object(_) => Err("must be a string, a number, true, false or null".to_owned()),
    }
}

fn wrong(error: &SettingError) -> FieldError {
    FieldError { pointer: pointer(error.key()), detail: error.reason() }
}

fn pointer(key: &str) -> String {
    format!("/{}", json::escaped(key))
}
