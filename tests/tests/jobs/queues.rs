//! Queues, keys and retention while the dispatcher is killed: limits are exact, settings are kept, a key makes one job,
//! and ended jobs are deleted after their time.

use relais_tests::cluster::http::Http;
use relais_tests::cluster::jobs::{Job, most_at_once};
use relais_tests::cluster::wait::until;
use relais_tests::cluster::{Cluster, Options, TestPermit};
use relais_tests::tier;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The time limit for each step on a busy machine.
const LIMIT: Duration = Duration::from_secs(180);

fn jobs(cluster: &Cluster) -> Vec<Job> {
    cluster.until("all jobs", |cluster| {
        cluster.nodes[0].read("/v1/jobs:count")?;
        Some(cluster.nodes[0].jobs())
    })
}

fn queue(cluster: &Cluster, name: &str) -> Value {
    cluster.retry_until_accepted("GET", &format!("/v1/queues/{name}"), &Value::Null)
}

#[test]
#[ignore = "long: a failover in the middle of the work"]
fn a_queue_limit_holds_across_two_failovers() {
    let _turn = TestPermit::exclusive();
    const JOBS: usize = 2_000;
    let mut cluster = Cluster::start(3, Options { slots: 16, ..Options::default() });
    cluster.retry_until_accepted("PUT", "/v1/queues/few", &json!({"concurrency": 4}));
    let spec = json!({"kind": "noop", "payload": {"sleep": "4ms"}, "queue": "few", "retry": {"max_lost": 100}});
    let ids = cluster.submit_all(&vec![spec; JOBS]);
    for part in [1, 2] {
        cluster.fail_over_after(|cluster| cluster.await_succeeded(JOBS * part / 4, LIMIT));
    }
    cluster.await_all_ended(0, LIMIT);
    let jobs = jobs(&cluster);
    assert_eq!(jobs.iter().map(|job| &job.id).collect::<BTreeSet<_>>(), ids.iter().collect::<BTreeSet<_>>());
    assert!(jobs.iter().all(|job| job.state == "succeeded"), "all end well");
    let epochs: BTreeSet<u64> = jobs.iter().flat_map(|job| &job.attempts).map(|attempt| attempt.epoch).collect();
    let nodes: BTreeSet<&str> = jobs.iter().flat_map(|job| &job.attempts).map(|one| one.node.as_str()).collect();
    let most = most_at_once(jobs.iter().flat_map(|job| &job.attempts));
    println!("limit 4: {most} at once at most, epochs {epochs:?}, on {nodes:?}");
    assert!(epochs.len() >= 3 && nodes.len() == 3, "epochs {epochs:?}, nodes {nodes:?}");
    assert_eq!(most, 4, "the limit is used, and never exceeded");
}

/// Sends `spec` from a hundred clients at once, with retries, while the dispatcher is killed. Returns the job ids in
/// the answers, and how many answers reported a new job.
fn at_once(cluster: &mut Cluster, spec: &Value, key: Option<&str>) -> (BTreeSet<String>, usize) {
    let nodes: Vec<_> = cluster.nodes.iter().map(|node| node.http).collect();
    let answered = Arc::new(AtomicUsize::new(0));
    let client = |number: usize| {
        let (nodes, answered, body) = (nodes.clone(), answered.clone(), spec.to_string());
        let key = key.map(str::to_owned);
        std::thread::spawn(move || {
            let mut headers = vec![("Content-Type", "application/json")];
            headers.extend(key.as_deref().map(|key| ("Idempotency-Key", key)));
            let mut turn = number;
            until("an answer to a submit", LIMIT, || {
                turn += 1;
                let mut http = Http::new(nodes[turn % nodes.len()], Duration::from_secs(5));
                let answer = http.send("POST", "/v1/jobs", &headers, body.as_bytes()).ok()?;
                if ![200, 201].contains(&answer.status) {
                    assert!(answer.status >= 500, "{}", answer.text());
                    return None;
                }
                answered.fetch_add(1, Ordering::AcqRel);
                let said = answer.json();
                Some((said["id"].as_str().expect("an id").to_owned(), answer.status == 201))
            })
        })
    };
    let (dispatcher, epoch) = cluster.dispatcher();
    let clients: Vec<_> = (0..100).map(client).collect();
    until("some answers", LIMIT, || (answered.load(Ordering::Acquire) >= 5).then_some(()));
    cluster.nodes[dispatcher].kill();
    let _ = cluster.successor(dispatcher, epoch);
    cluster.nodes[dispatcher].start();
    let told: Vec<(String, bool)> = clients.into_iter().map(|client| client.join().expect("a client")).collect();
    cluster.await_whole();
    (told.iter().map(|(id, _)| id.clone()).collect(), told.iter().filter(|(_, first)| *first).count())
}

