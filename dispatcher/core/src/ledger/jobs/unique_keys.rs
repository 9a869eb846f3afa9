//! Unique keys: at most one unfinished job can hold a unique key.
//!
//! The holder of a key follows from the jobs alone, by [`claims`]. The stored row is only an index, so a merge does not
//! transfer it. Instead, each merged job that claims a key is checked. If both sides of a split gave the same key to
//! different jobs, the conflict is resolved after the last chunk.
//!
//! If a submit returns the holder of its unique key, its idempotency key is not stored. So a repeated submit is
//! evaluated again.

use crate::ledger::{Event, Ledger};
use crate::rows::tables;
use relais_protocol::cluster::merge::Merged;
use relais_protocol::codec;
use relais_protocol::feature::Feature;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::{JobSpec, OnConflict};
use relais_protocol::jobs::state::{JobState, StateName};
use relais_protocol::reason::why;
use relais_protocol::record::{Outcome, Refusal, Submit};
use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};

/// The holder of a unique key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::ledger) struct UniqueRow {
    job: JobId,
    /// The time at which the key expires. `None`: when the job ends.
    ends_at: Option<UnixMs>,
}

/// Returns the name under which all tasks share a key. Keys have no control characters, so the scopes can't collide.
fn shared_name(spec: &JobSpec) -> Option<String> {
    let key = &spec.options().unique.as_ref()?.key;
    Some(if spec.fields.unique_in_queue().is_some() { format!("{}\n{key}", spec.queue) } else { key.clone() })
}

/// The key comes first, so that its holders can be found without knowing their tasks.
fn task_prefix(key: &str) -> String {
    format!("\n{key}\n")
}

/// Returns the name under which a task stores its own key.
fn task_name(spec: &JobSpec) -> Option<String> {
    let options = spec.options();
    let prefix = task_prefix(&options.unique.as_ref()?.key);
    let (namespace, task) = options.requires.task_identity()?;
    let queue = spec.fields.unique_in_queue().map_or("", |()| spec.queue.as_str());
    Some(format!("{prefix}{namespace}\n{task}\n{queue}"))
}

fn row_key(key: &str) -> Vec<u8> {
    tables::key(tables::UNIQUE_KEY, key.as_bytes())
}

pub(super) fn expiry_key(at: UnixMs, key: &str) -> Vec<u8> {
    tables::key(tables::UNIQUE_KEY_EXPIRY, &[&at.0.to_be_bytes(), key.as_bytes()].concat())
}

/// Returns whether `job` is entitled to its unique key, unless another job holds it.
pub(super) fn claims(job: &Job, now: UnixMs) -> bool {
    let Some(unique) = &job.spec.options().unique else { return false };
    if job.alias_of.is_some() || job.replaced_by.is_some() {
        return false;
    }
    match ends_at(job, unique.for_ms) {
        Some(end) => end > now && !matches!(job.state, JobState::Cancelled | JobState::Expired),
        None => !job.state.is_terminal(),
    }
}

fn ends_at(job: &Job, for_ms: Option<u64>) -> Option<UnixMs> {
    for_ms.map(|ms| job.created_at.plus(ms))
}

impl Ledger {
    /// Checks the unique key of a submit. Returns the job that it replaces, if any. The error is the answer to a submit
    /// that creates no job.
    pub(super) fn unique_conflict(&self, submit: &Submit) -> Result<Option<JobId>, Outcome> {
        let Some(unique) = &submit.spec.options().unique else { return Ok(None) };
        let Some(holder) = self.holder_of_key(&submit.spec) else { return Ok(None) };
        match unique.on_conflict {
            OnConflict::Replace => Ok(Some(holder.id)),
            OnConflict::Reject => Err(Outcome::Refused(Refusal::UniqueHeld(holder.id))),
            OnConflict::Return => {
                Err(Outcome::Submitted { id: holder.id, deduplicated: true, state: holder.state.name() })
            }
        }
    }

    /// Returns the job that holds the unique key of this spec.
    pub(in crate::ledger) fn holder_of_key(&self, spec: &JobSpec) -> Option<Job> {
        let shared = self.unique_holder(&shared_name(spec)?);
        let Some(own_name) = self.own_name(spec) else { return shared };
        // A job from before the upgrade still has its row under the shared name.
        let is_same_task = |holder: &Job| task_name(&holder.spec).as_ref() == Some(&own_name);
        self.unique_holder(&own_name).or(shared.filter(is_same_task))
    }

