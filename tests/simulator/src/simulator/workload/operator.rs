//! An operator who changes settings, queues and node labels, pauses queues and schedules, and triggers schedules by
//! hand. Some seeds have one. After the faults are over, the operator resumes everything.

use crate::rng::Rng;
use crate::simulator::Simulation;
use crate::simulator::node;
use crate::simulator::node::{TIER, TOP, ZONE, zone};
use relais_checkers::history::SubmittedJob;
use relais_core::ledger::Ledger;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::nodes::node::NodeChange;
use relais_protocol::queues::queue::{QueueChange, QueueCommand, QueueConfig, Rate, Retention};
use relais_protocol::record::{Outcome, Record, Refusal};
use relais_protocol::schedules::schedule::{ScheduleName, ScheduleSet};
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};

/// The share of seeds that have this part, in percent.
const SEEDS_PERCENT: u64 = 50;
/// Makes these random numbers independent of all others.
const OWN_SEED: u64 = 0x0b5e_55ed_5eed_0001;
/// The submitter of the jobs that the operator starts.
pub(super) const NAME: &str = "operator";

/// A change that the operator makes once.
#[derive(Debug)]
struct PlannedChange {
    at: u64,
    record: Record,
    done: bool,
}

/// The operator's tasks, and the pauses of schedules.
#[derive(Debug, Default)]
pub(crate) struct Operator {
    planned_changes: Vec<PlannedChange>,
    /// True if the simulation has an operator, even one without tasks.
    is_there: bool,
    /// The last settled time of each paused schedule.
    resting: BTreeMap<ScheduleName, UnixMs>,
    /// Pauses: scheduled times after the first time, up to the second one, were never due.
    pub(crate) rests: Vec<(ScheduleName, UnixMs, UnixMs)>,
    /// Schedules whose due times are unknown.
    pub(crate) unclear: BTreeSet<ScheduleName>,
}

/// Returns the queue that the operator configures and pauses.
pub(crate) fn bulk() -> QueueName {
    QueueName::parse("bulk").unwrap_or_default()
}

impl Operator {
    pub(crate) fn of_seed(seed: u64, nodes: u32, schedules: &[ScheduleSet], labels: bool) -> Self {
        let mut rng = Rng::new(seed.rotate_left(11) ^ OWN_SEED);
        let all = rng.chance(SEEDS_PERCENT);
        let mut operator = Self { is_there: all || labels, ..Self::default() };
        if operator.is_there {
            operator.plan_labels(&mut rng, nodes);
        }
        if all {
            operator.plan_settings(&mut rng);
            operator.plan_queues(&mut rng);
            for set in schedules {
                operator.plan_schedule(&mut rng, &set.schedule.name);
            }
        }
        operator
    }

    pub(super) fn without_tasks() -> Self {
        Self { is_there: true, ..Self::default() }
    }

    pub(crate) fn is_away(&self) -> bool {
        !self.is_there
    }

    pub(super) fn plan(&mut self, at: u64, record: Record) {
        self.planned_changes.push(PlannedChange { at, record, done: false });
    }

    pub(super) fn set(&mut self, at: u64, key: &str, value: String) {
        self.plan(at, Record::Setting { key: key.to_owned(), value });
    }

    fn plan_settings(&mut self, rng: &mut Rng) {
        if rng.chance(60) {
            let at = rng.range(1_500, 6_000);
            self.set(at, "retention", format!("{}ms", rng.range(1_000, 6_000)));
            if rng.chance(40) {
                self.set(at + rng.range(1_000, 5_000), "retention", format!("{}ms", rng.range(1_000, 9_000)));
            }
        }
        if rng.chance(40) {
            self.set(rng.range(1_500, 9_000), "retention_count", rng.range(3, 60).to_string());
        }
        if rng.chance(40) {
            self.set(rng.range(1_500, 6_000), "priority_aging", format!("{}ms", rng.range(5, 2_000)));
        }
        if rng.chance(25) {
            self.set(rng.range(1_500, 9_000), "lease", format!("{}ms", rng.range(2_000, 5_000)));
        }
    }

    fn plan_queues(&mut self, rng: &mut Rng) {
        if rng.chance(60) {
            let rate = Rate { count: rng.range(3, 8) as u32, per_ms: rng.range(300, 1_500) };
            let retention = Retention {
                age_ms: rng.chance(40).then(|| rng.range(1_000, 8_000)),
                count: rng.chance(30).then(|| rng.range(1, 6)),
            };
            let config = QueueConfig {
                weight: rng.range(1, 10) as u32,
                concurrency: rng.chance(30).then(|| rng.range(2, 4) as u32),
                rate: rng.chance(70).then_some(rate),
                retention,
                fields: Default::default(),
            };
            self.act(rng.range(900, 5_000), bulk(), QueueCommand::Set(config));
        }
        if rng.chance(60) {
            let queue = if rng.chance(60) { bulk() } else { QueueName::default() };
            let at = rng.range(1_500, 8_000);
            self.act(at, queue.clone(), QueueCommand::Pause(true));
            self.act(at + rng.range(500, 4_000), queue, QueueCommand::Pause(false));
        }
        if rng.chance(25) {
            let queue = if rng.chance(50) { bulk() } else { QueueName::default() };
            self.act(rng.range(2_500, 9_000), queue, QueueCommand::Purge { upto: None });
        }
    }

