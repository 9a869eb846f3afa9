//! Finds the program under test, and tells what it was built with.

use relais_test_support::built::profile_directory;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// The only released version whose nodes work in one cluster with those of this version.
pub const LAST_RELEASE: &str = "0.9.0";
/// The released versions, with their commits.
const RELEASES: [(&str, &str); 6] = [
    ("0.1.0", "95774ad"),
    ("0.5.0", "68172c1"),
    ("0.6.0", "f0495e71"),
    ("0.7.0", "b913efa2"),
    ("0.8.0", "da2abace"),
    (LAST_RELEASE, "a218fad7"),
];

/// Returns the program under test: `RELAIS_BIN`, or the one that was built with the tests.
///
/// # Panics
/// When it is not there, with what to do.
#[must_use]
pub fn program() -> PathBuf {
    std::env::var_os("RELAIS_BIN").map_or_else(|| built("relais-tests"), PathBuf::from)
}

/// Returns the example `own_kind` of the node crate: a custom program that includes `relais`.
///
/// # Panics
/// When it is not there, with what to do.
#[must_use]
pub fn own_kind() -> PathBuf {
    built("relais-tests-own-kind")
}

/// Returns a released program, such as `0.5.0`, from the folder `RELAIS_RELEASED`.
///
/// # Panics
/// When it is not there, with what to do.
#[must_use]
pub fn released(version: &str) -> PathBuf {
    let advice = "docs/internals/contributing.md says how to build the released programs";
    let folder = std::env::var_os("RELAIS_RELEASED").unwrap_or_else(|| panic!("RELAIS_RELEASED is not set; {advice}"));
    let commit = RELEASES.iter().find(|(known, _)| *known == version).expect("a released version").1;
    let names = [format!("{version}/relais"), format!("relais-{commit}")];
    let found = names.iter().map(|name| Path::new(&folder).join(name)).find(|file| file.is_file());
    found.unwrap_or_else(|| panic!("{} has no {}; {advice}", folder.display(), names.join(" and no ")))
}

/// Returns a program of this package. Cargo builds all of them before it runs a test program.
fn built(name: &str) -> PathBuf {
    let program = profile_directory().expect("Cargo built this test").join(name);
    assert!(program.is_file(), "{} is missing: `cargo build -p relais-tests --bins` builds it", program.display());
    program
}

/// Returns whether the program has the switches for planted bugs. An optimized build has them only with the feature
/// `planted`.
#[must_use]
pub fn has_planted_bugs() -> bool {
    static HAS: OnceLock<bool> = OnceLock::new();
    *HAS.get_or_init(|| holds(&program(), b"RELAIS_PLANTED"))
}

fn holds(file: &Path, text: &[u8]) -> bool {
    let bytes = std::fs::read(file).unwrap_or_else(|error| panic!("{} can't be read: {error}", file.display()));
    memchr::memmem::Finder::new(text).find(&bytes).is_some()
}
