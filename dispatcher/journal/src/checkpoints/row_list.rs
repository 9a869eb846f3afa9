//! Rows in one buffer. A start reads every row twice, and two allocations for each would take most of that time.

/// Keys with their rows, in the order in which they were added.
#[derive(Debug, Default)]
pub(crate) struct RowList {
    bytes: Vec<u8>,
    /// Where each key begins, where its row begins, and where that ends.
    places: Vec<[usize; 3]>,
}

impl RowList {
    pub(crate) fn push(&mut self, key: &[u8], row: &[u8]) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(row);
        self.places.push([start, start + key.len(), self.bytes.len()]);
    }

    /// Keeps the memory for the next rows.
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.places.clear();
    }

    pub(crate) fn reverse(&mut self) {
        self.places.reverse();
    }

    pub(crate) fn len(&self) -> usize {
        self.places.len()
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (&[u8], &[u8])> {
        self.places.iter().map(|&[key, row, end]| (&self.bytes[key..row], &self.bytes[row..end]))
    }

    pub(crate) fn first_key(&self) -> Option<&[u8]> {
        self.iter().next().map(|(key, _)| key)
    }

    pub(crate) fn last_key(&self) -> Option<&[u8]> {
        self.iter().next_back().map(|(key, _)| key)
    }
}
