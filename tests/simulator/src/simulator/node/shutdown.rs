//! A graceful shutdown, as after SIGTERM: the node hands over its role, accepts no new jobs, gives running ones time to
//! finish, says goodbye and exits.

use crate::simulator::Simulation;
use crate::simulator::events::{Event, ProcessEvent};
use relais_core::election::Input as ElectionInput;
use relais_protocol::ids::NodeId;
use relais_worker::core::Input as WorkerInput;

/// How long running jobs may continue, in ms. A handover has at least the shorter time.
const FINISH_MS: (u64, u64) = (300, 1_500);
/// The time from the goodbye to the exit, in ms.
const EXIT_MS: u64 = 5;
/// The delay of the restart if the process exits after its fault ended, in ms.
const RESTART_DELAY_MS: u64 = 300;

impl Simulation {
    /// Starts a graceful shutdown.
    pub(crate) fn stop(&mut self, id: NodeId) {
        if self.node(id).is_responsive() {
            self.hand_over(id);
            self.step_election(id, ElectionInput::Ready(false));
            self.step_worker(id, WorkerInput::Finish, None);
            let wait = self.rng.range(FINISH_MS.0, FINISH_MS.1);
            if self.pair.is_some() {
                self.stop_pair_node(id, wait);
            } else {
                self.schedule_in_process(id, wait, ProcessEvent::SayGoodbye);
            }
        }
    }

    pub(crate) fn leave(&mut self, id: NodeId) {
        self.step_worker(id, WorkerInput::Leave, None);
    }

    /// Says goodbye and exits, once the worker has finished.
    pub(crate) fn leave_and_exit(&mut self, id: NodeId) {
        let Some(process) = self.node(id).process.as_deref_mut() else { return };
        if !process.is_retired && !std::mem::replace(&mut process.leaving, true) {
            self.heartbeat(id);
            self.schedule_in_process(id, EXIT_MS, ProcessEvent::Exit);
        }
    }

    /// Ends the process. If the fault that stopped it is already over, the node restarts soon.
    pub(crate) fn exit(&mut self, id: NodeId) {
        self.crash(id);
        if !self.will_be_restarted(id) {
            self.schedule(RESTART_DELAY_MS, Event::Start(id));
        }
    }
}
