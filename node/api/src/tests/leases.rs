//! Leases of external workers over HTTP.

use super::harness::{TestResponse, TestServer};
use crate::backend::Backend;
use relais_protocol::ids::NodeId;
use relais_protocol::nodes::node::NodeFacts;
use relais_protocol::record::Record;
use serde_json::{Value, json};

const EXTERNAL: &str = r#"{"kind":"external","payload":{"n":1}}"#;

impl TestServer {
    async fn lease(&self, body: &Value) -> Vec<Value> {
        let response = self.post("/v1/leases", &body.to_string()).await;
        assert_eq!(response.status, 200, "{}", response.text);
        response.json().as_array().unwrap().clone()
    }

    /// Makes the node offer another kind.
    fn offer(&self, kind: &str) {
        let row = self.node.ledger().node(NodeId(1)).unwrap().clone();
        let facts = NodeFacts { kinds: vec![kind.to_owned()], ..row.facts };
        let (node, incarnation) = (NodeId(1), row.incarnation);
        self.node.apply(vec![Record::NodeUp { node, incarnation, facts: Box::new(facts) }]);
    }

    async fn say(&self, lease: &Value, verb: &str, body: &str) -> TestResponse {
        self.post(&format!("/v1/leases/{}:{verb}", lease["lease_id"].as_str().unwrap()), body).await
    }

    async fn job_of(&self, lease: &Value) -> Value {
        self.get(&format!("/v1/jobs/{}", lease["job"]["id"].as_str().unwrap())).await.json()
    }
}

