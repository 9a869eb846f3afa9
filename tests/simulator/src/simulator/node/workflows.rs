//! Connects the driver of workflows, as the dispatcher's node does: one batch of decisions at a time, and a new driver after a
//! batch that failed.

use crate::simulator::Simulation;
use crate::simulator::events::{Message, ProcessEvent};
use relais_core::ledger::Event;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::role::JobRole;
use relais_protocol::record::Committed;
use relais_workflow::Driver;

/// Decisions that are not committed after this time are made again, in ms.
const COMMIT_LIMIT_MS: u64 = 500;

/// The driver of one process.
#[derive(Default)]
pub(crate) struct DriverState {
    driver: Driver,
    /// The call that commits its last decisions.
    call: Option<u64>,
}

/// Returns whether a job is a run, an approval or a step without work. The properties of other jobs don't hold for those.
pub(crate) fn has_no_worker(job: &Job) -> bool {
    !job.spec.role().takes_slot() || job.spec.role().step().is_some() && job.spec.kind == "noop"
}

/// Returns whether a job is a run, a step or a scan. No client has submitted those.
pub(crate) fn is_of_workflow(job: &Job) -> bool {
    job.workflow_run_id().is_some() || matches!(job.role(), JobRole::Scan(_))
}

impl Simulation {
    /// Tells the driver of a node about events, and proposes its decisions.
    pub(crate) fn drive_runs(&mut self, id: NodeId, events: &[Event]) {
        if self.runs.is_empty() {
            return;
        }
        let call = self.new_call();
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        let (state, ledger) = (&mut process.workflows, &process.ledger);
        if ledger.dispatcher() != Some((id, process.incarnation)) {
            *state = DriverState::default();
            return;
        }
        state.driver.follow(events);
        while state.call.is_none() && state.driver.has_work() {
            let records = state.driver.decide(&|| ledger);
            if !records.is_empty() {
                state.call = Some(call);
                self.check_lineage(id, &records);
                self.check_pipeline_decisions(id, &records);
                self.schedule_in_process(id, COMMIT_LIMIT_MS, ProcessEvent::CallTimedOut(call));
                return self.send(id, id, Message::Propose(call, records));
            }
        }
    }

    /// A refusal waits for the time limit, which stands for the pause of a real node.
    pub(crate) fn on_decisions_answer(&mut self, id: NodeId, call: u64, committed: Option<&Committed>) {
        if committed.is_some() {
            self.end_decisions(id, call, true);
        }
    }

    pub(crate) fn end_decisions(&mut self, id: NodeId, call: u64, are_committed: bool) {
        let process = self.node(id).process.as_deref_mut();
        let Some(state) = process.map(|process| &mut process.workflows).filter(|state| state.call == Some(call)) else {
            return;
        };
        state.call = None;
        if !are_committed {
            state.driver = Driver::default();
        }
        self.drive_runs(id, &[]);
    }
}
