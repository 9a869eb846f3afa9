//! Checks what the packages depend on, and that all commands share one build of it.

use std::collections::BTreeSet;
use std::process::Command;

/// Libraries that do IO, or that only exist to do it.
const IO_LIBRARIES: [&str; 7] = ["actix", "openraft", "quinn", "reqwest", "rustix", "sled", "tokio"];
const PACKAGES_WITHOUT_TESTS: [&str; 2] = ["relais-oidc ", "relais-planted "];

/// Returns a line for each package that `cargo tree` lists: its name, its version and its features.
fn tree(arguments: &str) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--color=never", "--prefix=none", "--format={p} [{f}]"])
        .args(arguments.split(' '))
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.starts_with("relais-"), "cargo tree printed: {text}");
    let lines = text.lines().filter(|line| !line.is_empty());
    lines.map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

fn assert_independent(package: &str, prefixes: &[&str]) {
    let mut found = tree(&format!("--package {package} --edges normal"));
    found.retain(|line| prefixes.iter().any(|prefix| line.starts_with(prefix)));
    assert!(found.is_empty(), "{package} depends on {found:#?}");
}

#[test]
fn the_core_of_the_dispatcher_can_do_no_io() {
    assert_independent("relais-core", &IO_LIBRARIES);
}

#[test]
fn the_simulators_and_the_command_line_are_built_without_the_api() {
    assert_independent("relais-simulator", &["relais-api ", "relais-cli ", "relais-node "]);
    assert_independent("relais-cli", &["relais-api "]);
}

#[test]
fn no_package_builds_the_planted_bugs_into_a_release() {
    let switch = tree("--workspace").into_iter().find(|line| line.starts_with("relais-planted ")).unwrap();
    assert!(switch.ends_with("[]"), "a package turns on a feature of {switch}");
}

#[test]
fn the_program_has_the_features_of_the_tests() {
    let others = &tree("--package relais-node --edges no-dev") - &tree("--workspace");
    assert!(others.is_empty(), "the tests have more features of these; add them to node/Cargo.toml: {others:#?}");
}

#[test]
fn the_tests_of_each_package_have_the_features_of_the_workspace() {
    let of_workspace = tree("--workspace");

    // No package turns on fewer features by itself than this one.
    let others = &tree("--package relais-protocol") - &of_workspace;
    assert!(others.is_empty(), "tests/features/Cargo.toml lacks a library or a feature, so these differ: {others:#?}");

    let mut lacking = &of_workspace - &tree("--workspace --invert relais-features --depth 1");
    lacking.retain(|line| line.starts_with("relais-"));
    lacking.retain(|line| !PACKAGES_WITHOUT_TESTS.iter().any(|name| line.starts_with(name)));
    assert!(lacking.is_empty(), "these need the dev-dependency `relais-features`: {lacking:#?}");
}
