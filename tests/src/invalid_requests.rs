//! Request bodies that the API must refuse: invalid values for each field of each object.
//!
//! The test that uses them compares the fields here with those that the API reports.

use serde_json::{Map, Value, json};

/// An object of the API, with invalid values for its fields.
pub struct Object {
    /// The HTTP method.
    pub method: &'static str,
    /// The request target.
    pub target: &'static str,
    /// A valid body.
    pub good: Value,
    /// The place of the object in the body, as a JSON pointer.
    pub at: &'static str,
    /// The fields, each with invalid values.
    pub wrong: Vec<(&'static str, Vec<Value>)>,
}

/// Returns a valid job spec.
#[must_use]
pub fn noop() -> Value {
    json!({"kind": "noop", "payload": {}})
}

fn job(at: &'static str, good: Value, wrong: Vec<(&'static str, Vec<Value>)>) -> Object {
    let mut body = noop();
    body.as_object_mut().expect("a spec").extend(good.as_object().expect("fields").clone());
    Object { method: "POST", target: "/v1/jobs", good: body, at, wrong }
}

macro_rules! wrong {
    ($($field:literal: [$($value:tt)*]),* $(,)?) => {
        vec![$(($field, json!([$($value)*]).as_array().expect("an array").clone())),*]
    };
}

/// Returns invalid values for the fields of a job spec.
fn spec_fields() -> Vec<(&'static str, Vec<Value>)> {
    let long = "x".repeat(201);
    let many: Map<String, Value> = (0..17).map(|n| (format!("l{n}"), json!("v"))).collect();
    wrong! {
        "kind": [5, "", "no-such-kind!", [], {"exec": 1}],
        "name": [5, [], "a\u{0}b", long],
        "queue": [5, "", "A", ".a", "a b", "x\u{e9}", "q".repeat(65)],
        "priority": [-1, 101, 1.5, "high", 18_446_744_073_709_551_615u64],
        "payload": [5, "x", [], true],
        "run_at": [5, "tomorrow", "2026-13-01T00:00:00Z", "1969-01-01T00:00:00Z", "2026-11-23 02:00"],
        "delay": [-5, "", [], "-5s", "200000d", "1:30"],
        "expires_at": [true, "never", "", 1_795_000_000],
        "timeout": [0, "0s", "an hour", "", []],
        "secrets": [5, ["key"], {"key": 5}, {"key": "only-for-external-jobs"}],
        "grace": ["2h", "-1s", "soon", "", []],
        "retry": [5, [], "twice", [1, "1s"]],
        "on_disconnect": ["pause", false, ""],
        "idempotency_key": [5, "", "a\nb", "k".repeat(257)],
        "unique": ["k", {}, [], ["k", "1h", "return"]],
        "share": [[], "", "a\nb", "k".repeat(257)],
        "debounce": ["k", {}, [], {"key": "k"}],
        "concurrency": [["k", 1], {}, 5, "k"],
        "requires": [[], [1, null, null, {}], 5, "gpu"],
        "placement": ["best", 5, "", []],
        "depends_on": [5, {}, [5], [{}], ["x"], [["x"]]],
        "ref": [5, "", "a\nb", []],
        "array": [5, "x", [], [1], {}],
        "on_complete": [5, "x", [], {}],
        "only_on_failure": [true, "x", []],
        "namespace": [[], "", "only-for-external-jobs"],
        "drop_payload": [true, "x", []],
        "labels": [5, "team", ["team"], {"team": 5}, {"": "x"}, {"a:b": "x"}, {"a/b": "x\ny"}, many],
        "metadata": [5, [], "x", {"x": "y".repeat(70_000)}],
        "files": [5, "report.py", {}, [5], [{}], [{"path": "report.py"}]],
        "notify": [5, "x", [], {}],
        "alert": [5, "x", [], {"to": 5}, {"late": "soon"}],
    }
}

