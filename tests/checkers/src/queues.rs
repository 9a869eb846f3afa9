//! Properties of queues and keys: limits, rates, pauses and unique keys.

use crate::history::{History, JobFacts, JobLimits, StateChange};
use relais_protocol::ids::{Index, JobId};
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::jobs::state::StateName;
use relais_protocol::queues::queue::Rate;
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};

/// The running jobs of a queue or a concurrency key never exceed its limit, and a unique key has one job at a time, or
/// within its time.
#[must_use]
pub fn limits_hold(history: &History) -> Vec<String> {
    let shared: BTreeMap<JobId, &JobLimits> = history.limits.iter().map(|one| (one.job, one)).collect();
    let mut running: BTreeSet<JobId> = BTreeSet::new();
    let mut live: BTreeMap<&str, BTreeSet<JobId>> = BTreeMap::new();
    let mut seen = Vec::new();
    for step in &history.steps {
        let Some(own) = shared.get(&step.job).copied() else { continue };
        running.remove(&step.job);
        if step.state == StateName::Running {
            running.insert(step.job);
            let together: Vec<&JobLimits> = running.iter().filter_map(|job| shared.get(job).copied()).collect();
            let limit = limit_at(history, &own.queue, step.index);
            over_limits(own, limit, &together, step, &mut seen);
        }
        if let Some(key) = own.unique.as_deref() {
            let jobs = live.entry(key).or_default();
            jobs.remove(&step.job);
            if !step.state.is_terminal() {
                jobs.insert(step.job);
            }
            if jobs.len() > 1 {
                seen.push(format!("the unique key {key} has the jobs {jobs:?} at index {}", step.index));
            }
        }
    }
    seen.extend(within_their_time(history));
    seen
}

/// The time that has passed in a history, also across a correction of a clock that was ahead.
#[derive(Default)]
struct PassedTime {
    index: u64,
    /// The latest timestamp since the last correction.
    stamp: UnixMs,
    ms: u64,
}

impl PassedTime {
    /// A timestamp that is earlier by more than this follows a correction, in ms.
    const CORRECTION_MS: u64 = 60_000;

    /// Goes on to an entry, and returns the time until then, in ms.
    fn until(&mut self, history: &History, end: Index) -> u64 {
        for index in self.index + 1..=end.0 {
            let stamp = history.stamp_at(Index(index));
            self.ms += stamp.since(self.stamp);
            if stamp > self.stamp || self.stamp.since(stamp) > Self::CORRECTION_MS {
                self.stamp = stamp;
            }
        }
        self.index = self.index.max(end.0);
        self.ms
    }
}

/// Returns jobs that were accepted while another job held their unique key for a fixed time.
fn within_their_time(history: &History) -> Vec<String> {
    let mut last: BTreeMap<JobId, StateName> = BTreeMap::new();
    let mut seen = Vec::new();
    // The latest time so far. A clock that was ahead has expired keys, and they stay expired.
    let mut latest = UnixMs(0);
    let (mut passed, mut accepted_ms) = (PassedTime::default(), BTreeMap::new());
    for step in &history.steps {
        let now_ms = passed.until(history, step.index);
        accepted_ms.entry(step.job).or_insert(now_ms);
        let before = latest;
        latest = latest.max(history.stamp_at(step.index));
        let facts = history.facts.get(&step.job);
        let Some((facts, (key, _))) = facts.and_then(|facts| Some((facts, facts.unique_for.as_ref()?))) else {
            continue;
        };
        let is_new = last.insert(step.job, step.state).is_none();
        let holds = |other: &&JobId| {
            let given_up = matches!(last.get(*other), Some(StateName::Cancelled | StateName::Expired));
            let own = history.facts.get(*other).and_then(|other| Some((other.created_at, other.unique_for.as_ref()?)));
            let is_open =
                |at: UnixMs, ms| at.plus(ms) > facts.created_at.max(before) && now_ms - accepted_ms[*other] < ms;
            own.is_some_and(|(at, (name, ms))| name == key && is_open(at, *ms) && !given_up)
        };
        let holder = last.keys().filter(|other| **other != step.job).find(holds);
        if let Some(holder) = holder.filter(|_| is_new) {
            seen.push(format!("{} came under the unique key {key} of {holder}, at index {}", step.job, step.index));
        }
    }
    seen
}