    fn act(&mut self, at: u64, queue: QueueName, act: QueueCommand) {
        self.plan(at, Record::Queue(Box::new(QueueChange { queue, act })));
    }

    /// Plans label changes: some nodes get another label, and one loses its zone for a while.
    fn plan_labels(&mut self, rng: &mut Rng, nodes: u32) {
        for node in (1..=nodes).map(NodeId) {
            if rng.chance(40) {
                let at = rng.range(1_000, 7_000);
                self.label(at, node, TIER, Some(TOP));
                if rng.chance(30) {
                    self.label(at + rng.range(500, 4_000), node, TIER, None);
                }
            }
        }
        if rng.chance(40) {
            let (node, at) = (NodeId(rng.range(1, nodes.into()) as u32), rng.range(1_500, 7_000));
            self.label(at, node, ZONE, None);
            self.label(at + rng.range(500, 4_000), node, ZONE, Some(zone(node)));
        }
    }

    fn label(&mut self, at: u64, node: NodeId, key: &str, value: Option<&str>) {
        self.plan(at, set_label(node, key, value));
    }

    fn plan_schedule(&mut self, rng: &mut Rng, name: &ScheduleName) {
        if rng.chance(50) {
            let at = rng.range(2_500, 7_000);
            self.plan(at, Record::SchedulePaused { name: name.clone(), on: true });
            self.plan(at + rng.range(500, 3_000), Record::SchedulePaused { name: name.clone(), on: false });
        }
        if rng.chance(50) {
            let at = rng.range(2_500, 8_000);
            let job = JobId::v7(node::wall(at, 0).0, rng.next_u128());
            self.plan(
                at,
                Record::ScheduleTriggered { name: name.clone(), job, by: NAME.to_owned(), fields: Default::default() },
            );
        }
    }
}

fn set_label(node: NodeId, key: &str, value: Option<&str>) -> Record {
    let labels = BTreeMap::from([(key.to_owned(), value.map(str::to_owned))]);
    Record::NodeSet(Box::new(NodeChange { node, labels, ..NodeChange::default() }))
}

/// Returns the job as a submit of the history if the operator triggered it.
pub(crate) fn as_submitted(job: &Job) -> Option<SubmittedJob> {
    (job.submitted_by == NAME).then(|| SubmittedJob { key: None, sent_as: vec![job.id], acked: Vec::new() })
}

impl Simulation {
    /// Sends the changes that are due. After the faults, resumes everything that is still paused.
    pub(crate) fn on_operator(&mut self) {
        if self.operator.is_away() {
            return;
        }
        let now = self.now;
        let process = self.dispatcher().and_then(|id| self.nodes[id.0 as usize - 1].process.as_deref());
        let Some(ledger) = process.map(|process| &process.ledger) else { return };
        let due: Vec<Record> = if self.history.recovery.is_some() {
            cleanup_records(ledger)
        } else {
            let due = self.operator.planned_changes.iter().filter(|planned| !planned.done && planned.at <= now);
            due.map(|planned| planned.record.clone()).collect()
        };
        for record in due {
            self.send_to_any_node(vec![record]);
        }
    }

    /// Returns the number of things that the operator still has to resume.
    pub(crate) fn held_by_operator(&self, ledger: &Ledger) -> usize {
        if self.operator.is_away() { 0 } else { cleanup_records(ledger).len() }
    }

    /// Notes that a change was committed and need not be sent again.
    pub(crate) fn done(&mut self, record: &Record, outcome: &Outcome) {
        let again = matches!(outcome, Outcome::Refused(Refusal::StaleTerm | Refusal::NoSuchSchedule));
        let planned =
            self.operator.planned_changes.iter_mut().find(|planned| !planned.done && planned.record == *record);
        planned.into_iter().for_each(|planned| planned.done = !again);
    }

    /// Records the pauses of schedules, and thereby the scheduled times that were never due.
    pub(crate) fn record_pauses(&mut self, id: NodeId, record: &Record, outcome: &Outcome) {
        let (Record::SchedulePaused { name, on }, Outcome::Done) = (record, outcome) else { return };
        let Some(process) = self.nodes[id.0 as usize - 1].process.as_deref() else { return };
        let Some((row, log)) = process.ledger.schedule(name) else { return };
        let operator = &mut self.operator;
        match (on, operator.resting.get(name).copied()) {
            // Both changes are in one entry, so the times settled between them are unknown.
            _ if row.paused != *on => {
                operator.unclear.insert(name.clone());
            }
            (true, None) => {
                operator.resting.insert(name.clone(), log.settled);
            }
            (false, Some(settled)) => {
                operator.resting.remove(name);
                operator.rests.push((name.clone(), settled, log.settled));
            }
            _ => {}
        }
    }
}

/// Returns the records that resume all queues and restore all labels.
fn cleanup_records(ledger: &Ledger) -> Vec<Record> {
    let flow = |name: &str| {
        let queue = QueueName::parse(name).unwrap_or_default();
        Record::Queue(Box::new(QueueChange { queue, act: QueueCommand::Pause(false) }))
    };
    let paused = ledger.queues().filter(|queue| queue.paused).map(|queue| flow(&queue.name));
    let mut left: Vec<Record> = paused.collect();
    for row in ledger.nodes().filter(|row| !row.facts.labels.is_empty()) {
        for (key, value) in [(ZONE, zone(row.id)), (TIER, TOP)] {
            if row.label(key) != Some(value) {
                left.push(set_label(row.id, key, Some(value)));
            }
        }
    }
    left
}
