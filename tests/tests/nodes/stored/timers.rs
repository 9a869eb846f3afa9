//! Ends what is due an hour after an archive was made: a wait, the timeout of a run, a debounce, a rate and a silence.

use super::Opened;
use relais_host::clock::TEST_SKEW_ENV;
use serde_json::{Value, json};

const TWO_HOURS_MS: i64 = 2 * 60 * 60 * 1_000;

impl Opened {
    pub(super) fn end_timers(&mut self) {
        let debounced = self.replace_the_debounced_job();
        for name in ["resting", "overdue"] {
            assert_eq!(self.job(self.archive.id(name))["state"], "running", "the run {name}");
        }
        assert!(!self.receiver.bodies().iter().any(|message| self.is_of_the_silenced_alert(message)));

        self.restart_two_hours_later();

        self.await_success(&debounced);
        self.await_success(self.archive.id("resting"));
        assert_eq!(self.complete_task("export", &Value::Null)["name"], "a3");

        let overdue = self.archive.id("overdue");
        assert_eq!(self.await_end(overdue)["error"]["type"], "timeout");
        assert_eq!(self.steps(overdue)["tidy"]["state"], "succeeded");

        self.await_message("the alert that was silenced", |message| self.is_of_the_silenced_alert(message));
        assert_eq!(self.get("/v1/silences")["silences"], json!([]));
    }

    /// Returns the id of the new job.
    fn replace_the_debounced_job(&self) -> String {
        let stored = self.archive.id("debounced");
        let due_at = self.job(stored)["due_at"].clone();

        let debounce = json!({"key": "index", "delay": "1h", "max_wait": "1h"});
        let submitted = self.post("/v1/jobs", &json!({"kind": "noop", "payload": {}, "debounce": debounce}));
        let id = submitted["id"].as_str().expect("an id");

        assert_eq!(self.job(stored)["replaced_by"], id);
        assert_eq!(self.job(id)["due_at"], due_at, "`max_wait` counts from the first job of the burst");
        id.to_owned()
    }

    fn is_of_the_silenced_alert(&self, message: &Value) -> bool {
        message["data"]["alerts"][0]["id"] == self.archive.id("silenced_alert")
    }

    fn restart_two_hours_later(&mut self) {
        let skew_ms = self.archive.clock_skew().parse::<i64>().expect("a number") + TWO_HOURS_MS;

        let node = &mut self.cluster.nodes[0];
        node.kill();
        node.env.retain(|(name, _)| name != TEST_SKEW_ENV);
        node.env.push((TEST_SKEW_ENV.to_owned(), skew_ms.to_string()));
        node.start();

        self.await_ready();
    }
}
