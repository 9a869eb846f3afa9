//! Compatibility with the released programs: their data opens completely, and nodes of the last one form one cluster
//! with nodes of this version. `RELAIS_RELEASED` names the folder that has them.

mod features;
mod stopped;

use relais_tests::cluster::http::{Answer, Http};
use relais_tests::cluster::program::{LAST_RELEASE, released};
use relais_tests::cluster::{Cluster, Options};
use relais_tests::tier;
use serde_json::{Value, json};
use std::time::Duration;

/// The time limit for each step. Replicas are compared once a minute.
const LIMIT: Duration = Duration::from_secs(150);

struct Client<'c> {
    cluster: &'c Cluster,
    /// The number of the node that it asks.
    node: usize,
    token: String,
}

/// Returns the first thing in `old` that `new` lacks or has otherwise. Objects can have new members.
pub(crate) fn difference(new: &Value, old: &Value) -> Option<String> {
    match (new, old) {
        (Value::Object(new), Value::Object(old)) => old.iter().find_map(|(name, old)| match new.get(name) {
            Some(new) => difference(new, old).map(|inner| format!("/{name}{inner}")),
            None => Some(format!("/{name} is missing")),
        }),
        (Value::Array(new), Value::Array(old)) if new.len() == old.len() => {
            let mut items = new.iter().zip(old).enumerate();
            items.find_map(|(index, (new, old))| difference(new, old).map(|inner| format!("/{index}{inner}")))
        }
        _ => (new != old).then(|| format!(" is {new}, but was {old}")),
    }
}

impl Client<'_> {
    fn ask(&self, method: &str, target: &str, body: &Value) -> Answer {
        let token = format!("Bearer {}", self.token);
        let mut headers = vec![("Content-Type", "application/json")];
        if !self.token.is_empty() {
            headers.push(("Authorization", &token));
        }
        let body = if body.is_null() { String::new() } else { body.to_string() };
        // A released node tolerates no stall, so it can be without a dispatcher for a moment.
        let answer = self.cluster.until("a node with a dispatcher", |cluster| {
            let answer =
                Http::new(cluster.nodes[self.node].http, LIMIT).send(method, target, &headers, body.as_bytes());
            Some(answer.unwrap_or_else(|error| panic!("{method} {target}: {error}")))
                .filter(|answer| answer.status != 503)
        });
        assert!(answer.status < 300, "{method} {target}: {} {}", answer.status, answer.text());
        answer
    }

    fn json(&self, method: &str, target: &str, body: &Value) -> Value {
        self.ask(method, target, body).json()
    }

    /// Returns all stored data that does not change with time.
    fn stored(&self) -> Value {
        let read = |target: &str| self.json("GET", target, &Value::Null);
        let mut schedule = read("/v1/schedules/nightly");
        let mut queue = read("/v1/queues")["queues"].as_array().expect("queues").clone();
        for moving in [&mut schedule].into_iter().chain(&mut queue) {
            for field in ["next", "oldest_age_ms"] {
                moving.as_object_mut().expect("an object").remove(field);
            }
        }
        json!({
            "jobs": read("/v1/jobs?limit=500")["jobs"],
            "counts": read("/v1/jobs:count"),
            "queues": queue,
            "schedule": schedule,
            "settings": read("/v1/cluster/settings"),
            "tokens": read("/v1/tokens"),
        })
    }
}

#[test]
#[ignore = "needs the released programs"]
fn data_of_the_first_release_opens() {
    data_opens("0.1.0");
}

#[test]
#[ignore = "needs the released programs"]
fn data_of_0_5_0_opens() {
    data_opens("0.5.0");
}

#[test]
#[ignore = "needs the released programs"]
fn data_of_0_6_0_opens() {
    data_opens("0.6.0");
}

#[test]
#[ignore = "needs the released programs"]
fn data_of_0_7_0_opens() {
    data_opens("0.7.0");
}

#[test]
#[ignore = "needs the released programs"]
fn data_of_0_8_0_opens() {
    data_opens("0.8.0");
}

#[test]
#[ignore = "needs the released programs"]
fn data_of_the_last_release_opens() {
    data_opens(LAST_RELEASE);
}

