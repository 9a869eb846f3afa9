//! Remembers the newest rows that a cursor has passed.
//!
//! A row can be written with a value that the cursor has already reached: within the same second or day, by a slow transaction,
//! behind a row with a wrong time, or with NULL. So each run reads the newest rows again, and copies those that it doesn't
//! recognize. This works the same way for every type of column.

use crate::error::{Error, Result};
use crate::row::Row;
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::Xxh3Default;

/// Together, these limits keep the stored text below the 64 KiB of a MySQL `text` column.
pub(super) const ROWS_MAX: u64 = 5_000;
pub(super) const NULL_ROWS_MAX: u64 = 500;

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

/// Removes one such row, and returns whether there was one.
pub(super) fn take(rows: &mut Rows, row: Fingerprint) -> bool {
    rows.get_mut(&row).filter(|count| **count > 0).map(|count| *count -= 1).is_some()
}

/// What a cursor stores beside its mark.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Boundary {
    /// The mark that it belongs to. An earlier version of Relais can move the mark without it.
    pub(super) mark: String,
    /// How many runs have copied rows without moving that mark.
    pub(super) runs_at_mark: u32,
    /// Hashes the names of the columns. Fingerprints of other columns can't be compared.
    pub(super) layout: u32,
    /// All rows above this value are remembered. Without an edge, all rows with a value are.
    pub(super) edge: Option<String>,
    /// How many recent rows lay at or below the edge.
    pub(super) recent_below_edge: u64,
    /// Whether the rows with NULL are remembered.
    pub(super) covers_nulls: bool,
    /// The fingerprints, in base 64.
    pub(super) rows: String,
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

    pub(super) fn remembered(&self) -> Result<Rows> {
        let bytes = STANDARD_NO_PAD.decode(&self.rows).map_err(|_| unreadable())?;
        let mut rows = Rows::new();
        for pair in bytes.as_chunks::<4>().0.chunks_exact(2) {
            let row = Fingerprint { identity: u32::from_le_bytes(pair[0]), content: u32::from_le_bytes(pair[1]) };
            *rows.entry(row).or_default() += 1;
        }
        Ok(rows)
    }

    /// Returns the text to store, which ends with a newline.
    pub(super) fn write(self, mut rows: Vec<Fingerprint>) -> String {
        // A fixed order gives the same text if nothing has changed, and then nothing needs to be stored.
        rows.sort_unstable();
        let bytes: Vec<u8> =
            rows.iter().flat_map(|row| [row.identity, row.content]).flat_map(u32::to_le_bytes).collect();
        format!("{}\n", serde_json::json!(Self { rows: STANDARD_NO_PAD.encode(bytes), ..self }))
    }
}

fn unreadable() -> Error {
    Error::Fatal(
        "the cursor's record of recent rows can't be read; give it a new position with `relais cursors set`".to_owned(),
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
    pub(super) known: Rows,
    pub(super) new: Rows,
    /// Unknown rows that share their identity with a row that is gone. They may be the same rows after an update.
    pub(super) changed: Rows,
    /// How many of those are too many to be explained by updates.
    pub(super) surplus: u64,
}

impl Comparison {
    pub(super) fn of(mut remembered: Rows, current: impl IntoIterator<Item = Fingerprint>) -> Self {
        let mut comparison = Self::default();
        let mut unknown = Vec::new();
        for row in current {
            match take(&mut remembered, row) {
                true => *comparison.known.entry(row).or_default() += 1,
                false => unknown.push(row),
            }
        }

        let mut gone: BTreeMap<u32, u64> = BTreeMap::new();
        for (row, count) in remembered.into_iter().filter(|(_, count)| *count > 0) {
            *gone.entry(row.identity).or_default() += count;
        }
        let suspects: BTreeSet<u32> = gone.keys().copied().collect();
        for row in unknown {
            if !suspects.contains(&row.identity) {
                *comparison.new.entry(row).or_default() += 1;
                continue;
            }
            *comparison.changed.entry(row).or_default() += 1;
            match gone.get_mut(&row.identity).filter(|count| **count > 0) {
                Some(count) => *count -= 1,
                None => comparison.surplus += 1,
            }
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

    #[test]
    fn a_row_is_only_new_if_no_row_with_its_identity_is_gone() {
        let stored = Boundary::default().write(rows(&[(1, 1), (2, 2), (3, 3), (4, 4)]));
        let remembered = Boundary::read(&stored, Some("")).unwrap().unwrap().remembered().unwrap();
        let found = Comparison::of(remembered, rows(&[(1, 1), (1, 1), (2, 20), (3, 30), (3, 31), (5, 5)]));

        assert_eq!(Vec::from_iter(found.known.into_keys()), rows(&[(1, 1)]));
        assert_eq!(Vec::from_iter(found.new.into_keys()), rows(&[(1, 1), (5, 5)]));
        assert_eq!(Vec::from_iter(found.changed.into_keys()), rows(&[(2, 20), (3, 30), (3, 31)]));
        assert_eq!(found.surplus, 1);
    }

    #[test]
    fn the_largest_boundary_fits_a_text_column_of_mysql() {
        let most = (0..(ROWS_MAX + NULL_ROWS_MAX) as u32).map(|at| Fingerprint { identity: at, content: at });
        let value = "9".repeat(200);
        let boundary = Boundary { mark: value.clone(), edge: Some(value), ..Boundary::default() };
        assert!(boundary.write(most.collect()).len() < 65_535);
    }
}
