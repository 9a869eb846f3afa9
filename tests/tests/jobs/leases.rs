//! External workers: their leases survive a failover, end once and expire; limits count their jobs; and the example
//! workers in Python and bash work.

use relais_tests::cluster::http::{Answer, Http};
use relais_tests::cluster::jobs::most_at_once;
use relais_tests::cluster::wait::until;
use relais_tests::cluster::{Cluster, Options};
use relais_tests::tier;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

/// The time limit for each step on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);

fn post(at: SocketAddr, target: &str, body: &Value) -> Option<Answer> {
    let headers = [("Content-Type", "application/json")];
    Http::new(at, Duration::from_secs(60)).send("POST", target, &headers, body.to_string().as_bytes()).ok()
}

/// Sends a request to the nodes in turn until one answers.
fn retry_until_accepted(nodes: &[SocketAddr], target: &str, body: &Value) -> Answer {
    until(target, LIMIT, || nodes.iter().find_map(|at| post(*at, target, body).filter(|answer| answer.status < 500)))
}

fn lease(nodes: &[SocketAddr], body: &Value) -> Vec<Value> {
    let answer = retry_until_accepted(nodes, "/v1/leases", body);
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.json().as_array().expect("leases").clone()
}

fn say(nodes: &[SocketAddr], lease: &Value, verb: &str, body: &Value) -> Answer {
    retry_until_accepted(nodes, &format!("/v1/leases/{}:{verb}", lease["lease_id"].as_str().expect("a lease id")), body)
}

fn addresses(cluster: &Cluster) -> Vec<SocketAddr> {
    cluster.nodes.iter().map(|node| node.http).collect()
}

fn external(queue: &str, payload: &Value) -> Value {
    json!({"kind": "external", "payload": payload, "queue": queue, "retry": {"max_lost": 100}})
}

fn job(cluster: &Cluster, id: &str) -> Value {
    cluster.until("a job", |cluster| {
        cluster.running().iter().find_map(|node| cluster.nodes[*node].read(&format!("/v1/jobs/{id}")))
    })
}

#[test]
#[ignore = "long: waits for a lease to expire in real time"]
fn leases_survive_a_failover_end_once_and_expire() {
    let mut cluster = Cluster::start(3, Options::default());
    let ids = cluster.submit_all(&[json!(1), json!(2), json!(3)].map(|n| external("jobs", &n)));
    let all = addresses(&cluster);
    let leases = lease(&all[1..], &json!({"max": 3, "lease": "6s", "worker": "w1", "queues": ["jobs"]}));
    assert_eq!(leases.len(), 3);
    assert_eq!(leases.iter().map(|one| one["job"]["id"].as_str().unwrap()).collect::<Vec<_>>(), ids, "by their turn");
    let (old, epoch) = cluster.dispatcher();
    cluster.nodes[old].kill();
    let left: Vec<SocketAddr> = cluster.others(old).into_iter().map(|node| all[node]).collect();
    // The first lease is renewed, the second job completed, the third one abandoned. The workers don't notice the
    // failover.
    let beaten = say(&left, &leases[0], "heartbeat", &json!({"progress": "half"}));
    assert_eq!((beaten.status, &beaten.json()["cancel_requested"]), (200, &json!(false)), "{}", beaten.text());
    assert_eq!(say(&left[..1], &leases[1], "complete", &json!({"result": 2})).json()["state"], "succeeded");
    assert_eq!(say(&left[1..], &leases[1], "complete", &json!({"result": 2})).status, 200, "told again at another");
    assert_eq!(say(&left, &leases[1], "complete", &json!({"result": 3})).status, 409);
    let _ = cluster.successor(old, epoch);
    cluster.nodes[old].start();
    // The third job is granted again when its lease expires. The first one is not, as long as its lease is renewed.
    let again = until("the lost job to be granted again", LIMIT, || {
        assert_eq!(say(&all, &leases[0], "heartbeat", &json!({})).status, 200, "its lease is renewed");
        lease(&all, &json!({"wait": "500ms", "max": 3, "worker": "w2"})).pop()
    });
    assert_eq!(again["job"]["id"], leases[2]["job"]["id"]);
    assert!(again["fence"].as_u64() > leases[2]["fence"].as_u64(), "{again}");
    for (verb, body) in [("heartbeat", json!({})), ("complete", json!({"result": 0})), ("fail", json!({}))] {
        let refused = say(&all, &leases[2], verb, &body);
        assert_eq!(refused.status, 409, "{verb}: {}", refused.text());
        assert_eq!(refused.header("content-type"), Some("application/problem+json"));
    }
    let first = format!("/v1/jobs/{}", leases[0]["job"]["id"].as_str().unwrap());
    cluster.until("its progress to be shown by all nodes", |cluster| {
        assert_eq!(say(&all, &leases[0], "heartbeat", &json!({"progress": "half"})).status, 200);
        (0..3).all(|node| cluster.nodes[node].read(&first).is_some_and(|job| job["progress"] == "half")).then_some(())
    });
    assert_eq!(say(&all, &again, "complete", &json!({"result": 3})).json()["state"], "succeeded");
    assert_eq!(say(&all, &leases[0], "complete", &json!({"result": 1})).json()["state"], "succeeded");
    cluster.await_whole();
    for (id, attempts) in ids.iter().zip([vec!["succeeded"], vec!["succeeded"], vec!["lost", "succeeded"]]) {
        let job = job(&cluster, id);
        let outcomes: Vec<_> = job["attempts"].as_array().unwrap().iter().map(|one| one["outcome"].clone()).collect();
        assert_eq!(outcomes, attempts, "{job}");
        assert_eq!(job["result"], job["payload"], "each result once, of the attempt that stands");
    }
}

