//! Read access to jobs: lists, running attempts and start orders.

use super::filter::{CountBy, JobFilter};
use super::index::Lookup;
use crate::ledger::Ledger;
use relais_protocol::fields::{Fields, field};
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::OnDisconnect;
use relais_protocol::jobs::state::JobState;
use relais_protocol::message::StartOrder;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

impl Ledger {
    /// Returns a job. Members of a group that are not created yet are returned in their expected state.
    #[must_use]
    pub fn job(&self, id: JobId) -> Option<Job> {
        self.jobs.read(&self.overlay, id).or_else(|| self.future_member(id))
    }

    /// Returns up to `limit` jobs with an id in the range, newest first.
    #[must_use]
    pub fn jobs_between(&self, from: JobId, to: JobId, limit: usize) -> Vec<Job> {
        let mut found = Vec::new();
        self.jobs.newest_first(&self.overlay, from, to, |job| {
            found.push(job.clone());
            found.len() < limit
        });
        found
    }

    /// Returns up to `limit` jobs that match `filter`, newest first, with an id below `before`. Reads at most
    /// `max_rows` rows, of which a large one counts as several. If there may be more jobs, the second value is the
    /// `before` of the next call.
    #[must_use]
    pub fn list(
        &self,
        filter: &JobFilter,
        before: Option<JobId>,
        limit: usize,
        max_rows: usize,
    ) -> (Vec<Job>, Option<JobId>) {
        let lookup = Lookup::of(filter);
        let blocks = self.jobs.index.blocks(self.ids_of(filter, before));
        let ranges = blocks.filter(|(_, block)| lookup.may_match(block)).map(|(ids, _)| ids);
        self.list_in(ranges, filter, limit, max_rows)
    }

    /// Like [`Ledger::list`], but stops at the same row on every replica. An entry must not depend on the index.
    pub(in crate::ledger) fn list_without_index(
        &self,
        filter: &JobFilter,
        before: Option<JobId>,
        limit: usize,
        max_rows: usize,
    ) -> (Vec<Job>, Option<JobId>) {
        self.list_in(std::iter::once(self.ids_of(filter, before)), filter, limit, max_rows)
    }

    /// Returns the ids that matching jobs can have.
    fn ids_of(&self, filter: &JobFilter, before: Option<JobId>) -> RangeInclusive<JobId> {
        let (first, last) = match (filter.group, filter.search.as_ref().and_then(|search| search.short_id)) {
            (Some(group), _) => (group.as_job(), group.last()),
            (None, Some(short_id)) => short_id.range,
            (None, None) => (JobId(0), JobId(u128::MAX)),
        };

        let (first, last) = match filter.ids.as_ref().map(|ids| ids.iter().min().zip(ids.iter().max())) {
            Some(Some((lowest, highest))) => (first.max(*lowest), last.min(*highest)),
            Some(None) => (first, first),
            None => (first, last),
        };

        let from = filter.since.map_or(first, |since| first.max(self.jobs.table.first_id_since(since)));
        let to = before.map_or(last, |before| last.min(JobId(before.0.saturating_sub(1))));
        from..=to
    }

    fn list_in(
        &self,
        ranges: impl Iterator<Item = RangeInclusive<JobId>>,
        filter: &JobFilter,
        limit: usize,
        max_rows: usize,
    ) -> (Vec<Job>, Option<JobId>) {
        let mut found = Vec::new();
        let mut rows_read = 0;
        let mut last_read = None;

        for ids in ranges.filter(|ids| !ids.is_empty()) {
            let mut has_more = false;
            self.jobs.newest_first(&self.overlay, *ids.start(), *ids.end(), |job| {
                if found.len() == limit || rows_read >= max_rows {
                    has_more = true;
                    return false;
                }

                rows_read = rows_read.saturating_add(job.weight());
                last_read = Some(job.id);
                if filter.passes(job) {
                    found.push(job.clone());
                }

                // Stop after a large row without looking at the next one, which may be large, too.
                has_more = job.weight() > 1 && rows_read >= max_rows && found.len() < limit;
                !has_more
            });
            if has_more {
                return (found, last_read);
            }
        }
        (found, None)
    }

