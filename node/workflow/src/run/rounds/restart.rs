//! Decides whether a retry loads its data again, because another run may have emptied or replaced its tables. See [`locks`].

use super::{Plan, Reason, Wish};
use crate::definition::copy_step::Write;
use crate::definition::links::Wait;
use crate::definition::staging::Load;
use crate::definition::{Need, Step, Workflow};
use crate::run::clock;
use crate::run::consumption::Consumption;
use crate::run::locks::{self, Locks};
use crate::run::state::{Progress, Source, StepState, last_jobs_of};
use crate::run::versions::Versions;
use relais_formats::{Answer, Commit, CopyFields, Record};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::{ErrorKind, Job};
use relais_protocol::jobs::state::{JobState, StateName};
use relais_protocol::time::UnixMs;
use std::collections::BTreeSet;

/// How many newer runs are checked for rows that a retry would overwrite.
const NEWER_RUNS_MAX: usize = 100;

pub(super) struct Restart<'a, S> {
    source: &'a S,
    run: &'a Job,
    workflow: &'a Workflow,
    locks: Locks,
    /// Why the data may be gone.
    cause: Option<String>,
    /// Whether that is another run, rather than a cleanup step of this one.
    is_disturbed: bool,
    /// Whether the driver ended the last round rather than a step, so that even a successful merge can't be trusted.
    was_aborted: bool,
    /// The loads that must run again, and the steps that prepare them.
    steps: BTreeSet<usize>,
    /// Whether the person has said which steps run.
    is_overruled: bool,
}

impl<'a, S: Source> Restart<'a, S> {
    pub(super) fn of(source: &'a S, run: &'a Job, workflow: &'a Workflow, wish: Wish<'_>) -> Self {
        let locks = Locks::of(source, &Versions::default(), workflow, run);
        let disturbance = disturbance(source, run, workflow, &locks, wish.claimed);
        let has_succeeded = run.state == JobState::Succeeded;
        Self {
            source,
            run,
            workflow,
            locks,
            is_disturbed: disturbance.is_some(),
            cause: disturbance.map(str::to_owned).or_else(|| cleanup(source, run, workflow)),
            was_aborted: run.error.as_ref().is_some_and(|error| error.kind == ErrorKind::Spawn),
            steps: BTreeSet::new(),
            is_overruled: has_succeeded || wish.from.is_some() || wish.keeps_staged_data || !wish.marked.is_empty(),
        }
    }

    /// Returns whether a step that the plan runs still depends on the table of a load.
    fn is_needed(&self, load: Load<'_>, plan: &Plan) -> bool {
        let runs = |at: usize| plan.runs(&self.workflow.steps[at]);
        if load.awaits_use_of_artifacts() && self.is_only_receiver(load) {
            return false;
        }
        if load.has_consumers() || load.copy.defers_commit() {
            return self.was_aborted || runs(load.at) || load.merges().into_iter().any(runs);
        }
        // The second half of "empty the table, then fill it" would add to the rows of the other run.
        load.copy.only_appends() && runs(load.at)
    }

    /// Returns whether no other run can receive the artifacts of a copy: its cursor has passed them already, or it stops other
    /// runs because a step has used some of them.
    fn is_only_receiver(&self, load: Load<'_>) -> bool {
        let has_waited =
            |job: Job| CopyFields::of_text(&job.spec.payload).cursor.commit.is(&Commit::Run) == Answer::Yes;
        let consumption = Consumption::read(self.source, &Versions::default(), self.run, load, None);
        !last_jobs_of(self.source, self.run, load.step).any(has_waited)
            || consumption.is_ok_and(|consumption| consumption.of(None).used_by.is_some())
    }

    /// Adds the loads that this plan depends on. Returns whether the plan must be made again.
    pub(super) fn extend(&mut self, plan: &Plan) -> bool {
        let count = self.steps.len();
        // A script can empty the table unnoticed, and the merge would then move the cursor past rows that it never saw.
        // Repeating a load that replaces its table can't do any harm.
        for load in self.workflow.loads().filter(|load| load.copy.write == Write::Replace && !self.is_overruled) {
            let merges = load.merges();
            let is_unmerged = !merges.is_empty() && merges.iter().all(|at| plan.runs(&self.workflow.steps[*at]));
            if load.copy.defers_commit() && is_unmerged {
                self.steps.insert(load.at);
            }
        }
        for load in self.workflow.loads().filter(|_| self.cause.is_some()) {
            // If nothing empties its table first, repeating a load would only duplicate its rows.
            let accumulates = load.copy.only_appends() && load.preparers().next().is_none();
            if self.is_needed(load, plan) && !accumulates {
                self.steps.extend(load.preparers().chain([load.at]));
            }
        }
        self.steps.len() > count
    }

