//! Chooses the node for a job: first the nodes that must not get it, then the best of the others.

use super::{Resources, is_match};
use crate::ledger::Ledger;
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::ids::{Incarnation, NodeId};
use relais_protocol::jobs::job::{AttemptOutcome, Job};
use relais_protocol::jobs::spec::{Placement, QueueName, Requires};
use relais_protocol::nodes::failure_streak::FailureStreak;
use relais_protocol::nodes::node::NodeRow;
use relais_protocol::nodes::probation::Grounds;
use xxhash_rust::xxh3::xxh3_64;

/// The time that a stopped node is given to come back, in ms. It covers a reboot.
const RESTART_MS: u64 = 600_000;

/// How well a node suits a job. Lower is better, and earlier fields count more.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    trust: Trust,
    had_last_attempt: bool,
    /// The job would have to fetch its large artifacts.
    lacks_artifacts: bool,
    is_spared_voter: bool,
    /// Its fullness. It is negative for a job that wants the fullest node.
    load: i128,
    /// Without this, an idle cluster would give all jobs to its first node, also if that is broken.
    failures_in_a_row: u32,
    /// Breaks ties in the same way on every replica.
    node: NodeId,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Trust {
    /// The node is held back, and this job shall test it. So a mended node also returns in a cluster that is not busy.
    ToBeProbed,
    Trusted,
    HeldBack,
}

fn is_distrusted(row: &NodeRow, queue: &QueueName) -> bool {
    row.failure_streak(queue).is_some_and(FailureStreak::holds_back)
}

/// An unfit node still accepts work if its trouble is mild, such as little disk space. It gets the jobs that have no other node,
/// among them the one that frees its disk.
fn is_unfit(row: &NodeRow) -> bool {
    row.facts.fields.unfit().is_some()
}

/// Only half of the jobs seek out a node to test it. Otherwise the first job of each night would always be the probe, and if
/// that job is broken, its node would never return.
fn volunteers_as_probe(job: &Job) -> bool {
    job.role().judges_nodes() && job.attempts.is_empty() && xxh3_64(&job.id.0.to_be_bytes()) % 2 == 0
}

fn last_failed_node(job: &Job) -> Option<NodeId> {
    let last = job.attempts.last()?;
    let has_failed = last.end.as_ref().is_some_and(|end| end.outcome != AttemptOutcome::Succeeded);
    has_failed.then_some(last.node)
}

impl Ledger {
    /// Returns whether jobs would rather wait than start on this node. Without grounds for that, a distrusted node is merely the
    /// last choice.
    #[must_use]
    pub fn is_held_back(&self, row: &NodeRow, queue: &QueueName) -> bool {
        let has_grounds = || !self.entry_has(Feature::BoundedDelays) || row.grounds_against(queue) != Grounds::Expired;
        is_distrusted(row, queue) && has_grounds()
    }

    /// Returns the suitable nodes that a queued job may not use now.
    #[must_use]
    pub fn excluded_nodes(&self, job: &Job) -> Vec<NodeId> {
        self.nodes_to_exclude(&job.spec.queue, &self.needs_of(&job.spec), job.avoided_nodes())
    }

    /// Returns the same for a class of jobs, as a further requirement.
    pub(in crate::ledger) fn exclusion(&self, queue: &QueueName, class: &Requires) -> Option<field::ExcludedNodes> {
        let mut excluded = self.nodes_to_exclude(queue, class, class.fields.failed_on().map(Vec::as_slice));
        if class.slots == 0 {
            // A node without slots is meant to run no jobs at all.
            excluded.extend(self.nodes().filter(|row| row.slots() == 0).map(|row| row.id));
        }
        (!excluded.is_empty()).then_some(field::ExcludedNodes(excluded))
    }

