//! Tells the store on which shelf each output belongs, and so what is spared when room is short.
//!
//! The answer comes from the local ledger, or from the dispatcher. It changes with time: a run is among the last ones only until
//! others follow. So output is looked up again, but only while new output arrives that could push it out.

use super::requests::{Request, Sorting};
use super::{ANSWER_LIMIT, JOBS_AT_ONCE, JobOutput};
use relais_core::ledger::Ledger;
use relais_protocol::backoff::Backoff;
use relais_protocol::codec;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::time::Mono;
use relais_worker::output::{Protection, Shelf};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use xxhash_rust::xxh3::xxh3_64;

/// The pause after a round, so that many short jobs share a request.
const GROUP_INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a failed round begins short, because a busy queue can push out unsorted output.
const RETRY_PAUSE: Backoff = Backoff { first_ms: 25, longest_ms: 3_000 };
/// Kept output is looked up again after this time, and a little later for each attempt.
const KEPT_INTERVAL_MS: u64 = 10_000;
const INTERVAL_PER_ATTEMPT_MS: u64 = 20;
/// The same for all output. An older run can be among the last ones again, if later ones were deleted.
const ALL_INTERVAL_MS: u64 = 3_600_000;

/// Returns the queues that keep their jobs for longer than the cluster does.
fn retaining_queues(ledger: &Ledger) -> BTreeSet<String> {
    let settings = ledger.settings();
    let longer = ledger.queue_rows().filter(|row| {
        let own = row.config.retention;
        own.age_ms > Some(settings.retention_ms) || own.count > Some(settings.retention_count)
    });
    longer.map(|row| row.name.to_string()).collect()
}

fn shelf_of(ledger: &Ledger, id: JobId, retaining: &BTreeSet<String>) -> Option<Shelf> {
    let job = ledger.job(id)?;
    let run = job.role().step().and_then(|step| ledger.job(step.run.id));
    let whole = run.as_ref().unwrap_or(&job);

    if let Some(owner) = definition_of(&job)
        && (!whole.state.is_terminal() || ledger.is_kept(&job))
    {
        return Some(Shelf { protection: Protection::Kept, owner: owner.to_owned() });
    }

    let is_retained = job.spec.queues().chain(whole.spec.queues()).any(|queue| retaining.contains(queue));
    let protection = if is_retained { Protection::Retained } else { Protection::Ordinary };
    Some(Shelf { protection, owner: job.spec.queue.to_string() })
}

/// Returns the name of the schedule, workflow or service that has made a job.
fn definition_of(job: &Job) -> Option<&str> {
    let service = job.role().instance().map(|instance| instance.service.as_str());
    service.or(job.spec.run().map(|run| run.schedule.as_str())).or(job.schedule())
}

/// When output that has a shelf is looked up again.
struct Reviews {
    kept_at: Mono,
    all_at: Mono,
    /// The hash of the settings by which all output is sorted.
    settings: Option<u64>,
}

impl JobOutput {
    /// Sorts new output, as long as the node runs.
    pub(super) async fn keep_sorted(self: Arc<Self>) {
        let now = self.node.clock.mono();
        let mut reviews = Reviews { kept_at: now, all_at: now, settings: None };
        if self.store.usage().bytes == 0 {
            self.wait_for_output().await;
        }

        loop {
            let mut pause = RETRY_PAUSE.first();
            while self.sort_what_is_due(&mut reviews).await.is_none() {
                sleep(pause).await;
                pause = RETRY_PAUSE.after(pause);
            }
            sleep(GROUP_INTERVAL).await;
            self.wait_for_output().await;
        }
    }

    async fn wait_for_output(&self) {
        tokio::select! {
            () = self.store.wait_for_unsorted() => {}
            () = self.has_new_copy.notified() => {}
        }
    }

