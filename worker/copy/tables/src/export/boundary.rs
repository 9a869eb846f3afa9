//! What a cursor stores beside its mark: the rows in its [window](super::window), and the source's columns.
//!
//! Version 0.9.0 can read this too, and treats it as belonging to an edited query. That keeps a rollback safe.

use super::columns::Columns;
use super::digest::Digest;
use super::fingerprint::{Fingerprint, Fingerprints};
use crate::error::{Error, Result};
use crate::position::Position;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// The most rows that are remembered one by one. They take about 1 MB.
pub(super) const ROWS_MAX: usize = 100_000;

/// Delivered rows that one run no longer found. A table that is being reloaded, or a join that misses some rows for one run,
/// would otherwise look full of late rows afterwards.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Absent {
    /// None of them has a higher value.
    pub(super) mark: String,
    pub(super) rows: Fingerprints,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Boundary {
    /// The mark that it belongs to.
    pub(super) mark: String,
    /// How many runs have delivered rows without moving that mark.
    pub(super) runs_at_mark: u32,
    /// Hashes all that gives meaning to a fingerprint's content.
    pub(super) layout: u32,
    /// The window has the rows above this value. Without an edge, it has all rows.
    pub(super) edge: Option<String>,
    /// The number of rows in the digest.
    #[serde(rename = "recent_below_edge")]
    pub(super) digested_rows: u64,
    /// Oldest first. Version 0.9.0 stored all rows with a value here.
    #[serde(rename = "generations")]
    pub(super) absent: Vec<Absent>,
    /// Only version 0.9.0 stored the rows with NULL separately, unless there were too many.
    #[serde(skip_serializing)]
    pub(super) nulls: Option<Fingerprints>,
    /// Version 0.9.0 stored none of this.
    pub(super) details: Option<Details>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Details {
    /// Hashes all that gives meaning to a fingerprint's identity.
    pub(super) identity: u32,
    /// Hashes the query as it is written.
    pub(super) query: u32,
    pub(super) columns: Columns,
    /// The rows of the window up to the mark, apart from those in the digest.
    pub(super) rows: Fingerprints,
    /// The rows above the mark. Their time is too far in the future for the mark to follow them.
    pub(super) ahead: Fingerprints,
    /// The rows up to this position are in the digest.
    pub(super) digest: Option<(Position, Digest)>,
    /// Earlier marks, oldest first. Each comes with an id below which all transactions had begun when it was reached.
    pub(super) horizons: Vec<(u64, String)>,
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

    /// Returns the text to store, which ends with a newline.
    pub(super) fn write(&self) -> String {
        let json = serde_json::to_string(self).expect("it has no map");
        if json.is_ascii() {
            return json + "\n";
        }

        // The destination's column may not be able to store the name of every source column.
        let escape = |unit: u16| match u8::try_from(unit) {
            Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
            _ => format!("\\u{unit:04x}"),
        };
        json.encode_utf16().map(escape).collect::<String>() + "\n"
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

/// Collects the rows of the next window. It keeps the newest ones, and moves the others into a digest.
pub(super) struct Collector {
    newest: BinaryHeap<Reverse<(Position, Fingerprint)>>,
    digest: Option<(Position, Digest)>,
    /// Leaves out the part of a fingerprint that doesn't count.
    for_digest: fn(Fingerprint) -> Fingerprint,
}

impl Collector {
    pub(super) fn new(for_digest: fn(Fingerprint) -> Fingerprint) -> Self {
        Self { newest: BinaryHeap::new(), digest: None, for_digest }
    }

    pub(super) fn add(&mut self, position: Position, row: Fingerprint) {
        if let Some((_, digest)) = self.digest.as_mut().filter(|(up_to, _)| position <= *up_to) {
            return digest.add((self.for_digest)(row));
        }

        self.newest.push(Reverse((position, row)));
        if self.newest.len() > ROWS_MAX {
            self.digest_oldest_value();
        }
    }

    /// The next run tells the two groups apart by position, so rows with the same value must stay together.
    fn digest_oldest_value(&mut self) {
        let Some(Reverse((oldest, _))) = self.newest.peek().cloned() else { return };
        let mut digest = self.digest.take().map(|(_, digest)| digest).unwrap_or_default();
        while let Some(Reverse((_, row))) = self.newest.peek().filter(|Reverse((position, _))| *position == oldest) {
            digest.add((self.for_digest)(*row));
            self.newest.pop();
        }
        self.digest = Some((oldest, digest));
    }

    pub(super) fn finish(self) -> (Fingerprints, Option<(Position, Digest)>) {
        (Fingerprints(self.newest.into_iter().map(|Reverse((_, row))| row).collect()), self.digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_values_go_into_the_digest_whatever_their_order() {
        let mut collector = Collector::new(|row| row);
        for id in (0..150_000_u32).map(|step| step * 7_919 % 150_000) {
            collector.add(Position::Number((id / 7).into()), Fingerprint { identity: id, content: 0 });
        }

        let (Fingerprints(rows), digest) = collector.finish();
        let (up_to, digest) = digest.unwrap();
        assert_eq!((up_to, digest.rows(), rows.len()), (Position::Number(7_142), 50_001, 99_999));
        assert!(rows.iter().all(|row| row.identity > 50_000));
    }
}
