//! Continues as the queue admin that `queue_admins.py` created.

use super::{Opened, backup};
use serde_json::{Value, json};

impl Opened {
    pub(super) fn continue_as_a_queue_admin(&self) {
        for (concurrency, status) in [(5, 403), (4, 200)] {
            let limit = json!({"concurrency": concurrency});
            assert_eq!(self.ask_as_the_team("PATCH", "/v1/queues/lab", &limit).0, status, "the ceiling is 4");
        }

        assert_eq!(self.ask_as_the_team("POST", "/v1/queues/lab:resume", &json!({})).0, 200);
        let build = self.archive.id("lab_build");
        self.await_success(build);
        assert_eq!(self.steps(build)["count"]["result"], 9, "the files in the set");

        let (_, trail) = self.ask_as_the_team("GET", "/v1/audit?limit=500", &Value::Null);
        let entries = trail["entries"].as_array().expect("entries");
        let has_entry_about = |target: &str| entries.iter().any(|entry| entry["target"] == target);
        assert_eq!(["lab-deleted", "pager"].map(has_entry_about), [true, false]);
    }

    fn ask_as_the_team(&self, method: &str, target: &str, body: &Value) -> (u16, Value) {
        backup::ask(&self.cluster.nodes[0], self.archive.token("lab_admin"), method, target, body).expect("an answer")
    }
}