#[test]
#[ignore = "long: a failover in the middle of the work"]
fn a_hundred_submits_with_one_key_make_one_job_during_a_failover() {
    let mut cluster = Cluster::start(3, Options::default());
    let long = json!({"kind": "noop", "payload": {"sleep": "10m"}, "unique": {"key": "once"}});
    let (ids, _) = at_once(&mut cluster, &long, None);
    assert_eq!(ids.len(), 1, "one unique key made {ids:?}");
    let (same, first) = at_once(&mut cluster, &long, Some("a-key"));
    assert_eq!((&same, first), (&ids, 0), "it continues, so it still has the key");
    let (keyed, _) = at_once(&mut cluster, &json!({"kind": "noop", "payload": {}}), Some("another-key"));
    assert_eq!(keyed.len(), 1, "one idempotency key made {keyed:?}");
    let known: BTreeSet<String> = jobs(&cluster).into_iter().map(|job| job.id).collect();
    assert_eq!(known, ids.union(&keyed).cloned().collect(), "and the record has no other");
}

#[test]
#[ignore = "long: failover.rs has this feature in its one failover"]
fn concurrency_and_unique_keys_hold_across_a_failover() {
    let mut cluster = Cluster::start(3, Options::default());
    let tenant = |number: usize| {
        let key = json!({"key": format!("tenant-{}", number % 3), "limit": 2});
        json!({"kind": "noop", "payload": {"sleep": "40ms"}, "queue": format!("q{}", number % 2), "concurrency": key,
            "name": format!("tenant-{}", number % 3), "retry": {"max_lost": 100}})
    };
    let _ = cluster.submit_all(&(0..240).map(tenant).collect::<Vec<_>>());
    let newest = json!({"kind": "exec", "payload": {"command": ["sleep", "600"]}, "queue": "other",
        "unique": {"key": "newest", "on_conflict": "replace"}});
    let first = cluster.nodes[0].submit(&newest);
    cluster.fail_over();
    let second = cluster.nodes[0].submit(&newest);
    cluster.until("the first to be cancelled", |cluster| {
        (cluster.nodes[0].job(&first)?.state == "cancelled").then_some(())
    });
    let row = cluster.nodes[0].read(&format!("/v1/jobs/{first}")).expect("the replaced job");
    assert_eq!(row["replaced_by"], second.as_str());
    cluster.retry_until_accepted("POST", &format!("/v1/jobs/{second}:cancel"), &json!({}));
    cluster.await_all_ended(0, LIMIT);
    let jobs = jobs(&cluster);
    for tenant in 0..3 {
        let name = format!("tenant-{tenant}");
        let own: Vec<&Job> = jobs.iter().filter(|job| job.name.as_deref() == Some(name.as_str())).collect();
        assert!(own.len() == 80 && own.iter().all(|job| job.state == "succeeded"), "{} of {name}", own.len());
        assert_eq!(most_at_once(own.iter().flat_map(|job| &job.attempts)), 2, "{name} has two at once, and never more");
    }
}

