//! Large payloads, batches and results, and many jobs that are due at once. Everything within the limits is accepted,
//! nothing is lost, and other jobs keep running.
//!
//! `RELAIS_LARGE=full` makes the work several times as large, and keeps the usual leases. `RELAIS_SOAK_SECONDS` lets
//! thirty readers read for this long. Both need an optimized program.

use relais_tests::cluster::http::Http;
use relais_tests::cluster::wait::until;
use relais_tests::cluster::{Cluster, Options, TestPermit};
use relais_tests::tier;
use serde_json::{Value, json};
use std::fs::File;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;

/// The time limit for each step on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);

/// Sends a request until there is a dispatcher that accepts it. A request that got 503 may have been carried out, so
/// its repetition may be a conflict.
fn post(at: SocketAddr, target: &str, body: &Value) -> Value {
    let (headers, body) = ([("Content-Type", "application/json")], body.to_string());
    let mut is_repeated = false;
    until(&format!("a node that accepts POST {target}"), LIMIT, || {
        let answer = Http::new(at, LIMIT).send("POST", target, &headers, body.as_bytes()).expect("an answer");
        // During a failover, the node itself repeats a retry.
        let is_retried = target.ends_with(":retry") && answer.text().contains("the job's state is queued");
        let is_done = answer.status < 300 || answer.status == 409 && (is_repeated || is_retried);
        assert!(is_done || answer.status == 503, "POST {target}: {} {}", answer.status, answer.text());
        is_repeated = true;
        is_done.then(|| answer.json())
    })
}

/// Submits a batch, all of whose jobs must be accepted, and returns their ids. The jobs have keys, so that the batch can
/// be repeated.
fn submit_all(at: SocketAddr, jobs: &[Value]) -> Vec<String> {
    static BATCHES: AtomicUsize = AtomicUsize::new(0);
    let batch = BATCHES.fetch_add(1, Ordering::AcqRel);
    let keyed = jobs.iter().enumerate().map(|(number, job)| {
        let mut job = job.clone();
        job["idempotency_key"] = json!(format!("{batch}-{number}"));
        job
    });
    let answer = post(at, "/v1/jobs:batch", &keyed.collect());
    let results = answer["results"].as_array().expect("results");
    let id = |result: &Value| {
        assert!([200, 201].iter().any(|status| result["status"] == *status), "{result}");
        result["id"].as_str().expect("an id").to_owned()
    };
    results.iter().map(id).collect()
}

/// Makes leases last longer than the work of these tests can keep a slow machine busy. That the dispatcher itself never
/// works for so long at a time is checked by the unit tests of `relais-core`.
fn expect_a_slow_machine(cluster: &Cluster) {
    if !is_full_size() {
        cluster.retry_until_accepted("PATCH", "/v1/cluster/settings", &json!({"lease": "1m"}));
    }
}

fn is_full_size() -> bool {
    std::env::var("RELAIS_LARGE").is_ok_and(|size| size == "full")
}

/// Returns a locked file, and a job that runs a script once the file is closed. Unlike jobs at a gate, hundreds of these
/// use no processor time while they wait.
fn blocked_job(cluster: &Cluster, script: &str) -> (File, Value) {
    let path = cluster.folder().join("jobs.lock");
    let lock = File::create(&path).expect("a file to lock");
    lock.lock().expect("a lock");
    (lock, json!({"kind": "exec", "payload": {"command": ["flock", "--shared", path, "sh", "-c", script]}}))
}

fn count(cluster: &Cluster, state: &str) -> u64 {
    let counts = cluster.nodes[0].read("/v1/jobs:count");
    counts.and_then(|counts| counts["groups"][state].as_u64()).unwrap_or(0)
}

/// Stops the readers when dropped, also after a panic.
struct Stopped<'s>(&'s AtomicBool);

impl Drop for Stopped<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

