//! Ends the runs that `pipelines.py` has left half done.

use super::Opened;
use serde_json::{Value, json};
use std::fs;

const FOLLOWERS: [&str; 2] = ["atlas", "forecast"];

impl Opened {
    pub(super) fn end_pipelines(&self) {
        for follower in FOLLOWERS {
            assert!(self.runs_of(follower).is_empty(), "{follower} has started too early");
        }
        self.end_children();
        self.await_followers();

        self.end_the_delivery();
        self.delete_large_kept_files();
        self.copy_only_new_files_in_a_step();
    }

    fn runs_of(&self, workflow: &str) -> Vec<Value> {
        self.get(&format!("/v1/runs?workflow={workflow}"))["runs"].as_array().expect("runs").clone()
    }

    fn end_children(&self) {
        for (region, count) in [("west", 2), ("south", 4)] {
            let job = self.complete_task("count", &json!(count));
            assert_eq!(job["payload"]["args"], json!([region]));
        }
        self.await_success(self.archive.id("parent"));
        assert_eq!(self.runs_of("region").len(), 3, "no child starts twice");

        // This run has waited for the parent's sum, to which the first child has given 1.
        let review = self.archive.id("review");
        self.await_success(review);
        assert_eq!(self.steps(review)["yesterday"]["result"], 7);
    }

    fn await_followers(&self) {
        for follower in FOLLOWERS {
            let run = self.cluster.until("the run of a follower", |_| self.runs_of(follower).pop());
            self.await_success(run["id"].as_str().expect("an id"));

            assert_eq!(run["time"], "2025-03-01T00:00:00.000Z");
            assert_eq!(self.runs_of(follower).len(), 1, "{follower} starts once");
        }
    }

    fn end_the_delivery(&self) {
        let run = self.archive.id("delivery");
        self.archive.add_file("ready/go.csv");
        self.await_success(run);

        let steps = self.steps(run);
        assert_eq!(steps["ready"]["result"]["path"], "ready/go.csv");
        assert_eq!(steps["second"]["result"]["rows"], json!([{"day": "2025-03-01"}, {"day": "2025-03-02"}]));
        assert_eq!(steps["measure"]["result"], 17_000_000, "the size of the large kept file");

        let published = fs::read_to_string(self.archive.path("files/published/old")).expect("the delivered file");
        assert_eq!(published, "old\n");

        let message = self.await_message("the message of a step", |message| message["data"]["run"] == run);
        assert_eq!(message["data"]["text"], "Loaded 2025-03-01");
    }

    /// Only a stored document tells where the files of a deleted run are.
    fn delete_large_kept_files(&self) {
        let run = self.archive.id("delivery");
        let folder = self.archive.path("files/scratch/relais-kept").join(run);
        assert!(folder.exists());

        self.call("DELETE", &format!("/v1/jobs/{run}"), &Value::Null);
        self.cluster.until("the deletion of the kept files", |_| (!folder.exists()).then_some(()));
    }

    fn copy_only_new_files_in_a_step(&self) {
        self.archive.add_file("meters/new");
        let run = self.post("/v1/workflows/meters:run", &json!({}));
        self.await_success(run["id"].as_str().expect("an id"));

        let loaded = self.archive.path("files/loaded");
        assert_eq!(["new", "old"].map(|name| loaded.join(name).exists()), [true, false]);
    }
}
