//! The end of a simulation: decides when the cluster has recovered, and records its final state.

use super::Simulation;
use super::node::NodeProcess;
use super::node::worker;
use super::node::workflows::{has_no_worker, is_of_workflow};
use super::raft::log::Payload;
use super::workload::groups;
use super::workload::operator;
use super::workload::stored::StoredWorkflows;
use super::workload::{schedules, services};
use relais_checkers::Violation;
use relais_checkers::history::{At, FinalJob, Recovery, SubmittedJob};
use relais_core::ledger::JobFilter;
use relais_protocol::ids::{Index, NodeId, RaftId};
use relais_protocol::jobs::job::{Attempt, Job};
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::spec::OnLost;
use relais_protocol::jobs::state::JobState;
use relais_protocol::record::Record;

/// The time limit for all jobs to end once the faults are over, in ms.
const ALL_END_WITHIN_MS: u64 = 60_000;
/// How long the run continues after all jobs ended, so that late messages arrive.
const LATE_MESSAGES_MS: u64 = 1_500;
/// The number of nodes that replicate the journal without a vote.
const STANDBYS: usize = 2;

impl Simulation {
    /// Returns whether the run can end: everything has finished, or the time is over.
    pub(crate) fn is_over(&mut self) -> bool {
        let Some(mut recovery) = self.history.recovery.take() else { return false };
        let now = At(self.now);
        if recovery.dispatcher.is_none() && self.terms().is_some() {
            recovery.dispatcher = Some(now);
        }
        recovery.unfinished = self.unfinished();
        if recovery.unfinished.is_empty() {
            recovery.all_ended.get_or_insert(now);
        } else {
            recovery.all_ended = None;
        }
        let late = now.0 > recovery.healed.0 + ALL_END_WITHIN_MS;
        recovery.gave_up = (late && recovery.all_ended.is_none()).then_some(now);
        self.undrain();
        let over = late || recovery.all_ended.is_some_and(|at| now.0 >= at.0 + LATE_MESSAGES_MS);
        self.history.recovery = Some(recovery);
        over
    }

    /// Ends the drain of nodes that are still drained. The first request to end it can be lost, or overtaken by the
    /// request that began it.
    fn undrain(&mut self) {
        let Some(dispatcher) = self.terms() else { return };
        let Some(process) = self.node(dispatcher).process.as_deref() else { return };
        let drained: Vec<NodeId> = process.ledger.nodes().filter(|row| row.draining).map(|row| row.id).collect();
        for node in drained {
            self.send_to_any_node(vec![Record::Drain { node, on: false }]);
        }
    }

    pub(crate) fn begin_recovery(&mut self) {
        self.history.recovery = Some(Recovery { healed: At(self.now), ..Recovery::default() });
    }

    /// Returns the dispatcher, if its core has started its term.
    fn terms(&self) -> Option<NodeId> {
        let holder = self.nodes.iter().find(|node| {
            node.process.as_deref().is_some_and(|l| l.election.leads() && l.core.dispatcher_term().is_some())
        });
        holder.map(|node| node.id)
    }