fn parts_of_a_spec(parent: &str) -> Vec<Object> {
    let labels = |name: &'static str| (name, vec![json!(5), json!([]), json!({"zone": 5}), json!({"": "x"})]);
    let mut requires = wrong! {
        "slots": [65_536, "one", 1.5, -1],
        "cpu": ["x", -1, [], true],
        "memory": ["x", -1, [], true, "12 apples"],
        "resources": [5, ["gpu"], {"gpu": 0}, {"gpu": "x"}, {"a b": 1}],
        "task": [5, "", "a b", []],
    };
    requires.push(labels("labels"));
    vec![
        job(
            "/retry",
            json!({"retry": {}}),
            wrong! {
                "max_attempts": [0, 10_001, "3.0", 1.5, -1],
                "initial_interval": [-1, "1x", "", "-1s"],
                "backoff_coefficient": [0.5, 1_001, "2,5", [], -2],
                "maximum_interval": [0.5, "", "1ms", "x"],
                "jitter": ["some", true, ""],
                "non_retryable": ["exit:2", ["exit:2", "exit:256"], [5], ["lost"], ["exit:"], [""]],
                "on_lost": ["ignore", 1, ""],
                "max_lost": [-1, 1.0, "", 10_001],
            },
        ),
        job(
            "/unique",
            json!({"unique": {"key": "k"}}),
            wrong! {
                "key": [5, "", "a\nb", null, "k".repeat(257)],
                "for": ["soon", "0s", 0, ""],
                "on_conflict": ["skip", 5, ""],
                "scope": ["team", 5, ""],
            },
        ),
        job(
            "/debounce",
            json!({"debounce": {"key": "k", "delay": "5s", "max_wait": "1m"}}),
            wrong! {
                "key": [5, "", "a\nb", null],
                "delay": ["soon", "", null],
                "max_wait": ["long", "", "1s"],
            },
        ),
        job(
            "/concurrency",
            json!({"concurrency": {"key": "k"}}),
            wrong! {
                "key": [5, "", "a\nb", null],
                "limit": [0, "1,000", 1_000_001, -1],
            },
        ),
        job("/requires", json!({"requires": {}}), requires),
        job(
            "/files/0",
            json!({"kind": "exec", "payload": {"command": ["true"]}, "files": [{"path": "a", "content": "x"}]}),
            wrong! {
                "path": ["", "/a", "../a", "a//b", [], null],
                "content": [[], {}, true],
                "base64": ["eA==", "%", []],
                "mode": ["", "0999", "rwx", []],
                "size": [2, -1, "x"],
                "sha256": ["", "x", "0".repeat(64)],
            },
        ),
        job(
            "/depends_on/0",
            json!({"depends_on": [{"id": parent}]}),
            wrong! {
                "id": [5, "x", "", "0196"],
                "ref": [5, "", "a\nb"],
                "on": ["done", 5, ""],
            },
        ),
    ]
}

fn parts_of_notify() -> Vec<Object> {
    let notify = json!({"notify": {"webhook": {"url": "http://127.0.0.1:1/"}}});
    vec![
        job(
            "/notify",
            notify.clone(),
            wrong! {
                "webhook": [5, "http://x", {}, [], ["http://x"]],
            },
        ),
        job(
            "/notify/webhook",
            notify,
            wrong! {
                "url": [5, "", "x", "ftp://x/", null],
                "secret": [5, "", "whsec_%"],
            },
        ),
    ]
}

fn payloads() -> Vec<Object> {
    vec![
        job(
            "/payload",
            json!({"kind": "noop", "payload": {}}),
            wrong! {
                "sleep": [5, "soon", "", []],
                "fail_times": [-1, 65_536, "1", 1.5],
            },
        ),
        job(
            "/payload",
            json!({"kind": "exec", "payload": {"command": ["true"]}}),
            wrong! {
                "command": ["true", [], ["a", 5], [""], ["a\u{0}"], null],
                "env": [5, ["A"], {"A=B": "x"}, {"": "x"}, {"RELAIS_JOB_ID": "x"}, {"A": 5}, {"A": "\u{0}"}],
                "cwd": [5, "here", "", "/a\u{0}"],
                "stdin": [5, [], {}],
                "background": [5, "", "leave", true],
                "user": [5, "", [], true],
                "image": [5, "", "a b", "--privileged", []],
                "mounts": [5, "/a", ["a"], ["/a/../b"]],
                "shm_size": ["much", "0", []],
                "umask": ["999", "rwx", "", [], true],
            },
        ),
        job(
            "/payload",
            json!({"kind": "http", "payload": {"url": "http://127.0.0.1:1/"}}),
            wrong! {
                "method": [5, "FLY", "", "get it"],
                "url": [5, "", "ftp://x", "http://", "x", null],
                "headers": [5, ["a"], {"a b": "x"}, {"a": 5}, {"a": "x\ny"}],
                "body": [],
                "result": [5, [], {}],
            },
        ),
    ]
}

