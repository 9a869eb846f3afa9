//! Finds the open alerts, and a cluster whose death nobody would hear of.

use crate::alerting::alerts::headline;
use crate::operations::doctor::Finding;
use relais_client::types::Alert;
use relais_client::{Client, Request};
use serde_json::Value;
use std::collections::BTreeMap;

/// So many workflows, schedules, services and queues are named.
const NAMED_MAX: usize = 20;

/// Returns the subject of the finding for an alert, like `workflow orders`.
pub(super) fn subject_of(alert: &Alert) -> String {
    alert.group.replace('/', " ")
}

/// Returns one warning for each group, with its newest alert.
pub(super) fn findings(alerts: &[Alert]) -> Vec<Finding> {
    // Other checks describe these in more detail.
    let is_of_work =
        |alert: &&Alert| !["node", "backup", "token"].contains(&alert.subject.as_str()) && alert.work != "stuck_jobs";
    let newest: BTreeMap<&String, &Alert> =
        alerts.iter().filter(is_of_work).map(|alert| (&alert.group, alert)).collect();

    let mut findings: Vec<Finding> = newest.values().copied().take(NAMED_MAX).map(warning).collect();
    if newest.len() > NAMED_MAX {
        let detail =
            format!("there are alerts for {} more workflows, schedules, services or queues", newest.len() - NAMED_MAX);
        findings.push(Finding::warning("alerts", detail, "see `relais alerts`"));
    }
    findings
}

fn warning(alert: &Alert) -> Finding {
    let subject = subject_of(alert);
    let mut detail = headline(alert);
    if alert.channels.is_empty() {
        detail += ", and there is no channel to notify";
    }

    if alert.group_total > 1 {
        let next = format!("see `relais alerts list --{subject}`");
        return Finding::warning(subject, format!("{} open alerts, including: {detail}", alert.group_total), next);
    }
    Finding::warning(subject, detail, format!("see `relais alerts show {}`", alert.id))
}

/// For a cluster that has channels.
pub(super) async fn check_heartbeat(client: &Client) -> Option<Finding> {
    let settings =
        client.send(&Request::get("/v1/cluster/settings")).await.and_then(|response| response.json::<Value>());
    match settings {
        Err(failure) => Some(Finding::unanswered("heartbeat", failure)),
        Ok(settings) if settings["heartbeat_url"].as_str().is_some_and(|url| url != "none") => None,
        Ok(_) => Some(Finding::warning(
            "heartbeat",
            "if the whole cluster goes down, nobody will be notified",
            "set up an external monitor that expects a request every minute, then run `relais cluster set heartbeat_url=URL`",
        )),
    }
}
