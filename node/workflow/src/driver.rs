//! Lets runs go on: follows the events of the ledger, and returns the records that are due.
//!
//! All that it remembers can be read from the ledger again. So a new dispatcher begins with an empty one, and so does a
//! dispatcher whose records were lost.

mod deadlock;

use crate::definition::copy_step::CommitPoint;
use crate::definition::params;
use crate::definition::{Workflow, summary};
use crate::links::followers;
use crate::links::waits::Waits;
use crate::run::basis::{self, Executions};
use crate::run::locks::{self, Admission, LockTable, Locks};
use crate::run::rules::{Gate, gate_in, is_unfinished_in};
use crate::run::stale_approvals::cancel_stale_approvals;
use crate::run::state::{Progress, Source, StepState};
use crate::run::versions::Versions;
use crate::run::work::Decision;
use crate::run::{failure, interruption};
use crate::{cursors, trials};
use relais_core::ledger::{Event, RunEntry};
use relais_core::planted::is_planted;
use relais_protocol::codec;
use relais_protocol::group::GroupId;
use relais_protocol::ids::JobId;
use relais_protocol::job::{Cancel, ErrorKind, Job};
use relais_protocol::record::{BATCH_BYTES_MAX, Record};
use relais_protocol::state::StateName;
use relais_protocol::time::duration_text;
use relais_protocol::workflow::{RunChange, RunRecord, Skip, Verdict, step_ids};
use relais_spec::json::Json;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;

/// One call returns about so many records at most, so that its journal entry holds up no submit for long.
const RECORDS_MAX: usize = 64;
/// One call ends after its decisions have read and made so many bytes, so that a run with large results holds up no other.
const EFFORT_BYTES_MAX: usize = 8 << 20;

/// Decides the steps of all runs.
#[derive(Default)]
pub struct Driver {
    /// Whether it has read which runs are open.
    has_begun: bool,
    versions: Versions,
    runs: HashMap<JobId, OpenRun>,
    /// The runs to look at, in the order of their events, and the same as a set.
    line: VecDeque<JobId>,
    due: HashSet<JobId>,
    /// The runs that wait, each with the run that holds its lock, or with the earlier run of a backfill that a merge has reopened.
    blocked: BTreeMap<JobId, JobId>,
    /// The run that is being decided.
    current: Option<JobId>,
    waits: Waits,
    /// Read when the first run needs a lock.
    lock_table: Option<LockTable>,
    /// Whether a run or a step has changed since it has last looked for followers to start.
    may_start_followers: bool,
}

/// The records of one call. Its limits are the budget for all runs together, since the driver decides one step at a time.
#[derive(Default)]
struct Decisions {
    records: Vec<Record>,
    record_bytes: usize,
    effort: Cell<usize>,
}

impl Decisions {
    fn push(&mut self, record: Record) {
        self.record_bytes += codec::encoded_len(&record);
        self.records.push(record);
    }

    fn is_full(&self) -> bool {
        self.records.len() >= RECORDS_MAX
            || self.record_bytes >= BATCH_BYTES_MAX
            || self.effort.get() >= EFFORT_BYTES_MAX
    }
}

/// What is left to do for a run.
enum Next {
    /// It waits for the end of a step.
    Wait,
    /// More of its steps may be due, but the call is full.
    GoOn,
    /// A step needs a lock that this run holds.
    Blocked(JobId),
    Ended,
}

/// A run that has not ended. It does not hold its version, since each of many runs can have another one.
struct OpenRun {
    job: Job,
    steps: Vec<Progress>,
    /// The positions of the steps, by the ids that they have as groups.
    positions: BTreeMap<GroupId, usize>,
    /// The steps that must be read again.
    changed: Vec<usize>,
    /// The steps that have ended, but whose [`basis`] is not confirmed yet. Until then they count as open.
    unconfirmed: BTreeSet<usize>,
    execution_hashes: BTreeMap<usize, basis::Hashes>,
    /// The steps that count as failed despite a [late success](crate::run::at_most_once), each with a step that acted on the failure.
    handled_failures: BTreeMap<usize, usize>,
    locks: Locks,
    /// The loads whose cursors have been settled.
    settled: BTreeSet<usize>,
}

/// What a run needs from the driver in order to advance.
struct Context<'a, S> {
    source: &'a S,
    versions: &'a Versions,
    workflow: &'a Workflow,
    params: &'a Json,
    /// `None` for a run without locks.
    lock_table: Option<&'a mut LockTable>,
    blocked: &'a BTreeMap<JobId, JobId>,
}

impl Driver {
    /// Returns whether [`Driver::decide`] may return records.
    #[must_use]
    pub fn has_work(&self) -> bool {
        !self.has_begun || !self.line.is_empty() || self.waits.has_work() || self.may_start_followers
    }

