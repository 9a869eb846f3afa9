//! Tries each route with each role, inside and outside the queues of the token, and with each role of a job.

use super::expected::{ANYBODY, EXPECTED, FOR_RUNS, NOBODY, Scope};
use super::*;
use crate::http::route::Route;
use crate::routes::operations;
use crate::tests::cursors::add_cursor;
use relais_core::ledger::JobFilter;
use relais_protocol::access::document::DocumentKind;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::job::{AttemptOutcome, Job};
use relais_protocol::record::Submit;
use std::collections::BTreeMap;

/// The queue of all objects. Their names begin with it, too.
const QUEUE: &str = "hush";
/// Every object contains this text, but no request does.
const MARKER: &str = "classified";
const ROLES_OF_JOBS: [&str; 7] = ["approval", "instance", "job", "run", "scan", "step", "wait"];

/// Where a token has its role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Everywhere,
    Inside,
    Outside,
    /// Outside, while a second grant lets it read inside.
    Beside,
}

fn callers() -> impl Iterator<Item = (&'static str, Place)> {
    let places = [Place::Outside, Place::Beside, Place::Inside, Place::Everywhere];
    let all = ANYBODY.iter().flat_map(move |role| places.map(|place| (*role, place)));
    all.filter(|(role, place)| *place == Place::Everywhere || *role != NOBODY)
}

fn token_of(role: &str, place: Place) -> String {
    if role == NOBODY { String::new() } else { format!("{role}-{place:?}") }
}

fn workflow(text: &str) -> Value {
    let work = json!({"run": ":", "env": {"TEXT": text}, "labels": {"text": text}});
    let steps = json!({"ask": {"approval": {"text": text}}, "pause": {"wait": "1h"}, "work": work});
    json!({"workflow": "hush-flow", "defaults": {"queue": QUEUE}, "steps": steps})
}

fn schedule(text: &str) -> Value {
    json!({"cron": "@daily", "job": {"kind": "noop", "queue": QUEUE, "name": text, "payload": {}}})
}

fn service(text: &str) -> Value {
    json!({"command": ["sleep", text], "queue": QUEUE})
}

fn secret(text: &str) -> Value {
    json!({"value": text, "queues": [QUEUE]})
}

fn connection(text: &str) -> Value {
    json!({"type": "http", "endpoint": format!("http://127.0.0.1:9/{text}"), "queues": [QUEUE]})
}

fn channel(text: &str) -> Value {
    json!({"type": "webhook", "url": format!("http://127.0.0.1:9/{text}"), "queues": [QUEUE]})
}

struct World {
    server: TestServer,
    /// The objects of paths, by the word before them.
    objects: BTreeMap<&'static str, String>,
    jobs: BTreeMap<&'static str, String>,
}

fn all_jobs(server: &TestServer) -> Vec<Job> {
    server.node.ledger().list(&JobFilter::default(), None, 999, 999).0
}

/// Only a real node starts scans.
fn add_scan(server: &TestServer) {
    let mut spec = relais_spec::job::check_single(job_of("noop", QUEUE).to_string().as_bytes(), None).unwrap().spec;
    let watch = json!({"workflow": "hush-flow", "job": "{}", "every_ms": 1, "params": "{}", "param": "file"});
    spec.make_scan(serde_json::from_value(watch).unwrap());
    let submit = Submit { id: server.node.new_job_id(), spec, body_hash: 0, submitted_by: String::new() };
    server.node.apply(vec![Record::Submit(Box::new(submit))]);
}

