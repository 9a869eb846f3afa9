//! Decides what is next for one open wait, from the ledger alone.

use crate::definition::links::Followed;
use crate::definition::links::{ChildFields, WaitStepFields};
use crate::definition::params;
use crate::definition::{Step, Workflow, summary};
use crate::expression::dates;
use crate::links::run_times::{RunsInPeriod, Standing, Upstream};
use crate::links::same_work::{self, Catalog};
use crate::run::state::Source;
use crate::run::versions::Versions;
use crate::run::{children, clock, failure, outcome};
use crate::trials;
use relais_core::ledger::Ledger;
use relais_core::planted::is_planted;
use relais_formats::Record as _;
use relais_protocol::fields::field;
use relais_protocol::ids::JobId;
use relais_protocol::jobs::group::GroupId;
use relais_protocol::jobs::job::{ErrorKind, Job};
use relais_protocol::jobs::role::JobRole;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::jobs::state::{JobState, StateName};
use relais_protocol::record::Record;
use relais_protocol::schedules::schedule::{Overlap, Schedule};
use relais_protocol::time::duration_text;
use relais_protocol::workflows::link::{DEPTH_MAX, LinkedRun, Parent, StartedBy, WaitFor};
use relais_protocol::workflows::trial::TrialChild;
use relais_protocol::workflows::workflow::{RunChange, RunRecord, Verdict, WaitChange, step_ids};
use relais_spec::json::Json;

/// The change after which a wait needs another look. It also gets one when it or its own run changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WakeOn {
    Child(JobId),
    /// Another item of this step has ended.
    ItemSlot(GroupId),
    /// A run of the workflow with this name has ended.
    EndOfRun(String),
}

#[derive(Default)]
pub(super) struct Look {
    pub(super) record: Option<Record>,
    pub(super) wake_on: Option<WakeOn>,
}

impl Look {
    fn sleep(cause: WakeOn) -> Self {
        Self { record: None, wake_on: Some(cause) }
    }

    fn change(wait: &Job, change: WaitChange) -> Self {
        Self { record: Some(Record::Wait(wait.id, Box::new(change))), wake_on: wait.child_id().map(WakeOn::Child) }
    }

    fn success(wait: &Job, result: &Json) -> Self {
        let verdict = Verdict { state: StateName::Succeeded, error: None, output_tail: Vec::new() };
        Self::change(wait, WaitChange::End(verdict, (!result.is_null()).then(|| result.to_string())))
    }

    fn error(wait: &Job, kind: ErrorKind, message: String, output_tail: Vec<u8>) -> Self {
        let state = if kind == ErrorKind::Cancelled { StateName::Cancelled } else { StateName::Failed };
        let verdict = Verdict { state, error: Some(failure::error(kind, message)), output_tail };
        Self::change(wait, WaitChange::End(verdict, None))
    }

    fn cancelled(wait: &Job) -> Self {
        Self::error(wait, ErrorKind::Cancelled, "cancelled".to_owned(), Vec::new())
    }
}

/// Returns the name of the workflow that a wait calls or waits for.
pub(crate) fn other_workflow(wait: &Job) -> String {
    let name = ChildFields::of_text(&wait.spec.payload).name.get();
    name.or_else(|_| WaitStepFields::of_text(&wait.spec.payload).workflow.get()).unwrap_or_default()
}

fn stored_workflow<'a>(ledger: &'a Ledger, wait: &Job) -> Result<&'a Schedule, String> {
    let name = other_workflow(wait);
    ledger.workflow(&name).ok_or_else(|| format!("there is no workflow `{name}`; apply it, then retry this run"))
}

