//! The rows that a checkpoint changes. They lie side by side in a few buffers: a checkpoint has tens of thousands, and two
//! allocations for each would cost more than encoding them.

use std::collections::BTreeMap;

/// The size of a chunk. One growing buffer would be copied again and again, into memory that the kernel must clear first.
const CHUNK_BYTES: usize = 64 << 10;
/// A chunk with less room is full.
const ROOM_MIN: usize = 2 << 10;

/// A key and its new row; `None` if the row is deleted.
pub type Change<'a> = (&'a [u8], Option<&'a [u8]>);

/// Where a key and its row are in a [`RowBuffer`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    chunk: u32,
    start: u32,
    key_len: u32,
    /// `None` for a deleted row.
    row_len: Option<u32>,
}

impl Place {
    pub(crate) fn bytes(self) -> usize {
        (self.key_len + self.row_len.unwrap_or(0)) as usize
    }
}

/// Keys and rows, in the order in which they were written.
#[derive(Clone, Debug, Default)]
pub(crate) struct RowBuffer(Vec<Vec<u8>>);

impl RowBuffer {
    /// Adds the row that `write` appends.
    pub(crate) fn set(&mut self, key: &[u8], write: impl FnOnce(&mut Vec<u8>)) -> Place {
        let place = self.delete(key);
        let chunk = &mut self.0[place.chunk as usize];
        write(chunk);
        chunk.shrink_to(CHUNK_BYTES);
        Place { row_len: Some(chunk.len() as u32 - place.start - place.key_len), ..place }
    }

    /// Adds the deletion of a row.
    pub(crate) fn delete(&mut self, key: &[u8]) -> Place {
        if self.0.last().is_none_or(|chunk| chunk.len() + ROOM_MIN > CHUNK_BYTES) {
            self.0.push(Vec::with_capacity(CHUNK_BYTES));
        }
        let last = self.0.len() - 1;
        let start = self.0[last].len() as u32;
        self.0[last].extend_from_slice(key);
        Place { chunk: last as u32, start, key_len: key.len() as u32, row_len: None }
    }

    /// Returns the key and the row at `place`.
    pub(crate) fn get(&self, place: Place) -> Change<'_> {
        let (key, rest) = self.0[place.chunk as usize][place.start as usize..].split_at(place.key_len as usize);
        (key, place.row_len.map(|len| &rest[..len as usize]))
    }
}

/// Changed rows, sorted by key.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    buffer: RowBuffer,
    places: Vec<Place>,
}

impl Changes {
    /// Takes the rows at `places`. Their keys must ascend.
    pub(crate) fn new(buffer: RowBuffer, places: Vec<Place>) -> Self {
        Self { buffer, places }
    }

    /// Adds the `older` changes of the rows that have none here. Their keys must ascend.
    pub(crate) fn over<B: AsRef<[u8]>>(mut self, older: impl IntoIterator<Item = (B, Option<B>)>) -> Self {
        let (mut merged, mut taken) = (Vec::with_capacity(self.places.len()), 0);
        for (key, row) in older {
            // Thousands of rows of another table fall into the same gap, and need no search.
            let is_same_gap = self.places.get(taken).is_none_or(|next| key.as_ref() < self.buffer.get(*next).0);
            let found = if is_same_gap { Err(taken) } else { self.search(key.as_ref()) };
            let Err(at) = found else { continue };

            merged.extend_from_slice(&self.places[taken..at]);
            taken = at;
            merged.push(match row {
                Some(row) => self.buffer.set(key.as_ref(), |bytes| bytes.extend_from_slice(row.as_ref())),
                None => self.buffer.delete(key.as_ref()),
            });
        }
        merged.extend_from_slice(&self.places[taken..]);
        Self::new(self.buffer, merged)
    }

    /// Returns the size of the keys and rows.
    pub(crate) fn bytes(&self) -> usize {
        self.buffer.0.iter().map(Vec::len).sum()
    }

    /// Returns the change of a row, if it has one.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<Change<'_>> {
        self.search(key).ok().map(|at| self.buffer.get(self.places[at]))
    }

    /// Returns all changes.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Change<'_>> {
        self.range(&[], None)
    }

    /// Returns the changes with `from <= key < to`.
    pub fn range(&self, from: &[u8], to: Option<&[u8]>) -> impl DoubleEndedIterator<Item = Change<'_>> + use<'_> {
        let count_before = |key| self.search(key).unwrap_or_else(|at| at);
        let end = to.map_or(self.places.len(), count_before);
        self.places[count_before(from).min(end)..end].iter().map(|place| self.buffer.get(*place))
    }

    fn search(&self, key: &[u8]) -> Result<usize, usize> {
        self.places.binary_search_by(|place| self.buffer.get(*place).0.cmp(key))
    }
}

impl<B: AsRef<[u8]> + Ord> FromIterator<(B, Option<B>)> for Changes {
    fn from_iter<I: IntoIterator<Item = (B, Option<B>)>>(rows: I) -> Self {
        Self::default().over(BTreeMap::from_iter(rows))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    fn key() -> impl Strategy<Value = Vec<u8>> {
        vec(0u8..3, 0..4)
    }

    fn rows() -> impl Strategy<Value = BTreeMap<Vec<u8>, Option<Vec<u8>>>> {
        let length = prop::sample::select(vec![0, 1, 300, CHUNK_BYTES / 3, CHUNK_BYTES + 1]);
        btree_map(key(), prop::option::of((any::<u8>(), length).prop_map(|(byte, length)| vec![byte; length])), 0..20)
    }

    proptest! {
        #[test]
        fn the_newest_change_of_each_row_is_found(newer in rows(), older in rows(), from in key(), to in prop::option::of(key())) {
            let changes = newer.clone().into_iter().collect::<Changes>().over(older.clone());
            let mut model = BTreeMap::new();
            for (key, row) in older.iter().chain(&newer) {
                model.insert(key.as_slice(), row.as_deref());
            }
            prop_assert_eq!(changes.get(&from), model.get(from.as_slice()).map(|row| (from.as_slice(), *row)));
            prop_assert!(changes.iter().eq(model.clone()));
            model.retain(|key, _| *key >= from.as_slice() && to.as_deref().is_none_or(|to| *key < to));
            prop_assert!(changes.range(&from, to.as_deref()).rev().eq(model.into_iter().rev()));
        }
    }
}
