//! Stored workflows, and all that starts their runs.
//!
//! | workflow | started by |
//! |---|---|
//! | `timed` | its [schedule](times), and a [backfill] |
//! | `hooked` | the deliveries of a [webhook](hooks) |
//! | `loader` | the files in a [folder] |
//!
//! All three have the steps of [`keep`], and a rule for alerts. [`starts`] checks that each piece of work gets one run.

mod backfill;
mod folder;
mod hooks;
pub(super) mod keep;
mod starts;
mod times;

use super::alerts;
use crate::rng::Rng;
use crate::simulator::node::epilogue::Epilogue;
use crate::simulator::{Simulation, records};
use backfill::Backfill;
use folder::Folder;
use hooks::Hooks;
use relais_checkers::Violation;
use relais_core::ledger::Ledger;
use relais_protocol::ids::{JobId, NodeId};
use relais_protocol::jobs::role::JobRole;
use relais_protocol::message::StartOrder;
use relais_protocol::record::{Outcome, Record};
use relais_protocol::time::UnixMs;
use relais_workflow::ValidWorkflow;
use serde_json::{Value, json};
use starts::{INPUT, Starts, Work};
use times::Times;

/// Makes these random numbers independent of all others.
const OWN_SEED: u64 = 0x5702_ed5e_ed00_0001;

/// The stored workflows of a seed, and how far their starts are.
pub(crate) struct StoredWorkflows {
    rng: Rng,
    times: Times,
    pub(super) backfill: Backfill,
    hooks: Hooks,
    folder: Folder,
    starts: Starts,
}

fn workflow(rng: &mut Rng, name: &str, on: &Value) -> ValidWorkflow {
    let definition = json!({
        "workflow": name,
        "params": {INPUT: {"type": "string", "default": ""}},
        "on": on,
        "alert": alerts::rule(),
        "defaults": {"retry": {"max_lost": 50}},
        "steps": keep::steps(rng),
    });
    let text = definition.to_string();
    relais_workflow::check(text.as_bytes(), None).unwrap_or_else(|error| panic!("{text}: {error:?}"))
}

impl StoredWorkflows {
    pub(crate) fn of_seed(seed: u64) -> Self {
        let mut rng = Rng::new(seed.rotate_left(19) ^ OWN_SEED);
        let mut starts = Starts::new(rng.split());
        Self {
            times: Times::new(&mut rng),
            backfill: Backfill::new(&mut rng, &mut starts),
            hooks: Hooks::new(&mut rng),
            folder: Folder::new(&mut rng),
            starts,
            rng,
        }
    }

    /// Returns the work that must get a run whatever the faults are. A scheduled time can be missed, so it is not here.
    fn planned_work(&self) -> impl Iterator<Item = Work> {
        self.backfill.work().chain(self.hooks.work()).chain(self.folder.work())
    }

    /// Returns what has yet to start.
    pub(crate) fn unfinished(&self) -> impl Iterator<Item = String> {
        let waiting = self.planned_work().filter(|work| !self.starts.has_run(work));
        waiting.map(|work| format!("{work:?} has no run"))
    }

    /// Returns the requests that follow from the ledger of a dispatcher. The workflows are paused in the end.
    fn requests_at_dispatcher(&mut self, ledger: &Ledger, wall: UnixMs, is_healed: bool) -> Vec<Vec<Record>> {
        let is_over = is_healed && self.unfinished().next().is_none();
        let mut requests = Vec::new();

        for workflow in [&self.times.workflow, &self.hooks.workflow, &self.folder.workflow] {
            let name = workflow.schedule.name.clone();
            match ledger.schedule(&name) {
                None => requests.push(records::set_workflow(workflow)),
                Some((row, _)) if is_over && !row.paused => {
                    requests.push(vec![Record::SchedulePaused { name, on: true }]);
                }
                Some(_) => {}
            }
        }

        let scan = JobId::v7(wall.0, self.rng.next_u128());
        requests.extend(records::scan_if_due(ledger, &self.folder.workflow.schedule.name, scan, wall));
        requests
    }

    /// Notes what a record has started.
    pub(super) fn observe(&mut self, record: &Record, outcome: &Outcome) {
        self.times.observe(record, outcome, &mut self.starts);
        self.starts.observe(record, outcome);
    }

    pub(super) fn check_starts(&self, ledger: &Ledger) -> Vec<Violation> {
        self.starts.check(ledger, self.planned_work().chain(self.times.work(ledger)))
    }

    /// Returns a feature for each start.
    pub(crate) fn features(&self) -> Vec<&'static str> {
        self.starts.features()
    }
}

impl Simulation {
    /// Lets the operator, the senders of webhooks and files, and the scans take their next step.
    pub(crate) fn operate_stored_workflows(&mut self) {
        let dispatchers = self.acting_dispatchers();
        let Some(stored) = &mut self.stored else { return };
        let is_healed = self.history.recovery.is_some();
        let mut requests = Vec::new();

        stored.folder.upload(&stored.starts);
        for id in dispatchers {
            let node = &self.nodes[id.0 as usize - 1];
            let Some(process) = node.process.as_deref() else { continue };
            let own = stored.requests_at_dispatcher(&process.ledger, node.wall(self.now), is_healed);
            requests.extend(own.into_iter().map(|records| (id, records)));
        }

        // Any node can get these, so both sides of a split can get the same one.
        let mut from_outside = stored.hooks.requests(self.now, &mut stored.starts);
        from_outside.extend(stored.backfill.request(self.now, &stored.times.workflow, &stored.starts));
        for records in from_outside {
            requests.extend(stored.rng.pick(&self.ids).map(|id| (id, records)));
        }

        for (id, records) in requests {
            self.send_to_node(id, records);
        }
    }

    /// Returns what an attempt commits if its process succeeds.
    pub(crate) fn epilogue_of(&mut self, id: NodeId, order: &StartOrder) -> Option<Epilogue> {
        if order.fields.files().is_some() {
            self.uses("keep: passed on");
        }
        if JobRole::of_order(&order.fields).watch().is_none() {
            return keep::epilogue(order);
        }

        // A scan asks the dispatcher which files are taken. If that has just died, a later scan does the work.
        let (dispatcher, _) = self.node(id).process.as_deref()?.worker_follows?;
        let ledger = &self.nodes[dispatcher.0 as usize - 1].process.as_deref()?.ledger;
        let stored = self.stored.as_mut()?;
        stored.folder.scan(ledger, self.now, &mut stored.starts)
    }
}
