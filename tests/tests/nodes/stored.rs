//! What a released program has stored opens whole: a data directory and a backup with every kind of object, and with work
//! that is half done. `stored/make.py` has made the archives, so these tests need no released program.

mod alerts;
mod carry_on;
mod celery_tasks;
mod cursors;
mod deploys;
mod early;
mod free_text;
mod history;
mod missing_work;
mod ownership;
mod pipelines;
mod queue_admins;
mod receiver;
mod replay;
mod requests;
mod scopes;
mod step_data;
mod teams;
mod timers;
mod waiting_jobs;
mod wording;
mod workers;

use super::backup;
use super::released::difference;
use receiver::Receiver;
use relais_host::clock::{Clock, TEST_SKEW_ENV};
use relais_protocol::feature::rules_of;
use relais_tests::cluster::program::program;
use relais_tests::cluster::wait::look_for;
use relais_tests::cluster::{Cluster, Options};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

/// The time limit for a node to show what it has stored.
const LIMIT: Duration = Duration::from_secs(60);

/// An unpacked archive.
struct Archive {
    folder: TempDir,
    /// The rules of the version that has written it.
    rules: u16,
    /// The content of `stored.json`.
    stored: Value,
}

impl Archive {
    fn of(version: &str) -> Self {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/nodes/stored/{version}.tar.gz"));
        let folder = tempfile::tempdir().expect("a folder");
        let mut tar = Command::new("tar");
        tar.args(["--no-same-owner", "-xzf"]).arg(&file).arg("-C").arg(folder.path());
        assert!(tar.status().expect("tar can be run").success(), "{} can't be unpacked", file.display());

        let stored = fs::read(folder.path().join("stored.json")).expect("its description");
        Self { folder, rules: rules_of(version), stored: serde_json::from_slice(&stored).expect("JSON") }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Returns whether this release or a later one wrote it.
    fn is_at_least(&self, version: &str) -> bool {
        self.rules >= rules_of(version)
    }

    /// Writes a new file below the root of the connection `disk`.
    fn add_file(&self, name: &str) {
        let file = self.path("files").join(name);
        fs::create_dir_all(file.parent().expect("its folder")).expect("a folder");
        fs::write(file, "new\n").expect("a file");
    }

    fn id(&self, name: &str) -> &str {
        self.stored["ids"][name].as_str().expect("an id")
    }

    fn token(&self, name: &str) -> &str {
        self.stored["tokens"][name].as_str().expect("a token")
    }

    /// Returns the skew that sets a clock to the time of the archive. Without it, the data would age with the years.
    fn clock_skew(&self) -> String {
        let stored_at = i128::from(self.stored["stored_at_ms"].as_u64().expect("a time"));
        (stored_at - i128::from(Clock::new().unix().0)).to_string()
    }
}

/// A node that runs on the data of an archive.
struct Opened {
    cluster: Cluster,
    archive: Archive,
    receiver: Receiver,
}

impl Opened {
    fn start(archive: Archive, data_dir: PathBuf, clock_skew: String) -> Self {
        let mut cluster = Cluster::start(1, Options::default());
        let node = &mut cluster.nodes[0];
        node.kill();
        node.data_dir = data_dir;
        node.env.push((TEST_SKEW_ENV.to_owned(), clock_skew));
        node.env.push(("RELAIS_ACCEPT_MOVED".to_owned(), "1".to_owned()));
        node.env.push(("RELAIS_RESOURCES".to_owned(), "gpu=0,1".to_owned()));
        node.start();

        let opened = Self { cluster, archive, receiver: Receiver::start() };
        opened.await_ready();
        opened
    }

    fn data_directory(archive: Archive) -> Self {
        let data_dir = archive.path("data");
        let clock_skew = archive.clock_skew();
        Self::start(archive, data_dir, clock_skew)
    }

    fn backup(archive: Archive) -> Self {
        let data_dir = archive.path("restored");
        let clock_skew = archive.clock_skew();

        let mut restore = Command::new(program());
        restore
            .arg("restore")
            .arg(archive.path("cluster.backup"))
            .args(["--name", "n1"])
            .arg("--data-dir")
            .arg(&data_dir);
        restore.args(["--passphrase-file", &backup::passphrase(archive.folder.path(), "secret")]);
        let restored = restore.env(TEST_SKEW_ENV, &clock_skew).output().expect("relais can be run");
        assert!(restored.status.success(), "{restored:?}");

        Self::start(archive, data_dir, clock_skew)
    }

    fn is_restored(&self) -> bool {
        self.cluster.nodes[0].data_dir != self.archive.path("data")
    }

    fn await_ready(&self) {
        self.cluster.until("a node that serves", |cluster| {
            cluster.nodes[0].ask("GET", "/readyz", "").filter(|answer| answer.status == 200)
        });
    }

