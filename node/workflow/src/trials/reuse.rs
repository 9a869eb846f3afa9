//! Chooses the work that a trial reuses. It is the work that would stay if the other run were continued.

use crate::definition::{Step, StepKind, Workflow};
use crate::expression::Expr;
use crate::expression::template::each_expression;
use crate::run::clock;
use crate::run::locks::Locks;
use crate::run::rounds::{self, Plan, PlanError, Wish};
use crate::run::rules::{Gate, gate};
use crate::run::state::{Progress, Source, StepState};
use crate::run::versions::Versions;
use relais_core::ledger::Ledger;
use relais_protocol::jobs::job::Job;
use relais_protocol::workflows::trial::{ReusedResult, Trial};
use relais_protocol::workflows::workflow::Skip;
use relais_spec::json::Json;
use std::collections::BTreeSet;

/// The run from which a trial goes on.
#[derive(Clone, Copy)]
pub struct Earlier<'a> {
    /// That run.
    pub run: &'a Job,
    /// The version that it has.
    pub workflow: &'a Workflow,
}

impl<'a> Earlier<'a> {
    fn step(self, name: &str) -> Option<&'a Step> {
        self.workflow.steps.iter().find(|step| step.name == name)
    }

    fn result_of(self, step: &Step, is_whole: bool) -> (String, ReusedResult) {
        (step.name.clone(), ReusedResult { rounds: self.run.rounds_including_reused(&step.name), is_whole })
    }
}

/// A trial before it starts.
#[derive(Debug, Default)]
pub struct TrialPlan {
    /// The data that its run stores.
    pub trial: Trial,
    /// The ways in which it may not do what its author expects.
    pub warnings: Vec<String>,
}

/// Refuses a trial whose reused work is gone. Its steps would read null for a result, or repeat a success.
///
/// # Errors
/// Names the run that was deleted.
pub fn check_reused_runs(ledger: &Ledger, run: &Job) -> Result<(), String> {
    let mut reused_runs = run.spec.fields.trial().into_iter().flat_map(|trial| trial.reused_runs());
    match reused_runs.find(|origin| ledger.state_of_work(*origin).is_none()) {
        Some(origin) => Err(format!("this trial builds on run {origin}, which was deleted; start a new trial")),
        None => Ok(()),
    }
}

/// Plans a trial of `new`. `only` is the position of a step that runs alone.
///
/// # Errors
/// Says why the trial can't start, and what to do instead.
pub fn plan(
    source: &impl Source,
    new: &Workflow,
    earlier: Option<Earlier<'_>>,
    only: Option<usize>,
) -> Result<TrialPlan, String> {
    let mut plan = TrialPlan::default();
    let mut reused = vec![Progress::Skipped(Skip::Cancel); new.steps.len()];

    if let Some(earlier) = earlier {
        plan.go_on_from(source, new, earlier)?;
        match only {
            Some(only) => plan.borrow_around(source, new, earlier, only, &mut reused),
            None => plan.borrow_successes(source, new, earlier)?,
        }
    }
    if let Some(only) = only {
        plan.run_alone(new, &new.steps[only], &reused)?;
    }
    Ok(plan)
}

impl TrialPlan {
    /// Returns whether the trial takes a whole step from another run.
    #[must_use]
    pub fn reuses(&self, step: &Step) -> bool {
        self.trial.reused.get(&step.name).is_some_and(|result| result.is_whole)
    }

    /// Returns whether the trial runs a step, if the conditions of that step hold.
    #[must_use]
    pub fn runs(&self, step: &Step) -> bool {
        !self.reuses(step) && self.trial.only_step.as_ref().is_none_or(|only| *only == step.name)
    }

    fn go_on_from(&mut self, source: &impl Source, new: &Workflow, earlier: Earlier<'_>) -> Result<(), String> {
        let Earlier { run, workflow: old } = earlier;
        if !source.ledger().is_same_name(&old.name, &new.name) {
            return Err(format!("run {} belongs to workflow `{}`; specify a run of `{}`", run.id, old.name, new.name));
        }
        if !run.state.is_terminal() {
            return Err(format!("run {} hasn't finished; wait for it, or cancel it", run.id));
        }
        check_reused_runs(&source.ledger(), run)?;

        self.trial.continues = Some(run.id);
        self.trial.time_zone = Some(clock::time_zone(run, old));
        self.trial.previous_time = clock::previous_time(run, old);

        let locks = Locks::of(source, &Versions::default(), new, run);
        if !locks.has_exclusive() {
            return Ok(());
        }
        if let Some(cause) = rounds::disturbance(source, run, new, &locks, None) {
            self.warnings.push(format!("the data staged by run {} may be gone, because {cause}", run.id));
        } else if !run.is_trial() {
            self.warnings.push(format!(
                "the trial uses the staged data, so a later retry of run {} will have to load that data again",
                run.id
            ));
        }
        Ok(())
    }

