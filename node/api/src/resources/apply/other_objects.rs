//! Lists the stored objects of a project that a request has no documents for. If a file was renamed or deleted, its old workflow
//! would otherwise keep running unnoticed.

use super::kinds::{DOCUMENTS, Kind};
use crate::http::request::Caller;
use crate::{Api, resources::runs};
use relais_protocol::schedules::definition::Definition;
use relais_protocol::schedules::schedule::Schedule;
use serde::Serialize;
use std::collections::BTreeSet;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub(super) struct OtherObject {
    kind: &'static str,
    name: String,
    /// Whether the object can still start work automatically. Always true for services. For schedules, and for workflows that
    /// have triggers, it is true unless they are paused.
    is_active: bool,
}

/// Returns those that the caller can see.
pub(super) fn of(api: &Api, caller: &Caller, project: &str, named: &BTreeSet<(Kind, String)>) -> Vec<OtherObject> {
    let is_other = |kind: Kind, name: &str, owner: Option<&String>| {
        owner.is_some_and(|owner| owner == project) && !named.contains(&(kind.names(), name.to_owned()))
    };
    let inactive =
        |kind: Kind, name: &str| OtherObject { kind: kind.as_str(), name: name.to_owned(), is_active: false };

    let ledger = api.backend.ledger();
    let mut work = Vec::new();
    for (row, _) in ledger.schedules() {
        let Schedule { name, job, fields, .. } = &row.schedule;
        if is_other(Kind::Schedule, name.as_str(), fields.project()) && caller.may_use_job(job) {
            work.push((row.schedule.clone(), row.paused));
        }
    }

    let mut settings = Vec::new();
    for row in ledger.queue_rows() {
        if is_other(Kind::Queue, row.name.as_str(), row.config.fields.project()) && caller.may_use(row.name.as_str()) {
            settings.push(inactive(Kind::Queue, row.name.as_str()));
        }
    }
    for (kind, of) in DOCUMENTS {
        for (row, stored) in ledger.documents(of) {
            if is_other(kind, &row.id.name, row.fields.project()) && stored.is_visible_to(&caller.details.queues) {
                settings.push(inactive(kind, &row.id.name));
            }
        }
    }
    // Reading a workflow's definition locks the ledger again.
    drop(ledger);

    let work = work.iter().map(|(schedule, is_paused)| OtherObject {
        is_active: !is_paused && has_triggers(api, schedule),
        ..inactive(Kind::of(schedule), schedule.name.as_str())
    });
    work.chain(settings).collect()
}

fn has_triggers(api: &Api, schedule: &Schedule) -> bool {
    match schedule.definition() {
        Definition::Schedule | Definition::Service(_) => true,
        Definition::Workflow { .. } => runs::definition(api, &schedule.job).ok().is_none_or(|read| read.has_triggers),
    }
}
