//! Ends the jobs that `waiting_jobs.py` changed while they waited.

use super::Opened;
use serde_json::json;

impl Opened {
    pub(super) fn end_changed_jobs(&self) {
        let id = |name: &str| self.archive.id(name);
        let unique = json!({"key": "report", "scope": "queue", "on_conflict": "return"});
        for (queue, is_held) in [("changed", true), ("default", false)] {
            let job = self.post("/v1/jobs", &json!({"kind": "noop", "payload": {}, "queue": queue, "unique": unique}));
            assert_eq!(job["id"] == id("key_holder"), is_held, "the key in the queue {queue}");
        }

        self.post("/v1/queues/changed:resume", &json!({}));
        for name in ["started_early", "raised", "key_holder", "due_debounced"] {
            self.await_success(id(name));
        }
        assert_eq!(self.job(id("raised"))["priority"], 90);
        assert_eq!(self.job(id("failed_with_result"))["result"], json!({"rows": 3}));
    }
}
