//! Continues a run: finds the steps and items that stay, and those that are decided again.

mod receipts;
mod restart;

use crate::definition::links::Wait;
use crate::definition::{Step, Workflow};
use crate::run::filed::has_filed;
use crate::run::locks::Locks;
use crate::run::rules::{Gate, gate, is_unfinished};
use crate::run::state::{Progress, Source, StepState, groups_of, unfinished_children};
use receipts::NextReceipts;
use relais_protocol::cluster::history::Side;
use relais_protocol::fields::{Fields, field, of};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::state::StateName;
use relais_protocol::workflows::workflow::{ODD_SIDE, Receipts, Rounds};
use restart::Restart;
pub(crate) use restart::disturbance;
use std::fmt;

/// Ends the warning about a retry of work whose outcome is unknown.
pub const MAY_REPEAT_WORK: &str = "so a retry may repeat work that was already done";

/// How somebody wants a run to go on.
#[derive(Clone, Copy, Debug, Default)]
pub struct Wish<'a> {
    /// The position of a step in the new version that is repeated in any case.
    pub from: Option<usize>,
    /// Whether a step that has run stays, even if the new version changes it.
    pub keeps_succeeded: bool,
    /// Whether the staged data is used even if another run may have replaced it.
    pub keeps_staged_data: bool,
    /// The positions of the steps that are [marked as done](crate::run::marks).
    pub marked: &'a [usize],
    /// The locks of the runs that the same request retries before this one.
    pub claimed: Option<&'a Locks>,
}

/// Why a step is decided again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// It is the step of [`Wish::from`].
    Asked,
    /// It keeps the run from succeeding.
    Unfinished,
    /// It has succeeded, but it is [broken](Progress::Broken).
    Outdated,
    /// The old version does not have it.
    New,
    /// The new version gives it other work.
    Changed,
    /// It needs this step, which is decided again.
    After(String),
    /// It is marked as done, so it ends without work.
    Marked,
    /// The run loads its data again, for this cause.
    Restarted(String),
    /// It fetched the run's file, which somebody may have corrected since.
    Refetched,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Asked => f.write_str("the retry starts here"),
            Self::Unfinished => f.write_str("it didn't succeed"),
            Self::Outdated => f.write_str(
                "it succeeded earlier, but that result is no longer valid because a job was deleted or the cluster \
                 recovered from a split",
            ),
            Self::Marked => f.write_str("it is marked as done"),
            Self::Refetched => f.write_str("the run's file may have been corrected"),
            Self::New => f.write_str("it is new"),
            Self::Changed => f.write_str("its definition or files changed"),
            Self::Restarted(cause) => write!(f, "the run has to reload its data, because {cause}"),
            Self::After(need) => write!(f, "it depends on `{need}`"),
        }
    }
}

/// A step that is decided again.
#[derive(Clone, Debug)]
pub struct Repetition {
    /// Its name.
    pub step: String,
    /// Why it does not stay.
    pub reason: Reason,
    /// Whether the step, or an item that does not stay, has succeeded before.
    pub repeats_success: bool,
    /// The number of its items that have succeeded and stay.
    pub kept_items: u64,
    /// Whether it has an `if`, or needs that do not hold when the steps before it succeed.
    pub is_conditional: bool,
    /// Whether its children go on where they have stopped. Otherwise a step with `workflow` starts new ones.
    pub continues_children: bool,
    /// Whether it replaces a failed child, some of whose steps may have succeeded.
    pub restarts_children: bool,
}

/// The next round of a run.
#[derive(Debug, Default)]
pub struct Plan {
    /// The steps and items that stay, as the ledger takes them.
    pub rounds: Rounds,
    /// The other steps, in an order in which they can run.
    pub repeated: Vec<Repetition>,
    /// The ways in which the run could succeed without all of its work.
    pub warnings: Vec<String>,
    /// The [receipts](crate::run::receipts) of all steps.
    pub receipts: Receipts,
    /// The tables and cursors that the run locks.
    pub locks: Locks,
    /// This round, if the data that earlier rounds have staged may be gone.
    undisturbed_since: Option<u16>,
}

