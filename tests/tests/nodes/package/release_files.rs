//! The packages and the archive of `deploy/release` each run a workflow, on a machine without Rust.

use relais_tests::packaged::guest_package;
use std::process::Command;

fn assert_runs_a_workflow(form: &str) {
    assert!(guest_package("1").is_some(), "this test changes its machine, so only `.ci/guest` may run it");

    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/install_in_guest.sh");
    let status = Command::new("bash").args([script, form]).status().expect("bash can be started");
    assert!(status.success(), "{form}: {status}");
}

#[test]
#[ignore = "needs the guest"]
fn the_debian_package_runs_a_workflow() {
    assert_runs_a_workflow("deb");
}

#[test]
#[ignore = "needs the guest"]
fn the_rpm_runs_a_workflow() {
    assert_runs_a_workflow("rpm");
}

#[test]
#[ignore = "needs the guest"]
fn the_archive_runs_a_workflow() {
    assert_runs_a_workflow("archive");
}
