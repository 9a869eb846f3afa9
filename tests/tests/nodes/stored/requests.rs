//! Requests to the node that runs on an archive, and waits for their effects.

use super::{Opened, backup};
use serde_json::{Value, json};

impl Opened {
    /// Sends a request as the admin, and returns the JSON of the answer, or else its text.
    pub(super) fn call(&self, method: &str, target: &str, body: &Value) -> Value {
        let bearer = format!("Bearer {}", self.archive.token("admin"));
        let headers = [("Authorization", bearer.as_str()), ("Content-Type", "application/json")];
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let answer = self.cluster.nodes[0].client().send(method, target, &headers, body.as_bytes()).expect("an answer");

        assert!(answer.status < 300, "{method} {target}: {} {}", answer.status, answer.text());
        serde_json::from_str(&answer.text()).unwrap_or_else(|_| Value::from(answer.text()))
    }

    pub(super) fn get(&self, target: &str) -> Value {
        self.call("GET", target, &Value::Null)
    }

    pub(super) fn post(&self, target: &str, body: &Value) -> Value {
        self.call("POST", target, body)
    }

    /// Sends a request with the stored token of this name, and returns the status and the answer.
    pub(super) fn post_as(&self, token: &str, target: &str, body: &Value) -> (u16, Value) {
        backup::ask(&self.cluster.nodes[0], self.archive.token(token), "POST", target, body).expect("an answer")
    }

    pub(super) fn job(&self, id: &str) -> Value {
        self.get(&format!("/v1/jobs/{id}"))
    }

    pub(super) fn steps(&self, run: &str) -> Value {
        self.get(&format!("/v1/runs/{run}"))["steps"].clone()
    }

    pub(super) fn await_answer(&self, what: &str, target: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
        self.cluster.until(what, |_| Some(self.get(target)).filter(&is_wanted))
    }

    pub(super) fn await_end(&self, id: &str) -> Value {
        self.await_answer("the end of a job", &format!("/v1/jobs/{id}"), |job| job["finished_at"].is_string())
    }

    /// Waits for the end of a job or run, checks that it has succeeded, and returns it.
    pub(super) fn await_success(&self, id: &str) -> Value {
        let ended = self.await_end(id);
        assert_eq!(ended["state"], "succeeded", "{ended}");
        ended
    }

    pub(super) fn await_message(&self, what: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
        self.cluster.until(what, |_| self.receiver.bodies().into_iter().find(&is_wanted))
    }

    /// Completes the next job of this task as an external worker, and returns the job.
    pub(super) fn complete_task(&self, task: &str, result: &Value) -> Value {
        let leases = self.cluster.until("the next job of a task", |_| {
            let leases = self.post("/v1/leases", &json!({"tasks": [task], "wait": "1s", "lease": "1h"}));
            leases[0].is_object().then_some(leases)
        });

        let lease = leases[0]["lease_id"].as_str().expect("a lease");
        self.post(&format!("/v1/leases/{lease}:complete"), &json!({"result": result}));
        leases[0]["job"].clone()
    }
}
