//! Nodes that are stopped, and machines that sleep: jobs that end with their node run again, and jobs that no other
//! node took over continue.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use relais_tests::cluster::wait::until;
use relais_tests::cluster::{Cluster, Node, Options};
use relais_tests::tier;
use serde_json::{Value, json};
use std::time::Duration;

/// How long a part of a test may take on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);
/// Longer than every lease in these tests, plus the second after which an attempt is given up. A new cluster may still
/// have the lease of a pair, which is six seconds.
const SLEEP: Duration = Duration::from_secs(8);

/// Returns the children of a process.
fn children(pid: i32) -> Vec<i32> {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let list: String =
        threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("children")).ok()).collect();
    list.split_ascii_whitespace().filter_map(|pid| pid.parse().ok()).collect()
}

/// Returns the node's process, its process supervisors, and all processes of its jobs.
fn processes(node: &Node) -> (i32, Vec<i32>, Vec<i32>) {
    let pid = i32::try_from(node.pid()).expect("a process id");
    let spawners = children(pid);
    let mut jobs: Vec<i32> = spawners.iter().flat_map(|spawner| children(*spawner)).collect();
    let mut next = 0;
    while next < jobs.len() {
        jobs.extend(children(jobs[next]));
        next += 1;
    }
    (pid, spawners, jobs)
}

fn signal_all(pids: impl IntoIterator<Item = i32>, signal: Signal) {
    for pid in pids {
        // It may have exited because of a signal to another process.
        let _ = kill(Pid::from_raw(pid), signal);
    }
}

/// Pauses processes, like a machine that sleeps, and resumes them.
fn sleep_through(pids: &[i32]) {
    signal_all(pids.iter().copied(), Signal::SIGSTOP);
    // There is no condition to wait for, since the passing time is the fault.
    std::thread::sleep(SLEEP);
    signal_all(pids.iter().rev().copied(), Signal::SIGCONT);
}

fn outcomes(job: &Value) -> Vec<&str> {
    let attempts = job["attempts"].as_array().expect("attempts");
    attempts.iter().map(|attempt| attempt["outcome"].as_str().unwrap_or("running")).collect()
}

#[test]
fn jobs_killed_together_with_their_node_run_again() {
    let mut cluster = Cluster::start(1, Options::default());
    for order in ["node", "node, spawner, job", "job, spawner, node", "job, spawner, node: killed"] {
        let id = cluster.nodes[0].submit(&json!({"kind": "exec", "payload": {"command": ["sleep", "600"]}}));
        let (node, spawners, jobs) = cluster.until("the job's process", |cluster| {
            Some(processes(&cluster.nodes[0])).filter(|(.., jobs)| !jobs.is_empty())
        });
        let all = match order {
            "node" => vec![node],
            "node, spawner, job" => [vec![node], spawners, jobs].concat(),
            _ => [jobs, spawners, vec![node]].concat(),
        };
        signal_all(all, if order.ends_with("killed") { Signal::SIGKILL } else { Signal::SIGTERM });
        cluster.nodes[0].reap(LIMIT);
        cluster.nodes[0].start();
        let job = cluster.await_row(&id, "begun again", |job| outcomes(job) == ["lost", "running"]);
        assert_eq!(job["state"], "running", "{order}: {job}");
        cluster.retry_until_accepted("POST", &format!("/v1/jobs/{id}:cancel"), &Value::Null);
        cluster.await_state(&id, "cancelled");
    }
}

#[test]
fn a_shutdown_waits_for_jobs_until_its_limit_or_a_second_signal() {
    let env = vec![(0, "RELAIS_STOP_TIMEOUT", "1h".to_owned())];
    let mut cluster = Cluster::start(1, Options { env, ..Options::default() });
    let gate = cluster.gate("end");
    let id = cluster.nodes[0].submit(&json!({"kind": "exec", "payload": gate.payload("exit 0")}));
    cluster.until("the job's process", |_| gate.is_reached().then_some(()));
    let waits = |cluster: &Cluster| {
        let log = cluster.nodes[0].log();
        log.lines().filter(|line| line.contains("waiting for running jobs")).count()
    };
    let (node, spawners, _) = processes(&cluster.nodes[0]);
    // All processes except the job itself, which would not survive it.
    signal_all([spawners, vec![node]].concat(), Signal::SIGTERM);
    cluster.until("a word of what it waits for", |cluster| (waits(cluster) > 0).then_some(()));
    assert!(cluster.nodes[0].log().lines().any(|line| line.contains("waiting for running jobs") && line.contains(&id)));
    gate.open();
    cluster.nodes[0].reap(LIMIT);
    cluster.nodes[0].start();
    assert_eq!(outcomes(&cluster.await_state(&id, "succeeded")), ["succeeded"]);

    let never = cluster.gate("never");
    let id = cluster.nodes[0].submit(&json!({"kind": "exec", "payload": never.payload("exit 0")}));
    cluster.until("the job's process", |_| never.is_reached().then_some(()));
    let before = waits(&cluster);
    cluster.nodes[0].signal(Signal::SIGTERM);
    cluster.until("a word of what it waits for", |cluster| (waits(cluster) > before).then_some(()));
    cluster.nodes[0].stop(LIMIT);
    cluster.nodes[0].start();
    cluster.await_row(&id, "begun again", |job| outcomes(job) == ["lost", "running"]);
}