    /// Returns everything that has not finished yet.
    fn unfinished(&self) -> Vec<String> {
        let mut unfinished = Vec::new();
        let Some(dispatcher) = self.terms() else { return vec!["there is no dispatcher".to_owned()] };
        for (number, _) in self.clients.iter().enumerate().filter(|(_, client)| !client.is_done()) {
            unfinished.push(format!("client {number} still waits"));
        }
        let Some(process) = self.nodes[dispatcher.0 as usize - 1].process.as_deref() else { return unfinished };
        let open = process.ledger.list(&JobFilter::default(), None, usize::MAX, usize::MAX).0;
        for job in open.iter().filter(|job| !job.state.is_terminal()) {
            unfinished.push(format!("{} is {:?}", job.id, job.state));
        }
        unfinished.extend(Self::active_schedules(&process.ledger));
        unfinished.extend(self.notices_that_wait(&process.ledger));
        unfinished.extend(self.unfinished_groups(&process.ledger));
        unfinished.extend(self.unfinished_runs(&process.ledger));
        unfinished.extend(self.pipeline.iter().flat_map(|pipeline| pipeline.unfinished(&process.ledger)));
        unfinished.extend(self.unfinished_services(&process.ledger));
        unfinished.extend(self.stored.iter().flat_map(StoredWorkflows::unfinished));
        unfinished.extend(process.ledger.message_names().map(|name| format!("the alert {name} waits")));
        let held = self.held_by_operator(&process.ledger);
        unfinished.extend((held > 0).then(|| format!("{held} things are held by the operator")));
        unfinished
            .extend(process.ledger.nodes().filter(|row| row.draining).map(|row| format!("node {} drains", row.id)));
        unfinished.extend(self.unfinished_removals(&process.ledger));
        let members = process.raft.log().members().all();
        for node in self.nodes.iter().filter(|node| !self.removals.removed.contains(&node.id)) {
            let Some(other) = node.process.as_deref() else { continue };
            // Only the voters and a few other nodes replicate the journal.
            let must_follow = members.contains(&node.raft_id()) || members.len() < self.plan.voters + STANDBYS;
            if must_follow && other.applied + 4 < process.applied {
                unfinished.push(format!("node {} is at index {}, not {}", node.id, other.applied, process.applied));
            }
            if other.worker.running() + other.worker.unsettled().len() > 0 || !node.worker_state.is_idle() {
                unfinished.push(format!("node {} still has attempts", node.id));
            }
        }
        unfinished.extend(self.missing_voters(process));
        unfinished
    }

    /// Returns a message if the cluster lacks voters, or has one whose journal was put aside.
    fn missing_voters(&self, process: &NodeProcess) -> Option<String> {
        let members = process.raft.log().members();
        let is_there = |raft: &RaftId| self.nodes[raft.node().0 as usize - 1].raft_id() == *raft;
        let voters = members.voters();
        let there = voters.iter().filter(|raft| is_there(raft)).count();
        // Only a pair has an even number of voters.
        let wanted = match self.plan.voters.min(self.ids.len() - self.removals.removed.len()) {
            4 => 3,
            wanted => wanted,
        };
        let whole = !members.is_joint() && there == voters.len() && there >= wanted;
        (!whole).then(|| format!("the voters are {voters:?}, {there} of them are there, {wanted} are wanted"))
    }

    /// Without a dispatcher, a restarted node does not know which entries are committed, and its ledger is that of its
    /// last checkpoint. This applies the committed entries from the longest log, as any later dispatcher would.
    fn apply_what_was_committed(&mut self) {
        if self.terms().is_some() {
            return;
        }
        let observed_index = self.observed_index;
        let processes = self.nodes.iter_mut().filter_map(|node| node.process.as_deref_mut());
        let Some(process) = processes.max_by_key(|process| process.raft.last()) else { return };
        while process.applied < observed_index
            && let Some(entry) = process.raft.log().entry(process.applied + 1).cloned()
        {
            process.applied += 1;
            if let Payload::Batch(batch) = entry.payload {
                process.ledger.apply_batch(Index(process.applied), (*batch).clone());
            }
        }
    }