    fn own_name(&self, spec: &JobSpec) -> Option<String> {
        task_name(spec).filter(|_| Feature::IsolatedTasks.is_in(self.rules_in_force()))
    }

    /// Returns the name and the row with which `job` holds its key.
    fn row_of_holder(&self, job: &Job) -> Option<(String, UniqueRow)> {
        let mut names = task_name(&job.spec).into_iter().chain(shared_name(&job.spec));
        names.find_map(|name| self.unique_row(&name).filter(|row| row.job == job.id).map(|row| (name, row)))
    }

    /// Returns the jobs that hold `key`, in any queue and for any task.
    #[must_use]
    pub fn unique_holders(&self, key: &str) -> Vec<Job> {
        let mut names: Vec<String> = self.queue_names().map(|queue| format!("{queue}\n{key}")).collect();
        names.push(key.to_owned());

        let start = row_key(&task_prefix(key));
        // No byte of UTF-8 is that high.
        let end = [&start[..], &[u8::MAX]].concat();
        self.overlay.scan(&start, &end, false, |row_key, _| {
            names.push(String::from_utf8_lossy(&row_key[1..]).into_owned());
            true
        });
        names.iter().filter_map(|name| self.unique_holder(name)).collect()
    }

    /// Returns the current holder of `key`.
    #[must_use]
    pub fn unique_holder(&self, key: &str) -> Option<Job> {
        let job = self.jobs.read(&self.overlay, self.unique_row(key)?.job)?;
        claims(&job, self.now()).then_some(job)
    }

    fn unique_row(&self, key: &str) -> Option<UniqueRow> {
        let row_key = row_key(key);
        tables::decode_row(&row_key, &self.overlay.read(&row_key)?).ok()
    }

    /// Makes `job` the holder of its unique key.
    pub(super) fn acquire_unique_key(&mut self, job: &Job) {
        let Some(unique) = &job.spec.options().unique else { return };
        let held = self.row_of_holder(job).map(|(name, _)| name);
        let Some(key) = held.or_else(|| self.own_name(&job.spec)).or_else(|| shared_name(&job.spec)) else { return };
        let row = UniqueRow { job: job.id, ends_at: ends_at(job, unique.for_ms) };
        if row.ends_at.is_some_and(|end| end <= self.now()) {
            return;
        }
        self.overlay.write(row_key(&key), Some(codec::encode(codec::FORMAT, &row)));
        if let Some(end) = row.ends_at {
            self.overlay.write(expiry_key(end, &key), Some(Vec::new()));
        }
    }

    /// Frees the key of `job` if the job no longer claims it.
    pub(super) fn release_unique_key(&mut self, job: &Job) {
        if !claims(job, self.now()) {
            self.remove_unique_key(job);
        }
    }

    /// Frees the key of `job` if the job holds it.
    pub(super) fn remove_unique_key(&mut self, job: &Job) {
        if let Some((key, row)) = self.row_of_holder(job) {
            self.overlay.write(row_key(&key), None);
            if let Some(end) = row.ends_at {
                self.overlay.write(expiry_key(end, &key), None);
            }
        }
    }

    /// Updates the expiry of the key after a correction of the job's times. `wrong` is the job before the correction.
    pub(super) fn correct_unique_key(&mut self, wrong: &Job, job: &Job) {
        if self.row_of_holder(job).is_some() {
            self.remove_unique_key(wrong);
            self.acquire_unique_key(job);
        }
    }

    /// Returns the other job that holds the key that `job` needs for a retry.
    pub(super) fn conflicting_key_holder(&self, job: &Job) -> Option<JobId> {
        let unique = job.spec.options().unique.as_ref()?;
        let needs_it = ends_at(job, unique.for_ms).is_none_or(|end| end > self.now());
        let holder = self.holder_of_key(&job.spec).filter(|holder| needs_it && holder.id != job.id)?;
        Some(holder.id)
    }

    /// Cancels `old`, because `new` takes over its unique key.
    pub(super) fn replace_key_holder(&mut self, old: JobId, new: JobId) {
        let Some(mut job) = self.take_job(old) else { return };
        job.replaced_by = Some(new);
        job.changed = self.stamp();
        if job.state.is_terminal() {
            self.jobs.put(job);
            return;
        }
        job.cancel.get_or_insert_with(|| self.cancel_request(why::replaced(new)));
        if let JobState::Running { node, fence, .. } = job.state {
            self.jobs.put(job);
            self.events.push(Event::CancelRequested { job: old, node, fence });
        } else {
            self.end_cancelled(job);
        }
    }