impl Plan {
    pub(crate) fn runs(&self, step: &Step) -> bool {
        self.repeated.iter().any(|repeated| repeated.step == step.name && repeated.reason != Reason::Marked)
    }

    /// Adds what the run stores of this plan to the fields of its next round.
    #[must_use]
    pub fn add_to(&self, fields: Fields<of::NextRound>) -> Fields<of::NextRound> {
        fields
            .with(field::Rounds(self.rounds.clone()))
            .with(field::Receipts(self.receipts.clone()))
            .with_optional(self.undisturbed_since.map(field::TurnSince))
    }
}

/// Why a run can't go on as wished.
#[derive(Debug, PartialEq, Eq)]
pub enum PlanError {
    /// It has succeeded, and no step would be repeated.
    NothingToDo,
    /// The success of this step can't stay, because the new version gives it other items, or a need that has yet to run.
    CannotKeep(String),
}

/// A step of the old version, with what the run has done of it.
struct Past<'a> {
    old: &'a Step,
    progress: Progress,
    is_unfinished: bool,
    has_void_success: bool,
    has_later_success: bool,
    has_unknown_outcome: bool,
    succeeded_items: u64,
}

impl Past<'_> {
    /// Returns whether what it has done counts in the new version.
    fn counts_for(&self, step: &Step, wish: Wish<'_>) -> bool {
        let can_be_kept = match self.progress {
            _ if self.is_unfinished => self.old.has_same(step, |step| &step.for_each),
            Progress::Skipped(_) => {
                self.has_later_success
                    && self.old.has_same(step, |step| &step.needs)
                    && self.old.has_same(step, |step| &step.r#if)
            }
            _ => self.old.has_items == step.has_items,
        };
        wish.keeps_succeeded && can_be_kept || self.old.does_the_same(step)
    }
}

/// Returns the past of each step of the new version that the old one has, too.
fn read_past<'a>(source: &impl Source, run: &Job, old: &'a Workflow, new: &Workflow) -> Vec<Option<Past<'a>>> {
    let all: Vec<Progress> =
        old.steps.iter().map(|step| StepState::read(&source.ledger(), run, step).progress).collect();

    let succeeded_items: Vec<u64> = old
        .steps
        .iter()
        .map(|step| groups_of(source, run, step).iter().map(|group| group.counts[StateName::Succeeded as usize]).sum())
        .collect();
    let has_success = |at: usize| all[at] == Progress::Succeeded || succeeded_items[at] > 0;
    let has_job_succeeded = |at: usize| {
        let job = StepState::read(&source.ledger(), run, &old.steps[at]).job;
        job.is_some_and(|job| job.state.name() == StateName::Succeeded)
    };
    let has_unknown_outcome = |at: usize| {
        let ledger = source.ledger();
        StepState::read(&ledger, run, &old.steps[at]).id().is_some_and(|id| ledger.unknown_outcome_in(id).is_some())
    };

    let past_of = |step: &Step| {
        let at = old.position(&step.name).ok()?;
        Some(Past {
            old: &old.steps[at],
            progress: all[at],
            is_unfinished: is_unfinished(old, at, &all) || all[at] == Progress::Failed && !step.allow_failure,
            has_void_success: all[at] == Progress::Broken && (has_success(at) || has_job_succeeded(at)),
            has_later_success: (0..all.len()).any(|later| old.steps[later].before[at] && has_success(later)),
            has_unknown_outcome: has_unknown_outcome(at),
            succeeded_items: succeeded_items[at],
        })
    };
    new.steps.iter().map(past_of).collect()
}