/// Returns how the other workflow stands for the time of a wait, and the same in words that can follow "it waits for".
fn standing(ledger: &Ledger, versions: &Versions, wait: &Job) -> Result<(Standing, String), String> {
    let own = wait.spec.run().ok_or("it doesn't belong to a run")?;
    let zone = &own.time_zone;
    let payload = WaitStepFields::of_text(&wait.spec.payload);

    let mut time = own.time;
    if let Some(text) = payload.time.as_str() {
        time = dates::parse(&text, zone).map_err(|why| format!("time: {why}"))?;
    }
    if let Some(text) = payload.shift.as_str() {
        time = dates::shift(time, &text, zone).map_err(|why| format!("shift: {why}"))?;
    }

    let link = Followed { name: other_workflow(wait), shift: None, params: payload.params.json().clone() };
    same_work::check_choice(&link.params)?;
    let other = Upstream::new(Catalog { ledger, versions }, stored_workflow(ledger, wait)?, link);
    let runs = RunsInPeriod::read(&other, other.cadence.window(time, zone), time, zone);
    Ok((runs.standing(time), format!("a successful run of `{}` for {time}; {}", other.link.name, runs.describe(time))))
}

/// Says what an open wait is waiting for, in words that can follow "it waits for". Returns `None` for other jobs.
#[must_use]
pub fn describe(ledger: &Ledger, versions: &Versions, wait: &Job) -> Option<String> {
    if !matches!(wait.role(), JobRole::Wait(..)) || wait.state.is_terminal() {
        return None;
    }
    if let JobState::Scheduled { at } = wait.state {
        return Some(format!("the clock to reach {at}"));
    }

    let name = other_workflow(wait);
    if let Some(child) = wait.child_id() {
        return Some(match ledger.run_entry(child) {
            Some(_) => format!("run {child} of sub-workflow `{name}`"),
            None => format!("its turn to start `{name}`"),
        });
    }

    standing(ledger, versions, wait).ok().map(|(_, awaited)| awaited)
}

pub(super) fn at(source: &impl Source, versions: &Versions, wait: &Job) -> Look {
    try_at(source, versions, wait).unwrap_or_else(|why| Look::error(wait, ErrorKind::Spawn, why, Vec::new()))
}

fn try_at(source: &impl Source, versions: &Versions, wait: &Job) -> Result<Look, String> {
    let JobRole::Wait(step, wait_for) = wait.role() else { return Ok(Look::default()) };
    // A merge can bring a step before its run.
    let Some(run) = source.ledger().job(step.run.id) else { return Ok(Look::default()) };
    if source.ledger().waits_for_merge(run.id) {
        return Ok(Look::default());
    }

    // After a split, a wait can be open although the other side has ended its run, or has begun the next round.
    let is_current = step_ids(run.id, run.round_of(&step.name), &step.name).0 == GroupId::of(wait.id);
    if !is_current || run.state.is_terminal() && wait.child_id().is_none() {
        return Ok(Look::cancelled(wait));
    }

    let workflow = versions.of(source, &run.spec)?;
    let step = &workflow.steps[workflow.position(&step.name)?];
    let open = OpenWait { source, versions, wait, run: &run, workflow: &workflow, step };
    match wait.child_id() {
        Some(child) => open.for_child(child),
        None if wait_for == WaitFor::Run => open.for_run(),
        None => Ok(Look::success(wait, &Json::default())),
    }
}

struct OpenWait<'a, S> {
    source: &'a S,
    versions: &'a Versions,
    wait: &'a Job,
    run: &'a Job,
    workflow: &'a Workflow,
    step: &'a Step,
}

