//! Sets of files. A job names a whole folder by the hash of its list, which is stored like the content of a file.
//!
//! The list has a line for each file, sorted by path:
//!
//! ```text
//! ba7816bf…f20015ad 644 3 models/orders.sql
//! ```
//!
//! The ledger reads lists while it applies entries, so a change of this format or its limits needs a new feature.

use crate::jobs::file::{FILES_BYTES_MAX, JobFile};
use std::collections::HashSet;

/// The most files in a set.
pub const SET_FILES_MAX: usize = 20_000;
/// The most bytes in all files of a set together.
pub const SET_BYTES_MAX: u64 = 128 << 20;

/// Why a content is not the list of a set.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    /// It has no lines.
    #[error("it is empty, or not UTF-8 text")]
    NoText,
    /// The line with this number is malformed.
    #[error(
        "line {0} must be `SHA256 MODE SIZE PATH` followed by a newline, with a relative path and a size of at most 16 MiB"
    )]
    Line(usize),
    /// This path does not come after the one before it.
    #[error("`{0}` appears twice, or the paths are not sorted")]
    Order(String),
    /// Another file needs a folder at this path.
    #[error("`{0}` is both a file and a directory")]
    Clash(String),
    /// The set is beyond a limit.
    #[error("it exceeds the limit of 20,000 files or 128 MiB")]
    TooLarge,
}

/// Returns the line of a file in a list.
#[must_use]
pub fn line_of(file: &JobFile) -> String {
    format!("{} {:03o} {} {}\n", file.sha256, file.mode, file.size, file.path)
}

/// Returns the files of a list.
///
/// # Errors
/// See [`ListError`].
pub fn read(list: &[u8]) -> Result<Vec<JobFile>, ListError> {
    let text = str::from_utf8(list).ok().filter(|text| !text.is_empty()).ok_or(ListError::NoText)?;
    let mut files: Vec<JobFile> = Vec::new();
    let mut bytes = 0;
    for line in text.split_inclusive('\n') {
        let file = read_line(line).ok_or(ListError::Line(files.len() + 1))?;
        if files.last().is_some_and(|last| last.path >= file.path) {
            return Err(ListError::Order(file.path));
        }
        bytes += file.size;
        if bytes > SET_BYTES_MAX || files.len() == SET_FILES_MAX {
            return Err(ListError::TooLarge);
        }
        files.push(file);
    }

    let folders: HashSet<&str> = files.iter().flat_map(|file| folders_of(&file.path)).collect();
    if let Some(file) = files.iter().find(|file| folders.contains(file.path.as_str())) {
        return Err(ListError::Clash(file.path.clone()));
    }
    Ok(files)
}

/// Returns the folders above a path, the outermost first.
pub fn folders_of(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').map(move |(end, _)| &path[..end])
}

fn read_line(line: &str) -> Option<JobFile> {
    let mut words = line.strip_suffix('\n')?.splitn(4, ' ');
    let sha256 = words.next()?.parse().ok()?;
    let mode = u32::from_str_radix(words.next()?, 8).ok()?;
    let size: u64 = words.next()?.parse().ok()?;
    let path = words.next()?;

    let is_name = |part: &str| !matches!(part, "" | "." | "..") && part.len() <= 255;
    let is_path = path.len() <= 1_000 && !path.contains(char::is_control) && path.split('/').all(is_name);
    (is_path && mode <= 0o777 && size <= FILES_BYTES_MAX).then(|| JobFile { path: path.to_owned(), mode, size, sha256 })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(lines: &[&str]) -> String {
        lines.iter().flat_map(|line| ["ab".repeat(32), format!(" {line}\n")]).collect()
    }

    /// Stored jobs have the hashes of such texts.
    #[test]
    fn a_list_keeps_its_form() {
        let text = list(&["755 3 a b", "044 0 c/d"]);
        let files = read(text.as_bytes()).unwrap();
        assert_eq!((files[0].path.as_str(), files[0].mode, files[0].size), ("a b", 0o755, 3));
        assert_eq!(files.iter().map(line_of).collect::<String>(), text);
    }

    #[test]
    fn a_list_that_a_node_could_not_place_is_refused() {
        let error = |lines: &[&str]| read(list(lines).as_bytes()).unwrap_err();
        for line in ["644 1 ../a", "644 1 /a", "644 1 .", "4755 1 a", "644 99999999 a", "644 1"] {
            assert_eq!(error(&[line]), ListError::Line(1), "{line}");
        }
        assert_eq!(error(&[]), ListError::NoText);
        assert_eq!(error(&["644 1 a", "644 1 a"]), ListError::Order("a".into()));
        assert_eq!(error(&["644 1 a", "644 1 a.b", "644 1 a/b"]), ListError::Clash("a".into()));
    }
}
