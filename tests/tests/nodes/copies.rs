//! Copies of output: what a job wrote can be read when its node is gone.

use nix::sys::signal::Signal;
use relais_tests::cluster::{Cluster, Options};
use serde_json::{Value, json};
use std::process::Output;

/// The first and the last line of the long output: 12 MB, of which the middle is dropped.
const LINES: (u64, u64) = (1_000_000, 2_500_000);

fn script(cluster: &Cluster, node: usize, script: &str) -> Value {
    json!({"kind": "exec", "payload": {"command": ["sh", "-c", script]}, "requires": cluster.requires_node(node)})
}

/// Returns whether a node has a copy of the first attempt's output; with `end`, of its end while it runs.
fn has_copy(cluster: &Cluster, node: usize, job: &str, end: &str) -> bool {
    cluster.nodes[node].data_dir.join(format!("output/copies/{job}.1{end}")).exists()
}

/// Waits until another node has a copy, and returns its number.
fn await_copy(cluster: &Cluster, source: usize, job: &str, end: &str) -> usize {
    cluster.until("a copy of the output", |cluster| {
        cluster.others(source).into_iter().find(|node| has_copy(cluster, *node, job, end))
    })
}

fn texts(printed: &Output) -> (String, String) {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("text");
    (text(&printed.stdout), text(&printed.stderr))
}

fn numbers(last: u32) -> String {
    (1..=last).map(|number| format!("{number}\n")).collect()
}

/// Returns a node that is not the dispatcher, and the other two.
fn worker_and_others(cluster: &Cluster) -> (usize, usize, usize) {
    let (dispatcher, _) = cluster.dispatcher();
    let others = cluster.others(dispatcher);
    (others[0], dispatcher, others[1])
}

#[test]
fn output_survives_its_machine() {
    let mut cluster = Cluster::start(3, Options::labelled(3, 8));
    let (lost, reader, other) = worker_and_others(&cluster);
    let short = script(&cluster, lost, "seq 2000; echo two >&2; echo three");
    let long = script(&cluster, lost, &format!("seq {} {}", LINES.0, LINES.1));
    let jobs = cluster.submit_all(&[short, long, script(&cluster, lost, "true")]);
    jobs.iter().for_each(|job| drop(cluster.await_state(job, "succeeded")));
    let [short, long, silent] = &jobs[..] else { unreachable!("three jobs") };
    let holder = await_copy(&cluster, lost, short, "");
    await_copy(&cluster, lost, long, "");
    assert!(cluster.others(lost).into_iter().all(|node| !has_copy(&cluster, node, silent, "")), "it wrote nothing");
    let before = cluster.nodes[reader].ask("GET", &format!("/v1/jobs/{long}/logs"), "").expect("the long output");
    assert!(before.header("relais-output-copy").is_none() && before.body.len() > 8 << 20);
    // The two streams may arrive in any order, but the copy must have the same one.
    let end = format!("/v1/jobs/{short}/logs?tail=10");
    let end_before = cluster.nodes[reader].ask("GET", &end, "").expect("its end");
    assert_eq!((end_before.body.len(), end_before.header("relais-output-copy")), (10, None));

    cluster.nodes[lost].kill();
    std::fs::remove_dir_all(&cluster.nodes[lost].data_dir).expect("the disk is lost, too");
    let name = &cluster.nodes[holder].name;
    for node in [reader, other] {
        for args in [&["logs", short][..], &["logs", "-f", short]] {
            let printed = cluster.nodes[node].relais(args);
            let (stdout, stderr) = texts(&printed);
            assert!(printed.status.success() && stdout == numbers(2_000) + "three\n", "{args:?}: {stdout}{stderr}");
            assert!(stderr.ends_with("\ntwo\n") && stderr.contains(&format!("copy from node `{name}`")), "{stderr}");
        }
        let text = cluster.nodes[node].ask("GET", &end, "").expect("its end");
        assert_eq!((&text.body, text.header("relais-output-copy")), (&end_before.body, Some(name.as_str())));
        let again = cluster.nodes[node].ask("GET", &format!("/v1/jobs/{long}/logs"), "").expect("the long output");
        assert!(again.body == before.body, "{} of {} bytes", again.body.len(), before.body.len());
        assert_eq!(again.header("relais-output-dropped"), before.header("relais-output-dropped"));
        let (stdout, stderr) = texts(&cluster.nodes[node].relais(&["logs", silent]));
        assert!(stdout.is_empty() && stderr.contains("there is no output"), "{stderr}");
    }
    cluster.retry_until_accepted("DELETE", &format!("/v1/jobs/{short}"), &Value::Null);
    cluster.until("the copy to go with its job", |cluster| (!has_copy(cluster, holder, short, "")).then_some(()));
    assert_eq!(cluster.nodes[reader].relais(&["logs", short]).status.code(), Some(1));
}

