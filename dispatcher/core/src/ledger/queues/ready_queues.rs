//! The scheduling order of waiting jobs, and the times at which jobs become due or expire.
//!
//! This is an index. Only the passes, turns and recent starts of queues and shares are stored. Everything else is
//! rebuilt from the job rows when the ledger is loaded.
//!
//! ```text
//!   queues with jobs that can start, the least served first   (by weight)
//!     └─ resource classes: jobs with the same `requires`      (skipped if no node has room)
//!          └─ lanes: jobs with the same share and priority    (left out while the share is at a limit)
//!               └─ concurrency groups: jobs with the same key (parked while the key is at its limit)
//!                    └─ jobs by age
//! ```
//!
//! A job that can't start because its queue is paused, at its limit or over its rate, or because its concurrency key is
//! at its limit, is not visible on the level above. So placement only sees jobs that a free slot would start. Each
//! operation takes O(log n).
//!
//! ## Weights
//! The queues use start-time fair queueing. Each queue has a *pass*. When a job starts, the pass of its queue grows by
//! the slots of the job divided by the weight of the queue. The queue with the lowest pass is next. A queue that
//! becomes ready starts at the current virtual time, so an idle queue saves nothing up. While only one queue is ready,
//! its pass does not change, and no row is written.

mod compact_set;
mod concurrency_keys;
mod lane;
mod order;
mod queue;
mod resource_class;
mod share;
mod turns;

use relais_protocol::alerts::alert_rule::AlertRule;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::role::rules::Starter;
use relais_protocol::jobs::spec::{Concurrency, QueueName, Requires};
use relais_protocol::jobs::state::{JobState, StateName};
use relais_protocol::queues::queue::{PASS_PER_SLOT, QueuePattern, QueueRow, QueueUsage, selects};
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

pub(super) use order::{SchedulingKey, eligible_since};
pub(super) use queue::Queue;
pub(super) use turns::ShareRow;

use concurrency_keys::{ConcurrencyKeys, GroupKey};
use order::LaneId;
use queue::Counts;
use resource_class::class_of;

/// All queues: their waiting jobs, delayed jobs, expirations, and the usage of concurrency keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::ledger) struct ReadyQueues {
    queues: BTreeMap<QueueName, Queue>,
    /// The number of jobs in all queues, by state.
    counts: Counts,
    /// The part of them that counts as work.
    work_counts: Counts,
    /// The queues with jobs that can start, by pass.
    ready: BTreeSet<(u64, QueueName)>,
    /// Ready queues without a job that fits, until the end of the current placement.
    skipped: Vec<QueueName>,
    /// The queues that have queued jobs with each set of requirements.
    by_class: BTreeMap<Requires, BTreeSet<QueueName>>,
    /// The pass of the queue that was served last while others were ready, too.
    virtual_time: u64,
    /// The queues that used up their rate, by the time at which they may start jobs again.
    throttled: BTreeSet<(UnixMs, QueueName)>,
    concurrency_keys: ConcurrencyKeys,
    delayed: BTreeSet<(UnixMs, JobId)>,
    expirations: BTreeSet<(UnixMs, JobId)>,
    /// The retries that avoid nodes, by the time at which they were queued.
    waiting_retries: BTreeSet<(UnixMs, JobId)>,
    /// Those that wait without evidence, by the time at which their allowance runs out.
    allowance_ends: BTreeSet<(UnixMs, JobId)>,
    /// The queued jobs that are [set aside during a split](super::split_holds).
    held: BTreeSet<JobId>,
    aging_ms: u64,
    /// The queues whose flow must be written.
    changed_flows: BTreeSet<QueueName>,
    /// Like `throttled` and `changed_flows`, for shares.
    throttled_shares: BTreeSet<(UnixMs, (QueueName, String))>,
    changed_shares: BTreeSet<(QueueName, String)>,
}

/// Returns the time at which a waiting job expires.
fn expiry(job: &Job) -> Option<UnixMs> {
    let waits = matches!(
        job.state,
        JobState::Blocked | JobState::Scheduled { .. } | JobState::Queued | JobState::Retrying { .. }
    );
    job.spec.options().expires_at.filter(|_| waits)
}

fn as_waiting_retry(job: &Job) -> Option<(UnixMs, JobId)> {
    let avoids_nodes = !job.avoided_nodes()?.is_empty();
    avoids_nodes.then_some((job.queued_at?, job.id))
}

