//! Records the file versions that a copy reads, and tells a later move or delete which files its run has read.
//!
//! A record is a time, a space, and hashes in base64. The copy deliberately ignored the files before that time. Each hash
//! covers a file's path and its [version](Entry::version).

use crate::error::{Error, Kind, Result};
use crate::host;
use crate::seen::FILES_MAX;
use crate::store::{Entry, as_folder, is_hidden};
use base64::prelude::{BASE64_STANDARD, Engine};
use relais_formats::{
    CopyReading, CopySpec, CopyTask, FileType, FilesSpec, KnownFile, ListReading, Payload, READING_VARIABLE, Readings,
};
use relais_protocol::time::UnixMs;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::xxh3_64;

/// Why a file is neither moved nor deleted.
pub(crate) const UNREAD: &str = "unread";

fn key_of(file: &Entry) -> u64 {
    xxh3_64(format!("{}\n{}", file.name, file.version()).as_bytes())
}

/// Fails if `file` has replaced the version that started the run.
pub(crate) fn require_version(task: &CopyTask, file: &Entry) -> Result<()> {
    match &task.inbox.required {
        Some(required) if required.path == file.name && required.version != file.version() => Err(Kind::Fatal.because(
            "the file was replaced before this run could read it. The new version gets its own run; ask the sender \
             whether the earlier version is still needed",
        )),
        _ => Ok(()),
    }
}

/// Collects the versions that one attempt reads, if a later step needs them.
pub(crate) struct Recorder(Option<RefCell<BTreeSet<u64>>>);

impl Recorder {
    pub(crate) fn of(task: &CopyTask) -> Self {
        Self(task.records_reading.then(RefCell::default))
    }

    pub(crate) fn add(&self, file: &Entry) {
        // A file for which there is no room looks unread, so it stays where it is.
        if let Some(keys) = self.0.as_ref().filter(|keys| keys.borrow().len() < FILES_MAX) {
            keys.borrow_mut().insert(key_of(file));
        }
    }

    /// Hands the record to the node. The copy ignored the files that are older than `since`.
    pub(crate) fn save(&self, since: UnixMs) -> Result<()> {
        let Some(keys) = &self.0 else { return Ok(()) };
        let bytes: Vec<u8> = keys.borrow().iter().flat_map(|key| key.to_be_bytes()).collect();
        let record = format!("{} {}\n", since.0, BASE64_STANDARD.encode(bytes));
        host::write_text(READING_VARIABLE, &record).map_err(Error::scratch)
    }
}

fn decode(record: &str) -> Option<(UnixMs, Vec<u64>)> {
    let (since, keys) = record.split_once(' ')?;
    let bytes = BASE64_STANDARD.decode(keys.trim_end()).ok()?;
    let keys = bytes.as_chunks().0.iter().copied().map(u64::from_be_bytes);
    Some((UnixMs(since.parse().ok()?), keys.collect()))
}

fn unreadable() -> Error {
    Kind::Fatal.because("can't tell which files the earlier steps read; retry the run from the step that reads them")
}

/// An earlier copy. Each `verdict` is `None` for a file that the step wasn't meant to read.
struct EarlierCopy<'a> {
    reading: &'a CopyReading,
    spec: CopySpec,
    since: UnixMs,
    keys: BTreeSet<u64>,
}

impl<'a> EarlierCopy<'a> {
    fn of(reading: &'a CopyReading) -> Result<Self> {
        let Payload::Copy(spec) = Payload::parse(&reading.payload)? else { return Err(unreadable()) };
        let mut copy = Self { reading, spec, since: UnixMs(0), keys: BTreeSet::new() };
        for record in &reading.records {
            let (since, keys) = decode(record).ok_or_else(unreadable)?;
            copy.since = since;
            copy.keys.extend(keys);
        }
        Ok(copy)
    }

    fn verdict(&self, file: &Entry) -> Option<bool> {
        let below = file.name.strip_prefix(&as_folder(&self.reading.path));
        // A load ignores hidden files. That is right for `_SUCCESS`, but `_4.csv` has rows that nobody has loaded.
        let is_marker = |name| self.spec.load().is_some() && is_hidden(name) && FileType::of(name).is_none();
        let takes = |name| self.spec.filter.takes(name) && !is_marker(name);
        let is_too_old = file.modified.is_some_and(|time| time < self.since);
        if is_too_old || !below.is_none_or(takes) {
            return None;
        }

        Some(match self.reading.records.is_empty() {
            true => file.modified <= Some(self.reading.started_at),
            false => self.keys.contains(&key_of(file)),
        })
    }
}

struct EarlierList<'a> {
    reading: &'a ListReading,
    spec: FilesSpec,
}

impl<'a> EarlierList<'a> {
    fn of(reading: &'a ListReading) -> Result<Self> {
        let Payload::Files(spec) = Payload::parse(&reading.payload)? else { return Err(unreadable()) };
        Ok(Self { reading, spec })
    }

    fn verdict(&self, file: &Entry) -> Option<bool> {
        if let Some(version) = self.reading.versions.get(&file.name) {
            return Some(*version == file.version());
        }
        let since = self.spec.window(self.reading.submitted_at).map(|window| window.start);
        (self.spec.takes(&file.name) && file.modified >= since).then_some(false)
    }
}

/// The files that a run read before the current step.
pub(crate) struct ReadFiles<'a> {
    /// By the path of their source, without a slash at the end.
    copies: BTreeMap<&'a str, Vec<EarlierCopy<'a>>>,
    lists: Vec<EarlierList<'a>>,
    trigger: Option<&'a KnownFile>,
}

impl<'a> ReadFiles<'a> {
    pub(crate) fn of(readings: &'a Readings) -> Result<Self> {
        let mut copies = BTreeMap::<_, Vec<_>>::new();
        for reading in &readings.copies {
            copies.entry(reading.path.trim_end_matches('/')).or_default().push(EarlierCopy::of(reading)?);
        }
        let lists = readings.lists.iter().map(EarlierList::of).collect::<Result<_>>()?;
        Ok(Self { copies, lists, trigger: readings.trigger.as_ref() })
    }

    /// Returns whether the run was meant to read this file, but didn't read this version. Any other file is the author's to remove.
    ///
    /// A copy is the best evidence, because the file may have been replaced between a listing and the copy.
    pub(crate) fn has_missed(&self, file: &Entry) -> bool {
        let folders = file.name.match_indices('/').map(|(slash, _)| &file.name[..slash]);
        let sources = folders.chain(["", &file.name]).filter_map(|path| self.copies.get(path)).flatten();

        let was_copied = sources.filter_map(|copy| copy.verdict(file)).min();
        let was_listed = || self.lists.iter().filter_map(|list| list.verdict(file)).max();
        let is_trigger = || self.trigger.filter(|own| own.path == file.name).map(|own| own.version == file.version());
        was_copied.or_else(was_listed).or_else(is_trigger) == Some(false)
    }
}
