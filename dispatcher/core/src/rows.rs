//! The rows of the ledger: the last checkpoint on disk, and the changes since.
//!
//! An [`Overlay`] combines both. It does not write to disk: the store takes the changes with [`Overlay::drain`] and confirms
//! them with [`Overlay::kept`].

mod changes;
pub(crate) mod tables;

pub use changes::{Change, Changes};
pub(crate) use changes::{Place, RowBuffer};

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

/// Read access to the rows of the last checkpoint.
pub trait Rows: Send + Sync {
    /// Returns the value of `key`.
    fn read(&self, key: &[u8]) -> Option<Vec<u8>>;
    /// Calls `visit` for all rows with `from <= key < to`, in order or in reverse, until it returns `false`. `visit`
    /// may read other rows.
    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool);
}

/// Returns the changes of all sorted `layers`, in order or in reverse. Of two changes of a row, that of the earlier layer
/// wins. It works row by row, because most scans stop early.
pub fn merge<'a>(
    layers: impl IntoIterator<Item = impl DoubleEndedIterator<Item = Change<'a>>>,
    reverse: bool,
) -> impl Iterator<Item = Change<'a>> {
    let layers = layers.into_iter().map(|layer| directed(layer, reverse).peekable());
    let mut layers: Vec<_> = layers.collect();
    std::iter::from_fn(move || {
        let heads = layers.iter_mut().filter_map(|layer| layer.peek().copied());
        let (key, value) = heads.min_by(|a, b| if reverse { b.0.cmp(a.0) } else { a.0.cmp(b.0) })?;
        for layer in &mut layers {
            layer.next_if(|(other, _)| *other == key);
        }
        Some((key, value))
    })
}

/// Returns the items in order or in reverse.
pub(crate) fn directed<T>(mut items: impl DoubleEndedIterator<Item = T>, reverse: bool) -> impl Iterator<Item = T> {
    std::iter::from_fn(move || if reverse { items.next_back() } else { items.next() })
}

/// Rows in memory, for tests, the simulator and ledgers without a store.
#[derive(Default)]
pub struct MemoryRows(parking_lot::RecursiveRwLock<BTreeMap<Vec<u8>, Vec<u8>>>);

impl MemoryRows {
    /// Applies `changes`.
    pub fn keep(&self, changes: &Changes) {
        let mut rows = self.0.write();
        for (key, value) in changes.iter() {
            match value {
                Some(value) => rows.insert(key.to_vec(), value.to_vec()),
                None => rows.remove(key),
            };
        }
    }
}

impl Rows for MemoryRows {
    fn read(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.0.read().get(key).cloned()
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) {
        let rows = self.0.read();
        let range = rows.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)));
        directed(range, reverse).all(|(key, row)| visit(key, row));
    }
}

/// A write buffer over the rows of a checkpoint.
pub struct Overlay {
    base: Arc<dyn Rows>,
    /// Changes that the store has taken, but may not have written yet. Oldest first.
    in_flight: Vec<Arc<Changes>>,
    /// The changes up to the last call of [`Overlay::write_all`].
    sorted: Changes,
    /// The changes since.
    changed: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    changed_bytes: usize,
}

impl Overlay {
    /// Returns an empty buffer over `base`.
    #[must_use]
    pub fn new(base: Arc<dyn Rows>) -> Self {
        Self { base, in_flight: Vec::new(), sorted: Changes::default(), changed: BTreeMap::new(), changed_bytes: 0 }
    }

    /// Returns the current value of `key`.
    #[must_use]
    pub fn read(&self, key: &[u8]) -> Option<Vec<u8>> {
        if let Some(row) = self.changed.get(key) {
            return row.clone();
        }
        let change = self.layers().find_map(|changes| changes.get(key));
        change.map_or_else(|| self.base.read(key), |(_, row)| row.map(<[u8]>::to_vec))
    }

    /// Returns the sorted changes, the newest first.
    fn layers(&self) -> impl Iterator<Item = &Changes> {
        std::iter::once(&self.sorted).chain(self.in_flight.iter().rev().map(Arc::as_ref))
    }