    /// Counts the jobs that match `filter` and have an id below `before`. It reads rows only where the index has no answer, and
    /// stops soon after `max_rows`. Then the second value is the `before` of the next call.
    #[must_use]
    pub fn count(
        &self,
        filter: &JobFilter,
        by: CountBy,
        before: Option<JobId>,
        max_rows: usize,
    ) -> (BTreeMap<String, u64>, Option<JobId>) {
        let mut groups = BTreeMap::new();
        let mut add = |name: &str, jobs: u64| match groups.get_mut(name) {
            Some(count) => *count += jobs,
            None => {
                groups.insert(name.to_owned(), jobs);
            }
        };

        let lookup = Lookup::of(filter);
        let mut rows_read = 0;
        for (ids, block) in
            self.jobs.index.blocks(self.ids_of(filter, before)).filter(|(_, block)| lookup.may_match(block))
        {
            if ids == block.ids()
                && let Some(counts) = lookup.count(block, by)
            {
                counts.into_iter().for_each(|(name, jobs)| add(name, jobs.into()));
                continue;
            }
            if rows_read >= max_rows {
                return (groups, Some(JobId(ids.end().0.saturating_add(1))));
            }

            self.jobs.newest_first(&self.overlay, *ids.start(), *ids.end(), |job| {
                rows_read += job.weight();
                if filter.passes(job) {
                    let name = match by {
                        CountBy::State => job.state.name().as_str(),
                        CountBy::Queue => job.spec.queue.as_str(),
                    };
                    add(name, 1);
                }
                true
            });
        }
        (groups, None)
    }

    /// Returns the order to start an attempt, or `None` if it is not running.
    #[must_use]
    pub fn start_order(&self, id: JobId, fence: Fence) -> Option<StartOrder> {
        let (job, _) = self.running_job(id, fence)?;
        let options = job.spec.options();
        let kind = job.spec.kind();
        // Other processes get their limits with their input.
        let limits = if kind.runs_program() { options.requires.limits() } else { None };
        let mut order = StartOrder {
            job: id,
            fence,
            timeout_ms: options.timeout_ms,
            on_disconnect: if job.keeps_running() { OnDisconnect::Continue } else { options.on_disconnect },
            slots: options.requires.slots,
            kind: kind.executor().map_or_else(|| job.spec.kind.clone(), |executor| executor.name().to_owned()),
            payload: job.spec.payload.clone(),
            origin: options.origin.clone(),
            traced: options.metadata.contains("\"traceparent\"").then(|| options.metadata.clone()),
            fields: Fields::default().with_optional(limits.map(field::Limits)),
        };

        order.fields.inherit(&job.spec.fields);
        order.fields.extend(self.confinement(&job.spec.queue));
        if kind.runs_program() {
            order.fields.set(field::AcceptsInlineOutput(()));
        }
        if let Some(attempt) = job.attempts.last() {
            order.fields.inherit(&attempt.fields);
        }
        if !options.depends_on.is_empty() {
            order.fields.set(field::Parents(options.depends_on.iter().map(|parent| parent.job).collect()));
        }
        Some(order)
    }

    /// Returns a job and its node, if this attempt of it runs. This reads nothing from the disk.
    #[must_use]
    pub fn running_job(&self, id: JobId, attempt: Fence) -> Option<(&Job, NodeId)> {
        let job = self.jobs.in_memory(id)?;
        let JobState::Running { node, fence, .. } = job.state else { return None };
        (fence == attempt).then_some((job, node))
    }

    /// Returns whether the cancellation of a running job was requested.
    #[must_use]
    pub fn is_cancel_requested(&self, id: JobId) -> bool {
        self.jobs.in_memory(id).is_some_and(|job| job.cancel.is_some())
    }

    pub(in crate::ledger) fn each_job(&self, mut visit: impl FnMut(&Job)) {
        self.jobs.newest_first(&self.overlay, JobId(0), JobId(u128::MAX), |job| {
            visit(job);
            true
        });
    }
}