#[test]
fn short_output_survives_its_machine_without_a_copy() {
    let mut cluster = Cluster::start(3, Options::labelled(3, 8));
    cluster.nodes[0].set(&json!({"output_copies": 1}));
    let (lost, reader, other) = worker_and_others(&cluster);
    let job = cluster.nodes[reader].submit(&script(&cluster, lost, "echo one; echo two >&2; echo three"));
    cluster.await_state(&job, "succeeded");
    let stamped = texts(&cluster.nodes[reader].relais(&["logs", "-t", &job]));
    assert!(stamped.0.contains("Z one\n") && stamped.1.contains("Z two\n"), "{stamped:?}");

    cluster.nodes[lost].kill();
    for node in [reader, other].map(|node| &cluster.nodes[node]) {
        assert_eq!(texts(&node.relais(&["logs", "-t", &job])), stamped);
        assert_eq!(texts(&node.relais(&["logs", "-f", &job])), ("one\nthree\n".to_owned(), "two\n".to_owned()));
        assert_eq!(texts(&node.relais(&["grep", "two"])), (format!("{job}::1:stderr:1:two\n"), String::new()));
    }
}

#[test]
fn short_output_of_a_running_job_survives_a_crash_of_its_node() {
    let mut cluster = Cluster::start(1, Options::labelled(1, 8));
    let mut spec = script(&cluster, 0, &format!("echo begun; {}", cluster.gate("never").wait()));
    spec["retry"] = json!({"on_lost": "fail"});
    let job = cluster.nodes[0].submit(&spec);
    // Nothing reads the output before the crash, since a read would write it to disk.
    let file = cluster.nodes[0].data_dir.join(format!("output/{job}/1.out.0"));
    let is_written = || std::fs::read(&file).is_ok_and(|bytes| bytes.windows(6).any(|part| part == b"begun\n"));
    cluster.until("the output to reach the disk", |_| is_written().then_some(()));

    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.await_state(&job, "failed");
    assert_eq!(texts(&cluster.nodes[0].relais(&["logs", &job])).0, "begun\n");
}