    fn borrow_successes(&mut self, source: &impl Source, new: &Workflow, earlier: Earlier<'_>) -> Result<(), String> {
        let wish = Wish { keeps_succeeded: true, keeps_staged_data: true, ..Wish::default() };
        let next = match rounds::next(source, earlier.run, earlier.workflow, new, wish) {
            Ok(next) => next,
            Err(PlanError::NothingToDo) => Plan::default(),
            Err(PlanError::CannotKeep(step)) => {
                return Err(format!(
                    "the earlier result of `{step}` can't be reused, because that step's items changed or one of its \
                     dependencies hasn't run yet; run individual steps with --step, or start a trial without --continue"
                ));
            }
        };

        let mut changed = Vec::new();
        for step in &new.steps {
            let repeated = next.repeated.iter().find(|repeated| repeated.step == step.name);
            if repeated.is_none() || next.rounds.contains_key(&step.name) {
                self.trial.reused.extend([earlier.result_of(step, repeated.is_none())]);
            }

            match repeated {
                Some(repeated) if repeated.repeats_success => {
                    self.warnings
                        .push(format!("`{}` repeats work that already succeeded: {}", step.name, repeated.reason));
                }
                None if earlier.step(&step.name).is_some_and(|old| !old.does_the_same(step)) => changed.push(step),
                _ => {}
            }
        }

        if !changed.is_empty() {
            let names = listed(&changed);
            self.warnings.push(format!(
                "these steps won't run again, even though their definitions or files have changed: {names}"
            ));
        }
        Ok(())
    }

    /// Also reuses the steps beside the one that runs, so that a later trial can go on from this one without repeating them.
    fn borrow_around(
        &mut self,
        source: &impl Source,
        new: &Workflow,
        earlier: Earlier<'_>,
        only: usize,
        reused: &mut [Progress],
    ) {
        for (at, step) in new.steps.iter().enumerate() {
            let Some(old) = earlier.step(&step.name) else { continue };
            if at == only || step.before[only] || old.has_items != step.has_items {
                continue;
            }

            let progress = StepState::read(&source.ledger(), earlier.run, old).progress;
            let is_whole = match progress {
                Progress::Broken => continue,
                Progress::Succeeded | Progress::Skipped(Skip::Condition) => true,
                // The step that runs may handle this failure.
                Progress::Failed | Progress::Skipped(Skip::Failure) => new.steps[only].before[at],
                _ => false,
            };
            if is_whole {
                reused[at] = progress;
            }
            if is_whole || step.has_items || step.kind() == StepKind::Child {
                self.trial.reused.extend([earlier.result_of(step, is_whole)]);
            }
        }
    }

    fn run_alone(&mut self, new: &Workflow, step: &Step, reused: &[Progress]) -> Result<(), String> {
        self.trial.only_step = Some(step.name.clone());

        // If its needs hold, the step gets just what it would get in the other run, such as null from a skipped step.
        let has_its_needs = gate(new, step, reused, 0) == Gate::Start;
        let mut missing = Vec::new();
        for (at, other) in new.steps.iter().enumerate() {
            let is_there = reused[at] == Progress::Succeeded || has_its_needs && self.reuses(other);
            if step.before[at] && !is_there {
                missing.push(other);
            }
        }

        let name = &step.name;
        let read = steps_read_by(step);
        if let Some(other) = missing.iter().map(|other| &other.name).find(|other| read.contains(*other)) {
            return Err(format!(
                "`{name}` reads `steps.{other}`, which isn't available in this trial; use --continue with a run in \
                 which `{other}` succeeded"
            ));
        }

        if !missing.is_empty() {
            let lacks_files = step.takes_artifacts() && missing.iter().any(|other| other.keeps_files());
            let what = if lacks_files { "the results and artifacts" } else { "the results" };
            self.warnings.push(format!("`{name}` runs without {what} of {}", listed(&missing)));
        }
        Ok(())
    }
}

fn steps_read_by(step: &Step) -> BTreeSet<String> {
    let job = step.written_job();
    let written = Json::list(
        [job.payload, job.rest].into_iter().chain(step.own.r#if.given_json()).chain(step.own.for_each.given_json()),
    );

    let mut names = BTreeSet::new();
    each_expression(&written, &mut |expression| {
        expression.walk(&mut |inner| {
            if let Expr::Step(read) = inner {
                names.insert(read.step.clone());
            }
        });
    });
    names
}

fn listed(steps: &[&Step]) -> String {
    steps.iter().map(|step| format!("`{}`", step.name)).collect::<Vec<_>>().join(", ")
}