    /// Returns `None` if jobs can't be looked up now.
    async fn sort_what_is_due(self: &Arc<Self>, reviews: &mut Reviews) -> Option<()> {
        let now = self.node.clock.mono();
        let settings = Some(self.look_up(Vec::new()).await?.settings);

        if reviews.settings != settings || now >= reviews.all_at {
            self.sort(Protection::Ordinary).await?;
            self.sort(Protection::Retained).await?;
            self.has_unsorted_copy.store(true, Ordering::Relaxed);
            *reviews = Reviews { kept_at: now, all_at: now.plus(ALL_INTERVAL_MS), settings };
        }
        if now >= reviews.kept_at {
            let attempts = self.sort(Protection::Kept).await?;
            reviews.kept_at = now.plus(KEPT_INTERVAL_MS + attempts * INTERVAL_PER_ATTEMPT_MS);
        }
        self.sort(Protection::Unsorted).await?;

        if self.has_unsorted_copy.swap(false, Ordering::Relaxed) && self.sort_copies().await.is_none() {
            self.has_unsorted_copy.store(true, Ordering::Relaxed);
            return None;
        }
        Some(())
    }

    /// Sorts all output that has this protection now. Returns the number of its attempts.
    async fn sort(self: &Arc<Self>, protection: Protection) -> Option<u64> {
        let mut attempts = 0;
        for batch in self.store.batches(protection, JOBS_AT_ONCE) {
            let shelves = self.shelves_of(batch.jobs()).await?;
            attempts += shelves.len() as u64;
            self.store.sort(batch, shelves).await.ok()?;
        }
        Some(attempts)
    }

    async fn sort_copies(self: &Arc<Self>) -> Option<()> {
        for copies in self.store.unprotected_copies().chunks(JOBS_AT_ONCE) {
            let shelves = self.shelves_of(copies.iter().map(|(job, _)| *job).collect()).await?;
            self.store.sort_copies(copies.iter().copied().zip(shelves).collect()).await.ok()?;
        }
        Some(())
    }

    /// Returns the shelf for the output of each job; `None` if they can't be looked up now.
    pub(super) async fn shelves_of(self: &Arc<Self>, jobs: Vec<JobId>) -> Option<Vec<Shelf>> {
        let shelves = self.look_up(jobs).await?.shelves;
        if shelves.contains(&None) {
            // Output can arrive after its job was deleted.
            self.needs_scan.notify_one();
        }
        Some(shelves.into_iter().map(|shelf| shelf.unwrap_or(Shelf::unnamed(Protection::Ordinary))).collect())
    }

    async fn look_up(self: &Arc<Self>, jobs: Vec<JobId>) -> Option<Sorting> {
        if self.replica.is_overtaken() {
            return None;
        }
        if !self.node.ledger.uses_cluster_metadata() {
            return self.look_up_here(jobs).await;
        }

        let dispatcher = self.node.election.view().dispatcher?;
        self.ask::<Option<Sorting>>(dispatcher, Request::Sort(jobs), ANSWER_LIMIT).await.ok()?
    }

    pub(super) async fn look_up_here(self: &Arc<Self>, jobs: Vec<JobId>) -> Option<Sorting> {
        let sorting = self.read_ledger(jobs.clone()).await?;
        if !sorting.shelves.contains(&None) {
            return Some(sorting);
        }

        // This replica may be behind.
        timeout(ANSWER_LIMIT, self.client.clone().wait_until_fresh()).await.ok()?.ok()?;
        self.read_ledger(jobs).await
    }

    /// Locks the ledger for one job at a time, so that entries are applied meanwhile.
    async fn read_ledger(&self, jobs: Vec<JobId>) -> Option<Sorting> {
        let ledger = self.node.ledger.clone();
        let reading = tokio::task::spawn_blocking(move || {
            let retaining = retaining_queues(&ledger.own());
            let runs = ledger.own().settings().retention_runs;
            let settings = xxh3_64(&codec::encode(codec::FORMAT, &(&retaining, runs)));
            let shelves = jobs.into_iter().map(|job| shelf_of(&ledger.own(), job, &retaining)).collect();
            Sorting { shelves, settings }
        });

        let sorting = reading.await.ok()?;
        self.replica.has_ledger().then_some(sorting)
    }
}