fn allowance_end(job: &Job) -> Option<(UnixMs, JobId)> {
    let (queued_at, id) = as_waiting_retry(job)?;
    job.allowance_ms().filter(|ms| *ms > 0).map(|ms| (queued_at.plus(ms), id))
}

fn has_wildcard(patterns: &[QueuePattern]) -> bool {
    patterns.iter().any(|pattern| pattern.as_str().ends_with('*'))
}

/// Returns whether a pattern that ends with `*` matches the name.
fn matches_start(patterns: &[QueuePattern], name: &QueueName) -> bool {
    patterns.iter().any(|pattern| pattern.as_str().ends_with('*') && pattern.matches(name.as_str()))
}

impl ReadyQueues {
    /// Returns an empty index.
    pub(in crate::ledger) fn with_aging(aging_ms: u64) -> Self {
        Self { aging_ms, ..Self::default() }
    }

    fn queue_mut(&mut self, name: &QueueName) -> &mut Queue {
        if !self.queues.contains_key(name) {
            self.queues.insert(name.clone(), Queue::default());
        }
        self.queues.get_mut(name).expect("the queue was just inserted")
    }

    /// Adds a job according to its state.
    pub(in crate::ledger) fn add(&mut self, job: &Job) {
        match job.state {
            JobState::Scheduled { at } | JobState::Retrying { at } => {
                self.delayed.insert((at, job.id));
                self.queue_mut(&job.spec.queue).add_delayed(job.id);
            }
            JobState::Blocked => self.queue_mut(&job.spec.queue).add_delayed(job.id),
            JobState::Queued | JobState::Running { .. } if job.role().starter() == Starter::Service => {}
            JobState::Queued if job.is_held_for_peer() => {
                self.held.insert(job.id);
                self.queue_mut(&job.spec.queue).add_delayed(job.id);
            }
            JobState::Queued => self.enqueue(job),
            JobState::Running { .. } if !job.role().takes_slot() => {}
            JobState::Running { .. } => self.job_started(job),
            JobState::Succeeded | JobState::Failed | JobState::Cancelled | JobState::Expired => {}
        }
        self.expirations.extend(expiry(job).map(|at| (at, job.id)));
    }

    /// Removes a job. Must be called before its state changes.
    pub(in crate::ledger) fn remove(&mut self, job: &Job) {
        match job.state {
            JobState::Scheduled { at } | JobState::Retrying { at } => {
                self.delayed.remove(&(at, job.id));
                self.queue_mut(&job.spec.queue).remove_delayed(job.id);
            }
            JobState::Blocked => self.queue_mut(&job.spec.queue).remove_delayed(job.id),
            JobState::Queued | JobState::Running { .. } if job.role().starter() == Starter::Service => {}
            JobState::Queued if job.is_held_for_peer() => {
                self.held.remove(&job.id);
                self.queue_mut(&job.spec.queue).remove_delayed(job.id);
            }
            JobState::Queued => self.dequeue(job),
            JobState::Running { .. } if !job.role().takes_slot() => {}
            JobState::Running { .. } => self.job_stopped(job),
            JobState::Succeeded | JobState::Failed | JobState::Cancelled | JobState::Expired => {}
        }
        expiry(job).map(|at| self.expirations.remove(&(at, job.id)));
    }

    /// Adds a queued job.
    fn enqueue(&mut self, job: &Job) {
        let name = &job.spec.queue;
        let key = job.spec.options().concurrency.as_ref();
        let (aging_ms, is_at_limit) = (self.aging_ms, key.is_some_and(|key| self.concurrency_keys.is_at_limit(key)));
        let queue = self.queue_mut(name);
        let classes_before = queue.class_count();
        let new_group = queue.enqueue(job, is_at_limit, aging_ms);
        if queue.class_count() > classes_before {
            self.by_class.entry(class_of(job).into_owned()).or_default().insert(name.clone());
        }
        self.waiting_retries.extend(as_waiting_retry(job));
        self.allowance_ends.extend(allowance_end(job));
        if let (Some(key), Some(class)) = (key, new_group) {
            self.concurrency_keys.add_group(key, (name.clone(), class, LaneId::of(job)));
        }
        self.refresh(name);
    }

