//! Queues: configuration, pause and purge, their views, and the explanation why a job waits.
//!
//! The scheduling order is in [`ready_queues`].

mod external_workers;
mod placement;
mod ready_queues;
mod shares;
mod split_holds;

pub(in crate::ledger) use ready_queues::ReadyQueues;
pub use shares::ShareView;

use crate::ledger::merge::ChunkBuilder;
use crate::ledger::merge::join::join_queues;
use crate::ledger::{Ledger, LoadError};
use crate::rows::{Rows, tables};
use ready_queues::{Queue, ShareRow, eligible_since};
use relais_protocol::cluster::history::Stamp;
use relais_protocol::cluster::merge::{MergeRow, Merged};
use relais_protocol::codec;
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::jobs::job::{Job, JobPosition};
use relais_protocol::jobs::role::rules::{BulkAction, Starter};
use relais_protocol::jobs::spec::{QueueName, Requires};
use relais_protocol::jobs::state::{JobState, StateName};
use relais_protocol::queues::queue::{
    PURGE_JOBS_MAX, Purged, QueueChange, QueueCommand, QueueConfig, QueueRow, QueueUsage,
};
use relais_protocol::reason::why;
use relais_protocol::record::Outcome;
use relais_protocol::time::UnixMs;

/// A queue with its statistics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueView {
    /// The name.
    pub name: String,
    /// The number of stored jobs by state, in the order of [`StateName::ALL`].
    pub counts: [u64; StateName::ALL.len()],
    /// The same for the jobs that [count as work](relais_protocol::jobs::role::JobRole::counts_as_work).
    pub work_counts: [u64; StateName::ALL.len()],
    /// The earliest time since which a queued job can start.
    pub oldest: Option<UnixMs>,
    /// The configuration.
    pub config: QueueConfig,
    /// Whether the queue is paused.
    pub paused: bool,
    /// The reason why the queue can't start jobs, if any.
    pub held: Option<Hold>,
    /// The number of jobs that started within the period of the rate limit, if there is one.
    pub started_within_rate: Option<u64>,
    /// The queued jobs that no available node could run, if any.
    pub unschedulable: Option<Unschedulable>,
    /// The shares with the most jobs.
    pub shares: Vec<ShareView>,
}

/// Queued jobs that no available node could run, even if it were idle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unschedulable {
    /// The number of jobs.
    pub jobs: usize,
    /// The reason, for the largest group of jobs with the same requirements.
    pub reason: String,
}

/// A reason why a job is not considered for placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hold {
    /// Its queue is paused.
    Paused,
    /// Its queue has this maximum number of running jobs.
    QueueLimit(u32),
    /// Its queue has used up its rate until this time.
    Rate(UnixMs),
    /// Its concurrency key is at its limit.
    KeyLimit {
        /// The concurrency key.
        key: String,
        /// The limit.
        limit: u32,
        /// The number of running jobs with the key.
        running: u32,
    },
}

/// The reason why a queued job waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitStatus {
    /// The reason why the job is not considered for placement, if any.
    pub held: Option<Hold>,
    /// The number of jobs in the queue that come before it.
    pub ahead: usize,
    /// Whether a node could run it if all slots were free.
    pub fits: bool,
}

fn held(queue: &Queue) -> Option<Hold> {
    if queue.is_paused() {
        return Some(Hold::Paused);
    }
    let limit = queue.config().concurrency.filter(|_| queue.is_at_limit());
    limit.map(Hold::QueueLimit).or_else(|| queue.throttled_until.map(Hold::Rate))
}

impl Ledger {
    pub(in crate::ledger) fn change_queue(&mut self, position: JobPosition, change: QueueChange) -> Outcome {
        let name = change.queue;
        match change.act {
            QueueCommand::Set(config) => {
                let rule = self.queues.alert_rule(&name);
                let changes_rule = rule != config.fields.alert();
                let outcome = self.set_queue(&name, |row| {
                    row.paused &= !config.is_deleted();
                    row.config = config;
                });
                if changes_rule {
                    self.update_late_times();
                }
                outcome
            }
            QueueCommand::Pause(on) => self.set_queue(&name, |row| {
                row.config.fields.remove::<field::Deleted>();
                row.fields.remove::<field::PausedByQueueAdmin>();
                row.paused = on;
            }),
            QueueCommand::PauseByQueueAdmin => self.set_queue(&name, |row| {
                row.config.fields.remove::<field::Deleted>();
                row.fields.extend((!row.paused).then_some(field::PausedByQueueAdmin(())));
                row.paused = true;
            }),
            QueueCommand::Purge { upto } => Outcome::Purged(self.purge(&name, upto.unwrap_or(position))),
        }
    }

