//! The fair shares of queues: their rows, their figures, and why the job of a share waits.

use super::ready_queues::{Queue, ShareRow};
use crate::ledger::Ledger;
use crate::rows::tables;
use relais_protocol::codec;
use relais_protocol::jobs::job::{Job, JobPosition};
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::record::Outcome;
use relais_protocol::time::UnixMs;
use std::cmp::Reverse;

/// The view of a queue lists so many shares.
const SHARES_SHOWN: usize = 20;
/// The turns of an entry come after all of its records.
const FIRST_TURN: usize = 1 << 19;

/// The jobs of one share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareView {
    /// Its name.
    pub name: String,
    /// The number of its queued jobs.
    pub queued: u64,
    /// The number of its running jobs.
    pub running: u32,
    /// When its pause ends.
    pub paused_until: Option<UnixMs>,
}

/// Returns the shares with the most jobs.
pub(super) fn largest(queue: &Queue, now: UnixMs) -> Vec<ShareView> {
    let mut all: Vec<_> =
        queue.active_shares().map(|share| (Reverse(share.queued), Reverse(share.running), &share.name)).collect();
    if all.len() > SHARES_SHOWN {
        all.select_nth_unstable(SHARES_SHOWN);
        all.truncate(SHARES_SHOWN);
    }

    all.sort_unstable();
    all.into_iter()
        .map(|(queued, running, name)| {
            let paused_until = queue.share(name).and_then(|share| share.paused_until(now));
            ShareView { name: name.clone(), queued: queued.0, running: running.0, paused_until }
        })
        .collect()
}

impl Ledger {
    /// Charges the queue and the share of a job that is about to start.
    pub(super) fn charge_start(&mut self, job: &Job) {
        self.queues.charge(&job.spec.queue, job.spec.options().requires.slots.max(1), self.now());

        // Each start adds an event, so their number orders the turns within an entry.
        let position = JobPosition::new(self.applied, FIRST_TURN + self.events.len().min(FIRST_TURN - 1));
        self.queues.take_turn(job, (self.now(), position));
    }

    pub(in crate::ledger) fn pause_share(&mut self, queue: &QueueName, name: &str, for_ms: Option<u64>) -> Outcome {
        let now = self.now();
        self.queues.pause_share(queue, name, for_ms.map(|ms| now.plus(ms)), now);
        Outcome::Done
    }

    pub(super) fn write_shares(&mut self) {
        for row in self.queues.take_changed_shares() {
            let (queue, name, usage) = &row;
            let key = [&[tables::SHARE_USAGE][..], queue.as_str().as_bytes(), b"/", name.as_bytes()].concat();
            let is_needed = *usage != Default::default();
            self.overlay.write(key, is_needed.then(|| codec::encode(codec::FORMAT, &row)));
        }
    }

    pub(super) fn stored_shares(&self) -> Vec<ShareRow> {
        let mut rows = Vec::new();
        self.overlay.scan(&[tables::SHARE_USAGE], &[tables::SHARE_USAGE + 1], false, |key, row| {
            rows.extend(tables::decode_row::<ShareRow>(key, row).ok());
            true
        });
        rows
    }

    /// Says where a job stands in a queue with shares. `ahead` counts the jobs of its own share.
    pub(super) fn place_among_shares(&self, job: &Job, ahead: usize) -> Option<String> {
        let queue = self.queues.queue(&job.spec.queue).filter(|queue| queue.waiting_shares > 0)?;
        let share = job.spec.fields.share();
        let own =
            share.map_or_else(|| "among the jobs without a share".to_owned(), |name| format!("in share `{name}`"));
        let mut text = match ahead {
            0 => format!("it is next {own}"),
            1 => format!("1 job is ahead of it {own}"),
            count => format!("{count} jobs are ahead of it {own}"),
        };

        match queue.waiting_shares - usize::from(share.is_some()) {
            0 => {}
            1 => text += ", alternating with 1 other share",
            others => text += &format!(", alternating with {others} other shares"),
        }
        Some(text)
    }

    /// Names the limit at which the share of a job is.
    pub(super) fn limit_of_share(&self, job: &Job) -> Option<String> {
        let name = job.spec.fields.share()?;
        let queue = self.queues.queue(&job.spec.queue)?;
        let share = queue.share(name)?;

        if let Some(end) = share.paused_until(self.now()) {
            return Some(format!("share `{name}` is paused until {end}"));
        }
        let limits = queue.share_limits();
        if share.is_at_limit(limits) {
            return Some(format!("share `{name}` is at its limit of {}", limits.concurrency?));
        }
        Some(format!("share `{name}` is rate-limited until {}", share.throttled_until?))
    }
}