    /// Returns whether the earlier work of the step at this position may be gone. Then its receipt must not count.
    pub(super) fn voids(&self, at: usize) -> bool {
        self.steps.contains(&at)
    }

    /// Returns the cause if that step must run again.
    pub(super) fn cause_for(&self, at: usize) -> Option<String> {
        let cause = || {
            self.cause.clone().unwrap_or_else(|| "its cursor hasn't moved, and its table may have changed".to_owned())
        };
        (self.voids(at) && !self.is_overruled).then(cause)
    }

    /// Returns whether that step runs again for this cause, or comes after such a step.
    pub(super) fn repeats(&self, at: usize) -> bool {
        !self.is_overruled && self.steps.iter().any(|other| *other == at || self.workflow.steps[at].before[*other])
    }

    pub(super) fn finish(self, plan: &mut Plan) {
        let mut warnings = Vec::from_iter(self.overwritten_rows(plan));
        if let Some(cause) = &self.cause {
            warnings.extend(self.kept_step(plan).map(|kept| {
                format!(
                    "{cause}, so the remaining steps may see missing or unrelated rows. Another run may also have \
                     merged the rows already, so check the destination. If the rows are missing, retry the run with \
                     `--from {}`",
                    kept.name
                )
            }));
            warnings.extend(self.risky_repeat(plan).map(|step| {
                format!(
                    "{cause}, so the data will be loaded again and `{}` will run a second time. If that step only appends, \
                     rows will be duplicated. To keep the step's earlier result, use `--from` to choose where the retry starts",
                    step.name
                )
            }));
        }

        plan.warnings.extend(warnings);
        if self.is_disturbed || !self.steps.is_empty() {
            plan.undisturbed_since = Some(self.run.rerun.saturating_add(1));
        }
        plan.locks = self.locks;
    }

