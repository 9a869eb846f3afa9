//! All features of jobs go through one failover. Each is brought into a state that lasts: its jobs wait at a gate, or
//! for a time far ahead. So the test does not depend on the moment of the kill.
//!
//! The tests of `relais-core` check each feature across a failover under a simulated clock.

use crate::jobs::webhook_receiver::{Receiver, told};
use relais_protocol::time::UnixMs;
use relais_tests::cluster::http::Answer;
use relais_tests::cluster::jobs::{Job, most_at_once};
use relais_tests::cluster::schedules::{body, missing_and_repeated_slots};
use relais_tests::cluster::{Cluster, Gate, Options};
use serde_json::{Value, json};

/// The cluster, and where its jobs wait.
struct Stage {
    cluster: Cluster,
    /// It opens after the failover.
    gate: Gate,
    /// The dispatcher that is killed, and a node that goes on.
    hit: usize,
    spared: usize,
}

/// The checks of a feature after the failover.
struct Checks {
    /// Runs while the gate is still closed.
    held: Box<dyn FnOnce(&Stage)>,
    /// Runs once it is open.
    released: Box<dyn FnOnce(&Stage)>,
}

impl Checks {
    fn of_jobs<T: Clone + 'static>(jobs: T, held: fn(&Stage, T), released: fn(&Stage, T)) -> Self {
        let same = jobs.clone();
        Self { held: Box::new(move |stage| held(stage, jobs)), released: Box::new(move |stage| released(stage, same)) }
    }

    fn while_held(held: impl FnOnce(&Stage) + 'static) -> Self {
        Self { held: Box::new(held), released: Box::new(|_| {}) }
    }
}

#[test]
fn all_features_hold_through_one_failover() {
    let cluster = Cluster::start(3, Options::labelled(3, 32));
    let (hit, _) = cluster.dispatcher();
    let mut stage = Stage { gate: cluster.gate("all"), hit, spared: cluster.others(hit)[0], cluster };
    // No node loses its lease in a stall of the machine. The killed node reports its lost attempts when it is back.
    stage.cluster.retry_until_accepted("PATCH", "/v1/cluster/settings", &json!({"lease": "1m"}));
    let features = [
        queue_limit,
        concurrency_key,
        rate_limit,
        pause_and_purge,
        idempotency_key,
        unique_keys,
        backoff,
        bulk_retry,
        dependencies,
        array,
        secret_and_file,
        checkpoint,
        webhook,
        external_lease,
        cancel,
        schedules,
        delay,
    ];
    let (held, released): (Vec<_>, Vec<_>) =
        features.iter().map(|prepare| prepare(&stage)).map(|checks| (checks.held, checks.released)).unzip();
    assert_eq!(stage.cluster.fail_over().0, hit);
    held.into_iter().for_each(|check| check(&stage));
    stage.gate.open();
    released.into_iter().for_each(|check| check(&stage));
}

impl Stage {
    /// Returns a job that waits at the gate on the spared node.
    fn gated(&self, more: Value) -> Value {
        let requires = self.cluster.requires_node(self.spared);
        with(json!({"kind": "exec", "payload": self.gate.payload("true"), "requires": requires}), more)
    }

    /// Returns a job that ends at once, and can't be lost with the dispatcher.
    fn noop(&self, more: Value) -> Value {
        with(json!({"kind": "noop", "payload": {}, "requires": self.cluster.requires_node(self.spared)}), more)
    }

    fn submit(&self, spec: &Value) -> String {
        self.cluster.nodes[self.spared].submit(spec)
    }

    /// Sends a request once, to the node that is killed and comes back.
    fn ask(&self, target: &str, body: &Value) -> Answer {
        self.cluster.nodes[self.hit].ask("POST", target, &body.to_string()).expect("an answer")
    }

    fn post(&self, target: &str, body: Value) -> Value {
        self.cluster.retry_until_accepted("POST", target, &body)
    }

    fn states(&self, ids: &[String]) -> Vec<String> {
        ids.iter().map(|id| Job::of(&self.cluster.row(id)).state).collect()
    }

    /// Waits until each job has succeeded in one attempt, and returns how many ran at once.
    fn succeed_once(&self, ids: &[String]) -> i64 {
        let jobs: Vec<Job> = ids.iter().map(|id| Job::of(&self.cluster.await_state(id, "succeeded"))).collect();
        assert!(jobs.iter().all(|job| job.attempts.len() == 1), "{jobs:?}");
        most_at_once(jobs.iter().flat_map(|job| &job.attempts))
    }
}

