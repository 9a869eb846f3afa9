//! The admin of one team does random things. The other team's objects stay as they are, and no answer shows them.

use super::queue_admins::{done, two_teams};
use super::*;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// Only the contents of the other team's objects have this word.
const PRIVATE: &str = "private";
/// The first is the name of each object of the other team.
const NAMES: [&str; 4] = ["theirs", "shared", "a", "b"];
const QUEUES: [&str; 4] = ["etl-a", "etl-a", "etl-b", "shop"];
const LISTS: [&str; 11] = [
    "secrets",
    "connections",
    "channels",
    "schedules",
    "workflows",
    "queues",
    "tokens",
    "jobs",
    "runs",
    "audit",
    "export",
];

fn database(host: &str, secret: &str) -> Value {
    json!({"type": "postgres", "host": host, "database": "d", "user": "u", "password": {"secret": secret}})
}

/// Returns the id of a job and of a token of the other team.
async fn set_up(server: &TestServer) -> [String; 2] {
    done(server, "root", "PUT secrets/shared", json!({"value": "for both teams", "queues": ["etl-*", "shop"]})).await;
    done(server, "root", "PUT queues/etl-a", json!({"concurrency": 4, "weight": 2})).await;

    let job = json!({"kind": "external", "queue": "shop", "payload": {"word": PRIVATE}, "unique": {"key": "k"}});
    let objects = [
        ("PUT secrets/theirs", json!({"value": PRIVATE})),
        ("PUT secrets/theirs-private", json!({"value": PRIVATE})),
        ("PUT connections/theirs", database(PRIVATE, "theirs")),
        ("PUT channels/theirs", json!({"type": "webhook", "url": format!("https://{PRIVATE}.example/")})),
        ("PUT queues/shop", json!({"concurrency": 3, "alert": {"to": ["theirs"]}})),
        ("PUT schedules/theirs", json!({"cron": "@yearly", "job": job})),
        ("PUT workflows/theirs-flow", json!({"defaults": {"queue": "shop"}, "steps": {PRIVATE: {"run": ":"}}})),
    ];
    for (request, body) in objects {
        done(server, "shop", request, body).await;
    }
    let project = json!({"project": "p", "documents": [{"schedule": "theirs-too", "cron": "@yearly", "job": job}]});
    done(server, "shop", "POST apply", project).await;

    let job = done(server, "shop", "POST jobs", job).await;
    let token = done(server, "shop", "POST tokens", json!({"role": "read", "name": PRIVATE})).await;
    [job, token].map(|made| made["id"].as_str().unwrap().to_owned())
}

async fn view_of_other_team(server: &TestServer, job: &str) -> Vec<Value> {
    let mut view = Vec::new();
    for path in ["export", "tokens", "secrets", "queues/shop"] {
        view.push(done(server, "shop", &format!("GET {path}"), Value::Null).await);
    }
    view[3]["oldest_age_ms"].take();
    view.push(done(server, "shop", &format!("GET jobs/{job}"), Value::Null).await["state"].take());
    view
}

