//! The web page in a real browser, and a check that the built page matches its source. `node/api/page/tests` drives the
//! browser; this test runs the cluster, and kills and starts nodes on request.
//!
//! Screenshots of every view are in `target/tmp/page`.

use relais_tests::cluster::{Cluster, Options, TestPermit, program};
use relais_tests::network_namespaces::freeze_host_addresses;
use relais_tests::tier;
use serde_json::json;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Once;

/// The oldest Node.js version that the build supports.
const NODE_LEAST: u32 = 26;

fn home() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../node/api/page")
}

fn run(program: &str, arguments: &[&str]) -> std::io::Result<Output> {
    Command::new(program).args(arguments).current_dir(home()).stdin(Stdio::null()).output()
}

fn said(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Installs the dependencies once for all tests.
fn prepare() {
    static PREPARED: Once = Once::new();
    // If it fails, the next test tries again, and so fails with the same advice.
    PREPARED.call_once_force(|_| {
        let advice = format!("install Node.js {NODE_LEAST} or later, with npm");
        let version = said(&run("node", &["--version"]).expect(&advice));
        let major = version.trim_start_matches('v').split('.').next().and_then(|major| major.parse().ok());
        assert!(major >= Some(NODE_LEAST), "{advice}; this is {version}");
        let installed = run("npm", &["ci", "--no-audit", "--no-fund"]).expect(&advice);
        assert!(installed.status.success(), "`npm ci` failed; it needs a registry:\n{}", said(&installed));
    });
}

/// Returns the browser in `RELAIS_CHROMIUM`, or one on the path.
fn chromium() -> Option<PathBuf> {
    if let Some(named) = std::env::var_os("RELAIS_CHROMIUM") {
        return Some(PathBuf::from(named));
    }
    let path = std::env::var_os("PATH")?;
    let names = ["chromium", "chromium-browser", "google-chrome"];
    std::env::split_paths(&path).flat_map(|folder| names.map(|name| folder.join(name))).find(|file| file.is_file())
}

/// Runs one part of the browser test, and performs its requests to kill or start nodes.
fn browse(part: &str) {
    browse_by("http", part, three_nodes);
}

fn three_nodes() -> Cluster {
    Cluster::start(3, Options::default())
}

fn with_worker_only_node() -> Cluster {
    let mut cluster = three_nodes();
    let mut worker = cluster.plan(cluster.nodes.len());
    worker.join = Some(cluster.until("a join token", Cluster::join_line));
    worker.set_worker_only();
    worker.start();

    cluster.until("the worker to answer", |_| worker.read("/v1/jobs"));
    cluster.nodes.push(worker);
    cluster
}

fn browse_by(scheme: &str, part: &str, start: fn() -> Cluster) {
    prepare();
    let _turn = TestPermit::heavy();
    let _steady = freeze_host_addresses();
    let chromium = chromium().expect("install Chromium: `apt-get install chromium`, or set RELAIS_CHROMIUM");
    let mut cluster = start();
    let authority = cluster.nodes[0].data_dir.join("identity/ca.pem");
    let nodes = cluster.nodes.iter().map(|node| {
        let certificate = (scheme == "https").then(|| node.data_dir.join("identity/http.pem"));
        json!({"name": node.name, "url": format!("{scheme}://{}/", node.http), "certificate": certificate,
            "data_dir": node.data_dir})
    });
    let out = Path::new(env!("CARGO_TARGET_TMPDIR")).join("page");
    let given = json!({"nodes": nodes.collect::<Vec<_>>(), "out": out, "chromium": chromium, "part": part,
        "long": tier::is_long(), "program": program::program()});
    let mut script = Command::new("node");
    script.args(["tests/browser.mjs", &given.to_string()]).current_dir(home()).env("NODE_EXTRA_CA_CERTS", authority);
    let mut script = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("node runs");
    let (mut input, output) = (script.stdin.take().expect("its input"), script.stdout.take().expect("its output"));
    for line in BufReader::new(output).lines() {
        let line = line.expect("text");
        println!("{line}");
        if let Some((verb @ ("kill" | "start"), name)) = line.split_once(' ') {
            let node = cluster.nodes.iter_mut().find(|node| node.name == name).expect("a node of the cluster");
            if verb == "kill" {
                node.kill()
            } else {
                node.start()
            }
            writeln!(input, "done").expect("it listens");
        }
    }
    let status = script.wait().expect("its end");
    assert!(status.success(), "the browser's test failed: {status}; the pictures are in {}", out.display());
}

#[test]
#[ignore = "needs Node.js"]
fn the_built_page_matches_its_source() {
    prepare();
    let _turn = TestPermit::heavy();
    for script in ["tests/unit.mjs", "tests/fresh.mjs"] {
        let output = run("node", &[script]).expect("node runs");
        println!("{}", said(&output));
        assert!(output.status.success(), "{script} failed:\n{}", said(&output));
    }
}

#[test]
#[ignore = "needs Chromium, Node.js and mdBook"]
fn the_site_of_the_manual_has_no_dead_link_and_its_search_finds_the_pages() {
    prepare();
    let _turn = TestPermit::heavy();
    let _steady = freeze_host_addresses();
    let chromium = chromium().expect("install Chromium: `apt-get install chromium`, or set RELAIS_CHROMIUM");
    let site = tempfile::tempdir().expect("a folder");

    let arguments = ["tests/manual.mjs", &chromium.to_string_lossy(), &site.path().to_string_lossy()];
    let output = run("node", &arguments).expect("node runs");
    assert!(output.status.success(), "{}", said(&output));
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn every_view_opens_without_errors() {
    browse("walk");
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn the_page_is_live_over_https_and_survives_a_failover() {
    let _turn = tier::is_long().then(TestPermit::exclusive);
    browse_by("https", "live", three_nodes);
}

#[test]
#[ignore = "long: needs Chromium and Node.js"]
fn a_list_of_a_hundred_thousand_jobs_scrolls() {
    let _turn = TestPermit::exclusive();
    browse("list");
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn markup_from_jobs_is_shown_as_text() {
    browse("hostile");
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn jobs_and_schedules_are_managed_in_the_page() {
    browse("manage");
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn two_hundred_schedules_show_how_they_fare() {
    browse("schedules");
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn a_failed_run_is_continued_and_a_step_is_approved() {
    browse("workflows");
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn four_clicks_lead_from_an_alert_to_the_bad_file_and_the_continued_run() {
    browse_by("http", "on_call", || Cluster::start(1, Options::default()));
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn the_views_of_work_hold_120_workflows() {
    browse("tour");
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn past_runs_and_failures_are_found_and_mended() {
    browse("history");
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn cursors_are_listed_set_and_reset() {
    browse_by("http", "cursors", || Cluster::start(1, Options::default()));
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn services_show_how_they_fare_and_are_stopped_and_started() {
    browse("services");
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn alerts_need_attention_until_they_are_dismissed_and_can_be_silenced() {
    browse("alerts");
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn settings_arrays_copies_and_dependencies_have_their_views() {
    browse("settings");
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn a_connection_and_a_channel_are_created_and_a_past_date_is_run() {
    browse_by("http", "first_setup", || Cluster::start(1, Options::default()));
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn a_long_log_has_levels_colours_and_links() {
    browse_by("http", "long_log", || Cluster::start(1, Options::default()));
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn people_sign_in_at_a_real_provider() {
    browse_by("http", "sign_on", with_worker_only_node);
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn actions_affect_only_what_the_user_saw() {
    browse_by("http", "changes", || Cluster::start(1, Options::default()));
}

#[test]
#[ignore = "needs Chromium and Node.js"]
fn every_view_switches_to_another_node_when_its_node_dies() {
    browse("node_loss");
}