    /// Notes the events of an entry.
    pub fn follow(&mut self, events: &[Event]) {
        for event in events {
            match *event {
                _ if !self.has_begun => return,
                Event::Promoted { .. } | Event::Merged { .. } | Event::Loaded => *self = Self::default(),
                Event::Run { run, step } => {
                    match (self.runs.get_mut(&run), step) {
                        (Some(open), Some(step)) => open.changed.extend(open.positions.get(&GroupId::of(step))),
                        _ => drop(self.runs.remove(&run)),
                    }
                    self.add_due(run);
                    if step.is_none() {
                        self.wake_runs_behind(run);
                    }
                    self.waits.follow(run, step);
                    self.may_start_followers = true;
                }
                _ => {}
            }
        }
    }

    fn wake_runs_behind(&mut self, run: JobId) {
        let behind: Vec<_> = self.blocked.extract_if(.., |_, earlier| *earlier == run).collect();
        for (later, _) in behind {
            self.add_due(later);
        }
    }

    fn add_due(&mut self, run: JobId) {
        if self.due.insert(run) {
            self.line.push_back(run);
        }
    }

    /// Returns the next records. It takes them as committed.
    pub fn decide(&mut self, source: &impl Source) -> Vec<Record> {
        let mut decisions = Decisions::default();
        if !std::mem::replace(&mut self.has_begun, true) {
            decisions.records = cancel_stale_approvals(source);
            self.add_open_runs(source);
            self.waits = Waits::read(&source.ledger());
            self.may_start_followers = true;
        }

        if std::mem::take(&mut self.may_start_followers) {
            followers::decide(source, &self.versions).into_iter().for_each(|record| decisions.push(record));
        }
        self.decide_waits(source, &mut decisions);

        while !decisions.is_full()
            && let Some(id) = self.line.pop_front()
        {
            self.due.remove(&id);
            self.current = Some(id);
            self.decide_run(source, id, &mut decisions);
        }
        self.current = None;
        decisions.records
    }

    /// Leaves room for the steps of runs, so that many children hold up no other run.
    fn decide_waits(&mut self, source: &impl Source, decisions: &mut Decisions) {
        while decisions.records.len() < RECORDS_MAX / 2
            && !decisions.is_full()
            && let Some(wait) = self.waits.pop_due(source)
        {
            self.current = source.ledger().open_wait(wait).and_then(Job::workflow_run_id);
            if let Some(record) = self.waits.decide(source, &self.versions, wait) {
                decisions.push(record);
            }
        }
    }

    /// After a panic in [`Driver::decide`]: returns the record that fails the run which has caused it.
    #[must_use]
    pub fn fail_current_run(self, source: &impl Source) -> Option<Record> {
        let run = source.ledger().job(self.current?)?;
        let why = "Relais has met an internal error while it decided the next step; the log of the dispatcher has the details";
        Some(record(&run, RunChange::End(failure::verdict(why.to_owned()))))
    }

    fn add_open_runs(&mut self, source: &impl Source) {
        if is_planted("open-runs-forgotten") {
            return;
        }
        let is_open = |(id, run): (JobId, &RunEntry)| (run.state == StateName::Running).then_some(id);
        let open: Vec<JobId> = source.ledger().runs(None).filter_map(is_open).collect();
        open.into_iter().rev().for_each(|run| self.add_due(run));
    }

    fn decide_run(&mut self, source: &impl Source, id: JobId, decisions: &mut Decisions) {
        let known = self.runs.remove(&id);
        let job = known.as_ref().map(|run| run.job.clone()).or_else(|| source.ledger().job(id));
        self.blocked.remove(&id);
        let Some(job) = job.filter(|job| job.state.name() == StateName::Running) else {
            return self.release_locks(id);
        };
        if source.ledger().waits_for_merge(id) {
            return;
        }
        if let Some(earlier) = source.ledger().reopened_run_before(&job) {
            self.blocked.insert(id, earlier);
            return;
        }

        let (workflow, params) = match self.definition(source, &job) {
            Ok(found) => found,
            Err(why) => return decisions.push(record(&job, RunChange::End(failure::verdict(why)))),
        };

        let mut run = known.unwrap_or_else(|| OpenRun::read(source, &self.versions, job, &workflow, decisions));
        let versions = &self.versions;
        let mut lock_table =
            (!run.locks.is_empty()).then(|| self.lock_table.get_or_insert_with(|| LockTable::read(source, versions)));
        if let Some(table) = &mut lock_table {
            table.verify(&source.ledger(), &run.job).into_iter().for_each(|record| decisions.push(record));
            if table.is_interrupted(&run.job) {
                match interruption::end(source, &workflow, &run.job) {
                    Some(changes) => changes.into_iter().for_each(|change| decisions.push(record(&run.job, change))),
                    None => drop(self.runs.insert(id, run)),
                }
                return;
            }
        }

        let has_news = !run.changed.is_empty();
        let context =
            Context { source, versions, workflow: &workflow, params: &params, lock_table, blocked: &self.blocked };
        match run.advance(context, decisions) {
            Ok(Next::Wait) => {}
            Ok(Next::GoOn) => self.add_due(id),
            Ok(Next::Blocked(holder)) => drop(self.blocked.insert(id, holder)),
            Ok(Next::Ended) => return self.end(source, &workflow, &run, decisions),
            Err(why) => return decisions.push(record(&run.job, RunChange::End(failure::verdict(why)))),
        }

        if !run.locks.is_empty() && locks::can_release(&workflow, &run.steps) {
            self.release_locks(id);
        }
        if has_news && !self.blocked.is_empty() {
            self.recheck_for_deadlock(source, &run.job);
        }
        self.runs.insert(id, run);
    }

