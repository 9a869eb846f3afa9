//! The command line, as people and scripts use it: exit codes, live output from another node, wrong input, `doctor` and
//! `top`.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use relais_tests::cluster::Dev;
use relais_tests::cluster::http::Http;
use relais_tests::cluster::wait::until;
use relais_tests::cluster::{Cluster, Options, TestPermit, free_address, program};
use relais_tests::tier;
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(60);

/// Returns a cluster, its dispatcher, and the address of another node.
fn cluster() -> (Cluster, usize, String) {
    let cluster = Cluster::start(3, Options::labelled(3, 4));
    let (dispatcher, _) = cluster.dispatcher();
    let other = cluster.others(dispatcher)[0];
    let address = cluster.nodes[other].http.to_string();
    (cluster, dispatcher, address)
}

/// Returns a cluster and an address, for a test that needs no second node. In the long run the address is not the
/// dispatcher's, so that requests are forwarded.
fn small_cluster() -> (Cluster, String) {
    let cluster = Cluster::start(tier::size(1, 3), Options::default());
    let other = cluster.others(cluster.dispatcher().0).first().copied().unwrap_or(0);
    let address = cluster.nodes[other].http.to_string();
    (cluster, address)
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn relais(address: &str, args: &[&str]) -> Output {
    let mut command = Command::new(program::program());
    command.args(args).env("RELAIS_ADDR", address).env_remove("RELAIS_TOKEN").stdin(Stdio::null());
    command.output().expect("the binary runs")
}

#[test]
fn wait_returns_the_exit_code_of_the_job() {
    let (_cluster, address) = small_cluster();
    let table: [(&[&str], i32); 5] = [
        (&["submit", "--wait", "--", "sh", "-c", "exit 7"], 7),
        (&["submit", "--wait", "--", "true"], 0),
        (&["submit", "--follow", "--", "sh", "-c", "echo out; exit 9"], 9),
        (&["submit", "--wait", "--", "sh", "-c", "kill -9 $$"], 137),
        (&["submit", "--wait", "--timeout", "200ms", "--", "sleep", "60"], 5),
    ];
    for (args, code) in table {
        let output = relais(&address, args);
        assert_eq!(output.status.code(), Some(code), "{args:?}: {}", text(&output.stderr));
    }
}

#[test]
fn job_files_in_all_formats_run_the_same_command() {
    let (cluster, address) = small_cluster();
    let json = r#"{"kind": "exec", "payload": {"command": ["sh", "-c", "echo $0 $V", "1.10"], "env": {"V": "no"}}}"#;
    let yaml = "kind: exec\npayload:\n  command: [sh, -c, echo $0 $V, 1.10]\n  env: {V: no}\n";
    let toml = "kind = 'exec'\n[payload]\ncommand = ['sh', '-c', 'echo $0 $V', 1.10]\nenv.V = 'no'\n";
    let utf16: Vec<u8> = format!("\u{feff}{json}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let marked = format!("\u{feff}{json}").into_bytes();
    let files = [
        ("a.json", json.into()),
        ("b.json", marked),
        ("c.json", utf16),
        ("d.yaml", yaml.into()),
        ("e.toml", toml.into()),
    ];
    for (name, bytes) in files {
        let path = cluster.folder().join(name);
        std::fs::write(&path, bytes).expect("a file");
        let output = relais(&address, &["submit", "--follow", "-f", path.to_str().expect("text")]);
        assert!(text(&output.stdout).ends_with("1.10 no\n"), "{name}: {output:?}");
    }
}

#[test]
fn scripts_and_files_of_this_machine_run_on_the_cluster() {
    let (cluster, address) = small_cluster();
    let script = cluster.folder().join("greet.sh");
    std::fs::write(&script, "#!/bin/sh\necho \"hello $1\"\n").expect("a file");
    let path = script.to_str().expect("text");
    let output = relais(&address, &["submit", "--follow", path, "you"]);
    assert!(text(&output.stdout).ends_with("hello you\n"), "{output:?}");
    let output = relais(&address, &["submit", "--follow", "--file", path, "--", "sh", "greet.sh", "all"]);
    assert!(text(&output.stdout).ends_with("hello all\n"), "{output:?}");
}

#[test]
fn only_jobs_with_exactly_this_name_are_cancelled() {
    let (cluster, address) = small_cluster();
    let ids = ["etl", "etl-month-end"].map(|name| {
        let output = relais(&address, &["submit", "--delay", "1h", "--name", name, "--", "true"]);
        text(&output.stdout).trim().to_owned()
    });
    let output = relais(&address, &["cancel", "--name", "etl"]);
    assert_eq!(text(&output.stdout), "1 job cancelled or being stopped\n", "{output:?}");
    cluster.await_state(&ids[0], "cancelled");
    cluster.await_state(&ids[1], "scheduled");
}

#[test]
fn output_is_followed_from_another_node_as_it_comes() {
    let (cluster, dispatcher, address) = cluster();
    let gate = cluster.folder().join("go on");
    let script = format!("echo first; while ! [ -e '{}' ]; do sleep 0.02; done; echo second", gate.display());
    // The job runs on the dispatcher's node, and its output is followed at another one.
    let place = format!("node={}", cluster.nodes[dispatcher].name);
    let mut command = Command::new(program::program());
    command.args(["submit", "--follow", "--require", &place, "--", "sh", "-c", &script]).env("RELAIS_ADDR", &address);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("the binary runs");
    let mut lines = BufReader::new(child.stdout.take().expect("an output")).lines();
    let mut next = || lines.next().expect("a line").expect("text");
    let mut first = next();
    if first != "first" {
        // Without a terminal the id comes before the output.
        first = next();
    }
    assert_eq!(first, "first", "the first line comes while the job still runs");
    std::fs::write(&gate, "").expect("the gate opens");
    assert_eq!(next(), "second");
    assert_eq!(child.wait().expect("it ends").code(), Some(0));
}

#[test]
fn errors_name_the_next_step() {
    let (_cluster, address) = small_cluster();
    let nobody = free_address().to_string();
    let table: [(&str, &[&str], i32, &str); 12] = [
        (&address, &["job", "0196ffff"], 1, "`relais jobs`"),
        (&address, &["job", "not-an-id"], 2, "use an id"),
        (&address, &["submit", "--queue", "Not A Queue", "--", "true"], 1, "/queue"),
        (&address, &["submit", "--priority", "101", "--", "true"], 2, "0..=100"),
        (&address, &["submit", "-f", "/nowhere/job.json"], 2, "/nowhere/job.json"),
        (&address, &["queues", "set", "q", "concurency=4"], 2, "the settings are concurrency"),
        (&address, &["cluster", "handover", "--to", "nobody"], 1, "nobody"),
        (&address, &["node", "drain", "nobody"], 1, "`relais nodes`"),
        (&address, &["schedules", "rm", "nothing"], 1, "`relais schedules list`"),
        (&address, &["token", "create", "--role", "boss"], 2, "possible values"),
        (&address, &["config", "show", "--config", "/nowhere.toml"], 2, "readable TOML file"),
        (&nobody, &["jobs", "--retry-for", "100ms"], 69, "start one with `relais dev`"),
    ];
    for (address, args, code, step) in table {
        let output = relais(address, args);
        let said = text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{args:?}: {said}");
        assert!(said.contains(step), "{args:?} does not say `{step}`: {said}");
        assert!(output.stdout.is_empty(), "{args:?}: an error is no output: {}", text(&output.stdout));
    }
}

fn findings(address: &str) -> (Option<i32>, Vec<Value>) {
    let output = relais(address, &["doctor", "-o", "json", "--data-dir", "/nowhere"]);
    let body: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|why| {
        panic!("{why}: {} {}", text(&output.stdout), text(&output.stderr));
    });
    (output.status.code(), body["findings"].as_array().expect("findings").clone())
}

fn level<'a>(findings: &'a [Value], what: &str) -> Option<&'a str> {
    findings
        .iter()
        .filter(|finding| finding["what"] == what)
        .filter_map(|finding| finding["level"].as_str())
        .next_back()
}