    /// Gives a merged job its unique key, or marks the key as contested if another job holds it.
    pub(super) fn take_or_contest_unique(&mut self, id: JobId) {
        let Some(job) = self.jobs.read(&self.overlay, id) else { return };
        let Some(key) = shared_name(&job.spec) else { return };
        if !claims(&job, self.now()) {
            self.remove_unique_key(&job);
            return;
        }
        match self.holder_of_key(&job.spec) {
            Some(holder) if holder.id != id => {
                let contest = [&id.0.to_be_bytes(), key.as_bytes()].concat();
                self.overlay.write(tables::key(tables::CONTESTED_UNIQUE_KEY, &contest), Some(Vec::new()));
            }
            _ => self.acquire_unique_key(&job),
        }
    }

    /// Resolves the conflicts in which both sides of a split gave the same key to different jobs. The first job keeps
    /// the key. The later one becomes an alias, and is cancelled if it has not started. If the later job was submitted
    /// with `replace_key_holder`, it replaces the first one instead.
    pub(in crate::ledger) fn resolve_contested_keys(&mut self, merged: &mut Merged) {
        let mut contested = Vec::new();
        self.overlay.scan(&[tables::CONTESTED_UNIQUE_KEY], &[tables::CONTESTED_UNIQUE_KEY + 1], false, |key, _| {
            contested.push(key.to_vec());
            true
        });
        for row in contested {
            self.overlay.write(row.clone(), None);
            let id = row.get(1..17).and_then(|bytes| bytes.try_into().ok()).map(u128::from_be_bytes);
            let Some(job) = id.and_then(|id| self.jobs.read(&self.overlay, JobId(id))) else { continue };
            self.resolve_unique_conflict(job, merged);
        }
    }

    fn resolve_unique_conflict(&mut self, job: Job, merged: &mut Merged) {
        if !claims(&job, self.now()) {
            return;
        }
        let Some(holder) = self.holder_of_key(&job.spec).filter(|holder| holder.id != job.id) else {
            self.acquire_unique_key(&job);
            return;
        };
        let creation_order = |job: &Job| (job.submit_stamp, job.place, job.id);
        let (first, later) = if creation_order(&holder) < creation_order(&job) { (holder, job) } else { (job, holder) };
        let replaces = later.spec.options().unique.as_ref().is_some_and(|one| one.on_conflict == OnConflict::Replace);
        if replaces {
            self.replace_key_holder(first.id, later.id);
            self.acquire_unique_key(&later);
            return;
        }
        self.acquire_unique_key(&first);
        merged.aliases += 1;
        let Some(mut job) = self.take_job(later.id) else { return };
        job.alias_of = Some(first.id);
        job.changed = self.stamp();
        if !job.attempts.is_empty() || job.state.is_terminal() {
            self.jobs.put(job);
            return;
        }
        job.cancel.get_or_insert_with(|| self.cancel_request(why::duplicate_unique_key(first.id)));
        self.end_cancelled(job);
    }

    /// Removes expired keys, up to the limit of an entry.
    pub(in crate::ledger) fn remove_expired_unique_keys(&mut self) {
        for end in self.expired_key_rows(&[tables::UNIQUE_KEY_EXPIRY], &expiry_key(self.now().plus(1), "")) {
            let key = String::from_utf8_lossy(&end[9..]).into_owned();
            if self.unique_row(&key).is_some_and(|row| row.ends_at.is_some_and(|at| at <= self.now())) {
                self.overlay.write(row_key(&key), None);
            }
            self.overlay.write(end, None);
        }
    }

    /// Checks that a job that claims a unique key holds it. Returns a description of the violation.
    pub(in crate::ledger) fn check_unique_key(&self, job: &Job) -> Option<String> {
        // While the clock was ahead, the key may have expired too early and have been given to another job.
        let now = self.now().max(self.ahead_until());
        if !claims(job, now) || self.is_merge_pending() {
            return None;
        }
        let key = shared_name(&job.spec)?;
        let holder = self.holder_of_key(&job.spec).map(|holder| holder.id);
        (holder != Some(job.id)).then(|| {
            let state: StateName = job.state.name();
            format!(
                "job {} is {} and claims the unique key {key}, but the holder is {holder:?}",
                job.id,
                state.as_str()
            )
        })
    }
}
