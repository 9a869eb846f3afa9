//! The order of jobs, also while the dispatcher is killed: higher priorities first, queues by weight, and a low
//! priority starts within its bound.

use relais_protocol::time::UnixMs;
use relais_tests::cluster::jobs::Job;
use relais_tests::cluster::wait::until;
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::time::Duration;

/// The time limit for each step on a busy machine.
const LIMIT: Duration = Duration::from_secs(90);

/// Starts a cluster with one slot on each node, so that jobs queue up.
fn start() -> Cluster {
    Cluster::start(3, Options { slots: 1, ..Options::default() })
}

fn spec(queue: &str, priority: u8, name: &str) -> Value {
    let retry = json!({"max_lost": 100});
    json!({"kind": "noop", "payload": {"sleep": "10ms"}, "queue": queue, "priority": priority, "name": name, "retry": retry})
}

fn pause(cluster: &Cluster, queues: &[&str], on: bool) {
    for queue in queues {
        let verb = if on { "pause" } else { "resume" };
        cluster.retry_until_accepted("POST", &format!("/v1/queues/{queue}:{verb}"), &json!({}));
    }
}

/// Returns every job by the time of its first start, with the epoch of that time.
fn first_starts(cluster: &Cluster) -> Vec<(UnixMs, u64, Job)> {
    let jobs = cluster.nodes[0].jobs().into_iter().filter(|job| !job.attempts.is_empty());
    let mut starts: Vec<_> = jobs.map(|job| (job.attempts[0].started_at, job.attempts[0].epoch, job)).collect();
    starts.sort_by_key(|(at, epoch, _)| (*at, *epoch));
    starts
}

/// Submits jobs while the only slot is taken, and returns their names in the order in which they ran.
fn run_in_turn(cluster: &Cluster, round: &str, jobs: &[(&str, u8)]) -> Vec<String> {
    let (gate, file) = (cluster.gate(round), cluster.folder().join(round));
    let _ = cluster.submit_all(&[json!({"kind": "exec", "payload": gate.payload("true")})]);
    cluster.until("the slot to be taken", |_| gate.is_reached().then_some(()));
    let note = |(queue, priority): &(&str, u8)| {
        let script = format!("echo {queue}-{priority} >> '{}'", file.display());
        json!({"kind": "exec", "payload": {"command": ["sh", "-c", script]}, "queue": queue, "priority": priority})
    };
    let _ = cluster.submit_all(&jobs.iter().map(note).collect::<Vec<_>>());
    gate.open();
    cluster.await_all_ended(0, LIMIT);
    std::fs::read_to_string(&file).expect("the notes of the jobs").lines().map(str::to_owned).collect()
}

#[test]
fn priorities_and_weights_decide_the_order() {
    let cluster = Cluster::start(1, Options { slots: 1, ..Options::default() });
    let order = run_in_turn(&cluster, "priorities", &[10, 90, 50, 0, 100].map(|priority| ("line", priority)));
    assert_eq!(order, ["line-100", "line-90", "line-50", "line-10", "line-0"]);
    cluster.retry_until_accepted("PUT", "/v1/queues/heavy", &json!({"weight": 3}));
    let order = run_in_turn(&cluster, "weights", &[("heavy", 50), ("light", 50)].repeat(16));
    let heavy = order[..16].iter().filter(|name| *name == "heavy-50").count();
    assert!((11..=13).contains(&heavy), "three of four were to be heavy: {order:?}");
}

#[test]
#[ignore = "long: a failover in the middle of the work"]
fn higher_priorities_run_first_before_and_after_a_failover() {
    const EACH: usize = 40;
    let mut cluster = start();
    pause(&cluster, &["line"], true);
    let priorities = [10, 90, 50, 0, 100];
    let jobs = EACH * priorities.len();
    let mixed = (0..jobs).map(|n| priorities[n % priorities.len()]);
    let _ =
        cluster.submit_all(&mixed.map(|priority| spec("line", priority, &priority.to_string())).collect::<Vec<_>>());
    cluster.fail_over_after(|cluster| {
        pause(cluster, &["line"], false);
        // In the middle of the second of five groups.
        cluster.await_succeeded(EACH * 3 / 2, LIMIT);
    });
    cluster.await_all_ended(0, LIMIT);
    let starts = first_starts(&cluster);
    assert_eq!(starts.len(), jobs);
    let of = |name: &str| {
        let own = starts.iter().filter(|(.., job)| job.name.as_deref() == Some(name)).map(|(at, ..)| *at);
        own.fold((UnixMs(u64::MAX), UnixMs(0)), |(first, last), at| (first.min(at), last.max(at)))
    };
    for two in ["100", "90", "50", "10", "0"].windows(2) {
        let ((_, last), (first, _)) = (of(two[0]), of(two[1]));
        assert!(last <= first, "one of priority {} started at {first}, one of {} at {last}", two[1], two[0]);
    }
    let (before, after) = (starts[0].1, starts[jobs - 1].1);
    assert!(after > before, "the failover was not in the middle");
}

