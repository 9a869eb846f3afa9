//! Finds the files that a path in a document names. Each file is read and hashed once, however many documents name it.

use super::bundle::{Bundle, LocalFile, excess};
use ignore::gitignore::{Gitignore, GitignoreBuilder};
use relais_spec::job::path_error;
use std::collections::{HashMap, HashSet};
use std::fmt::Display;
use std::fs::{self, Metadata};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;

/// Tools leave these behind. They would change the version of a workflow from machine to machine.
const LEFTOVERS: [&str; 3] = ["__pycache__", ".git", ".DS_Store"];

/// The fate of a file that `.gitignore` lists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum IgnoredFiles {
    Sent,
    #[default]
    LeftOut,
}

/// A virtual environment of Python works only at its own path, on its own machine.
pub(crate) fn is_virtual_environment(folder: &Path) -> bool {
    folder.join("pyvenv.cfg").is_file()
}

/// Reads the files of one project.
#[derive(Default)]
pub(crate) struct Finder {
    ignored: IgnoredFiles,
    /// The folder of the project. Outside of a repository, no `.gitignore` above it counts.
    root: Option<PathBuf>,
    bundles: HashMap<(PathBuf, String, Vec<String>), Result<Rc<Bundle>, String>>,
    files: HashMap<PathBuf, LocalFile>,
}

fn unreadable(path: &Path, reason: impl Display) -> String {
    format!("can't send {}: {reason}", path.display())
}

impl Finder {
    pub(crate) fn of_project(root: &Path, ignored: IgnoredFiles) -> Self {
        Self { ignored, root: Some(root.to_owned()), ..Self::default() }
    }

    /// Returns the file or folder `local`, which a job gets at `remote`. `excluded` are patterns for paths in the job's folder.
    pub(crate) fn find(&mut self, local: &Path, remote: &str, excluded: &[String]) -> Result<Rc<Bundle>, String> {
        let whole = fs::canonicalize(local)
            .map_err(|error| unreadable(local, format!("{error}; paths are relative to this file's directory")))?;
        let key = (whole.clone(), remote.to_owned(), excluded.to_vec());
        if let Some(known) = self.bundles.get(&key) {
            return known.clone();
        }

        let bundle = self.read(&whole, remote, excluded).map(Rc::new);
        self.bundles.insert(key, bundle.clone());
        bundle
    }

    fn read(&mut self, local: &Path, remote: &str, excluded: &[String]) -> Result<Bundle, String> {
        let mut walk = Walk::new(self.ignored, excluded)?;
        let top = local.ancestors().find(|folder| folder.join(".git").exists()).or(self.root.as_deref());
        let is_inside = |folder: &&Path| top.is_some_and(|top| folder.starts_with(top));
        if local.is_dir() {
            let above: Vec<&Path> = local.ancestors().skip(1).take_while(is_inside).collect();
            above.iter().rev().try_for_each(|folder| walk.enter(folder))?;
        }
        walk.add(local, remote)?;

        if self.ignored == IgnoredFiles::LeftOut && local.is_dir() {
            // A rule like `dist/*` means the whole folder, and the document names that.
            if walk.found.is_empty() {
                walk = Walk::new(IgnoredFiles::Sent, excluded)?;
                walk.add(local, remote)?;
            }
            walk.add_tracked(local, remote)?;
        }

        if walk.found.is_empty() {
            return Err(format!("{} contains no files, or all of its files are excluded", local.display()));
        }
        let sizes: Vec<_> = walk.found.iter().map(|found| (found.remote.as_str(), found.metadata.len())).collect();
        if let Some(why) = excess(&sizes) {
            return Err(format!("{why}; exclude some files with an entry like \"!target/\""));
        }

        let mut warnings = Vec::new();
        let mut files = Vec::new();
        for found in &walk.found {
            let file = self.read_file(found)?;
            warnings.extend(file.line_end_warning().map(|why| format!("{}: warning: {why}", found.local.display())));
            files.push(file);
        }
        Ok(Bundle::new(files, warnings))
    }