impl<S: Source> OpenWait<'_, S> {
    /// The author of this workflow must be allowed to use the other one. For a child, so must everybody who reaches this run.
    fn authorize(&self, other: &JobSpec) -> Result<(), String> {
        let name = other_workflow(self.wait);
        let ledger = self.source.ledger();
        if !ledger.may_link(&self.run.spec, other) {
            return Err(format!(
                "`{name}` uses a queue that this workflow (`{}`) can't access; apply this workflow again with a token \
                 that has access to that queue",
                self.workflow.name
            ));
        }

        let reaches_queues = self.wait.child_id().is_some() || ledger.waits_reach_queues();
        if reaches_queues && !ledger.reached_queues(other).iter().all(|queue| self.has_queue(queue)) {
            return Err(format!("`{name}` now uses a queue that it didn't use when this run started; retry this run"));
        }
        Ok(())
    }

    fn has_queue(&self, queue: &str) -> bool {
        self.run.spec.queues().any(|own| own == queue)
    }

    fn success_with_result_of(&self, other: &Job) -> Result<Look, String> {
        let workflow = self.versions.of(self.source, &other.spec)?;
        match outcome::of(self.source, &workflow, other) {
            Ok(result) => Ok(Look::success(self.wait, &result)),
            Err(why) => {
                Err(format!("run {} of `{}` succeeded, but its result is unavailable: {why}", other.id, workflow.name))
            }
        }
    }

    fn for_run(&self) -> Result<Look, String> {
        let other = stored_workflow(&self.source.ledger(), self.wait)?.job.clone();
        self.authorize(&other)?;

        let (standing, awaited) = standing(&self.source.ledger(), self.versions, self.wait)?;
        if let Standing::Succeeded(_, id) = standing {
            // Retention may have deleted that run, and an old version may have had other queues.
            let ledger = self.source.ledger();
            let linked = ledger.reached_queues(&other);
            let may_read = |queue: &str| self.has_queue(queue) || linked.iter().any(|one| one == queue);
            let readable = ledger.job(id).filter(|run| run.spec.queues().all(may_read));
            drop(ledger);
            return match readable {
                Some(run) => self.success_with_result_of(&run),
                None => Ok(Look::success(self.wait, &Json::default())),
            };
        }
        if !self.wait.has_timed_out() {
            let first_name = self.source.ledger().first_name(&other_workflow(self.wait)).to_owned();
            return Ok(Look::sleep(WakeOn::EndOfRun(first_name)));
        }

        let timeout = duration_text(self.wait.spec.fields.timeout().copied().unwrap_or_default());
        let message = format!("timed out after {timeout} while waiting for {awaited}");
        Ok(Look::error(self.wait, ErrorKind::Timeout, message, Vec::new()))
    }

    fn for_child(&self, id: JobId) -> Result<Look, String> {
        let is_stopped = self.wait.cancel.is_some()
            || self.run.state.is_terminal()
            || self.run.cancels() > u8::from(self.step.cleans_up());
        let child = self.source.ledger().job(id);
        let is_of_this_round = |child: &Job| child.parent().is_some_and(|parent| parent.round >= self.run.rerun);

        match child {
            Some(child) if child.state.name() == StateName::Succeeded => self.success_with_result_of(&child),
            Some(_) if is_planted("child-not-awaited") => Ok(Look::success(self.wait, &Json::default())),
            Some(child) if !child.state.is_terminal() => {
                let record = if is_stopped { self.stop(&child) } else { None };
                Ok(Look { record, wake_on: Some(WakeOn::Child(id)) })
            }
            Some(child) if is_of_this_round(&child) => Ok(self.end_like(child)),
            _ if is_stopped => Ok(Look::cancelled(self.wait)),
            _ if !self.has_item_slot() => Ok(Look::sleep(WakeOn::ItemSlot(GroupId::of(self.wait.id)))),
            Some(child) => self.continue_child(&child),
            None => self.start_child(id),
        }
    }

    /// The second cancel of the parent also stops the steps of the child that clean up.
    fn stop(&self, child: &Job) -> Option<Record> {
        match child.cancels() {
            0 => Some(Record::Cancel { job: child.id, reason: "its parent run was stopped".into() }),
            1 if self.run.cancels() > 1 => {
                let abort = RunRecord { run: child.id, round: child.rerun, cancels: 1, change: RunChange::Abort };
                Some(Record::Run(Box::new(abort)))
            }
            _ => None,
        }
    }

    fn end_like(&self, mut child: Job) -> Look {
        let kind = match child.error.as_ref().map(|error| error.kind) {
            Some(kind @ (ErrorKind::Cancelled | ErrorKind::Rejected)) => kind,
            _ => ErrorKind::Dependency,
        };
        let why = child.error.map(|error| error.message).unwrap_or_default();
        let message = format!("in run {} of `{}`: {why}", child.id, other_workflow(self.wait));

        let end = child.attempts.pop().and_then(|last| last.end);
        Look::error(self.wait, kind, message, end.map(|end| end.output_tail).unwrap_or_default())
    }

    /// The children of a workflow whose runs may not overlap start in the order of their items.
    fn has_item_slot(&self) -> bool {
        let ledger = self.source.ledger();
        let is_exclusive = match self.child_of_trial() {
            Some(child) => child.is_exclusive,
            None => stored_workflow(&ledger, self.wait).is_ok_and(|child| child.overlap != Overlap::Allow),
        };
        let limit = if is_exclusive { Some(1) } else { self.step.own.parallel.literal() };

        let mut items = ledger.open_waits_of(self.run.id, Some(GroupId::of(self.wait.id)));
        let first_held = limit.and_then(|limit| items.nth(limit as usize));
        first_held.is_none_or(|held| self.wait.id < held)
    }

    fn origin(&self) -> StartedBy {
        let parent = Parent {
            run: self.run.id,
            step: self.step.name.clone(),
            wait: self.wait.id,
            round: self.run.rerun,
            allows_failure: self.step.tolerates_failure(),
        };
        StartedBy {
            parent: Some(parent),
            after: Vec::new(),
            previous_time: clock::previous_time(self.run, self.workflow),
        }
    }

    /// `apply` refuses both, but two changes at the same moment or on two sides of a split can still get there.
    fn refuse_cycle_and_depth(&self, child: &str) -> Result<(), String> {
        let mut line: Vec<Job> = self.source.ledger().ancestors(self.run).collect();
        line.push(self.run.clone());

        if line.iter().any(|above| above.schedule().is_some_and(|name| self.source.ledger().is_same_name(name, child)))
        {
            return Err(format!("`{child}` would call itself; remove the cycle"));
        }
        if line.len() > DEPTH_MAX {
            return Err(format!("sub-workflows would be nested more than {DEPTH_MAX} levels deep"));
        }
        Ok(())
    }

    /// Returns the definition that a trial has brought for this call.
    fn child_of_trial(&self) -> Option<&TrialChild> {
        self.run.spec.fields.trial()?.children.get(&other_workflow(self.wait))
    }

    fn start_child(&self, id: JobId) -> Result<Look, String> {
        let spec = match self.child_of_trial() {
            Some(child) => trials::children::spec_of(self.run, child),
            None => stored_workflow(&self.source.ledger(), self.wait)?.job.clone(),
        };
        self.authorize(&spec)?;
        let child = self.versions.of(self.source, &spec)?;
        self.refuse_cycle_and_depth(&child.name)?;

        let given = ChildFields::of_text(&self.wait.spec.payload).params.json().clone();
        if !given.is_null() && !given.is_map() {
            return Err(format!("`params` is {given:.80}, but must be a map"));
        }
        let params = params::resolve(&child.params, &given);
        let params = params.map_err(|errors| format!("`{}` can't start: {}", child.name, summary(errors)))?;

        let run = LinkedRun {
            id,
            workflow: child.name.clone(),
            params: params.to_string(),
            time: clock::time(self.run),
            time_zone: clock::time_zone(self.run, self.workflow),
            is_backfill: clock::is_backfill(self.run),
            timeout_ms: self.step.wait_timeout_ms(),
            started_by: self.origin(),
        };
        if self.run.is_trial() {
            let submit = trials::children::start(self.source, self.versions, self.run, self.wait, spec, run)?;
            return Ok(Look::change(self.wait, WaitChange::StartTrial(Box::new(submit))));
        }
        Ok(Look::change(self.wait, WaitChange::StartChild(run)))
    }

    fn continue_child(&self, child: &Job) -> Result<Look, String> {
        let latest = self.run.spec.fields.latest().copied();
        let planned = children::next_round(self.source, self.versions, child, latest);
        let (mut fields, _) =
            planned.map_err(|why| format!("sub-workflow run {} can't be retried: {why}", child.id))?;

        let spec = child.spec_in(&fields);
        self.authorize(&spec)?;
        let timeout_ms = spec.fields.timeout().copied().into_iter().chain(self.step.wait_timeout_ms()).min();
        fields.extend(timeout_ms.map(field::Timeout));
        fields.set(field::StartedBy(Box::new(self.origin())));
        Ok(Look::change(self.wait, WaitChange::ContinueChild(child.rerun, fields)))
    }
}
