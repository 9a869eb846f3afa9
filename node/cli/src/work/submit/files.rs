//! Files of this machine that are sent with a job.

use crate::shared::failure::Failure;
use crate::shared::job_files::bundle::{LocalFile, excess};
use crate::shared::job_files::finder::is_virtual_environment;
use relais_protocol::jobs::file_set::{SET_BYTES_MAX, SET_FILES_MAX};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

const MAX_WARNINGS: usize = 10;
/// How the lines begin in which scripts for Slurm, PBS and LSF have their options.
const DIRECTIVES: [&str; 3] = ["#SBATCH", "#PBS", "#BSUB"];

/// The files of a job, by their paths in the job's folder.
#[derive(Debug, Default)]
pub(crate) struct JobFiles {
    files: BTreeMap<String, Value>,
    /// The path and size of each file, also of those beyond the limit.
    sizes: Vec<(String, u64)>,
    bytes: u64,
    warnings: Vec<String>,
}

impl JobFiles {
    /// Adds the file or folder that the value of `--file` names: `LOCAL` or `LOCAL:REMOTE`.
    ///
    /// # Errors
    /// If it can't be read, if there are too many files, or if they are too large.
    pub(super) fn add(&mut self, argument: &Path) -> Result<(), Failure> {
        let text = argument.to_str().ok_or_else(|| unreadable(argument, "its name is not valid UTF-8"))?;
        let (local, remote) = match text.rsplit_once(':') {
            Some((local, remote)) if !argument.exists() => (Path::new(local), remote.to_owned()),
            _ => (argument, remote_path(argument)),
        };
        self.add_path(local, &remote)?;
        self.check_limits()
    }

    fn check_limits(&self) -> Result<(), Failure> {
        let sizes: Vec<_> = self.sizes.iter().map(|(path, size)| (path.as_str(), *size)).collect();
        let Some(why) = excess(&sizes) else { return Ok(()) };
        Err(Failure::Usage(format!(
            "can't send the files: {why}; put large data where all nodes can read it, and let the job fetch it; nothing was submitted"
        )))
    }

    /// Adds a file of this machine, which the job can execute.
    ///
    /// # Errors
    /// See [`JobFiles::add`].
    pub(super) fn add_program(&mut self, local: &Path, remote: &str) -> Result<(), Failure> {
        self.add_path(local, remote)?;
        if let Some(file) = self.files.get_mut(remote) {
            file["mode"] = json!("0755");
        }
        self.check_limits()
    }

    /// Returns what the job will not get, although its files have it.
    pub(super) fn warnings(&self) -> impl Iterator<Item = &String> {
        self.warnings.iter().take(MAX_WARNINGS)
    }

    /// Returns the job's `files`.
    pub(crate) fn into_json(self) -> Option<Value> {
        (!self.files.is_empty()).then(|| Value::Array(self.files.into_values().collect()))
    }

    /// Adds a file or a folder under another path. For the errors, see [`JobFiles::add`].
    fn add_path(&mut self, local: &Path, remote: &str) -> Result<(), Failure> {
        let metadata = fs::metadata(local).map_err(|error| unreadable(local, &error.to_string()))?;
        if metadata.is_dir() {
            return self.add_folder(local, remote);
        }
        if !metadata.is_file() {
            return Err(unreadable(local, "it is neither a file nor a directory"));
        }
        self.bytes += metadata.len();
        self.sizes.push((remote.to_owned(), metadata.len()));
        // The rest is only counted, so that the error can name the largest folders.
        if self.bytes > SET_BYTES_MAX || self.sizes.len() > SET_FILES_MAX {
            return Ok(());
        }
        let bytes = fs::read(local).map_err(|error| unreadable(local, &error.to_string()))?;
        self.warnings.extend(ignored_directives(remote, &bytes));
        let file = LocalFile::new(remote, metadata.permissions().mode() & 0o777, bytes.into());
        self.warnings.extend(file.line_end_warning().map(|why| format!("{remote}: {why}")));
        if self.files.insert(remote.to_owned(), file.inline()).is_some() {
            return Err(Failure::Usage(format!(
                "the job would receive two files named `{remote}`; rename one with --file LOCAL:REMOTE"
            )));
        }
        Ok(())
    }