fn with(mut spec: Value, more: Value) -> Value {
    spec.as_object_mut().expect("a spec").extend(more.as_object().expect("fields").clone());
    spec
}

fn time(value: &Value) -> UnixMs {
    UnixMs::parse_rfc3339(value.as_str().unwrap_or_else(|| panic!("{value} is no time"))).expect("a time")
}

/// Checks four jobs of which two may run at once.
fn two_at_once(ids: Vec<String>) -> Checks {
    Checks::of_jobs(
        ids,
        |stage, ids| assert_eq!(stage.states(&ids), ["running", "running", "queued", "queued"]),
        |stage, ids| assert_eq!(stage.succeed_once(&ids), 2, "the limit is used, and never exceeded"),
    )
}

fn queue_limit(stage: &Stage) -> Checks {
    stage.cluster.retry_until_accepted("PUT", "/v1/queues/few", &json!({"concurrency": 2}));
    two_at_once(stage.cluster.submit_all(&vec![stage.gated(json!({"queue": "few"})); 4]))
}

fn concurrency_key(stage: &Stage) -> Checks {
    let spec = |queue| stage.gated(json!({"queue": queue, "concurrency": {"key": "tenant", "limit": 2}}));
    two_at_once(["a", "b", "a", "b"].map(|queue| stage.submit(&spec(queue))).into())
}

fn rate_limit(stage: &Stage) -> Checks {
    stage.cluster.retry_until_accepted("PUT", "/v1/queues/slow", &json!({"rate": {"count": 2, "per": "1h"}}));
    let ids = stage.cluster.submit_all(&vec![stage.noop(json!({"queue": "slow"})); 3]);
    stage.succeed_once(&ids[..2]);
    Checks::while_held(move |stage| assert_eq!(stage.states(&ids), ["succeeded", "succeeded", "queued"]))
}

fn pause_and_purge(stage: &Stage) -> Checks {
    stage.post("/v1/queues/held:pause", json!({}));
    let spec = stage.noop(json!({"queue": "held"}));
    let ids = stage.cluster.submit_all(&vec![spec.clone(); 2]);
    Checks::while_held(move |stage| {
        assert_eq!(stage.states(&ids), ["queued"; 2]);
        assert_eq!(stage.post("/v1/queues/held:purge", json!({})), json!({"cancelled": 2}));
        let last = stage.submit(&spec);
        stage.post("/v1/queues/held:resume", json!({}));
        stage.succeed_once(&[last]);
        assert_eq!(stage.states(&ids), ["cancelled"; 2]);
    })
}

fn idempotency_key(stage: &Stage) -> Checks {
    let spec = stage.gated(json!({"idempotency_key": "once"}));
    let id = stage.submit(&spec);
    let repeat: fn(&Stage, (String, Value)) = |stage, (id, spec)| {
        let same = stage.ask("/v1/jobs", &spec);
        assert_eq!((same.status, &same.json()["id"]), (200, &json!(id)), "{}", same.text());
        let other = stage.ask("/v1/jobs", &with(spec, json!({"priority": 51})));
        assert_eq!((other.status, &other.json()["type"]), (422, &json!("urn:relais:problem:key-reused")));
    };
    Checks::of_jobs((id, spec), repeat, repeat)
}

fn unique_keys(stage: &Stage) -> Checks {
    let spec = |stage: &Stage, rule: &str| stage.gated(json!({"unique": {"key": "only", "on_conflict": rule}}));
    let first = stage.submit(&spec(stage, "return"));
    Checks::while_held(move |stage| {
        let same = stage.ask("/v1/jobs", &spec(stage, "return"));
        assert_eq!((same.status, &same.json()["id"]), (200, &json!(first)), "{}", same.text());
        assert_eq!(stage.ask("/v1/jobs", &spec(stage, "reject")).status, 409);
        let second = stage.submit(&spec(stage, "replace"));
        assert_eq!(stage.cluster.await_state(&first, "cancelled")["replaced_by"], second.as_str());
    })
}

