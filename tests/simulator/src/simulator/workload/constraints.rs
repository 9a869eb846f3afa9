//! Constraints of jobs: limited queues, concurrency keys, unique keys, cores and memory.

use super::operator::bulk;
use crate::rng::Rng;
use crate::simulator::Simulation;
use crate::simulator::node::worker::work_ms;
use crate::simulator::node::{SLOT_BYTES, ZONE, zone};
use relais_checkers::history::{At, Ended, JobLimits, JobRequirements, NodeCapacity, Started};
use relais_core::ledger::{Effects, Event as LedgerEvent, Ledger};
use relais_protocol::ids::{Index, NodeId};
use relais_protocol::jobs::job::AttemptOutcome;
use relais_protocol::jobs::spec::{
    Concurrency, JobOptions, JobSpec, OnConflict, Placement, QueueName, Requires, StartTime, Unique,
};
use relais_protocol::nodes::node::{NodeChange, NodeRow, NodeState};
use relais_protocol::nodes::probation::Grounds;
use relais_protocol::queues::queue::{QueueChange, QueueCommand, QueueConfig};
use relais_protocol::record::{Outcome, Record, Submit};
use std::collections::BTreeMap;

/// The limit of work that one client submits to a queue or a key that runs one job at a time, in ms. Together, all
/// clients leave time for the last jobs.
const WORK_MS: u64 = 2_500;

/// Returns the queue with a limit.
fn limited_queue() -> QueueName {
    QueueName::parse("few").unwrap_or_default()
}

/// Returns the record that limits the queue to two running jobs.
pub(crate) fn queue_limit() -> Record {
    let act = QueueCommand::Set(QueueConfig { concurrency: Some(2), ..QueueConfig::default() });
    Record::Queue(Box::new(QueueChange { queue: limited_queue(), act }))
}

/// The work that a client has submitted under each limit.
#[derive(Default)]
pub(crate) struct Budget {
    asked_ms: BTreeMap<&'static str, u64>,
    has_begun: bool,
}

impl Budget {
    /// Returns true on the first call.
    pub(crate) fn begins(&mut self) -> bool {
        !std::mem::replace(&mut self.has_begun, true)
    }

    /// Returns whether there is time for `ms` more work, if `limit` jobs run at a time.
    pub(crate) fn has_time(&mut self, name: &'static str, limit: u64, ms: u64) -> bool {
        let asked = self.asked_ms.entry(name).or_default();
        let has = *asked + ms <= WORK_MS * limit;
        *asked += if has { ms } else { 0 };
        has
    }

    /// Adds random limits and keys to a job, as long as there is time for it.
    pub(crate) fn share(&mut self, mut spec: JobSpec, rng: &mut Rng, is_wide: bool) -> JobSpec {
        let ms = work_ms(&spec);
        let mut has_time = |name, limit| self.has_time(name, limit, ms);
        let mut options = spec.options().clone();
        match rng.range(0, 9) {
            0..=2 if has_time("few", 2) => spec.queue = limited_queue(),
            3..=5 => {
                let limit = rng.range(1, 2) as u32;
                let key = if rng.chance(50) { "tenant-1" } else { "tenant-2" };
                if has_time(key, 1) {
                    options.concurrency = Some(Concurrency { key: key.to_owned(), limit });
                }
            }
            6 => {
                let conflicts = [
                    ("once-1", OnConflict::Return, None),
                    ("once-2", OnConflict::Return, None),
                    ("once-1", OnConflict::Reject, None),
                    ("newest", OnConflict::Replace, None),
                    ("while-1", OnConflict::Return, Some(3_000)),
                    ("while-2", OnConflict::Reject, Some(20_000)),
                ];
                let (key, on_conflict, for_ms) = rng.pick(&conflicts).unwrap_or(conflicts[0]);
                options.unique = Some(Unique { key: key.to_owned(), for_ms, on_conflict });
            }
            7 => spec.queue = bulk(),
            _ => {}
        }
        match rng.range(0, 19) {
            // All other requirements fit on any node.
            0 | 1 if is_wide && has_time("wide", 1) => options.requires.slots = 2,
            2 | 3 if has_time(ZONE, 1) => {
                options.requires.labels.insert(ZONE.to_owned(), zone(NodeId(1)).to_owned());
            }
            _ => {}
        }
        spec.with_options(options)
    }
}

impl Simulation {
    /// Records the limits and keys in a committed record.
    pub(crate) fn record_limits(&mut self, index: u64, record: &Record, outcome: &Outcome) {
        match (record, outcome) {
            (Record::Queue(change), Outcome::Done) => {
                if let QueueCommand::Set(config) = &change.act {
                    let limit = (Index(index), change.queue.clone(), config.concurrency);
                    self.history.queue_limits.push(limit);
                }
            }
            (Record::Submit(submit), Outcome::Submitted { deduplicated: false, .. }) => {
                self.history.limits.push(shared(submit));
            }
            _ => {}
        }
    }
}

fn shared(submit: &Submit) -> JobLimits {
    let options = submit.spec.options();
    let unique =
        options.unique.as_ref().filter(|unique| unique.on_conflict != OnConflict::Replace && unique.for_ms.is_none());
    JobLimits {
        job: submit.id,
        queue: submit.spec.queue.clone(),
        concurrency: options.concurrency.clone(),
        unique: unique.map(|unique| unique.key.clone()),
    }
}

