//! A pipeline over a few nights. An operator starts `sales` and `stock` for each night, and continues the runs that fail.
//!
//! ```text
//!   sales ─► a child `region` for each item, then a wait for `stock`  ─┐
//!   stock ─────────────────────────────────────────────────────────────┴─► forecast
//! ```

use crate::rng::Rng;
use crate::simulator::node::worker::{BY_CHANCE, Script};
use crate::simulator::{Simulation, node, records};
use relais_checkers::Violation;
use relais_core::ledger::Ledger;
use relais_protocol::fields::{Fields, field};
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::Record;
use relais_protocol::time::UnixMs;
use relais_protocol::workflows::workflow::{RunChange, RunRecord, WaitChange};
use relais_workflow::ValidWorkflow;
use relais_workflow::run::rounds;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Makes these random numbers independent of all others.
const OWN_SEED: u64 = 0x71be_115e_ed00_0001;
const NIGHTS: u64 = 3;
const DAY_MS: u64 = 86_400_000;
const REGIONS: usize = 3;
/// None of them starts runs by itself, so they need no pause in the end.
pub(super) const WORKFLOWS: [&str; 4] = ["sales", "region", "stock", "forecast"];
const FOLLOWED: [&str; 2] = ["sales", "stock"];
/// A run is continued so many times at most.
const ROUNDS_MAX: u16 = 3;

struct Start {
    id: JobId,
    workflow: &'static str,
    night: UnixMs,
    at: u64,
    cancel_at: Option<u64>,
}

pub(crate) struct Pipeline {
    workflows: BTreeMap<&'static str, ValidWorkflow>,
    starts: Vec<Start>,
}