    fn add_folder(&mut self, folder: &Path, remote: &str) -> Result<(), Failure> {
        let failed = |error: std::io::Error| unreadable(folder, &error.to_string());
        let entries = fs::read_dir(folder).map_err(failed)?.collect::<Result<Vec<_>, _>>().map_err(failed)?;
        if entries.is_empty() {
            self.warnings
                .push(format!("skipped the empty directory {}; have the job create it instead", folder.display()));
        }
        for entry in entries {
            let path = entry.path();
            if is_virtual_environment(&path) {
                self.warnings.push(format!("skipped {}, because it is a virtual environment", path.display()));
                continue;
            }
            // A link to a folder may lead back to this one.
            if path.is_symlink() && path.is_dir() {
                return Err(unreadable(&path, "it is a symlink to a directory"));
            }
            let name = entry.file_name();
            let name = name.to_str().ok_or_else(|| unreadable(&path, "its name is not valid UTF-8"))?;
            let remote = if remote.is_empty() { name.to_owned() } else { format!("{remote}/{name}") };
            self.add_path(&path, &remote)?;
        }
        Ok(())
    }
}

/// Warns of a script with options for another scheduler.
fn ignored_directives(name: &str, content: &[u8]) -> Option<String> {
    let lines = || content.split(|byte| *byte == b'\n').filter(|_| content.starts_with(b"#"));
    let found = DIRECTIVES.iter().find(|start| lines().any(|line| line.starts_with(format!("{start} ").as_bytes())))?;
    Some(format!("the {found} lines in {name} are ignored; use options such as --array, --timeout, --cpu and --memory"))
}

/// Returns the path that a file gets in the job's folder: the same as here if it is below the current folder, else only
/// its name.
fn remote_path(local: &Path) -> String {
    let parts: Vec<Component<'_>> = local.components().filter(|part| *part != Component::CurDir).collect();
    let is_below = parts.iter().all(|part| matches!(part, Component::Normal(_)));
    let path: PathBuf = parts.iter().skip(if is_below { 0 } else { parts.len().saturating_sub(1) }).collect();
    if path.components().all(|part| matches!(part, Component::Normal(_))) {
        path.to_string_lossy().into_owned()
    } else {
        String::new()
    }
}

fn unreadable(path: &Path, reason: &str) -> Failure {
    Failure::Usage(format!(
        "can't send {}: {reason}; pass a readable file to --file; nothing was submitted",
        path.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_below_the_current_folder_keep_their_paths() {
        let table = [
            ("report.py", "report.py"),
            ("./report.py", "report.py"),
            ("etl/load.py", "etl/load.py"),
            ("etl/", "etl"),
            ("/srv/etl/load.py", "load.py"),
            ("../load.py", "load.py"),
            ("a/../b", "b"),
            (".", ""),
            ("..", ""),
            ("/", ""),
        ];
        for (local, remote) in table {
            assert_eq!(remote_path(Path::new(local)), remote, "{local}");
        }
    }

    #[test]
    fn files_and_folders_are_read_with_their_permissions() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = |name: &str| folder.path().join(name);
        fs::create_dir_all(path("lib/inner")).expect("a folder");
        fs::write(path("lib/inner/a:b"), [0xff, 0]).expect("a file");
        fs::write(path("lib/run"), "#!/bin/sh\n").expect("a file");
        fs::set_permissions(path("lib/run"), fs::Permissions::from_mode(0o750)).expect("permissions");
        fs::set_permissions(path("lib/inner/a:b"), fs::Permissions::from_mode(0o600)).expect("permissions");
        let mut files = JobFiles::default();
        files.add(&path("lib")).expect("a folder can be sent");
        files.add(&path("lib/inner/a:b")).expect("a name can have a colon");
        files.add(Path::new(&format!("{}:x/y", path("lib/run").display()))).expect("a file can get another name");
        let run = |path: &str| json!({"path": path, "mode": "0750", "content": "#!/bin/sh\n"});
        let binary = |path: &str| json!({"path": path, "mode": "0600", "base64": "/wA="});
        assert_eq!(
            files.into_json(),
            Some(json!([binary("a:b"), binary("lib/inner/a:b"), run("lib/run"), run("x/y")]))
        );
    }

    #[test]
    fn what_cannot_be_sent_is_refused() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = |name: &str| folder.path().join(name);
        std::os::unix::fs::symlink(folder.path(), path("loop")).expect("a link");
        let error = |arguments: &[PathBuf]| {
            let mut files = JobFiles::default();
            let added = arguments.iter().try_for_each(|argument| files.add(argument));
            added.expect_err("it is refused").to_string()
        };
        assert!(error(&[path("none")]).contains("none: No such file"));
        assert!(error(&[folder.path().to_owned()]).contains("it is a symlink to a directory"));
        fs::write(path("big"), vec![b'x'; 17 << 20]).expect("a file");
        assert!(error(&[path("big")]).contains("the limit is 16 MiB per file"));
        fs::write(path("a"), "").expect("a file");
        assert!(error(&[path("a"), path("a")]).contains("two files named `a`"));
        assert!(error(&[PathBuf::from("/dev/null")]).contains("neither a file nor a directory"));
    }
}
