//! Finds the program of a command, and says what is wrong if there is none that can run.

use super::blocking;
use nix::unistd::AccessFlags;
use rustix::fs::StatVfsMountFlags;
use std::io;
use std::path::{Path, PathBuf};

/// What to do about a file that is missing on the node.
pub(super) const SEND_FILE: &str =
    "copy it to the node and use its full path, or send it with the job: `relais submit --file FILE`";

/// The reasons why a command has no program on this node.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProgramError {
    #[error("command `{name}` was not found on node `{node}` (PATH is {path}); {next_step}")]
    CommandNotFound { name: String, node: String, path: String, next_step: String },
    #[error("command `{name}` does not exist on node `{node}`; {next_step}")]
    ProgramNotFound { name: String, node: String, next_step: String },
    #[error("command `{}` is not executable by the user account that runs node `{node}`; {next_step}", path.display())]
    NotExecutable { path: PathBuf, node: String, next_step: &'static str },
}

/// Finds the program like a shell: a name with a slash is relative to the working folder, any other name is searched in
/// PATH. A search by the system would be slower, and its error would only say "not found".
///
/// # Errors
/// Says what is wrong, and what to do.
pub(super) fn find_program(name: &str, path: &str, cwd: &Path, node: &str) -> Result<PathBuf, ProgramError> {
    let not_executable =
        |path: PathBuf| ProgramError::NotExecutable { next_step: make_executable(&path), path, node: node.to_owned() };
    if name.contains('/') {
        let file = cwd.join(name);
        return match file.metadata() {
            _ if is_runnable(&file) => Ok(file),
            Err(error) if error.kind() != io::ErrorKind::PermissionDenied => {
                let next_step = missing_file(name);
                Err(ProgramError::ProgramNotFound { name: name.to_owned(), node: node.to_owned(), next_step })
            }
            _ => Err(not_executable(file)),
        };
    }
    search(name, path, cwd).map_err(|found| match found {
        Some(file) => not_executable(file),
        None => ProgramError::CommandNotFound {
            next_step: missing_command(name, path, cwd),
            name: name.to_owned(),
            node: node.to_owned(),
            path: path.to_owned(),
        },
    })
}

/// Searches a program in PATH.
///
/// # Errors
/// Returns the first file of that name that is not executable, if there is one.
pub(super) fn search(name: &str, path: &str, cwd: &Path) -> Result<PathBuf, Option<PathBuf>> {
    let files = || path.split(':').map(|folder| cwd.join(folder).join(name));
    files().find(|file| is_runnable(file)).ok_or_else(|| files().find(|file| file.is_file()))
}

/// Like [`search`], for callers that must not block.
pub(super) async fn search_in_background(name: String, path: String, cwd: PathBuf) -> Option<PathBuf> {
    let subject = format!("{name:?} {path:?} {cwd:?}");
    blocking::call_about(subject, move || search(&name, &path, &cwd).ok()).await.ok()?
}

fn is_runnable(file: &Path) -> bool {
    file.is_file() && nix::unistd::access(file, AccessFlags::X_OK).is_ok()
}

/// Returns the name with a 3, since many systems have only `python3`, and no `python`.
pub(super) fn with_3(name: &str) -> Option<String> {
    (name.ends_with("python") || name.ends_with("pip")).then(|| format!("{name}3"))
}

fn missing_command(name: &str, path: &str, cwd: &Path) -> String {
    if let Some(other) = with_3(name).filter(|other| search(other, path, cwd).is_ok()) {
        return format!("use `{other}` instead, which is installed on that node");
    }
    if name.contains(char::is_whitespace) {
        return "list the program and each argument as separate items in `command`".to_owned();
    }
    if name.contains('.') {
        return format!("if it is your own file, {SEND_FILE}");
    }
    "install it on that node, or use its full path".to_owned()
}

fn missing_file(name: &str) -> String {
    if name.starts_with('/') {
        return "install it on that node, correct the path, or send the file with the job: `relais submit --file FILE`"
            .to_owned();
    }
    format!("the path is relative to the job's working directory, which starts empty unless `cwd` is set; {SEND_FILE}")
}

/// Returns what to do about a file that exists but can't be executed.
fn make_executable(file: &Path) -> &'static str {
    let is_noexec = || rustix::fs::statvfs(file).is_ok_and(|system| system.f_flag.contains(StatVfsMountFlags::NOEXEC));
    if file.is_dir() {
        "it is a directory; specify a program inside it"
    } else if is_noexec() {
        "its file system is mounted with `noexec`; move it to another file system, or run it through an interpreter such as `sh`"
    } else {
        "run `chmod +x` on the file, or run it through an interpreter such as `sh`"
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn reason(name: &str, path: &str, cwd: &Path) -> String {
        find_program(name, path, cwd, "n1").unwrap_err().to_string()
    }

    #[test]
    fn programs_are_searched_like_in_a_shell() {
        let folder = tempfile::tempdir().unwrap();
        let cwd = folder.path();
        std::fs::write(cwd.join("plain"), "x").unwrap();
        assert_eq!(find_program("sh", "/nowhere:/bin", cwd, "n1").unwrap(), Path::new("/bin/sh"));
        assert_eq!(find_program("/bin/sh", "", cwd, "n1").unwrap(), Path::new("/bin/sh"));
        let missing = reason("no-such-thing", "/bin", cwd);
        assert!(
            missing.contains("`no-such-thing`") && missing.contains("n1") && missing.contains("install"),
            "{missing}"
        );
        assert!(matches!(find_program("./plain", "", cwd, "n1"), Err(ProgramError::NotExecutable { .. })));
        assert!(matches!(find_program("./none", "", cwd, "n1"), Err(ProgramError::ProgramNotFound { .. })));
        assert!(matches!(
            find_program("plain", &cwd.to_string_lossy(), cwd, "n1"),
            Err(ProgramError::NotExecutable { .. })
        ));
    }

    #[test]
    fn each_error_says_what_to_do() {
        let folder = tempfile::tempdir().unwrap();
        let cwd = folder.path();
        for name in ["python3", "plain"] {
            std::fs::write(cwd.join(name), "#!/bin/sh").unwrap();
        }
        std::fs::set_permissions(cwd.join("python3"), std::fs::Permissions::from_mode(0o755)).unwrap();
        let path = cwd.to_string_lossy().into_owned();
        for (name, next_step) in [
            ("python", "use `python3` instead, which is installed"),
            ("ls -l", "each argument as separate items"),
            ("run.sh", "relais submit --file FILE"),
            ("./run.sh", "relative to the job's working directory"),
            ("/no/run.sh", "relais submit --file FILE"),
            ("./plain", "chmod +x"),
            ("/etc", "is a directory"),
        ] {
            let reason = reason(name, &path, cwd);
            assert!(reason.contains(next_step) && reason.contains("n1"), "{name}: {reason}");
        }
    }
}