fn backoff(stage: &Stage) -> Checks {
    let retry = json!({"max_attempts": 9, "initial_interval": "600ms", "backoff_coefficient": 1_000,
        "maximum_interval": "1h", "jitter": "none"});
    let id = stage.submit(&stage.noop(json!({"payload": {"fail_times": 2}, "retry": retry})));
    let waiting =
        stage.cluster.await_row(&id, "past its second attempt", |row| row["attempts"][1]["outcome"] == "failed");
    let due = time(&waiting["attempts"][1]["finished_at"]).plus(600_000);
    Checks::while_held(move |stage| {
        let row = stage.cluster.row(&id);
        assert_eq!((&row["state"], time(&row["due_at"])), (&json!("retrying"), due), "{row}");
    })
}

fn bulk_retry(stage: &Stage) -> Checks {
    let id = stage.submit(&stage.noop(json!({"payload": {"fail_times": 1}, "labels": {"batch": "b"}})));
    stage.cluster.await_state(&id, "failed");
    Checks::while_held(move |stage| {
        assert_eq!(stage.post("/v1/jobs:retry?label=batch:b", json!({}))["changed"], 1);
        stage.cluster.await_state(&id, "succeeded");
    })
}

fn delay(stage: &Stage) -> Checks {
    let ids = ["1h", "1s"].map(|delay| stage.submit(&stage.noop(json!({"delay": delay}))));
    let due = stage.cluster.row(&ids[0])["due_at"].clone();
    Checks::while_held(move |stage| {
        let late = stage.cluster.row(&ids[0]);
        assert_eq!((&late["state"], time(&late["due_at"])), (&json!("scheduled"), time(&due)));
        let soon = stage.cluster.await_state(&ids[1], "succeeded");
        assert!(time(&soon["started_at"]) >= time(&soon["created_at"]).plus(1_000), "{soon}");
    })
}

fn dependencies(stage: &Stage) -> Checks {
    let after = |on: &str| stage.noop(json!({"depends_on": [{"ref": "parent", "on": on}]}));
    Checks::of_jobs(
        stage.cluster.submit_all(&[stage.gated(json!({"ref": "parent"})), after("succeeded"), after("failed")]),
        |stage, ids| assert_eq!(stage.states(&ids), ["running", "blocked", "blocked"]),
        |stage, ids| {
            assert_eq!(stage.succeed_once(&ids[..2]), 1, "the child began after its parent");
            assert_eq!(stage.cluster.await_state(&ids[2], "cancelled")["error"]["type"], "dependency");
        },
    )
}

fn array(stage: &Stage) -> Checks {
    let follows = stage.noop(json!({"name": "follows"}));
    let spec = stage.gated(json!({"array": {"count": 3}, "name": "member", "on_complete": follows}));
    fn named(stage: &Stage, name: &str) -> Vec<String> {
        let jobs = stage.cluster.nodes[stage.hit].jobs().into_iter();
        jobs.filter(|job| job.name.as_deref() == Some(name)).map(|job| job.id).collect()
    }
    Checks::of_jobs(
        format!("/v1/groups/{}", stage.post("/v1/jobs", spec)["group"].as_str().expect("a group")),
        |stage, _| assert_eq!((named(stage, "member").len(), named(stage, "follows").len()), (3, 0)),
        |stage, group| {
            stage.succeed_once(&named(stage, "member"));
            let follows =
                stage.cluster.until("`on_complete`", |_| Some(named(stage, "follows")).filter(|ids| !ids.is_empty()));
            assert_eq!((follows.len(), stage.succeed_once(&follows)), (1, 1));
            let group = stage.cluster.retry_until_accepted("GET", &group, &Value::Null);
            assert_eq!((&group["state"], &group["counts"]["succeeded"]), (&json!("succeeded"), &json!(3)), "{group}");
        },
    )
}

/// The job starts only after the failover, on the node that was killed.
fn secret_and_file(stage: &Stage) -> Checks {
    stage.cluster.retry_until_accepted("PUT", "/v1/secrets/word", &json!({"value": "sesame"}));
    let job = json!({"kind": "exec", "payload": {"command": ["sh", "check.sh"], "env": {"WORD": {"secret": "word"}}},
        "files": [{"path": "check.sh", "content": "[ \"$WORD\" = sesame ]"}],
        "requires": stage.cluster.requires_node(stage.hit), "depends_on": [{"ref": "wait"}]});
    Checks::of_jobs(
        stage.cluster.submit_all(&[stage.gated(json!({"ref": "wait"})), job]),
        |stage, ids| assert_eq!(stage.states(&ids), ["running", "blocked"]),
        |stage, ids| assert_eq!(stage.succeed_once(&ids), 1),
    )
}

