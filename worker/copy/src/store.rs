//! What a copy needs from its two ends. All names are paths below the root of the connection.

pub(crate) mod azure;
mod entra;
pub(crate) mod folders;
pub(crate) mod http;
mod index;
pub(crate) mod local;
mod retry;
pub(crate) mod s3;
pub(crate) mod sftp;
mod ssh;
mod web;

use crate::error::{Kind, Result};
use crate::throttle::Throttle;
use async_trait::async_trait;
use bytes::Bytes;
use relais_formats::{Secret, Secrets, Verify};
use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

/// The usual size of a part. Files up to this size are written at once.
pub(crate) const PART: u64 = 8 << 20;
/// How the name of an export's marker begins.
pub(crate) const EXPORT_MARKER: &str = ".relais-export-";
/// The age from which what another job left behind is removed.
const LEFTOVER_AGE_MS: u64 = 7 * 86_400_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Type {
    #[default]
    File,
    Folder,
    /// A folder that may not be listed.
    Unreadable,
    /// A symbolic link, a device, a pipe or a socket.
    Special,
}

/// What a store knows about a name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) kind: Type,
    pub(crate) size: u64,
    pub(crate) modified: Option<UnixMs>,
    /// With the size, this tells versions apart: an ETag, or the exact time.
    pub(crate) tag: String,
    pub(crate) mode: Option<u32>,
    /// Whether the store shows this file only after it is fully written, as S3 does. Other files may still be growing.
    #[serde(default)]
    pub(crate) appears_whole: bool,
}

impl Entry {
    pub(crate) fn is_version_of(&self, other: &Self) -> bool {
        (self.size, &self.tag) == (other.size, &other.tag)
    }

    /// Tells versions apart across requests. Some stores report the tag and the fraction of a second differently in a listing than
    /// for a single file, so it covers neither.
    pub(crate) fn version(&self) -> String {
        let seconds = self.modified.map_or(0, |time| time.0 / 1_000);
        format!("{:08x}", xxh3_64(format!("{} {seconds}", self.size).as_bytes()) >> 32)
    }

    /// Identifies this version of this file.
    pub(crate) fn stamp(&self) -> String {
        short_hash(&format!("{}\n{}\n{}", self.name, self.size, self.tag))
    }
}

/// What every store of an attempt is opened with.
#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) secrets: Secrets,
    pub(crate) timeout: Duration,
    pub(crate) verify: Verify,
    /// Identifies the job and the shard.
    pub(crate) owner: String,
    pub(crate) fence: u64,
    /// When the first attempt began, if this is a later one.
    pub(crate) resumes: Option<UnixMs>,
}

impl Settings {
    pub(crate) fn secret(&self, Secret(name): &Secret) -> Result<&str> {
        let value = self.secrets.get(name).map(|value| value.trim_end_matches(['\r', '\n']));
        value.ok_or_else(|| {
            Kind::Fatal.because(format!("the secret {name} is missing; run `relais secrets set {name}`"))
        })
    }

    /// Returns a secret that goes into a header or a URL.
    fn token(&self, secret: &Secret) -> Result<String> {
        let value = self.secret(secret)?.trim();
        if !value.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(Kind::Fatal.because(format!(
                "the secret {} must contain only printable ASCII characters and no \
                spaces; set it again",
                secret.0
            )));
        }
        Ok(value.to_owned())
    }
}

/// What was compared to verify a file, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Proof {
    Size,
    Md5,
    ReadBack,
}

/// An open end: as a source, and as a store unless it is a web server.
pub(crate) type Opened = (Arc<dyn Source>, Option<Arc<dyn Store>>);

/// Receives a listing.
pub(crate) trait Visitor: Send {
    /// Returns whether the content of a folder matters.
    fn enters(&self, folder: &str) -> bool;
    fn visit(&mut self, entry: Entry) -> Result<()>;
}

