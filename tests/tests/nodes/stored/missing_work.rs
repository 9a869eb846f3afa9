//! Resolves the alert about a task call that `missing_work.py` left open.

use super::Opened;
use serde_json::{Value, json};

const ALERTS: &str = "/v1/alerts?target=queue/calls";

impl Opened {
    /// Only the stored alert knows which arguments the failed call had.
    pub(super) fn repeat_failed_call(&self) {
        self.charge(2);
        assert_eq!(self.get(ALERTS)["alerts"].as_array().expect("alerts").len(), 1, "another call resolves nothing");

        self.charge(1);
        self.await_answer("the recovery", ALERTS, |list| list["alerts"] == json!([]));
    }

    fn charge(&self, customer: u32) {
        let call = json!({"kind": "external", "queue": "calls", "requires": {"task": "charge"},
            "payload": {"args": [customer]}, "alert": {"to": ["ops"]}});
        self.post("/v1/jobs", &call);
        self.complete_task("charge", &Value::Null);
    }
}
