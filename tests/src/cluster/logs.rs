//! Saves the node logs of a failed test, since its temporary directory is about to be deleted.

use relais_test_support::built::profile_directory;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Copies the logs in `directory` to `target/test-logs/NAME_OF_THE_TEST`, and says so.
pub(super) fn keep_logs(directory: &Path) {
    match copy_logs(directory) {
        Ok(saved) => eprintln!("the complete node logs are in {}", saved.display()),
        Err(error) => eprintln!("the node logs could not be saved: {error}"),
    }
}

fn copy_logs(directory: &Path) -> io::Result<PathBuf> {
    let test = std::thread::current().name().unwrap_or("unnamed").replace("::", "-");
    let saved = profile_directory()?.with_file_name("test-logs").join(test);
    fs::create_dir_all(&saved)?;

    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.path().extension().is_some_and(|extension| extension == "log" || extension == "out") {
            fs::copy(entry.path(), saved.join(entry.file_name()))?;
        }
    }
    Ok(saved)
}