/// Adds random requirements to a job.
pub(crate) fn ask(options: &mut JobOptions, rng: &mut Rng) {
    let cpu_millis = rng.pick(&[0, 0, 0, 250, 1_000, 1_500]).unwrap_or(0);
    let memory_bytes = rng.pick(&[0, 0, SLOT_BYTES / 4, SLOT_BYTES, SLOT_BYTES, 2 * SLOT_BYTES]).unwrap_or(0);
    options.requires = Requires { cpu_millis, memory_bytes, ..Requires::default() };
    options.placement = if rng.chance(30) { Placement::Pack } else { Placement::Spread };
}

impl Simulation {
    /// Returns a change of a random node's slots: more than it started with, or the original number.
    pub(crate) fn set_some_node(&self, rng: &mut Rng) -> Option<Record> {
        let node = rng.pick(&self.ids)?;
        let more = rng.range(0, 2) as u32;
        let own = self.plan.slots.get(node.0 as usize - 1).copied()?;
        let slots = Some((more > 0).then_some(own + more));
        Some(Record::NodeSet(Box::new(NodeChange { node, slots, ..NodeChange::default() })))
    }

    /// Records the requirements of jobs, the capacity of nodes, and where jobs start.
    pub(crate) fn record_capacity(&mut self, id: NodeId, index: u64, records: &[Record], applied: &Effects) {
        for (record, outcome) in records.iter().zip(&applied.outcomes.each) {
            if let (Record::Submit(submit), Outcome::Submitted { deduplicated: false, .. }) = (record, outcome) {
                let requires = submit.spec.options().requires.clone();
                self.history.requirements.push(JobRequirements {
                    job: submit.id,
                    requires,
                    priority: submit.spec.priority,
                    has_start_time: matches!(submit.spec.options().start, StartTime::At(_)),
                });
            }
        }
        let Some(process) = self.nodes[id.0 as usize - 1].process.as_deref() else { return };
        let ledger = &process.ledger;
        let index = Index(index);

        let wait_ms = ledger.settings().retry_elsewhere_ms;
        if self.history.retry_waits.last().is_none_or(|(_, last_ms)| *last_ms != wait_ms) {
            self.history.retry_waits.push((index, wait_ms));
        }

        for event in &applied.events {
            match *event {
                LedgerEvent::Node(node) => {
                    self.history.capacities.extend(ledger.node(node).map(|row| capacity_of(ledger, row, index)));
                }
                LedgerEvent::NodeRemoved(node) => {
                    let last = self.history.capacities.iter().rfind(|room| room.node == node).cloned();
                    self.history.capacities.extend(last.map(|last| NodeCapacity { index, takes_jobs: false, ..last }));
                }
                LedgerEvent::Started { job, node, .. } => {
                    self.history.started.push(Started { index, job, node });
                    if let Some(row) = ledger.job(job)
                        && row.role().instance().is_some()
                    {
                        self.history.instances.insert(job, row.spec.options().requires.clone());
                    }
                }
                _ => {}
            }
        }
    }

    /// Records the attempts that an entry has ended.
    pub(crate) fn record_ends(&mut self, id: NodeId, index: u64, records: &[Record], applied: &Effects) {
        let Some(process) = self.nodes[id.0 as usize - 1].process.as_deref() else { return };
        let at = At(self.now);
        let ended = |job, fence, node, outcome| Ended { index: Index(index), at, job, fence, node, outcome };

        for applied_record in records.iter().zip(&applied.outcomes.each) {
            let (Record::Finish(finish), Outcome::Done) = applied_record else { continue };

            // The record counts an attempt as lost if its node has stopped it unasked.
            let recorded = process.ledger.job(finish.job).and_then(|job| {
                let attempt = job.attempts.iter().find(|attempt| attempt.fence == finish.fence)?;
                attempt.end.as_ref().map(|end| end.outcome)
            });
            self.history.ended.push(ended(finish.job, finish.fence, finish.node, recorded.unwrap_or(finish.outcome)));
        }

        for event in &applied.events {
            if let LedgerEvent::AttemptLost { job, node, fence } = *event {
                self.history.ended.push(ended(job, fence, node, AttemptOutcome::Lost));
                // A cancellation can't reach a silent node, so a manual retry may overlap a job that keeps running.
                if process.ledger.job(job).is_some_and(|job| job.keeps_running() && job.cancel.is_some()) {
                    let executions =
                        self.history.executions.iter_mut().filter(|one| (one.job, one.fence) == (job, fence));
                    executions.for_each(|one| one.lease_over = Some(relais_checkers::history::At(self.now)));
                }
            }
        }
    }
}

fn capacity_of(ledger: &Ledger, row: &NodeRow, index: Index) -> NodeCapacity {
    let holding = || row.failure_streaks().filter(|(queue, _)| ledger.is_held_back(row, queue));
    let suspected = holding().filter(|(queue, _)| row.grounds_against(queue) == Grounds::Suspicion);
    NodeCapacity {
        index,
        node: row.id,
        slots: row.slots(),
        cpu_millis: row.facts.cpu_millis,
        memory_bytes: row.facts.memory_bytes,
        labels: row.labels(),
        takes_jobs: row.node_state == NodeState::Online && !row.draining && row.facts.fields.unhealthy().is_none(),
        held_back: holding().map(|(queue, streak)| (queue.clone(), streak.verdict)).collect(),
        only_suspected: suspected.map(|(queue, _)| queue.clone()).collect(),
    }
}
