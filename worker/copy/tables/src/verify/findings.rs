//! Decides what each difference between a source and its destination means.

use super::{Layout, Removal};
use crate::compare::{NO_VERSION, Normalizer};
use crate::row::Row;
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The most keys in a set. With more repairs than this, all rows are copied again.
pub(super) const KEYS_MAX: usize = 1_000_000;
const TRIED_MAX: usize = 100_000;

/// The result of comparing a destination with its source. Each number counts rows.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Verification {
    /// The source's rows.
    pub compared: u64,
    /// Missing or outdated in the destination, although the cursor had passed them.
    pub repaired: u64,
    /// In the destination, but no longer in the source.
    pub deleted: u64,
    /// The deleted rows that this run has removed or marked.
    pub removed: u64,
    /// Missing, and older than anything in the destination.
    pub pruned: u64,
    /// Newer in the destination than anything in the source.
    pub newer: u64,
    /// Missing or outdated, because an earlier run put them aside as bad rows.
    pub set_aside: u64,
}

/// The versions that divide the rows.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// The run copies the rows above this anyway. Without it, it copies all rows.
    pub(super) start: Option<i128>,
    pub(super) mark: Option<i128>,
    /// The user wants no rows up to this.
    pub(super) floor: Option<i128>,
    /// No row below this was in the source when the tables were last compared.
    pub(super) lowest_loaded: Option<i128>,
    /// The source's highest version, up to the mark.
    pub(super) newest: i128,
    /// The destination's lowest version.
    pub(super) oldest: Option<i128>,
    /// Two versions are the same if they are closer than this.
    pub(super) tolerance: u128,
}

impl Limits {
    fn is_pruned(&self, version: i128) -> bool {
        let is_too_old = self.oldest.is_some_and(|oldest| version.saturating_add_unsigned(self.tolerance) <= oldest);
        self.is_unwanted(version) || (version != NO_VERSION && is_too_old)
    }

    fn is_unwanted(&self, version: i128) -> bool {
        Some(version) <= self.floor
    }

    /// The cursor has seen this version, but the source hasn't reached it: it is a replica that lags.
    fn is_ahead_of_source(&self, stored: i128) -> bool {
        let is_source_empty = self.newest == NO_VERSION;
        !is_source_empty && stored >= self.newest.saturating_add_unsigned(self.tolerance) && Some(stored) <= self.mark
    }

    fn is_copied_anyway(&self, version: i128) -> bool {
        self.start.is_none() || (Some(version) > self.start && Some(version) <= self.mark)
    }
}

pub(super) struct Judge {
    limits: Limits,
    tried: HashSet<u32>,
    collects_gone_keys: bool,
    gone: HashSet<u128>,
    /// The newest rows of the destination that the source lacks. They were deleted, or a replica has yet to receive them.
    gone_or_pending: Vec<u128>,
    /// The rows that look pruned, but are older than anything that was loaded.
    backdated: Vec<u128>,
    backdated_rows: u64,
    /// The rows that were loaded once, and are now older than anything in the destination.
    pruned_rows: u64,
    has_common_row: bool,
    report: Verification,
    repairs: Repairs,
    attempts: Vec<u32>,
    set_aside: Vec<u32>,
}

#[derive(Default)]
struct Repairs {
    keys: HashSet<u128>,
    /// Whether all rows are copied again, unless they are pruned or withheld.
    is_everything: bool,
    /// The keys that must not be copied.
    withheld: HashSet<u128>,
}

/// What a comparison has found, and what the run must do about it.
pub(crate) struct Findings {
    pub(super) counts: Verification,
    /// How many of the rows that were counted as pruned turned out to be late.
    late_rows: AtomicU64,
    /// The size of the larger table.
    pub(crate) rows: u64,
    /// The source's lowest `since` value.
    pub(crate) lowest: Option<String>,
    pub(crate) removal: Option<Removal>,
    /// Hashes the versions that this run writes, and those that earlier runs put aside.
    pub(crate) attempts: Vec<u32>,
    pub(crate) set_aside: Vec<u32>,
    limits: Limits,
    repairs: Repairs,
    layout: Layout,
    normalizer: Mutex<Normalizer>,
}

impl Judge {
    /// With `refills`, the destination needs the values of a new column.
    pub(super) fn new(limits: Limits, tried: &[u32], refills: bool, collects_gone_keys: bool) -> Self {
        Self {
            limits,
            tried: tried.iter().copied().collect(),
            collects_gone_keys,
            gone: HashSet::new(),
            gone_or_pending: Vec::new(),
            backdated: Vec::new(),
            backdated_rows: 0,
            pruned_rows: 0,
            has_common_row: false,
            report: Verification::default(),
            repairs: Repairs { is_everything: refills && limits.start.is_some(), ..Repairs::default() },
            attempts: Vec::new(),
            set_aside: Vec::new(),
        }
    }

