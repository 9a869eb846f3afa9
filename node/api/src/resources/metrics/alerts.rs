//! The metrics of alerts.

use crate::Api;
use crate::exposition::Page;
use relais_protocol::alerts::alert::AlertEvent;

pub(super) fn add(api: &Api, page: &mut Page) {
    let ledger = api.backend.ledger();
    let open: Vec<AlertEvent> =
        ledger.alerts().filter(|state| state.is_open()).map(|state| state.alert.event).collect();
    let waiting = ledger.message_names().len();
    drop(ledger);

    page.gauges("relais_alerts_open", "Alerts that haven't been resolved or dismissed.", |add| {
        for event in [AlertEvent::Failed, AlertEvent::Late, AlertEvent::Waiting] {
            add(&[("event", event.as_str())], open.iter().filter(|one| **one == event).count() as f64);
        }
    });
    page.gauge(
        "relais_alerts_undelivered",
        "Messages that haven't been delivered to their channels yet.",
        waiting as f64,
    );
}
