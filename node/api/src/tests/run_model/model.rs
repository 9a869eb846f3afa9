//! The rules of docs/reference/workflows.md as a small model. It shares no code with the product.

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Step {
    pub(super) needs: Vec<(usize, &'static str)>,
    pub(super) is_approval: bool,
    pub(super) allows_failure: bool,
    pub(super) has_false_if: bool,
    /// With more than one, it has `for_each`.
    pub(super) items: usize,
    /// Counts the changes of its script.
    pub(super) edition: u32,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum State {
    Pending,
    Open,
    Succeeded,
    Failed,
    Cancelled,
    Skipped,
    SkippedAfterFailure,
    SkippedAfterCancel,
}

use State::*;

#[derive(Debug)]
pub(super) struct Run {
    pub(super) steps: Vec<Step>,
    /// The state of each item of each step.
    pub(super) items: Vec<Vec<State>>,
    /// How many jobs each step has started.
    pub(super) starts: Vec<usize>,
    /// The state of a step that has not started.
    idle: Vec<Option<State>>,
    cancels: u8,
}

impl Run {
    pub(super) fn new(steps: &[Step]) -> Self {
        let items = steps.iter().map(|step| vec![Pending; step.items]).collect();
        Self {
            steps: steps.to_vec(),
            items,
            starts: vec![0; steps.len()],
            idle: vec![Some(Pending); steps.len()],
            cancels: 0,
        }
    }

    pub(super) fn state(&self, step: usize) -> State {
        let of_items = [Open, Failed, Cancelled].into_iter().find(|state| self.items[step].contains(state));
        self.idle[step].or(of_items).unwrap_or(Succeeded)
    }

    fn is_stopped(&self, step: usize) -> bool {
        let cleans_up = self.steps[step].needs.iter().any(|(_, condition)| *condition == "finished");
        self.cancels > u8::from(cleans_up)
    }

    fn has_failed(&self, step: usize) -> bool {
        self.state(step) == Failed && !self.steps[step].allows_failure
    }

    fn was_cancelled(&self, step: usize) -> bool {
        matches!(self.state(step), Cancelled | SkippedAfterCancel)
    }

    pub(super) fn outcome(&self) -> &'static str {
        let any = |test: &dyn Fn(usize) -> bool| (0..self.steps.len()).any(test);
        if any(&|step| matches!(self.state(step), Pending | Open)) {
            "running"
        } else if any(&|step| self.has_failed(step)) {
            "failed"
        } else if any(&|step| self.was_cancelled(step)) {
            "cancelled"
        } else {
            "succeeded"
        }
    }

    /// Returns the state of a step that does not start.
    fn decide(&self, step: usize) -> Option<State> {
        let mut unmet = Vec::new();
        for &(need, condition) in &self.steps[step].needs {
            match (condition, self.state(need)) {
                (_, Pending | Open) => return Some(Pending),
                ("finished", _)
                | ("succeeded", Succeeded)
                | ("failed", Failed | SkippedAfterFailure)
                | ("not_failed", Succeeded | Skipped)
                | ("ran", Succeeded | Failed) => {}
                (_, state) => unmet.push(state),
            }
        }

        if self.is_stopped(step) {
            Some(SkippedAfterCancel)
        } else if unmet.contains(&Failed) || unmet.contains(&SkippedAfterFailure) {
            Some(SkippedAfterFailure)
        } else if unmet.contains(&Cancelled) || unmet.contains(&SkippedAfterCancel) {
            Some(SkippedAfterCancel)
        } else {
            (!unmet.is_empty() || self.steps[step].has_false_if).then_some(Skipped)
        }
    }

    /// Decides all steps whose needs have ended.
    pub(super) fn advance(&mut self) {
        for step in 0..self.steps.len() {
            if self.state(step) != Pending {
                continue;
            }
            self.idle[step] = self.decide(step);
            if self.idle[step].is_none() {
                for item in self.items[step].iter_mut().filter(|item| **item != Succeeded) {
                    *item = Open;
                    self.starts[step] += 1;
                }
            }
        }
    }

    pub(super) fn cancel(&mut self) {
        self.cancels += 1;
        for step in 0..self.steps.len() {
            if self.is_stopped(step) {
                self.items[step].iter_mut().filter(|item| **item == Open).for_each(|item| *item = Cancelled);
            }
        }
    }

    fn has_later_success(&self, step: usize) -> bool {
        let mut next =
            (0..self.steps.len()).filter(|later| self.steps[*later].needs.iter().any(|(need, _)| *need == step));
        next.any(|later| self.has_success(later) || self.has_later_success(later))
    }

    fn has_success(&self, step: usize) -> bool {
        self.items[step].contains(&Succeeded)
    }

    /// Continues with a version. Returns the steps that are decided again.
    pub(super) fn go_on(&mut self, version: &[Step], keeps_succeeded: bool, from: Option<usize>) -> Vec<usize> {
        let mut repeated = Vec::new();
        for (step, new) in version.iter().enumerate() {
            let has_run = self.idle[step].is_none() || self.has_success(step);
            let is_kept = keeps_succeeded && (has_run || self.has_later_success(step));
            let is_changed = *new != self.steps[step] && !is_kept;
            let begins_anew =
                is_changed || from == Some(step) || new.needs.iter().any(|(need, _)| repeated.contains(need));

            if begins_anew || self.has_failed(step) || self.was_cancelled(step) {
                repeated.push(step);
                self.idle[step] = Some(Pending);
            }
            if begins_anew {
                self.items[step].fill(Pending);
            }
        }

        self.steps = version.to_vec();
        self.cancels = 0;
        repeated
    }
}
