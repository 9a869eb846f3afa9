//! Runs of workflows with random graphs. Their jobs fail by chance. An operator answers their approvals, cancels some of them,
//! and continues those that did not succeed.

mod checks;
mod lineage;

pub(crate) use checks::Decisions;
pub(crate) use lineage::Sightings;

use crate::rng::Rng;
use crate::simulator::node::worker::{BY_CHANCE, Script};
use crate::simulator::{Simulation, node, records};
use relais_core::ledger::Ledger;
use relais_protocol::fields::{Fields, field};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::{Record, Submit};
use relais_protocol::workflows::workflow::{Answer, RunChange, RunRecord};
use relais_workflow::run::rounds;
use relais_workflow::run::state::{Progress, StepState};
use relais_workflow::{StepKind, ValidWorkflow, check};
use serde_json::{Map, Value, json};

/// Makes these random numbers independent of all others.
const OWN_SEED: u64 = 0x3f10_35ee_d000_0001;
/// A run is continued so many times at most.
const ROUNDS_MAX: u16 = 2;
/// The number of items of a step with `for_each`.
const ITEMS: u32 = 3;

/// A planned run.
pub(crate) struct PlannedRun {
    id: JobId,
    at: u64,
    cancel_at: Option<u64>,
    /// The steps as they are written. The checkers read these, and not what the product makes of them.
    steps: Map<String, Value>,
    workflow: ValidWorkflow,
}

/// Returns the runs of a seed.
pub(crate) fn of_seed(seed: u64) -> Vec<PlannedRun> {
    let mut rng = Rng::new(seed.rotate_left(17) ^ OWN_SEED);
    (0..rng.range(3, 6)).map(|_| any_run(&mut rng)).collect()
}

fn any_run(rng: &mut Rng) -> PlannedRun {
    let mut steps = Map::new();
    for number in 0..rng.range(3, 7) {
        let step = any_step(rng, &steps);
        steps.insert(format!("s{number}"), step);
    }
    let text = json!({"workflow": "w", "defaults": {"retry": {"max_lost": 50}}, "steps": steps}).to_string();
    let workflow = check(text.as_bytes(), None).unwrap_or_else(|error| panic!("{text}: {error:?}"));
    let at = rng.range(1_000, 7_000);
    let cancel_at = rng.chance(15).then(|| at + rng.range(0, 3_000));
    PlannedRun { id: JobId::v7(node::wall(at, 0).0, rng.next_u128()), at, cancel_at, steps, workflow }
}

fn any_step(rng: &mut Rng, earlier: &Map<String, Value>) -> Value {
    let mut needs = Map::new();
    for name in earlier.keys() {
        if rng.chance(45) {
            let rare = rng.pick(&["failed", "finished", "not_failed"]).filter(|_| rng.chance(25));
            needs.insert(name.clone(), rare.unwrap_or("succeeded").into());
        }
    }
    if rng.chance(10) {
        return json!({"needs": needs, "approval": {"text": "Go on?"}, "without_approval": true});
    }
    let fails = if rng.chance(30) { BY_CHANCE } else { 0 };
    let script = Script { ms: rng.range(5, 700), fails, sigterm_delay_ms: 5, exit_code: 1 };
    let mut step = json!({"needs": needs, "run": script.payload(), "without_approval": true});
    // Each attempt has another result, so the two sides of a split decide such a step differently.
    if let Some(name) = needs.keys().find(|name| earlier[*name]["for_each"].is_null()).filter(|_| rng.chance(40)) {
        step["env"] = json!({"SEEN": format!("${{{{ steps.{name}.result | tojson }}}}")});
    }
    match rng.range(0, 9) {
        0..=2 => step["for_each"] = format!("${{{{ range({ITEMS}) }}}}").into(),
        3 => step["if"] = "${{ 1 > 2 }}".into(),
        _ => {}
    }
    step
}

impl PlannedRun {
    /// Returns what the operator asks for, by what this ledger shows.
    fn wishes(&self, ledger: &Ledger, now: u64, is_healed: bool) -> Vec<Record> {
        let Some(run) = ledger.job(self.id) else { return self.submit() };
        let source = || ledger;
        if run.state.is_terminal() {
            let goes_on = run.state.name() != StateName::Succeeded && run.rerun < ROUNDS_MAX && !is_healed;
            let definition = &self.workflow.definition;
            if !goes_on {
                return Vec::new();
            }
            let plan = rounds::next(&source, &run, definition, definition, Default::default()).ok();
            let change = plan.map(|plan| RunChange::Continue(Fields::of(field::Rounds(plan.rounds))));
            let record = |change| RunRecord { run: run.id, round: run.rerun, cancels: run.cancels(), change };
            return change.map(|change| Record::Run(Box::new(record(change)))).into_iter().collect();
        }
        if run.rerun == 0 && run.cancel.is_none() && self.cancel_at.is_some_and(|at| at <= now) {
            return vec![Record::Cancel { job: run.id, reason: "enough".into() }];
        }
        let approvals = self.workflow.definition.steps.iter().filter(|step| step.kind() == StepKind::Approval);
        let asking = approvals.map(|step| StepState::read(ledger, &run, step)).filter(|s| s.progress == Progress::Open);
        let answer = |job: Job| {
            let is_approved = !(now / 1_000).is_multiple_of(4);
            Record::Approval(Box::new(Answer { job: job.id, is_approved, by: String::new(), comment: String::new() }))
        };
        asking.filter_map(|state| state.job).map(answer).collect()
    }

    fn submit(&self) -> Vec<Record> {
        let mut spec = self.workflow.schedule.job.clone();
        spec.set_tried(&Fields::default(), node::wall(self.at, 0));
        let submit = Submit { id: self.id, spec, body_hash: 1, submitted_by: "workflows".to_owned() };
        records::workflow_files(&self.workflow).into_iter().chain([Record::Submit(Box::new(submit))]).collect()
    }
}

impl Simulation {
    /// Sends the wishes of the operator. In a split, each side has its own.
    pub(crate) fn operate_runs(&mut self) {
        let (now, is_healed) = (self.now, self.history.recovery.is_some());
        let mut wishes = Vec::new();
        for node in self.nodes.iter().filter(|node| node.is_responsive()) {
            let Some(process) = node.process.as_deref().filter(|own| own.core.dispatcher_term().is_some()) else {
                continue;
            };
            let due = self.runs.iter().filter(|run| run.at <= now);
            wishes.extend(due.map(|run| (node.id, run.wishes(&process.ledger, now, is_healed))));
        }
        for (node, records) in wishes.into_iter().filter(|(_, records)| !records.is_empty()) {
            let call = self.new_call();
            self.on_request(node, usize::MAX, call, records);
        }
    }

    /// Returns the planned runs that have not ended.
    pub(crate) fn unfinished_runs<'a>(&'a self, ledger: &'a Ledger) -> impl Iterator<Item = String> + 'a {
        let open = self.runs.iter().filter(|run| !ledger.job(run.id).is_some_and(|job| job.state.is_terminal()));
        open.map(|run| format!("the run {} has not ended", run.id))
    }
}