fn definitions(rng: &mut Rng) -> [(&'static str, Value); 4] {
    let mut script = |fails| Script { ms: rng.range(5, 400), fails, sigterm_delay_ms: 5, exit_code: 1 }.payload();
    let child = json!({"name": "region", "params": {"n": "${{ item }}"}});
    let sales = json!({
        "regions": {"for_each": Vec::from_iter(0..REGIONS), "parallel": 2, "workflow": child},
        "stock": {"needs": ["regions"], "wait": {"workflow": "stock", "timeout": "1s"}},
    });
    let region = json!({"book": {"run": script(0)}, "check": {"needs": ["book"], "run": script(BY_CHANCE)}});

    [
        ("sales", json!({"steps": sales})),
        ("region", json!({"params": {"n": {"type": "integer"}}, "steps": region})),
        ("stock", json!({"steps": {"count": {"run": script(0)}}})),
        ("forecast", json!({"on": {"after": FOLLOWED}, "overlap": "queue", "steps": {"train": {"run": script(0)}}})),
    ]
}

fn nights() -> impl Iterator<Item = UnixMs> {
    (1..=NIGHTS).map(|night| UnixMs(night * DAY_MS))
}

fn states(ledger: &Ledger, workflow: &str, night: UnixMs) -> Vec<StateName> {
    let runs = ledger.runs(None).filter(|(_, run)| run.workflow == workflow && run.time == night);
    runs.map(|(_, run)| run.state).collect()
}

fn is_due(ledger: &Ledger, night: UnixMs) -> bool {
    FOLLOWED.iter().all(|name| states(ledger, name, night) == [StateName::Succeeded])
}

impl Pipeline {
    pub(crate) fn of_seed(seed: u64) -> Self {
        let mut rng = Rng::new(seed.rotate_left(23) ^ OWN_SEED);
        let workflows = definitions(&mut rng).map(|(name, mut definition)| {
            definition["defaults"] = json!({"retry": {"max_lost": 50}});
            let checked = relais_workflow::check(definition.to_string().as_bytes(), Some(name));
            (name, checked.unwrap_or_else(|error| panic!("{definition}: {error:?}")))
        });

        let mut starts = Vec::new();
        for night in nights() {
            for workflow in FOLLOWED {
                let at = rng.range(1_000, 7_000);
                let cancel_at = rng.chance(15).then(|| at + rng.range(0, 1_000));
                starts.push(Start {
                    id: JobId::v7(node::wall(at, 0).0, rng.next_u128()),
                    workflow,
                    night,
                    at,
                    cancel_at,
                });
            }
        }
        Self { workflows: workflows.into(), starts }
    }

    fn wishes(&self, ledger: &Ledger, now: u64) -> Vec<Record> {
        if ledger.workflow("sales").is_none() {
            return self.workflows.values().flat_map(records::set_workflow).collect();
        }
        self.starts.iter().filter(|start| start.at <= now).filter_map(|start| self.wish(start, ledger, now)).collect()
    }

    fn wish(&self, start: &Start, ledger: &Ledger, now: u64) -> Option<Record> {
        let ValidWorkflow { schedule, definition, .. } = &self.workflows[start.workflow];
        let Some(run) = ledger.job(start.id) else {
            let fields = Fields::of(field::Time(start.night));
            return Some(Record::ScheduleTriggered {
                name: schedule.name.clone(),
                job: start.id,
                by: String::new(),
                fields,
            });
        };

        if !run.state.is_terminal() {
            let is_unwanted = run.rerun == 0 && run.cancel.is_none() && start.cancel_at.is_some_and(|at| at <= now);
            return is_unwanted.then(|| Record::Cancel { job: run.id, reason: "enough".into() });
        }
        if run.rerun >= ROUNDS_MAX || run.state.name() == StateName::Succeeded {
            return None;
        }

        let plan = rounds::next(&|| ledger, &run, definition, definition, Default::default()).ok()?;
        let change = RunChange::Continue(Fields::of(field::Rounds(plan.rounds)));
        Some(Record::Run(Box::new(RunRecord { run: run.id, round: run.rerun, cancels: run.cancels(), change })))
    }

    /// Says what has yet to happen. A follower that never starts shows up here.
    pub(crate) fn unfinished(&self, ledger: &Ledger) -> Vec<String> {
        let waiting = nights().filter(|night| is_due(ledger, *night) && states(ledger, "forecast", *night).is_empty());
        let mut unfinished: Vec<String> = waiting.map(|night| format!("{night} has no forecast")).collect();
        if !self.wishes(ledger, u64::MAX).is_empty() {
            unfinished.push("a run of the pipeline is to be started or continued".to_owned());
        }
        unfinished
    }
}

impl Simulation {
    /// In a split, each side has an operator of its own.
    pub(crate) fn operate_pipeline(&mut self) {
        for id in self.acting_dispatchers() {
            let process = self.nodes[id.0 as usize - 1].process.as_deref();
            let Some((pipeline, process)) = self.pipeline.as_ref().zip(process) else { continue };
            let records = pipeline.wishes(&process.ledger, self.now);
            if !records.is_empty() {
                self.send_to_node(id, records);
            }
        }
    }

    /// Checks the records that the driver of a node proposes, against the ledger that it has read.
    pub(crate) fn check_pipeline_decisions(&mut self, node: NodeId, records: &[Record]) {
        let Some(process) = self.nodes[node.0 as usize - 1].process.as_deref() else { return };
        let ledger = &process.ledger;
        for record in records {
            let (feature, is_right) = match record {
                Record::RunFollowed { starts, .. } if !starts.is_empty() => {
                    ("pipeline: follower started", starts.iter().all(|start| is_due(ledger, start.time)))
                }
                Record::Wait(id, change) => match &**change {
                    WaitChange::End(verdict, _) if verdict.state == StateName::Succeeded => {
                        ("pipeline: wait succeeded", ledger.job(*id).is_some_and(|wait| is_fulfilled(ledger, &wait)))
                    }
                    WaitChange::ContinueChild(..) => ("pipeline: child continued", true),
                    _ => continue,
                },
                _ => continue,
            };

            *self.feature_counts.entry(feature).or_default() += 1;
            if !is_right {
                self.violations.push(Violation { property: "links-wait-for-success", seen: format!("{record:?}") });
            }
        }
    }

    /// Checks the final state.
    pub(crate) fn check_pipeline(&self, ledger: &Ledger, jobs: &[Job]) -> Vec<Violation> {
        let mut wrong = Vec::new();
        for night in nights() {
            let forecasts = states(ledger, "forecast", night).len();
            let children = states(ledger, "region", night).len();
            let is_booking =
                |job: &&Job| job.role().step().is_some_and(|step| step.name == "book" && step.run.time == night);
            let bookings =
                jobs.iter().filter(is_booking).filter(|job| job.state.name() == StateName::Succeeded).count();

            // The two sides of a split can do a step in different rounds.
            let is_repeated = self.pair.is_none() && children.max(bookings) > REGIONS;
            if forecasts > 1 || is_repeated || forecasts == 1 && bookings < REGIONS {
                let seen = format!("{night} has {forecasts} forecasts, {children} children and {bookings} bookings");
                wrong.push(Violation { property: "linked-work-is-done-once", seen });
            }
        }
        wrong
    }
}

fn is_fulfilled(ledger: &Ledger, wait: &Job) -> bool {
    match wait.child_id() {
        Some(child) => ledger.job(child).is_some_and(|child| child.state.name() == StateName::Succeeded),
        None => wait.spec.run().is_some_and(|run| states(ledger, "stock", run.time) == [StateName::Succeeded]),
    }
}