#[test]
fn doctor_finds_the_node_that_is_down_and_the_queue_that_is_paused() {
    let (mut cluster, dispatcher, address) = cluster();
    let (code, well) = findings(&address);
    assert_eq!(code, Some(0), "{well:#?}");
    for what in ["cluster", "dispatcher", "queues", "versions", "clocks"] {
        assert_eq!(level(&well, what), Some("ok"), "{what}: {well:#?}");
    }
    assert!(relais(&address, &["queues", "pause", "default"]).status.success());
    assert!(relais(&address, &["submit", "--", "true"]).status.success());
    let name = cluster.nodes[dispatcher].name.clone();
    cluster.nodes[dispatcher].kill();
    let sick = until("a doctor who sees it", LIMIT, || {
        let (code, found) = findings(&address);
        let down = level(&found, &format!("node {name}")) == Some("wrong");
        (code == Some(1) && down && level(&found, "dispatcher") == Some("ok")).then_some(found)
    });
    assert_eq!(level(&sick, "queue default"), Some("warning"), "{sick:#?}");
    let mut wrong = sick.iter().filter(|finding| finding["level"] != "ok");
    assert!(wrong.all(|finding| finding["next_step"].as_str().is_some_and(|next| !next.is_empty())), "{sick:#?}");
}

