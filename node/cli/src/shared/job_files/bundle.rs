//! The files that one path names, and the entries that stand for them in the `files` of a job.

use crate::shared::output::humanize::{format_bytes, plural};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use relais_protocol::jobs::file::{DEFAULT_MODE, FILES_BYTES_MAX, JobFile};
use relais_protocol::jobs::file_set::{self, SET_BYTES_MAX, SET_FILES_MAX};
use relais_spec::job::hash;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Up to this size, a job names each file, which is easier to read than a set. Other values would change the versions of workflows.
const LISTED_FILES_MAX: usize = 8;
const LISTED_BYTES_MAX: u64 = 1 << 20;
/// An error names so many folders.
const LARGEST_SHOWN: usize = 5;

/// A file with its content.
#[derive(Clone, Debug)]
pub(crate) struct LocalFile {
    pub(crate) file: JobFile,
    pub(crate) content: Bytes,
}

impl LocalFile {
    pub(crate) fn new(path: &str, mode: u32, content: Bytes) -> Self {
        let file = JobFile { path: path.to_owned(), mode, size: content.len() as u64, sha256: hash(&content) };
        Self { file, content }
    }

    /// Returns the entry that names it by its hash.
    pub(crate) fn by_hash(&self) -> Value {
        json!(self.file)
    }

    /// Returns the entry that has its content.
    pub(crate) fn inline(&self) -> Value {
        let mut entry = json!({"path": self.file.path, "mode": format!("{:04o}", self.file.mode)});
        match str::from_utf8(&self.content) {
            Ok(text) => entry["content"] = text.into(),
            Err(_) => entry["base64"] = STANDARD.encode(&self.content).into(),
        }
        entry
    }

    /// Undoes [`Self::inline`]. Returns `None` for an entry of another form.
    pub(super) fn of_inline(entry: &Value) -> Option<Self> {
        if entry.as_object()?.len() != 3 {
            return None;
        }
        let content = match entry["content"].as_str() {
            Some(text) => text.as_bytes().to_vec(),
            None => STANDARD.decode(entry["base64"].as_str()?).ok()?,
        };
        let mode = u32::from_str_radix(entry["mode"].as_str()?, 8).ok()?;
        Some(Self::new(entry["path"].as_str()?, mode, content.into()))
    }

    /// Warns of a script that Windows line ends break. Python and most other languages take them, but a shell and `#!` don't.
    pub(crate) fn line_end_warning(&self) -> Option<&'static str> {
        let first_line = self.content.split(|byte| *byte == b'\n').next()?.strip_suffix(b"\r")?;
        let names_program = first_line.starts_with(b"#!");
        let is_for_shell = [".sh", ".bash"].iter().any(|end| self.file.path.ends_with(end))
            || names_program
                && first_line.split(|byte| b"/ ".contains(byte)).any(|word| word == b"sh" || word == b"bash");
        let is_program = names_program && self.file.mode & 0o100 != 0;

        (is_for_shell || is_program).then_some(
            "this script has Windows line endings (CRLF), which Linux treats as part of each command; save it with LF \
             endings, and add `* text=auto eol=lf` to .gitattributes",
        )
    }
}

/// The files of one path.
#[derive(Debug)]
pub(crate) struct Bundle {
    /// They are sorted by path.
    pub(crate) files: Vec<LocalFile>,
    /// Their list, if they travel as a set.
    pub(crate) list: Option<LocalFile>,
    pub(crate) warnings: Vec<String>,
}

impl Bundle {
    pub(crate) fn new(mut files: Vec<LocalFile>, warnings: Vec<String>) -> Self {
        files.sort_by(|one, other| one.file.path.cmp(&other.file.path));
        let mut bundle = Self { files, list: None, warnings };
        if bundle.files.len() > LISTED_FILES_MAX || bundle.bytes() > LISTED_BYTES_MAX {
            let text: String = bundle.files.iter().map(|local| file_set::line_of(&local.file)).collect();
            bundle.list = Some(LocalFile::new(JobFile::SET_PATH, DEFAULT_MODE, text.into()));
        }
        bundle
    }

    pub(super) fn bytes(&self) -> u64 {
        self.files.iter().map(|local| local.file.size).sum()
    }

    /// Returns the contents that a job names: the list, or else each file.
    pub(crate) fn named(&self) -> &[LocalFile] {
        if self.list.is_some() { self.list.as_slice() } else { &self.files }
    }

    pub(crate) fn find(&self, path: &str) -> Option<&LocalFile> {
        let at = self.files.binary_search_by(|local| local.file.path.as_str().cmp(path)).ok()?;
        Some(&self.files[at])
    }
}

/// Says why files with these paths and sizes are too many or too large, if they are.
pub(crate) fn excess(sizes: &[(&str, u64)]) -> Option<String> {
    let bytes = sizes.iter().map(|(_, size)| *size).fold(0, u64::saturating_add);
    let is_too_many = sizes.len() > SET_FILES_MAX;
    if !is_too_many && bytes <= SET_BYTES_MAX {
        let (path, size) = sizes.iter().find(|(_, size)| *size > FILES_BYTES_MAX)?;
        return Some(format!("`{path}` is {}, but the limit is 16 MiB per file", format_bytes(*size as f64)));
    }

    // To name a folder that has all of the files would not help.
    let has_all = |folder: &&str| sizes.iter().all(|(path, _)| file_set::folders_of(path).any(|own| own == *folder));
    let depth = file_set::folders_of(sizes[0].0).take_while(has_all).count();
    let mut folders: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for &(path, size) in sizes {
        let folder = file_set::folders_of(path).take(depth + 1).last().unwrap_or(".");
        let (count, bytes) = folders.entry(folder).or_default();
        *count += 1;
        *bytes = bytes.saturating_add(size);
    }

    let mut largest = Vec::from_iter(folders);
    largest.sort_by_key(|(_, (count, bytes))| Reverse(if is_too_many { *count } else { *bytes }));
    let amount = |count: u64, bytes: u64| format!("{}, {}", plural(count, "file"), format_bytes(bytes as f64));
    let shown = largest
        .iter()
        .take(LARGEST_SHOWN)
        .map(|(name, (count, bytes))| format!("{name}/ ({})", amount(*count, *bytes)));
    Some(format!(
        "the upload is too large ({}); the limit is 20,000 files and 128 MiB. The largest directories are {}",
        amount(sizes.len() as u64, bytes),
        shown.collect::<Vec<_>>().join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn beyond_the_limit_the_largest_folders_are_named() {
        let mut sizes = vec![("app/models/a", 10_000); 10_000];
        assert_eq!(excess(&sizes), None);
        sizes.extend(std::iter::repeat_n(("app/target/x/b", 1), 11_000));
        let why = excess(&sizes).unwrap();
        assert!(why.contains("directories are app/target/ (") && why.contains("app/models/ ("), "{why}");
    }

    #[test]
    fn only_line_ends_that_break_a_script_are_named() {
        for (path, mode, text, is_named) in [
            ("a.sh", 0o644, "date\r\n", true),
            ("a.sh", 0o644, "date\n", false),
            ("a", 0o644, "#!/bin/bash -e\r\n", true),
            ("a.py", 0o755, "#!/usr/bin/python3\r\n", true),
            ("a.py", 0o644, "#!/usr/bin/python3\r\n", false),
            ("a.csv", 0o755, "id\r\n", false),
        ] {
            assert_eq!(LocalFile::new(path, mode, text.into()).line_end_warning().is_some(), is_named, "{path} {text}");
        }
    }
}
