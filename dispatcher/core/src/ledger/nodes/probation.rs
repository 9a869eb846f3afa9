//! Starts, extends and ends [probations](relais_protocol::nodes::probation).
//!
//! ```text
//!   failures ──► suspicion ── 15 s ──► expired
//!                    │                  │   ▲
//!                    ▼                  ▼   │ no new evidence
//!                 evidence: the same work succeeds elsewhere, or keeps running there
//! ```

use super::streaks::STREAKS_MAX;
use crate::ledger::jobs::program::is_same_work;
use crate::ledger::{Event, Ledger};
use relais_protocol::feature::Feature;
use relais_protocol::fields::field;
use relais_protocol::ids::NodeId;
use relais_protocol::jobs::job::{Attempt, Job};
use relais_protocol::jobs::spec::QueueName;
use relais_protocol::nodes::failure_streak::Verdict;
use relais_protocol::nodes::probation::{Grounds, Probation, Probations, SUSPICION_MS};
use relais_protocol::time::UnixMs;

/// The longest time for which one success counts as evidence, in ms.
const EVIDENCE_MS_MAX: u64 = 300_000;
/// A running attempt is evidence once it has lasted this much longer than twice the failed one, in ms.
const SURVIVAL_MARGIN_MS: u64 = 5_000;
/// Attempts that started this close together met the same conditions, in ms.
const SAME_START_MS: u64 = 1_000;

impl Ledger {
    /// Starts a probation if the failure that was just counted calls for one.
    pub(super) fn suspect(&mut self, node: NodeId, queue: &QueueName) {
        let Some(row) = self.nodes.row(node).filter(|_| self.entry_has(Feature::BoundedDelays)) else { return };
        let Some(streak) = row.failure_streak(queue) else { return };
        let grounds = row.grounds_against(queue);

        if streak.failures == 1 && grounds == Grounds::Evidence {
            // That evidence was about an earlier streak.
            self.set_probation(node, queue, Probation { grounds: Grounds::Expired, until: self.now() });
        } else if streak.verdict == Verdict::Probation
            && grounds == Grounds::Expired
            && let Some(until) = self.end_of_new_suspicion(queue)
        {
            self.set_probation(node, queue, Probation { grounds: Grounds::Suspicion, until });
        }
    }

    /// No job waits through two periods of suspicion. So all nodes share a period, and the next one can begin only when the jobs
    /// that waited through the last one have started.
    fn end_of_new_suspicion(&self, queue: &QueueName) -> Option<UnixMs> {
        let probations = || self.nodes.rows().filter_map(|row| row.probation(queue));
        if let Some(current) = probations().find(|probation| probation.grounds == Grounds::Suspicion) {
            return Some(current.until);
        }

        let has_delayed_jobs = probations().any(|last| self.queues.has_job_from_before(queue, last.until));
        (!has_delayed_jobs).then(|| self.now().plus(SUSPICION_MS))
    }

    /// Weighs a success on another node against a node that is held back. Returns whether it counts in that node's streak.
    pub(super) fn weigh_success_elsewhere(&mut self, node: NodeId, succeeded: &Job, attempt: &Attempt) -> bool {
        let queue = &succeeded.spec.queue;
        let streak = self.nodes.row(node).and_then(|row| row.failure_streak(queue));
        let on_probation =
            streak.filter(|streak| streak.verdict == Verdict::Probation && self.entry_has(Feature::BoundedDelays));
        // The job that is ending has been taken out of its table, so it can't be read from there.
        let spec_of = |id| if id == succeeded.id { Some(succeeded.spec.clone()) } else { Some(self.job(id)?.spec) };
        let Some(failed) = on_probation.and_then(|streak| spec_of(streak.last_job)) else { return true };

        // A node that can't run the failing jobs will never show that they are broken, however many others it completes.
        if !self.nodes.with_room_later(&self.needs_of(&failed)).any(|row| row.id == attempt.node) {
            return false;
        }

        if is_same_work(&failed, &succeeded.spec) {
            // The next success takes about as long as this one did.
            let took_ms = self.now().since(attempt.started_at);
            self.note_evidence(node, queue, took_ms.saturating_add(SUSPICION_MS).min(EVIDENCE_MS_MAX));
        }
        true
    }

    /// Counts it as evidence if a copy of the job that last failed on `node` survives on another node. With jobs that take an
    /// hour, a broken node would otherwise fail the whole queue before the first success.
    pub(in crate::ledger) fn look_for_survivor(&mut self, node: NodeId, queue: &QueueName) {
        if self.has_survivor(node, queue).unwrap_or(false) {
            self.note_evidence(node, queue, SUSPICION_MS);
        }
    }