/// Reads lists and single jobs repeatedly, and checks that each payload is complete. Returns the number of answers.
fn look(at: SocketAddr, stop: &AtomicBool) -> usize {
    let (mut node, mut answers) = (Http::new(at, LIMIT), 0);
    let is_whole =
        |job: &Value| job["payload"]["text"].as_str().is_some_and(|text| job["payload"]["length"] == text.len());
    while !stop.load(Ordering::Acquire) {
        let page = node.send("GET", "/v1/jobs?limit=20", &[], b"").expect("the node goes on");
        assert_eq!(page.status, 200, "{}", page.text());
        let jobs = page.json()["jobs"].as_array().expect("jobs").clone();
        assert!(jobs.iter().all(is_whole));
        if let Some(id) = jobs.last().and_then(|job| job["id"].as_str()) {
            let one = node.send("GET", &format!("/v1/jobs/{id}"), &[], b"").expect("the node goes on");
            // It may have been deleted since.
            assert!([200, 404].contains(&one.status), "{}", one.text());
            assert!(one.status == 404 || is_whole(&one.json()), "job {id}");
        }
        answers += 1;
    }
    answers
}

/// Works on the one waiting job as an external worker: fails it, retries it by hand, completes it, and deletes it.
fn run_retry_and_delete(cluster: &Cluster, at: SocketAddr, id: &str, length: usize) {
    for (verb, body) in [("fail", json!({"error": {"message": "once"}})), ("complete", json!({"result": length}))] {
        // If the answer with a lease was lost, the job comes again when that lease ends.
        let lease = || post(at, "/v1/leases", &json!({"queues": ["worked"], "lease": "1m", "wait": "30s"}));
        let leases = until("a lease", LIMIT, || Some(lease()).filter(|leases| leases[0].is_object()));
        assert_eq!(leases[0]["job"]["payload"]["text"].as_str().map(str::len), Some(length));
        post(at, &format!("/v1/leases/{}:{verb}", leases[0]["lease_id"].as_str().expect("a lease")), &body);
        if verb == "fail" {
            post(at, &format!("/v1/jobs/{id}:retry"), &json!({}));
        }
    }
    assert_eq!(cluster.row(id)["result"], length);
    let delete = || Http::new(at, LIMIT).send("DELETE", &format!("/v1/jobs/{id}"), &[], b"").expect("an answer");
    until("its deletion", LIMIT, || [204, 404].contains(&delete().status).then_some(()));
}

#[test]
fn large_jobs_can_be_read_completely() {
    let _turn = tier::alone_if_long();
    let soak = std::env::var("RELAIS_SOAK_SECONDS").ok().map(|seconds| seconds.parse().expect("a number of seconds"));
    let (readers, time) = soak.map_or((tier::size(1, 2), Duration::ZERO), |seconds| (10, Duration::from_secs(seconds)));
    let mut cluster = Cluster::start(3, Options::default());
    let nodes: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.http).collect();
    let (stop, answers) = (AtomicBool::new(false), AtomicUsize::new(0));
    // The least number of jobs that the readers read. With a checkpoint every 8 MB, 240 of them cause a dozen.
    let looked_at = tier::size(8, 240);
    let mut queued = 0;
    std::thread::scope(|scope| {
        let (stop, answers) = (&stop, &answers);
        let read = |node: SocketAddr| scope.spawn(move || answers.fetch_add(look(node, stop), Ordering::AcqRel));
        let readers: Vec<_> = nodes.iter().flat_map(|node| vec![*node; readers]).map(read).collect();
        let stopped = Stopped(stop);
        let began = Instant::now();
        // Rows of 1 to 263 chunks. The longest payload has nearly 1 MiB.
        let lengths = [1, 5_000, 90_000, 1_048_500].into_iter().cycle().enumerate();
        for (number, length) in lengths.take_while(|(number, _)| *number < looked_at || began.elapsed() < time) {
            let (at, stays) = (nodes[number % 3], number < looked_at && number % 5 != 0);
            let payload = json!({"length": length, "text": "x".repeat(length)});
            let queue = if stays { "default" } else { "worked" };
            let id = submit_all(at, &[json!({"kind": "external", "queue": queue, "payload": payload})]).remove(0);
            match stays {
                true => queued += 1,
                false => run_retry_and_delete(&cluster, at, &id, length),
            }
        }
        drop(stopped);
        for reader in readers {
            reader.join().expect("a reader that saw all whole");
        }
    });
    assert!(cluster.nodes.iter_mut().all(relais_tests::cluster::Node::runs), "every node goes on");
    assert_eq!(count(&cluster, "queued"), queued);
    println!("{} lists were read beside {queued} jobs that stayed", answers.into_inner());
}

