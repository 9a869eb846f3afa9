//! Resolves the alerts that `alerts.py` has left open, and opens the dismissed alert again.

use super::Opened;
use serde_json::{Value, json};

impl Opened {
    pub(super) fn resolve_alerts(&self) {
        self.archive.add_file("expected/new");
        self.complete_task("unattended", &Value::Null);
        self.resolve_at_pagerduty();
        self.reopen_the_dismissed_alert();

        for target in ["workflow/expecting", "queue/unattended", "queue/paged"] {
            self.await_answer("a recovery", &format!("/v1/alerts?target={target}"), |list| list["alerts"] == json!([]));
        }
    }

    fn resolve_at_pagerduty(&self) {
        let job = json!({"kind": "noop", "payload": {}, "queue": "paged", "name": "bill", "alert": {"to": ["pager"]}});
        self.post("/v1/jobs", &job);
        let event = self.await_message("an event for PagerDuty", |event| event["event_action"] == "resolve");

        let key = event["dedup_key"].as_str().expect("a key");
        let (cluster, alert) = key.split_once('/').expect("two ids");
        let (stored_cluster, stored_alert) = self.archive.id("pager_event").split_once('/').expect("two ids");
        assert_eq!(alert, stored_alert);

        // A restored cluster has a new id.
        if !self.is_restored() {
            assert_eq!(cluster, stored_cluster);
        }
    }

    fn reopen_the_dismissed_alert(&self) {
        let failing = json!({"kind": "noop", "payload": {"fail_times": 1}, "queue": "dismissed", "name": "bill",
            "alert": {"to": ["ops"]}});
        self.post("/v1/jobs", &failing);

        self.await_answer("the same alert", "/v1/alerts?target=queue/dismissed", |list| {
            list["alerts"][0]["id"] == self.archive.id("dismissed_alert")
        });
    }
}