#[test]
#[ignore = "long: failover.rs has this feature in its one failover"]
fn a_pause_survives_a_failover_and_a_purge_cancels_queued_jobs() {
    let mut cluster = Cluster::start(3, Options::default());
    cluster.retry_until_accepted("POST", "/v1/queues/held:pause", &json!({}));
    let spec = json!({"kind": "noop", "payload": {}, "queue": "held"});
    let ids = cluster.submit_all(&vec![spec.clone(); 20]);
    cluster.fail_over();
    assert_eq!((&queue(&cluster, "held")["paused"], &queue(&cluster, "held")["queued"]), (&json!(true), &json!(20)));
    // Other queues keep running, so it is the pause that holds these jobs.
    let other = cluster.nodes[1].submit(&json!({"kind": "noop", "payload": {}}));
    cluster.until("another queue's job", |cluster| cluster.nodes[1].job(&other).filter(Job::has_ended));
    assert!(ids.iter().all(|id| cluster.nodes[1].job(id).is_some_and(|job| job.state == "queued")));
    let purged = cluster.retry_until_accepted("POST", "/v1/queues/held:purge", &json!({}));
    assert_eq!(purged, json!({"cancelled": 20}));
    let last = cluster.nodes[2].submit(&spec);
    cluster.retry_until_accepted("POST", "/v1/queues/held:resume", &json!({}));
    cluster.await_all_ended(0, LIMIT);
    let states: Vec<String> = ids.iter().map(|id| cluster.nodes[0].job(id).expect("a job").state).collect();
    assert!(states.iter().all(|state| state == "cancelled"), "{states:?}");
    assert_eq!(cluster.nodes[0].job(&last).map(|job| job.state), Some("succeeded".to_owned()));
}

#[test]
#[ignore = "long: a failover in the middle of the work"]
fn rate_limits_hold_across_a_failover() {
    const COUNT: usize = 10;
    const PER_MS: u64 = 1_000;
    let mut cluster = Cluster::start(3, Options::default());
    cluster.retry_until_accepted("PUT", "/v1/queues/slow", &json!({"rate": {"count": COUNT, "per": "1s"}}));
    let spec = json!({"kind": "noop", "payload": {}, "queue": "slow", "retry": {"max_lost": 100}});
    let _ = cluster.submit_all(&vec![spec; 80]);
    until("some of them", LIMIT, || (queue(&cluster, "slow")["queued"].as_u64()? <= 60).then_some(()));
    cluster.fail_over();
    cluster.await_all_ended(0, LIMIT);
    let jobs = jobs(&cluster);
    let mut starts: Vec<u64> = jobs.iter().flat_map(|job| &job.attempts).map(|one| one.started_at.0).collect();
    starts.sort_unstable();
    let within = |first: u64| starts.iter().filter(|at| (first..first + PER_MS).contains(*at)).count();
    let most = starts.iter().map(|first| within(*first)).max();
    assert_eq!(most, Some(COUNT), "the rate is used, and never exceeded");
}

fn output(cluster: &Cluster, node: usize, job: &str) -> bool {
    cluster.nodes[node].data_dir.join("output").join(job).exists()
}

#[test]
fn expired_jobs_and_their_output_are_removed_on_all_nodes() {
    let mut cluster = Cluster::start(3, Options::default());
    cluster.await_whole();
    let job = cluster.nodes[0].submit(&json!({"kind": "exec", "payload": {"command": ["seq", "2000"]}}));
    let target = format!("/v1/jobs/{job}");
    let ended = cluster.nodes[1].read(&format!("{target}?wait=30s")).expect("the job");
    assert_eq!(ended["state"], "succeeded");
    let ran_on = (0..3).find(|node| cluster.nodes[*node].name == ended["node"]).expect("a node");
    cluster.until("its output", |cluster| output(cluster, ran_on, &job).then_some(()));
    let (hit, _) = cluster.dispatcher();
    let set = cluster.nodes[hit].ask("PATCH", "/v1/cluster/settings", r#"{"retention": "3s"}"#).expect("an answer");
    assert_eq!(set.status, 200, "{}", set.text());
    // A new dispatcher applies the setting at once; the old one would do so within a minute.
    if tier::is_long() {
        cluster.fail_over();
    } else {
        cluster.until("a handover", |cluster| {
            cluster.nodes[hit].ask("POST", "/v1/cluster:handover", "{}").filter(|answer| answer.status < 300)
        });
    }
    cluster.until("the job to be forgotten by all nodes", |cluster| {
        let gone = |node: usize| cluster.nodes[node].ask("GET", &target, "").is_some_and(|answer| answer.status == 404);
        (0..3).all(gone).then_some(())
    });
    // Its node may have been down when the job was deleted. Then it cleans up its output a minute after its start.
    until("its output to be gone", LIMIT, || (!output(&cluster, ran_on, &job)).then_some(()));
    let count = cluster.nodes[ran_on].read("/v1/jobs:count").expect("the counts");
    assert_eq!(count["total"], 0);
}