    fn set_queue(&mut self, name: &QueueName, set: impl FnOnce(&mut QueueRow)) -> Outcome {
        let known = self.queues.queue(name).and_then(|queue| queue.row.as_deref().cloned());
        let mut row = known.unwrap_or_else(|| QueueRow {
            name: name.clone(),
            config: QueueConfig::default(),
            paused: false,
            changed: self.stamp(),
            fields: Default::default(),
        });
        set(&mut row);
        (row.changed, row.fields) = (self.stamp(), self.set_now(Some(&row.fields)));
        self.store_queue(row);
        Outcome::Done
    }

    fn store_queue(&mut self, row: QueueRow) {
        let changes_tie = self.user_of_queue(&row.name) != row.config.fields.user();
        let users_before = if changes_tie { self.users_of_instances() } else { Vec::new() };
        self.isolation.set_queue(&row);
        self.stop_instances_of_wrong_users(users_before);
        if self.entry_has(Feature::Teams) {
            self.services.review_all();
        }

        let key = tables::key(tables::QUEUE, row.name.as_str().as_bytes());
        self.overlay.write(key, Some(codec::encode(codec::FORMAT, &row)));
        self.queues.set_row(row, self.now());
    }

    /// Cancels waiting jobs that were submitted up to the position `upto`, up to a maximum number.
    fn purge(&mut self, name: &QueueName, upto: JobPosition) -> Purged {
        let mut purged = Purged { jobs: 0, upto, more: false };
        let Some(queue) = self.queues.queue(name) else { return purged };
        let waiting: Vec<_> = queue.waiting().collect();
        for id in waiting {
            let Some(mut job) = self.take_job(id) else { continue };
            let is_left_out = self.entry_has(Feature::JobRoles) && job.role().left_out_of(BulkAction::Cancel).is_some();
            if job.place > upto || is_left_out {
                self.jobs.put_back(job);
                continue;
            }
            if purged.jobs as usize == PURGE_JOBS_MAX {
                self.jobs.put_back(job);
                purged.more = true;
                break;
            }
            purged.jobs += 1;
            job.cancel.get_or_insert_with(|| self.cancel_request(why::queue_purged(name.to_string())));
            self.end_cancelled(job);
        }
        purged
    }

    pub(in crate::ledger) fn merge_queue(
        &mut self,
        row: QueueRow,
        since: relais_protocol::cluster::history::Stamp,
        merged: &mut Merged,
    ) {
        let Some(own) = self.queues.queue(&row.name).and_then(|queue| queue.row.as_deref()) else {
            self.store_queue(QueueRow { changed: self.stamp(), ..row });
            return;
        };
        let is_same = (&own.config, own.paused) == (&row.config, row.paused);
        if is_same || own.changed == row.changed {
            return;
        }
        let joined = join_queues(own, &row);
        let is_news = joined != *own;
        if own.changed > since {
            self.note_conflict(format_args!("queue `{}`", row.name), &joined.fields, merged);
        }
        if is_news {
            self.store_queue(QueueRow { changed: self.stamp(), ..joined });
        }
    }

    pub(in crate::ledger) fn load_queues(&mut self, rows: &dyn Rows) -> Result<(), LoadError> {
        let now = self.now();
        tables::each_row(rows, tables::QUEUE, |row: QueueRow| {
            self.isolation.set_queue(&row);
            self.queues.set_row(row, now);
        })
    }

    /// Loads the stored flows. Must be called after the jobs are loaded, because that changes the flows.
    pub(in crate::ledger) fn load_queue_flows(&mut self, rows: &dyn Rows) -> Result<(), LoadError> {
        let mut shares: Vec<ShareRow> = Vec::new();
        tables::each_row(rows, tables::SHARE_USAGE, |share| shares.push(share))?;
        self.queues.restore_shares(shares, self.now());

        let mut flows: Vec<(QueueName, QueueUsage)> = Vec::new();
        tables::each_row(rows, tables::QUEUE_FLOW, |flow| flows.push(flow))?;
        let virtual_time = match rows.read(tables::VIRTUAL_TIME) {
            Some(row) => tables::decode_row(tables::VIRTUAL_TIME, &row)?,
            None => 0,
        };
        if crate::planted::is_planted("limit-in-memory") {
            self.queues.reset_running();
        }
        if crate::planted::is_planted("rate-in-memory") {
            flows.iter_mut().for_each(|(_, flow)| flow.starts.clear());
        }
        self.queues.restore_flows(flows, virtual_time, self.now());
        Ok(())
    }

    /// Writes the flows that this entry changed.
    pub(in crate::ledger) fn write_queue_flows(&mut self) {
        self.write_shares();
        let flows = self.queues.take_changed_flows();
        if flows.is_empty() {
            return;
        }
        for flow in flows {
            let row = (flow.1 != QueueUsage::default()).then(|| codec::encode(codec::FORMAT, &flow));
            self.overlay.write(tables::key(tables::QUEUE_FLOW, flow.0.as_str().as_bytes()), row);
        }
        let virtual_time = self.queues.virtual_time();
        self.overlay.write(tables::VIRTUAL_TIME.to_vec(), Some(codec::encode(codec::FORMAT, &virtual_time)));
    }