    /// Removes a queued job.
    fn dequeue(&mut self, job: &Job) {
        let name = &job.spec.queue;
        let Some(queue) = self.queues.get_mut(name) else { return };
        let classes_before = queue.class_count();
        let emptied = queue.dequeue(job, self.aging_ms);
        let class = &*class_of(job);
        if queue.class_count() < classes_before
            && let Some(queues) = self.by_class.get_mut(class)
        {
            queues.remove(name);
            if queues.is_empty() {
                self.by_class.remove(class);
            }
        }
        if let (Some(key), Some(class)) = (&job.spec.options().concurrency, emptied) {
            self.concurrency_keys.remove_group(key, (name.clone(), class, LaneId::of(job)));
        }
        if let Some(retry) = as_waiting_retry(job) {
            self.waiting_retries.remove(&retry);
        }
        if let Some(retry) = allowance_end(job) {
            self.allowance_ends.remove(&retry);
        }
        self.forget_idle_turns(job);
        self.refresh(name);
    }

    /// Counts a running job for its queue and its concurrency key.
    fn job_started(&mut self, job: &Job) {
        self.queue_mut(&job.spec.queue).running += 1;
        self.count_running_in_share(job, 1);
        if let Some(key) = &job.spec.options().concurrency {
            for (group, key) in self.concurrency_keys.job_started(key) {
                self.park(&group, &key, true);
            }
        }
        self.refresh(&job.spec.queue);
    }

    /// Stops counting a running job.
    fn job_stopped(&mut self, job: &Job) {
        if let Some(queue) = self.queues.get_mut(&job.spec.queue) {
            queue.running = queue.running.saturating_sub(1);
        }
        self.count_running_in_share(job, -1);
        if let Some(key) = &job.spec.options().concurrency {
            for (group, key) in self.concurrency_keys.job_stopped(key) {
                self.park(&group, &key, false);
            }
        }
        self.refresh(&job.spec.queue);
    }

    fn park(&mut self, (name, class, lane): &GroupKey, key: &Concurrency, parked: bool) {
        if let Some(queue) = self.queues.get_mut(name) {
            queue.park(class, *lane, key, parked, self.aging_ms);
        }
        self.refresh(name);
    }

    /// Updates whether a queue is ready, and its position among the ready queues.
    fn refresh(&mut self, name: &QueueName) {
        let Some(queue) = self.queues.get_mut(name) else { return };
        let is_ready = queue.can_start() && !queue.is_skipped;
        match queue.ready_pass {
            None if !is_ready => return,
            Some(pass) if is_ready && pass == queue.flow.pass => return,
            Some(pass) => drop(self.ready.remove(&(pass, name.clone()))),
            // A queue that was idle starts at the current virtual time.
            None if queue.flow.pass < self.virtual_time => {
                queue.flow.pass = self.virtual_time;
                self.changed_flows.insert(name.clone());
            }
            None => {}
        }
        queue.ready_pass = is_ready.then_some(queue.flow.pass);
        if is_ready {
            self.ready.insert((queue.flow.pass, name.clone()));
        }
    }

    /// Returns the place of a queue in the order of service, if it can start a job.
    pub(super) fn turn_of(&self, name: &QueueName) -> Option<(u64, QueueName)> {
        Some((self.queues.get(name)?.ready_pass?, name.clone()))
    }

    /// Returns whether a queued job needs no slot.
    pub(super) fn has_job_without_slots(&self) -> bool {
        // Requirements are ordered by their slots first.
        self.by_class.keys().next().is_some_and(|class| class.slots == 0)
    }

    /// Returns the selected queues with jobs whose requirements match. A queue may come more than once.
    pub(super) fn with_class(
        &self,
        patterns: &[QueuePattern],
        matches: impl Fn(&Requires) -> bool,
    ) -> impl Iterator<Item = &QueueName> {
        let queues = self.by_class.iter().filter(move |(class, _)| matches(class)).flat_map(|(_, queues)| queues);
        queues.filter(move |name| selects(patterns, name.as_str()))
    }

    /// Returns the queue to serve next out of those that `patterns` select, or out of all queues if there are none.
    pub(super) fn next_queue_of(&self, patterns: &[QueuePattern]) -> Option<QueueName> {
        if patterns.is_empty() {
            return self.ready.first().map(|(_, name)| name.clone());
        }
        let named = self.named(patterns).filter_map(|(name, queue)| Some((queue.ready_pass?, name)));
        let matching =
            has_wildcard(patterns).then(|| self.ready.iter().find(|(_, name)| matches_start(patterns, name))).flatten();
        let matching = matching.map(|(pass, name)| (*pass, name));
        named.chain(matching).min().map(|(_, name)| name.clone())
    }

