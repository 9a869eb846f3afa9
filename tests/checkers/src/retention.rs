//! Ended jobs are deleted only when the retention settings say so.
//!
//! A job may be deleted if it ended longer ago than the retention time, or if there are too many and it has ended first
//! among the successes or the failures of its queue. It must stay while its key needs it,
//! while it is new, while another job waits for it, while its group is
//! running, and while its webhook is pending. A deleted job never comes back.
//!
//! The dispatcher can read a setting a while before its request is applied, so earlier settings count for a while, too.

use crate::history::{At, History, JobFacts, RetentionEvent, RetentionEventKind};
use relais_core::ledger::ClockError;
use relais_protocol::cluster::settings::Settings;
use relais_protocol::ids::{Index, JobId};
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::jobs::state::StateName;
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};

/// How long a dispatcher may still use an old setting, in ms.
const OLD_SETTING_MS: u64 = 10_000;
/// How long after its submit a job can be sent again under its id, in ms.
const RESUBMIT_MS: u64 = 10_000;
/// How long an idempotency key is valid, in ms.
const KEY_MS: u64 = 24 * 3_600_000;
/// The largest number of entries between counting the surplus jobs and deleting them.
const ENTRIES_BETWEEN: u64 = 8;

/// A retention setting: its time, queue, age and count.
type Set<'a> = (At, &'a Option<QueueName>, Option<u64>, Option<u64>);

struct Walk<'a> {
    history: &'a History,
    done: usize,
    last: BTreeMap<JobId, (StateName, UnixMs)>,
    created: BTreeMap<JobId, UnixMs>,
    gone: BTreeSet<JobId>,
    told: BTreeSet<JobId>,
    groups: BTreeMap<JobId, UnixMs>,
    sets: Vec<Set<'a>>,
    seen: Vec<String>,
}

/// Ended jobs are deleted only when the retention settings say so; see the [module](self).
#[must_use]
pub fn only_expired_jobs_are_deleted(history: &History) -> Vec<String> {
    if !history
        .retention_events
        .iter()
        .any(|retention_events| matches!(retention_events.what, RetentionEventKind::Deleted { .. }))
    {
        return Vec::new();
    }
    let mut walk = Walk {
        history,
        done: 0,
        last: BTreeMap::new(),
        created: BTreeMap::new(),
        gone: BTreeSet::new(),
        told: BTreeSet::new(),
        groups: BTreeMap::new(),
        sets: Vec::new(),
        seen: Vec::new(),
    };
    for retention_events in &history.retention_events {
        walk.step_to(retention_events.steps);
        match &retention_events.what {
            RetentionEventKind::Set { queue, age_ms, count } => {
                walk.sets.push((retention_events.at, queue, *age_ms, *count))
            }
            RetentionEventKind::GroupEnded(group) => {
                walk.groups.insert(*group, history.stamp_at(retention_events.index));
            }
            RetentionEventKind::Notified(job) => {
                walk.told.insert(*job);
            }
            RetentionEventKind::Deleted { jobs } => walk.forget(retention_events, jobs),
            RetentionEventKind::ClockCorrected(error) => walk.correct(*error),
        }
    }
    walk.step_to(history.steps.len());
    walk.seen
}