    /// Returns the configurations of all queues, by name.
    pub fn queue_rows(&self) -> impl Iterator<Item = &QueueRow> {
        self.queues.queues().filter_map(|(_, queue)| queue.row.as_deref())
    }

    /// Returns the row of a queue, if it was ever configured or paused.
    #[must_use]
    pub fn queue_row(&self, name: &QueueName) -> Option<&QueueRow> {
        self.queues.queue(name)?.row.as_deref()
    }

    /// Returns the configuration of a queue, which need not exist.
    #[must_use]
    pub fn queue_config(&self, name: &QueueName) -> QueueConfig {
        self.queue_row(name).map(|row| row.config.clone()).filter(|config| !config.is_deleted()).unwrap_or_default()
    }

    /// Returns all queues that have jobs or a configuration, by name.
    pub fn queues(&self) -> impl Iterator<Item = QueueView> {
        self.queues_after(None)
    }

    /// Returns those of them whose names follow `after`.
    pub fn queues_after(&self, after: Option<QueueName>) -> impl Iterator<Item = QueueView> {
        self.queues
            .queues_after(after)
            .filter(|(_, queue)| queue.is_known())
            .map(|(name, queue)| self.view(name, queue))
    }

    /// Returns a queue.
    #[must_use]
    pub fn queue(&self, name: &QueueName) -> Option<QueueView> {
        let queue = self.queues.queue(name).filter(|queue| queue.is_known())?;
        Some(self.view(name, queue))
    }

    /// Returns the most slots that the services of a queue may take together.
    #[must_use]
    pub fn service_slots(&self, name: &QueueName) -> Option<u64> {
        let own = self.queues.queue(name).and_then(|queue| queue.config().fields.service_slots());
        own.copied().map(u64::from).or(self.settings().service_slots)
    }

    /// Returns whether a queue has jobs or a configuration.
    #[must_use]
    pub fn has_queue(&self, name: &QueueName) -> bool {
        self.queues.queue(name).is_some_and(Queue::is_known)
    }

    /// Returns the names of all queues that have jobs or a configuration.
    pub fn queue_names(&self) -> impl Iterator<Item = &QueueName> {
        self.queues.queues().filter(|(_, queue)| queue.is_known()).map(|(name, _)| name)
    }

    fn view(&self, name: &QueueName, queue: &Queue) -> QueueView {
        let config = queue.config().clone();
        QueueView {
            name: name.to_string(),
            counts: queue.counts,
            work_counts: queue.work_counts,
            oldest: queue.oldest(),
            started_within_rate: config.rate.map(|rate| queue.flow.started_within(self.now(), rate.per_ms)),
            config,
            paused: queue.is_paused(),
            held: held(queue),
            shares: shares::largest(queue, self.now()),
            unschedulable: self.unschedulable(name, queue),
        }
    }

    fn unschedulable(&self, name: &QueueName, queue: &Queue) -> Option<Unschedulable> {
        let fits_nowhere =
            |requires: &Requires| !requires.is_external() && !self.fits_on_a_node(&self.confined(name, requires));
        let classes: Vec<_> = queue.classes_matching(fits_nowhere).collect();
        let (largest, _) = classes.iter().max_by_key(|(_, jobs)| *jobs)?;
        let reason = self.why_no_node_fits(&self.confined(name, largest))?.to_string();
        Some(Unschedulable { jobs: classes.iter().map(|(_, jobs)| jobs).sum(), reason })
    }

    /// Returns the reason why a job waits, or `None` if it is not queued.
    #[must_use]
    pub fn waiting(&self, job: &Job) -> Option<WaitStatus> {
        if job.state != JobState::Queued {
            return None;
        }
        let options = job.spec.options();
        let key = options.concurrency.as_ref().and_then(|own| {
            let running = self.queues.running_with(&own.key);
            let hold = || Hold::KeyLimit { key: own.key.clone(), limit: own.limit, running };
            (running >= own.limit).then(hold)
        });
        Some(WaitStatus {
            held: self.queues.queue(&job.spec.queue).and_then(held).or(key),
            ahead: self.queues.count_ahead(job),
            fits: self.why_no_node_fits(&self.needs_of(&job.spec)).is_none(),
        })
    }

    /// Returns the time after which no new job can get ahead of `job` in its queue.
    #[must_use]
    pub fn latest_start(&self, job: &Job) -> UnixMs {
        let offset = u64::from(100u8.saturating_sub(job.spec.priority));
        eligible_since(job).plus(offset.saturating_mul(self.settings().priority_aging_ms))
    }

