//! Large payloads, batches and results, and many jobs that are due at once. Everything within the limits is accepted,
//! nothing is lost, and other jobs keep running.

use relais_tests::cluster::http::Http;
use relais_tests::cluster::wait::until;
use relais_tests::cluster::{Cluster, Options, TestPermit};
use serde_json::{Value, json};
use std::fs::File;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

/// The time limit for each step on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);
/// The number of readers at each node.
const READERS: usize = 2;
/// The number of jobs that they read. With a checkpoint every 8 MB, these cause a dozen.
const LOOKED_AT: usize = 240;

/// Sends a request until there is a dispatcher that accepts it.
fn post(at: SocketAddr, target: &str, body: &Value) -> Value {
    let (headers, body) = ([("Content-Type", "application/json")], body.to_string());
    until(&format!("a node that accepts POST {target}"), LIMIT, || {
        let answer = Http::new(at, LIMIT).send("POST", target, &headers, body.as_bytes()).expect("an answer");
        assert!(answer.status < 300 || answer.status == 503, "POST {target}: {} {}", answer.status, answer.text());
        (answer.status < 300).then(|| answer.json())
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
    cluster.retry_until_accepted("PATCH", "/v1/cluster/settings", &json!({"lease": "1m"}));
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
    while !stop.load(Ordering::Acquire) {
        let page = node.send("GET", "/v1/jobs?limit=20", &[], b"").expect("the node goes on");
        assert_eq!(page.status, 200, "{}", page.text());
        let jobs = page.json()["jobs"].as_array().expect("jobs").clone();
        for job in &jobs {
            let text = job["payload"]["text"].as_str().map_or(0, str::len);
            assert_eq!(Some(text), job["payload"]["length"].as_u64().map(|length| length as usize).or(Some(0)));
        }
        if let Some(id) = jobs.last().and_then(|job| job["id"].as_str()) {
            let one = node.send("GET", &format!("/v1/jobs/{id}"), &[], b"").expect("the node goes on");
            assert_eq!(one.status, 200, "{}", one.text());
        }
        answers += 1;
    }
    answers
}

#[test]
fn large_jobs_can_be_read_completely() {
    let _turn = TestPermit::exclusive();
    let mut cluster = Cluster::start(3, Options::default());
    let nodes: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.http).collect();
    let (stop, answers) = (AtomicBool::new(false), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        let (stop, answers) = (&stop, &answers);
        let read = |node: SocketAddr| scope.spawn(move || answers.fetch_add(look(node, stop), Ordering::AcqRel));
        let readers: Vec<_> = nodes.iter().flat_map(|node| [*node; READERS]).map(read).collect();
        let stopped = Stopped(stop);
        // Rows of 1 to 250 chunks.
        for (number, length) in [3_000, 5_000, 90_000, 999_000].iter().cycle().take(LOOKED_AT).enumerate() {
            let payload = json!({"length": length, "text": "x".repeat(*length)});
            submit_all(nodes[number % 3], &[json!({"kind": "external", "payload": payload})]);
        }
        drop(stopped);
        for reader in readers {
            reader.join().expect("a reader that saw all whole");
        }
    });
    assert!(cluster.nodes.iter_mut().all(relais_tests::cluster::Node::runs), "every node goes on");
    assert_eq!(count(&cluster, "queued"), LOOKED_AT as u64);
    println!("{} lists were read", answers.into_inner());
}

#[test]
fn large_jobs_within_the_limits_are_accepted_and_end() {
    let _turn = TestPermit::exclusive();
    let cluster = Cluster::start(3, Options { slots: 100, ..Options::default() });
    let nodes: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.http).collect();
    expect_a_slow_machine(&cluster);

    // 6 MB of metadata, which needs several journal entries.
    let large = json!({"kind": "noop", "payload": {}, "metadata": {"text": "m".repeat(60_000)}});
    submit_all(nodes[1], &vec![large; 100]);

    // 100,000 dependencies within one request.
    let parents = (0..500).map(|number| json!({"kind": "noop", "payload": {}, "ref": format!("p{number}")}));
    let all: Vec<Value> = (0..500).map(|number| json!({"ref": format!("p{number}")})).collect();
    let children = (0..200).map(|_| json!({"kind": "noop", "payload": {}, "depends_on": all}));
    submit_all(nodes[2], &parents.chain(children).collect::<Vec<_>>());
    until("the end of all of them", LIMIT, || (count(&cluster, "succeeded") == 800).then_some(()));

    // 300 incompressible results of 60 kB at once.
    let result = cluster.folder().join("result.json");
    let mut dice = 1u64;
    let text: String = (0..60_000)
        .map(|_| {
            dice = dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            char::from(b'!' + (dice >> 33) as u8 % 90)
        })
        .collect();
    std::fs::write(&result, json!(text).to_string()).expect("a result");
    let then = format!("cat '{}' > \"$RELAIS_RESULT_FILE\"", result.display());
    let (lock, job) = blocked_job(&cluster, &then);
    let ids = submit_all(nodes[0], &vec![job; 300]);
    until("300 processes", LIMIT, || (count(&cluster, "running") == 300).then_some(()));
    drop(lock);
    until("the end of all of them", LIMIT, || (count(&cluster, "running") == 0).then_some(()));
    for id in ids {
        let job = cluster.row(&id);
        assert_eq!((job["state"].as_str(), job["result"].as_str()), (Some("succeeded"), Some(text.as_str())));
        assert_eq!(job["attempts"].as_array().map(Vec::len), Some(1), "told once: {}", job["attempts"]);
    }
}

#[test]
fn many_jobs_due_at_once_expire_no_lease() {
    let _turn = TestPermit::exclusive();
    let cluster = Cluster::start(3, Options { slots: 20, ..Options::default() });
    let nodes: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.http).collect();
    expect_a_slow_machine(&cluster);
    let (lock, job) = blocked_job(&cluster, "true");
    let steady = submit_all(nodes[0], &vec![job; 30]);
    until("30 processes", LIMIT, || (count(&cluster, "running") == 30).then_some(()));
    post(nodes[0], "/v1/queues/ends:pause", &json!({}));
    let at = cluster.now().plus(10_000).to_string();
    let starts = json!({"kind": "noop", "payload": {}, "run_at": at});
    let ends = json!({"kind": "noop", "payload": {}, "expires_at": at, "queue": "ends"});
    for number in 0..12 {
        submit_all(nodes[number % 3], &vec![if number % 2 == 0 { starts.clone() } else { ends.clone() }; 10_000]);
    }
    let ended = |state: &str| count(&cluster, state) == 60_000;
    until("the end of all of them", LIMIT, || (ended("succeeded") && ended("expired")).then_some(()));
    drop(lock);
    for id in steady {
        let job = cluster.await_state(&id, "succeeded");
        assert_eq!(job["attempts"].as_array().map(Vec::len), Some(1), "no lease was lost: {}", job["attempts"]);
    }
}