    fn read_file(&mut self, found: &Found) -> Result<LocalFile, String> {
        if let Some(mut known) = self.files.get(&found.local).cloned() {
            known.file.path.clone_from(&found.remote);
            return Ok(known);
        }

        // Of the permissions, only the one that git keeps counts.
        let mode = if found.metadata.permissions().mode() & 0o100 == 0 { 0o644 } else { 0o755 };
        let content = fs::read(&found.local).map_err(|error| unreadable(&found.local, error))?;
        let file = LocalFile::new(&found.remote, mode, content.into());
        self.files.insert(found.local.clone(), file.clone());
        Ok(file)
    }
}

struct Found {
    local: PathBuf,
    remote: String,
    metadata: Metadata,
}

/// One pass through a folder. The rules apply to the entries of folders, so a path that a document names is always sent.
struct Walk {
    ignored: IgnoredFiles,
    excluded: Gitignore,
    /// The `.gitignore` of each folder above the current entry, the outermost first.
    rules: Vec<Gitignore>,
    found: Vec<Found>,
}

impl Walk {
    fn new(ignored: IgnoredFiles, excluded: &[String]) -> Result<Self, String> {
        let mut builder = GitignoreBuilder::new(".");
        for pattern in excluded {
            builder.add_line(None, pattern).map_err(|error| error.to_string())?;
        }
        let excluded = builder.build().map_err(|error| error.to_string())?;
        Ok(Self { ignored, excluded, rules: Vec::new(), found: Vec::new() })
    }

    fn enter(&mut self, folder: &Path) -> Result<(), String> {
        let file = folder.join(".gitignore");
        let counts = self.ignored != IgnoredFiles::Sent && file.is_file();
        let (rules, error) = if counts { Gitignore::new(file) } else { (Gitignore::empty(), None) };
        self.rules.push(rules);
        // The line that can't be read may be the one that keeps a password here.
        error.map_or(Ok(()), |error| Err(error.to_string()))
    }

    fn add(&mut self, local: &Path, remote: &str) -> Result<(), String> {
        let metadata = fs::metadata(local).map_err(|error| unreadable(local, error))?;
        if metadata.is_dir() {
            self.enter(local)?;
            for entry in fs::read_dir(local).map_err(|error| unreadable(local, error))? {
                self.add_entry(&entry.map_err(|error| unreadable(local, error))?.path(), remote)?;
            }
            self.rules.pop();
            return Ok(());
        }

        if !metadata.is_file() {
            return Err(unreadable(local, "it is not a regular file or directory"));
        }
        if let Some(wrong) = path_error(remote) {
            return Err(unreadable(local, format!("its destination path in the job's directory {wrong}")));
        }
        self.found.push(Found { local: local.to_owned(), remote: remote.to_owned(), metadata });
        Ok(())
    }

    fn add_entry(&mut self, local: &Path, remote_folder: &str) -> Result<(), String> {
        let name = local.file_name().unwrap_or_default();
        let remote = Path::new(remote_folder).join(name);
        let is_folder = local.is_dir();
        let mut verdicts = self.rules.iter().rev().map(|rules| rules.matched(local, is_folder));
        let is_ignored = verdicts.find(|verdict| !verdict.is_none()).is_some_and(|verdict| verdict.is_ignore());

        let is_left_out = LEFTOVERS.iter().any(|leftover| name == *leftover)
            || self.excluded.matched(&remote, is_folder).is_ignore()
            || is_ignored
            || is_folder && is_virtual_environment(local);
        if is_left_out {
            return Ok(());
        }
        // A link to a folder may lead back to this one.
        if is_folder && local.is_symlink() {
            return Err(unreadable(
                local,
                format!("it is a symlink to a directory; exclude it with \"!{}\"", remote.display()),
            ));
        }

        let remote = remote.to_str().ok_or_else(|| unreadable(local, "its name is not valid UTF-8"))?;
        self.add(local, remote)
    }

