//! Keeps the [failure streaks](relais_protocol::nodes::failure_streak) of nodes: which results count, and when a streak ends.

use super::is_match;
use crate::ledger::cluster::ClockError;
use crate::ledger::jobs::program::program_hash;
use crate::ledger::{Event, Ledger};
use crate::planted::is_planted;
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::job::{Attempt, AttemptOutcome, Job};
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::nodes::failure_streak::{FailureStreak, FailureStreaks, ProgramHash, Verdict};
use relais_protocol::nodes::node::NodeRow;
use relais_protocol::time::UnixMs;

/// The most streaks in the row of a node. Every node gets these rows, so they must stay small.
pub(super) const STREAKS_MAX: usize = 64;
/// A streak ends after eight days without a failure, in ms. So it lasts from one weekly run to the next.
const KEPT_MS: u64 = 8 * 24 * 3_600_000;

/// Makes room for a new streak by dropping the one that matters least.
fn make_room(streaks: &mut FailureStreaks) {
    if streaks.len() >= STREAKS_MAX
        && let Some((queue, _)) = streaks.iter().min_by_key(|(_, streak)| (streak.verdict, streak.last_failed_at))
    {
        let queue = queue.clone();
        streaks.remove(&queue);
    }
}

fn verdicts_against(row: &NodeRow) -> Vec<(QueueName, Verdict)> {
    let holding = row.failure_streaks().filter(|(_, streak)| streak.holds_back());
    holding.map(|(queue, streak)| (queue.clone(), streak.verdict)).collect()
}

impl Ledger {
    /// Counts the outcome of a job's last attempt for its node, and for the nodes that could have got it instead.
    pub(in crate::ledger) fn judge_nodes_by(&mut self, job: &Job, outcome: AttemptOutcome) {
        let has_succeeded = match outcome {
            AttemptOutcome::Succeeded => true,
            AttemptOutcome::Failed | AttemptOutcome::TimedOut => false,
            AttemptOutcome::Cancelled | AttemptOutcome::Lost => return,
        };

        let queue = &job.spec.queue;
        let is_all_well = has_succeeded && self.nodes.rows().all(|row| row.failure_streak(queue).is_none());
        if is_all_well || !self.is_evidence(job) {
            return;
        }
        let Some(attempt) = job.attempts.last() else { return };

        let program = program_hash(&job.spec);
        if has_succeeded {
            self.note_success_on_node(queue, program, attempt);
        } else if self.suits_another_node(job, attempt.node) {
            self.note_failure_on_node(job, program, attempt.node);
            self.suspect(attempt.node, queue);
        }

        let requires = self.needs_of(&job.spec);
        let is_compared =
            |row: &&NodeRow| row.id != attempt.node && row.failure_streak(queue).is_some() && is_match(row, &requires);
        let compared: Vec<NodeId> = self.nodes.rows().filter(is_compared).map(|row| row.id).collect();
        for node in compared {
            if !has_succeeded || self.weigh_success_elsewhere(node, job, attempt) {
                self.change_streak(node, queue, |streak| streak.note_result_elsewhere(program, has_succeeded));
            }
        }
    }

    /// A job for one certain node, such as its daily clean-up, says nothing about the work that the nodes share.
    fn is_evidence(&self, job: &Job) -> bool {
        let requires = &job.spec.options().requires;
        let is_shared_work = job.role().judges_nodes() && requires.node.is_none() && !requires.is_external();
        let judges = self.entry_has(Feature::Fitness) && !is_planted("retry-returns-to-failed-node");
        judges && is_shared_work && job.cancel.is_none() && !self.is_poll(job)
    }

    /// A poll's attempts end as failures while its file is missing, which says nothing about their nodes.
    pub(in crate::ledger) fn is_poll(&self, job: &Job) -> bool {
        self.entry_has(Feature::BoundedDelays) && job.spec.kind() == JobKind::FileWait
    }

    fn suits_another_node(&self, job: &Job, node: NodeId) -> bool {
        self.nodes.with_room_later(&self.needs_of(&job.spec)).any(|row| row.id != node)
    }

    fn note_success_on_node(&mut self, queue: &QueueName, program: ProgramHash, attempt: &Attempt) {
        let now = self.now();
        self.change_streaks(attempt.node, |streaks| {
            let Some(streak) = streaks.get_mut(queue) else { return };
            streak.note_success(program, attempt.started_at, now);
            if streak.is_over(now) {
                streaks.remove(queue);
            }
        });
    }

