//! Recognises a file that was sent again, archived or extended, by its name and its contents.
//!
//! Each name has a history in `relais_loaded_files`. So does each path, because several directories may use the same name.
//! A version has two rows there. The first is the history's prefix, a sequence number and the file's size, so the latest version
//! is the history's highest row. The second is a hash of that row and of the contents. A JSON array doesn't grow
//! at its very end, so it gets a third row for its contents up to the last item.

use super::Loader;
use crate::error::{Error, Result};
use crate::format::Reader;
use crate::row::Row;
use relais_formats::FileType;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::fs::FileExt;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

/// Together, these fill the 32 characters of a row.
const PREFIX_DIGITS: usize = 14;
const NUMBER_DIGITS: usize = 7;
const SIZE_DIGITS: usize = 11;
/// How far from the end of a JSON file its last item is looked for.
const JSON_TAIL_BYTES: u64 = 1_024;
const ROWS_PER_KEEP_ALIVE: u64 = 100_000;

/// A file that an incremental load has downloaded.
pub struct Delivery {
    /// The key of the load's cursor.
    pub key: String,
    /// Its path below the connection's root.
    pub path: String,
    /// The name that errors use.
    pub shown_name: String,
    /// The names and values of its folders like `country=DE`.
    pub partition: Vec<(String, Option<String>)>,
    /// Its modification time in ms.
    pub modified: Option<u64>,
    /// Set if the rows of earlier files were removed from the table, so that the file is needed in any case.
    pub is_needed_again: bool,
}

/// The latest version of a name or a path.
struct History {
    prefix: String,
    /// Zero if there is no version yet.
    number: u64,
    size: u64,
}

impl History {
    fn row(&self) -> String {
        format!("{}{:0NUMBER_DIGITS$}{:0SIZE_DIGITS$}", self.prefix, self.number, self.size)
    }

    fn contents_row(&self, digest: u128) -> String {
        hashed(&format!("{}\n{digest}", self.row()))
    }

    fn items_row(&self, digest: u128) -> String {
        hashed(&format!("{}\nitems {digest}", self.row()))
    }

    fn next(&self, size: u64) -> Self {
        let size = size.min(10_u64.pow(SIZE_DIGITS as u32) - 1);
        Self { prefix: self.prefix.clone(), number: self.number + 1, size }
    }

    fn next_rows(&self, size: u64, digest: u128) -> [String; 2] {
        let next = self.next(size);
        [next.row(), next.contents_row(digest)]
    }
}

fn hashed(text: &str) -> String {
    format!("{:032x}", xxh3_128(text.as_bytes()))
}

fn hasher_after(file: &File, length: u64) -> io::Result<Xxh3> {
    const CHUNK: u64 = 256 << 10;
    let (mut hasher, mut buffer) = (Xxh3::new(), vec![0; length.min(CHUNK) as usize]);
    for offset in (0..length).step_by(CHUNK as usize) {
        let chunk = &mut buffer[..CHUNK.min(length - offset) as usize];
        file.read_exact_at(chunk, offset)?;
        hasher.update(chunk);
    }
    Ok(hasher)
}

fn digest_of(file: &File, length: u64) -> io::Result<u128> {
    Ok(hasher_after(file, length)?.digest128())
}

/// The start of a JSON file, up to a closing brace that may end an item.
struct Items {
    length: u64,
    digest: u128,
    /// Whether the array ends here.
    is_last: bool,
}

/// Returns the places shortly before `end` at which an item may end.
fn item_ends(file: &File, end: u64) -> io::Result<Vec<Items>> {
    let start = end.saturating_sub(JSON_TAIL_BYTES);
    let mut hasher = hasher_after(file, start)?;
    let mut tail = vec![0; (end - start) as usize];
    file.read_exact_at(&mut tail, start)?;

    let mut ends = Vec::new();
    for (index, byte) in tail.iter().enumerate() {
        hasher.update(&[*byte]);
        if *byte == b'}' {
            let is_last = tail[index + 1..].trim_ascii_start().starts_with(b"]");
            ends.push(Items { length: start + index as u64 + 1, digest: hasher.digest128(), is_last });
        }
    }
    Ok(ends)
}

