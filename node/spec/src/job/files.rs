//! The files in a job spec: their paths, permissions and contents.

use crate::fields::{FieldErrors, push};
use crate::job::raw::{RawFile, RawSpec};
use crate::json::Json;
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use relais_protocol::fields::field;
use relais_protocol::jobs::file::{DEFAULT_MODE, FILES_BYTES_MAX, FileHash, JobFile, LIST_BYTES_MAX, list_bytes};
use relais_protocol::jobs::file_set::line_of;
use relais_protocol::jobs::group::ARRAY_PAYLOAD_BYTES_MAX;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::HashMap;

/// The maximum length of a path and of each of its parts, in bytes.
const PATH_BYTES_MAX: usize = 1_000;
const PART_BYTES_MAX: usize = 255;
/// The error for files that are too large together.
pub(super) const FILES_TOO_LONG: &str = "exceed 16 MiB in total. Store large data elsewhere and have the job fetch it";

/// A file of a new job.
#[derive(Clone, Debug)]
pub struct NewFile {
    /// Its path, permissions, size and hash.
    pub file: JobFile,
    /// `None` if the client named a file that is already stored.
    pub content: Option<Bytes>,
}

/// The part of a payload that can't be combined with files.
#[derive(Deserialize)]
struct WorkingFolder {
    cwd: Option<IgnoredAny>,
}

/// Checks the files of a job.
pub(super) fn read(raw: &RawSpec<'_>, errors: &mut FieldErrors) -> Vec<NewFile> {
    let Some(files) = raw.files.as_ref().map(|files| &files.0).filter(|files| !files.is_empty()) else {
        return Vec::new();
    };
    if raw.kind().is_some_and(|kind| !kind.runs_program()) {
        push(errors, "/files", "is only supported for jobs of kind `exec`; other kinds of job don't receive files");
        return Vec::new();
    }
    let has_cwd = |payload: &str| matches!(serde_json::from_str(payload), Ok(WorkingFolder { cwd: Some(_) }));
    if raw.payload.is_some_and(|payload| has_cwd(payload.get())) {
        let detail = "can't be combined with `cwd`, because files are placed in the job's private directory; remove \
            `cwd` from the payload";
        push(errors, "/files", detail);
    }
    let read = |(index, file): (usize, &crate::json::Object<RawFile<'_>>)| {
        read_file(&file.0, &format!("/files/{index}"), errors)
    };
    let found: Vec<NewFile> = files.iter().enumerate().filter_map(read).collect();
    if found.len() == files.len() {
        check_places(&found, errors);
    }
    if found.iter().map(|new| new.file.size).fold(0, u64::saturating_add) > FILES_BYTES_MAX {
        push(errors, "/files", FILES_TOO_LONG);
    }
    found
}

fn read_file(raw: &RawFile<'_>, pointer: &str, errors: &mut FieldErrors) -> Option<NewFile> {
    let before = errors.len();
    let path = raw.path.as_ref().map_or("", |path| &path.0);
    let is_stored = raw.content.is_none() && raw.base64.is_none() && raw.size.is_some_and(|size| size > 0);
    let is_set = path == JobFile::SET_PATH && is_stored;
    if !is_set && let Some(wrong) = path_error(path) {
        push(errors, &format!("{pointer}/path"), wrong);
    }
    let mode = raw.mode.as_ref().map_or(Some(DEFAULT_MODE), |mode| parse_mode(&mode.0));
    if mode.is_none() {
        push(errors, &format!("{pointer}/mode"), "must be an octal file mode from 0000 to 0777");
    }
    let content = match (&raw.content, &raw.base64) {
        (Some(_), Some(_)) => {
            push(errors, &format!("{pointer}/base64"), "can't be combined with `content`; use only one of them");
            None
        }
        (Some(text), None) => Some(Bytes::copy_from_slice(text.0.as_bytes())),
        (None, Some(text)) => {
            let content = decode(&text.0);
            if content.is_none() {
                push(errors, &format!("{pointer}/base64"), "is not valid base64");
            }
            content
        }
        (None, None) => None,
    };
    let named = raw.sha256.as_ref().map(|text| text.0.parse::<FileHash>());
    if let Some(Err(wrong)) = named {
        push(errors, &format!("{pointer}/sha256"), wrong);
    }
    let named = named.and_then(Result::ok);
    let (size, sha256) = match (&content, named, raw.size) {
        (Some(content), ..) => (content.len() as u64, hash(content)),
        (None, Some(named), Some(size)) => (size, named),
        _ if errors.len() > before => return None,
        _ => {
            let detail = "has no content; add `content` with text, or `base64`. To reuse a file from another job, \
                specify its `size` and `sha256`";
            push(errors, pointer, detail);
            return None;
        }
    };
    if named.is_some_and(|named| named != sha256) {
        push(errors, &format!("{pointer}/sha256"), "doesn't match the content's hash; correct or remove it");
    }
    if raw.size.is_some_and(|named| named != size) {
        push(errors, &format!("{pointer}/size"), "doesn't match the content's length; correct or remove it");
    }
    let file = JobFile { path: path.to_owned(), mode: mode?, size, sha256 };
    (errors.len() == before).then_some(NewFile { file, content })
}