#[test]
fn a_stopping_node_starts_only_the_work_that_can_run_nowhere_else() {
    let env = (0..3).map(|node| (node, "RELAIS_STOP_TIMEOUT", "1h".to_owned())).collect();
    let mut cluster = Cluster::start(3, Options { env, ..Options::labelled(3, 4) });
    let (dispatcher, _) = cluster.dispatcher();
    let stopping = cluster.others(dispatcher)[0];
    let (name, bound) = (cluster.nodes[stopping].name.clone(), cluster.requires_node(stopping));
    let gate = cluster.gate("end");
    let long = cluster.nodes[dispatcher]
        .submit(&json!({"kind": "exec", "payload": gate.payload("exit 0"), "requires": bound}));
    cluster.until("the job's process", |_| gate.is_reached().then_some(()));

    cluster.nodes[stopping].signal(Signal::SIGTERM);
    cluster.until("the node to be stopping", |cluster| {
        cluster.nodes[dispatcher].read(&format!("/v1/nodes/{name}")).filter(|node| node["status"] == "draining")
    });
    let quick = |requires: &Value| json!({"kind": "exec", "payload": {"command": ["true"]}, "requires": requires});
    for id in cluster.submit_all(&vec![quick(&json!({})); 20]) {
        assert_ne!(cluster.await_state(&id, "succeeded")["node"], name.as_str());
    }

    // These might be cut short and can wait, but they must not block the jobs behind them.
    let with = |option: &str, value: &str| {
        let mut spec = quick(&bound);
        spec[option] = json!(value);
        spec
    };
    let in_minutes = |minutes: u64| cluster.now().plus(minutes * 60_000).to_string();
    let waiting =
        cluster.submit_all(&[quick(&bound), with("timeout", "31m"), with("expires_at", &in_minutes(24 * 60))]);
    for id in cluster.submit_all(&[with("timeout", "30m"), with("expires_at", &in_minutes(5))]) {
        cluster.await_state(&id, "succeeded");
    }

    gate.open();
    assert!(cluster.nodes[stopping].reap(LIMIT).success());
    for id in &waiting {
        assert!(outcomes(&cluster.await_state(id, "queued")).is_empty());
    }
    cluster.nodes[stopping].start();
    for id in &waiting {
        assert_eq!(outcomes(&cluster.await_state(id, "succeeded")), ["succeeded"]);
    }
    assert_eq!(outcomes(&cluster.await_state(&long, "succeeded")), ["succeeded"]);
}

#[test]
fn a_node_without_jobs_stops_promptly_even_if_its_cluster_is_gone() {
    let env = (0..3).map(|node| (node, "RELAIS_STOP_TIMEOUT", "1h".to_owned())).collect();
    let mut cluster = Cluster::start(3, Options { env, ..Options::labelled(3, 4) });
    let gate = cluster.gate("end");
    let spec = json!({"kind": "exec", "payload": gate.payload("exit 0"), "requires": cluster.requires_node(2)});
    let id = cluster.nodes[0].submit(&spec);
    cluster.until("the job's process", |_| gate.is_reached().then_some(()));

    // The result can't be reported, so it has to wait on the disk.
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    gate.open();
    cluster.nodes[2].stop(LIMIT);
    cluster.nodes.iter_mut().for_each(Node::start);
    assert_eq!(outcomes(&cluster.await_state(&id, "succeeded")), ["succeeded"]);
}

#[test]
fn nodes_that_stop_together_keep_serving_until_the_last_job_has_ended() {
    for count in [3, 2] {
        let mut cluster = Cluster::start(count, Options::labelled(count, 2));
        let gates: Vec<_> = (0..count).map(|node| cluster.gate(&format!("end-{node}"))).collect();
        let spec = |node: usize| json!({"kind": "exec", "payload": gates[node].payload("exit 0"), "requires": cluster.requires_node(node)});
        let ids = cluster.submit_all(&(0..count).map(spec).collect::<Vec<_>>());
        cluster.until("the jobs' processes", |_| gates.iter().all(|gate| gate.is_reached()).then_some(()));

        cluster.nodes.iter().for_each(|node| node.signal(Signal::SIGUSR1));
        cluster.until("all nodes to be stopping", |cluster| {
            let nodes = cluster.nodes[0].read("/v1/nodes")?;
            nodes["nodes"].as_array()?.iter().all(|node| node["status"] == "draining").then_some(())
        });
        // Each result needs a majority, so the nodes whose jobs have ended must stay for the last one.
        for (gate, id) in gates.iter().zip(&ids).skip(1) {
            gate.open();
            cluster.await_state(id, "succeeded");
        }
        cluster.until("a voter to wait for the others", |cluster| {
            let is_waiting = |node: &Node| node.log().contains("waiting for other nodes to finish shutting down");
            (count == 2 || cluster.nodes.iter().any(is_waiting)).then_some(())
        });
        gates[0].open();

        cluster.nodes.iter_mut().for_each(|node| assert!(node.reap(LIMIT).success()));
        cluster.nodes.iter_mut().for_each(Node::start);
        for id in &ids {
            assert_eq!(outcomes(&cluster.await_state(id, "succeeded")), ["succeeded"], "{count} nodes");
        }
    }
}

