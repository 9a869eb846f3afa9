//! Tracks the steps of one open run, and decides which of them start or are skipped next.

use super::{Decisions, deadlock, record};
use crate::cursors;
use crate::definition::Workflow;
use crate::definition::copy_step::CommitPoint;
use crate::run::basis::{self, Executions};
use crate::run::locks::{Admission, LockTable, Locks};
use crate::run::rules::{Gate, gate_in};
use crate::run::state::{Progress, Source, StepState};
use crate::run::versions::Versions;
use crate::run::work::Decision;
use relais_core::planted::is_planted;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::job::Job;
use relais_protocol::reason::why;
use relais_protocol::record::Record;
use relais_protocol::workflows::workflow::{RunChange, Skip, step_ids};
use relais_spec::json::Json;
use std::collections::{BTreeMap, BTreeSet};

/// What is left to do for a run.
pub(super) enum Next {
    /// It is waiting for a step to end.
    Wait,
    /// More of its steps may be due, but the call is full.
    Continue,
    /// A step needs a lock that this run holds.
    Blocked(JobId),
    Ended,
}

/// A run that has not ended. It does not hold its version, since each of many runs can have another one.
pub(super) struct OpenRun {
    pub(super) job: Job,
    pub(super) steps: Vec<Progress>,
    /// The positions of the steps, by the ids that they have as groups.
    pub(super) positions: BTreeMap<GroupId, usize>,
    /// The steps that must be read again.
    pub(super) changed: Vec<usize>,
    /// The steps that have ended, but whose [`basis`] is not confirmed yet. Until then they are treated as open.
    unconfirmed: BTreeSet<usize>,
    execution_hashes: BTreeMap<usize, basis::Hashes>,
    /// The steps that stay failed despite a [late success](crate::run::at_most_once), each with a step that acted on the failure.
    pub(super) handled_failures: BTreeMap<usize, usize>,
    pub(super) locks: Locks,
    /// Whether it has narrowed its locks since the runs behind it were woken.
    pub(super) has_freed_tables: bool,
    /// The loads whose cursors have been settled.
    settled: BTreeSet<usize>,
}

/// What a run needs from the driver in order to advance.
pub(super) struct Context<'a, S> {
    pub(super) source: &'a S,
    pub(super) versions: &'a Versions,
    pub(super) workflow: &'a Workflow,
    pub(super) params: &'a Json,
    /// `None` for a run without locks.
    pub(super) lock_table: Option<&'a mut LockTable>,
    pub(super) blocked: &'a BTreeMap<JobId, JobId>,
}

impl OpenRun {
    /// Reads a run, and stops the steps of a cancelled one.
    pub(super) fn read(
        source: &impl Source,
        versions: &Versions,
        job: Job,
        workflow: &Workflow,
        decisions: &mut Decisions,
    ) -> Self {
        let mut steps = Vec::new();
        let mut positions = BTreeMap::new();
        for (at, step) in workflow.steps.iter().enumerate() {
            let state = StepState::read(&source.ledger(), &job, step);
            if state.progress == Progress::Open && job.cancels() > u8::from(step.cleans_up()) {
                let reason =
                    if job.has_timed_out() { why::stopped_by_run_timeout() } else { why::stopped_by_run_cancel() };
                let reason = source.ledger().stored_reason(reason);
                match (&state.group, &state.job) {
                    (Some(group), _) if group.row.halt.is_some() && step.wait().is_some() => {}
                    (Some(group), _) => decisions.push(Record::CancelGroup { group: group.row.id, reason }),
                    (None, Some(job)) if job.cancel.is_some() && step.wait().is_some() => {}
                    (None, Some(job)) => decisions.push(Record::Cancel { job: job.id, reason }),
                    (None, None) => {}
                }
            }
            steps.push(state.progress);
            positions.insert(step_ids(job.id, job.round_of(&step.name), &step.name).0, at);
        }

        let changed = (0..steps.len()).filter(|at| steps[*at].has_ended()).collect();
        let mut run = Self {
            locks: Locks::of(source, versions, workflow, &job),
            has_freed_tables: false,
            settled: BTreeSet::new(),
            job,
            steps,
            positions,
            changed,
            unconfirmed: BTreeSet::new(),
            execution_hashes: BTreeMap::new(),
            handled_failures: BTreeMap::new(),
        };
        if basis::is_needed(&source.ledger(), &run.job) {
            run.handled_failures = run.executions(source, workflow).handled_failures();
            run.execution_hashes.clear();
            for at in 0..run.steps.len() {
                run.set_progress(at, run.steps[at]);
            }
            run.discard_open_steps(source, workflow, decisions);
        }
        run
    }

    fn set_progress(&mut self, at: usize, progress: Progress) {
        let is_too_late = progress == Progress::Succeeded && self.handled_failures.contains_key(&at);
        self.steps[at] = if is_too_late { Progress::Failed } else { progress };
    }

    /// A step that rolls back must not continue after a merge has overruled the failure.
    fn discard_open_steps(&mut self, source: &impl Source, workflow: &Workflow, decisions: &mut Decisions) {
        for (at, step) in workflow.steps.iter().enumerate() {
            if self.steps[at] != Progress::Open {
                continue;
            }
            let state = StepState::read(&source.ledger(), &self.job, step);
            if let Some(discard) = self.executions(source, workflow).discard(step, &state) {
                decisions.push(record(&self.job, discard));
            }
        }
        self.execution_hashes.clear();
    }