    /// Returns a step whose data the plan relies on without loading it again.
    fn kept_step(&self, plan: &Plan) -> Option<&'a Step> {
        let workflow = self.workflow;
        let is_stale = |at: usize| {
            let step = &workflow.steps[at];
            let runs_after = |other: &Step| other.before[at] && other.needs_locks() && plan.runs(other);
            match (workflow.load_at(at), &step.wait()) {
                _ if self.voids(at) => true,
                (Some(load), _) => self.is_needed(load, plan),
                (_, Some(Wait::Child(child))) => {
                    workflow.steps.iter().any(runs_after)
                        && !Locks::for_child(self.source, &Versions::default(), child).is_empty()
                }
                _ => false,
            }
        };
        let kept = workflow.order.iter().copied().find(|at| !plan.runs(&workflow.steps[*at]) && is_stale(*at));
        kept.map(|at| &workflow.steps[at])
    }

    /// Returns a successful step that the restart repeats, and that could write the same rows twice.
    fn risky_repeat(&self, plan: &Plan) -> Option<&'a Step> {
        let workflow = self.workflow;
        // A successful named merge moves its cursor, so the load only delivers new rows.
        let is_guarded = |load: Load<'_>, at: usize| {
            load.named_merge().is_some_and(|merge| !self.was_aborted || workflow.steps[merge].before[at])
        };
        let is_risky = |at: usize| {
            let step = &workflow.steps[at];
            let mut inputs =
                workflow.loads().filter(|load| step.before[load.at] && step.could_consume(load.copy)).peekable();
            match step.copy() {
                Some(copy) if copy.is_load() => copy.only_appends(),
                _ if inputs.peek().is_some() => !inputs.all(|load| is_guarded(load, at)),
                _ => step.is_opaque() && !step.handles_failure && !self.voids(at),
            }
        };

        let repeats = plan.repeated.iter().filter(|repeated| repeated.reason != Reason::Marked);
        let successes = repeats.filter(|repeated| repeated.repeats_success || repeated.restarts_children);
        let mut positions = successes.filter_map(|repeated| workflow.position(&repeated.step).ok());
        positions.find(|at| self.repeats(*at) && is_risky(*at)).map(|at| &workflow.steps[at])
    }

    /// Warns if the plan overwrites a newer run's data.
    fn overwritten_rows(&self, plan: &Plan) -> Option<String> {
        let load = self.workflow.loads().find(|load| {
            let copy = load.copy;
            // A staging table is meant to be replaced, and a query returns today's rows. A file stays as old as it is.
            let is_outdated = match (copy.reads_rows, load.has_consumers()) {
                (false, has_consumers) => has_consumers || copy.write != Write::Append,
                (true, true) => copy.write == Write::Upsert,
                (true, false) => copy.write != Write::Append,
            };
            let is_for_this_run = copy.has_variable_source() || copy.source.is_artifact;
            copy.may_be_full() && is_for_this_run && is_outdated && plan.runs(load.step)
        })?;

        let newer = self.newer_runs().into_iter().find(|id| self.has_loaded(*id, load.step))?;
        Some(format!(
            "run {newer} has since loaded newer data into `{}`, which this retry may overwrite with older rows",
            load.copy.target.table
        ))
    }

    fn newer_runs(&self) -> Vec<JobId> {
        let ledger = self.source.ledger();
        let newer = ledger.runs_for(&self.workflow.name, clock::time(self.run)..=UnixMs(u64::MAX)).rev();
        let position = (clock::time(self.run), self.run.id);
        newer.filter(|(id, other)| (other.time, *id) > position).map(|(id, _)| id).take(NEWER_RUNS_MAX).collect()
    }

    fn has_loaded(&self, run: JobId, step: &Step) -> bool {
        // Retention may have left only a summary of the run.
        let Some(run) = self.source.ledger().job(run) else { return true };
        let progress = StepState::read(&self.source.ledger(), &run, step).progress;
        progress == Progress::Succeeded
            && Locks::of(self.source, &Versions::default(), self.workflow, &run).overlaps(&self.locks)
    }
}

/// Says why another run may have replaced the data that a run staged, or will before its next round. `claimed` belong to the
/// runs that are retried first.
pub(crate) fn disturbance(
    source: &impl Source,
    run: &Job,
    workflow: &Workflow,
    own: &Locks,
    claimed: Option<&Locks>,
) -> Option<&'static str> {
    if own.is_empty() {
        return None;
    }
    if !locks::is_undisturbed(&source.ledger(), own, run) {
        return Some("another run may have used the same table or cursor in the meantime");
    }

    // A parent retries its failed children together.
    let parent = run.parent().map(|parent| parent.run);
    let ledger = source.ledger();
    let open = ledger.runs_for(&workflow.name, UnixMs(0)..=UnixMs(u64::MAX)).filter(|(id, other)| {
        let is_sibling = *id != run.id && other.parent.as_ref().is_some_and(|theirs| Some(theirs.run) == parent);
        !other.state.is_terminal() || is_sibling && other.state != StateName::Succeeded
    });
    let open: Vec<JobId> = open.map(|(id, _)| id).collect();
    drop(ledger);

    let versions = Versions::default();
    let mut others = open.into_iter().filter_map(|id| source.ledger().job(id));
    let is_behind = claimed.is_some_and(|claimed| claimed.overlaps(own))
        || others.any(|other| Locks::of(source, &versions, workflow, &other).overlaps(own));
    is_behind.then_some("another run will use the same table or cursor first")
}

/// Names a step that ran after a failure and could have emptied the table.
fn cleanup(source: &impl Source, run: &Job, workflow: &Workflow) -> Option<String> {
    let may_have_emptied = |step: &&Step| {
        let follows_failure = step.needs.iter().any(|(_, need)| matches!(need, Need::Finished | Need::Failed));
        let has_run = || StepState::read(&source.ledger(), run, step).progress == Progress::Succeeded;
        let follows_load = || workflow.loads().any(|load| step.before[load.at] && load.has_consumers());
        follows_failure && step.is_opaque() && follows_load() && has_run()
    };
    workflow.steps.iter().find(may_have_emptied).map(|step| format!("`{}` may have removed the loaded rows", step.name))
}
