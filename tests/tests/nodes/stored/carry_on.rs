//! Ends the work that `objects.py` has left half done, and then that of the subjects which later versions have added.

use super::Opened;
use serde_json::json;

impl Opened {
    pub(super) fn carry_on(&mut self) {
        self.unpause();
        self.end_the_work_of_0_6_0();
        if self.archive.is_at_least("0.9.0") {
            self.end_the_work_of_0_9_0();
        }
        if self.archive.is_at_least("0.8.0") {
            self.end_the_work_of_0_8_0();
        }
        if self.archive.is_at_least("0.7.0") {
            self.end_the_work_of_0_7_0();
        }
        // The dispatcher waits `reassign_after` for lost workers, so the parts above run in the meantime.
        if self.archive.is_at_least("0.8.0") {
            self.end_the_work_of_lost_workers();
        }
        // This part ends with a jump of the clock, so it comes last.
        if self.archive.is_at_least("0.7.0") {
            self.end_timers();
        }
        if self.archive.is_at_least("0.8.0") {
            self.await_the_removal_of_ephemeral_nodes();
        }
    }

    pub(super) fn unpause(&self) {
        // The receiver and the folder of the released program are gone, so they are replaced before anything starts.
        self.call("PUT", "/v1/secrets/receiver", &json!({"value": self.receiver.url}));
        self.call("PUT", "/v1/connections/disk", &json!({"type": "file", "path": self.archive.path("files")}));
        if self.archive.is_at_least("0.7.0") {
            let database = json!({"type": "sqlite", "path": self.archive.path("files/shop.db"), "sql": true});
            let pager = json!({"type": "pagerduty", "routing_key": {"secret": "pager-key"}, "url": self.receiver.url});
            self.call("PUT", "/v1/connections/shop", &database);
            self.call("PUT", "/v1/channels/pager", &pager);
        }

        self.call("PATCH", "/v1/cluster/settings", &json!({"paused": false}));
    }

    fn end_the_work_of_0_9_0(&self) {
        self.finish_work_with_free_text();
        self.repeat_failed_call();
        self.advance_cursors_of_two_queues();
        self.withhold_artifact_with_rotated_secret();
    }

    fn end_the_work_of_0_8_0(&self) {
        self.continue_from_cursors();
        self.end_runs_with_step_data();
        self.end_changed_jobs();
        self.continue_as_a_queue_admin();
    }

    fn end_the_work_of_0_7_0(&self) {
        self.end_pipelines();
        self.use_the_history();
        self.end_the_work_of_teams();
        self.end_deploys();
        self.resolve_alerts();
    }

    fn end_the_work_of_0_6_0(&self) {
        self.check_tokens();
        self.end_jobs();
        self.end_the_run_in_its_for_each();
        self.end_approvals();
        self.end_the_backfill();
        self.take_only_new_files();
        self.await_services_and_messages();
    }

    fn check_tokens(&self) {
        for (token, queue, status) in [("limited", "etl-a", 201), ("limited", "other", 403), ("revoked", "etl-a", 401)]
        {
            let job = json!({"kind": "noop", "payload": {}, "queue": queue});
            assert_eq!(self.post_as(token, "/v1/jobs", &job).0, status, "the {token} token in {queue}");
        }
    }

    fn end_jobs(&self) {
        let id = |name: &str| self.archive.id(name);
        let keyed = json!({"kind": "noop", "payload": {}, "queue": "held", "idempotency_key": "once", "priority": 70});
        let unique = json!({"kind": "noop", "payload": {}, "unique": {"key": "only", "on_conflict": "return"}});
        assert_eq!(self.post("/v1/jobs", &keyed)["id"], id("keyed"));
        assert_eq!(self.post("/v1/jobs", &unique)["id"], id("unique"));

        self.post("/v1/queues/held:resume", &json!({}));
        self.post(&format!("/v1/jobs/{}:retry", id("failed")), &json!({}));
        for name in ["keyed", "unique", "dependent", "after_group", "failed"] {
            self.await_success(id(name));
        }
        self.await_answer("both runs of the schedule", "/v1/schedules/nightly", |schedule| {
            let runs = schedule["runs"].as_array().expect("runs");
            runs.iter().filter(|run| run["state"] == "succeeded").count() == 2
        });
        self.await_answer("a second attempt", &format!("/v1/jobs/{}", id("sleeping")), |job| {
            job["state"] == "running" && job["attempt"] == 2
        });

        // The lease of the external worker still holds.
        self.post(&format!("{}:complete", id("lease")), &json!({"result": 36}));
        assert_eq!(self.await_success(id("external"))["result"], 36);
    }

    /// Its last step needs the kept file, the result from before, and the script of the workflow's first version.
    fn end_the_run_in_its_for_each(&self) {
        for item in [2, 3] {
            let job = self.complete_task("square", &json!(item * item));
            assert_eq!(job["payload"]["args"], json!([item]));
        }

        let run = self.archive.id("for_each");
        self.await_success(run);
        assert_eq!(self.get(&format!("/v1/runs/{run}"))["steps"]["report"]["result"], json!([1, 4, 9]));
    }

    fn approve(&self, run: &str) {
        let target = format!("/v1/runs/{run}");
        self.await_answer("an approval that waits", &target, |run| run["steps"]["ask"]["state"] == "waiting");
        self.post(&format!("{target}:approve"), &json!({"step": "ask"}));
        self.await_success(run);
    }

    fn end_approvals(&self) {
        self.post(&format!("/v1/runs/{}:retry", self.archive.id("rejected")), &json!({}));
        for name in ["waiting", "continued", "rejected"] {
            self.approve(self.archive.id(name));
        }
    }

    fn end_the_backfill(&self) {
        let mut runs = self.get("/v1/runs?workflow=daily")["runs"].as_array().expect("runs").clone();
        runs.sort_by_key(|run| run["time"].to_string());
        assert_eq!(runs.len(), 3);
        for run in runs {
            self.approve(run["id"].as_str().expect("an id"));
        }
    }

    /// Only the stored marks tell that the old files were taken.
    fn take_only_new_files(&self) {
        let files = self.archive.path("files");
        for name in ["from/new", "inbox/new.csv"] {
            self.archive.add_file(name);
        }

        let copy = self.post("/v1/schedules/increments:trigger", &json!({}));
        self.await_success(copy["id"].as_str().expect("an id"));
        assert_eq!(["new", "old"].map(|name| files.join("to").join(name).exists()), [true, false]);

        // The oldest file comes first, so a second run for it would be there by now.
        let list = self.await_answer("the run of the new file", "/v1/runs?workflow=inbox", |list| {
            let runs = list["runs"].as_array().expect("runs");
            runs.iter().any(|run| run["params"]["file"] == "inbox/new.csv" && run["state"] == "succeeded")
        });
        assert_eq!(list["runs"].as_array().expect("runs").len(), 2, "{list}");
    }

    fn await_services_and_messages(&self) {
        for (name, status) in [("sleeper", "healthy"), ("companion", "healthy"), ("stopped", "stopped")] {
            self.await_answer("a service", &format!("/v1/services/{name}"), |service| service["status"] == status);
        }

        let undelivered = format!("/v1/jobs/{}", self.archive.id("undelivered"));
        self.await_answer("the webhook", &undelivered, |job| job["notify"]["webhook"]["state"] == "delivered");
        self.await_answer("the messages", "/v1/alerts", |alerts| alerts["undelivered"] == json!([]));
    }
}