    fn executions<'a, S>(&'a mut self, source: &'a S, workflow: &'a Workflow) -> Executions<'a, S> {
        Executions { source, workflow, run: &self.job, all: &self.steps, hashes: &mut self.execution_hashes }
    }

    /// Lets the end of each step count whose needs have ended, or contests the step if it has built on other executions.
    fn confirm_ends(&mut self, source: &impl Source, workflow: &Workflow, decisions: &mut Decisions) {
        for &at in &workflow.order {
            let step = &workflow.steps[at];
            if !self.unconfirmed.contains(&at) || !step.needs.iter().all(|(need, _)| self.steps[*need].has_ended()) {
                continue;
            }

            let state = StepState::read(&source.ledger(), &self.job, step);
            if let Some(discard) = self.executions(source, workflow).discard(step, &state) {
                self.unconfirmed.remove(&at);
                decisions.push(record(&self.job, discard));
                continue;
            }

            let is_outdated =
                state.progress != Progress::Broken && self.executions(source, workflow).is_outdated(step, &state);
            self.unconfirmed.remove(&at);
            self.execution_hashes.remove(&at);
            match state.id() {
                // The event of this record has the step read again.
                Some(id) if is_outdated && !is_planted("basis-ignored") => {
                    decisions.push(record(&self.job, RunChange::Contest(id)))
                }
                _ => self.set_progress(at, state.progress),
            }
        }
    }

    /// Adds the records that are due.
    pub(super) fn advance(
        &mut self,
        context: Context<'_, impl Source>,
        decisions: &mut Decisions,
    ) -> Result<Next, String> {
        let Context { source, versions, workflow, params, mut lock_table, blocked } = context;
        let notes_basis = basis::is_needed(&source.ledger(), &self.job);
        self.changed.dedup();
        let may_know_tables = !self.changed.is_empty() && self.locks.has_patterns();
        for at in self.changed.drain(..) {
            self.steps[at] = StepState::read(&source.ledger(), &self.job, &workflow.steps[at]).progress;
            if notes_basis && self.steps[at].has_ended() {
                self.steps[at] = Progress::Open;
                self.unconfirmed.insert(at);
            }
        }
        self.confirm_ends(source, workflow, decisions);
        self.settle_cursors(source, versions, workflow, decisions)?;

        let narrowed = may_know_tables.then(|| Locks::of(source, versions, workflow, &self.job));
        if let Some(locks) = narrowed.filter(|locks| *locks != self.locks) {
            if let Some(table) = &mut lock_table {
                decisions.extend(table.narrow(&source.ledger(), &locks, &self.job));
            }
            (self.locks, self.has_freed_tables) = (locks, true);
        }

        let mut blocked_by = None;
        for (at, step) in workflow.steps.iter().enumerate() {
            if self.steps[at] != Progress::Pending {
                continue;
            }
            let gate = gate_in(&self.job, workflow, step, &self.steps);
            let basis = (notes_basis && gate == Gate::Start).then(|| self.executions(source, workflow).basis_of(step));
            let run = &self.job;
            let decision =
                Decision { source, workflow, run, params, all: &self.steps, step, basis, effort: &decisions.effort };
            let needs_locks = gate == Gate::Start && workflow.holds_locks_for(step) && decision.mark().is_none();
            let admission = match lock_table.as_mut().filter(|_| needs_locks) {
                Some(table) => {
                    blocked_by.map_or_else(|| table.acquire(&source.ledger(), &self.locks, run), Admission::Blocked)
                }
                None => Admission::Granted(Vec::new()),
            };

            let mut lock_records = Vec::new();
            let change = match (gate, admission) {
                (Gate::Wait, _) => continue,
                (Gate::Skip(skip, why), _) => decision.skip(skip, &why),
                (Gate::Start, Admission::Granted(records)) => {
                    lock_records = records;
                    decision.start()
                }
                (Gate::Start, Admission::Rejected(why)) => decision.fail(why.to_owned()),
                // Not even a cleanup step may run, because it could remove the other run's data.
                (Gate::Start, Admission::Blocked(holder)) if run.cancel.is_some() => decision
                    .skip(Skip::Cancel, &format!("the run was stopped while waiting for a lock held by run {holder}")),
                (Gate::Start, Admission::Blocked(holder)) => {
                    if blocked_by.is_some() || !deadlock::depends_on(&source.ledger(), blocked, holder, run.id) {
                        blocked_by = Some(holder);
                        continue;
                    }
                    decision.fail(format!(
                        "run {holder} is waiting for this run, but has locked a table that this run needs; cancel \
                         the waiting run, or give each workflow its own staging table"
                    ))
                }
            };
            decisions.extend(lock_records);
            decisions.push(record(run, change));
            self.steps[at] = Progress::Open;
            if decisions.is_full() {
                return Ok(Next::Continue);
            }
        }

        let has_ended = self.steps.iter().all(|progress| progress.has_ended());
        Ok(blocked_by.map_or(if has_ended { Next::Ended } else { Next::Wait }, Next::Blocked))
    }

    /// Settles each cursor whose merges have ended, except those that wait for the end of the run.
    fn settle_cursors(
        &mut self,
        source: &impl Source,
        versions: &Versions,
        workflow: &Workflow,
        decisions: &mut Decisions,
    ) -> Result<(), String> {
        let is_tracked = |commit: &CommitPoint| !matches!(commit, CommitPoint::Step | CommitPoint::Run);
        for load in workflow.loads().filter(|load| load.copy.commit().is_some_and(is_tracked)) {
            let merges = load.merges();
            let merges_ended = !merges.is_empty() && merges.iter().all(|at| self.steps[*at].has_ended());
            if merges_ended && self.settled.insert(load.at) {
                decisions.extend(cursors::settle(source, versions, &self.job, load, false)?);
            }
        }
        Ok(())
    }
}