fn limit_at(history: &History, queue: &QueueName, index: Index) -> Option<u32> {
    let mut set = history.queue_limits.iter().filter(|(at, name, _)| *at <= index && name == queue);
    set.next_back().and_then(|(.., limit)| *limit)
}

fn over_limits(
    own: &JobLimits,
    limit: Option<u32>,
    together: &[&JobLimits],
    step: &StateChange,
    seen: &mut Vec<String>,
) {
    let in_queue = together.iter().filter(|other| other.queue == own.queue).count();
    if limit.is_some_and(|limit| in_queue > limit as usize) {
        seen.push(format!("{in_queue} jobs of {} run at index {}, its limit is {limit:?}", own.queue, step.index));
    }
    let Some(key) = &own.concurrency else { return };
    let with_key = together.iter().filter(|other| other.concurrency.as_ref().is_some_and(|one| one.key == key.key));
    let with_key = with_key.count();
    if with_key > key.limit as usize {
        seen.push(format!("{} starts as one of {with_key} with {key:?} at index {}", own.job, step.index));
    }
}

/// No job of a paused queue starts, and the starts in each period stay within the rate limit, by the ledger's time. A
/// change applies from the next entry on.
#[must_use]
pub fn rates_and_pauses_hold(history: &History) -> Vec<String> {
    if history.queue_rates.is_empty() && history.queue_pauses.is_empty() {
        return Vec::new();
    }
    let runs = history.steps.iter().filter(|step| step.state == StateName::Running);
    let in_queue =
        |step: &StateChange| history.facts.get(&step.job).map(|facts: &JobFacts| (facts.queue.clone(), *step));
    let starts: Vec<(QueueName, StateChange)> = runs.filter_map(in_queue).collect();
    let mut seen = in_pauses(history, &starts);
    for (n, (from, queue, rate)) in history.queue_rates.iter().enumerate() {
        let Some(rate) = rate else { continue };
        let next = history.queue_rates[n + 1..].iter().find(|(_, other, _)| other == queue);
        let until = next.map_or(Index(u64::MAX), |(at, ..)| *at);
        let under_it = starts.iter().filter(|(of, step)| of == queue && step.index > *from && step.index < until);
        let times: Vec<UnixMs> = under_it.map(|(_, step)| history.stamp_at(step.index)).collect();
        seen.extend(above(queue, *rate, &times));
    }
    seen
}

fn in_pauses(history: &History, starts: &[(QueueName, StateChange)]) -> Vec<String> {
    let is_paused = |queue: &QueueName, index: Index| {
        let mut before = history.queue_pauses.iter().filter(|(at, of, _)| of == queue && *at < index);
        let here = history.queue_pauses.iter().any(|(at, of, _)| of == queue && *at == index);
        !here && before.next_back().is_some_and(|(.., on)| *on)
    };
    let wrong = starts.iter().filter(|(queue, step)| is_paused(queue, step.index));
    wrong.map(|(queue, step)| format!("{} of {queue} starts at index {}, in a pause", step.job, step.index)).collect()
}

fn above(queue: &QueueName, rate: Rate, times: &[UnixMs]) -> Option<String> {
    let most = |first: &UnixMs| times.iter().filter(|at| *at >= first && at.0 < first.0 + rate.per_ms).count();
    let (count, first) = times.iter().map(|first| (most(first), first)).max()?;
    (count > rate.count as usize).then(|| format!("{count} jobs of {queue} start within {rate:?} from {first} on"))
}
