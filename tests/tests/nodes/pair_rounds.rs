//! One pair goes through rounds of splits, kills and restarts in any order, while a client of each node submits jobs. After each
//! round it must be whole without a person, have every accepted job, and have kept every success.
//!
//! `RELAIS_PAIR_ROUNDS` sets the number of rounds, and `RELAIS_SEED` the seed of the first. Each further round has the next seed.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use relais_protocol::ids::Fence;
use relais_tests::cluster::http::Http;
use relais_tests::cluster::jobs::Job;
use relais_tests::cluster::wait::look_for;
use relais_tests::cluster::{Cluster, Options};
use relais_tests::network_proxy::Rule;
use relais_tests::tier;
use serde_json::json;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

const WHOLE_LIMIT: Duration = Duration::from_secs(30);
/// A moment need not come: a node that has just started does not take over, for example.
const MOMENT_LIMIT: Duration = Duration::from_secs(2);
const LOG_SLICE: Duration = Duration::from_millis(100);
const REQUEST_LIMIT: Duration = Duration::from_millis(500);
const SUBMIT_INTERVAL: Duration = Duration::from_millis(50);
const LOGS: [&str; 2] = ["n1.log", "n2.log"];

/// The moments of a takeover and of a merge, in the words of the log.
const TAKEOVER: [&str; 3] = ["taking over;", "the journal was forked", "this node is the dispatcher"];
const MERGE: [&str; 4] =
    ["history; rejoining", "the dispatcher merged", "rejoined with an empty journal", "changing the voters"];

#[derive(Clone, Copy, Debug)]
enum Action {
    Split,
    Connect,
    Kill(usize),
    Start(usize),
}

/// When the next step follows.
#[derive(Clone, Copy, Debug)]
enum Moment {
    AtOnce,
    Logged(&'static str),
    /// Each running node has accepted a job.
    Working,
}

/// Returns the steps of a round. They end with both nodes running and connected.
fn plan(seed: u64) -> Vec<(Action, Moment)> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut steps = Vec::new();
    let mut repairs: Vec<Action> = Vec::new();
    let mut faults = vec![Action::Split, Action::Kill(0), Action::Kill(1)];
    let mut faults_left: u32 = random.random_range(2..=4);

    while faults_left > 0 || !repairs.is_empty() {
        let may_break = faults_left > 0 && !faults.is_empty();
        let action = if may_break && (repairs.is_empty() || random.random_bool(0.4)) {
            faults_left -= 1;
            // Only a split lets both nodes work alone, so it is preferred. It is always first in the list.
            let place = if random.random_bool(0.4) { 0 } else { random.random_range(0..faults.len()) };
            faults.remove(place)
        } else {
            repairs.remove(random.random_range(0..repairs.len()))
        };
        match action {
            Action::Split => repairs.push(Action::Connect),
            Action::Connect => faults.insert(0, Action::Split),
            Action::Kill(node) => repairs.push(Action::Start(node)),
            Action::Start(node) => faults.push(Action::Kill(node)),
        }

        let is_any_running = faults.iter().any(|fault| matches!(fault, Action::Kill(_)));
        let moment = if !is_any_running || random.random_bool(0.15) {
            Moment::AtOnce
        } else if repairs.is_empty() {
            Moment::Logged(MERGE[random.random_range(0..MERGE.len())])
        } else if random.random_bool(0.5) {
            Moment::Logged(TAKEOVER[random.random_range(0..TAKEOVER.len())])
        } else {
            Moment::Working
        };
        steps.push((action, moment));
    }
    steps
}

/// Opens the logs at their ends, and returns a function that tells whether some words were logged since.
fn follow_logs(folder: &Path) -> impl FnMut(&str) -> bool + use<> {
    let mut files = LOGS.map(|name| File::open(folder.join(name)).expect("a log"));
    for file in &mut files {
        file.seek(SeekFrom::End(0)).expect("the end of a log");
    }

    let mut written = Vec::new();
    move |words: &str| {
        for file in &mut files {
            file.read_to_end(&mut written).expect("a readable log");
        }
        String::from_utf8_lossy(&written).contains(words)
    }
}

/// Returns the jobs that it has submitted itself.
fn take_step(cluster: &mut Cluster, action: Action, moment: Moment) -> Vec<Accepted> {
    let mut was_logged = follow_logs(cluster.folder());
    match action {
        Action::Split => cluster.proxy.as_ref().expect("a network proxy").set_all(Rule::cut()),
        Action::Connect => cluster.proxy.as_ref().expect("a network proxy").set_all(Rule::pass()),
        Action::Kill(node) => {
            assert!(cluster.nodes[node].runs(), "n{} has ended by itself", node + 1);
            cluster.nodes[node].kill();
        }
        Action::Start(node) => cluster.nodes[node].start(),
    }

    match moment {
        Moment::AtOnce => Vec::new(),
        Moment::Logged(words) => {
            // The phases last a few milliseconds, and the pauses of one long wait would grow far beyond that.
            let slices = MOMENT_LIMIT.as_millis() / LOG_SLICE.as_millis();
            for _ in 0..slices {
                if look_for(LOG_SLICE, || was_logged(words).then_some(())).is_some() {
                    break;
                }
            }
            Vec::new()
        }
        Moment::Working => {
            let addresses = cluster.running().into_iter().map(|node| cluster.nodes[node].http);
            addresses.filter_map(|address| look_for(MOMENT_LIMIT, || submit(address))).collect()
        }
    }
}

/// A job that a node has accepted.
#[derive(Debug)]
struct Accepted {
    id: String,
    /// The attempt that the client has seen succeed. A job that had to run again has not kept its success.
    success: Option<Fence>,
}

