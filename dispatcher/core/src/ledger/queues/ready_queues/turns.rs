//! Lets the shares of a queue take [turns](super::order), and holds each of them to its limits.

use super::ReadyQueues;
use super::order::{LaneId, ShareId, Turn, share_of};
use super::share::ShareUsage;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::queues::queue::Rate;
use relais_protocol::time::UnixMs;

/// The row of a share: its queue, its name, and its usage.
pub(in crate::ledger::queues) type ShareRow = (QueueName, String, ShareUsage);

impl ReadyQueues {
    /// Changes the stored part of a share, and all that follows from it. Without `now`, the change must not touch its starts.
    fn change_usage(
        &mut self,
        queue_name: &QueueName,
        name: &str,
        now: Option<UnixMs>,
        change: impl FnOnce(&mut ShareUsage, Option<Rate>),
    ) {
        let Some(queue) = self.queues.get_mut(queue_name) else { return };
        let id = ShareId::named(name);
        let rate = if id == ShareId::NONE { None } else { queue.share_limits().rate };
        let share = queue.share_mut(name);
        let key = || (queue_name.clone(), name.to_owned());

        let before = share.usage.clone();
        change(&mut share.usage, rate);
        if share.usage != before {
            self.changed_shares.insert(key());
        }

        if let Some(now) = now {
            let until = rate.and_then(|rate| share.usage.rate.closed_until(now, rate)).max(share.paused_until(now));
            if let Some(old) = std::mem::replace(&mut share.throttled_until, until) {
                self.throttled_shares.remove(&(old, key()));
            }
            self.throttled_shares.extend(until.map(|at| (at, key())));
        }

        if share.is_unused() {
            queue.shares.remove(&id);
        }
        queue.sort_share(id, self.aging_ms);
        self.refresh(queue_name);
    }

    /// Accounts for a job that is about to start. In a queue without shares, that changes nothing.
    pub(in crate::ledger::queues) fn take_turn(&mut self, job: &Job, turn: Turn) {
        if self.queues.get(&job.spec.queue).is_none_or(|queue| queue.waiting_shares == 0) {
            return;
        }

        let (now, _) = turn;
        self.change_usage(&job.spec.queue, share_of(job), Some(now), |usage, rate| {
            usage.set_turn(LaneId::of(job).offset, turn);
            if let Some(rate) = rate {
                usage.rate.note_start(now, rate);
            }
        });
    }

    /// Follows a job that has left the queue. The next job of an idle share comes to the back of the line anyway.
    pub(super) fn forget_idle_turns(&mut self, job: &Job) {
        let Some(name) = job.spec.fields.share() else { return };
        let Some(queue) = self.queues.get(&job.spec.queue) else { return };
        let is_idle = queue.share(name).is_some_and(|share| share.queued == 0);
        let was_last_rival = queue.waiting_shares == 0 && queue.share("").is_some();

        if is_idle {
            self.change_usage(&job.spec.queue, name, None, |usage, _| usage.turns.clear());
        }
        if was_last_rival {
            self.change_usage(&job.spec.queue, "", None, |usage, _| usage.turns.clear());
        }
    }

    /// Counts a job of a share that has started or stopped.
    pub(super) fn count_running_in_share(&mut self, job: &Job, change: i32) {
        let Some(name) = job.spec.fields.share() else { return };
        let Some(queue) = self.queues.get_mut(&job.spec.queue) else { return };
        let limits = queue.share_limits();

        let share = queue.share_mut(name);
        let was_at_limit = share.is_at_limit(limits);
        share.running = share.running.saturating_add_signed(change);

        if share.is_unused() {
            queue.shares.remove(&ShareId::named(name));
        } else if share.is_at_limit(limits) != was_at_limit {
            queue.sort_share(ShareId::named(name), self.aging_ms);
        }
    }