/// Returns what is wrong with a path, if anything.
pub fn path_error(path: &str) -> Option<&'static str> {
    if path.is_empty() {
        return Some("is missing; it must be a relative path, such as `report.py` or `lib/table.py`");
    }
    if path.starts_with('/') {
        return Some("must be relative: files are placed in the job's private directory");
    }
    if path.contains(char::is_control) {
        return Some("must not contain control characters");
    }
    if path.split('/').any(|part| ["", ".", ".."].contains(&part)) {
        return Some("must not contain `.`, `..` or empty components");
    }
    let is_long = path.len() > PATH_BYTES_MAX || path.split('/').any(|part| part.len() > PART_BYTES_MAX);
    is_long.then_some("is too long: the limit is 1000 bytes per path and 255 bytes per component")
}

fn parse_mode(text: &str) -> Option<u32> {
    let is_octal = (3..=4).contains(&text.len()) && text.bytes().all(|digit| (b'0'..=b'7').contains(&digit));
    u32::from_str_radix(text, 8).ok().filter(|mode| is_octal && *mode <= 0o777)
}

/// Decodes base64. Line breaks are allowed, since the program `base64` adds them.
fn decode(text: &str) -> Option<Bytes> {
    let decoded = STANDARD.decode(text).or_else(|_| STANDARD.decode(text.replace(['\n', '\r', ' '], "")));
    decoded.ok().map(Bytes::from)
}

/// Returns the hash of a file's content.
pub fn hash(content: &[u8]) -> FileHash {
    FileHash(digest(&SHA256, content).as_ref().try_into().unwrap_or_default())
}

/// Returns whether two lists give a job the same files. One may have a set where the other names each file, as version 0.7.0 did.
#[must_use]
pub fn are_same_files<'a>(mut one: &'a [JobFile], mut other: &'a [JobFile]) -> bool {
    while let (Some(own), Some(theirs)) = (one.first(), other.first()) {
        let counts = match (own.is_set(), theirs.is_set()) {
            (true, false) => members_at_start(own, other).map(|count| (1, count)),
            (false, true) => members_at_start(theirs, one).map(|count| (count, 1)),
            _ => (own == theirs).then_some((1, 1)),
        };
        let Some((own_count, their_count)) = counts else { return false };
        one = &one[own_count..];
        other = &other[their_count..];
    }
    one.is_empty() && other.is_empty()
}

/// Like [`are_same_files`], for the lists in stored definitions.
#[must_use]
pub fn are_same_lists(one: &Json, other: &Json) -> bool {
    let read = |list: &Json| serde_json::from_str::<Vec<JobFile>>(list.text());
    one == other || matches!((read(one), read(other)), (Ok(one), Ok(other)) if are_same_files(&one, &other))
}

/// Returns the number of files in a set, if `files` begins with exactly those. The hash tells, so the list need not be stored.
fn members_at_start(set: &JobFile, files: &[JobFile]) -> Option<usize> {
    let mut list = String::new();
    let mut count = 0;
    while (list.len() as u64) < set.size {
        list += &line_of(files.get(count)?);
        count += 1;
    }
    (hash(list.as_bytes()) == set.sha256).then_some(count)
}

/// Refuses two files at the same place, and a file where another one needs a folder.
fn check_places(files: &[NewFile], errors: &mut FieldErrors) {
    let mut places: HashMap<&str, usize> = HashMap::new();
    for (index, new) in files.iter().enumerate().filter(|(_, new)| !new.file.is_set()) {
        if let Some(first) = places.insert(&new.file.path, index) {
            push(errors, &format!("/files/{index}/path"), &format!("duplicates the path of /files/{first}"));
        }
    }
    for (index, new) in files.iter().enumerate() {
        let mut folders = new.file.path.match_indices('/').map(|(end, _)| &new.file.path[..end]);
        if let Some(other) = folders.find_map(|folder| places.get(folder)) {
            let detail = format!("treats /files/{other} as a directory, but it is a file; change one of the two paths");
            push(errors, &format!("/files/{index}/path"), &detail);
        }
    }
}

/// Returns the field of the job with the list of its files, if it has any.
pub(super) fn list(payload: &str, files: &[NewFile], is_group: bool, errors: &mut FieldErrors) -> Option<field::Files> {
    if files.is_empty() {
        return None;
    }
    let list: Vec<JobFile> = files.iter().map(|new| new.file.clone()).collect();
    let bytes = list_bytes(&list);
    if bytes > LIST_BYTES_MAX {
        push(errors, "/files", "has paths that exceed 256 KiB in total; put the files in an archive");
    } else if is_group && payload.len() + bytes > ARRAY_PAYLOAD_BYTES_MAX {
        let detail = "is too large for a group: the file list and payload are duplicated for each job, so their combined size is \
            limited to 64 KiB. Put the files in an archive";
        push(errors, "/files", detail);
    }
    Some(field::Files(list))
}