impl World {
    async fn new() -> Self {
        let server = TestServer::current(8);
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        send(&server, "PUT", "schedules/hush-plan", schedule(MARKER)).await;
        send(&server, "POST", "schedules/hush-plan:trigger", json!({})).await;
        let (scheduled, _) = server.node.ledger().running_on(NodeId(1)).next().unwrap();
        server.node.finish(&scheduled.to_string(), AttemptOutcome::Failed);
        let alert = text(&server.get("/v1/alerts").await.json()["alerts"][0]["id"]);

        let mut array = job_of("external", QUEUE);
        array["array"] = json!({"inputs": [MARKER, "other"]});
        array["payload"] = MARKER.into();
        let group = text(&send(&server, "POST", "jobs", array).await["group"]);
        let lease = text(&send(&server, "POST", "leases", json!({})).await[0]["lease_id"]);

        send(&server, "PUT", "services/hush-web", service(MARKER)).await;
        send(&server, "PUT", "workflows/hush-flow", workflow(MARKER)).await;
        let run = text(&send(&server, "POST", "workflows/hush-flow:run", json!({})).await["id"]);
        decide(&server);
        add_scan(&server);
        add_cursor(&server, "hush-mark", QUEUE).await;
        for (kind, body) in
            [("secrets", secret(MARKER)), ("connections", connection(MARKER)), ("channels", channel(MARKER))]
        {
            send(&server, "PUT", &format!("{kind}/hush-own"), body).await;
        }

        for (role, place) in callers().filter(|(role, _)| *role != NOBODY) {
            let grants = match place {
                Place::Everywhere => json!([{"role": role}]),
                Place::Inside => json!([{"role": role, "queues": [QUEUE]}]),
                Place::Outside => json!([{"role": role, "queues": ["other"]}]),
                Place::Beside => json!([{"role": role, "queues": ["other"]}, {"role": "read", "queues": [QUEUE]}]),
            };
            add_token(&server, &token_of(role, place), grants);
        }

        let jobs: BTreeMap<_, _> =
            all_jobs(&server).iter().map(|job| (job.role().as_str(), job.id.to_string())).collect();
        assert!(jobs.keys().eq(&ROLES_OF_JOBS), "{jobs:?}");
        let named = [
            ("queues", QUEUE),
            ("schedules", "hush-plan"),
            ("services", "hush-web"),
            ("workflows", "hush-flow"),
            ("cursors", "hush-mark"),
            ("secrets", "hush-own"),
            ("connections", "hush-own"),
            ("channels", "hush-own"),
        ];
        let mut objects = BTreeMap::from(named.map(|(word, name)| (word, name.to_owned())));
        objects.extend([("groups", group), ("leases", lease), ("runs", run), ("alerts", alert)]);
        Self { server, objects, jobs }
    }

    fn state(&self) -> String {
        let jobs = all_jobs(&self.server);
        let ledger = self.server.node.ledger();
        let cursors = Vec::from_iter(ledger.documents(DocumentKind::CopyMark).map(|(_, document)| &document.text));
        let kinds = [DocumentKind::Secret, DocumentKind::Connection, DocumentKind::Channel];
        let versions = kinds.map(|kind| Vec::from_iter(ledger.documents(kind).map(|(row, _)| row.version)));
        let (schedules, alerts) = (Vec::from_iter(ledger.schedules()), Vec::from_iter(ledger.alerts()));
        format!("{jobs:?} {cursors:?} {schedules:?} {alerts:?} {versions:?} {:?}", Vec::from_iter(ledger.queue_rows()))
    }

    fn path(&self, route: &Route, role_of_job: &str) -> String {
        let word = route.path.split('/').nth(2).unwrap_or_default();
        let object = self.jobs.get(role_of_job).or(self.objects.get(word)).map_or("none", String::as_str);
        let query = match route.id {
            "listEvents" | "listJobEvents" => "?follow=false",
            "cancelJobs" | "retryJobs" | "deleteJobs" => "?all=true",
            "continueRuns" => "?state=running",
            "searchLogs" => "?pattern=.",
            "countJobs" => "?group_by=queue",
            _ => "",
        };
        route.path.replace("{id}", object).replace("{name}", object) + query
    }