fn data_opens(version: &str) {
    let _turn = tier::alone_if_long();
    let options = Options { programs: vec![(0, released(version))], ..Options::default() };
    let mut cluster = Cluster::start(1, options);
    let mut client = Client { cluster: &cluster, node: 0, token: String::new() };
    let noop = |more: Value| {
        let mut spec = json!({"kind": "noop", "payload": {}, "labels": {"team": "data"}});
        spec.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
        spec
    };
    client.json("POST", "/v1/queues/held:pause", &json!({}));
    client.json("PUT", "/v1/queues/held", &json!({"concurrency": 3, "weight": 2}));
    client.json("PATCH", "/v1/cluster/settings", &json!({"retention": "30d"}));
    client.json("PUT", "/v1/schedules/nightly", &json!({"cron": "30 2 * * *", "job": noop(json!({}))}));
    let hour = cluster.now().plus(3_600_000).to_string();
    for spec in [
        noop(json!({"metadata": {"text": "m".repeat(50_000)}})),
        noop(json!({"payload": {"fail_times": 9}})),
        noop(json!({"run_at": hour})),
        noop(json!({"queue": "held", "idempotency_key": "once"})),
        json!({"kind": "external", "payload": {"text": "p".repeat(900_000)}}),
        json!({"kind": "exec", "payload": {"command": ["sh", "-c", "echo out; exit 3"]}}),
    ] {
        client.json("POST", "/v1/jobs", &spec);
    }
    let parent = client.json("POST", "/v1/jobs", &noop(json!({"queue": "held"})));
    client.json("POST", "/v1/jobs", &noop(json!({"depends_on": [{"id": parent["id"]}]})));
    client.json("POST", "/v1/jobs", &noop(json!({"queue": "held", "array": {"count": 30}})));
    // Enough jobs to trigger a checkpoint. Only the long run has the time to run them.
    client.json("POST", "/v1/queues/bulk:pause", &json!({}));
    let bulk = noop(json!({"queue": tier::size("bulk", "held")}));
    for _ in 0..5 {
        client.json("POST", "/v1/jobs:batch", &Value::from(vec![bulk.clone(); 5_000]));
    }
    cluster.until("the end of what runs", |cluster| {
        let counts = cluster.nodes[0].read("/v1/jobs:count")?;
        (counts["groups"]["running"] == 0 && counts["groups"]["failed"] == 2).then_some(())
    });
    if version == "0.1.0" {
        // That release exits if it lists a long value while the checkpoint writes it.
        cluster.until("the checkpoint", |cluster| {
            cluster.nodes[0].figure("relais_journal_checkpoints_total").filter(|count| *count > 0)
        });
    }
    let token = client.json("POST", "/v1/tokens", &json!({"role": "admin", "name": "kept"}));
    client.token = token["token"].as_str().expect("a token").to_owned();
    let (before, token) = (client.stored(), client.token.clone());

    cluster.nodes[0].stop(LIMIT);
    cluster.nodes[0].program = None;
    cluster.nodes[0].start();
    cluster.until("a node that serves", |cluster| {
        cluster.nodes[0].ask("GET", "/readyz", "").filter(|answer| answer.status == 200)
    });
    let client = Client { cluster: &cluster, node: 0, token };
    let after = client.stored();
    assert_eq!(difference(&after, &before), None);
    assert!(!cluster.nodes[0].log().contains("damaged"), "the journal is taken as it is");
    // It goes back to the last release and forth, without another node.
    let token = client.token;
    for program in [Some(released(LAST_RELEASE)), None] {
        assert!(cluster.nodes[0].stop(LIMIT).success());
        cluster.nodes[0].program = program;
        cluster.nodes[0].start();
        cluster.until("a node that serves", |cluster| {
            cluster.nodes[0].ask("GET", "/readyz", "").filter(|answer| answer.status == 200)
        });
        assert_eq!(difference(&Client { cluster: &cluster, node: 0, token: token.clone() }.stored(), &before), None);
    }
    let client = Client { cluster: &cluster, node: 0, token };
    client.json("POST", "/v1/queues/held:resume", &json!({}));
    cluster.until("the end of all that waited", |_| {
        let counts = client.json("GET", "/v1/jobs:count", &Value::Null);
        (counts["groups"]["succeeded"].as_u64()? >= tier::size(34, 25_034)).then_some(())
    });
}

#[test]
#[ignore = "needs the released programs"]
fn work_of_0_5_0_continues_after_the_upgrade_and_after_a_restore() {
    work_continues("0.5.0");
}

#[test]
#[ignore = "needs the released programs"]
fn work_of_0_6_0_continues_after_the_upgrade_and_after_a_restore() {
    work_continues("0.6.0");
}

#[test]
#[ignore = "needs the released programs"]
fn work_of_0_7_0_continues_after_the_upgrade_and_after_a_restore() {
    work_continues("0.7.0");
}

#[test]
#[ignore = "needs the released programs"]
fn work_of_0_8_0_continues_after_the_upgrade_and_after_a_restore() {
    work_continues("0.8.0");
}

#[test]
#[ignore = "needs the released programs"]
fn work_of_the_last_release_continues_after_the_upgrade_and_after_a_restore() {
    work_continues(LAST_RELEASE);
}

