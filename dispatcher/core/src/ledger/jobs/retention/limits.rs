//! What the settings of the cluster and of its queues allow, and how much is too much.

use crate::ledger::Ledger;
use crate::ledger::jobs::index::End;
use crate::planted::is_planted;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::queues::queue::Retention;
use relais_protocol::time::UnixMs;
use std::collections::BTreeMap;

/// Failures leave one in so many places of a queue to other jobs. Otherwise a day of failures would have each later result
/// deleted at once, for a week.
const PLACES_PER_SUCCESS: u64 = 10;

/// The settings of retention.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Limits {
    age_ms: u64,
    count: u64,
    summary_age_ms: u64,
    summary_count: u64,
    /// The queues with settings of their own.
    own: BTreeMap<String, Retention>,
}

/// How many jobs of each queue must go, for each [`End`].
pub(super) type Surplus = BTreeMap<QueueName, [u64; 2]>;

/// Returns how much each of these may keep, so that all have `limit` at most. The largest lose first.
fn shares(sizes: &[u64], limit: u64) -> Vec<u64> {
    let mut smallest_first: Vec<usize> = (0..sizes.len()).collect();
    smallest_first.sort_by_key(|at| sizes[*at]);

    let mut shares = vec![0; sizes.len()];
    let mut room = limit;
    for (served, at) in smallest_first.into_iter().enumerate() {
        shares[at] = sizes[at].min(room.div_ceil((sizes.len() - served) as u64));
        room -= shares[at];
    }
    shares
}

fn surplus_of([uneventful, failures]: [u64; 2], places: u64) -> [u64; 2] {
    let all = (uneventful + failures).saturating_sub(places);
    let of_uneventful = all.min(uneventful.saturating_sub(places / PLACES_PER_SUCCESS));
    [of_uneventful, all - of_uneventful]
}

impl Limits {
    pub(super) fn of(ledger: &Ledger) -> Self {
        let settings = ledger.settings();
        let own = ledger.queue_rows().filter(|row| row.config.retention != Retention::default());
        Self {
            age_ms: if is_planted("forgets-too-soon") { 0 } else { settings.retention_ms },
            count: if is_planted("surplus-miscounted") {
                settings.retention_count / 2
            } else {
                settings.retention_count
            },
            summary_age_ms: settings.summary_retention_ms,
            summary_count: settings.summary_retention_count,
            own: own.map(|row| (row.name.to_string(), row.config.retention)).collect(),
        }
    }

    pub(super) fn age_in(&self, queue: &QueueName) -> u64 {
        self.own.get(queue.as_str()).and_then(|own| own.age_ms).unwrap_or(self.age_ms)
    }

    /// A run also stays as long as the queues of its steps ask for.
    pub(super) fn age_of(&self, job: &Job) -> u64 {
        job.spec.queues().filter_map(|queue| self.own.get(queue)?.age_ms).fold(self.age_in(&job.spec.queue), u64::max)
    }

    /// Returns whether a job or a run may go because `full` has too many jobs. A busy queue does not take a run that has steps
    /// under other settings.
    pub(super) fn may_make_room(&self, job: &Job, full: &QueueName) -> bool {
        if self.own.contains_key(full.as_str()) {
            job.spec.queue == *full
        } else {
            !job.spec.queues().any(|queue| self.own.contains_key(queue))
        }
    }

    pub(super) fn surplus(&self, ledger: &Ledger) -> Surplus {
        let mut surplus = Vec::new();
        let mut sharing = Vec::new();
        for (queue, counts) in ledger.queues.counts_by_queue() {
            let ended: [u64; 2] = End::ALL.map(|end| end.states().iter().map(|state| counts[*state as usize]).sum());
            match self.own.get(queue.as_str()) {
                Some(own) => surplus.extend(own.count.map(|places| (queue, surplus_of(ended, places)))),
                None => sharing.push((queue, ended)),
            }
        }

        let sizes: Vec<u64> = sharing.iter().map(|(_, ended)| ended.iter().sum()).collect();
        for ((queue, ended), places) in sharing.into_iter().zip(shares(&sizes, self.count)) {
            surplus.push((queue, surplus_of(ended, places)));
        }
        surplus.into_iter().filter(|(_, jobs)| *jobs != [0, 0]).map(|(queue, jobs)| (queue.clone(), jobs)).collect()
    }

    /// Returns the summaries that are too old, and the oldest of the workflows that have most.
    pub(super) fn expired_summaries(&self, ledger: &Ledger, now: UnixMs) -> Vec<JobId> {
        let mut expired = Vec::new();
        let mut by_workflow: BTreeMap<&str, Vec<JobId>> = BTreeMap::new();
        for (id, run) in ledger.summarized_runs() {
            if run.finished_at.is_some_and(|at| now.since(at) > self.summary_age_ms) {
                expired.push(id);
            } else {
                by_workflow.entry(&run.workflow).or_default().push(id);
            }
        }

        let sizes: Vec<u64> = by_workflow.values().map(|runs| runs.len() as u64).collect();
        for (runs, places) in by_workflow.values().zip(shares(&sizes, self.summary_count)) {
            expired.extend(&runs[..runs.len() - places as usize]);
        }
        expired
    }
}