    /// Returns the queues whose whole names are among `patterns`.
    fn named(&self, patterns: &[QueuePattern]) -> impl Iterator<Item = (&QueueName, &Queue)> {
        patterns.iter().filter_map(|pattern| self.queues.get_key_value(&pattern.queue()?))
    }

    /// Returns the number of queued jobs with matching requirements, in queues that can start jobs. Stops counting at
    /// `limit`.
    pub(super) fn count_startable(
        &self,
        patterns: &[QueuePattern],
        limit: usize,
        matches: impl Fn(&Requires) -> bool,
    ) -> usize {
        let are_named = !patterns.is_empty() && !has_wildcard(patterns);
        let named = are_named.then(|| self.named(patterns).map(|(name, _)| name));
        let (found, mut seen) = ((!are_named).then(|| self.with_class(patterns, &matches)), BTreeSet::new());
        let names = named.into_iter().flatten().chain(found.into_iter().flatten()).filter(|name| seen.insert(*name));
        let queues = names.filter_map(|name| self.queues.get(name)).filter(|queue| queue.can_start());
        queues.flat_map(|queue| queue.jobs_matching(&matches)).take(limit).count()
    }

    /// Returns the next resource class of a queue in scheduling order: the key of its first job, and its requirements.
    /// `after` is the previous key.
    pub(super) fn next_class(
        &self,
        name: &QueueName,
        after: Option<SchedulingKey>,
    ) -> Option<(SchedulingKey, Arc<Requires>)> {
        self.queues.get(name)?.next_class(after)
    }

    /// Leaves out a queue without a job that fits, until [`ReadyQueues::unskip_all`] is called.
    pub(super) fn skip(&mut self, name: &QueueName) {
        let Some(queue) = self.queues.get_mut(name) else { return };
        queue.is_skipped = true;
        self.skipped.push(name.clone());
        self.refresh(name);
    }

    /// Includes the skipped queues again.
    pub(super) fn unskip_all(&mut self) {
        for name in std::mem::take(&mut self.skipped) {
            let Some(queue) = self.queues.get_mut(&name) else { continue };
            queue.is_skipped = false;
            if queue.can_start() {
                queue.ready_pass = Some(queue.flow.pass);
                self.ready.insert((queue.flow.pass, name));
            }
        }
    }

    /// Accounts for the start of a job with this number of slots.
    pub(super) fn charge(&mut self, name: &QueueName, slots: u32, now: UnixMs) {
        let is_shared = self.ready.len() + self.skipped.len() > 1;
        let Some(queue) = self.queues.get_mut(name) else { return };
        let rate = queue.config().rate;
        if is_shared {
            self.virtual_time = self.virtual_time.max(queue.flow.pass);
            let step = PASS_PER_SLOT * u64::from(slots) / u64::from(queue.config().weight.max(1));
            queue.flow.pass = self.virtual_time.saturating_add(step);
        }
        if let Some(rate) = rate {
            queue.flow.note_start(now, rate);
            self.update_throttle(name, now);
        }
        if is_shared || rate.is_some() {
            self.changed_flows.insert(name.clone());
            self.refresh(name);
        }
    }

    /// Updates the time until which a queue must not start jobs because of its rate.
    fn update_throttle(&mut self, name: &QueueName, now: UnixMs) {
        let Some(queue) = self.queues.get_mut(name) else { return };
        let until = queue.config().rate.and_then(|rate| queue.flow.closed_until(now, rate));
        let before = std::mem::replace(&mut queue.throttled_until, until);
        if before != until {
            before.map(|at| self.throttled.remove(&(at, name.clone())));
            self.throttled.extend(until.map(|at| (at, name.clone())));
        }
    }

    /// Updates the queues whose rate allows new starts again.
    pub(super) fn end_throttling(&mut self, now: UnixMs) {
        self.end_throttling_of_shares(now);
        while let Some((_, name)) = self.throttled.first().filter(|(at, _)| *at <= now).cloned() {
            self.update_throttle(&name, now);
            self.refresh(&name);
        }
    }

    /// Sets the configuration of a queue.
    pub(super) fn set_row(&mut self, row: QueueRow, now: UnixMs) {
        let name = row.name.clone();
        let queue = self.queue_mut(&name);
        let has_rate = row.config.rate.is_some();
        let changes_shares = row.config.fields.per_share() != queue.config().fields.per_share();
        queue.row = Some(Box::new(row));
        if !has_rate && !queue.flow.starts.is_empty() {
            queue.flow.starts.clear();
            self.changed_flows.insert(name.clone());
        }
        self.update_throttle(&name, now);
        if changes_shares {
            self.apply_share_limits(&name, now);
        }
        self.refresh(&name);
    }

