//! Ends the work that `workers.py` left on nodes which never return, or waiting for another node.

use super::Opened;
use serde_json::{Value, json};

/// Returns the node and the outcome of each attempt, such as `n4 lost`.
fn attempts_of(job: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().unwrap_or("running").to_owned();
    let attempts = job["attempts"].as_array().expect("attempts").iter();
    attempts.map(|attempt| format!("{} {}", text(&attempt["node"]), text(&attempt["outcome"]))).collect()
}

impl Opened {
    pub(super) fn end_the_work_of_lost_workers(&self) {
        let expected = [
            ("long_on_n1", ["n1 lost", "n1 succeeded"]),
            ("long_on_n4", ["n4 lost", "n1 succeeded"]),
            ("waiting_retry", ["n4 failed", "n1 succeeded"]),
        ];
        for (name, attempts) in expected {
            assert_eq!(attempts_of(&self.await_success(self.archive.id(name))), attempts, "{name}");
        }
        assert_eq!(attempts_of(&self.await_end(self.archive.id("once_on_n4"))), ["n4 lost"]);
        self.await_answer("all retries that waited", "/v1/jobs:count?queue=doubtful", |counts| {
            counts["groups"]["succeeded"] == 5
        });

        self.patch_the_remaining_node();
    }

    /// The run can succeed only if it skips the lost nodes, on which its step succeeded in the first round.
    fn patch_the_remaining_node(&self) {
        let run = self.archive.id("patch");
        self.post("/v1/queues/patches:resume", &json!({}));
        if self.is_restored() {
            // The job is bound to the old cluster's n1, and the new node with that name must not stand in for it.
            assert_eq!(self.await_end(run)["state"], "failed");
            return;
        }

        self.await_success(run);
        self.await_answer("the recovery", "/v1/alerts?target=workflow/patch", |list| list["alerts"] == json!([]));
    }

    /// This takes an hour on the cluster's clock.
    pub(super) fn await_the_removal_of_ephemeral_nodes(&self) {
        let reserved = self.archive.is_at_least("0.9.0").then_some("n7");
        let permanent: Vec<&str> = ["n1", "n3", "n4"].into_iter().chain(reserved).collect();
        self.await_answer("the removal of the ephemeral nodes", "/v1/nodes", |list| {
            let nodes = list["nodes"].as_array().expect("nodes");
            let mut names: Vec<&str> = nodes.iter().filter_map(|node| node["name"].as_str()).collect();
            names.sort_unstable();
            names == permanent
        });
    }
}