/// The first attempt dies with the dispatcher.
fn checkpoint(stage: &Stage) -> Checks {
    let script =
        r#"[ "$(cat "$RELAIS_CHECKPOINT_FILE")" = half ] && exit; printf half > "$RELAIS_CHECKPOINT_FILE"; sleep 600"#;
    let requires = stage.cluster.requires_node(stage.hit);
    let id = stage.submit(&json!({"kind": "exec", "payload": {"command": ["sh", "-c", script]}, "requires": requires}));
    stage.cluster.await_row(&id, "at its checkpoint", |row| row["checkpoint"] == "half");
    Checks::while_held(move |stage| {
        let attempts = &stage.cluster.await_state(&id, "succeeded")["attempts"];
        assert_eq!((&attempts[0]["outcome"], &attempts[1]["resumed_from"]), (&json!("lost"), &json!("half")));
    })
}

fn webhook(stage: &Stage) -> Checks {
    let receiver = Receiver::start();
    let id = stage.submit(&receiver.job("/later", &json!({})));
    stage.cluster.until("a webhook that is refused", |_| receiver.of("/later").pop());
    Checks::while_held(move |stage| {
        receiver.open();
        stage.cluster.await_row(&id, "reported", |row| row["notify"]["webhook"]["state"] == "delivered");
        assert!(receiver.of("/later").iter().all(|message| told(message) == id));
    })
}

fn external_lease(stage: &Stage) -> Checks {
    let id = stage.submit(&json!({"kind": "external", "payload": {}, "queue": "outside"}));
    let leases = stage.post("/v1/leases", json!({"queues": ["outside"], "lease": "1h", "wait": "20s"}));
    let lease = format!("/v1/leases/{}", leases[0]["lease_id"].as_str().expect("a lease"));
    Checks::while_held(move |stage| {
        assert_eq!(stage.post(&format!("{lease}:heartbeat"), json!({}))["cancel_requested"], false);
        assert_eq!(stage.post(&format!("{lease}:complete"), json!({"result": 1}))["state"], "succeeded");
        assert_eq!(stage.ask(&format!("{lease}:complete"), &json!({"result": 2})).status, 409);
        stage.succeed_once(&[id]);
    })
}

/// The job of an external worker runs on after a cancel for as long as the worker likes.
fn cancel(stage: &Stage) -> Checks {
    let id =
        stage.submit(&json!({"kind": "external", "payload": {}, "queue": "unwanted", "retry": {"max_attempts": 5}}));
    let leases = stage.post("/v1/leases", json!({"queues": ["unwanted"], "lease": "1h", "wait": "20s"}));
    let lease = format!("/v1/leases/{}", leases[0]["lease_id"].as_str().expect("a lease"));
    assert_eq!(stage.post(&format!("/v1/jobs/{id}:cancel"), json!({"reason": "before"}))["state"], "running");
    Checks::while_held(move |stage| {
        assert_eq!(stage.post(&format!("{lease}:heartbeat"), json!({}))["cancel_requested"], true);
        stage.post(&format!("{lease}:fail"), json!({"error": {"message": "told to stop"}}));
        let row = stage.cluster.await_state(&id, "cancelled");
        assert_eq!((&row["cancel_requested"]["reason"], &row["attempt"]), (&json!("before"), &json!(1)), "{row}");
    })
}

fn schedules(stage: &Stage) -> Checks {
    let node = &stage.cluster.nodes[stage.spared];
    node.set_schedule("each", &body("each", "* * * * * *", "all", "allow", &json!({})));
    node.set_schedule("alone", &body("alone", "* * * * * *", "all", "forbid", &json!({"sleep": "1h"})));
    stage.cluster.until("a first run of each", |_| {
        ["each", "alone"].iter().all(|name| node.schedule_count(name, "fired") > 0).then_some(())
    });
    Checks::while_held(|stage| {
        let node = &stage.cluster.nodes[stage.hit];
        let fired = node.schedule_count("each", "fired");
        stage.cluster.until("a run by the successor", |_| (node.schedule_count("each", "fired") > fired).then_some(()));
        assert_eq!(missing_and_repeated_slots(&node.slots("each")), (Vec::new(), Vec::new()));
        assert_eq!(node.slots("alone").len(), 1, "they overlapped");
    })
}