    /// Adds the files that git tracks although `.gitignore` lists them, since each clone has those.
    fn add_tracked(&mut self, folder: &Path, remote_folder: &str) -> Result<(), String> {
        let arguments = ["ls-files", "-z", "--cached", "--ignored", "--exclude-per-directory=.gitignore"];
        // Without git or a repository, nothing is tracked.
        let Ok(output) = Command::new("git").args(arguments).current_dir(folder).output() else { return Ok(()) };

        let mut known: HashSet<PathBuf> = self.found.iter().map(|found| found.local.clone()).collect();
        for name in String::from_utf8_lossy(&output.stdout).split_terminator('\0') {
            let local = folder.join(name);
            let remote = Path::new(remote_folder).join(name);
            let is_left_out = name.split('/').any(|part| LEFTOVERS.contains(&part))
                || self.excluded.matched_path_or_any_parents(&remote, false).is_ignore()
                || local.ancestors().take_while(|above| *above != folder).any(is_virtual_environment);
            if !is_left_out && local.is_file() && known.insert(local.clone()) {
                self.add(&local, &remote.to_string_lossy())?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths(bundle: &Bundle) -> Vec<&str> {
        bundle.files.iter().map(|local| local.file.path.as_str()).collect()
    }

    #[test]
    fn tracked_files_and_a_named_build_are_sent_although_they_are_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().canonicalize().unwrap();
        for name in ["seeds/schema.yml", "seeds/states.csv", "seeds/old.csv", "seeds/local.csv", "dist/app"] {
            fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
            fs::write(root.join(name), name).unwrap();
        }
        fs::write(root.join(".gitignore"), "*.csv\ndist/*\n").unwrap();
        for words in ["init", "add --force seeds/states.csv seeds/old.csv"] {
            assert!(Command::new("git").args(words.split(' ')).current_dir(&root).output().unwrap().status.success());
        }

        let mut finder = Finder::of_project(&root, IgnoredFiles::LeftOut);
        let seeds = finder.find(&root.join("seeds"), "seeds", &["old.*".to_owned()]).unwrap();
        assert_eq!(paths(&seeds), ["seeds/schema.yml", "seeds/states.csv"]);
        assert_eq!(paths(&finder.find(&root.join("dist"), "dist", &[]).unwrap()), ["dist/app"]);
    }

    #[test]
    fn excluded_and_ignored_files_and_virtual_environments_are_left_out() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().canonicalize().unwrap();
        let app = root.join("app");
        for name in [".env", "a.py", "a.log", "keep.log", "docs/a.md", "env/pyvenv.cfg", "__pycache__/a"] {
            fs::create_dir_all(app.join(name).parent().unwrap()).unwrap();
            fs::write(app.join(name), name).unwrap();
        }
        fs::write(root.join(".gitignore"), ".env\n*.log\n!keep.log\n").unwrap();
        let excluded = ["app/docs/".to_owned()];

        let mut obeying = Finder::of_project(&root, IgnoredFiles::default());
        let found = obeying.find(&app, "app", &excluded).unwrap();
        assert_eq!(paths(&found), ["app/a.py", "app/keep.log"]);
        assert!(found.warnings.is_empty());
        assert!(Rc::ptr_eq(&found, &obeying.find(&app.join("../app"), "app", &excluded).unwrap()));
        assert_eq!(paths(&obeying.find(&app.join(".env"), ".env", &[]).unwrap()), [".env"]);

        let found = Finder::of_project(&root, IgnoredFiles::Sent).find(&app, "app", &excluded).unwrap();
        assert_eq!(paths(&found), ["app/.env", "app/a.log", "app/a.py", "app/keep.log"]);
    }
}