    /// Corrects the recent starts of each queue after the clock was ahead by `ms`. Otherwise starts in the future would
    /// block the queue.
    pub(in crate::ledger) fn correct_times(&mut self, ms: u64, now: UnixMs) {
        self.correct_times_of_shares(ms, now);

        let rated = self.queues.iter_mut().filter_map(|(name, queue)| Some((name, queue.config().rate?, queue)));
        let mut names = Vec::new();
        for (name, rate, queue) in rated {
            if queue.flow.correct_times(ms, now, rate) {
                self.changed_flows.insert(name.clone());
            }
            names.push(name.clone());
        }
        for name in names {
            self.update_throttle(&name, now);
            self.refresh(&name);
        }
    }

    /// Sets the priority aging, which changes the order of all jobs.
    pub(in crate::ledger) fn set_aging(&mut self, aging_ms: u64) {
        if self.aging_ms != aging_ms {
            self.aging_ms = aging_ms;
            self.queues.values_mut().for_each(|queue| queue.rebuild_heads(aging_ms));
        }
    }

    /// Restores the stored flows. All other data must be loaded before.
    pub(super) fn restore_flows(&mut self, flows: Vec<(QueueName, QueueUsage)>, virtual_time: u64, now: UnixMs) {
        self.virtual_time = virtual_time;
        for (name, flow) in flows {
            self.queue_mut(&name).flow = flow;
            self.update_throttle(&name, now);
        }
        self.ready.clear();
        for (name, queue) in &mut self.queues {
            queue.ready_pass = queue.can_start().then_some(queue.flow.pass);
            self.ready.extend(queue.ready_pass.map(|pass| (pass, name.clone())));
        }
        self.changed_flows.clear();
    }

    /// Returns the flows that changed since the last call. They must be written.
    pub(super) fn take_changed_flows(&mut self) -> Vec<(QueueName, QueueUsage)> {
        let flow = |name| (self.queues.get(&name).map(|queue| queue.flow.clone()).unwrap_or_default(), name);
        std::mem::take(&mut self.changed_flows).into_iter().map(flow).map(|(flow, name)| (name, flow)).collect()
    }

    /// Removes queues without jobs and configuration, once their pass has no effect any more.
    pub(in crate::ledger) fn remove_idle(&mut self) {
        let virtual_time = self.virtual_time;
        self.queues.retain(|name, queue| {
            let is_needed = queue.is_stored() || queue.flow.pass > virtual_time || queue.has_paused_share();
            if !is_needed {
                self.changed_flows.insert(name.clone());
            }
            is_needed
        });
    }

    /// Returns the current virtual time of the fair queueing.
    pub(super) fn virtual_time(&self) -> u64 {
        self.virtual_time
    }

    /// Removes and returns the next delayed job that is due.
    pub(in crate::ledger) fn pop_due(&mut self, now: UnixMs) -> Option<JobId> {
        let first = *self.delayed.first().filter(|(at, _)| *at <= now)?;
        self.delayed.remove(&first);
        Some(first.1)
    }

    /// Removes and returns the next job that has expired.
    pub(in crate::ledger) fn pop_expired(&mut self, now: UnixMs) -> Option<JobId> {
        let first = *self.expirations.first().filter(|(at, _)| *at <= now)?;
        self.expirations.remove(&first);
        Some(first.1)
    }

    /// Returns the retry that has avoided nodes for the longest time, and when it was queued.
    pub(in crate::ledger) fn oldest_waiting_retry(&self) -> Option<(UnixMs, JobId)> {
        self.waiting_retries.first().copied()
    }

    /// Returns the retry whose allowance runs out first, and when it does.
    pub(in crate::ledger) fn next_allowance_end(&self) -> Option<(UnixMs, JobId)> {
        self.allowance_ends.first().copied()
    }

    /// Returns whether a queue has a job that has been waiting for its first attempt since before `time`.
    pub(in crate::ledger) fn has_job_from_before(&self, name: &QueueName, time: UnixMs) -> bool {
        self.queues.get(name).is_some_and(|queue| queue.has_new_job_from_before(time))
    }

    pub(super) fn first_held_job(&self) -> Option<JobId> {
        self.held.first().copied()
    }