    /// `avoided` is set for a retry. Each rule applies only if it leaves the job a node, or one to wait for.
    fn nodes_to_exclude(&self, queue: &QueueName, requires: &Requires, avoided: Option<&[NodeId]>) -> Vec<NodeId> {
        let is_retry = avoided.is_some();
        let is_sound = |row: &NodeRow| !is_unfit(row) && !self.is_held_back(row, queue);
        if !is_retry && self.nodes.rows().all(is_sound) {
            return Vec::new();
        }

        let mut remaining: Vec<&NodeRow> = self.nodes.with_room_later(requires).collect();
        let mut excluded = Vec::new();

        if remaining.iter().any(|row| is_sound(row)) {
            excluded.extend(remaining.extract_if(.., |row| is_unfit(row)).map(|row| row.id));
        }

        // While the good node is patched or restarted, the broken one would use up all retries within seconds.
        let may_wait = avoided.is_some_and(|avoided| !avoided.is_empty());
        let has_trusted_node = remaining.iter().any(|row| !self.is_held_back(row, queue));
        if has_trusted_node || (may_wait && self.is_trusted_node_away(queue, requires)) {
            // A retry is never a probe, because it may be the last chance of its job.
            let is_closed = |row: &NodeRow| match avoided {
                None => self.is_held_back(row, queue) && !self.is_probe_due(row, queue),
                // The retry has waited long enough, so mere suspicion no longer delays it.
                Some([]) if row.grounds_against(queue) == Grounds::Suspicion => false,
                Some(_) => self.is_held_back(row, queue),
            };
            excluded.extend(remaining.extract_if(.., |row| is_closed(row)).map(|row| row.id));
        }

        if let Some(avoided) = avoided
            && remaining.iter().any(|row| !avoided.contains(&row.id))
        {
            excluded.extend(remaining.iter().map(|row| row.id).filter(|node| avoided.contains(node)));
        }
        excluded
    }

    fn is_trusted_node_away(&self, queue: &QueueName, requires: &Requires) -> bool {
        let mut away = self.nodes.rows().filter(|row| !row.accepts_work() && !row.facts.witness && !row.is_ephemeral());
        away.any(|row| is_match(row, requires) && !self.is_held_back(row, queue))
    }

    /// Returns the best node that has room for a job.
    pub(in crate::ledger) fn best_node(&self, job: &Job, requires: &Requires) -> Option<(NodeId, Incarnation)> {
        let spared_voters = if job.spec.kind().spares_voters() { self.noted_voters() } else { Vec::new() };

        let candidates = self.nodes.with_room(requires).filter(|row| self.is_worth_starting(job, row));
        let best = candidates.min_by_key(|row| self.rank_for_job(row, job, &spared_voters))?;
        Some((best.id, best.incarnation))
    }

    /// A stopping node kills its jobs at the stop timeout. It only risks that for a job that might expire before the node is back.
    fn is_worth_starting(&self, job: &Job, row: &NodeRow) -> bool {
        let Some(&stop_timeout_ms) = row.facts.fields.stop_timeout().filter(|_| !row.accepts_work()) else {
            return true;
        };
        let options = job.spec.options();
        // The node only starts jobs in the first half of its timeout.
        let finishes_in_time = options.timeout_ms.is_some_and(|timeout_ms| timeout_ms <= stop_timeout_ms / 2);
        let back_at = self.now().plus(stop_timeout_ms.saturating_add(RESTART_MS));
        finishes_in_time || options.expires_at.is_some_and(|expires_at| expires_at <= back_at)
    }

    fn rank_for_job(&self, row: &NodeRow, job: &Job, spared_voters: &[NodeId]) -> Rank {
        let queue = &job.spec.queue;
        let trust = if !is_distrusted(row, queue) {
            Trust::Trusted
        } else if self.is_probe_due(row, queue) && volunteers_as_probe(job) && !self.is_poll(job) {
            Trust::ToBeProbed
        } else {
            Trust::HeldBack
        };

        let fullness = i128::from(self.nodes.used(row.id).fullness(Resources::capacity_of(row)));
        let load = match job.spec.options().placement {
            Placement::Spread => fullness,
            Placement::Pack => -fullness,
        };

        Rank {
            trust,
            had_last_attempt: last_failed_node(job) == Some(row.id),
            lacks_artifacts: job.spec.fields.preferred_node().is_some_and(|node| *node != row.id),
            is_spared_voter: spared_voters.contains(&row.id),
            load,
            failures_in_a_row: row.failure_streak(queue).map_or(0, |streak| streak.failures),
            node: row.id,
        }
    }
}