#[test]
fn doctor_does_not_blame_the_clocks_for_a_node_that_does_not_respond() {
    // It accepts connections and sends nothing, so the doctor waits for it as long as it ever does.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let advertised = format!("https://{}", silent.local_addr().expect("an address"));
    let env = |node: usize| vec![(node, "RELAIS_ADVERTISE_HTTP", advertised.clone())];

    let cluster = Cluster::start(3, Options { env: env(2), ..Options::default() });
    let found = until("an answer of the other nodes", LIMIT, || {
        let (_, found) = findings(&cluster.nodes[0].http.to_string());
        let mut unheard = found.iter().filter(|finding| finding.to_string().contains("isn't responding"));
        (unheard.next().is_some_and(|finding| finding["what"] == "node n3") && unheard.next().is_none())
            .then_some(found)
    });
    assert_eq!(level(&found, "clocks"), Some("ok"), "{found:#?}");
    drop(cluster);

    let alone = Cluster::start(1, Options { env: env(0), ..Options::default() });
    let (_, found) = findings(&alone.nodes[0].http.to_string());
    assert_eq!(level(&found, "clocks"), Some("warning"), "no clock was compared: {found:#?}");
}

#[test]
fn top_prints_once_without_a_terminal() {
    let (cluster, _, address) = cluster();
    let gate = cluster.gate("top");
    let id = cluster.submit_all(&[serde_json::json!({"kind": "exec", "payload": gate.payload("true")})]).remove(0);
    cluster.await_state(&id, "running");
    let picture = until("a picture with the job", LIMIT, || {
        let output = relais(&address, &["top"]);
        let picture = text(&output.stdout);
        (output.status.success() && picture.contains(&id)).then_some(picture)
    });
    for node in &cluster.nodes {
        assert!(picture.lines().any(|line| line.starts_with(&node.name)), "{picture}");
    }
    assert!(!picture.contains('\x1b'), "no steering of a terminal that is none: {picture:?}");
    gate.open();
    cluster.await_state(&id, "succeeded");
}

#[test]
fn ctrl_c_detaches_and_prints_the_job_id() {
    let (cluster, address) = small_cluster();
    let gate = cluster.gate("left");
    let body = serde_json::json!({"kind": "exec", "payload": gate.payload("true")}).to_string();
    let file = cluster.folder().join("job.json");
    std::fs::write(&file, body).expect("a file");
    let mut command = Command::new(program::program());
    command.args(["submit", "--wait", "-f"]).arg(&file).env("RELAIS_ADDR", &address);
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary runs");
    let mut id = String::new();
    BufReader::new(child.stdout.as_mut().expect("an output")).read_line(&mut id).expect("its id");
    let id = id.trim().to_owned();
    cluster.await_state(&id, "running");
    kill(Pid::from_raw(i32::try_from(child.id()).expect("a pid")), Signal::SIGINT).expect("it is there");
    let output = child.wait_with_output().expect("it ends");
    assert_eq!(output.status.code(), Some(130), "{}", text(&output.stderr));
    assert!(text(&output.stderr).contains(&format!("relais wait {id}")), "{}", text(&output.stderr));
    gate.open();
    cluster.await_state(&id, "succeeded");
}

#[test]
fn a_good_config_file_is_explained_and_a_wrong_key_refused() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("relais.toml");
    std::fs::write(&file, "slots = 3\n").expect("a file");
    let path = file.to_str().expect("text");
    let nobody = free_address().to_string();
    let shown = relais(&nobody, &["config", "show", "--origin", "--config", path, "-o", "jsonl"]);
    let slots = text(&shown.stdout).lines().find(|line| line.contains("\"slots\"")).map(str::to_owned);
    assert!(slots.as_deref().is_some_and(|line| line.contains("relais.toml line 1")), "{slots:?}");
    std::fs::write(&file, "slotz = 3\n").expect("a file");
    let refused = relais(&nobody, &["config", "show", "--config", path]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(text(&refused.stderr).contains("line 1: unknown field `slotz`"), "{}", text(&refused.stderr));
}

