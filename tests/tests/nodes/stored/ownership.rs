//! Finishes the loads that `ownership.py` left open, and checks who may read its artifacts.

use super::Opened;
use serde_json::{Value, json};

impl Opened {
    pub(super) fn advance_cursors_of_two_queues(&self) {
        let cursor_of = |queue: &str| self.get(&format!("/v1/cursors/sales?queue={queue}"))["value"].clone();
        assert_eq!(["retail", "web"].map(cursor_of), [Value::Null, json!("3")], "only one merge succeeded so far");

        self.complete_task("merge-retail", &Value::Null);
        self.cluster.until("the cursor to advance", |_| (cursor_of("retail") == "6").then_some(()));
        assert_eq!(cursor_of("web"), "3");

        for team in ["retail", "web"] {
            self.complete_task(&format!("sign-{team}"), &Value::Null);
            self.await_success(self.archive.id(&format!("{team}_sales")));
        }
    }

    pub(super) fn withhold_artifact_with_rotated_secret(&self) {
        let created = self.post("/v1/tokens", &json!({"role": "run", "name": "downloader", "queues": ["*"]}));
        let token = created["token"].as_str().expect("a token");
        let steps = self.steps(self.archive.id("leaky"));
        let job = steps["write"]["job"].as_str().expect("an id");
        let bearer = format!("Bearer {token}");

        for (file, status) in [("plain", 200), ("key", 403)] {
            let target = format!("/v1/jobs/{job}/file?path={file}");
            let answer = self.cluster.nodes[0].client().send("GET", &target, &[("Authorization", &bearer)], b"");
            assert_eq!(answer.expect("an answer").status, status, "{file}");
        }
    }
}
