//! A ledger and the driver of workflows in memory. No job runs: the caller says how each attempt ends.

use relais_core::ledger::Ledger;
use relais_core::rows::MemoryRows;
use relais_protocol::cluster::history::{Side, Takeover, TakeoverCause, common_point};
use relais_protocol::cluster::merge::Merge;
use relais_protocol::feature::RULES;
use relais_protocol::fields::{Fields, field};
use relais_protocol::ids::{ClusterId, Incarnation, Index, JobId, NodeId};
use relais_protocol::jobs::file::{JobFile, cut};
use relais_protocol::jobs::job::{AttemptOutcome, Job};
use relais_protocol::jobs::spec::{JobSpec, QueueName};
use relais_protocol::nodes::node::NodeFacts;
use relais_protocol::record::{Batch, Finish, Record, Submit};
use relais_protocol::time::UnixMs;
use relais_protocol::workflows::workflow::{Version, WORKFLOW};
use relais_spec::job::hash;
use relais_workflow::Driver;
use std::sync::Arc;

const NODE: NodeId = NodeId(1);
/// The time stands still, at noon on 2026-09-21.
const NOW: UnixMs = UnixMs(1_789_992_000_000);

/// A cluster of one node, without IO.
pub struct RunsInMemory {
    /// Its ledger.
    pub ledger: Ledger,
    driver: Driver,
}

impl Default for RunsInMemory {
    fn default() -> Self {
        let mut cluster = Self { ledger: Ledger::new(Arc::new(MemoryRows::default())), driver: Driver::default() };
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let facts = Box::new(NodeFacts { name: "n1".to_owned(), slots: 64, version, ..NodeFacts::default() });

        cluster.apply(vec![Record::Bootstrap { cluster: ClusterId(1), name: "n1".to_owned() }]);
        cluster.apply(vec![Record::Promote { node: NODE, incarnation: Incarnation(1) }]);
        cluster.apply(vec![Record::NodeUp { node: NODE, incarnation: Incarnation(1), facts }]);
        cluster
    }
}

impl RunsInMemory {
    /// Applies records as one entry.
    pub fn apply(&mut self, records: Vec<Record>) {
        let term = self.ledger.dispatcher_term();
        let batch = Batch { rules: RULES, generation: term.generation, epoch: term.epoch, stamp: NOW, records };
        let effects = self.ledger.apply_batch(Index(self.ledger.applied().0 + 1), batch);
        self.driver.follow(&effects.events);
    }

    /// Stores a text as a version, whatever today's checks would say, and starts a run of it.
    pub fn start(&mut self, text: &str) -> JobId {
        let sha256 = hash(text.as_bytes());
        let size = text.len() as u64;
        let files = field::Files(vec![JobFile { path: "definition".to_owned(), mode: 0o644, size, sha256 }]);
        let mut spec = JobSpec {
            kind: WORKFLOW.to_owned(),
            queue: QueueName::default(),
            priority: 50,
            name: "w".to_owned(),
            payload: "{}".to_owned(),
            options: None,
            fields: Fields::of(files),
        };
        spec.make_run(Version { workflow: "w".to_owned(), sha256, size }, Vec::new());

        let id = JobId::v7(NOW.0, u128::from(self.ledger.applied().0) << 64);
        let submit = Record::Submit(Box::new(Submit { id, spec, body_hash: 0, submitted_by: String::new() }));
        let content = text.to_owned().into();
        self.apply(cut(sha256, &content).map(|piece| Record::FilePiece(Box::new(piece))).chain([submit]).collect());
        id
    }

    /// Calls the driver once, and applies its records. Returns them.
    pub fn decide(&mut self) -> Vec<Record> {
        let records = self.driver.decide(&|| &self.ledger);
        self.apply(records.clone());
        records
    }

    /// Returns the jobs that have a slot.
    #[must_use]
    pub fn running(&self) -> Vec<Job> {
        self.ledger.running_on(NODE).filter_map(|(id, _)| self.ledger.job(id)).collect()
    }

    /// Calls the driver until it has nothing to do.
    pub fn decide_all(&mut self) {
        while self.driver.has_work() {
            self.decide();
        }
    }

    /// Continues as one side of a split. The even side wins.
    pub fn take_over(&mut self, side: Side) {
        let cause = TakeoverCause::Takeover;
        let generation = self.ledger.dispatcher_term().generation.after(cause, side);
        let takeover = Takeover { node: NODE, generation, side, cause, common: self.ledger.applied(), at: NOW };
        self.apply(vec![
            Record::Takeover(Box::new(takeover)),
            Record::Promote { node: NODE, incarnation: Incarnation(1) },
        ]);
    }

    /// Continues as the cluster that is restored from a backup of this one.
    pub fn restore(&mut self) {
        let facts = Box::new(self.ledger.node(NODE).expect("the only node").facts.clone());
        self.ledger.restore(Index(self.ledger.applied().0 + 1), ClusterId(2), "n1", NOW);

        let incarnation = Incarnation(2);
        self.apply(vec![Record::Promote { node: NODE, incarnation }]);
        self.apply(vec![Record::NodeUp { node: NODE, incarnation, facts }]);
    }

    /// Merges the other side row by row, and calls the driver after each row.
    pub fn merge(&mut self, other: &Self) {
        let [ours, theirs] = [&*self, other].map(|side| (side.ledger.lineage(), side.ledger.applied()));
        let since = common_point(ours, theirs);
        let from = other.ledger.dispatcher_term();

        for row in other.ledger.export_since(since, None).rows.into_iter().map(Some).chain([None]) {
            let chunk = Merge { from, since, last: row.is_none(), rows: Vec::from_iter(row), now: NOW };
            self.apply(vec![Record::Merge(Box::new(chunk))]);
            self.decide_all();
        }
    }

    /// Returns the record that ends the attempt of a running job.
    #[must_use]
    pub fn end_of(job: &Job, outcome: AttemptOutcome, result: Option<String>) -> Record {
        Record::Finish(Box::new(Finish {
            job: job.id,
            fence: job.attempts[job.attempts.len() - 1].fence,
            node: NODE,
            outcome,
            exit_code: Some(i32::from(outcome != AttemptOutcome::Succeeded)),
            signal: None,
            error: None,
            result,
            progress: None,
            output_tail: Vec::new(),
            fields: Default::default(),
        }))
    }

    /// Lets all jobs that have a slot succeed, each with the JSON text that `result` returns. Returns whether there were any.
    pub fn finish_running(&mut self, mut result: impl FnMut(&Job) -> String) -> bool {
        let finish = |job: &Job| Self::end_of(job, AttemptOutcome::Succeeded, Some(result(job)));
        let records: Vec<Record> = self.running().iter().map(finish).collect();
        let has_any = !records.is_empty();
        self.apply(records);
        has_any
    }

    /// Decides steps and finishes jobs until nothing is left to do. Returns the records of each call of the driver.
    pub fn settle(&mut self, mut result: impl FnMut(&Job) -> String) -> Vec<Vec<Record>> {
        let mut calls = Vec::new();
        while self.driver.has_work() || self.finish_running(&mut result) {
            calls.push(self.decide());
        }
        calls
    }
}