    /// `None` ends the pause.
    pub(in crate::ledger::queues) fn pause_share(
        &mut self,
        queue: &QueueName,
        name: &str,
        end: Option<UnixMs>,
        now: UnixMs,
    ) {
        self.queue_mut(queue);
        self.change_usage(queue, name, Some(now), |usage, _| {
            usage.set_paused_until(end.and(end.max(usage.paused_until())))
        });
        if self.queue_mut(queue).is_unused() {
            self.queues.remove(queue);
        }
    }

    pub(super) fn end_throttling_of_shares(&mut self, now: UnixMs) {
        while self.throttled_shares.first().is_some_and(|(at, _)| *at <= now)
            && let Some((_, (queue, name))) = self.throttled_shares.pop_first()
        {
            self.change_usage(&queue, &name, Some(now), |_, _| {});
        }
    }

    /// Returns the queue and the name of each share whose usage is `wanted`, given the rate in its queue.
    fn shares_with(&self, wanted: impl Fn(&ShareUsage, Option<Rate>) -> bool) -> Vec<(QueueName, String)> {
        let mut found = Vec::new();
        for (name, queue) in &self.queues {
            let rate = queue.share_limits().rate;
            let shares = queue.shares.values().filter(|share| wanted(&share.usage, rate));
            found.extend(shares.map(|share| (name.clone(), share.name.clone())));
        }
        found
    }

    /// Follows a change of the limits that a queue has for its shares.
    pub(super) fn apply_share_limits(&mut self, queue: &QueueName, now: UnixMs) {
        let shares = self.queue_mut(queue).shares.values();
        for name in shares.map(|share| share.name.clone()).collect::<Vec<_>>() {
            self.change_usage(queue, &name, Some(now), |usage, rate| {
                if rate.is_none() {
                    usage.rate.starts.clear();
                }
            });
        }
    }

    /// Forgets the starts of the shares that have had none for a whole period, and the pauses that are over.
    pub(in crate::ledger) fn remove_old_starts(&mut self, now: UnixMs) {
        let is_old = |usage: &ShareUsage, rate: Option<Rate>| {
            usage.rate.starts.last().zip(rate).is_some_and(|((at, _), rate)| at.plus(rate.per_ms) <= now)
        };
        for (queue, name) in self.shares_with(is_old) {
            self.change_usage(&queue, &name, Some(now), |usage, _| usage.rate.starts.clear());
        }
        for (queue, name) in self.shares_with(|usage, _| usage.paused_until().is_some_and(|end| end <= now)) {
            self.pause_share(&queue, &name, None, now);
        }
    }

    /// After the clock was ahead by `ms`, turns and starts in the future would hold their shares back.
    pub(super) fn correct_times_of_shares(&mut self, ms: u64, now: UnixMs) {
        for (queue, name) in self.shares_with(|_, _| true) {
            self.change_usage(&queue, &name, Some(now), |usage, rate| {
                usage.turns.iter_mut().for_each(|(_, (at, _))| *at = now.min(*at));
                usage.set_paused_until(usage.paused_until().map(|end| UnixMs(end.0.saturating_sub(ms))));
                if let Some(rate) = rate {
                    usage.rate.correct_times(ms, now, rate);
                }
            });
        }
    }

    /// Must be called after the jobs are added, and before the flows are restored.
    pub(in crate::ledger::queues) fn restore_shares(&mut self, rows: Vec<ShareRow>, now: UnixMs) {
        for (queue, name, stored) in rows {
            if stored.paused_until().is_some() {
                self.queue_mut(&queue);
            }
            self.change_usage(&queue, &name, Some(now), |usage, _| *usage = stored);
        }
        self.changed_shares.clear();
    }

    /// Returns the rows that have changed since the last call. They must be written.
    pub(in crate::ledger::queues) fn take_changed_shares(&mut self) -> Vec<ShareRow> {
        let changed = std::mem::take(&mut self.changed_shares);
        let row = |(queue, name): (QueueName, String)| {
            let share = self.queues.get(&queue).and_then(|queue| queue.share(&name));
            (queue, name, share.map(|share| share.usage.clone()).unwrap_or_default())
        };
        changed.into_iter().map(row).collect()
    }
}