    fn note_failure_on_node(&mut self, job: &Job, program: ProgramHash, node: NodeId) {
        let now = self.now();
        self.change_streaks(node, |streaks| match streaks.get_mut(&job.spec.queue) {
            Some(streak) => streak.note_failure(job.id, program, now),
            None => {
                make_room(streaks);
                streaks.insert(job.spec.queue.clone(), FailureStreak::new(job.id, program, now));
            }
        });
    }

    /// Returns whether a node that is held back may get one job of the queue now.
    pub(super) fn is_probe_due(&self, row: &NodeRow, queue: &QueueName) -> bool {
        let runs = |job| self.nodes.running.get(&row.id).is_some_and(|running| running.contains_key(&job));

        row.failure_streak(queue).is_some_and(|streak| {
            streak.holds_back() && streak.next_probe_at() <= self.now() && !streak.probe.is_some_and(runs)
        })
    }

    /// Notes that a job starts on a node, in case that it is a probe.
    pub(in crate::ledger) fn note_probe(&mut self, job: &Job, node: NodeId) {
        let queue = &job.spec.queue;
        let is_due = self.nodes.row(node).is_some_and(|row| self.is_probe_due(row, queue));
        if is_due && self.is_evidence(job) && self.suits_another_node(job, node) {
            self.change_streak(node, queue, |streak| streak.probe = Some(job.id));
        }
    }

    /// Returns the next time at which a probe becomes due.
    pub(in crate::ledger) fn next_probe_due(&self) -> Option<UnixMs> {
        let streaks = self.nodes.rows().flat_map(NodeRow::failure_streaks).map(|(_, streak)| streak);
        let times = streaks.filter(|streak| streak.holds_back()).map(FailureStreak::next_probe_at);
        times.filter(|at| *at > self.now()).min()
    }

    /// Trusts a node again, because somebody has probably mended it.
    pub(super) fn end_streaks(&mut self, node: NodeId) {
        self.change_streaks(node, FailureStreaks::clear);
    }

    /// Ends the streaks that no further job has come to end.
    pub(in crate::ledger) fn remove_old_streaks(&mut self) {
        let now = self.now();
        let is_old = |streak: &FailureStreak| streak.is_over(now) || now.since(streak.last_failed_at) >= KEPT_MS;
        self.change_all_streaks(|streaks| streaks.retain(|_, streak| !is_old(streak)));
    }

    /// Corrects the streaks after the clock was ahead. Otherwise no probe would become due.
    pub(in crate::ledger) fn correct_streak_times(&mut self, error: ClockError) {
        self.change_all_streaks(|streaks| {
            for streak in streaks.values_mut() {
                streak.since = error.correct(streak.since, UnixMs(0));
                streak.last_failed_at = error.correct(streak.last_failed_at, streak.since);
                streak.succeeds_since = streak.succeeds_since.map(|at| error.correct(at, streak.since));
            }
        });
    }

    fn change_all_streaks(&mut self, change: impl Fn(&mut FailureStreaks)) {
        let nodes: Vec<NodeId> = self.nodes.rows().map(|row| row.id).collect();
        for node in nodes {
            self.change_streaks(node, &change);
        }
    }

    fn change_streak(&mut self, node: NodeId, queue: &QueueName, change: impl FnOnce(&mut FailureStreak)) {
        self.change_streaks(node, |streaks| {
            if let Some(streak) = streaks.get_mut(queue) {
                change(streak);
            }
        });
    }

    /// The row keeps its stamp. In a merge, a mere failure on one side must not undo a drain on the other.
    fn change_streaks(&mut self, node: NodeId, change: impl FnOnce(&mut FailureStreaks)) {
        let Some(row) = self.nodes.rows.get_mut(&node) else { return };
        let mut streaks = row.fields.failure_streaks().cloned().unwrap_or_default();
        change(&mut streaks);
        if row.failure_streaks().eq(&streaks) {
            return;
        }

        let verdicts_before = verdicts_against(row);
        if streaks.is_empty() {
            row.fields.remove::<field::FailureStreaks>();
        } else {
            row.fields.set(field::FailureStreaks(streaks));
        }

        if verdicts_against(row) != verdicts_before {
            self.events.push(Event::Node(node));
        }
        self.nodes.changed.insert(node);
    }
}