#[test]
fn the_end_of_running_output_can_be_read_without_its_node() {
    let cluster = Cluster::start(3, Options::labelled(3, 8));
    let (cut_off, reader, _) = worker_and_others(&cluster);
    let gate = cluster.gate("end");
    let wait = gate.wait();
    let mut goes_on = script(&cluster, cut_off, &format!("seq 1000 3000; {wait}; echo over"));
    goes_on["on_disconnect"] = json!("continue");
    let mut is_lost = script(&cluster, cut_off, &format!("echo begun; {wait}"));
    is_lost["retry"] = json!({"on_lost": "fail"});
    // Without a key, it would wait for its node.
    is_lost["concurrency"] = json!({"key": "lock", "limit": 1});
    let jobs = cluster.submit_all(&[goes_on, is_lost]);
    for job in &jobs {
        await_copy(&cluster, cut_off, job, ".end");
    }

    cluster.nodes[cut_off].signal(Signal::SIGSTOP);
    cluster.await_state(&jobs[1], "failed");
    let printed = cluster.nodes[reader].relais(&["logs", &jobs[0]]);
    let (stdout, stderr) = texts(&printed);
    let lines: Vec<u64> = stdout.lines().map(|line| line.parse().expect("a whole line")).collect();
    assert!(printed.status.success() && lines.len() > 800, "{} lines, {stderr}", lines.len());
    assert_eq!((lines[0], lines[lines.len() - 1]), (3_001 - lines.len() as u64, 3_000), "the end without a gap");
    let lost_end = "is missing: output written after 20";
    for part in ["showing the copy from node", "bytes of stdout are missing here\n", lost_end] {
        assert!(stderr.contains(part), "{stderr}");
    }
    for args in [&["logs", &jobs[1]][..], &["logs", "-f", &jobs[1]]] {
        let (stdout, stderr) = texts(&cluster.nodes[reader].relais(args));
        assert!(stdout == "begun\n" && stderr.contains(lost_end), "{stdout}{stderr}");
    }
    let text = cluster.nodes[reader].ask("GET", &format!("/v1/jobs/{}/logs", jobs[1]), "").expect("an answer");
    assert_eq!(text.status, 503, "text has no marks, so a part must not look like the whole: {}", text.text());

    cluster.nodes[cut_off].signal(Signal::SIGCONT);
    gate.open();
    cluster.await_state(&jobs[0], "succeeded");
    let (stdout, stderr) = texts(&cluster.nodes[reader].relais(&["logs", &jobs[0]]));
    assert!(stdout.starts_with("1000\n") && stdout.ends_with("3000\nover\n") && stderr.is_empty(), "{stderr}");
    let holder = await_copy(&cluster, cut_off, &jobs[0], "");
    assert!(!has_copy(&cluster, holder, &jobs[0], ".end"), "the whole output replaces its end");
}

#[test]
#[ignore = "long: a variant of the loss of a machine"]
fn copies_are_made_when_another_node_is_back_and_after_a_restart() {
    let mut cluster = Cluster::start(2, Options::labelled(2, 8));
    cluster.nodes[0].set(&json!({"takeover_after": "1s", "pair_lease": "3500ms"}));
    cluster.nodes[1].kill();
    cluster.await_alone(0);
    let first = cluster.nodes[0].submit(&script(&cluster, 0, "seq 2000"));
    cluster.await_state(&first, "succeeded");
    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.await_alone(0);
    let second = cluster.nodes[0].submit(&script(&cluster, 0, "seq 3000"));
    cluster.await_state(&second, "succeeded");
    cluster.nodes[1].start();
    for job in [&first, &second] {
        let row = cluster.row(job);
        let copy = cluster.nodes[1].data_dir.join(format!("output/copies/{job}.{}", row["attempt"]));
        cluster.until(&format!("a copy of the output of {row}"), |_| copy.exists().then_some(()));
    }
}

#[test]
#[ignore = "needs the released programs"]
fn nodes_of_the_last_release_keep_copies() {
    let mut cluster = Cluster::in_upgrade(Options::labelled(3, 8));
    // Shorter output is stored with its attempt, and needs no copy.
    let jobs = cluster.submit_all(&(0..10).map(|_| script(&cluster, 0, "seq 2000")).collect::<Vec<_>>());
    for job in &jobs {
        cluster.await_state(job, "succeeded");
        await_copy(&cluster, 0, job, "");
    }
    cluster.nodes[0].kill();
    for job in &jobs {
        let read = |cluster: &Cluster| cluster.nodes[1].ask("GET", &format!("/v1/jobs/{job}/logs"), "");
        let text = cluster.until("the output", |cluster| read(cluster).filter(|answer| answer.status == 200));
        assert_eq!(text.text(), numbers(2000));
    }
}
