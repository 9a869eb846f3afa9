//! Remembers the newest rows that a cursor has passed.
//!
//! A row can be written with a value that the cursor has already reached: within the same second or day, by a slow transaction,
//! behind a row with a wrong time, or with NULL. So each run reads the newest rows again, and copies those that it doesn't
//! recognize. This works the same way for every type of column.
//!
//! Every copied row above the edge is remembered, even while the source lacks it. A table that is reloaded, or a join that
//! misses some rows for one run, would otherwise look full of late rows afterwards.

use crate::error::{Error, Result};
use crate::row::Row;
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::Xxh3Default;

/// Together, these limits keep the stored text below the 64 KiB of a MySQL `text` column.
pub(super) const ROWS_MAX: u64 = 5_000;
pub(super) const NULL_ROWS_MAX: u64 = 500;
/// One run remembers fewer rows than fit, so that the next few rows don't push all of them out.
pub(super) const GENERATION_ROWS_MAX: u64 = 4_000;
/// Small runs share a generation, because each one stores a mark.
const GENERATION_ROWS_MIN: usize = 500;

/// Identifies a version of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fingerprint {
    /// Hashes the cursor column and the primary key. Without a key, all rows with the same value share it.
    identity: u32,
    content: u32,
}

impl Fingerprint {
    /// `identity` lists the positions of the cursor column and of the primary key.
    pub(super) fn of(row: &Row, identity: &[usize]) -> Self {
        Self { identity: hash(identity.iter().map(|at| row.value(*at))), content: hash(row.values()) }
    }
}

pub(super) fn hash<'a>(values: impl Iterator<Item = Option<&'a str>>) -> u32 {
    let mut hasher = Xxh3Default::new();
    for value in values {
        // The length separates the values, and NULL from an empty string.
        hasher.update(&value.map_or(u64::MAX, |text| text.len() as u64).to_le_bytes());
        hasher.update(value.unwrap_or_default().as_bytes());
    }
    hasher.digest() as u32
}

/// Counts equal rows, which a table without a key can have.
pub(super) type Rows = BTreeMap<Fingerprint, u64>;

pub(super) fn counted(all: impl IntoIterator<Item = Fingerprint>) -> Rows {
    let mut rows = Rows::new();
    all.into_iter().for_each(|row| *rows.entry(row).or_default() += 1);
    rows
}

/// Removes one such row, and returns whether there was one.
pub(super) fn take(rows: &mut Rows, row: Fingerprint) -> bool {
    rows.get_mut(&row).filter(|count| **count > 0).map(|count| *count -= 1).is_some()
}

/// A list of fingerprints, which is stored in base 64.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct Fingerprints(pub(super) Vec<Fingerprint>);

impl From<Fingerprints> for String {
    fn from(Fingerprints(mut rows): Fingerprints) -> Self {
        // A fixed order gives the same text if nothing has changed, and then nothing needs to be stored.
        rows.sort_unstable();
        let bytes: Vec<u8> =
            rows.iter().flat_map(|row| [row.identity, row.content]).flat_map(u32::to_le_bytes).collect();
        STANDARD_NO_PAD.encode(bytes)
    }
}

impl TryFrom<String> for Fingerprints {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> std::result::Result<Self, Self::Error> {
        let bytes = STANDARD_NO_PAD.decode(text)?;
        let numbers: Vec<u32> = bytes.as_chunks().0.iter().map(|number| u32::from_le_bytes(*number)).collect();
        Ok(Self(numbers.as_chunks().0.iter().map(|&[identity, content]| Fingerprint { identity, content }).collect()))
    }
}

/// The rows that some consecutive runs have copied. A fingerprint doesn't reveal its value, so they are forgotten together.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Generation {
    /// None of them has a higher value.
    mark: String,
    rows: Fingerprints,
}

/// What a cursor stores beside its mark.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Boundary {
    /// The mark that it belongs to. An earlier version of Relais can move the mark without it.
    pub(super) mark: String,
    /// How many runs have copied rows without moving that mark.
    pub(super) runs_at_mark: u32,
    /// Hashes the query and its columns. After an edit, the fingerprints can't be compared.
    pub(super) layout: u32,
    /// All copied rows above this value are remembered. Without an edge, all copied rows with a value are.
    pub(super) edge: Option<String>,
    /// How many recent rows lay at or below the edge.
    pub(super) recent_below_edge: u64,
    /// Oldest first.
    generations: Vec<Generation>,
    /// The rows with NULL, unless there are too many.
    pub(super) nulls: Option<Fingerprints>,
}

impl Boundary {
    /// Returns `None` if nothing is stored for this mark.
    pub(super) fn read(text: &str, mark: Option<&str>) -> Result<Option<Self>> {
        // A cursor that was set for files has a list of files in the same place.
        if !text.starts_with('{') {
            return Ok(None);
        }
        let boundary: Self = serde_json::from_str(text).map_err(|_| unreadable())?;
        Ok((Some(boundary.mark.as_str()) == mark).then_some(boundary))
    }

    /// Returns the remembered rows that have a value.
    pub(super) fn rows(&self) -> impl Iterator<Item = Fingerprint> {
        self.generations.iter().flat_map(|generation| generation.rows.0.iter().copied())
    }

    /// Forgets all rows with a value.
    pub(super) fn restart_at(&mut self, edge: Option<&str>) {
        self.edge = edge.map(str::to_owned);
        self.generations.clear();
    }