impl Walk<'_> {
    fn facts(&self, job: JobId) -> Option<&JobFacts> {
        self.history.facts.get(&job)
    }

    fn step_to(&mut self, count: usize) {
        for step in &self.history.steps[self.done.min(count)..count] {
            if self.gone.contains(&step.job) {
                self.seen.push(format!("{} was forgotten and is {:?} at {}", step.job, step.state, step.index));
            }
            if !step.state.is_terminal() {
                self.told.remove(&step.job);
                if let Some(group) = self.facts(step.job).and_then(|facts| facts.group) {
                    self.groups.remove(&group);
                }
            }
            self.last.insert(step.job, (step.state, self.history.stamp_at(step.index)));
            if let Some(created_at) = self.facts(step.job).map(|facts| facts.created_at) {
                self.created.entry(step.job).or_insert(created_at);
            }
        }
        self.done = count;
    }

    /// Corrects all times that a wrong clock set.
    fn correct(&mut self, error: ClockError) {
        let ends = self.last.values_mut().map(|(_, at)| at);
        for at in ends.chain(self.groups.values_mut()).chain(self.created.values_mut()).filter(|at| **at >= error.since)
        {
            *at = UnixMs(at.0.saturating_sub(error.ms));
        }
    }

    /// Returns why a job must stay whatever its age, or `None` if it may be deleted.
    fn stays(&self, job: JobId, now: UnixMs) -> Option<&'static str> {
        let (Some((state, _)), Some(facts)) = (self.last.get(&job), self.facts(job)) else { return Some("is unknown") };
        let created_at = self.created.get(&job).copied().unwrap_or(facts.created_at);
        let is_until = |ms: u64| created_at.plus(ms) > now;
        let candidacies = matches!(state, StateName::Succeeded | StateName::Failed);
        let waits = |(child, (state, _)): (&JobId, &(StateName, UnixMs))| {
            *state == StateName::Blocked && self.facts(*child).is_some_and(|facts| facts.parents.contains(&job))
        };
        let goes_on = |group: JobId| {
            let is_live = |(id, (state, _)): (&JobId, &(StateName, UnixMs))| {
                !state.is_terminal() && self.facts(*id).is_some_and(|facts| facts.group == Some(group))
            };
            !self.groups.contains_key(&group) || self.last.iter().any(is_live)
        };
        match () {
            () if !state.is_terminal() => Some("has not ended"),
            () if facts.keyed && is_until(KEY_MS) => Some("has a valid idempotency key"),
            () if candidacies && facts.unique_for.as_ref().is_some_and(|(_, ms)| is_until(*ms)) => {
                Some("has a unique key for a while")
            }
            () if is_until(RESUBMIT_MS) => Some("came just now"),
            () if facts.notified && !self.told.contains(&job) => Some("is still to be told of"),
            () if facts.group.is_some_and(goes_on) => Some("is of a group that goes on"),
            () if self.last.iter().any(waits) => Some("is waited for"),
            () => None,
        }
    }

    /// Returns the settings that a request at this time may have used: the current one, and those that were in force
    /// shortly before.
    fn in_force(&self, at: At, queue: Option<&QueueName>) -> Vec<(Option<u64>, Option<u64>)> {
        let of = self.sets.iter().filter(|(_, name, ..)| name.as_ref() == queue);
        let mut all: Vec<(At, Option<u64>, Option<u64>)> = vec![(At(0), None, None)];
        all.extend(of.map(|(at, _, age, count)| (*at, *age, *count)));
        let settled = all.iter().rposition(|(set, ..)| set.0 + OLD_SETTING_MS < at.0).unwrap_or(0);
        all[settled..].iter().map(|(_, age, count)| (*age, *count)).collect()
    }

    fn forget(&mut self, retention_events: &RetentionEvent, jobs: &BTreeSet<JobId>) {
        let now = self.history.stamp_at(retention_events.index);
        let all = Settings::default();
        let general = self.in_force(retention_events.at, None);
        let age = general.iter().map(|(age, _)| age.unwrap_or(all.retention_ms)).min().unwrap_or(0);
        let before = UnixMs(now.0.saturating_sub(age));

        for job in jobs {
            let wrong = self
                .stays(*job, now)
                .map(str::to_owned)
                .or_else(|| self.untimely(retention_events, *job, jobs, before));
            self.seen
                .extend(wrong.map(|why| format!("{job} was forgotten at index {}: it {why}", retention_events.index)));
        }
        for job in jobs {
            self.last.remove(job);
            self.gone.insert(*job);
        }
    }

    /// Returns the time from which the age of a job counts.
    fn end_of(&self, job: JobId) -> Option<UnixMs> {
        let of_group = self.facts(job)?.group.and_then(|group| self.groups.get(&group));
        of_group.or(self.last.get(&job).map(|(_, at)| at)).copied()
    }

    /// Returns whether something can have kept a job when the dispatcher chose, which is a while before the deletion.
    fn may_have_been_needed(&self, job: JobId) -> bool {
        let is_parent = self.history.facts.values().any(|other| other.parents.contains(&job));
        is_parent
            || self.facts(job).is_none_or(|facts| {
                facts.is_scheduled || facts.notified || facts.unique_for.is_some() || facts.group.is_some()
            })
    }

    /// Returns why it was too early to delete a job that may be deleted.
    fn untimely(
        &self,
        retention_events: &RetentionEvent,
        job: JobId,
        jobs: &BTreeSet<JobId>,
        before: UnixMs,
    ) -> Option<String> {
        let (facts, now) = (self.facts(job)?, self.history.stamp_at(retention_events.index));
        let ended = self.end_of(job)?;
        let own = self.in_force(retention_events.at, Some(&facts.queue));
        let is_old = |age: Option<u64>| ended < age.map_or(before, |age| UnixMs(now.0.saturating_sub(age)));
        if own.iter().any(|(age, _)| is_old(*age)) {
            return None;
        }
        let since = Index(retention_events.index.0.saturating_sub(ENTRIES_BETWEEN));
        let reopened =
            self.history.reopened.iter().filter(|(at, _)| *at >= since && *at <= retention_events.index).count();
        let is_of_queue = |id: &JobId| self.facts(*id).is_some_and(|other| other.queue == facts.queue);
        let ended_jobs = || self.last.iter().filter(|(_, (state, _))| state.is_terminal()).map(|(id, _)| *id);
        let left = ended_jobs().filter(|id| !jobs.contains(id)).count() + reopened;
        let left_of_queue = ended_jobs().filter(|id| !jobs.contains(id) && is_of_queue(id)).count() + reopened;
        let most = |sets: &[(Option<u64>, Option<u64>)], of_all: Option<u64>| {
            sets.iter().filter_map(|(_, count)| count.or(of_all)).min()
        };
        let general = most(&self.in_force(retention_events.at, None), Some(Settings::default().retention_count));
        let own_most = most(&own, None);
        let is_enough = |most: Option<u64>, left: usize| most.is_some_and(|most| left as u64 >= most);
        let shares_the_limit = own.contains(&(None, None));
        let is_cluster_full = shares_the_limit && is_enough(general, left);
        if !is_cluster_full && !is_enough(own_most, left_of_queue) {
            return Some(format!("ended at {ended} only, {left} are left, {left_of_queue} of its queue"));
        }

        let has_failed = |id: &JobId| matches!(self.last[id].0, StateName::Failed | StateName::Expired);
        let mut alike =
            ended_jobs().filter(|id| !jobs.contains(id) && is_of_queue(id) && has_failed(id) == has_failed(&job));
        let older = alike.find(|id| self.end_of(*id) < Some(ended) && !self.may_have_been_needed(*id))?;
        Some(format!("was one too many, and the older {older} was not"))
    }
}
