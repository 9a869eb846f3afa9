//! One share of a queue: its jobs, its last turns, and whether it is at a limit.

use super::order::Turn;
use relais_protocol::jobs::spec::Requires;
use relais_protocol::queues::queue::{QueueUsage, ShareLimits};
use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The stored part of a share. The rest follows from the jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::ledger::queues) struct ShareUsage {
    /// Its last turn by the offset of each priority. They are kept while it has queued jobs.
    pub(super) turns: Vec<(u8, Turn)>,
    /// Its recent starts, if its queue limits their rate. A share has no use for the `pass`, which holds the end of its pause.
    pub(super) rate: QueueUsage,
}

impl ShareUsage {
    pub(in crate::ledger::queues) fn paused_until(&self) -> Option<UnixMs> {
        (self.rate.pass > 0).then_some(UnixMs(self.rate.pass))
    }

    pub(super) fn set_paused_until(&mut self, end: Option<UnixMs>) {
        self.rate.pass = end.map_or(0, |end| end.0);
    }

    pub(super) fn turn(&self, offset: u8) -> Option<Turn> {
        self.turns.iter().find(|(own, _)| *own == offset).map(|(_, turn)| *turn)
    }

    pub(super) fn set_turn(&mut self, offset: u8, turn: Turn) {
        self.turns.retain(|(own, _)| *own != offset);
        self.turns.push((offset, turn));
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::ledger::queues) struct Share {
    pub(in crate::ledger::queues) name: String,
    pub(in crate::ledger::queues) queued: u64,
    pub(in crate::ledger::queues) running: u32,
    /// It is paused, or has used up its rate, until this time.
    pub(in crate::ledger::queues) throttled_until: Option<UnixMs>,
    pub(super) usage: ShareUsage,
    /// The resource class and the offset of each of its lanes, sorted.
    pub(super) lanes: Vec<(Arc<Requires>, u8)>,
}

impl Share {
    pub(in crate::ledger::queues) fn paused_until(&self, now: UnixMs) -> Option<UnixMs> {
        self.usage.paused_until().filter(|end| *end > now)
    }

    pub(in crate::ledger::queues) fn is_at_limit(&self, limits: ShareLimits) -> bool {
        limits.concurrency.is_some_and(|limit| self.running >= limit)
    }

    pub(super) fn can_start(&self, limits: ShareLimits) -> bool {
        !self.is_at_limit(limits) && self.throttled_until.is_none()
    }

    pub(super) fn is_unused(&self) -> bool {
        self.queued == 0 && self.running == 0 && self.usage == ShareUsage::default()
    }

    pub(super) fn note_lane(&mut self, class: Arc<Requires>, offset: u8, has_jobs: bool) {
        let lane = (class, offset);
        match self.lanes.binary_search(&lane) {
            Err(at) if has_jobs => self.lanes.insert(at, lane),
            Ok(at) if !has_jobs => drop(self.lanes.remove(at)),
            _ => {}
        }
    }
}