/// Plans the next round of a run that had the version `old` and gets `new`.
///
/// # Errors
/// See [`PlanError`].
pub fn next(
    source: &impl Source,
    run: &Job,
    old: &Workflow,
    new: &Workflow,
    wish: Wish<'_>,
) -> Result<Plan, PlanError> {
    // Loading one table again can repeat steps that read another one, so the plan grows until it is stable.
    let mut restart = Restart::of(source, run, new, wish);
    loop {
        let mut plan = plan_with(source, run, old, new, wish, &restart)?;
        if !restart.extend(&plan) {
            restart.finish(&mut plan);
            return Ok(plan);
        }
    }
}

fn plan_with<S: Source>(
    source: &S,
    run: &Job,
    old: &Workflow,
    new: &Workflow,
    wish: Wish<'_>,
    restart: &Restart<'_, S>,
) -> Result<Plan, PlanError> {
    let pasts = read_past(source, run, old, new);
    let side = if source.ledger().side() == Side::Odd { ODD_SIDE } else { 0 };

    let mut plan = Plan { warnings: dropped_failures(source, run, old, new), ..Plan::default() };
    if run.has_unknown_outcome() {
        plan.warnings.push(format!("the outcome of this run is unknown, {MAY_REPEAT_WORK}"));
    }
    // Fetching again is harmless as long as no step has finished with the earlier copy.
    let must_fetch_again = |at: usize| {
        let step = &new.steps[at];
        let has_used_it = |(later, past): (&Step, &Option<Past<'_>>)| {
            let has_success = |past: &Past<'_>| past.progress == Progress::Succeeded || past.succeeded_items > 0;
            later.comes_after(at) && later.filing.is_none() && past.as_ref().is_some_and(has_success)
        };
        let reads_file = new.inbox.as_ref().zip(step.copy()).is_some_and(|(inbox, copy)| inbox.is_read_by(copy));
        let is_unused = !new.steps.iter().zip(&pasts).any(has_used_it);
        reads_file && step.delivers() && is_unused && wish.marked.is_empty() && has_filed(&source.ledger(), run)
    };
    let mut receipts = NextReceipts::new(run, new, wish);
    let mut is_repeated = vec![false; new.steps.len()];
    // How each step ends if all that start succeed.
    let mut expected = vec![Progress::Pending; new.steps.len()];
    for &at in &new.order {
        let step = &new.steps[at];
        let past = pasts[at].as_ref();
        // A marked step can follow another one, since neither does any work.
        let are_both_marked = |need: &usize| wish.marked.contains(&at) && wish.marked.contains(need);
        let repeated_need =
            step.needs.iter().map(|(need, _)| *need).find(|need| is_repeated[*need] && !are_both_marked(need));
        let reason = match (past, repeated_need) {
            (None, _) => Reason::New,
            _ if wish.from == Some(at) => Reason::Asked,
            (_, Some(need)) => Reason::After(new.steps[need].name.clone()),
            _ if wish.marked.contains(&at) => Reason::Marked,
            _ if let Some(cause) = restart.cause_for(at) => Reason::Restarted(cause),
            (Some(past), _) if !past.counts_for(step, wish) => Reason::Changed,
            (Some(past), _) if past.has_void_success => Reason::Outdated,
            (Some(past), _) if past.is_unfinished => Reason::Unfinished,
            (Some(past), _) if past.progress == Progress::Succeeded && must_fetch_again(at) => Reason::Refetched,
            (Some(past), _) => {
                plan.rounds.insert(step.name.clone(), run.rounds_of(&step.name));
                expected[at] = past.progress;
                continue;
            }
        };
        is_repeated[at] = true;

        let progress = past.map_or(Progress::Pending, |past| past.progress);
        let succeeded_items = past.map_or(0, |past| past.succeeded_items);
        let has_nodes = || {
            let is_same = step.has_items && past.is_some_and(|past| past.old.has_same(step, |step| &step.job.array));
            is_same && groups_of(source, run, step).iter().any(|group| !group.spec.nodes.is_empty())
        };
        let can_keep_items = reason == Reason::Unfinished && (step.has_list() || has_nodes())
            || reason == Reason::Marked && step.has_items;
        let keeps_items = can_keep_items && progress != Progress::Broken;
        // The id of a child follows from the first of these rounds.
        let continues_children =
            reason == Reason::Unfinished && progress != Progress::Broken && matches!(step.wait(), Some(Wait::Child(_)));
        if keeps_items || continues_children {
            let mut rounds = run.rounds_of(&step.name);
            rounds.push(run.rerun.saturating_add(1) ^ side);
            plan.rounds.insert(step.name.clone(), rounds);
        }

        let has_void_success = past.is_some_and(|past| past.has_void_success) && reason != Reason::Marked;
        let has_success = progress == Progress::Succeeded || has_void_success || succeeded_items > 0 && !keeps_items;
        // Moving or fetching the run's file once more repeats no work.
        let repeats_success = has_success && step.filing.is_none() && reason != Reason::Refetched;
        let must_keep = repeats_success && wish.keeps_succeeded && !restart.repeats(at);
        if must_keep && is_only_for_version(old, new, &pasts, at, &reason, wish) {
            return Err(PlanError::CannotKeep(step.name.clone()));
        }

        let follows_setup =
            |other: usize| step.before[other] && !is_repeated[other] && expected[other] == Progress::Succeeded;
        if repeats_success && step.cleans_up() && wish.from.is_none() && (0..new.steps.len()).any(follows_setup) {
            plan.warnings.push(format!(
                "`{}` may have cleaned up something that an earlier step created; if so, retry the run from the earlier step",
                step.name
            ));
        }

        if reason != Reason::Marked && past.is_some_and(|past| past.has_unknown_outcome) {
            plan.warnings.push(format!("the outcome of `{}` is unknown, {MAY_REPEAT_WORK}", step.name));
        }

        expected[at] = match gate(new, step, &expected, 0) {
            Gate::Skip(skip, _) => Progress::Skipped(skip),
            Gate::Start | Gate::Wait => Progress::Succeeded,
        };
        let repetition = Repetition {
            step: step.name.clone(),
            reason,
            repeats_success,
            kept_items: if keeps_items { succeeded_items } else { 0 },
            continues_children,
            restarts_children: !continues_children && !unfinished_children(source, run, step, 1).is_empty(),
            is_conditional: step.has_condition() || expected[at] != Progress::Succeeded,
        };
        plan.warnings.extend(receipts.add(source, at, progress, &repetition, restart.voids(at)));
        plan.repeated.push(repetition);
    }
    plan.receipts = receipts.finish();

    let has_succeeded = run.state.name() == StateName::Succeeded;
    if has_succeeded && plan.repeated.is_empty() { Err(PlanError::NothingToDo) } else { Ok(plan) }
}

