//! The metrics of services.

use crate::Api;
use crate::exposition::Page;

struct Row {
    name: String,
    status: &'static str,
    healthy: f64,
}

fn rows(api: &Api, is_outdated: bool) -> Vec<Row> {
    let now = api.backend.now();
    let ledger = api.backend.ledger();
    let row = |name: String| {
        // The rows stay, so that an alert on too few healthy instances fires.
        if is_outdated {
            return Some(Row { name, status: "unknown", healthy: 0.0 });
        }
        let (status, healthy) = ledger.service_status(&name, now)?;
        Some(Row { name, status: status.as_str(), healthy: healthy as f64 })
    };
    ledger.services().filter_map(|(stored, _)| row(stored.schedule.name.to_string())).collect()
}

pub(super) fn add(api: &Api, page: &mut Page, is_outdated: bool) {
    let rows = rows(api, is_outdated);
    page.gauges("relais_service_status", "The service's status, as a label. The value is always 1.", |add| {
        rows.iter().for_each(|row| add(&[("service", &row.name), ("status", row.status)], 1.0));
    });
    page.gauges("relais_service_healthy_instances", "The number of instances that are known to be healthy.", |add| {
        rows.iter().for_each(|row| add(&[("service", &row.name)], row.healthy));
    });
}