    fn body(&self, route: &Route) -> String {
        let body = match route.id {
            "submitJob" => job_of("noop", QUEUE),
            "submitBatch" => json!([job_of("noop", QUEUE)]),
            "leaseJobs" => json!({"queues": [QUEUE]}),
            "batchLeases" => json!({"reports": [{"lease_id": self.objects["leases"], "action": "fail"}], "lease": {}}),
            "setSchedule" => schedule("a-text"),
            "setService" => service("a-text"),
            "setSecret" => secret("a-text"),
            "limitSecret" => json!({"queues": [QUEUE]}),
            "setConnection" => connection("a-text"),
            "setChannel" => channel("a-text"),
            "makeToken" => json!({"role": "read", "queues": [QUEUE]}),
            "setWorkflow" => workflow("a-text"),
            "tryWorkflow" | "previewTrial" => json!({"definition": workflow("a-text")}),
            "apply" => json!({"documents": [workflow("a-text")]}),
            "approveStep" | "rejectStep" => json!({"step": "ask"}),
            "markStepsDone" => json!({"steps": ["work"], "note": "by hand"}),
            "setCursor" => json!({"value": "2021-01-01"}),
            "backfillWorkflow" => json!({"from": "2021-01-01", "to": "2021-01-01"}),
            "dismissAlerts" => json!({"ids": [self.objects["alerts"]], "note": "known"}),
            _ if ["GET", "DELETE"].contains(&route.method) => return String::new(),
            _ => json!({}),
        };
        body.to_string()
    }

    /// Returns what is wrong. Those who must change nothing come first, while all objects are still there.
    async fn try_route(&self, route: &Route, roles: &[&str], scope: Scope, role_of_job: &str) -> Vec<String> {
        let has_role = |role: &str| {
            roles.contains(&role)
                || ["run", "operate"].contains(&role) && role_of_job == "run" && FOR_RUNS.contains(&route.id)
        };
        let reaches = |role: &str, place: Place| match place {
            Place::Everywhere => has_role(role),
            _ if scope == Scope::AllQueues => false,
            Place::Inside => has_role(role),
            Place::Outside => false,
            Place::Beside => has_role("read"),
        };

        let mut all = Vec::from_iter(callers());
        all.sort_by_key(|(role, place)| reaches(role, *place));
        let before = self.state();
        let mut wrong = Vec::new();
        for (role, place) in all {
            let path = self.path(route, role_of_job);
            let response = with(&self.server, &token_of(role, place), route.method, &path, &self.body(route)).await;
            let mut report = |what: &str| {
                wrong.push(format!("{} {role_of_job} by {role} {place:?} {what}: {:.200}", route.id, response.text));
            };

            let is_let_in = reaches(role, place) || has_role(role) && matches!(scope, Scope::Cluster | Scope::Filtered);
            let is_refused = [401, 403].contains(&response.status);
            // These routes have a check of their own, such as a signature, which no request here passes.
            let has_own_check = roles.contains(&NOBODY) && route.method == "POST";
            let may_be_refused =
                has_own_check || scope == Scope::Filtered && !reaches(role, place) && route.method != "GET";
            if is_let_in == is_refused && !(is_refused && may_be_refused) {
                report(&format!("has the status {}", response.status));
            }

            let is_echo = path.contains(QUEUE) || self.body(route).contains(QUEUE);
            if place == Place::Outside && response.text.contains(QUEUE) && !is_echo {
                report("shows the queue");
            }
            if place == Place::Outside && response.text.contains(MARKER) {
                report("shows an object's content");
            }
            if !reaches(role, place) && route.method != "GET" && self.state() != before {
                report("has changed something");
            }
        }
        wrong
    }
}

#[actix_web::test]
async fn each_route_admits_exactly_the_expected_callers() {
    let mut world = World::new().await;
    let mut wrong = Vec::new();
    for route in operations().iter().map(|operation| &operation.route) {
        let Some((roles, scope, _)) = EXPECTED.iter().find(|(.., ids)| ids.split(' ').any(|id| id == route.id)) else {
            wrong.push(format!("{} has no expectation; add it to expected.rs", route.id));
            continue;
        };

        let roles_of_job = if route.path.starts_with("/v1/jobs/{id}") { &ROLES_OF_JOBS[..] } else { &[""] };
        for role_of_job in roles_of_job {
            let fresh = (world.state(), world.server.node.ledger().tokens().count());
            wrong.extend(world.try_route(route, roles, *scope, role_of_job).await);
            if fresh != (world.state(), world.server.node.ledger().tokens().count()) {
                world = World::new().await;
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
