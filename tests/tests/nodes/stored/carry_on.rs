//! Brings the work that `objects.py` has left half done to its end.

use super::{Opened, backup};
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

/// Starts a receiver that takes every webhook, and returns its URL.
fn start_receiver() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let url = format!("http://{}/", listener.local_addr().expect("its address"));
    std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(take_request(&stream))));
    url
}

fn take_request(mut stream: &TcpStream) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    let head = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let length = head.filter_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok()).last();

    reader.read_exact(&mut vec![0; length.unwrap_or(0)])?;
    stream.write_all(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")
}

impl Opened {
    pub(super) fn carry_on(&self) {
        // The receiver and the folder of the released program are gone, so they are replaced before anything starts.
        self.call("PUT", "/v1/secrets/receiver", &json!({"value": start_receiver()}));
        self.call("PUT", "/v1/connections/disk", &json!({"type": "file", "path": self.archive.path("files")}));
        self.call("PATCH", "/v1/cluster/settings", &json!({"paused": false}));

        self.check_tokens();
        self.end_jobs();
        self.end_the_run_in_its_for_each();
        self.end_approvals();
        self.end_the_backfill();
        self.take_only_new_files();
        self.await_services_and_messages();
    }

    fn post(&self, target: &str, body: &Value) -> Value {
        self.call("POST", target, body)
    }

    fn await_answer(&self, what: &str, target: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
        self.cluster.until(what, |_| Some(self.get(target)).filter(&is_wanted))
    }

    /// Waits for the end of a job or run, checks that it has succeeded, and returns it.
    fn await_success(&self, id: &str) -> Value {
        let ended =
            self.await_answer("the end of a job", &format!("/v1/jobs/{id}"), |job| job["finished_at"].is_string());
        assert_eq!(ended["state"], "succeeded", "{ended}");
        ended
    }

    fn check_tokens(&self) {
        for (token, queue, status) in [("limited", "etl-a", 201), ("limited", "other", 403), ("revoked", "etl-a", 401)]
        {
            let job = json!({"kind": "noop", "payload": {}, "queue": queue});
            let answer = backup::ask(&self.cluster.nodes[0], self.archive.token(token), "POST", "/v1/jobs", &job);
            assert_eq!(answer.expect("an answer").0, status, "the {token} token in {queue}");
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
            let leases = self.cluster.until("the next item", |_| {
                let leases = self.post("/v1/leases", &json!({"tasks": ["square"], "wait": "1s", "lease": "1h"}));
                leases[0].is_object().then_some(leases)
            });
            assert_eq!(leases[0]["job"]["payload"]["args"], json!([item]));
            let lease = leases[0]["lease_id"].as_str().expect("a lease");
            self.post(&format!("/v1/leases/{lease}:complete"), &json!({"result": item * item}));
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
            fs::write(files.join(name), "new\n").expect("a file");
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