fn work_continues(version: &str) {
    let options = Options { programs: vec![(0, released(version))], ..Options::default() };
    let (mut cluster, folder) = (Cluster::start(1, options), tempfile::tempdir().expect("a folder"));
    let client = Client { cluster: &cluster, node: 0, token: String::new() };
    let [during, after, restored] = ["during", "after", "restored"].map(|name| client.begin_work(name, folder.path()));
    let create = |token: &str, body: Value| {
        let made = Client { cluster: &cluster, node: 0, token: token.to_owned() }.json("POST", "/v1/tokens", &body);
        made["token"].as_str().expect("a token").to_owned()
    };
    let admin = create("", json!({"role": "admin"}));
    let limited = create(&admin, json!({"role": "submit", "queues": ["etl-*"]}));
    let backup = super::backup::back_up(&cluster, 0, &admin);
    let assert_continues = |cluster: &Cluster, work: &features::Work| {
        cluster.until("a node that serves", |cluster| {
            cluster.nodes[0].ask("GET", "/readyz", "").filter(|answer| answer.status == 200)
        });
        work.continue_at(&Client { cluster, node: 0, token: admin.clone() });
        for (queue, status) in [("etl-a", 201), ("other", 403)] {
            let spec = json!({"kind": "noop", "payload": {}, "queue": queue});
            assert_eq!(
                super::backup::ask(&cluster.nodes[0], &limited, "POST", "/v1/jobs", &spec).expect("an answer").0,
                status
            );
        }
    };
    cluster.nodes[0].kill();
    cluster.nodes[0].program = None;
    cluster.nodes[0].start();
    assert_continues(&cluster, &during);
    Client { cluster: &cluster, node: 0, token: admin.clone() }.json("POST", "/v1/cluster:finish-upgrade", &json!({}));
    // The entries of both versions are applied again after this kill.
    Client { cluster: &cluster, node: 0, token: admin.clone() }.json("POST", "/v1/queues/any:pause", &json!({}));
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    assert_continues(&cluster, &after);
    cluster.nodes[0].kill();
    cluster.nodes[0] = super::backup::restored(&cluster, &backup, "n1");
    assert_continues(&cluster, &restored);
}

#[test]
#[ignore = "needs the released programs"]
fn nodes_of_the_last_release_and_of_this_version_work_together() {
    let mut cluster = Cluster::in_upgrade(Options::labelled(3, 4));
    let mut ids = Vec::new();
    for leader in [0, 2] {
        hand_over(&cluster, leader);
        let on =
            |node| json!({"kind": "exec", "payload": {"command": ["true"]}, "requires": cluster.requires_node(node)});
        ids.extend(cluster.submit_all(&[0, 1, 2].map(on)));
        ids.iter().for_each(|id| drop(cluster.await_state(id, "succeeded")));
        // One version begins the work, and the other continues it.
        let [first, second] = [leader, 2 - leader].map(|node| Client { cluster: &cluster, node, token: String::new() });
        first.begin_work(&format!("of-{leader}"), cluster.folder()).continue_at(&second);
    }
    cluster.fail_over();
    cluster.until("the same jobs in each replica", |cluster| {
        let jobs = cluster.nodes[0].own_jobs();
        let are_all = ids.iter().all(|id| jobs.iter().any(|job| job.id == *id && job.state == "succeeded"));
        (are_all && cluster.nodes[1..].iter().all(|node| node.own_jobs() == jobs)).then_some(())
    });
}

/// Makes a node the dispatcher. A released node tolerates no stall, so the role can move again at any time.
fn hand_over(cluster: &Cluster, to: usize) {
    let body = json!({"to": cluster.nodes[to].name}).to_string();
    cluster.until("the handover", |cluster| {
        let _ = cluster.nodes[to].ask("POST", "/v1/cluster:handover", &body);
        (cluster.agreed(&[0, 1, 2])?.dispatcher == Some(to)).then_some(())
    });
}

/// Each replica must come to the same rows, whichever version dispatches and whichever takes the request.
#[test]
#[ignore = "long: replicas are compared once a minute; needs the released programs"]
fn nodes_of_the_last_release_and_of_this_version_have_equal_ledgers() {
    let cluster = Cluster::in_upgrade(Options::default());
    let folder = tempfile::tempdir().expect("a folder");
    for (round, (leader, asked)) in [(0, 0), (0, 2), (2, 0), (2, 2)].into_iter().enumerate() {
        hand_over(&cluster, leader);
        let client = Client { cluster: &cluster, node: asked, token: String::new() };
        client.begin_work(&format!("round-{round}"), folder.path()).continue_at(&client);
    }
    let figure = |name: &str| cluster.nodes[0].figure(name).unwrap_or(0);
    let before = figure("relais_replicas_compared_total");
    relais_tests::cluster::wait::until("a comparison with both others", LIMIT * 2, || {
        // The dispatcher compares. After a stall of the machine, the released node can take that role back.
        if cluster.view(0)?.dispatcher != Some(0) {
            cluster.retry_until_accepted("POST", "/v1/cluster:handover", &json!({"to": "n1"}));
        }
        (figure("relais_replicas_compared_total") >= before + 2).then_some(())
    });
    assert_eq!(figure("relais_replicas_differ_total"), 0, "a replica came to other rows");
}
