//! The commands for cursors, on a real node that copies a local folder.

use crate::jobs::workflows::{one_node, relais, write};
use relais_protocol::time::UnixMs;
use relais_tests::cluster::Cluster;
use serde_json::Value;
use std::fs::{self, File};
use std::time::{Duration, UNIX_EPOCH};

/// Writes a file that has its date as its name.
fn deliver(cluster: &Cluster, date: &str) {
    let time = UnixMs::parse_rfc3339(&format!("{date}T12:00:00Z")).expect("a time");
    let file = File::open(write(cluster, &format!("in/{date}"), date)).expect("the file");
    file.set_modified(UNIX_EPOCH + Duration::from_millis(time.0)).expect("its time");
}

/// Copies into an empty folder, checks which files arrive, and returns the output.
#[track_caller]
fn assert_copies(cluster: &Cluster, expected: &[&str]) -> String {
    let [source, target] = ["in", "out"].map(|name| format!("{}/{name}/", cluster.folder().display()));
    fs::create_dir(&target).expect("the target");
    let said = relais(cluster, 0, &["copy", &source, &target, "--cursor", "inbox"]);

    let files = fs::read_dir(&target).expect("the target").map(|file| file.expect("a file").file_name());
    let mut names: Vec<String> = files.map(|name| name.to_string_lossy().into_owned()).collect();
    names.sort();
    assert_eq!(names, expected, "{said}");
    fs::remove_dir_all(&target).expect("the target");
    said
}

#[test]
fn a_cursor_is_shown_set_reset_and_deleted() {
    let cluster = one_node();
    let dates = ["2021-03-01", "2021-03-03", "2021-03-05"];
    let says = |code: i32, line: &str, part: &str| {
        let said = relais(&cluster, code, &line.split(' ').collect::<Vec<_>>());
        assert!(said.contains(part), "`{line}` does not say `{part}`: {said}");
    };

    deliver(&cluster, dates[0]);
    deliver(&cluster, dates[1]);
    let summary = assert_copies(&cluster, &dates[..2]);
    assert!(
        summary.contains("cursor inbox: read from 2021-03-01T12") && summary.contains("up to 2021-03-03T12"),
        "{summary}"
    );
    deliver(&cluster, dates[2]);
    assert_copies(&cluster, &dates[2..]);

    says(0, "cursors", "2021-03-05T12");
    says(0, "cursors show inbox", "by job");
    says(1, "cursors show inbx", "did you mean `inbox`?");
    says(1, "cursors --workflow nightly", "there is no workflow `nightly`");
    says(2, "cursors --workflow nightly reset inbox", "only applies when listing cursors");
    let listed: Value = serde_json::from_str(&relais(&cluster, 0, &["cursors", "-o", "json"])).expect("JSON");
    assert_eq!(listed["cursors"][0]["name"], "inbox");

    says(1, "cursors set inbox 17", "must be a time");
    says(0, "cursors set inbox 2021-03-02 --yes", "is now at 2021-03-02T00");
    assert_copies(&cluster, &dates[1..]);
    assert_copies(&cluster, &[]);

    says(0, "cursors reset inbox", "inbox was at 2021-03-05T12");
    assert_copies(&cluster, &dates);

    says(0, "cursors delete inbox", "is now deleted");
    assert_eq!(relais(&cluster, 0, &["cursors", "-o", "quiet"]), "");
    assert_copies(&cluster, &dates);
}
