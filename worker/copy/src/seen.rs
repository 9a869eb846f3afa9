//! The files that the runs of a schedule with `last_success` have taken. A file's time does not tell that: it can arrive
//! long after it was written.
//!
//! The node stores the text: a time, a space, and records in base64. A record is the hash of a file's name and version,
//! and the day on which it was last listed. All files before the time count as taken. Each further line is the hash of a file
//! that the node has added after a scan. A scan can get several such texts, one after the other.

use crate::error::{Kind, Result};
use crate::host;
use crate::store::{Entry, as_folder};
use base64::prelude::{BASE64_STANDARD, Engine};
use relais_formats::{CopySpec, CopyTask, Moment};
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use xxhash_rust::xxh3::xxh3_64;

/// So many records fit into one entry of the journal.
pub(crate) const FILES_MAX: usize = 200_000;
const RECORD_BYTES: usize = 10;
/// A file that is not listed is remembered for so many days, because its share may only be unmounted.
const ABSENT_DAYS_MAX: u16 = 30;
/// No time zone is further ahead. A later time does not make a file young: it is wrong.
pub(crate) const AHEAD_MS_MAX: u64 = 15 * 3_600_000;
pub(crate) const FULL: &str =
    "the source contains more files than a cursor can track, so a new file with an old modification time may be missed";

/// An edit of the source's path. A file that has moved with its folder is not new.
#[derive(Clone)]
pub(crate) struct MovedFolder {
    before: String,
    now: String,
}

impl MovedFolder {
    pub(crate) fn of(task: &CopyTask) -> Option<Self> {
        let cursor = task.cursor.as_ref()?;
        let [before, now] = [cursor.former_path.as_ref()?, cursor.path.as_ref()?].map(|path| path.trim_matches('/'));
        (before != now).then(|| Self { before: before.to_owned(), now: now.to_owned() })
    }

    /// Returns a file as the runs before the edit would have listed it.
    pub(crate) fn former(&self, file: &Entry) -> Option<Entry> {
        let name = match file.name == self.now {
            true => self.before.clone(),
            false => as_folder(&self.before) + file.name.strip_prefix(&as_folder(&self.now))?,
        };
        Some(Entry { name, ..file.clone() })
    }
}

pub(crate) struct Seen {
    moved: Option<MovedFolder>,
    /// All files before this time count as taken.
    floor: UnixMs,
    earlier: BTreeMap<u64, u16>,
    /// The times of the files that `until` leaves to a later run.
    too_young: Range<UnixMs>,
    /// The newest files that the source has and that were taken, with their times.
    taken: BTreeSet<(UnixMs, u64)>,
    has_listed_any: bool,
    /// The time of the newest file for which there was no room.
    dropped: Option<UnixMs>,
    files_max: usize,
    submitted_at: UnixMs,
}

pub(crate) fn hash(file: &Entry) -> u64 {
    xxh3_64(file.stamp().as_bytes())
}

fn decode(text: &str) -> Option<(UnixMs, BTreeMap<u64, u16>)> {
    let (floor, _) = text.split_once(' ')?;
    let mut days = BTreeMap::<u64, u16>::new();
    let mut note = |hash: u64, day: u16| {
        let last = days.entry(hash).or_default();
        *last = day.max(*last);
    };

    for line in text.lines() {
        let Some((_, records)) = line.split_once(' ') else {
            note(u64::from_str_radix(line, 16).ok()?, day_of(host::now()));
            continue;
        };
        let records = BASE64_STANDARD.decode(records.trim_end()).ok()?;
        for [hash @ .., high, low] in records.as_chunks::<RECORD_BYTES>().0 {
            note(u64::from_be_bytes(*hash), u16::from_be_bytes([*high, *low]));
        }
    }
    Some((UnixMs(floor.parse().ok()?), days))
}

fn day_of(time: UnixMs) -> u16 {
    (time.0 / 86_400_000) as u16
}

impl Seen {
    /// Returns `None` if the copy goes by times.
    pub(crate) fn of(task: &CopyTask, spec: &CopySpec) -> Result<Option<Self>> {
        let Some(text) = task.seen.as_deref().filter(|_| spec.remembers_files()) else { return Ok(None) };
        let window = spec.filter.window(task);
        let end = if matches!(spec.filter.until, Some(Moment::At(_))) {
            UnixMs(u64::MAX)
        } else {
            host::now().plus(AHEAD_MS_MAX)
        };
        // Runs that knew only times may have come before.
        let stored = Self::read(text, window.start, task.submitted_at)?;
        Ok(Some(Self { too_young: window.end..end, ..stored.with_moved(MovedFolder::of(task)) }))
    }

    pub(crate) fn with_moved(self, moved: Option<MovedFolder>) -> Self {
        Self { moved, ..self }
    }

