//! The rows that a checkpoint changes. They lie side by side in one buffer: a checkpoint has tens of thousands, and two
//! allocations for each would cost more than encoding them.

/// Where a key and its row are in a [`RowBuffer`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    start: usize,
    key_len: u32,
    /// `None` for a deleted row.
    row_len: Option<u32>,
}

impl Place {
    pub(crate) fn row_bytes(self) -> usize {
        self.row_len.unwrap_or(0) as usize
    }
}

/// Keys and rows, in the order in which they were written.
#[derive(Clone, Debug, Default)]
pub(crate) struct RowBuffer(Vec<u8>);

impl RowBuffer {
    /// Adds the row that `write` appends to the buffer.
    pub(crate) fn set(&mut self, key: &[u8], write: impl FnOnce(&mut Vec<u8>)) -> Place {
        let place = self.delete(key);
        write(&mut self.0);
        Place { row_len: Some((self.0.len() - place.start - key.len()) as u32), ..place }
    }

    /// Adds the deletion of a row.
    pub(crate) fn delete(&mut self, key: &[u8]) -> Place {
        let start = self.0.len();
        self.0.extend_from_slice(key);
        Place { start, key_len: key.len() as u32, row_len: None }
    }

    /// Returns the key and the row at `place`.
    pub(crate) fn get(&self, place: Place) -> Change<'_> {
        let (key, rest) = self.0[place.start..].split_at(place.key_len as usize);
        (key, place.row_len.map(|len| &rest[..len as usize]))
    }
}

/// A key and its new row; `None` if the row is deleted.
pub type Change<'a> = (&'a [u8], Option<&'a [u8]>);

/// Changed rows, sorted by key.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    buffer: RowBuffer,
    places: Vec<Place>,
}

impl Changes {
    /// Sorts the rows at `places`. Of two with the same key, the first one wins. Long sorted runs make this fast.
    pub(crate) fn new(buffer: RowBuffer, mut places: Vec<Place>) -> Self {
        places.sort_by_key(|place| buffer.get(*place).0);
        places.dedup_by_key(|place| buffer.get(*place).0);
        Self { buffer, places }
    }

    /// Adds the `older` changes of the rows that have none here.
    pub(crate) fn over<K: AsRef<[u8]>, R: AsRef<[u8]>>(self, older: impl IntoIterator<Item = (K, Option<R>)>) -> Self {
        let (count, Self { mut buffer, mut places }) = (self.places.len(), self);
        places.extend(older.into_iter().map(|(key, row)| match row {
            Some(row) => buffer.set(key.as_ref(), |bytes| bytes.extend_from_slice(row.as_ref())),
            None => buffer.delete(key.as_ref()),
        }));
        if places.len() == count { Self { buffer, places } } else { Self::new(buffer, places) }
    }

    /// Returns the size of the keys and rows.
    pub(crate) fn bytes(&self) -> usize {
        self.buffer.0.len()
    }

    /// Returns the change of a row, if it has one.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<Change<'_>> {
        self.places.get(self.count_before(key)).map(|place| self.buffer.get(*place)).filter(|(found, _)| *found == key)
    }

    /// Returns all changes.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Change<'_>> {
        self.range(&[], None)
    }

    /// Returns the changes with `from <= key < to`.
    pub fn range(&self, from: &[u8], to: Option<&[u8]>) -> impl DoubleEndedIterator<Item = Change<'_>> + use<'_> {
        let end = to.map_or(self.places.len(), |to| self.count_before(to));
        self.places[self.count_before(from).min(end)..end].iter().map(|place| self.buffer.get(*place))
    }

    fn count_before(&self, key: &[u8]) -> usize {
        self.places.partition_point(|place| self.buffer.get(*place).0 < key)
    }
}

impl<K: AsRef<[u8]>, R: AsRef<[u8]>> FromIterator<(K, Option<R>)> for Changes {
    fn from_iter<I: IntoIterator<Item = (K, Option<R>)>>(rows: I) -> Self {
        Self::default().over(rows)
    }
}
