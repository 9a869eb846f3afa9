//! What a row works with: a name, which is also its queue and its folder; gates that hold it; and a client of the API.

use super::database::Database;
use super::{Crossing, Plan, Wave};
use crate::jobs::webhook_receiver::Receiver;
use relais_tests::cluster::Gate;
use relais_tests::cluster::http::{Answer, Http};
use serde_json::{Value, json};
use std::fs;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The receiver refuses requests for this path until the release.
pub(super) const HELD_PATH: &str = "/later";
/// Some forty rows poll at once, so each of them does it more rarely than other tests.
const POLL_PAUSE: Duration = Duration::from_millis(400);
const REQUEST_LIMIT: Duration = Duration::from_secs(15);
/// One disturbance can take several nodes from a job.
const MAX_LOST: u32 = 20;
/// All runs have the same time, so that they can wait for each other.
const RUN_TIME: &str = "2025-03-01T00:00:00Z";

/// The error is a line of the test's report.
pub(super) type Outcome<T = ()> = Result<T, String>;

pub(super) struct Work {
    pub(super) name: String,
    pub(super) folder: PathBuf,
    pub(super) database: Arc<Database>,
    pub(super) receiver: Receiver,
    /// The number of histories that carry out this work.
    pub(super) histories: usize,
    /// The node that gets the requests of this phase.
    pub(super) node: SocketAddr,
    pub(super) deadline: Instant,
    pub(super) is_split: bool,
    pub(super) begins_with_last_release: bool,
    gate: Gate,
    pub(super) token: String,
    attempts: u32,
    requests: AtomicU32,
}

/// Returns a member of an answer that must be text.
pub(super) fn text_of(answer: &Value, member: &str) -> Outcome<String> {
    answer[member].as_str().map(str::to_owned).ok_or_else(|| format!("`{member}` is missing in {answer}"))
}

pub(super) fn exec(script: &str) -> Value {
    json!({"kind": "exec", "payload": {"command": ["sh", "-c", script]}})
}

/// Returns the `retry` of a job that is held by the refusals of its receiver.
pub(super) fn keep_trying() -> Value {
    json!({"max_attempts": 1000, "max_lost": MAX_LOST, "initial_interval": "2s", "maximum_interval": "2s", "jitter": "none"})
}

impl Work {
    pub(super) fn new(name: String, crossing: &Crossing, plan: Plan, wave: Wave) -> Self {
        let folder = crossing.cluster.folder().join(&name);
        fs::create_dir_all(folder.join("inbox")).expect("a folder");
        Self {
            folder,
            database: crossing.database.clone(),
            receiver: Receiver::start(),
            histories: if plan.in_two_histories.contains(&wave) { 2 } else { 1 },
            node: crossing.cluster.nodes[0].http,
            deadline: Instant::now(),
            is_split: false,
            begins_with_last_release: plan.begins_with_last_release,
            gate: crossing.cluster.gate(&name),
            token: crossing.token.clone(),
            attempts: plan.attempts,
            requests: AtomicU32::new(0),
            name,
        }
    }

