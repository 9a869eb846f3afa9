//! `GET /v1/export`: the objects of the cluster, as documents for `apply`.

use super::kinds::{DOCUMENTS, Kind};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::resources::schedules::view::SettingsView;
use crate::{Api, read, resources::definitions, resources::queues, schema};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use relais_protocol::jobs::file::pieces_of;
use relais_protocol::queues::queue::{QueueConfig, covers};
use relais_protocol::schedules::definition::Definition;
use relais_protocol::schedules::schedule::Schedule;
use relais_workflow::Workflow;
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The cluster's objects. Secrets appear by name only, and hidden values in schedules appear as `(left out)`.
#[derive(Serialize, ToSchema)]
pub(crate) struct Export {
    #[schema(value_type = Vec<schema::Anything>)]
    documents: Vec<Box<RawValue>>,
    /// With `contents=true`: the files that the documents refer to, base64-encoded and keyed by hash.
    files: BTreeMap<String, String>,
}

/// Returns a document that begins with its kind and its name. `fields` is the JSON text of an object.
fn document(kind: Kind, name: &str, fields: &str) -> Option<Box<RawValue>> {
    let rest = fields.strip_prefix('{')?;
    let comma = if rest == "}" { "" } else { "," };
    RawValue::from_string(format!("{{\"{}\":{}{comma}{rest}", kind.as_str(), Value::from(name))).ok()
}

pub(crate) async fn export(api: &Api, request: &Request) -> HandlerResult {
    let (project, has_contents) =
        (request.query.one("project")?.map(str::to_owned), request.query.boolean("contents")?);
    read::refresh(api, false).await.require_current()?;
    let (backend, caller) = (api.backend.clone(), request.caller.clone());
    let export = move || -> HandlerResult {
        let is_wanted = |own: Option<&String>| project.is_none() || own == project.as_ref();
        let (mut export, ledger) = (Export { documents: Vec::new(), files: BTreeMap::new() }, backend.ledger());
        for (kind, of) in DOCUMENTS {
            let all = ledger.documents(of).filter(|(row, _)| is_wanted(row.fields.project()));
            let all = all.filter(|(_, stored)| covers(&caller.details.queues, &stored.queues));
            export.documents.extend(
                all.filter_map(|(row, stored)| document(kind, &row.id.name, &definitions::shown(stored).to_string())),
            );
        }
        let configured = ledger
            .queue_rows()
            .filter(|row| row.config != QueueConfig::default() && !row.config.is_deleted())
            .filter(|row| is_wanted(row.config.fields.project()) && caller.may_use(row.name.as_str()));
        export.documents.extend(configured.filter_map(|row| {
            document(Kind::Queue, row.name.as_str(), &queues::settings::shown(&row.config).to_string())
        }));
        let schedules = ledger.schedules().map(|(row, _)| &row.schedule).filter(|one| caller.may_use_job(&one.job));
        let schedules: Vec<Schedule> =
            schedules.filter(|schedule| is_wanted(schedule.fields.project())).cloned().collect();
        drop(ledger);
        for schedule in schedules {
            // The ledger is not locked any more, so a new version may have replaced the files of this one.
            let unreadable = || {
                let detail = format!(
                    "`{}` can't be read, or changed during the export; run the export again",
                    schedule.name.as_str()
                );
                Problem::new(ProblemKind::NotReady, detail)
            };
            let exported = match schedule.definition() {
                Definition::Workflow { version, .. } => Workflow::stored_text(&backend.ledger(), version)
                    .and_then(|text| serde_json::from_slice(&text).ok()),
                Definition::Service(_) => document(
                    Kind::Service,
                    schedule.name.as_str(),
                    &crate::resources::services::view::definition(&schedule).to_string(),
                ),
                Definition::Schedule => document(
                    Kind::Schedule,
                    schedule.name.as_str(),
                    &serde_json::to_string(&SettingsView::of(&schedule)).unwrap_or_default(),
                ),
            };
            export.documents.push(exported.ok_or_else(unreadable)?);

            for (hash, size) in schedule.job.needed_files().into_iter().filter(|_| has_contents) {
                let pieces: Option<Vec<_>> =
                    (0..pieces_of(size)).map(|index| backend.ledger().file_piece(hash, index)).collect();
                export.files.insert(hash.to_string(), STANDARD.encode(pieces.ok_or_else(unreadable)?.concat()));
            }
        }
        Response::json(&export)
    };
    read::large_response(api, export).await
}