    pub(super) fn visit(&mut self, key: u128, version: Option<i128>, stored: Option<i128>) {
        self.report.compared += u64::from(version.is_some());
        self.has_common_row |= version.is_some() && stored.is_some();
        if stored.is_some_and(|stored| self.limits.is_ahead_of_source(stored)) {
            self.report.newer += 1;
            match version {
                Some(_) => _ = self.repairs.withheld.insert(key),
                None => self.gone_or_pending.extend((self.gone_or_pending.len() < KEYS_MAX).then_some(key)),
            }
            return;
        }

        let Some(version) = version else { return self.note_gone(key) };
        if stored.is_some_and(|stored| stored.abs_diff(version) < self.limits.tolerance) {
            return;
        }

        let is_copied_anyway = self.limits.is_copied_anyway(version);
        let attempt = xxhash_rust::xxh3::xxh3_64_with_seed(&version.to_le_bytes(), key as u64) as u32;
        if !is_copied_anyway && stored.is_none() && self.limits.is_pruned(version) {
            if self.limits.is_unwanted(version) {
                self.report.pruned += 1;
            } else if self.tried.contains(&attempt) {
                self.note_set_aside(attempt);
            } else if Some(version) < self.limits.lowest_loaded {
                self.backdated_rows += 1;
                self.backdated.extend((self.backdated.len() < KEYS_MAX).then_some(key));
            } else {
                self.pruned_rows += 1;
            }
        } else if !is_copied_anyway && self.tried.contains(&attempt) {
            self.note_set_aside(attempt);
        } else {
            self.attempts.extend((self.attempts.len() < TRIED_MAX).then_some(attempt));
            if !is_copied_anyway {
                self.repair(key, version);
            }
        }
    }

    fn note_set_aside(&mut self, attempt: u32) {
        self.report.set_aside += 1;
        self.set_aside.push(attempt);
    }

    /// A table that shares no row with its source was emptied, whatever has been inserted since.
    pub(super) fn reload_if_emptied(&mut self) {
        if !self.has_common_row && self.pruned_rows > 0 {
            self.backdated_rows += std::mem::take(&mut self.pruned_rows);
        }
    }

    /// Imported history belongs in the destination, unless that keeps only recent rows.
    fn settle_old_rows(&mut self) {
        if self.pruned_rows > 0 {
            self.report.pruned += self.pruned_rows + self.backdated_rows;
            return;
        }

        self.limits.oldest = None;
        self.report.repaired += self.backdated_rows;
        self.repairs.is_everything |= self.backdated_rows > self.backdated.len() as u64;
        self.repairs.keys.extend(self.backdated.drain(..));
    }

    fn note_gone(&mut self, key: u128) {
        self.report.deleted += 1;
        self.gone.extend((self.collects_gone_keys && self.gone.len() < KEYS_MAX).then_some(key));
    }

    fn repair(&mut self, key: u128, version: i128) {
        // A row from the future is usually just new.
        self.report.repaired += u64::from(Some(version) <= self.limits.mark);
        if self.repairs.keys.len() < KEYS_MAX {
            self.repairs.keys.insert(key);
        } else {
            self.repairs.is_everything = true;
        }
    }

    /// Also returns the keys that only the destination has, if they were collected.
    pub(super) fn finish(
        mut self,
        layout: Layout,
        normalizer: Normalizer,
        is_replica: bool,
    ) -> (Findings, HashSet<u128>) {
        self.settle_old_rows();
        // An older version of a row shows that the source lags, even if it doesn't say so.
        if !is_replica && self.repairs.withheld.is_empty() {
            self.report.newer -= self.gone_or_pending.len() as u64;
            std::mem::take(&mut self.gone_or_pending).into_iter().for_each(|key| self.note_gone(key));
        }

        let Self { limits, gone, report, repairs, attempts, set_aside, .. } = self;
        let normalizer = Mutex::new(normalizer);
        (
            Findings {
                counts: report,
                late_rows: AtomicU64::new(0),
                rows: 0,
                lowest: None,
                removal: None,
                attempts,
                set_aside,
                limits,
                repairs,
                layout,
                normalizer,
            },
            gone,
        )
    }
}

impl Findings {
    pub(crate) fn has_repairs(&self) -> bool {
        self.repairs.is_everything || !self.repairs.keys.is_empty()
    }

    /// Returns whether to copy a row of the source. `is_new` is the opinion of the cursor's window.
    pub(crate) fn admits(&self, row: &Row, is_new: bool) -> bool {
        let Repairs { keys, is_everything, withheld } = &self.repairs;
        if !self.has_repairs() && (!is_new || (withheld.is_empty() && self.counts.pruned == 0)) {
            return is_new;
        }

        let (key, version) = self.layout.of(row, &mut self.normalizer.lock());
        if withheld.contains(&key) || keys.contains(&key) {
            return keys.contains(&key);
        }
        let looks_pruned = !self.limits.is_copied_anyway(version) && self.limits.is_pruned(version);
        if *is_everything {
            return !looks_pruned;
        }

        // The window knows that this row was never delivered, so it is only older than the others.
        self.late_rows.fetch_add((is_new && looks_pruned).into(), Relaxed);
        is_new
    }

    /// Call it after all rows were read.
    pub(crate) fn report(&self) -> Verification {
        let late = self.late_rows.load(Relaxed).min(self.counts.pruned);
        Verification { pruned: self.counts.pruned - late, repaired: self.counts.repaired + late, ..self.counts.clone() }
    }
}