    /// Returns the next time at which a job becomes due or expires.
    pub(in crate::ledger) fn next_job_due(&self) -> Option<UnixMs> {
        self.delayed.first().into_iter().chain(self.expirations.first()).map(|(at, _)| *at).min()
    }

    /// Returns the next time at which a job becomes due or expires, or a queue may start jobs again.
    pub(in crate::ledger) fn next_due(&self) -> Option<UnixMs> {
        let opens = self.throttled.first().map(|(at, _)| *at);
        let share_opens = self.throttled_shares.first().map(|(at, _)| *at);
        self.next_job_due().into_iter().chain(opens).chain(share_opens).min()
    }

    /// Returns the number of jobs in all queues by state.
    pub(in crate::ledger) fn counts(&self) -> Counts {
        self.counts
    }

    /// Returns the number of jobs in a queue by state.
    pub(in crate::ledger) fn counts_of(&self, name: &QueueName) -> Option<Counts> {
        self.queues.get(name).map(|queue| queue.counts)
    }

    /// Returns the number of jobs by state for each queue.
    pub(in crate::ledger) fn counts_by_queue(&self) -> impl Iterator<Item = (&QueueName, &Counts)> {
        self.queues().map(|(name, queue)| (name, &queue.counts))
    }

    /// Returns the part of [`ReadyQueues::counts`] that counts as work.
    pub(super) fn work_counts(&self) -> Counts {
        self.work_counts
    }

    /// Counts a job that has come into its state.
    pub(in crate::ledger) fn count_in(&mut self, job: &Job) {
        self.count(&job.spec.queue, job.state.name(), job.role().counts_as_work(), 1);
    }

    /// Stops counting a job that leaves its state, or is deleted.
    pub(in crate::ledger) fn count_out(&mut self, job: &Job) {
        self.count(&job.spec.queue, job.state.name(), job.role().counts_as_work(), -1);
    }

    /// Changes the number of jobs in a queue and a state.
    pub(in crate::ledger) fn count(&mut self, name: &QueueName, state: StateName, is_work: bool, change: i64) {
        let add =
            |counts: &mut Counts, change| counts[state as usize] = counts[state as usize].saturating_add_signed(change);
        let change_of_work = if is_work { change } else { 0 };
        add(&mut self.counts, change);
        add(&mut self.work_counts, change_of_work);

        let queue = self.queue_mut(name);
        add(&mut queue.counts, change);
        add(&mut queue.work_counts, change_of_work);
        if change < 0 && queue.is_unused() {
            self.queues.remove(name);
        }
    }

    /// Returns all queues that have jobs, a configuration or a stored flow.
    pub(super) fn queues(&self) -> impl Iterator<Item = (&QueueName, &Queue)> {
        self.queues.iter()
    }

    /// Returns those of [`Self::queues`] whose names follow `after`.
    pub(super) fn queues_after(&self, after: Option<QueueName>) -> impl Iterator<Item = (&QueueName, &Queue)> {
        self.queues.range((after.map_or(Unbounded, Excluded), Unbounded))
    }

    /// Returns a queue.
    pub(super) fn queue(&self, name: &QueueName) -> Option<&Queue> {
        self.queues.get(name)
    }

    /// Returns the number of jobs in the same queue and share that come before `job`.
    pub(super) fn count_ahead(&self, job: &Job) -> usize {
        self.queues.get(&job.spec.queue).map_or(0, |queue| queue.count_before(job, self.aging_ms))
    }

    /// Returns the number of running jobs with this concurrency key.
    pub(super) fn running_with(&self, key: &str) -> u32 {
        self.concurrency_keys.running(key)
    }

    /// Simulates a bug: the limits forget the running jobs at a restart.
    pub(super) fn reset_running(&mut self) {
        self.queues.values_mut().for_each(|queue| queue.running = 0);
        self.concurrency_keys.reset_running();
    }

    /// Returns the queued jobs that can only run on this node.
    pub(in crate::ledger) fn jobs_bound_to(&self, node: NodeId) -> Vec<JobId> {
        self.queues.values().flat_map(|queue| queue.jobs_bound_to(node)).collect()
    }

    pub(in crate::ledger) fn alert_rule(&self, name: &QueueName) -> Option<&AlertRule> {
        self.queue(name)?.config().fields.alert()
    }

    #[cfg(test)]
    pub(in crate::ledger) fn queues_in_memory(&self) -> usize {
        self.queues.len()
    }
}