    /// Sets or deletes a row.
    pub fn write(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        self.changed_bytes += key.len() + value.as_ref().map_or(0, Vec::len);
        self.changed.insert(key, value);
    }

    /// Sets or deletes many rows. They are not copied, but all earlier changes are.
    pub fn write_all(&mut self, rows: Changes) {
        self.changed_bytes += rows.bytes();
        self.sorted = rows.over(std::mem::take(&mut self.changed)).over(self.sorted.iter());
    }

    /// Returns the approximate size of the changes that the store has not taken yet.
    #[must_use]
    pub fn changed_bytes(&self) -> usize {
        self.changed_bytes
    }

    /// Returns all changes to the store. They stay readable here until [`Overlay::kept`].
    pub fn drain(&mut self) -> Arc<Changes> {
        if !self.changed.is_empty() {
            self.write_all(Changes::default());
        }
        self.changed_bytes = 0;
        let drained = Arc::new(std::mem::take(&mut self.sorted));
        self.in_flight.push(drained.clone());
        drained
    }

    /// Called when `base` contains all changes that were drained.
    pub fn kept(&mut self) {
        self.in_flight.clear();
    }

    /// Calls `visit` for all current rows with `from <= key < to`, in order or in reverse, until it returns `false`.
    pub fn scan(&self, from: &[u8], to: &[u8], reverse: bool, mut visit: impl FnMut(&[u8], &[u8]) -> bool) {
        let changed = self.changed.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)));
        let mut layers: Vec<Box<dyn DoubleEndedIterator<Item = Change<'_>>>> =
            vec![Box::new(changed.map(|(key, row)| (key.as_slice(), row.as_deref())))];
        layers.extend(self.layers().map(|changes| Box::new(changes.range(from, Some(to))) as _));
        let mut over = merge(layers, reverse).peekable();
        let mut going = true;
        self.base.scan(from, to, reverse, &mut |key, value| {
            while let Some((over_key, over_value)) = over.peek().copied() {
                let over_first = if reverse { over_key > key } else { over_key < key };
                if !over_first && over_key != key {
                    break;
                }
                over.next();
                if let Some(v) = over_value {
                    going = visit(over_key, v);
                }
                if !going || over_key == key {
                    return going;
                }
            }
            going = visit(key, value);
            going
        });
        while going && let Some((key, value)) = over.next() {
            if let Some(value) = value {
                going = visit(key, value);
            }
        }
    }
}

impl Rows for Overlay {
    fn read(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.read(key)
    }

    fn scan(&self, from: &[u8], to: &[u8], reverse: bool, visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) {
        self.scan(from, to, reverse, visit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn reads_combine_the_buffer_and_the_checkpoint(
            steps in proptest::collection::vec((0u8..40, proptest::option::of(0u8..9), 0u8..10), 1..80),
            from in 0u8..40, to in 0u8..41, reverse: bool, take in 0usize..50,
        ) {
            let base = Arc::new(MemoryRows::default());
            let mut overlay = Overlay::new(base.clone());
            let mut model = BTreeMap::new();
            for (key, value, step) in steps {
                if step % 2 == 0 {
                    overlay.write(vec![key], value.map(|v| vec![v]));
                } else {
                    overlay.write_all([([key], value.map(|v| [v]))].into_iter().collect());
                }
                match value {
                    Some(v) => { model.insert(vec![key], vec![v]); }
                    None => { model.remove(&vec![key]); }
                }
                if step < 2 {
                    base.keep(&overlay.drain());
                }
                if step == 0 {
                    overlay.kept();
                }
            }
            for key in 0..40u8 {
                prop_assert_eq!(overlay.read(&[key]), model.get(&vec![key]).cloned());
            }
            let mut expected: Vec<_> = model.range(vec![from.min(to)]..vec![to]).map(|(k, v)| (k.clone(), v.clone())).collect();
            if reverse { expected.reverse(); }
            expected.truncate(take.max(1));
            let mut seen = Vec::new();
            overlay.scan(&[from.min(to)], &[to], reverse, |k, v| {
                seen.push((k.to_vec(), v.to_vec()));
                seen.len() < take.max(1)
            });
            prop_assert_eq!(seen, expected);
        }
    }
}