#[test]
fn dev_starts_again_after_one_of_its_nodes_was_removed() {
    let _turn = TestPermit::shared();
    let folder = tempfile::tempdir().expect("a folder");
    let mut dev = Dev::spawn(folder.path(), 4, &[]);
    dev.await_ready();
    let address = dev.addresses[0];
    let status_of =
        |method: &str, path: &str| Some(Http::new(address, LIMIT).send(method, path, &[], b"").ok()?.status);
    until("the removal", LIMIT, || {
        status_of("DELETE", "/v1/nodes/n4?force=true").filter(|status| *status < 300 || *status == 404)
    });
    until("the node to be gone", LIMIT, || status_of("GET", "/v1/nodes/n4").filter(|status| *status == 404));

    dev.restart();
    dev.await_ready();
    let cluster = Http::new(address, LIMIT).send("GET", "/v1/cluster", &[], b"").expect("the cluster answers").json();
    assert_eq!(cluster["nodes"]["online"], 3);
}

/// The first token is created while `dev` still waits for its nodes. `dev` has no token and must continue without.
#[test]
fn dev_continues_when_a_token_is_created_during_its_start() {
    let _turn = TestPermit::shared();
    let folder = tempfile::tempdir().expect("a folder");
    let mut dev = Dev::spawn(folder.path(), 2, &[]);
    let [mut first, mut second] = [0, 1].map(|node| Http::new(dev.addresses[node], LIMIT));

    until("the second node", LIMIT, || {
        second.send("GET", "/livez", &[], b"").ok().filter(|answer| answer.status == 200)
    });
    let made = until("a token", LIMIT, || {
        let answer = first.send("POST", "/v1/tokens", &[("Content-Type", "application/json")], br#"{"role": "admin"}"#);
        answer.ok().filter(|answer| answer.status == 201)
    });
    let token = made.json()["token"].as_str().expect("a token").to_owned();
    dev.await_ready();
    let bearer = format!("Bearer {token}");
    let nodes = Http::new(dev.addresses[0], LIMIT)
        .send("GET", "/v1/nodes", &[("Authorization", &bearer)], b"")
        .expect("the nodes go on");
    assert_eq!(nodes.json()["nodes"].as_array().map(Vec::len), Some(2), "{}", nodes.text());
    let ignored = std::fs::read_to_string(folder.path().join("relais-data/.gitignore"));
    assert_eq!(ignored.expect("git must not take the keys"), "*\n");
    assert!(dev.interrupt().expect("it is still running").success());
}

#[test]
fn waiting_jobs_are_changed_and_ended_ones_are_deleted_by_a_filter() {
    let (_cluster, address) = small_cluster();
    let said = |args: &[&str]| {
        let output = relais(&address, args);
        assert!(output.status.success(), "{args:?}: {}", text(&output.stderr));
        text(&output.stdout) + &text(&output.stderr)
    };
    let id = said(&["job", "submit", "--queue", "mail", "--delay", "24h", "-o", "quiet", "--", "true"]);
    let id = id.lines().next().expect("an id");

    assert!(said(&["job", "update", id, "--priority", "90"]).contains("now has priority 90"));
    said(&["jobs", "start", id]);
    said(&["jobs", "wait", id]);

    assert!(!said(&["jobs", "list", "--queue", "mail"]).contains("warning"));
    assert!(said(&["delete", "--queue", "mial"]).contains("warning: there is no queue `mial`"));
    assert!(said(&["run", "list", "--workflow", "nope"]).contains("warning: there is no workflow `nope`"));
    assert_eq!(relais(&address, &["jobs", "--state", "failed", "delete", "--all"]).status.code(), Some(2));
    assert!(said(&["jobs", "delete", "--queue", "mail"]).contains("1 job deleted"));
}

#[test]
fn options_before_a_verb_count() {
    let (_cluster, address) = small_cluster();
    let nowhere = free_address().to_string();
    for noun in ["jobs", "runs", "nodes"] {
        let output = relais(&nowhere, &[noun, "--addr", &address, "-o", "json", "list"]);
        assert!(text(&output.stdout).contains(&format!("\"{noun}\"")), "{noun}: {}", text(&output.stderr));
    }
}
