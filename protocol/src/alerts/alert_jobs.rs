//! The jobs that an alert is still waiting for.
//!
//! All calls of a task share one alert, so that routine failures can't flood a channel. But calls with different arguments are
//! different work, so the alert only recovers when each of them has succeeded.

use crate::ids::JobId;
use serde::{Deserialize, Serialize};

/// The most jobs that an alert lists.
const LISTED_MAX: usize = 20;

/// A job that failed or is late.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    job: JobId,
    /// The success of any job with the same input hash settles this entry. If `None`, the job itself must succeed.
    input: Option<u64>,
    is_reported: bool,
}

impl Entry {
    fn is_same_work(&self, job: JobId, input: Option<u64>) -> bool {
        self.job == job || (input.is_some() && self.input == input)
    }
}

/// The jobs of one alert that have not succeeded yet. Its size is bounded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobsWithoutSuccess {
    /// The most recent jobs, oldest first.
    listed: Vec<Entry>,
    /// The wrapping sum of the ids that no longer fit in the list. It returns to zero when exactly those jobs have succeeded, so
    /// a bulk retry resolves the alert. Any bookkeeping error keeps the alert open.
    unlisted_sum: u128,
}

impl JobsWithoutSuccess {
    /// Returns whether no job is left, listed or not.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.listed.is_empty() && !self.has_unlisted()
    }

    /// Returns whether there are earlier jobs that the list doesn't include.
    #[must_use]
    pub fn has_unlisted(&self) -> bool {
        self.unlisted_sum != 0
    }

    /// Returns whether the list includes work that no message has mentioned yet.
    #[must_use]
    pub fn has_unreported(&self) -> bool {
        self.listed.iter().any(|entry| !entry.is_reported)
    }

    /// Returns the listed jobs, oldest first.
    pub fn ids(&self) -> impl DoubleEndedIterator<Item = JobId> {
        self.listed.iter().map(|entry| entry.job)
    }

    /// Adds a job. It replaces an earlier job that did the same work.
    pub fn add(&mut self, job: JobId, input: Option<u64>) {
        let is_reported = self.listed.iter().any(|entry| entry.is_reported && entry.is_same_work(job, input));
        self.listed.retain(|entry| !entry.is_same_work(job, input));
        self.push(Entry { job, input, is_reported });
    }

    /// Removes the work that `job` has done. `was_reported` is true if the job itself failed or was late before. Returns whether
    /// anything changed.
    pub fn remove(&mut self, job: JobId, input: Option<u64>, was_reported: bool) -> bool {
        let is_listed = self.ids().any(|listed| listed == job);
        let is_unlisted = was_reported && !is_listed && self.has_unlisted();
        if is_unlisted {
            self.unlisted_sum = self.unlisted_sum.wrapping_sub(job.0);
        }

        let count_before = self.listed.len();
        self.listed.retain(|entry| !entry.is_same_work(job, input));
        is_unlisted || self.listed.len() < count_before
    }

    /// Records that a message has mentioned all listed jobs.
    pub fn mark_reported(&mut self) {
        self.listed.iter_mut().for_each(|entry| entry.is_reported = true);
    }

    /// Adds the jobs that the other side of a split is waiting for.
    pub fn merge(&mut self, other: &Self) {
        if self.unlisted_sum != other.unlisted_sum {
            self.unlisted_sum = self.unlisted_sum.wrapping_add(other.unlisted_sum);
        }
        for entry in &other.listed {
            if !self.listed.iter().any(|own| own.is_same_work(entry.job, entry.input)) {
                self.push(*entry);
            }
        }
    }

    fn push(&mut self, entry: Entry) {
        self.listed.push(entry);
        if self.listed.len() > LISTED_MAX {
            self.unlisted_sum = self.unlisted_sum.wrapping_add(self.listed.remove(0).job.0);
        }
    }
}
