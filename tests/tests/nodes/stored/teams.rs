//! Uses the grants, the login, the shares and the tied queue of `teams.py`.

use super::Opened;
use serde_json::{Value, json};

impl Opened {
    pub(super) fn end_the_work_of_teams(&self) {
        self.check_grants();
        self.approve_as_a_person();
        self.take_turns();
        self.untie_the_queue();
    }

    fn check_grants(&self) {
        let submits = [
            ("granted", "shop", "noop", 201),
            ("granted", "mail", "external", 201),
            ("granted", "mail", "noop", 403),
            ("granted", "other", "noop", 403),
            ("worker", "shared", "external", 403),
            ("login", "flows", "noop", 403),
        ];
        for (token, queue, kind, status) in submits {
            let job = json!({"kind": kind, "payload": {}, "queue": queue});
            assert_eq!(self.post_as(token, "/v1/jobs", &job).0, status, "the {token} token with {job}");
        }
    }

    /// The provider is gone, so only the stored login tells the person's group.
    fn approve_as_a_person(&self) {
        assert_eq!(self.job(self.archive.id("next_payment"))["state"], "blocked");

        for name in ["payment", "next_payment"] {
            let run = self.archive.id(name);
            let target = format!("/v1/runs/{run}");
            self.await_answer("an approval that waits", &target, |run| run["steps"]["ask"]["state"] == "waiting");

            let approve_as = |token: &str| self.post_as(token, &format!("{target}:approve"), &json!({"step": "ask"})).0;
            assert_eq!(approve_as("admin"), 403);
            assert_eq!(approve_as("login"), 200);

            self.await_success(run);
            assert_eq!(self.steps(run)["ask"]["result"]["by"], "ada@example.com");
        }
    }

    /// The share `a` has had the last turn, and its rate has one start left.
    fn take_turns(&self) {
        self.post("/v1/queues/shared:resume", &json!({}));
        for name in ["b1", "a2"] {
            assert_eq!(self.complete_task("export", &Value::Null)["name"], name);
        }

        let one_more = json!({"tasks": ["export"], "queues": ["shared"]});
        assert_eq!(self.post_as("worker", "/v1/leases", &one_more), (200, json!([])));
    }

    fn untie_the_queue(&self) {
        let of_another_queue = json!({"kind": "exec", "payload": {"command": ["true"], "user": "pinned-team"}});
        assert_eq!(self.post_as("admin", "/v1/jobs", &of_another_queue).0, 403);

        // No machine has that user, so the job can run only without the tie.
        self.call("PUT", "/v1/queues/tied", &json!({}));
        self.post("/v1/queues/tied:resume", &json!({}));
        self.await_success(self.archive.id("tied"));
    }
}