impl Accepted {
    fn is_kept_in(&self, job: &Job) -> bool {
        match self.success {
            Some(seen) => job.state == "succeeded" && successes(job).any(|fence| fence == seen),
            None => job.has_ended(),
        }
    }
}

fn successes(job: &Job) -> impl Iterator<Item = Fence> {
    job.attempts.iter().filter(|attempt| attempt.outcome.as_deref() == Some("succeeded")).map(|attempt| attempt.fence)
}

/// Submits a job, and waits briefly for its success. Returns `None` if the node does not accept it.
fn submit(node: SocketAddr) -> Option<Accepted> {
    let mut client = Http::new(node, REQUEST_LIMIT);
    let spec = json!({"kind": "noop", "payload": {}}).to_string();
    let answer = client.send("POST", "/v1/jobs", &[("Content-Type", "application/json")], spec.as_bytes());
    let answer = answer.ok().filter(|answer| answer.status == 201)?;
    let id = answer.json()["id"].as_str().expect("an id").to_owned();

    let success = look_for(SUBMIT_INTERVAL, || {
        let answer = client.send("GET", &format!("/v1/jobs/{id}"), &[], &[]);
        let job = Job::of(&answer.ok().filter(|answer| answer.status == 200)?.json());
        successes(&job).next()
    });
    Some(Accepted { id, success })
}

/// Submits jobs until the sender of `stop` is dropped.
fn keep_submitting(node: SocketAddr, stop: &Receiver<()>) -> Vec<Accepted> {
    let mut accepted = Vec::new();
    while stop.recv_timeout(SUBMIT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        accepted.extend(submit(node));
    }
    accepted
}

fn check_whole(cluster: &Cluster, accepted: &[Accepted]) -> Result<(), String> {
    for node in &cluster.nodes {
        let status = node.cluster().ok_or_else(|| format!("{} does not answer", node.name))?;
        let is_merge_due = status["warnings"].to_string().contains("merge is pending");
        if status["status"] != "running" || status["high_availability"] != true || is_merge_due {
            return Err(format!("{} is not in a whole pair: {status}", node.name));
        }
        for promise in accepted {
            let job = node.job(&promise.id);
            if !job.as_ref().is_some_and(|job| promise.is_kept_in(job)) {
                return Err(format!("for {promise:?}, {} has {job:?}", node.name));
            }
        }
    }
    cluster.agreed(&[0, 1]).map(drop).ok_or_else(|| "the nodes name different dispatchers".to_owned())
}

fn play_round(cluster: &mut Cluster, seed: u64) -> Vec<Accepted> {
    let clients = [0, 1].map(|node| {
        let address = cluster.nodes[node].http;
        let (running, stop) = channel();
        (running, std::thread::spawn(move || keep_submitting(address, &stop)))
    });

    let mut accepted = Vec::new();
    for (action, moment) in plan(seed) {
        accepted.extend(take_step(cluster, action, moment));
    }
    for (running, client) in clients {
        drop(running);
        accepted.extend(client.join().expect("a client"));
    }

    let mut problem = String::new();
    let whole = look_for(WHOLE_LIMIT, || check_whole(cluster, &accepted).map_err(|why| problem = why).ok());
    assert!(whole.is_some(), "after {WHOLE_LIMIT:?}: {problem}");
    accepted
}

/// Describes the last round if the test fails, and saves the logs before the cluster removes its folder.
struct FailureReport {
    seed: u64,
    folder: PathBuf,
}

impl Drop for FailureReport {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        eprintln!("the last round was RELAIS_SEED={}, where node 0 is n1: {:?}", self.seed, plan(self.seed));
        for name in LOGS {
            let copy = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("pair-round-{}-{name}", self.seed));
            match std::fs::copy(self.folder.join(name), &copy) {
                Ok(_) => eprintln!("log: {}", copy.display()),
                Err(error) => eprintln!("{name} could not be saved: {error}"),
            }
        }
    }
}

#[test]
#[ignore = "long: it splits, kills and restarts a pair for 100 rounds"]
fn a_pair_keeps_all_work_through_splits_kills_and_restarts() {
    let _permit = tier::alone_if_long();
    let first_seed = tier::count("RELAIS_SEED", 1, 1);
    let rounds = tier::count("RELAIS_PAIR_ROUNDS", 100, 100);
    let options = Options { proxy: true, shipped_timers: true, ..Options::default() };
    let mut cluster = Cluster::with_settings(2, options, &json!({"takeover_after": "1s", "pair_lease": "3500ms"}));
    let mut report = FailureReport { seed: first_seed, folder: cluster.folder().to_owned() };

    let mut accepted = Vec::new();
    for seed in first_seed..first_seed + rounds {
        report.seed = seed;
        accepted.extend(play_round(&mut cluster, seed));
        println!("whole after seed {}, with {} accepted jobs", report.seed, accepted.len());
    }

    // A later merge must not undo the work of an earlier round.
    for node in &cluster.nodes {
        let jobs: BTreeMap<String, Job> = node.jobs().into_iter().map(|job| (job.id.clone(), job)).collect();
        for promise in &accepted {
            let job = jobs.get(&promise.id);
            assert!(job.is_some_and(|job| promise.is_kept_in(job)), "for {promise:?}, {} has {job:?}", node.name);
        }
    }

    // A few rounds need not reach every moment. In many rounds, a moment that never comes means that the log has other words.
    if rounds >= 20 {
        let logs = cluster.nodes[0].log() + &cluster.nodes[1].log();
        for words in TAKEOVER.into_iter().chain(MERGE) {
            assert!(logs.contains(words), "no node has logged `{words}`");
        }
        assert!(accepted.iter().any(|promise| promise.success.is_some()), "no client has seen a success");
    }
}