    /// Returns a script that adds its node and its job to the file `effect`. It fails on a node without the database.
    pub(super) fn note(&self, effect: &str) -> String {
        let file = self.folder.join(effect);
        format!(r#"{}; echo "$RELAIS_NODE $RELAIS_JOB_ID" >> "{}""#, Database::needed_by_script(), file.display())
    }

    /// Returns a script that notes `held`, waits for the release, and notes `effect`.
    pub(super) fn hold_and_note(&self, effect: &str) -> String {
        format!("{}; {}; {}", self.note("held"), self.gate.wait(), self.note(effect))
    }

    /// Returns the SQL payload that inserts `effect`.
    pub(super) fn insert(&self, effect: &str) -> Value {
        json!({"connection": "database", "query": format!("insert into effects values ('{}', '{effect}')", self.name)})
    }

    /// Returns the SQL payload that inserts `effect`, and commits only after the release.
    pub(super) fn insert_and_hold(&self, effect: &str) -> Value {
        let query = format!("insert into effects values ('{0}', '{effect}'); select await_gate('{0}')", self.name);
        json!({"connection": "database", "query": query})
    }

    /// Returns the path of a file that exists from the release on.
    pub(super) fn gate_file(&self) -> String {
        self.gate.path()
    }

    pub(super) fn open_gates(&self) {
        self.gate.open();
        self.database.open_gate(&self.name);
        self.receiver.open();
    }

    /// Puts a file into the folder `inbox`, unless it is there. A file that changes would count as another one.
    pub(super) fn deliver(&self, name: &str) -> Outcome {
        let file = self.folder.join("inbox").join(name);
        if file.exists() {
            return Ok(());
        }
        let draft = self.folder.join("draft");
        fs::write(&draft, name).and_then(|()| fs::rename(&draft, &file)).map_err(|error| format!("{name}: {error}"))
    }

    /// Repeats `look` until it succeeds. Returns its last error at the deadline of the phase.
    pub(super) fn until<T>(&self, look: impl Fn() -> Outcome<T>) -> Outcome<T> {
        loop {
            let seen = look();
            if seen.is_ok() || Instant::now() >= self.deadline {
                return seen;
            }
            std::thread::sleep(POLL_PAUSE);
        }
    }

    /// Sends a request as a good client does: with the same key, until the answer is no error of the server.
    pub(super) fn ask_as(&self, token: &str, method: &str, path: &str, body: &Value) -> Outcome<Answer> {
        let bearer = format!("Bearer {token}");
        let key = format!("{}-{}", self.name, self.requests.fetch_add(1, Ordering::Relaxed));
        let headers = [
            ("Authorization", bearer.as_str()),
            ("Idempotency-Key", key.as_str()),
            ("Content-Type", "application/json"),
        ];
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let target = format!("/v1/{path}");

        self.until(|| match Http::new(self.node, REQUEST_LIMIT).send(method, &target, &headers, body.as_bytes()) {
            Ok(answer) if answer.status < 500 => Ok(answer),
            Ok(answer) => Err(format!("{method} {path}: {}", answer.text())),
            Err(error) => Err(format!("{method} {path}: {error}")),
        })
    }

    /// Sends a request that must succeed.
    pub(super) fn send_as(&self, token: &str, method: &str, path: &str, body: &Value) -> Outcome<Value> {
        let answer = self.ask_as(token, method, path, body)?;
        if answer.status < 300 { Ok(answer.json()) } else { Err(format!("{method} {path}: {}", answer.text())) }
    }

    pub(super) fn get(&self, path: &str) -> Outcome<Value> {
        self.send_as(&self.token, "GET", path, &Value::Null)
    }

    pub(super) fn post(&self, path: &str, body: &Value) -> Outcome<Value> {
        self.send_as(&self.token, "POST", path, body)
    }

    pub(super) fn put(&self, path: &str, body: &Value) -> Outcome {
        self.send_as(&self.token, "PUT", path, body).map(drop)
    }

    /// Gives a job the queue of this work, and the retries of the disturbance unless it has its own.
    pub(super) fn with_defaults(&self, mut job: Value) -> Value {
        job["queue"] = json!(self.name);
        if job["retry"].is_null() {
            job["retry"] = json!({"max_attempts": self.attempts, "max_lost": MAX_LOST});
        }
        job
    }

    /// Submits a job, and returns its id.
    pub(super) fn submit(&self, job: Value) -> Outcome<String> {
        text_of(&self.post("jobs", &self.with_defaults(job))?, "id")
    }

    /// Stores a workflow, and returns its full name.
    pub(super) fn store(&self, name: &str, mut definition: Value) -> Outcome<String> {
        let name = format!("{}-{name}", self.name);
        definition["defaults"] = self.with_defaults(json!({}));
        self.put(&format!("workflows/{name}"), &definition)?;
        Ok(name)
    }

    /// Starts a stored workflow, and returns the id of the run.
    pub(super) fn start(&self, workflow: &str) -> Outcome<String> {
        text_of(&self.post(&format!("workflows/{workflow}:run"), &json!({"time": RUN_TIME}))?, "id")
    }

    /// Stores and starts a workflow with these steps, and returns the id of the run.
    pub(super) fn run(&self, steps: &Value) -> Outcome<String> {
        self.start(&self.store("main", json!({"steps": steps}))?)
    }

    /// Stores a channel that has the name of this work, and leads to its receiver.
    pub(super) fn store_channel(&self) -> Outcome {
        self.put(&format!("channels/{}", self.name), &json!({"type": "webhook", "url": self.receiver.url(HELD_PATH)}))
    }

    /// Describes the jobs of this work, each with its last attempts.
    pub(super) fn evidence(&self) -> String {
        let list = match self.get(&format!("jobs?queue={}&limit=30", self.name)) {
            Ok(list) => list,
            Err(problem) => return problem,
        };
        let members = |value: &Value, names: &[&str]| {
            let given = names.iter().copied().filter(|name| !value[*name].is_null());
            given.map(|name| format!("{name}={}", value[name])).collect::<Vec<_>>().join(" ")
        };

        let mut lines = Vec::new();
        for job in list["jobs"].as_array().expect("a list of jobs") {
            lines.push(format!("  {}", members(job, &["id", "kind", "name", "state", "error"])));
            for attempt in job["attempts"].as_array().expect("attempts").iter().rev().take(5) {
                let names = ["node", "epoch", "started_at", "finished_at", "outcome", "error", "output_tail"];
                lines.push(format!("      {}", members(attempt, &names)));
            }
        }
        lines.join("\n")
    }
}