    /// Explains why a queued job waits.
    #[must_use]
    pub fn explain_waiting(&self, job: &Job) -> String {
        if self.future_member(job.id).is_some() {
            return "other members of its group are ahead of it; it will be queued once they start".to_owned();
        }
        if job.role().starter() == Starter::Service {
            return self.why_instance_waits(job).to_string();
        }
        let Some(waiting) = self.waiting(job) else { return "it is not queued".to_owned() };
        let queue = &job.spec.queue;
        let ahead = match waiting.ahead {
            0 => "it is next".to_owned(),
            1 => format!("1 job is ahead of it in queue `{queue}`"),
            n => format!("{n} jobs are ahead of it in queue `{queue}`"),
        };
        let ahead = self.place_among_shares(job, waiting.ahead).unwrap_or(ahead);
        let requires = &*self.needs_of(&job.spec);
        let is_external = requires.is_external();
        if self.settings().paused {
            return format!("the cluster is paused; {ahead}");
        }
        if let Some(hold) = self.explain_hold(job) {
            return hold;
        }
        if let Some(never) = self.why_no_node_fits(requires).filter(|_| !is_external) {
            return format!("{never}; {ahead}");
        }
        if waiting.held.is_none()
            && let Some(limit) = self.limit_of_share(job)
        {
            return format!("{limit}; {ahead}");
        }
        match waiting.held {
            Some(Hold::Paused) => format!("queue `{queue}` is paused; {ahead}"),
            Some(Hold::QueueLimit(limit)) => format!("queue `{queue}` is at its limit of {limit}; {ahead}"),
            Some(Hold::Rate(until)) => format!("queue `{queue}` is rate-limited until {until}; {ahead}"),
            Some(Hold::KeyLimit { key, limit, .. }) => {
                format!("concurrency key `{key}` is at its limit of {limit}; {ahead}")
            }
            None if is_external => {
                format!("{ahead}; it is waiting for an external worker to lease it (POST /v1/leases)")
            }
            None => {
                let why =
                    self.why_free_node_is_excluded(job).unwrap_or_else(|| self.why_no_node_is_free(job).to_string());
                format!("{ahead}; {why}")
            }
        }
    }

    /// Rebuilds the index from the rows, for consistency checks.
    fn ready_queues_from_rows(&self, jobs: &[Job]) -> ReadyQueues {
        let mut ready_queues = ReadyQueues::with_aging(self.settings().priority_aging_ms);
        for row in self.queue_rows() {
            ready_queues.set_row(row.clone(), self.now());
        }
        for job in jobs {
            ready_queues.count_in(job);
            ready_queues.add(job);
        }
        ready_queues.restore_shares(self.stored_shares(), self.now());
        let mut flows = Vec::new();
        self.overlay.scan(&[tables::QUEUE_FLOW], &[tables::QUEUE_FLOW + 1], false, |key, row| {
            flows.extend(tables::decode_row::<(QueueName, QueueUsage)>(key, row).ok());
            true
        });
        let virtual_time =
            self.overlay.read(tables::VIRTUAL_TIME).and_then(|row| tables::decode_row(tables::VIRTUAL_TIME, &row).ok());
        ready_queues.restore_flows(flows, virtual_time.unwrap_or(0), self.now());
        ready_queues
    }

    /// Returns the number of jobs by state, in the order of [`StateName::ALL`].
    #[must_use]
    pub fn counts(&self) -> [u64; StateName::ALL.len()] {
        self.queues.counts()
    }

    /// Like [`Ledger::counts`], for the jobs that [count as work](relais_protocol::jobs::role::JobRole::counts_as_work).
    #[must_use]
    pub fn work_counts(&self) -> [u64; StateName::ALL.len()] {
        self.queues.work_counts()
    }

    pub(in crate::ledger) fn export_queues(
        &self,
        since: Stamp,
        after: Option<&[u8]>,
        chunk: &mut ChunkBuilder,
    ) -> bool {
        let mut rows = self.queue_rows().filter(|row| Some(row.name.as_str().as_bytes()) > after);
        rows.all(|row| {
            row.changed <= since
                || chunk.push(row.name.as_str().as_bytes().to_vec(), MergeRow::Queue(Box::new(row.clone())))
        })
    }

    pub(in crate::ledger) fn check_queues(&self, jobs: &[Job]) -> Option<String> {
        let ready_queues = self.ready_queues_from_rows(jobs);
        if self.queues != ready_queues {
            return Some(format!("the ready queues are {:?}, but the rows give {ready_queues:?}", self.queues));
        }

        let mut counts = [0; StateName::ALL.len()];
        jobs.iter().for_each(|job| counts[job.state.name() as usize] += 1);
        let indexed = self.counts();
        (indexed != counts).then(|| format!("there are {counts:?} jobs by state, but the index has {indexed:?}"))
    }
}