#[test]
#[ignore = "long: a failover in the middle of the work"]
fn queues_share_slots_by_weight_before_and_after_a_failover() {
    const JOBS: usize = 500;
    let mut cluster = start();
    cluster.retry_until_accepted("PUT", "/v1/queues/heavy", &json!({"weight": 3}));
    pause(&cluster, &["heavy", "light"], true);
    let turn = |n: usize| ["heavy", "light"][n % 2];
    let _ = cluster.submit_all(&(0..JOBS).map(|n| spec(turn(n), 50, turn(n))).collect::<Vec<_>>());
    cluster.fail_over_after(|cluster| {
        pause(cluster, &["heavy", "light"], false);
        cluster.await_succeeded(100, LIMIT);
    });
    cluster.await_all_ended(0, LIMIT);
    let starts = first_starts(&cluster);
    // The first few started while only one queue was resumed. Of 500 jobs, both queues have some left until 333 have
    // started.
    let window = &starts[20..320];
    let first_epoch = starts[0].1;
    for side in [true, false] {
        let own: Vec<_> = window.iter().filter(|(_, epoch, _)| (*epoch == first_epoch) == side).collect();
        let heavy = own.iter().filter(|(.., job)| job.name.as_deref() == Some("heavy")).count();
        println!("{heavy} of {} starts were of the queue of weight 3 of 4, before the failover: {side}", own.len());
        assert!(own.len() >= 40, "the failover was not in the middle: {}", own.len());
        let share = heavy as f64 / own.len() as f64;
        assert!((0.65..=0.85).contains(&share), "{heavy} of {}", own.len());
    }
}

#[test]
#[ignore = "long: a failover in the middle of the work"]
fn low_priorities_start_within_their_bound_across_a_failover() {
    const AGING_MS: u64 = 10;
    let mut cluster = start();
    cluster.retry_until_accepted("PATCH", "/v1/cluster/settings", &json!({"priority_aging": format!("{AGING_MS}ms")}));
    pause(&cluster, &["urgent"], true);
    let low = cluster.submit_all(&[spec("urgent", 10, "low")]).remove(0);
    let clients = |count: usize| vec![spec("urgent", 90, "high"); count];
    let _ = cluster.submit_all(&clients(200));
    let (dispatcher, epoch) = cluster.dispatcher();
    pause(&cluster, &["urgent"], false);
    cluster.await_succeeded(20, LIMIT);
    cluster.nodes[dispatcher].kill();
    let _ = cluster.successor(dispatcher, epoch);
    cluster.nodes[dispatcher].start();
    // While it waits, there are always queued jobs with a higher priority.
    let started = until("the low one to start", LIMIT, || {
        if cluster.retry_until_accepted("GET", "/v1/queues/urgent", &Value::Null)["queued"].as_u64()? < 100 {
            let _ = cluster.submit_all(&clients(100));
        }
        let row = cluster.row(&low);
        row["started_at"].as_str().map(|at| UnixMs::parse_rfc3339(at).expect("a time"))
    });
    cluster.await_whole();
    cluster.retry_until_accepted("POST", "/v1/jobs:cancel?queue=urgent", &json!({}));
    cluster.await_all_ended(0, LIMIT);
    let came =
        |id: &str| UnixMs::parse_rfc3339(cluster.row(id)["created_at"].as_str().expect("a time")).expect("a time");
    let starts = first_starts(&cluster);
    let before: Vec<&Job> = starts.iter().filter(|(at, ..)| *at < started).map(|(.., job)| job).collect();
    let low_epoch = starts.iter().find(|(.., job)| job.id == low).map(|(_, epoch, _)| *epoch);
    println!(
        "{} of priority 90 before the one of 10, started {} ms after it came",
        before.len(),
        started.since(came(&low))
    );
    assert!(low_epoch > Some(epoch) && before.len() >= 20, "it did not wait through the failover");
    // No job overtakes it that was submitted later than its bound.
    let bound = came(&low).plus(90 * AGING_MS);
    let latest = before.iter().map(|job| came(&job.id)).max().expect("others before it");
    assert!(latest <= bound, "overtaken by one that came {} ms too late", latest.since(bound));
}