    fn has_survivor(&self, node: NodeId, queue: &QueueName) -> Option<bool> {
        let streak = self.nodes.row(node)?.failure_streak(queue)?;
        let failed = self.job(streak.last_job)?;
        let failure = failed.attempts.iter().rfind(|attempt| attempt.node == node && attempt.end.is_some())?;
        let took_ms = streak.last_failed_at.since(failure.started_at);

        // An attempt from before the streak may have needed a database that has gone down since.
        let is_recent = |attempt: &Attempt| attempt.started_at.plus(took_ms + SAME_START_MS) >= streak.since;
        let has_survived = |attempt: &Attempt| self.now().since(attempt.started_at) >= 2 * took_ms + SURVIVAL_MARGIN_MS;
        // Running is weaker evidence than succeeding, so the same program is not enough.
        let is_copy = |job: &Job| {
            job.spec.queue == *queue && job.spec.kind == failed.spec.kind && job.spec.payload == failed.spec.payload
        };

        let others = self.nodes.rows().filter(|row| row.id != node && row.failure_streak(queue).is_none());
        let running = others.flat_map(|row| self.nodes.running(row.id)).filter_map(|(id, _)| self.job(id));
        let mut copies = running.filter(is_copy);
        Some(copies.any(|job| job.attempts.last().is_some_and(|last| is_recent(last) && has_survived(last))))
    }

    fn note_evidence(&mut self, node: NodeId, queue: &QueueName, valid_ms: u64) {
        let known_until = self.nodes.row(node).and_then(|row| row.probation(queue)).map(|known| known.until);
        let until = self.now().plus(valid_ms).max(known_until.unwrap_or(UnixMs(0)));
        self.set_probation(node, queue, Probation { grounds: Grounds::Evidence, until });
    }

    fn current_probations(&self) -> impl Iterator<Item = (NodeId, &QueueName, UnixMs)> {
        self.nodes.rows().flat_map(|row| {
            let all = row.fields.probations().into_iter().flatten();
            let current = all.filter(|(_, probation)| probation.grounds != Grounds::Expired);
            current.map(|(queue, probation)| (row.id, queue, probation.until))
        })
    }

    pub(in crate::ledger) fn next_probation_end(&self) -> Option<UnixMs> {
        self.current_probations().map(|(_, _, until)| until).min()
    }

    /// Ends the probations whose time is up, unless there is new evidence.
    pub(in crate::ledger) fn review_probations(&mut self) {
        let due = self.current_probations().filter(|(_, _, until)| *until <= self.now());
        let due: Vec<_> = due.map(|(node, queue, until)| (node, queue.clone(), until)).collect();
        for (node, queue, until) in due {
            self.set_probation(node, &queue, Probation { grounds: Grounds::Expired, until });
            self.look_for_survivor(node, &queue);
        }
    }

    /// Forgets the expired probations that no queued job has waited through.
    pub(in crate::ledger) fn remove_old_probations(&mut self) {
        self.change_all_probations(|ledger, probations| {
            probations.retain(|queue, probation| {
                probation.grounds != Grounds::Expired || ledger.queues.has_job_from_before(queue, probation.until)
            });
        });
    }

    /// Ends all probations after the clock was ahead, since their remaining time is unknown.
    pub(in crate::ledger) fn correct_probation_times(&mut self) {
        self.change_all_probations(|ledger, probations| {
            probations.values_mut().for_each(|probation| probation.until = probation.until.min(ledger.now()));
        });
    }

    fn change_all_probations(&mut self, change: impl Fn(&Self, &mut Probations)) {
        let nodes = self.nodes.rows().filter_map(|row| Some((row.id, row.fields.probations()?.clone())));
        for (node, mut probations) in nodes.collect::<Vec<_>>() {
            change(self, &mut probations);
            self.store_probations(node, probations);
        }
    }

    fn set_probation(&mut self, node: NodeId, queue: &QueueName, probation: Probation) {
        let Some(row) = self.nodes.row(node) else { return };
        let mut probations = row.fields.probations().cloned().unwrap_or_default();
        let before = probations.insert(queue.clone(), probation);
        if probations.len() > STREAKS_MAX {
            return;
        }

        if before.map(|before| before.grounds) != Some(probation.grounds) {
            self.events.push(Event::Node(node));
        }
        self.store_probations(node, probations);
    }

    /// As with streaks, the row keeps its stamp.
    fn store_probations(&mut self, node: NodeId, probations: Probations) {
        let Some(row) = self.nodes.rows.get_mut(&node) else { return };
        if row.fields.probations() == Some(&probations) {
            return;
        }

        if probations.is_empty() {
            row.fields.remove::<field::Probations>();
        } else {
            row.fields.set(field::Probations(probations));
        }
        self.nodes.changed.insert(node);
    }
}