    fn release_locks(&mut self, run: JobId) {
        if self.lock_table.as_mut().is_some_and(|table| table.release(run)) {
            self.wake_runs_behind(run);
        }
    }

    /// A run that starts to wait for another workflow may now depend on a run that is blocked by it, or by one of its callers.
    fn recheck_for_deadlock(&mut self, source: &impl Source, run: &Job) {
        let ledger = source.ledger();
        if ledger.open_waits_of(run.id, None).next().is_some() {
            ledger.ancestors(run).map(|above| above.id).chain([run.id]).for_each(|id| self.wake_runs_behind(id));
        }
    }

    /// The cursors move first. If the dispatcher dies before the end is stored, the next one only ends the run.
    fn end(&self, source: &impl Source, workflow: &Workflow, run: &OpenRun, decisions: &mut Decisions) {
        let mut verdict = run.verdict(source, workflow);
        let has_succeeded = verdict.state == StateName::Succeeded;
        for load in workflow.loads().filter(|load| has_succeeded && load.copy.commit() == Some(&CommitPoint::Run)) {
            match cursors::settle(source, &self.versions, &run.job, load) {
                Ok(records) => records.into_iter().for_each(|record| decisions.push(record)),
                Err(why) => verdict = failure::verdict(why),
            }
        }
        decisions.push(record(&run.job, RunChange::End(verdict)));
    }

    /// Returns the version of a run, and its parameters. The workflow may have changed just after its request was checked.
    fn definition(&self, source: &impl Source, run: &Job) -> Result<(Arc<Workflow>, Json), String> {
        trials::check_reused_runs(&source.ledger(), run)?;
        let workflow = self.versions.of(source, &run.spec)?;
        let values = params::complete(&workflow.params, &params::stored(&run.spec)).map_err(summary)?;
        Ok((workflow, values))
    }
}

fn record(run: &Job, change: RunChange) -> Record {
    Record::Run(Box::new(RunRecord { run: run.id, round: run.rerun, cancels: run.cancels(), change }))
}

