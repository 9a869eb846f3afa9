//! Finds schedules, workflows and services whose work is not done, and connections and channels that lack a secret.

use crate::automation::schedules::trouble;
use crate::operations::doctor::{Finding, alerts};
use crate::shared::definitions::lacking;
use relais_client::types::{Alert, Definition, Schedule, Service};
use relais_client::{Client, Request};
use serde::de::DeserializeOwned;

/// So many schedules are named.
const NAMED_MAX: usize = 20;

/// Returns a warning for each.
pub(super) async fn check(client: &Client) -> Vec<Finding> {
    let mut open: Result<Vec<Alert>, Finding> = read(client, "/v1/alerts", "alerts").await;
    let services = read(client, "/v1/services", "services").await.map(services);
    let channels: Result<Vec<Definition>, Finding> = read(client, "/v1/channels", "channels").await;
    let has_channels = channels.as_ref().is_ok_and(|all| !all.is_empty());

    // Nothing is said twice. The status of a service says more than its alert, and that of a schedule says less.
    if let (Ok(open), Ok(services)) = (&mut open, &services) {
        open.retain(|alert| services.iter().all(|finding| finding.subject != alerts::subject_of(alert)));
    }
    let without_alerts = |mut all: Vec<Schedule>| {
        all.retain(|schedule| !open.iter().flatten().any(|alert| explains(alert, schedule)));
        all
    };

    let found = [
        read(client, "/v1/schedules?needs_attention=true", "schedules").await.map(without_alerts).map(schedules),
        read(client, "/v1/workflows", "workflows").await.map(without_alerts).map(workflows),
        open.map(|open| alerts::findings(&open)),
        services,
        read(client, "/v1/connections", "connections").await.map(|all| definitions("connection", &all)),
        channels.map(|all| definitions("channel", &all)),
    ];
    let mut findings: Vec<Finding> =
        found.into_iter().flat_map(|findings| findings.unwrap_or_else(|skipped| vec![skipped])).collect();
    if has_channels {
        findings.extend(alerts::check_heartbeat(client).await);
    }
    findings
}

/// Returns whether an alert says all that the status of a schedule or a workflow would.
fn explains(alert: &Alert, schedule: &Schedule) -> bool {
    let is_its_own =
        matches!(alert.group.split_once('/'), Some(("schedule" | "workflow", name)) if name == schedule.name);
    let is_same_trouble =
        matches!((alert.event.as_str(), schedule.status.as_str()), ("failed", "failing") | ("late", "late"));
    is_its_own && is_same_trouble && schedule.lacks.is_empty()
}

/// Reads a list. The error is the finding that says why it was not checked.
async fn read<T: DeserializeOwned>(client: &Client, path: &str, key: &str) -> Result<Vec<T>, Finding> {
    let rows = client.send(&Request::get(path)).await.and_then(|response| response.rows(key));
    rows.map_err(|failure| Finding::unanswered(key, failure))
}

fn schedules(schedules: Vec<Schedule>) -> Vec<Finding> {
    let warning = |schedule: &Schedule| {
        let unheard = if schedule.channels.is_empty() { ", and there is no channel to notify" } else { "" };
        let (name, why) = (&schedule.name, trouble(schedule)?);
        Some(Finding::warning(
            format!("schedule {name}"),
            why + unheard,
            next_step(&schedule.lacks, &format!("schedules show {name}")),
        ))
    };
    let more = schedules.len().checked_sub(NAMED_MAX).filter(|more| *more > 0);
    let more = more.map(|more| {
        Finding::warning("schedules", format!("{more} more schedules need attention"), "see `relais schedules`")
    });
    schedules.iter().take(NAMED_MAX).filter_map(warning).chain(more).collect()
}

fn services(services: Vec<Service>) -> Vec<Finding> {
    let warning = |service: Service| {
        let (name, why) = (&service.name, crate::automation::services::trouble(&service)?);
        Some(Finding::warning(
            format!("service {name}"),
            why,
            next_step(&service.lacks, &format!("services logs {name}")),
        ))
    };
    services.into_iter().filter_map(warning).take(NAMED_MAX).collect()
}

/// A workflow has the fields of a schedule that say how it fares.
fn workflows(workflows: Vec<Schedule>) -> Vec<Finding> {
    let warning = |workflow: Schedule| {
        let (name, why) = (&workflow.name, trouble(&workflow)?);
        Some(Finding::warning(
            format!("workflow {name}"),
            why,
            next_step(&workflow.lacks, &format!("runs --workflow {name}")),
        ))
    };
    workflows.into_iter().filter_map(warning).take(NAMED_MAX).collect()
}

fn definitions(kind: &str, all: &[Definition]) -> Vec<Finding> {
    let warning = |one: &Definition| {
        Some(Finding::warning(format!("{kind} {}", one.name), lacking(&one.lacks)?, "use `relais secrets set`"))
    };
    all.iter().filter_map(warning).take(NAMED_MAX).collect()
}

/// `command` shows the trouble of an object that lacks nothing.
fn next_step(lacks: &[String], command: &str) -> String {
    if lacks.is_empty() {
        format!("see `relais {command}`")
    } else {
        "create the missing objects with `relais secrets set`, `connections set` or `channels set`".to_owned()
    }
}
