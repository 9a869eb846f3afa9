//! A singleton web server goes through faults, while a client asks HAProxy for it.

use super::haproxy::{HaProxy, Instance};
use super::lines;
use crate::jobs::workflows::send;
use nix::sys::signal::{Signal, kill};
use relais_tests::cluster::{Cluster, Options, free_address};
use relais_tests::network_proxy::Rule;
use relais_tests::tier;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Crash,
    NodeKilled,
    Hang,
    NodePaused,
    NodeCutOff,
    Drain,
}

/// In this order no two failures of the process follow each other, which would add a pause.
const FAULTS: [Fault; 6] =
    [Fault::Crash, Fault::NodeKilled, Fault::Hang, Fault::NodePaused, Fault::NodeCutOff, Fault::Drain];

/// Causes a fault, or with `on` false, repairs it.
fn switch(cluster: &mut Cluster, fault: Fault, at: &Instance, on: bool) {
    match (fault, on) {
        // A busy machine may have cost the instance its lease just now.
        (Fault::Crash, true) => drop(kill(at.pid, Signal::SIGKILL)),
        (Fault::Hang, true) => drop(kill(at.pid, Signal::SIGSTOP)),
        (Fault::Crash | Fault::Hang, false) => {}
        (Fault::NodeKilled, true) => cluster.nodes[at.node].kill(),
        (Fault::NodeKilled, false) => cluster.nodes[at.node].start(),
        (Fault::NodePaused, _) => cluster.nodes[at.node].signal(if on { Signal::SIGSTOP } else { Signal::SIGCONT }),
        (Fault::NodeCutOff, _) => {
            let proxy = cluster.proxy.as_ref().expect("a network proxy");
            proxy.set_all_of_node(at.node, if on { Rule::cut() } else { Rule::pass() });
        }
        (Fault::Drain, _) => {
            let verb = if on { "drain" } else { "undrain" };
            send(cluster, "POST", &format!("nodes/{}:{verb}", cluster.nodes[at.node].name), &json!({}));
        }
    }
}

fn assert_predecessor_was_out_of_the_way(cluster: &Cluster, fault: Fault) {
    let start = lines(cluster, "starts").pop().expect("a start");
    assert!(start.ends_with(" alone"), "{fault:?}: {start}");
}

fn has_exited(instance: &Instance) -> bool {
    // An orphan can linger as a zombie, which has no command line.
    !std::fs::read(format!("/proc/{}/cmdline", instance.pid)).is_ok_and(|command| !command.is_empty())
}

#[test]
#[ignore = "needs HAProxy"]
fn a_singleton_never_runs_twice_and_comes_back_after_each_fault() {
    let _turn = tier::alone_if_long();
    let mut cluster = Cluster::start(3, Options { proxy: true, shipped_timers: true, ..Options::default() });
    let port = free_address().port();
    let check = ["sh", "-c", "exec curl -qsf --noproxy '*' http://127.0.1.${RELAIS_NODE#n}:$RELAIS_PORT/"];
    let service = json!({"command": ["/usr/bin/python3", "-S", "server.py"], "env": {"FOLDER": cluster.folder()}, "port": port,
        "files": [{"path": "server.py", "content": include_str!("server.py")}], "grace": "500ms",
        "health": {"command": check, "every": "500ms", "timeout": "500ms", "failures": 2, "start_period": "30s"}});
    send(&cluster, "PUT", "services/web", &service);
    let (haproxy, count) = (HaProxy::start(&cluster, port), tier::size(FAULTS.len(), 50));
    let mut outages: BTreeMap<Fault, Duration> = BTreeMap::new();
    for fault in FAULTS.into_iter().cycle().take(count) {
        let (instance, began) = (cluster.until("an answer", |_| haproxy.ask()), Instant::now());
        switch(&mut cluster, fault, &instance, true);
        let longest = outages.entry(fault).or_default();
        let outage = haproxy.outage(&cluster, &instance, began);
        println!("{fault:?} on {}: {outage:.2?}", cluster.nodes[instance.node].name);
        *longest = outage.max(*longest);
        assert_predecessor_was_out_of_the_way(&cluster, fault);

        switch(&mut cluster, fault, &instance, false);
        cluster.await_whole();
        cluster.until("the exit of the old instance", |_| has_exited(&instance).then_some(()));
    }
    println!("the longest outages in {count} faults: {outages:.2?}");
    let starts = lines(&cluster, "starts");
    let fences: Vec<u64> = starts.iter().filter_map(|line| line.split(' ').next()?.parse().ok()).collect();
    assert!(!starts.iter().any(|line| line.ends_with(" beside a running instance")), "{starts:#?}");
    assert_eq!(lines(&cluster, "overlaps"), Vec::<String>::new(), "{starts:#?}");
    assert!(fences.len() > count && fences.is_sorted_by(|a, b| a < b), "{starts:#?}");
    for (fault, outage) in outages {
        let seconds = match fault {
            Fault::Crash => 1,
            Fault::Drain => 2,
            _ => 5,
        };
        tier::assert_within(&format!("the outage after {fault:?}"), outage, Duration::from_secs(seconds));
    }
}
