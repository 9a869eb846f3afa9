//! Runs the TypeScript library's tests, and the conformance suite that it shares with the Python library.

use relais_tests::cluster::TestPermit;
use relais_tests::cluster::program::program;
use std::path::Path;
use std::process::{Command, Stdio};

fn run(directory: &str, command: &[&str]) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients").join(directory);
    let mut process = Command::new(command[0]);
    process.args(&command[1..]).current_dir(directory).env("RELAIS_BIN", program()).stdin(Stdio::null());

    let advice = "`.ci/common.sh` says how it is installed";
    let output = process.output().unwrap_or_else(|error| panic!("{}: {error}; {advice}", command[0]));
    println!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{command:?} failed");
}

#[test]
#[ignore = "needs Node.js, PostgreSQL and MariaDB"]
fn the_library_passes_its_checks_and_tests() {
    let _permit = TestPermit::heavy();
    run("typescript", &["npm", "ci", "--no-audit", "--no-fund"]);
    run("typescript", &["npm", "run", "check"]);
    run("typescript", &["npm", "test"]);
}

#[test]
#[ignore = "needs Node.js, and Python with pytest"]
fn both_libraries_pass_the_conformance_suite() {
    let _permit = TestPermit::shared();
    run("conformance", &["python-new", "-B", "-m", "pytest", "--quiet", "-p", "no:cacheprovider"]);
}