    /// Records the jobs of the most advanced node, and the digest of every ledger.
    pub(crate) fn write_finals(&mut self) {
        self.apply_what_was_committed();
        self.check_services();
        self.cover_sickness();
        self.uses_all(self.stored.as_ref().map(StoredWorkflows::features).unwrap_or_default());
        for node in self.ids.clone() {
            self.digest(node);
            let broken = self.node(node).process.as_deref().and_then(|process| process.ledger.check_invariants().err());
            if let Some(broken) = broken {
                self.report_violation("ledger-invariant", format!("node {node} at the end: {}", broken.0));
            }
        }
        let processes = self.nodes.iter().filter_map(|node| node.process.as_deref());
        let Some(process) = processes.max_by_key(|process| (process.core.dispatcher_term().is_some(), process.applied))
        else {
            return;
        };
        let mut jobs = process.ledger.list(&JobFilter::default(), None, usize::MAX, usize::MAX).0;
        self.violations.extend(self.check_runs(&process.ledger, &jobs));
        self.violations.extend(self.check_pipeline(&process.ledger, &jobs));
        self.violations.extend(self.check_workload(&process.ledger, &jobs));
        let of_runs = jobs.iter().filter(|job| {
            matches!(job.spec.role(), JobRole::Instance(_))
                || is_of_workflow(job)
                || job.submitted_by == services::SUBMITTER
        });
        self.history.submits.extend(of_runs.map(|job| SubmittedJob {
            key: None,
            sent_as: vec![job.id],
            acked: Vec::new(),
        }));
        jobs.retain(|job| !has_no_worker(job));
        let wrong = self.check_schedules(&process.ledger, &jobs);
        let mix = Self::features_of_final_state(&process.ledger, &jobs);
        let spoiled = Self::check_results(&jobs);
        let untold = self.check_webhooks(&jobs);
        let wrong_arrays = self.check_arrays(&process.ledger, &jobs);
        self.history.submits.extend(jobs.iter().filter_map(groups::as_submitted));
        self.history.submits.extend(jobs.iter().filter_map(operator::as_submitted));
        for (feature, times) in mix {
            *self.feature_counts.entry(feature).or_default() += times;
        }
        let made = jobs.iter().filter(|job| schedules::is_scheduled(job)).map(|job| job.id);
        let made = made.map(|id| SubmittedJob { key: None, sent_as: vec![id], acked: Vec::new() });
        self.history.submits.extend(made);
        let finals = jobs.into_iter().map(|job| {
            let options = job.spec.options();
            let losses_max = if options.retry.on_lost == OnLost::Fail { 0 } else { options.retry.max_lost };
            let is_fatal = |attempt: &&Attempt| {
                let outcome = attempt.end.as_ref().map(|end| end.outcome);
                outcome.is_some_and(|outcome| worker::is_fatal(&job.spec, attempt.external_worker.is_some(), outcome))
            };
            let at_timeout = job.attempts.iter().filter(|attempt| {
                let lasted_ms = attempt.end.as_ref().map_or(0, |end| end.finished_at.since(attempt.started_at));
                attempt.external_worker.is_some() && options.timeout_ms.is_some_and(|ms| lasted_ms >= ms * 99 / 100)
            });
            FinalJob {
                at_timeout: at_timeout.map(|attempt| attempt.fence).collect(),
                fatal: job.attempts.iter().filter(is_fatal).map(|attempt| attempt.fence).collect(),
                id: job.id,
                state: job.state.name(),
                key: options.idempotency_key.clone(),
                attempts: job.attempts.iter().map(|a| (a.fence, a.end.as_ref().map(|end| end.outcome))).collect(),
                failures_max: options.retry.max_attempts,
                losses_max,
            }
        });
        self.history.finals = finals.collect();
        let fatal = self.history.finals.iter().filter(|job| !job.fatal.is_empty()).count() as u32;
        *self.feature_counts.entry("retry: ended as non_retryable").or_default() += fatal;
        for spoiled in spoiled {
            self.report_violation("results-are-kept", spoiled);
        }
        for wrong in wrong_arrays {
            self.report_violation("one-job-per-member", wrong);
        }
        for wrong in wrong {
            self.report_violation("one-job-per-slot", wrong);
        }
        for untold in untold {
            self.report_violation("ends-are-told", untold);
        }
    }

    /// Checks that each successful job has the result of the attempt that ended it.
    fn check_results(jobs: &[Job]) -> Vec<String> {
        let ended = jobs.iter().filter(|job| job.state == JobState::Succeeded);
        let wrong = ended.filter(|job| job.result != job.ended_by.and_then(|fence| worker::result_of(job.id, fence)));
        wrong.map(|job| format!("{} ended by {:?} has the result {:?}", job.id, job.ended_by, job.result)).collect()
    }

    pub(crate) fn report_violation(&mut self, property: &'static str, seen: String) {
        self.violations.push(Violation { property, seen });
    }
}
