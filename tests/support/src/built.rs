//! Finds the files that Cargo built along with the running test or benchmark.

use std::io;
use std::path::PathBuf;

/// Returns `target/PROFILE`, which holds the programs of the workspace. `target` can be anywhere.
///
/// # Errors
/// Returns an error if the running program is not in such a directory.
pub fn profile_directory() -> io::Result<PathBuf> {
    let own = std::env::current_exe()?;
    // Programs are in that directory itself. Tests and benchmarks are somewhere below its subdirectory `build`.
    let profile = own.ancestors().find(|directory| directory.join("build").is_dir());
    let not_found = || io::Error::other(format!("{} is not in Cargo's target directory", own.display()));
    profile.map(PathBuf::from).ok_or_else(not_found)
}