#[actix_web::test]
async fn a_leased_job_is_completed_and_shows_its_worker() {
    let server = TestServer::with_slots(4);
    assert_eq!(server.lease(&json!({})).await, Vec::<Value>::new());
    let id = server.job(EXTERNAL).await;
    assert_eq!(server.get(&format!("/v1/jobs/{id}")).await.json()["state"], "queued", "no node runs external jobs");
    let why = server.get(&format!("/v1/jobs/{id}/explain")).await.json();
    assert!(why["why"].as_str().unwrap().contains("external worker"), "{why}");
    let leases = server.lease(&json!({"worker": "w7", "max": 5, "lease": "10s"})).await;
    assert_eq!(leases.len(), 1);
    let lease = &leases[0];
    assert_eq!((&lease["job"]["payload"]["n"], &lease["job"]["state"]), (&json!(1), &json!("running")));
    assert_eq!((&lease["job"]["worker"], &lease["job"]["node"]), (&json!("w7"), &Value::Null));
    assert_eq!(lease["fence"], lease["job"]["fence"]);
    assert_eq!(lease["lease_id"], format!("{id}.{}", lease["fence"]));
    let beaten = server.say(lease, "heartbeat", r#"{"progress":"half"}"#).await.json();
    assert_eq!((&beaten["cancel_requested"], &beaten["expires_at"]), (&json!(false), &lease["expires_at"]));
    let ended = server.say(lease, "complete", r#"{"result":{"sum":3}}"#).await;
    assert_eq!((ended.status, &ended.json()["state"]), (200, &json!("succeeded")));
    let again = server.say(lease, "complete", r#"{"result":{"sum":3}}"#).await;
    assert_eq!((again.status, again.text), (200, ended.text), "a repeated request returns the same end");
    let job = server.job_of(lease).await;
    assert_eq!((&job["result"], &job["attempts"][0]["worker"]), (&json!({"sum": 3}), &json!("w7")));
    for (verb, body) in [("complete", r#"{"result":4}"#), ("fail", ""), ("release", ""), ("heartbeat", "")] {
        server.say(lease, verb, body).await.problem(409);
    }
    assert_eq!(server.get(&format!("/v1/jobs/{id}/logs")).await.text, "");
    let story = server.get(&format!("/v1/jobs/{id}/events")).await.json();
    assert!(story["events"].as_array().unwrap().iter().any(|event| event["worker"] == "w7"), "{story}");
}

#[actix_web::test]
async fn failures_are_retried_unless_final_and_releases_do_not_count() {
    let server = TestServer::with_slots(4);
    let spec = json!({"kind": "external", "payload": 1, "retry": {"max_attempts": 3, "initial_interval": "0s",
        "jitter": "none", "non_retryable": ["worker:BadInput"]}});
    let fail = |kind: &str, retryable: bool| {
        json!({"error": {"type": kind, "message": "no"}, "retryable": retryable}).to_string()
    };
    server.job(&spec.to_string()).await;
    let lease = server.lease(&json!({})).await.remove(0);
    assert_eq!(server.say(&lease, "release", "{}").await.json()["state"], "queued");
    assert_eq!(server.say(&lease, "release", "").await.status, 200, "repeated");
    let second = server.lease(&json!({})).await.remove(0);
    assert!(second["fence"].as_u64() > lease["fence"].as_u64(), "{second}");
    server.say(&lease, "complete", "").await.problem(409);
    assert_eq!(server.say(&second, "fail", &fail("Timeout", true)).await.json()["state"], "retrying");
    server.node.pass(1);
    let third = server.lease(&json!({})).await.remove(0);
    assert_eq!(server.say(&third, "fail", &fail("BadInput", true)).await.json()["state"], "failed");
    let job = server.job_of(&third).await;
    let details = json!({"class": "BadInput", "message": "no"});
    let expected = json!({"type": "worker", "message": "BadInput: no", "code": "worker_failed", "details": details});
    assert_eq!(job["error"], expected);
    server.job(&spec.to_string()).await;
    let lease = server.lease(&json!({})).await.remove(0);
    assert_eq!(server.say(&lease, "fail", &fail("Odd", false)).await.json()["state"], "failed");
    assert_eq!(server.job_of(&lease).await["error"]["type"], "worker_final");
}

#[actix_web::test]
async fn heartbeats_report_a_cancellation() {
    let server = TestServer::with_slots(4);
    let id = server.job(EXTERNAL).await;
    let lease = server.lease(&json!({})).await.remove(0);
    assert_eq!(server.post(&format!("/v1/jobs/{id}:cancel"), "").await.status, 202);
    assert_eq!(server.say(&lease, "heartbeat", "").await.json()["cancel_requested"], true);
    let why = server.get(&format!("/v1/jobs/{id}/explain")).await.json();
    assert!(why["why"].as_str().unwrap().contains("told to stop"), "{why}");
    assert_eq!(server.say(&lease, "release", "").await.json()["state"], "cancelled");
}

#[actix_web::test]
async fn only_matching_jobs_are_leased() {
    let server = TestServer::with_slots(4);
    let spec = |queue: &str, zone: Option<&str>| {
        let labels = zone.map_or(json!({}), |zone| json!({ "zone": zone }));
        json!({"kind": "external", "payload": {}, "queue": queue, "requires": {"labels": labels}}).to_string()
    };
    server.job(r#"{"kind":"noop","payload":{},"queue":"a"}"#).await;
    let (a, b, eu) = (server.job(&spec("a", None)).await, server.job(&spec("b", None)).await, spec("b", Some("eu")));
    let eu = server.job(&eu).await;
    let ids = |leases: Vec<Value>| leases.iter().map(|one| one["job"]["id"].clone()).collect::<Vec<_>>();
    assert_eq!(ids(server.lease(&json!({"queues": ["c"]})).await), Vec::<Value>::new());
    assert_eq!(ids(server.lease(&json!({"queues": ["b"], "max": 9})).await), [b]);
    assert_eq!(ids(server.lease(&json!({"max": 9})).await), [a]);
    assert_eq!(ids(server.lease(&json!({"labels": {"zone": "eu", "x": "y"}})).await), [eu]);
}

#[actix_web::test]
async fn invalid_lease_requests_are_refused() {
    let server = TestServer::with_slots(0);
    server.job(EXTERNAL).await;
    let long = json!("x".repeat(201));
    let many = |n: usize| (0..n).map(|n| format!("q{n}")).collect::<Vec<_>>();
    let labels: serde_json::Map<String, Value> = many(17).into_iter().map(|key| (key, json!(""))).collect();
    for (field, value, pointer) in [
        ("queues", json!("mail"), "/queues"),
        ("queues", json!([]), "/queues"),
        ("queues", json!(["ok", "Not"]), "/queues/1"),
        ("queues", json!([5]), "/queues/0"),
        ("queues", json!(many(65)), "/queues"),
        ("kinds", json!("external"), "/kinds"),
        ("kinds", json!([]), "/kinds"),
        ("kinds", json!(["exec"]), "/kinds/0"),
        ("kinds", json!(["external", "unheard-of"]), "/kinds/1"),
        ("kinds", json!([null]), "/kinds/0"),
        ("labels", json!([]), "/labels"),
        ("labels", json!({"zone": 5}), "/labels/zone"),
        ("labels", json!(labels), "/labels"),
        ("max", json!(0), "/max"),
        ("max", json!(101), "/max"),
        ("max", json!("5"), "/max"),
        ("max", json!(1.5), "/max"),
        ("wait", json!(true), "/wait"),
        ("wait", json!("soon"), "/wait"),
        ("wait", json!("11m"), "/wait"),
        ("worker", json!(""), "/worker"),
        ("worker", json!("a\nb"), "/worker"),
        ("worker", long, "/worker"),
        ("worker", json!({}), "/worker"),
        ("lease", json!("2s"), "/lease"),
        ("lease", json!("2h"), "/lease"),
        ("lease", json!("long"), "/lease"),
        ("colour", json!("red"), "/colour"),
    ] {
        let response = server.post("/v1/leases", &json!({field: value}).to_string()).await;
        assert_eq!(response.problem(400)["errors"][0]["pointer"], pointer, "{field}: {value}");
    }
    for body in ["[]", "5", "{", r#"{"max":1}{}"#] {
        server.post("/v1/leases", body).await.problem(400);
    }
    assert_eq!(server.lease(&json!({})).await.len(), 1, "the invalid requests leased nothing");
}

#[actix_web::test]
async fn invalid_actions_on_a_lease_do_not_end_it() {
    let server = TestServer::with_slots(0);
    server.job(EXTERNAL).await;
    let lease = server.lease(&json!({})).await.remove(0);
    let id = lease["lease_id"].as_str().unwrap();
    let long = |n: usize| "x".repeat(n);
    for (verb, body, pointer) in [
        ("heartbeat", json!({"fence": "7"}), "/fence"),
        ("heartbeat", json!({"done": 1}), "/done"),
        ("heartbeat", json!([]), ""),
        ("complete", json!({"result": long(65_536)}), "/result"),
        ("complete", json!({"results": 1}), "/results"),
        ("complete", json!({"fence": -1}), "/fence"),
        ("complete", json!([1, 2]), ""),
        ("fail", json!({"error": "no"}), "/error"),
        ("fail", json!({"error": {"type": 5}}), "/error/type"),
        ("fail", json!({"error": {"message": 5}}), "/error/message"),
        ("fail", json!({"error": {"kind": "x"}}), "/error/kind"),
        ("fail", json!({"retryable": "no"}), "/retryable"),
        ("fail", json!({"retryable": 0}), "/retryable"),
        ("release", json!({"reason": "x"}), "/reason"),
        ("release", json!({"fence": 1.5}), "/fence"),
        ("release", json!([]), ""),
    ] {
        let response = server.post(&format!("/v1/leases/{id}:{verb}"), &body.to_string()).await;
        assert_eq!(response.problem(400)["errors"][0]["pointer"], pointer, "{verb} {body}");
    }
    server.say(&lease, "heartbeat", r#"{"checkpoint":"s\udcfcd.csv"}"#).await.problem(400);
    let (job, fence) = id.split_once('.').unwrap();
    for verb in ["heartbeat", "complete", "fail", "release"] {
        for wrong in ["x", job, &format!("{job}."), &format!("{job}.+1"), &format!("{job}.1.2"), "1.1"] {
            server.post(&format!("/v1/leases/{wrong}:{verb}"), "").await.problem(404);
        }
        server.post(&format!("/v1/leases/{job}.{}:{verb}", fence.parse::<u64>().unwrap() - 1), "").await.problem(409);
        server.post(&format!("/v1/leases/{id}:{verb}"), r#"{"fence":1}"#).await.problem(409);
    }
    server.get(&format!("/v1/leases/{id}:complete")).await.problem(405);
    server.post(&format!("/v1/leases/{id}:finish"), "").await.problem(404);
    let right = format!(r#"{{"fence":{fence}}}"#);
    assert_eq!(server.say(&lease, "complete", &right).await.json()["state"], "succeeded");
}

#[actix_web::test]
async fn a_kind_is_refused_until_a_node_offers_it() {
    let server = TestServer::with_slots(4);
    let spec = r#"{"kind":"resize","payload":{"w":5}}"#;
    let response = server.post("/v1/jobs", spec).await;
    assert_eq!(response.problem(400)["errors"][0]["pointer"], "/kind");
    let batch = server.post("/v1/jobs:batch", &format!("[{spec},{EXTERNAL}]")).await.json();
    assert_eq!((&batch["results"][0]["status"], &batch["results"][1]["status"]), (&json!(400), &json!(201)));
    server.offer("resize");
    let id = server.job(spec).await;
    assert_eq!(server.get(&format!("/v1/jobs/{id}")).await.json()["state"], "running");
    assert_eq!(server.lease(&json!({"kinds": ["resize"]})).await.len(), 0, "the node runs it itself");
}

#[actix_web::test]
async fn a_task_goes_only_to_a_worker_that_offers_it() {
    let server = TestServer::with_slots(4);
    let plain = server.job(EXTERNAL).await;
    let task = server.job(r#"{"kind":"external","payload":{},"requires":{"task":"mail.send"}}"#).await;
    assert_eq!(server.lease(&json!({"tasks": ["mail", "mail.sender"]})).await, Vec::<Value>::new());
    for (ask, id) in [(json!({"max": 9}), plain), (json!({"max": 9, "tasks": ["z", "mail.send", "a"]}), task)] {
        let leases = server.lease(&ask).await;
        assert_eq!((leases.len(), &leases[0]["job"]["id"]), (1, &json!(id)));
    }
    server.post("/v1/jobs", r#"{"kind":"noop","payload":{},"requires":{"task":"a"}}"#).await.problem(400);
}

#[actix_web::test]
async fn one_request_renews_ends_and_takes_leases() {
    let server = TestServer::with_slots(4);
    for _ in 0..6 {
        server.job(r#"{"kind":"external","payload":{},"retry":{"max_attempts":2,"initial_interval":"0s"}}"#).await;
    }
    let held = server.lease(&json!({"max": 5})).await;
    let report = |at: usize, action: &str, body: Value| json!({"lease_id": held[at]["lease_id"], "action": action, "body": body});
    let reports = [
        report(0, "complete", json!({"result": 7})),
        report(1, "fail", json!({"delay": "soon"})),
        report(2, "heartbeat", Value::Null),
        report(3, "fail", json!({"delay": 3600})),
        report(4, "release", json!({"delay": "2h"})),
        report(0, "fail", json!({})),
    ];
    let answer =
        server.post("/v1/leases:batch", &json!({"reports": reports, "lease": {"max": 9}}).to_string()).await.json();
    let statuses: Vec<&Value> = answer["results"].as_array().unwrap().iter().map(|result| &result["status"]).collect();
    assert_eq!(statuses, [200, 400, 200, 200, 200, 409], "{answer}");
    assert_eq!(answer["results"][1]["problem"]["errors"][0]["pointer"], "/delay");
    assert_eq!((answer["leases"].as_array().unwrap().len(), &server.job_of(&held[0]).await["result"]), (1, &json!(7)));
    for (at, hours, failures) in [(3, 1, 1), (4, 2, 0)] {
        let id = held[at]["job"]["id"].as_str().unwrap().parse().unwrap();
        let job = server.node.ledger().job(id).unwrap();
        let at = job.attempts[0].end.as_ref().unwrap().finished_at.plus(hours * 3_600_000);
        assert_eq!((job.state, job.failures), (relais_protocol::jobs::state::JobState::Retrying { at }, failures));
    }
}

#[actix_web::test]
async fn a_lease_counts_the_failures_beyond_the_listed_attempts() {
    let server = TestServer::current(0);
    let lease = async || {
        let request = server.request("POST", "/v1/leases").header("prefer", "lease=brief");
        server.send(request.body("{}")).await.json()[0].clone()
    };
    let retry = json!({"max_attempts": 60, "on_lost": "retry", "non_retryable": ["timeout"]});
    let id = server.job(&json!({"kind": "external", "payload": {}, "retry": retry}).to_string()).await;

    for failures in 0..60 {
        let leased = lease().await;
        assert_eq!(leased["job"]["failures"].as_u64(), (failures > 0).then_some(failures));
        assert_eq!(leased["job"]["retry"], retry);
        server.say(&leased, "fail", r#"{"delay": "0s"}"#).await;
    }
    let ended = server.get(&format!("/v1/jobs/{id}")).await.json();
    assert_eq!((&ended["state"], &ended["failures"]), (&json!("failed"), &json!(60)));

    server.post(&format!("/v1/jobs/{id}:retry"), "{}").await;
    let again = lease().await;
    assert_eq!((&again["job"]["attempt"], &again["job"]["failures"]), (&json!(61), &Value::Null));
}

#[actix_web::test]
async fn a_failure_keeps_its_result_if_that_fits() {
    let server = TestServer::current(0);
    for (sent, kept) in [(json!({"code": 7}), json!({"code": 7})), (json!("x".repeat(64 << 10)), Value::Null)] {
        server.job(EXTERNAL).await;
        let lease = &server.lease(&json!({})).await[0];
        let body = json!({"error": {"message": "declined"}, "result": sent}).to_string();

        // The second report is a repetition.
        for _ in 0..2 {
            assert_eq!(server.say(lease, "fail", &body).await.json()["state"], "failed");
        }
        let job = server.job_of(lease).await;
        assert_eq!((&job["result"], &job["error"]["message"]), (&kept, &json!("declined")));
    }
}

#[actix_web::test]
async fn a_brief_lease_has_only_the_fields_that_are_set() {
    let server = TestServer::current(0);
    let lease_with = async |prefer: &str| {
        let request = server.request("POST", "/v1/leases").header("prefer", prefer);
        server.send(request.body(r#"{"kinds":["external"],"tasks":["resize"]}"#)).await.json()[0].clone()
    };

    let id = server.job(EXTERNAL).await;
    let plain = lease_with("return=minimal, lease=brief").await;
    let expected = json!({"id": id.to_string(), "kind": "external", "queue": "default", "payload": {"n": 1},
        "attempt": 1, "fence": plain["fence"], "checkpoint": null});
    assert_eq!(plain["job"], expected);

    server.job(EXTERNAL).await;
    let unchanged = lease_with("return=minimal").await;
    let mut stored = server.job_of(&unchanged).await;
    // The test server makes up a progress for each read of a running job.
    stored["progress"].take();
    assert_eq!(unchanged["job"], stored);

    let spec = json!({"kind": "external", "payload": [7], "name": "photo", "requires": {"task": "resize"},
        "labels": {"team": "a"}, "metadata": {"by": "b"}, "retry": {"max_attempts": 4}});
    server.job(&spec.to_string()).await;
    server.say(&lease_with("return=minimal, lease=brief").await, "release", "").await;
    let second = lease_with("return=minimal, lease=brief").await;
    let whole = server.job_of(&second).await;
    for field in ["payload", "name", "labels", "metadata", "attempt", "attempts"] {
        assert_eq!(second["job"][field], whole[field], "{field}");
    }
    assert_eq!(second["job"]["requires"], spec["requires"]);
    assert_eq!(second["job"]["retry"], json!({"max_attempts": 4, "on_lost": "retry"}));
}

#[actix_web::test]
async fn each_report_has_its_own_result_whether_or_not_they_share_a_record() {
    for bytes in [1, 60_000] {
        let server = TestServer::current(0);
        let text = "x".repeat(bytes);
        for number in 0..20 {
            server.job(&json!({"kind": "external", "payload": [number, text]}).to_string()).await;
        }

        let leases = server.lease(&json!({"max": 20})).await;
        let echo = |lease: &Value| {
            let body = json!({"result": lease["job"]["payload"]});
            json!({"lease_id": lease["lease_id"], "action": "complete", "body": body})
        };
        let mut reports: Vec<Value> = leases.iter().map(echo).collect();
        server.say(&leases[0], "release", "").await;
        reports[1]["lease_id"] = json!("none");
        reports[2] = json!({"lease_id": leases[2]["lease_id"], "action": "fail"});

        // A worker repeats its request if the answer is lost.
        for _ in 0..2 {
            let answer = server.send_json("POST", "/v1/leases:batch", &json!({"reports": reports})).await.json();
            assert_eq!(answer["results"][0]["status"], 409);
            assert_eq!(answer["results"][1]["status"], 404);
            assert_eq!(answer["results"][2], json!({"status": 200, "state": "failed"}));
            assert_eq!(answer["results"][19], json!({"status": 200, "state": "succeeded"}));
        }
        assert_eq!(server.job_of(&leases[19]).await["result"], json!([19, text]));
    }
}

#[actix_web::test]
async fn a_failure_is_never_refused_for_its_text() {
    let server = TestServer::current(0);
    let stored_message = async |error: &[u8]| {
        server.job(EXTERNAL).await;
        let lease = server.lease(&json!({})).await.remove(0);
        let path = format!("/v1/leases/{}:fail", lease["lease_id"].as_str().unwrap());
        let body = [br#"{"error":"#.as_slice(), error, b"}".as_slice()].concat();
        let answer = server.send(server.request("POST", &path).body(body)).await;
        assert_eq!(answer.status, 200, "{}", answer.text);
        server.job_of(&lease).await["error"]["message"].as_str().unwrap().to_owned()
    };

    assert_eq!(stored_message(br#"{"type":"Billing::Declined","message":"no"}"#).await, "Billing.Declined: no");
    assert_eq!(stored_message(b"{\"type\":\"\",\"message\":\"s\xFCd\"}").await, "s\u{fffd}d");
    assert_eq!(stored_message(br#"{"message":"\ud83d\ude00 \\ud83d \ud83d"}"#).await, "\u{1f600} \\ud83d \u{fffd}");

    let trace = json!({"message": format!("top{}bottom", "é".repeat(9_000))});
    let short = stored_message(trace.to_string().as_bytes()).await;
    assert!(short.starts_with("top") && short.ends_with("bottom") && short.chars().count() <= 4_096, "{short}");
}

#[actix_web::test]
async fn no_heartbeat_is_rejected_for_its_progress() {
    let server = TestServer::current(0);
    server.job(EXTERNAL).await;
    let lease = server.lease(&json!({})).await.remove(0);
    let path = format!("/v1/leases/{}:heartbeat", lease["lease_id"].as_str().unwrap());

    let too_long = "é".repeat(200_000);
    for text in [br"cut \ud83d".as_slice(), b"s\xFCd", too_long.as_bytes()] {
        let body = [br#"{"progress":""#.as_slice(), text, br#""}"#].concat();
        let answer = server.send(server.request("POST", &path).body(body)).await;
        assert_eq!(answer.status, 200, "{}", answer.text);
    }
}

#[actix_web::test]
async fn a_repeated_request_gets_its_own_lease_with_the_time_that_is_left() {
    let server = TestServer::current(0);
    for _ in 0..3 {
        server.job(r#"{"kind":"external","payload":{},"timeout":"60s"}"#).await;
    }
    let lease_with = async |key: &str, worker: &str| {
        let request = server.request("POST", "/v1/leases").header("idempotency-key", key);
        server.send(request.body(json!({"worker": worker}).to_string())).await.json()[0].clone()
    };

    let first = lease_with("a", "till").await;
    server.node.pass(5_000);
    let repeated = lease_with("a", "till").await;
    assert_eq!(repeated["lease_id"], first["lease_id"]);
    assert!(repeated["timeout_ms"].as_u64().unwrap() <= 55_000, "{repeated}");

    assert_ne!(lease_with("a", "depot").await["lease_id"], first["lease_id"]);
    assert_ne!(lease_with("b", "till").await["lease_id"], first["lease_id"]);
}
