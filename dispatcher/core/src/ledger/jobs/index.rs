//! The index that lets lists, counts and retention skip jobs without reading them.
//!
//! Jobs with neighbouring ids form a [`Block`], which counts them by state for each queue, name, task, schedule and label. So
//! a job that is like its neighbours takes no memory, and a change of state writes nothing to the disk.
//!
//! Each replica builds the index when it loads its jobs. The bounds of the blocks differ between replicas, so no result of an
//! entry may depend on them.

mod block;
mod lookup;

pub(super) use block::{Block, End};
pub(super) use lookup::Lookup;

use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The blocks of all jobs.
#[derive(Default)]
pub(super) struct JobIndex {
    /// By their first id. They don't overlap.
    blocks: BTreeMap<JobId, Block>,
    /// The blocks that have grown too large, because jobs have arrived in their middle.
    too_large: BTreeSet<JobId>,
    /// The last job that has arrived outside of all blocks.
    last_outside: Option<JobId>,
}

/// The blocks that replace one which is too large.
pub(super) struct Split {
    pub(super) first: JobId,
    pub(super) last: JobId,
    /// A block ends with this job, since the next new jobs are likely to follow it.
    newest: JobId,
    blocks: Vec<Block>,
}

impl Split {
    /// The jobs must come in the order of their ids.
    pub(super) fn add(&mut self, job: &Job) {
        match self.blocks.last_mut() {
            Some(block) if block.has_room_for(job) && block.last != self.newest => block.add(job),
            _ => self.blocks.push(Block::of(job)),
        }
    }
}

/// Returns the last block that begins at or before `id`. Most jobs that change are new, and need no search.
fn block_before(blocks: &mut BTreeMap<JobId, Block>, id: JobId) -> Option<&mut Block> {
    if blocks.last_key_value().is_some_and(|(first, _)| *first <= id) {
        return blocks.values_mut().next_back();
    }
    blocks.range_mut(..=id).next_back().map(|(_, block)| block)
}

impl JobIndex {
    /// Counts a job in its new state.
    pub(super) fn add(&mut self, job: &Job) {
        match block_before(&mut self.blocks, job.id) {
            Some(block) if job.id <= block.last => {
                block.add(job);
                if block.is_too_large() {
                    self.too_large.insert(block.first);
                }
                return;
            }
            Some(block) if block.has_room_for(job) => block.add(job),
            _ => self.add_between_blocks(job),
        }
        self.last_outside = Some(job.id);
    }

    fn add_between_blocks(&mut self, job: &Job) {
        // A merge brings the newest jobs first. Each of them would get a block of its own.
        let next = self.blocks.range(job.id..).next();
        let growing = next
            .filter(|(first, block)| Some(**first) == self.last_outside && block.has_room_for(job))
            .map(|(first, _)| *first);

        let block = match growing.and_then(|first| self.blocks.remove(&first)) {
            Some(mut block) => {
                block.add(job);
                block
            }
            None => Block::of(job),
        };
        self.blocks.insert(job.id, block);
    }

    /// Stops counting a job in its old state.
    pub(super) fn remove(&mut self, job: &Job) {
        if let Some(block) = block_before(&mut self.blocks, job.id) {
            block.remove(job);
        }
    }

    /// Frees memory after a job was [removed](Self::remove) for good.
    pub(super) fn job_deleted(&mut self, id: JobId) {
        let mut nearest = self.blocks.range_mut(..=id).rev().map(|(_, block)| block);
        let Some(block) = nearest.next() else { return };
        let first = block.first;
        block.shrink();

        if block.is_empty() || nearest.next().is_some_and(|before| before.absorb(block)) {
            self.blocks.remove(&first);
        }
    }

    /// Takes out a block that is too large. Add its jobs to the split, and call [`JobIndex::end_split`].
    pub(super) fn begin_split(&mut self) -> Option<Split> {
        let block = std::iter::from_fn(|| self.too_large.pop_first()).find_map(|first| self.blocks.remove(&first))?;
        Some(Split { first: block.first, last: block.last, newest: block.newest, blocks: Vec::new() })
    }

    pub(super) fn end_split(&mut self, split: Split) {
        self.blocks.extend(split.blocks.into_iter().map(|block| (block.first, block)));
    }

    /// Returns the blocks that can have these ids, newest first, each with its part of the range.
    pub(super) fn blocks(&self, ids: RangeInclusive<JobId>) -> impl Iterator<Item = (RangeInclusive<JobId>, &Block)> {
        let (from, to) = ids.into_inner();
        let parts =
            self.blocks.range(..=to).rev().map(move |(_, block)| (block.first.max(from)..=block.last.min(to), block));
        parts.take_while(|(ids, _)| !ids.is_empty())
    }

    pub(super) fn all_blocks(&self) -> impl Iterator<Item = &Block> {
        self.blocks.values()
    }

    /// Compares the index with the rows.
    pub(super) fn check(&self, jobs: &[Job]) -> Option<String> {
        let mut rest = self.blocks.clone();
        for job in jobs {
            match rest.range_mut(..=job.id).next_back() {
                Some((_, block)) if block.covers(job) => block.remove(job),
                _ => return Some(format!("job {} is missing from the index", job.id)),
            }
        }
        rest.values()
            .find(|block| !block.counts_nothing())
            .map(|block| format!("the index and the rows contain different jobs: {block:?}"))
    }
}
