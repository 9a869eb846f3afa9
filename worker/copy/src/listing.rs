//! A sorted list of files that moves to temporary files when it outgrows its memory.

use crate::error::{Error, Result};
use crate::host;
use crate::store::Entry;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;

const MEMORY: usize = 6 << 20;

/// The place of a file in the fixed order. Names that differ only by case are neighbours.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Key {
    pub(crate) folded: String,
    /// The path below the target's folder.
    pub(crate) name: String,
}

impl Key {
    pub(crate) fn new(name: &str) -> Self {
        Self { folded: name.to_lowercase(), name: name.to_owned() }
    }
}

#[derive(Default)]
pub(crate) struct Listing {
    /// By key and name. An entry that is added twice counts once.
    recent: BTreeMap<(Key, String), Entry>,
    recent_bytes: usize,
    file: Option<File>,
    /// The sorted runs in the file.
    runs: Vec<Range<u64>>,
}

impl Listing {
    pub(crate) fn add(&mut self, name: &str, entry: Entry) -> Result<()> {
        self.insert(Key::new(name), entry)
    }

    /// Sorts the files by their modification times, and those with the same time by name.
    pub(crate) fn oldest_first(self) -> Result<Self> {
        let (mut sorted, mut files) = (Self::default(), self.cursor()?);
        while let Some((Key { folded, name }, entry)) = files.pop()? {
            let time = entry.modified.map_or(0, |time| time.0);
            sorted.insert(Key { folded: format!("{time:020} {folded}"), name }, entry)?;
        }
        Ok(sorted)
    }

    fn insert(&mut self, key: Key, entry: Entry) -> Result<()> {
        self.recent_bytes += 400 + 2 * (key.name.len() + entry.name.len());
        self.recent.insert((key, entry.name.clone()), entry);
        if self.recent_bytes > MEMORY {
            let file = self.file.take().map_or_else(host::scratch_file, Ok)?;
            self.spill(&file).map_err(Error::scratch)?;
            self.file = Some(file);
        }
        Ok(())
    }

    fn spill(&mut self, file: &File) -> io::Result<()> {
        let mut out = BufWriter::new(file);
        for ((key, _), entry) in std::mem::take(&mut self.recent) {
            serde_json::to_writer(&mut out, &(key, entry))?;
            out.write_all(b"\n")?;
        }
        out.flush()?;
        self.runs.push(self.runs.last().map_or(0, |run| run.end)..file.metadata()?.len());
        self.recent_bytes = 0;
        Ok(())
    }

    pub(crate) fn cursor(&self) -> Result<Cursor<'_>> {
        let recent = self.recent.iter().map(|((key, _), entry)| Ok((key.clone(), entry.clone())));
        let mut cursor = Cursor { heads: BTreeMap::new() };
        cursor.advance(Box::new(recent))?;
        if let Some(file) = &self.file {
            for range in self.runs.iter().cloned() {
                let lines = BufReader::with_capacity(2 << 10, Section { file, range }).lines();
                cursor.advance(Box::new(lines.map(|line| Ok(serde_json::from_str(&line?)?))))?;
            }
        }
        Ok(cursor)
    }
}

struct Section<'a> {
    file: &'a File,
    range: Range<u64>,
}

impl Read for Section<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = buffer.len().min((self.range.end - self.range.start) as usize);
        self.file.read_exact_at(&mut buffer[..length], self.range.start)?;
        self.range.start += length as u64;
        Ok(length)
    }
}

type Run<'a> = Box<dyn Iterator<Item = io::Result<(Key, Entry)>> + 'a>;

/// Merges the runs of a listing.
pub(crate) struct Cursor<'a> {
    heads: BTreeMap<(Key, String), (Entry, Run<'a>)>,
}

impl<'a> Cursor<'a> {
    fn advance(&mut self, mut run: Run<'a>) -> Result<()> {
        while let Some((key, entry)) = run.next().transpose().map_err(Error::scratch)? {
            if let std::collections::btree_map::Entry::Vacant(place) = self.heads.entry((key, entry.name.clone())) {
                place.insert((entry, run));
                break;
            }
        }
        Ok(())
    }

    pub(crate) fn peek(&self) -> Option<&Key> {
        self.heads.first_key_value().map(|((key, _), _)| key)
    }

    pub(crate) fn pop(&mut self) -> Result<Option<(Key, Entry)>> {
        let Some(((key, _), (entry, run))) = self.heads.pop_first() else { return Ok(None) };
        self.advance(run)?;
        Ok(Some((key, entry)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_that_outgrows_its_memory_is_sorted_and_has_no_duplicates() {
        let (mut listing, name) = (Listing::default(), |number: u32| format!("{number:05}"));
        for number in (0..40_000).map(|index| index * 7_919 % 30_000) {
            listing.add(&name(number), Entry { name: name(number), ..Entry::default() }).unwrap();
        }
        assert!(listing.runs.len() > 1);
        let mut cursor = listing.cursor().unwrap();
        assert!(std::iter::from_fn(|| cursor.pop().unwrap()).map(|(_, entry)| entry.name).eq((0..30_000).map(name)));
    }
}