    /// Raises the edge until this many more rows fit, or nothing is left.
    pub(super) fn make_room(&mut self, count: u64) {
        while !self.generations.is_empty() && self.rows().count() as u64 + count > ROWS_MAX {
            self.edge = Some(self.generations.remove(0).mark);
        }
    }

    pub(super) fn forget(&mut self, mut rows: Rows) {
        self.generations.iter_mut().for_each(|generation| generation.rows.0.retain(|row| !take(&mut rows, *row)));
    }

    /// Remembers rows up to the current mark.
    pub(super) fn add(&mut self, mut rows: Vec<Fingerprint>) {
        if rows.is_empty() {
            return;
        }
        let small = self.generations.pop_if(|last| last.rows.0.len() < GENERATION_ROWS_MIN);
        rows.extend(small.into_iter().flat_map(|small| small.rows.0));
        self.generations.push(Generation { mark: self.mark.clone(), rows: Fingerprints(rows) });
    }

    /// Returns the text to store, which ends with a newline.
    pub(super) fn write(&self) -> String {
        format!("{}\n", serde_json::json!(self))
    }
}

fn unreadable() -> Error {
    Error::Fatal(
        "the cursor's record of recent rows can't be read; set a new cursor position with `relais cursors set`"
            .to_owned(),
    )
}

/// Returns a text that is the same for all runs that start at the same position, and differs once one of them has copied rows.
///
/// # Errors
/// If `boundary` can't be read.
pub fn position_name(mark: &str, boundary: &str) -> Result<String> {
    Ok(match Boundary::read(boundary, Some(mark))?.map_or(0, |boundary| boundary.runs_at_mark) {
        0 => mark.to_owned(),
        runs => format!("{mark} {runs}"),
    })
}

/// The rows that were read again, sorted by what the last run knew about them.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Comparison {
    pub(super) known: Vec<Fingerprint>,
    pub(super) new: Vec<Fingerprint>,
    /// Unknown rows that share their identity with a row that is gone. They may be the same rows after an update.
    pub(super) changed: Vec<Fingerprint>,
    /// How many of those are too many to be explained by updates.
    pub(super) surplus: u64,
    /// The remembered rows that weren't found.
    pub(super) gone: Vec<Fingerprint>,
}

impl Comparison {
    pub(super) fn of(remembered: impl IntoIterator<Item = Fingerprint>, current: Vec<Fingerprint>) -> Self {
        let mut remembered = counted(remembered);
        let (known, unknown): (Vec<_>, Vec<_>) = current.into_iter().partition(|row| take(&mut remembered, *row));
        let gone: Vec<_> =
            remembered.into_iter().flat_map(|(row, count)| std::iter::repeat_n(row, count as usize)).collect();

        let mut vacancies: BTreeMap<u32, u64> = BTreeMap::new();
        gone.iter().for_each(|row| *vacancies.entry(row.identity).or_default() += 1);
        let mut comparison = Self { known, gone, ..Self::default() };
        for row in unknown {
            let Some(vacant) = vacancies.get_mut(&row.identity) else {
                comparison.new.push(row);
                continue;
            };
            comparison.changed.push(row);
            comparison.surplus += u64::from(*vacant == 0);
            *vacant = vacant.saturating_sub(1);
        }
        comparison
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(pairs: &[(u32, u32)]) -> Vec<Fingerprint> {
        pairs.iter().map(|&(identity, content)| Fingerprint { identity, content }).collect()
    }

    fn many(count: u64) -> Vec<Fingerprint> {
        (0..count as u32).map(|at| Fingerprint { identity: at, content: at }).collect()
    }

    #[test]
    fn a_row_is_only_new_if_no_row_with_its_identity_is_gone() {
        let mut boundary = Boundary::default();
        boundary.add(rows(&[(1, 1), (2, 2), (3, 3), (4, 4)]));
        let stored = Boundary::read(&boundary.write(), Some("")).unwrap().unwrap();
        let found = Comparison::of(stored.rows(), rows(&[(1, 1), (1, 1), (2, 20), (3, 30), (3, 31), (5, 5)]));

        assert_eq!(found.known, rows(&[(1, 1)]));
        assert_eq!(found.new, rows(&[(1, 1), (5, 5)]));
        assert_eq!((found.changed, found.surplus), (rows(&[(2, 20), (3, 30), (3, 31)]), 1));
    }

    #[test]
    fn a_boundary_forgets_its_oldest_rows_and_always_fits_a_text_column_of_mysql() {
        let mut boundary = Boundary { nulls: Some(Fingerprints(many(NULL_ROWS_MAX))), ..Boundary::default() };
        for (run, count) in [GENERATION_ROWS_MAX].into_iter().chain([100; 200]).enumerate() {
            boundary.mark = format!("{run:0200}");
            boundary.make_room(count);
            boundary.add(many(count));

            assert!(boundary.write().len() < 65_535);
            let first_run_remembered = boundary.edge.as_ref().map_or(0, |edge| edge.parse::<usize>().unwrap() + 1);
            let expected =
                if first_run_remembered == 0 { 4_000 + 100 * run } else { 100 * (run + 1 - first_run_remembered) };
            assert!(expected >= 1_000 && boundary.rows().count() == expected, "run {run}");
        }
    }
}