fn others() -> Vec<Object> {
    let schedule = json!({"cron": "0 30 2 * * *", "job": noop()});
    let queue = json!({"weight": 2, "rate": {"count": 1, "per": "1s"}, "retention": {}});
    let queue = |at, wrong| Object { method: "PUT", target: "/v1/queues/bad", good: queue.clone(), at, wrong };
    let settings = ["name", "takeover", "takeover_after", "lease", "pair_lease", "voters", "replace_after", "drill"];
    let settings = settings.into_iter().chain(["retention", "retention_count", "priority_aging", "output_copies"]);
    let settings = settings.chain([
        "reassign_after",
        "max_lease",
        "idempotency_retention",
        "retry_elsewhere",
        "ephemeral_timeout",
    ]);
    let settings =
        settings.chain(["audit_retention", "audit_retention_count", "plain_http", "isolation", "service_slots"]);
    let settings = settings.chain(["retention_runs", "summary_retention", "summary_retention_count"]);
    let settings = settings.chain(["backup_folder", "backup_every", "backup_keep", "backup_passphrase_file"]);
    let settings = settings.chain(["alert_late", "heartbeat_url", "page_url", "paused", "resources", "keep_in"]);
    let no_setting = vec![json!([]), json!({}), json!(""), json!("?\u{0}")];
    vec![
        Object {
            method: "PUT",
            target: "/v1/schedules/bad",
            good: schedule,
            at: "",
            wrong: wrong! {
                "cron": [5, "", "61 * * * *", "0 0 30 2 *", "sometimes", null, "x".repeat(201)],
                "time_zone": ["Europe/Atlantis", "", 2, "+25:00"],
                "job": [5, "echo", [], null, {}],
                "missed": ["never", "", 1],
                "overlap": ["maybe", "ALLOW", []],
                "paused": ["yes", 1, []],
                "every": ["often", "", [], "0s"],
                "skip_dates": [5, ["2026-13-01"], ["Christmas"], [5]],
                "move_skipped": ["friday", "", 1, []],
                "start_deadline": ["soon", "", [], "0s"],
                "random_delay": ["some", "", [], "-1s"],
                "alert": [5, "x", [], {"to": 5}, {"late": "soon"}],
            },
        },
        queue(
            "",
            wrong! {
                "weight": [0, -1, "two", 1.5, 10_000_000],
                "user": ["", "a,b", "root", []],
                "trusted": ["maybe", [], {}],
                "per_share": [5, [], {"concurrency": 0}, {"rate": {"count": 1}}],
                "service_slots": [-1, "two", 1.5, 10_000_000],
                "concurrency": [0, "0", 1_000_001, []],
                "rate": [5, "1/s", [1, "1s"], {}, {"count": 1}, {"per": "1s"}],
                "retention": [5, "7d", ["7d", 5], {"for": "7d"}],
                "alert": [5, "x", [], {"to": 5}],
            },
        ),
        queue(
            "/rate",
            wrong! {
                "count": [0, "", -1, null, 1.5],
                "per": [0, "", "0s", "32d", null, "often"],
            },
        ),
        queue(
            "/retention",
            wrong! {
                "age": [7, "7", "", "0s", "old"],
                "count": ["one", -1, 1.5],
            },
        ),
        Object {
            method: "PATCH",
            target: "/v1/cluster/settings",
            good: json!({}),
            at: "",
            wrong: settings.map(|name| (name, no_setting.clone())).chain(wrong! {"alert_to": [{}, "", "?"]}).collect(),
        },
    ]
}

impl Object {
    /// Returns the valid body with one field replaced.
    ///
    /// # Panics
    /// When there is no object in its place.
    #[must_use]
    pub fn with(&self, field: &str, value: &Value) -> Value {
        let mut body = self.good.clone();
        let object = body.pointer_mut(self.at).and_then(Value::as_object_mut).expect("an object");
        if field == "ref" {
            // A `ref` replaces the id.
            object.remove("id");
        }
        object.insert(field.to_owned(), value.clone());
        body
    }

    /// Returns each invalid body with a pointer to the invalid field.
    pub fn bodies(&self) -> impl Iterator<Item = (Value, String)> {
        let each = self.wrong.iter().flat_map(|(field, values)| values.iter().map(move |value| (field, value)));
        each.map(|(field, value)| (self.with(field, value), format!("{}/{field}", self.at)))
    }
}

/// Returns all objects. `parent` is the id of an existing job.
#[must_use]
pub fn all_objects(parent: &str) -> Vec<Object> {
    let mut objects = vec![job("", json!({}), spec_fields())];
    objects.extend(parts_of_a_spec(parent));
    objects.extend(parts_of_notify());
    objects.extend(payloads());
    objects.extend(others());
    objects
}
