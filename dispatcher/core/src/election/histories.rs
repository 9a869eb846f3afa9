//! The election beside another history, after a takeover or a recovery. A node follows no dispatcher of a lower history than
//! its journal's, and does not lead while it knows of a higher one.

use super::{Cause, Effect, Election, Phase};
use relais_protocol::ids::DispatcherTerm;
use relais_protocol::time::Mono;

impl Election {
    /// A node that starts applies old `Promote` records again, and can hear the other side before its journal is open.
    pub(super) fn is_of_earlier_history(&self, dispatcher_term: DispatcherTerm) -> bool {
        dispatcher_term.generation < self.journal.history
    }

    pub(super) fn forget_dispatcher(&mut self) {
        self.dispatcher = None;
        self.was_dispatching = false;
    }

    pub(super) fn on_overtaken(&mut self, overtaken: bool, effects: &mut Vec<Effect>) {
        self.overtaken = overtaken;
        if overtaken && matches!(self.phase, Phase::Leading | Phase::Promoting | Phase::Resigned) {
            effects.push(Effect::Resign("another node's history has a higher generation than this node's journal"));
        }
        if overtaken {
            self.phase = Phase::Following;
        }
    }

    /// A higher history may have been heard during the fork, so only [`Input::Overtaken`](super::Input::Overtaken) says whether
    /// this node may lead.
    pub(super) fn on_forked(&mut self, cause: Cause, suspected_at: Mono) {
        self.phase = Phase::Following;
        self.forget_dispatcher();
        self.cause = cause;
        self.suspected_at = Some(suspected_at);
        self.promised = None;
        self.back_off_until = Mono(0);
        self.patience.reset(self.journal.term);
        self.failures = 0;
    }
}
