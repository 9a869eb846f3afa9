//! A message as events for version 2 of PagerDuty's Events API, which opens and resolves its alerts by key.

use super::formats;
use super::notice::{Entry, Notice};
use crate::jobs::channels::markup::{LINK_TEXT, SUMMARY_BYTES};
use relais_protocol::alerts::alert::{AlertEvent, Subject};
use relais_protocol::alerts::alert_state::WorkKind;
use serde_json::{Value, json};

/// Returns the events in their order, still without the routing key. `cluster_id` keeps the keys of two clusters apart.
pub(super) fn events(notice: &Notice, cluster_id: &str) -> Vec<Value> {
    let alert = &notice.message.alert;
    let contents = &notice.message.contents;
    let severity = match alert.event {
        AlertEvent::Failed => "error",
        AlertEvent::Late | AlertEvent::Recovered => "warning",
        AlertEvent::Waiting | AlertEvent::Test | AlertEvent::Closed => "info",
    };

    let dedup_key = |key: &str| format!("{cluster_id}/{key}");
    let resolve = |key: &String| json!({"event_action": "resolve", "dedup_key": dedup_key(key)});
    let trigger = |key: &str, title: String, details: Value| {
        json!({
            "event_action": "trigger",
            "dedup_key": dedup_key(key),
            "client": "Relais",
            "links": [{"href": details["url"], "text": LINK_TEXT}],
            "payload": {
                "summary": &title[..title.floor_char_boundary(SUMMARY_BYTES)],
                "source": notice.cluster,
                "severity": severity,
                "timestamp": notice.message.at.rfc3339(),
                "group": alert.subject.group(),
                "class": alert.event.as_str(),
                "custom_details": details,
            },
        })
    };
    let trigger_for_all = |key: &str| trigger(key, notice.title(), formats::data_of(notice));

    let trigger_for =
        |entry: &Entry| trigger(&entry.state.key(), notice.title_for(&entry.headline()), formats::fields_of(entry));

    let is_past_outage = alert.subject == Subject::Majority
        && notice.entries.first().is_some_and(|entry| entry.state.work.kind == WorkKind::Subject);
    match (alert.event, &contents.shared_key) {
        // No later message would resolve a test, or an outage that is over. The runs that it missed stay open, though.
        _ if notice.entries.is_empty() || is_past_outage => {
            let missed_runs = notice.entries.iter().filter(|entry| entry.state.is_open()).map(trigger_for);
            [trigger_for_all(&notice.id), resolve(&notice.id)].into_iter().chain(missed_runs).collect()
        }
        (AlertEvent::Recovered | AlertEvent::Closed, _) => contents.resolved_keys.iter().map(resolve).collect(),
        (_, Some(shared)) => vec![trigger_for_all(shared)],
        (_, None) => notice.entries.iter().map(trigger_for).collect(),
    }
}
