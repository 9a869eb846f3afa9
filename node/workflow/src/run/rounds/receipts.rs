//! Decides which steps of a continued run get a new receipt in their database: those that repeat a success.
//!
//! The run stores that decision, because a merge can later turn the failure that the person saw into a success.

use super::{Reason, Repetition, Wish};
use crate::definition::{Step, StepKind, Workflow};
use crate::run::state::{JOBS_PER_READ, Progress, Source, unfinished_children};
use relais_formats::SQL_RECEIPT_DAYS;
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::state::StateName;
use relais_protocol::workflows::workflow::{ReceiptRounds, Receipts};

const DAY_MS: u64 = 86_400_000;

/// Plans the receipts of a run's next round. It takes the repeated steps in an order in which they can run.
pub(super) struct NextReceipts<'a> {
    run: &'a Job,
    workflow: &'a Workflow,
    wish: Wish<'a>,
    receipts: Receipts,
    /// The positions of the steps that do their work once more, as the person wants.
    done_again: Vec<usize>,
    /// The positions of the steps that run again because a merge has spoiled them.
    broken: Vec<usize>,
}

impl<'a> NextReceipts<'a> {
    pub(super) fn new(run: &'a Job, workflow: &'a Workflow, wish: Wish<'a>) -> Self {
        let receipts = workflow.steps.iter().map(|step| (step.name.clone(), run.receipt_of(&step.name))).collect();
        Self { run, workflow, wish, receipts, done_again: Vec::new(), broken: Vec::new() }
    }

    /// Adds the step at this position, which had come as far as `progress`. With `is_void`, another run may have undone its
    /// commit. Returns a warning if its receipt may be gone.
    pub(super) fn add(
        &mut self,
        source: &impl Source,
        at: usize,
        progress: Progress,
        repetition: &Repetition,
        is_void: bool,
    ) -> Option<String> {
        let step = &self.workflow.steps[at];
        let follows_repeat = self.done_again.iter().any(|other| step.before[*other]);
        let follows_broken = self.broken.iter().any(|other| step.before[*other]);
        let is_asked = follows_repeat || self.wish.from.is_some_and(|from| from == at || step.before[from]);
        let is_for_merge = progress == Progress::Broken || follows_broken && !is_asked && !step.cleans_up();
        let starts_over = !is_for_merge && !matches!(repetition.reason, Reason::Unfinished | Reason::Marked);
        let has_failed = matches!(progress, Progress::Failed | Progress::Cancelled);
        // Other work runs again before its commit: the first steps of a new child, or the step that it cleans up after.
        let follows_other_work = step.kind() == StepKind::Child || matches!(repetition.reason, Reason::After(_));

        let round = self.run.rerun.saturating_add(1);
        let mut receipt = self.run.receipt_of(&step.name);
        if repetition.reason == Reason::New
            || is_void
            || starts_over && (repetition.repeats_success || has_child_with_commit(source, self.run, step))
        {
            receipt = ReceiptRounds::since(round);
            self.done_again.push(at);
        } else if follows_repeat || starts_over && has_failed && follows_other_work {
            receipt.inputs = round;
        }
        if progress == Progress::Broken {
            self.broken.push(at);
        }
        self.receipts.insert(step.name.clone(), receipt);

        let needs_receipt =
            step.kind() == StepKind::Sql && receipt.first < round && repetition.reason != Reason::Marked;
        let is_old = source.ledger().now().since(self.run.created_at) > SQL_RECEIPT_DAYS * DAY_MS;
        (needs_receipt && is_old).then(|| {
            format!(
                "commit receipts are kept in the database for only {SQL_RECEIPT_DAYS} days; make sure that `{}` \
                 hasn't already committed its changes",
                step.name
            )
        })
    }

    pub(super) fn finish(self) -> Receipts {
        self.receipts
    }
}

/// Returns whether a failed child of the step may have a successful commit, which a new child is meant to repeat.
fn has_child_with_commit(source: &impl Source, run: &Job, step: &Step) -> bool {
    unfinished_children(source, run, step, JOBS_PER_READ).iter().any(|child| {
        let ledger = source.ledger();
        let calls_others = child.spec.fields.links().is_some_and(|links| !links.calls.is_empty());
        let mut jobs = ledger.step_jobs(child.id, JobKind::Sql).chain(ledger.step_jobs(child.id, JobKind::Copy));
        calls_others || jobs.any(|job| job.state.name() == StateName::Succeeded)
    })
}