    /// Reads a stored list. If there is none yet, all files before `first_floor` count as taken.
    pub(crate) fn read(text: &str, first_floor: UnixMs, submitted_at: UnixMs) -> Result<Self> {
        let (floor, earlier) = if text.is_empty() { Some((first_floor, BTreeMap::new())) } else { decode(text) }
            .ok_or_else(|| {
                Kind::Fatal.because(
                    "the schedule's list of copied files can't be read; make sure that all nodes run the \
                    same version",
                )
            })?;
        Ok(Self {
            moved: None,
            floor,
            earlier,
            too_young: UnixMs(0)..UnixMs(0),
            taken: BTreeSet::new(),
            has_listed_any: false,
            dropped: None,
            files_max: FILES_MAX,
            submitted_at,
        })
    }

    pub(crate) fn was_taken(&self, file: &Entry) -> bool {
        let former = self.moved.as_ref().and_then(|moved| moved.former(file));
        let is_listed = [file].into_iter().chain(&former).any(|file| self.earlier.contains_key(&hash(file)));
        is_listed || file.modified.is_some_and(|time| time < self.floor)
    }

    /// Returns whether this run takes a file.
    pub(crate) fn is_due(&self, file: &Entry) -> bool {
        !self.was_taken(file) && file.modified.is_none_or(|time| !self.too_young.contains(&time))
    }

    /// Call it for each file that is listed.
    pub(crate) fn keep_if_taken(&mut self, file: &Entry) {
        self.has_listed_any = true;
        if self.was_taken(file) {
            self.add(file);
        }
    }

    pub(crate) fn add(&mut self, file: &Entry) {
        self.taken.insert((file.modified.unwrap_or(UnixMs(u64::MAX)), hash(file)));
        if self.taken.len() > self.files_max {
            self.dropped = self.dropped.max(self.taken.pop_first().map(|(time, _)| time));
        }
    }

    pub(crate) fn forget(&mut self, hash: u64) {
        self.earlier.remove(&hash);
    }

    /// Returns whether there are more files than it can remember.
    pub(crate) fn is_full(&self) -> bool {
        self.dropped.is_some()
    }

    /// Returns the text for the next run. Only a run that has succeeded may let older files count as taken.
    pub(crate) fn encode(&self, has_succeeded: bool) -> String {
        let floor = match self.dropped {
            Some(time) if has_succeeded => time.min(self.submitted_at).plus(1).max(self.floor),
            // An empty share says nothing about the files before the floor.
            None if self.has_listed_any => UnixMs(0),
            _ => self.floor,
        };
        let today = day_of(self.submitted_at);
        let mut records: BTreeMap<u64, u16> = self.taken.iter().map(|(_, hash)| (*hash, today)).collect();
        for (hash, day) in self.earlier.iter().filter(|(_, day)| today.saturating_sub(**day) <= ABSENT_DAYS_MAX) {
            if records.len() < self.files_max {
                records.entry(*hash).or_insert(*day);
            }
        }
        let bytes = records.iter().flat_map(|(hash, day)| hash.to_be_bytes().into_iter().chain(day.to_be_bytes()));
        format!("{} {}\n", floor.0, BASE64_STANDARD.encode(bytes.collect::<Vec<_>>()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(time: u64) -> Entry {
        Entry { name: time.to_string(), modified: Some(UnixMs(time)), ..Entry::default() }
    }

    /// Lists files with these times on a day, with room for two. Returns those that were due, and the next text.
    fn run(text: &str, day: u64, times: &[u64]) -> (Vec<u64>, String) {
        let mut seen = Seen { files_max: 2, ..Seen::read(text, UnixMs(0), UnixMs(day * 86_400_000)).unwrap() };
        times.iter().for_each(|time| seen.keep_if_taken(&file(*time)));
        let due: Vec<u64> = times.iter().copied().filter(|time| seen.is_due(&file(*time))).collect();
        due.iter().for_each(|time| seen.add(&file(*time)));
        (due, seen.encode(true))
    }

    #[test]
    fn the_oldest_files_are_known_by_their_time_if_there_is_no_room() {
        let (due, text) = run("0 ", 1, &[10, 20, 30]);
        assert_eq!(due, [10, 20, 30]);
        let (_, text) = run(&text, 1, &[]);
        assert_eq!(run(&text, 1, &[10, 15, 20, 30, 40]).0, [15, 40]);
    }

    #[test]
    fn a_file_that_is_gone_is_forgotten_after_a_month() {
        let (_, text) = run("0 ", 1, &[10]);
        let due_after_gap = |day| run(&run(&text, day, &[]).1, day, &[10]).0;
        assert_eq!([due_after_gap(31), due_after_gap(32)], [vec![], vec![10]]);
    }
}
