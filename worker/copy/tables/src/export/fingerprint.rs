//! Short hashes by which a cursor recognises the rows that it has delivered.

use crate::row::Row;
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use xxhash_rust::xxh3::xxh3_64;

/// Identifies a version of a row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Fingerprint {
    /// Hashes the cursor column and the primary key. Without a key, all rows with the same value share it.
    pub(super) identity: u32,
    pub(super) content: u32,
}

impl Fingerprint {
    /// `identity` lists the positions of the cursor column and of the primary key. `buffer` saves an allocation per row.
    pub(super) fn of(row: &Row, identity: &[usize], buffer: &mut Vec<u8>) -> Self {
        let identity = hash_in(buffer, identity.iter().map(|at| row.value(*at)));
        Self { identity, content: hash_in(buffer, row.values()) }
    }

    /// Returns the fingerprint that a row with only these columns would have.
    pub(super) fn with_content_of(self, row: &Row, columns: &[usize], buffer: &mut Vec<u8>) -> Self {
        Self { content: hash_in(buffer, columns.iter().map(|at| row.value(*at))), ..self }
    }

    pub(super) fn without_identity(self) -> Self {
        Self { identity: self.content, ..self }
    }

    pub(super) fn without_content(self) -> Self {
        Self { content: 0, ..self }
    }
}

pub(super) fn hash<'a>(texts: impl IntoIterator<Item = &'a str>) -> u32 {
    hash_in(&mut Vec::new(), texts.into_iter().map(Some))
}

fn hash_in<'a>(buffer: &mut Vec<u8>, values: impl Iterator<Item = Option<&'a str>>) -> u32 {
    buffer.clear();
    for value in values {
        // The length separates the values, and NULL from an empty string.
        buffer.extend(value.map_or(u64::MAX, |text| text.len() as u64).to_le_bytes());
        buffer.extend(value.unwrap_or_default().as_bytes());
    }
    xxh3_64(buffer) as u32
}

/// A set that counts equal rows, which a table without a key can have.
#[derive(Clone, Debug, Default)]
pub(super) struct Counted(HashMap<Fingerprint, u32>);

impl FromIterator<Fingerprint> for Counted {
    fn from_iter<I: IntoIterator<Item = Fingerprint>>(all: I) -> Self {
        let all = all.into_iter();
        let mut counts = HashMap::with_capacity(all.size_hint().0);
        all.for_each(|row| *counts.entry(row).or_default() += 1);
        Self(counts)
    }
}

impl Counted {
    /// Removes one such row, and returns whether there was one.
    pub(super) fn take(&mut self, row: Fingerprint) -> bool {
        self.0.get_mut(&row).filter(|count| **count > 0).map(|count| *count -= 1).is_some()
    }

    pub(super) fn remaining(&self) -> impl Iterator<Item = Fingerprint> {
        self.0.iter().flat_map(|(row, count)| std::iter::repeat_n(*row, *count as usize))
    }
}

/// A list of fingerprints, which is stored in base 64.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) struct Fingerprints(pub(super) Vec<Fingerprint>);

impl From<Fingerprints> for String {
    fn from(Fingerprints(mut rows): Fingerprints) -> Self {
        // A fixed order gives the same text if nothing has changed, and then nothing needs to be stored.
        rows.sort_unstable();
        encode(rows.iter().map(|row| [row.identity, row.content]))
    }
}

impl TryFrom<String> for Fingerprints {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Ok(Self(decode(&text)?.into_iter().map(|[identity, content]| Fingerprint { identity, content }).collect()))
    }
}

pub(super) fn encode(pairs: impl Iterator<Item = [u32; 2]>) -> String {
    STANDARD_NO_PAD.encode(pairs.flatten().flat_map(u32::to_le_bytes).collect::<Vec<u8>>())
}

pub(super) fn decode(text: &str) -> Result<Vec<[u32; 2]>, base64::DecodeError> {
    let bytes = STANDARD_NO_PAD.decode(text)?;
    let numbers: Vec<u32> = bytes.as_chunks().0.iter().map(|number| u32::from_le_bytes(*number)).collect();
    Ok(numbers.as_chunks().0.to_vec())
}