#[test]
#[ignore = "long: a variant of the sleep of a dispatcher"]
fn a_single_node_continues_its_jobs_after_a_sleep() {
    let cluster = Cluster::start(1, Options::default());
    let gate = cluster.gate("end");
    let id = cluster.nodes[0].submit(&json!({"kind": "exec", "payload": gate.payload("exit 0")}));
    let (node, spawners, jobs) = cluster
        .until("the job's process", |cluster| Some(processes(&cluster.nodes[0])).filter(|(.., jobs)| !jobs.is_empty()));
    let outside = cluster.nodes[0].submit(&json!({"kind": "external", "payload": {}}));
    let lease = cluster.retry_until_accepted("POST", "/v1/leases", &json!({"worker": "w", "lease": "4s"}));
    let lease = lease[0]["lease_id"].as_str().expect("a lease id").to_owned();
    sleep_through(&[vec![node], spawners, jobs].concat());
    // Its worker could not send heartbeats meanwhile.
    cluster.retry_until_accepted("POST", &format!("/v1/leases/{lease}:heartbeat"), &json!({}));
    assert_eq!(cluster.row(&outside)["attempts"].as_array().map(Vec::len), Some(1));
    // Only the node's process sleeps, so the process supervisor notices the time.
    sleep_through(&[node]);
    gate.open();
    assert_eq!(outcomes(&cluster.await_state(&id, "succeeded")), ["succeeded"]);
}

#[test]
fn a_dispatcher_continues_its_jobs_after_a_sleep_without_a_failover() {
    // Alone, its nodes have the timers of production, for which the sleep is far too long.
    let _turn = tier::alone_if_long();
    let cluster = Cluster::start(3, Options::labelled(3, 4));
    let (dispatcher, _) = cluster.dispatcher();
    let gate = cluster.gate("end");
    let spec =
        json!({"kind": "exec", "payload": gate.payload("exit 0"), "requires": cluster.requires_node(dispatcher)});
    let id = cluster.nodes[dispatcher].submit(&spec);
    cluster.until("the job's process", |cluster| (!processes(&cluster.nodes[dispatcher]).2.is_empty()).then_some(()));
    let all = cluster.nodes.iter().map(processes).flat_map(|(node, spawners, jobs)| [vec![node], spawners, jobs]);
    sleep_through(&all.flatten().collect::<Vec<_>>());
    cluster.await_whole();
    gate.open();
    let job = cluster.await_state(&id, "succeeded");
    assert_eq!(outcomes(&job), ["succeeded"], "{job}");
}

#[test]
fn a_dispatcher_ends_its_jobs_after_a_sleep_with_a_failover() {
    let options = Options { shipped_timers: true, ..Options::default() };
    let cluster = Cluster::with_settings(3, options, &json!({"reassign_after": "0s", "max_lease": "0s"}));
    let (old, epoch) = cluster.dispatcher();
    let gate = cluster.gate("end");
    let specs = vec![json!({"kind": "exec", "payload": gate.payload("exit 0")}); 6];
    let ids = cluster.submit_all(&specs);
    let (node, spawners, jobs) = cluster.until("a job on the dispatcher", |cluster| {
        let running = ids.iter().all(|id| cluster.row(id)["state"] == "running");
        Some(processes(&cluster.nodes[old])).filter(|(.., jobs)| running && !jobs.is_empty())
    });
    let all = [vec![node], spawners, jobs.clone()].concat();
    signal_all(all.iter().copied(), Signal::SIGSTOP);
    let (next, _) = cluster.successor(old, epoch);
    let name = cluster.nodes[old].name.clone();
    let elsewhere = |row: &Value| {
        let last = row["attempts"].as_array().and_then(|attempts| attempts.last().cloned()).unwrap_or_default();
        row["state"] == "running" && last["node"] != name.as_str()
    };
    let runs_elsewhere =
        |id: &String| cluster.nodes[next].read(&format!("/v1/jobs/{id}")).is_some_and(|row| elsewhere(&row));
    until("all to run elsewhere", LIMIT, || ids.iter().all(runs_elsewhere).then_some(()));
    signal_all(all.iter().rev().copied(), Signal::SIGCONT);
    until("the end of what ran there", LIMIT, || {
        jobs.iter().all(|pid| !std::path::Path::new(&format!("/proc/{pid}")).exists()).then_some(())
    });
    for id in &ids {
        let row = until("an answer of the successor", LIMIT, || cluster.nodes[next].read(&format!("/v1/jobs/{id}")));
        assert!(elsewhere(&row), "the new attempt goes on: {row}");
    }
    gate.open();
    ids.iter().for_each(|id| drop(cluster.await_state(id, "succeeded")));
}
