//! Lets runs go on: follows the events of the ledger, and returns the records that are due.
//!
//! All that it remembers can be read from the ledger again. So a new dispatcher begins with an empty one, and so does a
//! dispatcher whose records were lost.

use crate::definition::params;
use crate::definition::{Workflow, summary};
use crate::links::followers;
use crate::links::waits::Waits;
use crate::run::basis::{self, Executions};
use crate::run::locks::{Admission, Turns};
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
    /// The runs that wait, each with the run that has its turn, or with the earlier run of a backfill that a merge has opened again.
    held: BTreeMap<JobId, JobId>,
    /// The run that is being decided.
    current: Option<JobId>,
    waits: Waits,
    turns: Turns,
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
        let behind: Vec<_> = self.held.extract_if(.., |_, earlier| *earlier == run).collect();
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
        let Some(job) = job.filter(|job| job.state.name() == StateName::Running) else { return };
        if source.ledger().waits_for_merge(id) {
            return;
        }
        if let Some(earlier) = source.ledger().reopened_run_before(&job) {
            self.held.insert(id, earlier);
            return;
        }

        let (workflow, params) = match self.definition(source, &job) {
            Ok(found) => found,
            Err(why) => return decisions.push(record(&job, RunChange::End(failure::verdict(why)))),
        };
        if known.is_none() && !self.has_turn(source, &workflow, &job, decisions) {
            return;
        }

        let mut run = known.unwrap_or_else(|| OpenRun::read(source, job, &workflow, decisions));
        if self.turns.is_interrupted(&run.job) {
            match interruption::end(source, &workflow, &run.job) {
                Some(changes) => changes.into_iter().for_each(|change| decisions.push(record(&run.job, change))),
                None => drop(self.runs.insert(id, run)),
            }
            return;
        }

        match run.advance(source, &workflow, &params, decisions) {
            Next::Wait => {}
            Next::GoOn => self.add_due(id),
            Next::Ended => return self.end(source, &workflow, &run, decisions),
        }
        self.runs.insert(id, run);
    }

    /// Returns whether a run has its turn, or an interrupted one. Otherwise the run waits, or ends.
    fn has_turn(&mut self, source: &impl Source, workflow: &Workflow, run: &Job, decisions: &mut Decisions) -> bool {
        let ledger = source.ledger();
        let verdict = match self.turns.ask(&ledger, workflow, run) {
            Admission::Granted(records) => {
                records.into_iter().for_each(|record| decisions.push(record));
                return true;
            }
            Admission::Interrupted { records, displaced } => {
                records.into_iter().for_each(|record| decisions.push(record));
                for other in displaced {
                    self.runs.remove(&other);
                    self.add_due(other);
                }
                return true;
            }
            Admission::After(holder) if run.cancel.is_none() => {
                self.held.insert(run.id, holder);
                return false;
            }
            // Not even a step that cleans up may run, because it could remove the data of the other run.
            Admission::After(holder) => {
                let (state, kind, what) = match run.has_timed_out() {
                    true => (StateName::Failed, ErrorKind::Timeout, "its timeout has passed"),
                    false => (StateName::Cancelled, ErrorKind::Cancelled, "cancelled"),
                };
                let error = failure::error(kind, format!("{what} while it waited for its turn after run {holder}"));
                Verdict { state, error: Some(error), output_tail: Vec::new() }
            }
            Admission::Refused(why) => failure::verdict(why.to_owned()),
        };
        decisions.push(record(run, RunChange::End(verdict)));
        false
    }

    /// The cursors move first. If the dispatcher dies before the end is stored, the next one only ends the run.
    fn end(&self, source: &impl Source, workflow: &Workflow, run: &OpenRun, decisions: &mut Decisions) {
        let mut verdict = run.verdict(source, workflow);
        if verdict.state == StateName::Succeeded {
            match cursors::at_success(source, &self.versions, workflow, &run.job) {
                Ok(records) => records.into_iter().for_each(|record| decisions.push(record)),
                Err(why) => verdict = failure::verdict(why),
            }
        }
        decisions.push(record(&run.job, RunChange::End(verdict)));
    }

    /// Returns the version of a run, and its parameters. The workflow may have changed just after its request was checked.
    fn definition(&self, source: &impl Source, run: &Job) -> Result<(Arc<Workflow>, Json), String> {
        trials::check_lenders(&source.ledger(), run)?;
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
    fn read(source: &impl Source, job: Job, workflow: &Workflow, decisions: &mut Decisions) -> Self {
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
    fn advance(&mut self, source: &impl Source, workflow: &Workflow, params: &Json, decisions: &mut Decisions) -> Next {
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

        for (at, step) in workflow.steps.iter().enumerate() {
            if self.steps[at] != Progress::Pending {
                continue;
            }
            let gate = gate_in(&self.job, workflow, step, &self.steps);
            let basis = (notes_basis && gate == Gate::Start).then(|| self.executions(source, workflow).basis_of(step));
            let run = &self.job;
            let decision =
                Decision { source, workflow, run, params, all: &self.steps, step, basis, effort: &decisions.effort };
            let change = match gate {
                Gate::Wait => continue,
                Gate::Start => decision.start(),
                Gate::Skip(skip, why) => decision.skip(skip, &why),
            };
            decisions.push(record(run, change));
            self.steps[at] = Progress::Open;
            if decisions.is_full() {
                return Next::GoOn;
            }
        }

        if self.steps.iter().all(|progress| progress.has_ended()) { Next::Ended } else { Next::Wait }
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
