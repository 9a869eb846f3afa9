//! Holds back jobs while the other side of a split pair may start them too.
//!
//! The hold lasts until the merge, or until the dispatcher gives the peer up: after `reassign_after`, or sooner with proof that it
//! is dead. Placement sets each such job
//! aside when it reaches the front of its queue, so that the jobs behind it can pass.

use crate::ledger::nodes::is_match;
use crate::ledger::{Ledger, NodeRow};
use crate::planted::is_planted;
use relais_protocol::cluster::history::TakeoverCause;
use relais_protocol::cluster::settings::TakeoverPolicy;
use relais_protocol::feature::Feature;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::JobState;
use relais_protocol::nodes::node::NodeState;
use relais_protocol::time::duration_text;

impl Ledger {
    /// Returns the peer that this node took over from, as long as the dispatcher still waits for it.
    fn awaited_peer(&self) -> Option<&NodeRow> {
        let is_split = self.is_merge_pending() && self.lineage().last()?.cause == TakeoverCause::Takeover;
        let is_fenced = matches!(self.settings().takeover, TakeoverPolicy::Fence(_));
        if !is_split || is_fenced || !self.entry_has(Feature::AtMostOnce) {
            return None;
        }

        let is_silent = |row: &NodeRow| match row.node_state {
            NodeState::Online => row.is_unheard(),
            NodeState::Suspect | NodeState::Leaving => true,
            NodeState::Joining | NodeState::Offline | NodeState::Left => false,
        };
        self.nodes().find(|row| is_silent(row) && self.awaits_merge_with(row))
    }

    /// Returns the peer that a queued job must wait for.
    pub(super) fn peer_that_may_start(&self, job: &Job) -> Option<&NodeRow> {
        let must_run_once = job.runs_at_most_once() || self.entry_has(Feature::UndisturbedAttempts);
        if !must_run_once || is_planted("split-holds-nothing") {
            return None;
        }
        self.awaited_peer().filter(|_| self.may_run_elsewhere(job) && self.may_be_known_to_peer(job))
    }

    /// Worker-only nodes and external workers can take orders from either side.
    fn may_run_elsewhere(&self, job: &Job) -> bool {
        let requires = &job.spec.options().requires;
        let this_node = self.lineage().last().map(|takeover| takeover.node);
        requires.is_external() || self.nodes().any(|row| Some(row.id) != this_node && is_match(row, requires))
    }

    /// The peer only misses the work that a client has submitted here since the takeover.
    fn may_be_known_to_peer(&self, job: &Job) -> bool {
        let root = self.root_of(job);
        let Some(takeover) = self.lineage().last() else { return false };
        // A submit that was in flight is sent again after the takeover, but its first copy may have reached the peer.
        let is_from_before_split = root.submit_stamp.0 < takeover.generation || root.id.unix_ms() < takeover.at.0;
        let starter = root.role().scheduled().and_then(|run| root.submitted_by.strip_suffix(run.schedule.as_str()));
        is_from_before_split || matches!(starter, Some("schedule/" | "files/" | "hook/" | "after/"))
    }

    /// Takes a queued job out of the scheduling order. If the entry is full, the next one does that.
    pub(super) fn hold_for_peer(&mut self, mut job: Job) {
        if !self.use_transition() {
            return self.jobs.put_back(job);
        }
        self.queues.remove(&job);
        job.set_held_for_peer(true);
        self.queues.add(&job);
        self.jobs.put(job);
    }

    /// Returns the held jobs to their places in their queues once the hold is over.
    pub(in crate::ledger) fn release_held_jobs(&mut self) {
        while let Some(id) = self.queues.first_held_job()
            && self.awaited_peer().is_none()
            && self.use_transition()
            && let Some(job) = self.take_job(id)
        {
            self.change_state(job, JobState::Queued);
        }
    }

    /// Returns whether the last entry may have left jobs to hold or to release.
    pub(in crate::ledger) fn has_holds_to_update(&self) -> bool {
        match self.awaited_peer() {
            Some(_) => self.transitions_left == 0,
            None => self.queues.first_held_job().is_some(),
        }
    }

    pub(super) fn explain_hold(&self, job: &Job) -> Option<String> {
        let peer = &self.peer_that_may_start(job)?.name;
        let wait = duration_text(self.settings().patience.reassign_after_ms);
        Some(format!(
            "node {peer} is unreachable and might also start it; the job is held until {peer} \
             returns or has been unreachable for {wait} (see `reassign_after`)"
        ))
    }
}
