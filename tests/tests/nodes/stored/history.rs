//! Uses what `history.py` has left: a step that is marked as done, summaries of runs, and the key of a deleted job.

use super::Opened;
use serde_json::json;

impl Opened {
    pub(super) fn use_the_history(&self) {
        let marked = self.archive.id("marked");
        self.await_success(marked);
        assert_eq!(self.steps(marked)["report"]["result"], 412, "the result that came with the mark");

        // Of two of the first seven days, only a summary is left.
        let eight_days = json!({"from": "2025-03-01", "to": "2025-03-08"});
        assert_eq!(self.post("/v1/workflows/summarized:backfill", &eight_days)["left_out"], 7);

        let repeated = json!({"kind": "noop", "payload": {}, "queue": "brief", "idempotency_key": "outlives-its-job"});
        assert_eq!(self.post("/v1/jobs", &repeated)["id"], self.archive.id("deleted"));
    }
}
