//! The *epilogue* of an attempt: the records that its node commits after the process has succeeded, and before it reports that.
//!
//! A step keeps its files in this way, and a scan starts its runs. The attempt still runs meanwhile, so a crash or a lost
//! lease can stop it between any two proposals.

use crate::simulator::Simulation;
use crate::simulator::events::EPILOGUE_CLIENT;
use relais_protocol::ids::{Fence, JobId, NodeId};
use relais_protocol::record::{Committed, Outcome, Record};
use std::collections::VecDeque;

/// What an attempt has yet to commit.
pub(crate) struct Epilogue {
    /// Each is proposed when the one before it is committed.
    pub(crate) proposals: VecDeque<Vec<Record>>,
    /// Whether a proposal without an answer is sent again. Otherwise the attempt fails.
    pub(crate) tries_again: bool,
}

/// An epilogue that waits for the answer to its first proposal.
pub(crate) struct OpenEpilogue {
    pub(super) node: NodeId,
    pub(super) attempt: (JobId, Fence),
    pub(super) rest: Epilogue,
}

impl Simulation {
    /// Sends the next proposal, or ends the attempt if there is none.
    pub(super) fn continue_epilogue(&mut self, open: OpenEpilogue) {
        let Some(records) = open.rest.proposals.front().cloned() else {
            return self.end_attempt(open.node, open.attempt);
        };

        let call = self.new_call();
        self.on_request(open.node, EPILOGUE_CLIENT, call, records);
        self.epilogues.insert(call, open);
    }

    pub(super) fn on_epilogue_answer(&mut self, call: u64, answer: Option<Committed>) {
        let Some(mut open) = self.epilogues.remove(&call) else { return };
        if self.node(open.node).worker_state.is_stopped(open.attempt) {
            return;
        }

        match answer.and_then(|mut committed| committed.outcomes.each.pop()) {
            None if open.rest.tries_again => self.continue_epilogue(open),
            None | Some(Outcome::Refused(_)) => self.fail_attempt(open.node, open.attempt),
            Some(_) => {
                open.rest.proposals.pop_front();
                self.continue_epilogue(open);
            }
        }
    }
}
