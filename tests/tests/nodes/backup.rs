//! Backups of a running cluster: everything acknowledged before is in them, and a new cluster continues with it after
//! all machines are gone. Damaged and incomplete files are refused. Scheduled backups are written, kept and deleted.

use relais_tests::cluster::program::program;
use relais_tests::cluster::{Cluster, Node, Options};
use relais_tests::load_generator::{LoadGenerator, LoadReport, Plan, SentJob};
use relais_tests::tier;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;
use tokio::time::Instant;

/// The name of the backup that this version stores for later ones.
const STORED: &str = concat!(env!("CARGO_PKG_VERSION"), ".backup");

fn relais(arguments: &[&str], node: &Node, token: &str) -> Output {
    let mut command = Command::new(program());
    command.args(arguments).env("RELAIS_ADDR", node.http.to_string()).env("RELAIS_TOKEN", token).env("NO_COLOR", "1");
    command.output().expect("relais can be run")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Writes a passphrase file, and returns its path.
pub(crate) fn passphrase(folder: &Path, text: &str) -> String {
    let file = folder.join(format!("passphrase-{text}"));
    fs::write(&file, format!("{text}\n")).expect("a passphrase file");
    file.display().to_string()
}

/// Saves the cluster of a node, and returns the file.
pub(crate) fn back_up(cluster: &Cluster, node: usize, token: &str) -> PathBuf {
    let file = cluster.folder().join("cluster.backup");
    let passphrase = passphrase(cluster.folder(), "secret");
    let arguments = ["backup", &file.display().to_string(), "--passphrase-file", &passphrase, "-o", "json"];
    let saved = relais(&arguments, &cluster.nodes[node], token);
    assert!(saved.status.success(), "{}", text(&saved.stderr));
    println!("{}", text(&saved.stdout).trim());
    file
}

/// Restores a backup for a node with this name. Returns the output of the command.
fn restore(file: &Path, passphrase: &str, data_dir: &Path, name: &str) -> Output {
    let mut command = Command::new(program());
    command.arg("restore").arg(file).args(["--passphrase-file", passphrase, "--name", name]);
    command.arg("--data-dir").arg(data_dir).env("NO_COLOR", "1").output().expect("relais can be run")
}

/// Restores a backup to another folder, and starts the first node of the new cluster there.
pub(crate) fn restored(cluster: &Cluster, file: &Path, name: &str) -> Node {
    let data_dir = cluster.folder().join("elsewhere").join(name);
    let output = restore(file, &passphrase(cluster.folder(), "secret"), &data_dir, name);
    assert!(output.status.success(), "{}", text(&output.stderr));
    println!("{}", text(&output.stdout));
    let mut node = cluster.nodes[0].copy_with(data_dir);
    (node.name, node.advertise) = (name.to_owned(), node.quic);
    node.start();
    node
}

/// Sends a request with a token, and returns the answer's status and JSON.
pub(crate) fn ask(node: &Node, token: &str, method: &str, target: &str, body: &Value) -> Option<(u16, Value)> {
    let bearer = format!("Bearer {token}");
    let headers = [("Authorization", bearer.as_str()), ("Content-Type", "application/json")];
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let answer = node.client().send(method, target, &headers, body.as_bytes()).ok()?;
    Some((answer.status, answer.json()))
}

/// The longest time between two acknowledgements.
fn longest_gap(sent: &[SentJob], from: Instant, until: Instant) -> Duration {
    let mut times: Vec<Instant> = sent.iter().filter_map(|job| Some(job.acked.as_ref()?.0)).collect();
    times.retain(|at| (from..until).contains(at));
    times.sort_unstable();
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(until - from)
}

#[test]
fn a_backup_under_load_brings_every_acknowledged_job_to_another_machine() {
    let _turn = tier::alone_if_long();
    let mut cluster = Cluster::start(3, Options::default());
    let gate = cluster.gate("running");
    let running = cluster.nodes[1].submit(&json!({"kind": "exec", "payload": gate.payload("echo again")}));
    cluster.await_state(&running, "running");
    let schedule = json!({"cron": "@yearly", "job": {"kind": "noop", "payload": {}}});
    cluster.retry_until_accepted("PUT", "/v1/schedules/yearly", &schedule);
    cluster.retry_until_accepted("PUT", "/v1/queues/mail", &json!({"concurrency": 3}));
    cluster.retry_until_accepted("PATCH", "/v1/cluster/settings", &json!({"name": "prod", "retention": "9d"}));
    let spec = json!({"kind": "noop", "payload": {}, "metadata": {"text": "x".repeat(300)}});
    let (clients, per_second, jobs) = tier::size((2, 25.0, 40), (6, 100.0, 2_000));
    let plan = Plan { clients, per_second, prefix: "load", spec };
    let load = LoadGenerator::start(&cluster, &[plan]);
    cluster.until("acknowledged jobs", |_| (load.acknowledged() > jobs).then_some(()));

    let began = Instant::now();
    let file = back_up(&cluster, 2, "");
    let ended = Instant::now();
    cluster.until("more jobs", |_| (load.acknowledged() > jobs * 3 / 2).then_some(()));
    let sent = load.finish();
    let (during, took) = (longest_gap(&sent, began, ended), ended - began);
    println!("the backup took {took:?}; the longest gap between acknowledgements was {during:?}");

    // All machines are destroyed.
    for node in &mut cluster.nodes {
        node.kill();
        fs::remove_dir_all(&node.data_dir).expect("a data directory can be deleted");
    }
    let node = restored(&cluster, &file, "n2");
    cluster.until("the new cluster", |_| (node.read("/v1/cluster")?["status"] == "running").then_some(()));
    let before: Vec<SentJob> =
        sent.into_iter().filter(|job| job.acked.as_ref().is_some_and(|(at, ..)| *at < began)).collect();
    let report = LoadReport::of(&before, &node.jobs(), &[]);
    println!("{} jobs were acknowledged before the backup: {report}", before.len());
    assert!(report.acknowledged > jobs && report.lost.is_empty() && report.duplicates.is_empty(), "{report}");

    // The job that was running counts as lost, and runs again.
    gate.open();
    let job = cluster
        .until("the job to run again", |_| node.job(&running).filter(relais_tests::cluster::jobs::Job::has_ended));
    let outcomes: Vec<_> = job.attempts.iter().map(|attempt| attempt.outcome.as_deref().unwrap_or_default()).collect();
    assert_eq!((job.state.as_str(), outcomes), ("succeeded", vec!["lost", "succeeded"]));
    assert!(job.attempts[0].fence < job.attempts[1].fence);
    cluster.until("all jobs to end", |_| (node.jobs_open() == Some(0)).then_some(()));

    let view = node.read("/v1/cluster").expect("the cluster");
    assert_eq!((&view["name"], &view["nodes"]), (&json!("prod"), &json!({"online": 1, "registered": 1})), "{view}");
    assert_eq!(node.read("/v1/schedules/yearly").expect("the schedule")["cron"], "@yearly");
    assert_eq!(node.read("/v1/queues/mail").expect("the queue")["concurrency"], 3);
    assert_eq!(node.read("/v1/cluster/settings").expect("the settings")["retention"], "9d");
    let nodes = node.read("/v1/nodes").expect("the nodes");
    let status = |name: &str| nodes["nodes"].as_array()?.iter().find(|row| row["name"] == name)?["status"].as_str();
    assert_eq!([status("n1"), status("n2"), status("n3")], [Some("left"), Some("online"), Some("left")]);
}

#[test]
fn tokens_and_the_authority_survive_but_old_nodes_stay_out() {
    let mut cluster = Cluster::start(2, Options::default());
    let admin = cluster.nodes[0].ask("POST", "/v1/tokens", r#"{"role": "admin", "name": "ops"}"#).expect("an answer");
    let admin = admin.json()["token"].as_str().expect("a token").to_owned();
    let (status, reader) = ask(&cluster.nodes[0], &admin, "POST", "/v1/tokens", &json!({"role": "read"})).expect("one");
    let reader = reader["token"].as_str().unwrap_or_else(|| panic!("{status}: {reader}")).to_owned();
    let denied =
        relais(&["backup", "f", "--passphrase-file", &passphrase(cluster.folder(), "p")], &cluster.nodes[0], &reader);
    assert_eq!(denied.status.code(), Some(77), "{}", text(&denied.stderr));
    let file = back_up(&cluster, 1, &admin);
    let authority = |node: &Node| fs::read(node.data_dir.join("identity/ca.pem")).expect("the authority");
    let before = authority(&cluster.nodes[0]);

    // The new node has the address of an old one, and another old node still runs and looks for it there.
    cluster.nodes[0].kill();
    let data_dir = cluster.folder().join("new");
    let output = restore(&file, &passphrase(cluster.folder(), "secret"), &data_dir, "n1");
    assert!(output.status.success(), "{}", text(&output.stderr));
    cluster.nodes[0].data_dir = data_dir;
    cluster.nodes[0].start();
    let [new, old] = &cluster.nodes[..] else { panic!("two nodes") };
    let sees = |node: &Node| ask(node, &admin, "GET", "/v1/cluster", &Value::Null).map(|(_, cluster)| cluster);
    cluster.until("the new cluster", |_| (sees(new)?["status"] == "running").then_some(()));
    assert_eq!(authority(new), before, "clients that trust it need no change");
    cluster.until("the old node to be refused", |_| old.log().contains("no connection").then_some(()));
    let (new_view, old_view) = (sees(new).expect("the new cluster"), sees(old).expect("the old one"));
    assert_ne!(new_view["id"], old_view["id"]);
    assert_eq!(new_view["nodes"]["online"], 1, "{new_view}");

    let submit = |token: &str| ask(new, token, "POST", "/v1/jobs", &json!({"kind": "noop", "payload": {}}));
    assert_eq!([&admin, &reader].map(|token| submit(token).map(|(status, _)| status)), [Some(201), Some(403)]);
    assert_eq!(new.ask("GET", "/v1/jobs", "").expect("an answer").status, 401);
}

#[test]
fn damaged_files_wrong_passphrases_and_used_folders_are_refused() {
    let cluster = Cluster::start(1, Options::default());
    // Random digits can't be compressed, so the backup has several pieces.
    let random = RandomState::new();
    let digits = |job: u32| (0..60).map(|step| format!("{:016x}", random.hash_one((job, step)))).collect::<String>();
    let spec = |job| json!({"kind": "noop", "payload": {}, "metadata": {"text": digits(job)}});
    let specs: Vec<Value> = (0..400).map(spec).collect();
    assert_eq!(cluster.submit_all(&specs).len(), specs.len());
    let file = back_up(&cluster, 0, "");
    let (good, wrong) = (passphrase(cluster.folder(), "secret"), passphrase(cluster.folder(), "wrong"));
    let data_dir = cluster.folder().join("new");
    let refused = |file: &Path, passphrase: &str, reason: &str| {
        let output = restore(file, passphrase, &data_dir, "n1");
        let said = text(&output.stderr);
        println!("{}", said.trim());
        assert!(!output.status.success() && said.contains(reason), "`{reason}` is not in: {said}");
        assert!(!data_dir.exists(), "nothing was written");
    };
    refused(&file, &wrong, "the passphrase is wrong");
    refused(Path::new(&wrong), &good, "it is not a Relais backup");
    refused(&cluster.folder().join("missing"), &good, "No such file");

    let length = fs::metadata(&file).expect("the backup").len();
    assert!(length > 200_000, "{length} bytes are only a few pieces");
    let changed = cluster.folder().join("changed.backup");
    for place in [20, 40, 100, length / 3, length / 2, length - 100] {
        fs::copy(&file, &changed).expect("a copy");
        let open = fs::OpenOptions::new().read(true).write(true).open(&changed).expect("the copy");
        let mut byte = [0];
        open.read_exact_at(&mut byte, place).expect("a byte");
        open.write_all_at(&[byte[0] ^ 1], place).expect("a changed byte");
        refused(&changed, &good, "it is damaged between bytes");
    }
    for rest in [length - 1, length / 2, 60] {
        fs::copy(&file, &changed).expect("a copy");
        fs::OpenOptions::new().write(true).open(&changed).and_then(|open| open.set_len(rest)).expect("a shorter file");
        refused(&changed, &good, &format!("it is truncated after byte {rest}"));
    }

    fs::create_dir(&data_dir).expect("a folder");
    fs::write(data_dir.join("thesis.txt"), "x").expect("a file");
    let foreign = restore(&file, &good, &data_dir, "n1");
    assert!(text(&foreign.stderr).contains("thesis.txt"), "{}", text(&foreign.stderr));
    let used = restore(&file, &good, &cluster.nodes[0].data_dir, "n1");
    assert!(text(&used.stderr).contains("is already a node's data directory"), "{}", text(&used.stderr));
    assert_eq!(cluster.nodes[0].jobs().len(), specs.len(), "the node is unharmed");

    // A file that is no backup is not replaced, and a backup is.
    let save = |target: &Path| {
        let target = target.display().to_string();
        relais(&["backup", &target, "--passphrase-file", &good], &cluster.nodes[0], "").status.code()
    };
    assert_eq!((save(&data_dir.join("thesis.txt")), save(&changed)), (Some(2), Some(0)));
    assert_eq!(fs::read_to_string(data_dir.join("thesis.txt")).expect("the file"), "x");
}

fn backups(folder: &Path) -> BTreeSet<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.filter(|path| path.extension().is_some_and(|ending| ending == "backup")).collect()
}

#[test]
fn scheduled_backups_are_written_kept_and_watched() {
    let cluster = Cluster::start(3, Options::default());
    let id = cluster.nodes[0].submit(&json!({"kind": "noop", "payload": {}}));
    let folder = cluster.folder().join("backups");
    fs::create_dir(&folder).expect("a folder");
    let settings = json!({"backup_folder": folder.display().to_string(), "backup_every": "1s", "backup_keep": 2,
        "backup_passphrase_file": passphrase(cluster.folder(), "secret")});
    cluster.retry_until_accepted("PATCH", "/v1/cluster/settings", &settings);
    let mut seen = BTreeSet::new();
    cluster.until("four backups, of which two are kept", |_| {
        let now = backups(&folder);
        assert!(now.len() <= 3, "{now:?}");
        seen.extend(now.iter().cloned());
        (seen.len() >= 4 && now.len() == 2).then_some(())
    });
    // On a slow machine, a backup of each second is always overdue.
    cluster.retry_until_accepted("PATCH", "/v1/cluster/settings", &json!({"backup_every": "1h"}));
    let shown = |node: &Node| node.read("/v1/cluster").map(|cluster| cluster["backups"].clone());
    cluster.until("every node to know of them", |cluster| {
        let knows = |node: &Node| {
            shown(node).is_some_and(|backups| backups["enabled"] == true && backups["last_at"].is_string())
        };
        (cluster.nodes.iter().all(knows) && cluster.nodes[2].figure("relais_backup_overdue") == Some(0)).then_some(())
    });

    // Without the folder they fail, and every node says so.
    let settings = json!({"backup_folder": "/nowhere/backups", "backup_every": "1s"});
    cluster.retry_until_accepted("PATCH", "/v1/cluster/settings", &settings);
    cluster.until("a warning", |cluster| {
        let view = cluster.nodes[1].read("/v1/cluster")?;
        let warns = view["warnings"].to_string().contains("can't write to the backup directory /nowhere/backups");
        (warns && cluster.nodes[0].figure("relais_backup_overdue") == Some(1)).then_some(())
    });
    let doctor = relais(&["doctor"], &cluster.nodes[0], "");
    assert!(text(&doctor.stdout).contains("/nowhere/backups"), "{}", text(&doctor.stdout));

    let newest = backups(&folder).pop_last().expect("a backup");
    let node = restored(&cluster, &newest, "n7");
    cluster.until("the job in the new cluster", |_| node.job(&id));
}

/// Each version stores a backup here, and all later ones must open it.
#[test]
fn backups_of_all_versions_can_be_restored() {
    let stored = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/nodes/backups");
    let cluster = Cluster::start(1, Options::default());
    if std::env::var_os("RELAIS_GOLDEN").is_some() {
        let secret = json!({"role": "admin", "name": "ops"});
        cluster.retry_until_accepted("POST", "/v1/queues/mail:pause", &Value::Null);
        let job = json!({"kind": "noop", "payload": {}, "queue": "mail", "name": "letter"});
        let _ = cluster.nodes[0].submit(&job);
        cluster.retry_until_accepted("PUT", "/v1/schedules/yearly", &json!({"cron": "@yearly", "job": job}));
        let token = cluster.retry_until_accepted("POST", "/v1/tokens", &secret);
        let token = token["token"].as_str().expect("a token").to_owned();
        fs::copy(back_up(&cluster, 0, &token), stored.join(STORED)).expect("a stored backup");
        fs::write(stored.join(STORED).with_extension("token"), token).expect("its token");
    }
    let files = backups(&stored);
    assert!(files.contains(&stored.join(STORED)), "run this test with RELAIS_GOLDEN=1, and add the new files");
    for (number, file) in files.iter().enumerate() {
        let token = fs::read_to_string(file.with_extension("token")).expect("its token");
        let node = restored(&cluster, file, &format!("r{number}"));
        let read = |target: &str| ask(&node, &token, "GET", target, &Value::Null).filter(|(status, _)| *status == 200);
        let jobs = cluster.until("the jobs", |_| read("/v1/jobs"));
        let names: Vec<&str> =
            jobs.1["jobs"].as_array().into_iter().flatten().filter_map(|job| job["name"].as_str()).collect();
        assert_eq!(names, ["letter"], "{}", file.display());
        assert_eq!(read("/v1/schedules/yearly").expect("the schedule").1["cron"], "@yearly");
    }
}