/// Something that files can be read from.
#[async_trait]
pub(crate) trait Source: Send + Sync {
    /// Checks that the store answers and accepts the credentials.
    async fn check(&self, folder: &str) -> Result<()>;
    async fn stat(&self, name: &str) -> Result<Entry>;
    /// Lists all but the folders below `folder`, in any order. `folder` is empty or ends with a slash.
    async fn list(&self, _folder: &str, _visitor: &mut dyn Visitor) -> Result<()> {
        Err(Kind::Fatal.because("the source is a single file, not a directory; check the path"))
    }
    /// Reads a range of exactly this version of a file.
    async fn read(&self, file: &Entry, range: Range<u64>, throttle: &Arc<Throttle>) -> Result<Bytes>;
    /// Returns a file with its real size, for a read. Some servers list every file as empty.
    async fn measured(&self, file: &Entry) -> Result<Entry> {
        Ok(file.clone())
    }
    /// Closes the files that were read to their end. A mailbox counts a file as fetched only then.
    async fn close_files(&self) {}
}

/// A source that can also write and delete.
#[async_trait]
pub(crate) trait Store: Source {
    /// Returns the address of the root, with a slash at the end.
    fn address(&self) -> String;
    /// Checks that the store can hold a name. The error is the rest of a sentence that begins with "the name".
    fn check_name(&self, name: &str) -> std::result::Result<(), &'static str>;
    /// Returns whether `own` is a copy of this version of `source`, without reading them.
    async fn is_copy(&self, own: &Entry, source: &Entry) -> Result<bool>;
    /// Writes a whole file.
    async fn put(&self, name: &str, source: &Entry, data: Bytes, throttle: &Arc<Throttle>) -> Result<Proof>;
    fn part_size(&self, file_size: u64) -> u64;
    /// Begins to write a file in parts, or continues the work of an earlier attempt.
    async fn begin<'a>(&'a self, name: &'a str, source: &'a Entry) -> Result<Box<dyn Upload + 'a>>;
    async fn delete(&self, name: &str) -> Result<()>;
    /// Removes the folders between `top` and `name` that are empty.
    async fn prune(&self, _top: &str, _name: &str) {}
    /// Makes the names of all written files durable.
    async fn flush(&self) -> Result<()> {
        Ok(())
    }
    /// Removes unfinished files: those of this job, and old ones of other jobs.
    async fn sweep(&self, _keep_resumable: bool) {}
}

/// A file that is written in parts, and is invisible until it is finished.
#[async_trait]
pub(crate) trait Upload: Send + Sync {
    /// Returns whether an earlier attempt has stored this part.
    fn has(&self, part: u64) -> bool;
    /// Returns the id of the upload if the store can't tell which source its parts came from.
    fn id(&self) -> Option<&str> {
        None
    }
    /// Compares a stored part of an upload that has an id with the source.
    async fn matches(&self, _part: u64, _data: Bytes) -> bool {
        false
    }
    async fn write(&self, part: u64, data: Bytes, throttle: &Arc<Throttle>) -> Result<()>;
    async fn finish(&self) -> Result<Proof>;
    /// Removes the parts, where the store allows it.
    async fn abort(&self) {}
}

pub(crate) fn short_hash(text: &str) -> String {
    format!("{:016x}", xxh3_64(text.as_bytes()))
}

/// How the names of the files with a load's bad rows begin.
pub(crate) const BAD_ROWS: &str = "_bad-rows-";

/// Returns whether a file is the empty one with which a copy tries an end.
pub(crate) fn is_marker(name: &str) -> bool {
    let name = split(name).1.to_lowercase();
    name.starts_with(".relais-") && name.contains("-probe-") && name.ends_with(".partial")
}

/// Returns whether a file is the empty one that says which export owns a folder.
pub(crate) fn is_export_marker(name: &str) -> bool {
    split(name).1.starts_with(EXPORT_MARKER)
}

/// Returns whether a load ignores this path below its folder.
pub(crate) fn is_hidden(name: &str) -> bool {
    name.split('/').any(|part| part.starts_with(['.', '_']))
}

/// Splits a path into its folder, with the slash, and its last part.
pub(crate) fn split(name: &str) -> (&str, &str) {
    name.split_at(name.rfind('/').map_or(0, |slash| slash + 1))
}

/// Adds a slash to a path that is not empty and has none at its end.
pub(crate) fn as_folder(path: &str) -> String {
    if path.is_empty() || path.ends_with('/') { path.to_owned() } else { format!("{path}/") }
}

/// Returns the bytes that a part of a file covers.
pub(crate) fn part_range(part: u64, part_size: u64, file_size: u64) -> Range<u64> {
    file_size.min(part * part_size)..file_size.min((part + 1) * part_size)
}
