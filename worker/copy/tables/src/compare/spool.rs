//! Joins two unsorted lists of keys in bounded memory, by spreading both over temporary files.
//!
//! Keys are hashes, so the two databases needn't agree on an order.

use crate::error::Result;
use std::fs::File;
use std::io::{BufReader, Read, Seek, Write};

const PARTITION_BITS: u32 = 6;
const ENTRY_BYTES: usize = 32;
/// A partition stays in memory until it has this many entries, so small tables need no files.
const BUFFERED_MAX: usize = 4_096;
/// A larger partition is divided again before it is sorted.
const SORTED_MAX: u64 = 500_000;
/// Further bits can't divide a partition that has only one key.
const DEPTH_MAX: u32 = 3;

/// Creates an empty temporary file.
pub(crate) type Create<'a> = &'a (dyn Fn() -> Result<File> + Sync);
/// Receives a key, and its highest version in the source and in the destination.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(u128, Option<i128>, Option<i128>);

type Entry = (u128, i128);

#[derive(Default)]
struct Partition {
    buffer: Vec<Entry>,
    file: Option<File>,
    count: u64,
}

pub(crate) struct Spool<'a> {
    partitions: Vec<Partition>,
    depth: u32,
    create: Create<'a>,
}

impl<'a> Spool<'a> {
    pub(crate) fn new(create: Create<'a>) -> Self {
        Self::at_depth(0, create)
    }

    fn at_depth(depth: u32, create: Create<'a>) -> Self {
        Self { partitions: (0..1 << PARTITION_BITS).map(|_| Partition::default()).collect(), depth, create }
    }

    pub(crate) fn rows(&self) -> u64 {
        self.partitions.iter().map(|partition| partition.count).sum()
    }

    pub(crate) fn add(&mut self, key: u128, version: i128) -> Result<()> {
        let partition = &mut self.partitions[(key >> (self.depth * PARTITION_BITS)) as usize % (1 << PARTITION_BITS)];
        partition.buffer.push((key, version));
        partition.count += 1;
        if partition.buffer.len() < BUFFERED_MAX {
            return Ok(());
        }

        let entries = partition.buffer.drain(..).flat_map(|(key, version)| [key.to_le_bytes(), version.to_le_bytes()]);
        let bytes: Vec<[u8; 16]> = entries.collect();
        let file = match &mut partition.file {
            Some(file) => file,
            none => none.insert((self.create)()?),
        };
        Ok(file.write_all(bytes.as_flattened())?)
    }

    /// Visits each key of this source or of `destination` once.
    pub(crate) fn join(self, destination: Self, visit: Visit<'_>) -> Result<()> {
        for (source, destination) in self.partitions.into_iter().zip(destination.partitions) {
            if source.count.max(destination.count) <= SORTED_MAX || self.depth == DEPTH_MAX {
                merge(source.sorted()?, destination.sorted()?, visit);
                continue;
            }

            let divide = |partition: Partition| {
                let mut spool = Self::at_depth(self.depth + 1, self.create);
                partition.drain(|(key, version)| spool.add(key, version)).map(|()| spool)
            };
            divide(source)?.join(divide(destination)?, visit)?;
        }
        Ok(())
    }
}

impl Partition {
    fn drain(self, mut each: impl FnMut(Entry) -> Result<()>) -> Result<()> {
        if let Some(mut file) = self.file {
            file.rewind()?;
            let (mut reader, mut bytes) = (BufReader::with_capacity(BUFFERED_MAX * ENTRY_BYTES, file), [[0; 16]; 2]);
            for _ in self.buffer.len() as u64..self.count {
                reader.read_exact(bytes.as_flattened_mut())?;
                each((u128::from_le_bytes(bytes[0]), i128::from_le_bytes(bytes[1])))?;
            }
        }
        self.buffer.into_iter().try_for_each(each)
    }

    /// A query can return several versions of a key. The highest one counts.
    fn sorted(self) -> Result<Vec<Entry>> {
        let mut entries = Vec::with_capacity(self.count as usize);
        self.drain(|entry| {
            entries.push(entry);
            Ok(())
        })?;
        entries.sort_unstable_by(|one, other| other.cmp(one));
        entries.dedup_by_key(|(key, _)| *key);
        Ok(entries)
    }
}

/// Both lists are in descending order.
fn merge(source: Vec<Entry>, destination: Vec<Entry>, visit: Visit<'_>) {
    let mut destination = destination.into_iter().peekable();
    for (key, version) in source {
        while let Some((extra, stored)) = destination.next_if(|(other, _)| *other > key) {
            visit(extra, None, Some(stored));
        }
        visit(key, Some(version), destination.next_if(|(other, _)| *other == key).map(|(_, stored)| stored));
    }
    destination.for_each(|(extra, stored)| visit(extra, None, Some(stored)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_that_is_too_large_is_divided_and_loses_no_key() {
        let create = || Ok(tempfile::tempfile()?);
        let (mut source, mut destination) = (Spool::new(&create), Spool::new(&create));
        for number in 0..600_000 {
            source.add(number << PARTITION_BITS, 1).unwrap();
            destination.add((number + 10) << PARTITION_BITS, 2).unwrap();
        }
        source.add(20 << PARTITION_BITS, 2).unwrap();

        let mut counts = std::collections::BTreeMap::new();
        source.join(destination, &mut |_, one, other| *counts.entry((one, other)).or_insert(0) += 1).unwrap();
        let expected =
            [((None, Some(2)), 10), ((Some(1), None), 10), ((Some(1), Some(2)), 599_989), ((Some(2), Some(2)), 1)];
        assert_eq!(counts, expected.into());
    }
}