impl OpenRun {
    /// Reads a run, and stops the steps of a cancelled one.
    fn read(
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
                    if job.has_timed_out() { Cancel::RUN_TIMED_OUT } else { "its run was cancelled" }.to_owned();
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

    /// A step that rolls back must not go on after a merge has overruled the failure.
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
    fn advance(&mut self, context: Context<'_, impl Source>, decisions: &mut Decisions) -> Result<Next, String> {
        let Context { source, versions, workflow, params, mut lock_table, blocked } = context;
        let notes_basis = basis::is_needed(&source.ledger(), &self.job);
        self.changed.dedup();
        for at in self.changed.drain(..) {
            self.steps[at] = StepState::read(&source.ledger(), &self.job, &workflow.steps[at]).progress;
            if notes_basis && self.steps[at].has_ended() {
                self.steps[at] = Progress::Open;
                self.unconfirmed.insert(at);
            }
        }
        self.confirm_ends(source, workflow, decisions);
        self.settle_cursors(source, versions, workflow, decisions)?;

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
            let needs_locks = gate == Gate::Start && step.needs_locks() && decision.mark().is_none();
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
                    .skip(Skip::Cancel, &format!("the run was stopped while it waited for a lock of run {holder}")),
                (Gate::Start, Admission::Blocked(holder)) => {
                    if blocked_by.is_some() || !deadlock::depends_on(&source.ledger(), blocked, holder, run.id) {
                        blocked_by = Some(holder);
                        continue;
                    }
                    decision.fail(format!(
                        "run {holder} has locked a table that this run needs, and is itself waiting for this run; cancel \
                         that run, or give each workflow its own staging table"
                    ))
                }
            };
            lock_records.into_iter().chain([record(run, change)]).for_each(|record| decisions.push(record));
            self.steps[at] = Progress::Open;
            if decisions.is_full() {
                return Ok(Next::GoOn);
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
        let is_tracked = |commit: &CommitPoint| matches!(commit, CommitPoint::After(_) | CommitPoint::Unset);
        for load in workflow.loads().filter(|load| load.copy.commit().is_some_and(is_tracked)) {
            let merges = load.merges();
            if !merges.is_empty() && merges.iter().all(|at| self.steps[*at].has_ended()) && self.settled.insert(load.at)
            {
                cursors::settle(source, versions, &self.job, load)?
                    .into_iter()
                    .for_each(|record| decisions.push(record));
            }
        }
        Ok(())
    }

    fn verdict(&self, source: &impl Source, workflow: &Workflow) -> Verdict {
        let unfinished: Vec<usize> = workflow
            .order
            .iter()
            .copied()
            .filter(|at| is_unfinished_in(&self.job, workflow, *at, &self.steps))
            .collect();
        let is_by_cancel = |at: &&usize| {
            self.job.cancel.is_some()
                && matches!(self.steps[**at], Progress::Cancelled | Progress::Skipped(Skip::Cancel))
        };
        let failed: Vec<&usize> = unfinished.iter().filter(|at| !is_by_cancel(at)).collect();

        if self.job.has_timed_out()
            && let Some(stopped) = unfinished.iter().find(is_by_cancel)
        {
            let timeout = duration_text(self.job.spec.fields.timeout().copied().unwrap_or_default());
            let mut message = format!(
                "not done within its timeout of {timeout}; the step `{}` had not ended",
                workflow.steps[*stopped].name
            );
            message.extend(failed.first().map(|at| format!(", and `{}` has failed", workflow.steps[**at].name)));
            let error = Some(failure::error(ErrorKind::Timeout, message));
            return Verdict { state: StateName::Failed, error, output_tail: Vec::new() };
        }

        // A rejection is an answer and makes no alert, so it must not hide another failure.
        let mut failed_steps = failed.iter().map(|at| &workflow.steps[**at]);
        let first = failed_steps.clone().next();
        let not_rejected = failed_steps.find(|step| !StepState::read(&source.ledger(), &self.job, step).is_rejected());
        let Some(step) = not_rejected.or(first) else {
            let Some(cancel) = self.job.cancel.as_ref().filter(|_| !unfinished.is_empty()) else {
                return Verdict { state: StateName::Succeeded, error: None, output_tail: Vec::new() };
            };
            let message =
                if cancel.reason.is_empty() { "cancelled".to_owned() } else { format!("cancelled: {}", cancel.reason) };
            let error = Some(failure::error(ErrorKind::Cancelled, message));
            return Verdict { state: StateName::Cancelled, error, output_tail: Vec::new() };
        };

        let state = StepState::read(&source.ledger(), &self.job, step);
        let job = state.failed_job(&source.ledger());
        let attempt = job.as_ref().and_then(|job| job.attempts.last());
        let place =
            attempt.and_then(|last| source.ledger().node(last.node).map(|row| format!(" on node {}", row.name)));
        let place = place.unwrap_or_default();
        let handler = workflow.position(&step.name).ok().and_then(|at| self.handled_failures.get(&at));
        let mut message = match state.progress {
            Progress::Succeeded if let Some(handler) = handler => format!(
                "the step `{}` succeeded, but its result only arrived after `{}` had acted on its failure; check that \
                 step's effects before you continue the run",
                step.name, workflow.steps[*handler].name
            ),
            Progress::Skipped(_) if self.job.only_step().is_some() => {
                format!("the step `{}` has not run, because its `if` is false", step.name)
            }
            Progress::Skipped(_) => {
                format!("the step `{}` was skipped on one side of a split, although it should run", step.name)
            }
            _ => format!(
                "the step `{}` has failed{place}: {}",
                step.name,
                state.reason(job.as_ref()).unwrap_or_default()
            ),
        };
        message.extend((failed.len() > 1).then(|| format!(" ({} steps have failed in all)", failed.len())));
        let end = job.and_then(|mut job| job.attempts.pop()?.end);
        let kind = if state.is_rejected() { ErrorKind::Rejected } else { ErrorKind::Dependency };
        let error = Some(failure::error(kind, message));
        Verdict { state: StateName::Failed, error, output_tail: end.map(|end| end.output_tail).unwrap_or_default() }
    }
}
