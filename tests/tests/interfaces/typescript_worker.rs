//! The manual's worker in TypeScript. Its jobs fetch a URL, so the test holds a job by not answering.

use super::page::{prepare, run, said};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};

const WORKER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/examples/worker/worker.mts");
const QUEUE: &str = "pages";

struct Worker(Child);

impl Worker {
    /// The worker talks to the dispatcher first, so a failover also takes its node away.
    fn start(cluster: &Cluster) -> Self {
        let mut nodes: Vec<String> = cluster.nodes.iter().map(|node| format!("http://{}", node.http)).collect();
        nodes.rotate_left(cluster.dispatcher().0);

        let mut command = Command::new("node");
        command.arg(WORKER).arg(nodes.join(",")).arg(QUEUE);
        Self(command.env_remove("RELAIS_TOKEN").stdin(Stdio::null()).spawn().expect("node runs"))
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // It may have exited by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A job, and the server that it asks.
struct Fetch {
    id: String,
    server: TcpListener,
}

impl Fetch {
    fn submit(cluster: &Cluster, timeout: &str) -> Self {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        server.set_nonblocking(true).unwrap();

        let url = format!("http://{}", server.local_addr().unwrap());
        let spec = json!({"kind": "external", "queue": QUEUE, "payload": {"url": url}, "timeout": timeout,
            "retry": {"max_attempts": 3, "non_retryable": ["timeout"]}});
        Self { id: cluster.submit_all(&[spec]).remove(0), server }
    }

    fn await_request(&self, cluster: &Cluster) -> TcpStream {
        let (stream, _) = cluster.until("the request of a job", |_| self.server.accept().ok());
        let has_head = BufReader::new(&stream).lines().any(|line| line.unwrap().is_empty());
        assert!(has_head);
        stream
    }

    fn await_only_attempt(&self, cluster: &Cluster, state: &str) -> Value {
        let job = cluster.await_state(&self.id, state);
        assert_eq!(job["attempts"].as_array().unwrap().len(), 1, "{job}");
        job
    }
}

fn answer(mut request: TcpStream) {
    request.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello").unwrap();
}

#[test]
#[ignore = "needs Node.js"]
fn the_worker_of_the_manual_goes_through_a_failover_a_cancel_a_timeout_and_a_shutdown() {
    prepare();
    let checked = run("npm", &["run", "example-worker"]).expect("npm runs");
    assert!(checked.status.success(), "the linter or the type checker rejected the worker:\n{}", said(&checked));

    let mut cluster = Cluster::start(3, Options::default());
    let mut worker = Worker::start(&cluster);

    let survivor = Fetch::submit(&cluster, "1h");
    let request = survivor.await_request(&cluster);
    let (old, epoch) = cluster.dispatcher();
    cluster.nodes[old].kill();
    answer(request);
    let _ = cluster.successor(old, epoch);
    assert_eq!(survivor.await_only_attempt(&cluster, "succeeded")["result"], json!({"bytes": 5}));

    // The worker runs one job at a time. So each later job shows that it has stopped the one before.
    let cancelled = Fetch::submit(&cluster, "1h");
    let _unanswered = cancelled.await_request(&cluster);
    let _ = cluster.retry_until_accepted("POST", &format!("/v1/jobs/{}:cancel", cancelled.id), &json!({}));
    cancelled.await_only_attempt(&cluster, "cancelled");

    let slow = Fetch::submit(&cluster, "1s");
    assert_eq!(slow.await_only_attempt(&cluster, "failed")["error"]["type"], "timeout");

    let last = Fetch::submit(&cluster, "1h");
    let request = last.await_request(&cluster);
    let left = Fetch::submit(&cluster, "1h");
    kill(Pid::from_raw(worker.0.id().cast_signed()), Signal::SIGTERM).unwrap();
    answer(request);
    assert!(cluster.until("the worker to exit", |_| worker.0.try_wait().unwrap()).success());
    last.await_only_attempt(&cluster, "succeeded");
    assert_eq!(cluster.row(&left.id)["state"], "queued");
}
