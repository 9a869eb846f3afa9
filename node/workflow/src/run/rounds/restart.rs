//! Decides whether a continued run reads its data anew, because its staging table may have other rows by now. See [`turns`].

use super::{Plan, Wish};
use crate::definition::Workflow;
use crate::run::locks;
use crate::run::state::Source;
use relais_protocol::job::Job;
use relais_protocol::state::JobState;

#[derive(Default)]
pub(super) struct Restart {
    /// Why the data may be gone.
    cause: Option<String>,
    /// The positions of the steps that read or stage the data, and of the steps before them, if there is such a cause.
    steps: Vec<usize>,
    /// Whether the person has said which steps run.
    is_overruled: bool,
}

impl Restart {
    pub(super) fn of(source: &impl Source, run: &Job, new: &Workflow, wish: Wish<'_>) -> Self {
        let Some(cause) = locks::why_lost(source, run, new, wish.claimed) else { return Self::default() };

        let copies = [new.copies_with_turns(), new.staging_steps()].concat();
        let prepares = |at: &usize| copies.iter().any(|copy| copy == at || new.steps[*copy].before[*at]);
        let has_succeeded = run.state == JobState::Succeeded;
        Self {
            cause: Some(cause),
            steps: new.order.iter().copied().filter(prepares).collect(),
            is_overruled: has_succeeded || wish.from.is_some() || wish.keeps_staged_data || !wish.marked.is_empty(),
        }
    }

    /// Returns whether the earlier work of the step at this position may be gone. Then its receipt must not count.
    pub(super) fn voids(&self, at: usize) -> bool {
        self.steps.contains(&at)
    }

    /// Returns the cause if that step must run again.
    pub(super) fn cause_for(&self, at: usize) -> Option<String> {
        if self.voids(at) && !self.is_overruled { self.cause.clone() } else { None }
    }

    /// Returns whether that step runs again for this cause, or comes after such a step.
    pub(super) fn repeats(&self, new: &Workflow, at: usize) -> bool {
        !self.is_overruled && self.steps.iter().any(|other| *other == at || new.steps[at].before[*other])
    }

    pub(super) fn finish(self, plan: &mut Plan, run: &Job, new: &Workflow, is_repeated: &[bool]) {
        plan.claims = locks::claims(new, run);
        let Some(cause) = self.cause else { return };
        plan.turn_since = Some(run.rerun.saturating_add(1));

        if let Some(kept) = self.steps.iter().find(|at| !is_repeated[**at]) {
            plan.warnings.push(format!(
                "{cause}, so the steps may get missing, old or foreign data; to read the data anew, retry the run with `--from {}`",
                new.steps[*kept].name
            ));
        }
    }
}