    /// Like [`Opened::get`], but adds runs, approvals and skipped steps to the figures of a queue. Version 0.6.0 counted them.
    fn as_counted_before(&self, target: &str) -> Value {
        let mut answer = self.get(target);
        if target == "/v1/alerts" {
            // The alert of a queue did not name its job.
            for alert in answer["alerts"].as_array_mut().expect("alerts") {
                if let Some((_, rest)) = alert["summary"].as_str().and_then(|text| text.split_once(" in queue ")) {
                    alert["summary"] = format!("a job in queue {rest}").into();
                }
            }
        }
        let Some(queue) = target.strip_prefix("/v1/queues/") else { return answer };

        for job in self.get(&format!("/v1/jobs?queue={queue}&limit=500"))["jobs"].as_array().expect("jobs") {
            let is_skipped = job["error"]["message"].as_str().is_some_and(|message| message.starts_with("skipped"));
            let is_no_work = is_skipped || job["kind"] == "workflow" || job["kind"] == "approval";
            let state = job["state"].as_str().expect("a state");
            if is_no_work && let Some(count) = answer[state].as_u64() {
                answer[state] = (count + 1).into();
            }
        }
        answer
    }

    /// Corrects the commands of stored alerts. Released versions suggested a retry for runs that hadn't ended, which is rejected.
    fn with_working_commands(&self, shown: &Value) -> Value {
        let mut text = shown.to_string();
        let alerts = shown["alerts"].as_array().map_or(std::slice::from_ref(shown), Vec::as_slice);
        let retried = alerts.iter().filter(|alert| alert["subject"] == "workflow");
        for run in retried.filter_map(|alert| alert["command"].as_str()?.strip_prefix("relais retry ")) {
            if self.get(&format!("/v1/runs/{run}"))["state"] == "running" {
                text = text.replace(&format!("relais retry {run}"), &format!("relais runs show {run}"));
            }
        }
        serde_json::from_str(&text).expect("JSON")
    }

    /// Checks that the API shows all that the released program showed. The stored cluster is paused, so nothing moves on.
    fn assert_shows(&self, part: &str) {
        let answers = self.archive.stored[part].as_object().expect("answers");
        assert!(answers.len() > 80, "the archive has the answers for all objects");

        let is_of_0_6_0 = self.archive.rules == rules_of("0.6.0");
        for (target, shown) in answers {
            let is_restored_alert = self.is_restored() && target.starts_with("/v1/alerts");
            let lacks_prefix = is_restored_alert && !self.archive.is_at_least("0.9.0");
            let shown = &if lacks_prefix { with_unknown_outcomes(shown) } else { shown.clone() };
            let shown = &self.without_open_scopes(target, wording::reworded(shown));
            let mut found = None;
            look_for(LIMIT, || {
                let mut answer = if is_of_0_6_0 { self.as_counted_before(target) } else { self.get(target) };
                if target == "/v1/alerts" {
                    // The clock runs during the pause, so after a minute the service counts as down.
                    let alerts = answer["alerts"].as_array_mut().expect("alerts");
                    alerts.retain(|alert| alert["subject"] != "service" || alert["error"] != "the cluster is paused");
                }
                // Reminders also fall due during the pause, and are queued behind the stored messages.
                if let Some(stored) = shown["undelivered"].as_array() {
                    answer["undelivered"].as_array_mut().expect("messages").truncate(stored.len());
                }
                // A restore can end a run at any moment, which changes the command again.
                found = difference(&answer, &self.with_working_commands(shown));
                found.is_none().then_some(())
            });
            assert_eq!(found, None, "{target}");
        }

        let trail = self.get("/v1/audit?limit=500");
        let entries = trail["entries"].as_array().expect("entries");
        for shown in self.archive.stored["audit"].as_array().expect("entries") {
            assert!(entries.iter().any(|entry| difference(entry, shown).is_none()), "the trail lacks {shown}");
        }
    }
}

/// Rewords the alerts about the at-most-once jobs that a restore fails. Before 0.9.0, their outcome wasn't called unknown.
fn with_unknown_outcomes(shown: &Value) -> Value {
    let lost = "its attempt was lost, and `on_lost` is `fail`";
    serde_json::from_str(&shown.to_string().replace(lost, &format!("outcome unknown: {lost}"))).expect("JSON")
}

fn check_data_directory(version: &str) {
    let mut opened = Opened::data_directory(Archive::of(version));
    opened.assert_shows("reopened");
    assert!(!opened.cluster.nodes[0].log().contains("damaged"), "the journal is taken as it is");
    opened.carry_on();
}

fn check_backup(version: &str) {
    let mut opened = Opened::backup(Archive::of(version));
    opened.assert_shows("restored");
    opened.await_scopes();
    opened.carry_on();
}

#[test]
fn the_data_directory_of_0_6_0_opens_whole_and_its_work_ends() {
    check_data_directory("0.6.0");
}

#[test]
fn the_backup_of_0_6_0_is_restored_whole_and_its_work_ends() {
    check_backup("0.6.0");
}

#[test]
fn the_data_directory_of_0_7_0_opens_whole_and_its_work_ends() {
    check_data_directory("0.7.0");
}

#[test]
fn the_backup_of_0_7_0_is_restored_whole_and_its_work_ends() {
    check_backup("0.7.0");
}

#[test]
fn the_data_directory_of_0_8_0_opens_whole_and_its_work_ends() {
    check_data_directory("0.8.0");
}

#[test]
fn the_backup_of_0_8_0_is_restored_whole_and_its_work_ends() {
    check_backup("0.8.0");
}

#[test]
fn the_data_directory_of_0_9_0_opens_whole_and_its_work_ends() {
    check_data_directory("0.9.0");
}

#[test]
fn the_backup_of_0_9_0_is_restored_whole_and_its_work_ends() {
    check_backup("0.9.0");
}