#[test]
fn a_repeated_request_gets_the_same_lease_at_every_node_after_a_failover() {
    let mut cluster = Cluster::start(3, Options::default());
    let _ = cluster.submit_all(&vec![external("jobs", &json!({})); 4]);
    let lease_at = |node: SocketAddr| {
        until("a lease", LIMIT, || {
            let headers = [("Idempotency-Key", "first")];
            let answer = Http::new(node, LIMIT).send("POST", "/v1/leases", &headers, br#"{"lease":"1h"}"#).ok()?;
            answer.json()[0]["lease_id"].as_str().map(str::to_owned)
        })
    };

    let first = lease_at(cluster.nodes[0].http);
    cluster.fail_over();
    for node in cluster.running() {
        assert_eq!(lease_at(cluster.nodes[node].http), first);
    }
}

#[test]
fn waiting_workers_get_new_jobs_and_disconnected_ones_get_none() {
    let cluster = Cluster::start(3, Options::default());
    let all = addresses(&cluster);
    let wish = json!({"wait": "60s", "queues": ["late"], "lease": "60s"});
    // Three clients disconnect while they wait, one at each node.
    for at in &all {
        let gone = Http::new(*at, Duration::from_millis(300)).send(
            "POST",
            "/v1/leases",
            &[("Content-Type", "application/json")],
            wish.to_string().as_bytes(),
        );
        assert!(gone.is_err(), "nothing is there yet");
    }
    let waits = std::thread::spawn({
        let (all, wish) = (all.clone(), wish);
        move || lease(&all[2..], &wish)
    });
    let id = cluster.submit_all(&[external("late", &json!({}))]).remove(0);
    let leases = waits.join().expect("an answer");
    assert_eq!(leases.len(), 1, "the one who waits has it");
    assert_eq!(leases[0]["job"]["id"], id.as_str());
    assert_eq!(say(&all, &leases[0], "complete", &json!({})).status, 200);
    let job = job(&cluster, &id);
    // A client that had just disconnected may have been granted the job first, and its node released it at once.
    assert!(job["attempts"].as_array().unwrap().iter().all(|one| one["outcome"] != "lost"), "{job}");
}

#[test]
#[ignore = "long: a failover in the middle of the work"]
fn a_queue_limit_holds_for_external_workers_across_a_failover() {
    const JOBS: usize = 300;
    let mut cluster = Cluster::start(3, Options::default());
    let put = cluster.nodes[0].ask("PUT", "/v1/queues/few", &json!({"concurrency": 4}).to_string());
    assert_eq!(put.expect("an answer").status, 200);
    let _ = cluster.submit_all(&vec![external("few", &json!({})); JOBS]);
    let (done, over) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicBool::new(false)));
    let workers: Vec<_> = (0..6)
        .map(|number| {
            let (mut all, done, over) = (addresses(&cluster), done.clone(), over.clone());
            all.rotate_left(number % 3);
            std::thread::spawn(move || {
                while !over.load(Ordering::Relaxed) {
                    let wish = json!({"queues": ["few"], "max": 3, "wait": "500ms", "worker": format!("w{number}")});
                    for one in lease(&all, &wish) {
                        let ended = say(&all, &one, "complete", &json!({"result": number}));
                        assert!(matches!(ended.status, 200 | 409), "{}", ended.text());
                        done.fetch_add(usize::from(ended.status == 200), Ordering::Relaxed);
                    }
                }
            })
        })
        .collect();
    until("a part of the jobs to be done", LIMIT, || (done.load(Ordering::Relaxed) > JOBS / 4).then_some(()));
    cluster.fail_over();
    cluster.await_all_ended(0, LIMIT);
    over.store(true, Ordering::Relaxed);
    workers.into_iter().for_each(|worker| worker.join().expect("a worker"));
    let jobs = cluster.nodes[0].jobs();
    assert!(jobs.len() == JOBS && jobs.iter().all(|job| job.state == "succeeded"), "all end well");
    let attempts: usize = jobs.iter().map(|job| job.attempts.len()).sum();
    let most = most_at_once(jobs.iter().flat_map(|job| &job.attempts));
    println!("{JOBS} jobs in {attempts} attempts, {most} at once at most");
    assert_eq!(most, 4, "the limit is used, and never exceeded");
}