/// Returns whether the step at this position would stay if the run kept its version.
fn is_only_for_version(
    old: &Workflow,
    new: &Workflow,
    pasts: &[Option<Past<'_>>],
    at: usize,
    reason: &Reason,
    wish: Wish<'_>,
) -> bool {
    let Some(own) = &pasts[at] else { return false };
    let is_asked = wish.from.is_some_and(|from| from == at || new.steps[at].before[from]);

    let came_before = |other: &Past<'_>| old.position(&other.old.name).is_ok_and(|other| own.old.before[other]);
    let followed_failure = pasts.iter().flatten().any(|other| other.is_unfinished && came_before(other));
    !(is_asked || followed_failure || matches!(reason, Reason::Unfinished | Reason::Outdated))
}

/// Names the failed steps that the new version does not have.
fn dropped_failures(source: &impl Source, run: &Job, old: &Workflow, new: &Workflow) -> Vec<String> {
    let has_failed = |step: &&Step| {
        matches!(
            StepState::read(&source.ledger(), run, step).progress,
            Progress::Failed | Progress::Broken | Progress::Cancelled
        )
    };
    let dropped = old.steps.iter().filter(|step| new.position(&step.name).is_err()).filter(has_failed);
    dropped
        .map(|step| {
            format!(
                "`{}` didn't succeed and was removed from the latest version of the workflow; the run can succeed \
                 without that step",
                step.name
            )
        })
        .collect()
}
