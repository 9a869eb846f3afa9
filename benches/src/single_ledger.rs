//! A single ledger without a cluster, a clock or a disk. Equal calls take equal numbers of instructions, so the cost of
//! a change shows on any machine.

use bytes::Bytes;
use relais_core::ledger::{Effects, Event, Ledger};
use relais_core::rows::MemoryRows;
use relais_protocol::codec;
use relais_protocol::feature::RULES;
use relais_protocol::fields::field;
use relais_protocol::ids::{ClusterId, Fence, Incarnation, Index, JobId, NodeId};
use relais_protocol::jobs::job::AttemptOutcome;
use relais_protocol::jobs::spec::{JobOptions, JobSpec, QueueName, Requires};
use relais_protocol::nodes::node::NodeFacts;
use relais_protocol::record::{Batch, Finish, Record, Submit};
use relais_protocol::time::UnixMs;
use std::sync::Arc;

/// Records per batch.
pub const BATCH: usize = 500;
/// The amount of changes after which there is a checkpoint, as in the journal.
const CHECKPOINT_BYTES: usize = 4 << 20;

/// A ledger with its running attempts.
pub struct SingleLedger {
    ledger: Ledger,
    rows: Arc<MemoryRows>,
    index: u64,
    next_job: u128,
    requires: Requires,
    shares: Option<u128>,
    running: Vec<(JobId, Fence, NodeId)>,
    ended: usize,
}

impl SingleLedger {
    /// Creates the ledger of a new cluster with `nodes` nodes of `slots` slots each.
    #[must_use]
    pub fn new(nodes: u32, slots: u32) -> Self {
        let (rows, requires) = (Arc::new(MemoryRows::default()), Requires::default());
        let ledger = Ledger::new(rows.clone());
        let mut ledger =
            Self { ledger, rows, index: 0, next_job: 1, shares: None, requires, running: Vec::new(), ended: 0 };
        ledger.does(vec![Record::Bootstrap { cluster: ClusterId(9), name: "n1".into() }]);
        ledger.does(vec![Record::Promote { node: NodeId(1), incarnation: Incarnation(1) }]);
        let up = |node| {
            let facts = NodeFacts { name: format!("n{node}"), slots, cpu_millis: 4_000, ..NodeFacts::default() };
            Record::NodeUp { node: NodeId(node), incarnation: Incarnation(1), facts: Box::new(facts) }
        };
        ledger.does((1..=nodes).map(up).collect());
        ledger
    }

    /// Sets the requirements of the next jobs.
    pub fn require(&mut self, requires: Requires) {
        self.requires = requires;
    }

    /// Spreads the next jobs over so many shares.
    pub fn spread_over(&mut self, shares: u128) {
        self.shares = Some(shares);
    }

    fn does(&mut self, records: Vec<Record>) {
        let payload = self.encode(records);
        self.apply(&payload);
    }

    /// Encodes a batch as the current dispatcher would write it to the journal.
    #[must_use]
    pub fn encode(&self, records: Vec<Record>) -> Bytes {
        let dispatcher_term = self.ledger.dispatcher_term();
        let stamp = UnixMs(1_000 + self.index);
        let batch = Batch {
            rules: RULES,
            generation: dispatcher_term.generation,
            epoch: dispatcher_term.epoch,
            stamp,
            records,
        };
        codec::encode(codec::FORMAT, &batch).into()
    }

    /// Creates the records of `count` submits.
    pub fn submits(&mut self, count: usize) -> Vec<Record> {
        (0..count).map(|_| self.submit()).collect()
    }

    fn submit(&mut self) -> Record {
        self.next_job += 1;
        let spec = JobSpec {
            kind: "noop".into(),
            queue: QueueName::default(),
            priority: 50,
            name: String::new(),
            payload: "{}".into(),
            options: None,
            fields: self
                .shares
                .map(|count| field::Share(format!("tenant-{}", self.next_job % count)))
                .into_iter()
                .collect(),
        };
        let spec = spec.with_options(JobOptions { requires: self.requires.clone(), ..JobOptions::default() });
        let submit = Submit { id: JobId(self.next_job), spec, body_hash: 7, submitted_by: "bench".into() };
        Record::Submit(Box::new(submit))
    }

    /// Creates the records for the end of up to `count` running attempts.
    pub fn finishes(&mut self, count: usize) -> Vec<Record> {
        let from = self.running.len().saturating_sub(count);
        let finish = |(job, fence, node)| {
            let outcome = AttemptOutcome::Succeeded;
            let (exit_code, signal, error, result, progress) = (None, None, None, None, None);
            let output_tail = Vec::new();
            let finish = Finish {
                job,
                fence,
                node,
                outcome,
                exit_code,
                signal,
                error,
                result,
                progress,
                output_tail,
                fields: Default::default(),
            };
            Record::Finish(Box::new(finish))
        };
        self.running.drain(from..).map(finish).collect()
    }

    /// Applies an encoded batch.
    pub fn apply(&mut self, payload: &[u8]) -> Effects {
        self.index += 1;
        let effects = self.ledger.apply(Index(self.index), payload);
        for event in &effects.events {
            match event {
                Event::Started { job, node, fence, .. } => self.running.push((*job, *fence, *node)),
                Event::State { state, .. } if state.is_terminal() => self.ended += 1,
                _ => {}
            }
        }
        if self.ledger.changed_bytes() > CHECKPOINT_BYTES {
            self.keep();
        }
        effects
    }

    /// Writes a checkpoint.
    pub fn keep(&mut self) {
        self.rows.keep(&self.ledger.drain_changes());
        self.ledger.kept();
    }

    /// Submits `jobs` jobs in batches.
    pub fn fill(&mut self, jobs: usize) {
        for from in (0..jobs).step_by(BATCH) {
            let records = self.submits(BATCH.min(jobs - from));
            self.does(records);
        }
    }

    /// Finishes all running attempts, and those that start then, until none is left.
    pub fn drain(&mut self) {
        while !self.running.is_empty() {
            let records = self.finishes(BATCH);
            self.does(records);
        }
    }

    /// Submits one job and finishes another, as in a busy cluster.
    pub fn turn(&mut self) {
        let mut records = self.finishes(1);
        records.push(self.submit());
        self.does(records);
    }

    /// Returns the number of finished jobs.
    #[must_use]
    pub fn ended(&self) -> usize {
        self.ended
    }

    /// Returns the number of running attempts.
    #[must_use]
    pub fn running(&self) -> usize {
        self.running.len()
    }
}

/// Runs the workload whose instructions are counted. Jobs arrive in batches, run on three nodes and finish, the second
/// half while the same number waits. Returns the number of finished jobs.
#[must_use]
pub fn fixed_work(jobs: usize) -> usize {
    let mut ledger = SingleLedger::new(3, 64);
    for _ in 0..jobs / 2 / BATCH {
        ledger.fill(BATCH);
        ledger.drain();
    }
    ledger.fill(jobs / 2);
    ledger.drain();
    ledger.keep();
    ledger.ended()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fixed_workload_finishes_all_jobs() {
        assert_eq!(fixed_work(4 * BATCH), 4 * BATCH);
    }

    #[test]
    fn a_turn_keeps_the_queue_length() {
        let mut ledger = SingleLedger::new(1, 4);
        ledger.fill(100);
        for _ in 0..50 {
            ledger.turn();
        }
        assert_eq!((ledger.running(), ledger.ended()), (4, 50));
    }
}