fn random_request(random: &mut StdRng, [their_job, their_token]: &[String; 2]) -> (String, Value) {
    let [name, other] = [(); 2].map(|()| *NAMES.choose(random).unwrap());
    let queue = *QUEUES.choose(random).unwrap();
    let scopes = [Value::Null, Value::Null, json!([]), json!(["etl-a"]), json!(["etl-a", "shop"]), json!(["s*"])];
    let scope = scopes.choose(random).unwrap();
    let scoped = |mut body: Value| {
        if !scope.is_null() {
            body["queues"] = scope.clone();
        }
        body
    };
    let kind = *["secrets", "connections", "channels", "schedules", "workflows"].choose(random).unwrap();
    let role = *["admin", "submit", "read"].choose(random).unwrap();
    let action = *["pause", "resume", "purge"].choose(random).unwrap();
    let on_conflict = *["return", "replace"].choose(random).unwrap();
    let job = json!({"kind": "exec", "queue": queue, "payload": {"command": ["true"]}, "secrets": {"PW": other}});
    let limits =
        [json!({"concurrency": random.random_range(1..9)}), json!({"concurrency": null}), json!({"weight": 9})];
    let keyed =
        json!({"kind": "noop", "queue": queue, "payload": {}, "unique": {"key": "k", "on_conflict": on_conflict}});
    let project = *["p", "own"].choose(random).unwrap();
    let document = json!({"schedule": name, "cron": "@yearly", "job": job_of("noop", queue)});

    let requests = [
        (format!("PUT secrets/{name}"), scoped(json!({"value": "a new value"}))),
        (format!("PATCH secrets/{name}"), scoped(json!({}))),
        (format!("PUT connections/{name}"), scoped(database("own", other))),
        (format!("PUT channels/{name}"), scoped(json!({"type": "slack", "url": {"secret": other}}))),
        (format!("PUT schedules/{name}"), json!({"cron": "@yearly", "job": job})),
        ("PUT workflows/theirs-flow".to_owned(), json!({"defaults": {"queue": queue}, "steps": {"s": {"run": ":"}}})),
        (format!("DELETE {kind}/{name}"), Value::Null),
        (format!("GET {kind}/{name}"), Value::Null),
        (format!("GET {kind}/theirs-privat"), Value::Null),
        (format!("GET {}", LISTS.choose(random).unwrap()), Value::Null),
        (format!("PATCH queues/{queue}"), limits.choose(random).unwrap().clone()),
        (format!("PUT queues/{queue}"), json!({"alert": {"to": [other]}})),
        (format!("DELETE queues/{queue}"), Value::Null),
        (format!("POST queues/{queue}:{action}"), json!({})),
        ("POST tokens".to_owned(), scoped(json!({"role": role}))),
        (format!("DELETE tokens/{their_token}"), Value::Null),
        ("POST jobs".to_owned(), job),
        ("POST jobs".to_owned(), keyed),
        (format!("POST jobs/{their_job}:cancel"), json!({})),
        ("POST jobs:cancel?all=true".to_owned(), json!({})),
        ("POST apply".to_owned(), json!({"project": project, "prune": true, "documents": [document]})),
    ];
    requests.choose(random).unwrap().clone()
}

#[actix_web::test]
async fn the_admin_of_a_team_neither_reads_nor_changes_anything_of_another() {
    for seed in 0..4 {
        let (server, mut random) = (two_teams(0), StdRng::seed_from_u64(seed));
        let theirs = set_up(&server).await;
        let before = view_of_other_team(&server, &theirs[0]).await;

        let (mut tokens, mut changes) = (vec!["etl".to_owned()], 0);
        for _ in 0..400 {
            let (request, body) = random_request(&mut random, &theirs);
            let token = if random.random_bool(0.7) { &tokens[0] } else { tokens.choose(&mut random).unwrap() };
            let response = ask(&server, token, &request, body.clone()).await;
            let story = format!("seed {seed}: {request} {body} got {}", response.text);

            assert!(response.status < 500 && !response.text.contains(PRIVATE), "{story}");
            if response.status < 300 && !request.starts_with("GET") {
                changes += 1;
                let foreign_secrets = [json!({"secret": "theirs"}), json!({"secret": "shared"})];
                let sends_secret =
                    foreign_secrets.contains(&body["password"]) || foreign_secrets.contains(&body["url"]);
                assert!(!sends_secret && body["secrets"]["PW"] != "theirs", "{story}");
                assert_eq!(view_of_other_team(&server, &theirs[0]).await, before, "{story}");
            }
            if request == "POST tokens" && response.status == 201 {
                tokens.push(response.json()["token"].as_str().unwrap().to_owned());
            }
        }

        assert!(changes > 40 && tokens.len() > 1, "seed {seed}: only {changes} changes");
        assert_eq!(view_of_other_team(&server, &theirs[0]).await, before, "seed {seed}");
        let own = done(&server, "root", "GET queues/etl-a", Value::Null).await;
        assert!(own["concurrency"].as_u64().unwrap() <= 4 && own["weight"] == 2, "seed {seed}: {own}");
    }
}