/// A child process that is killed at the end of the test.
struct Ended(Child);

impl Drop for Ended {
    fn drop(&mut self) {
        // Kills the whole process group, since a shell's heartbeats would survive it. The process may have exited by
        // itself.
        let group = nix::unistd::Pid::from_raw(self.0.id().cast_signed());
        let _ = nix::sys::signal::killpg(group, nix::sys::signal::Signal::SIGKILL);
        let _ = self.0.wait();
    }
}

fn example(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../node/examples").join(name)
}

fn has(program: &str) -> bool {
    let told = Command::new(program).arg("--version").stdout(Stdio::null()).status();
    told.is_ok_and(|status| status.success())
}

/// Starts an example worker.
fn worker(cluster: &Cluster, interpreter: &str, file: &str, queue: &str, command: &[&str]) -> Ended {
    let nodes: Vec<String> = addresses(cluster).iter().map(|at| format!("http://{at}")).collect();
    let mut call = Command::new(interpreter);
    call.arg(example(file)).args([&nodes.join(","), queue]).args(command).env("NO_PROXY", "*").env("no_proxy", "*");
    Ended(call.process_group(0).stdin(Stdio::null()).spawn().expect("a worker can be started"))
}

#[test]
#[ignore = "needs python3 and curl"]
fn example_workers_run_jobs_across_a_failover() {
    assert!(has("python3") && has("curl"), "install both: `apt-get install python3 curl`");
    let jobs: i64 = tier::size(8, 24);
    let mut cluster = Cluster::start(3, Options::default());
    let queues = ["python", "bash"];
    // The worker in bash returns its payload as the result.
    let echo = ["sed", "-E", r#"s/.*"payload":(\{[^}]*\}).*/\1/"#];
    let workers =
        [worker(&cluster, "python3", "worker.py", "python", &[]), worker(&cluster, "bash", "worker.sh", "bash", &echo)];
    let specs = |from: i64| {
        let payload = |n: i64| json!({"numbers": [n, 1]});
        queues
            .iter()
            .flat_map(|queue| (from..from + jobs / 2).map(|n| external(queue, &payload(n))))
            .collect::<Vec<_>>()
    };
    let first = cluster.submit_all(&specs(0));
    until("a part of the jobs to be done", LIMIT, || {
        let counts = cluster.nodes[0].read("/v1/jobs:count")?;
        (counts["groups"]["succeeded"].as_u64()? > 2).then_some(())
    });
    cluster.fail_over();
    let second = cluster.submit_all(&specs(jobs / 2));
    cluster.await_all_ended(0, LIMIT);
    for id in first.iter().chain(&second) {
        let job = job(&cluster, id);
        assert_eq!(job["state"], "succeeded", "{job}");
        let numbers = job["payload"]["numbers"].as_array().unwrap();
        let sum: i64 = numbers.iter().filter_map(Value::as_i64).sum();
        let result = if job["queue"] == "python" { json!({ "sum": sum }) } else { job["payload"].clone() };
        assert_eq!(job["result"], result, "{job}");
    }
    let bad = cluster.submit_all(&[external("python", &json!({"numbers": ["x"]}))]).remove(0);
    cluster.await_all_ended(0, LIMIT);
    let job = job(&cluster, &bad);
    assert_eq!(job["error"]["type"], "worker", "{job}");
    assert!(job["error"]["message"].as_str().unwrap().starts_with("TypeError: "), "{job}");
    drop(workers);
}

#[test]
fn output_of_an_external_job_is_stored_once_whichever_node_gets_it() {
    let cluster = Cluster::start(3, Options::default());
    let id = cluster.submit_all(&[external("a", &json!({}))]).remove(0);
    let lease = cluster.retry_until_accepted("POST", "/v1/leases", &json!({"wait": "10s"}))[0]["lease_id"].take();
    let reports = [
        (0, 0, "heartbeat", "one\n"),
        (1, 0, "heartbeat", "one\ntwo\n"),
        (2, 10, "complete", "three\n"),
        (1, 10, "complete", "three\n"),
    ];
    for (node, offset, action, text) in reports {
        let body = json!({"output": {"offset": offset, "pieces": [{"stream": "stdout", "text": text}]}}).to_string();
        let path = format!("/v1/leases/{}:{action}", lease.as_str().expect("a lease"));
        cluster.until("an accepted report", |cluster| {
            cluster.nodes[node].ask("POST", &path, &body).filter(|answer| answer.status == 200)
        });
    }
    let expected = "one\ntwo\nrelais: 2 bytes of output are missing here\nthree\n";
    assert_eq!(cluster.row(&id)["attempts"][0]["output_tail"], expected);
    assert_eq!(cluster.nodes[2].ask("GET", &format!("/v1/jobs/{id}/logs"), "").expect("output").text(), expected);
}

#[test]
fn a_job_succeeds_although_its_output_is_invalid_or_too_long() {
    let cluster = Cluster::start(1, Options::default());
    let too_long = "line\\n".repeat(60_000);

    for (text, stored) in [(r"cut \ud83d", "cut \u{fffd}"), (too_long.as_str(), "line\nline\n")] {
        let id = cluster.submit_all(&[external("a", &json!({}))]).remove(0);
        let lease = cluster.retry_until_accepted("POST", "/v1/leases", &json!({"wait": "10s"}))[0]["lease_id"].take();
        let path = format!("/v1/leases/{}:complete", lease.as_str().expect("a lease"));
        let body = format!(r#"{{"output": {{"offset": 0, "pieces": [{{"stream": "stdout", "text": "{text}"}}]}}}}"#);

        let answer = cluster.nodes[0].ask("POST", &path, &body).expect("an answer");
        assert_eq!(answer.status, 200, "{}", answer.text());
        assert_eq!(cluster.row(&id)["state"], "succeeded");
        let output = cluster.nodes[0].ask("GET", &format!("/v1/jobs/{id}/logs"), "").expect("output").text();
        assert!(output.starts_with(stored), "{output:.200}");
    }
}