impl Loader {
    /// Loads what is new in a file. Returns `false` if the file only repeats an earlier delivery.
    ///
    /// # Errors
    /// Like [`Loader::load`], and if a row that was appended earlier has changed.
    pub fn load_delivery(
        &mut self,
        delivery: &Delivery,
        mut file: File,
        scratch_file: fn() -> Result<File>,
    ) -> Result<bool> {
        let Delivery { key, path, shown_name, partition, .. } = delivery;
        // A folder like `country=DE` adds a value to each row, so it belongs to the name.
        let folders = serde_json::json!(partition);
        let name = format!("name {key}\n{folders}\n{}", path.rsplit('/').next().unwrap_or(path));
        let [of_path, of_name] = self.histories([&format!("path {key}\n{path}"), &name])?;

        let size = file.metadata()?.len();
        let digest = digest_of(&file, size)?;
        // A move keeps the time, which identifies an archived version even if it is no longer the latest.
        let original = delivery.modified.map(|time| hashed(&format!("{name}\n{digest}\n{time}")));
        let mut beginnings = Vec::new();
        for history in [&of_path, &of_name].into_iter().filter(|history| history.number > 0 && history.size <= size) {
            let digest = if history.size == size { digest } else { digest_of(&file, history.size)? };
            beginnings.push((history.contents_row(digest), history.size));
        }

        let wanted = beginnings.iter().map(|(row, _)| row).chain(&original).cloned().collect();
        let known = self.known_files(&wanted)?;
        let is_original = original.as_ref().is_some_and(|row| known.contains(row));
        let known_sizes = beginnings.iter().filter(|(row, _)| known.contains(row)).map(|(_, size)| *size);
        let loaded_bytes = known_sizes.chain(is_original.then_some(size)).max().filter(|_| !delivery.is_needed_again);
        let is_repeat = loaded_bytes == Some(size);

        let mut rows = BTreeSet::from(of_path.next_rows(size, digest));
        rows.extend(original.filter(|_| !is_original));
        if !is_repeat {
            rows.extend(of_name.next_rows(size, digest));
            let mut loaded_part = None;
            let mut loaded = loaded_bytes.filter(|length| *length > 0).map(|length| (length, String::new()));
            if self.spec.format.kind == FileType::Json {
                let last_item = item_ends(&file, size)?.into_iter().rfind(|items| items.is_last);
                rows.extend(last_item.map(|items| of_name.next(size).items_row(items.digest)));
                if loaded.is_none() && !delivery.is_needed_again && of_name.size < size {
                    loaded = self.loaded_items(&file, &of_name)?;
                }
            }

            // An upsert can safely repeat the old rows.
            if let Some((length, closing)) = loaded.filter(|_| self.mapping.key.is_empty()) {
                file.rewind()?;
                io::copy(&mut (&file).take(length).chain(closing.as_bytes()), loaded_part.insert(scratch_file()?))?;
            }
            self.load_after(Some(shown_name), partition, file, loaded_part)?;
        }
        if let Some(files) = &self.loaded_files {
            files.insert(&mut *self.session, rows)?;
        }
        Ok(!is_repeat)
    }

    /// Returns the length of the items with which a JSON array still begins, and the text that would close it there.
    fn loaded_items(&mut self, file: &File, latest: &History) -> Result<Option<(u64, String)>> {
        let ends = item_ends(file, latest.size)?;
        let known = self.known_files(&ends.iter().map(|items| latest.items_row(items.digest)).collect())?;
        let loaded = ends.iter().find(|items| known.contains(&latest.items_row(items.digest)));
        Ok(loaded.map(|items| (items.length, format!("]{}", "}".repeat(self.spec.format.path.len())))))
    }

    fn histories(&mut self, subjects: [&str; 2]) -> Result<[History; 2]> {
        let prefixes = subjects.map(|subject| hashed(subject)[..PREFIX_DIGITS].to_owned());
        let bound = |prefix: &str, digit: &str| prefix.to_owned() + &digit.repeat(NUMBER_DIGITS + SIZE_DIGITS);
        let ranges = prefixes.each_ref().map(|prefix| bound(prefix, "0")..=bound(prefix, "9"));
        let highest = match &self.loaded_files {
            Some(files) => files.highest(&mut *self.session, &ranges)?,
            None => Vec::new(),
        };

        Ok(prefixes.map(|prefix| {
            let latest = highest.iter().find_map(|row| {
                let (number, size) = row.strip_prefix(&prefix)?.split_at_checked(NUMBER_DIGITS)?;
                number.parse().ok().zip(size.parse().ok())
            });
            let (number, size) = latest.unwrap_or_default();
            History { prefix, number, size }
        }))
    }

    /// Advances the reader of a file past the rows that its earlier version had.
    pub(super) fn skip_loaded_rows(&mut self, whole: &mut dyn Reader, earlier: &mut dyn Reader) -> Result<()> {
        let (mut old, mut new) = (Row::default(), Row::default());
        while let Some(line) = earlier.read(&mut old)? {
            // A later line of NDJSON can add a column, which is NULL in these rows.
            if whole.read(&mut new)?.is_none() || !old.values().flatten().eq(new.values().flatten()) {
                return Err(Error::Fatal(format!(
                    "the file has grown since it was loaded, and line {line} was loaded before it was complete. Correct \
                     that row in the table, and replace the file with one that has only the later rows. If the file \
                     is a new delivery, rename it"
                )));
            }
            if line % ROWS_PER_KEEP_ALIVE == 0 {
                self.keep_alive()?;
            }
        }
        Ok(())
    }
}