#[test]
#[ignore = "long: load"]
fn large_jobs_within_the_limits_are_accepted_and_end() {
    let _turn = TestPermit::exclusive();
    let (children, results, result_bytes) = if is_full_size() { (600, 1_000, 64_000) } else { (200, 300, 60_000) };
    let cluster = Cluster::start(3, Options { slots: 350, ..Options::default() });
    let nodes: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.http).collect();
    expect_a_slow_machine(&cluster);

    // 6 MB of metadata, which needs several journal entries.
    let large = json!({"kind": "noop", "payload": {}, "metadata": {"text": "m".repeat(60_000)}});
    submit_all(nodes[1], &vec![large; 100]);

    // At least 100,000 dependencies within one request.
    let parents = (0..500).map(|number| json!({"kind": "noop", "payload": {}, "ref": format!("p{number}")}));
    let all: Vec<Value> = (0..500).map(|number| json!({"ref": format!("p{number}")})).collect();
    let waiting = (0..children).map(|_| json!({"kind": "noop", "payload": {}, "depends_on": all}));
    submit_all(nodes[2], &parents.chain(waiting).collect::<Vec<_>>());
    until("the end of all of them", LIMIT, || (count(&cluster, "succeeded") == 600 + children).then_some(()));

    // Incompressible results at once.
    let result = cluster.folder().join("result.json");
    let mut dice = 1u64;
    let text: String = (0..result_bytes)
        .map(|_| {
            dice = dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            // No character that JSON escapes.
            char::from(b'#' + (dice >> 33) as u8 % 57)
        })
        .collect();
    std::fs::write(&result, json!(text).to_string()).expect("a result");
    let then = format!("cat '{}' > \"$RELAIS_RESULT_FILE\"", result.display());
    let (lock, job) = blocked_job(&cluster, &then);
    let ids = submit_all(nodes[0], &vec![job; results]);
    until("all processes", LIMIT, || (count(&cluster, "running") == results as u64).then_some(()));
    drop(lock);
    until("the end of all of them", LIMIT, || (count(&cluster, "running") == 0).then_some(()));
    for id in ids {
        let job = cluster.row(&id);
        assert_eq!((job["state"].as_str(), job["result"].as_str()), (Some("succeeded"), Some(text.as_str())));
        assert_eq!(job["attempts"].as_array().map(Vec::len), Some(1), "told once: {}", job["attempts"]);
    }
}

#[test]
#[ignore = "long: load"]
fn many_jobs_due_at_once_expire_no_lease() {
    let _turn = TestPermit::exclusive();
    let cluster = Cluster::start(3, Options { slots: 20, ..Options::default() });
    let nodes: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.http).collect();
    expect_a_slow_machine(&cluster);
    let (lock, job) = blocked_job(&cluster, "true");
    let steady = submit_all(nodes[0], &vec![job; 30]);
    until("30 processes", LIMIT, || (count(&cluster, "running") == 30).then_some(()));
    post(nodes[0], "/v1/queues/ends:pause", &json!({}));
    let (batches, ahead_ms) = if is_full_size() { (120, 40_000) } else { (12, 10_000) };
    let due = cluster.now().plus(ahead_ms);
    let at = due.to_string();
    let starts = json!({"kind": "noop", "payload": {}, "run_at": at});
    let ends = json!({"kind": "noop", "payload": {}, "expires_at": at, "queue": "ends"});
    for number in 0..batches {
        submit_all(nodes[number % 3], &vec![if number % 2 == 0 { starts.clone() } else { ends.clone() }; 10_000]);
    }
    println!("the last jobs were submitted {} ms before they were due", due.since(cluster.now()));
    let ended = |state: &str| count(&cluster, state) == batches as u64 * 5_000;
    until("the end of all of them", LIMIT, || (ended("succeeded") && ended("expired")).then_some(()));
    drop(lock);
    for id in steady {
        let job = cluster.await_state(&id, "succeeded");
        assert_eq!(job["attempts"].as_array().map(Vec::len), Some(1), "no lease was lost: {}", job["attempts"]);
    }
}
