//! Ends the trial, the load of a workbook and the late follower that `step_data.py` left half done.

use super::Opened;
use serde_json::{Value, json};

impl Opened {
    pub(super) fn end_runs_with_step_data(&self) {
        let trial = self.archive.id("trial");
        self.await_success(trial);
        assert_eq!(self.steps(trial)["read"]["result"], 41, "the artifact of the real run");

        let intake = self.archive.id("intake");
        self.await_success(intake);
        assert_eq!(self.steps(intake)["count"]["results"][0]["rows"], json!([{"cents": 250}]));
        assert!(!self.archive.path("files/intake/prices.xlsx").exists(), "the listed file is deleted");

        self.start_the_late_follower();
    }

    fn start_the_late_follower(&self) {
        let fetch = self.complete_task("rates", &Value::Null);
        let last_success = fetch["payload"]["args"][0].as_str().expect("a time");
        assert!(last_success.starts_with("2025-02-20"), "{last_success}");
        self.await_success(self.archive.id("rates"));

        let list = self.await_answer("the follower's run", "/v1/runs?workflow=closing", |list| {
            list["runs"][0]["state"] == "succeeded"
        });
        assert_eq!(list["runs"][0]["time"], self.get("/v1/runs?workflow=invoices")["runs"][0]["time"]);
        self.await_answer("the recovery", "/v1/alerts?target=workflow/closing", |list| list["alerts"] == json!([]));
    }
}
