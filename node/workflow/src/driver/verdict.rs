//! Decides how a run ends once all its steps have ended, and explains a failure.

use super::open_run::OpenRun;
use crate::definition::Workflow;
use crate::run::failure;
use crate::run::rules::is_unfinished_in;
use crate::run::state::{Progress, Source, StepState};
use relais_protocol::jobs::job::ErrorKind;
use relais_protocol::jobs::state::StateName;
use relais_protocol::reason::why;
use relais_protocol::time::duration_text;
use relais_protocol::workflows::workflow::{Skip, Verdict};

impl OpenRun {
    pub(super) fn verdict(&self, source: &impl Source, workflow: &Workflow) -> Verdict {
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
            let failed_step = failed.first().map(|at| &workflow.steps[**at].name);
            let reason = why::steps_timed_out(timeout, &workflow.steps[*stopped].name, failed_step);
            let message = source.ledger().stored_reason(reason);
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
            let message = source.ledger().stored_reason(why::cancelled(cancel.reason.non_empty()));
            let error = Some(failure::error(ErrorKind::Cancelled, message));
            return Verdict { state: StateName::Cancelled, error, output_tail: Vec::new() };
        };

        let state = StepState::read(&source.ledger(), &self.job, step);
        let job = state.failed_job(&source.ledger());
        let attempt = job.as_ref().and_then(|job| job.attempts.last());
        let node = attempt.and_then(|last| Some(source.ledger().node(last.node)?.name.clone()));
        let handler = workflow.position(&step.name).ok().and_then(|at| self.handled_failures.get(&at));
        let failures = Some(failed.len()).filter(|count| *count > 1);
        let reason = match state.progress {
            Progress::Succeeded if let Some(handler) = handler => {
                why::step_result_too_late(&step.name, &workflow.steps[*handler].name, failures)
            }
            Progress::Skipped(_) if self.job.only_step().is_some() => why::step_condition_false(&step.name, failures),
            Progress::Skipped(_) => why::step_skipped_during_split(&step.name, failures),
            _ => why::step_failed(&step.name, node, state.reason(job.as_ref()).unwrap_or_default(), failures),
        };
        let message = source.ledger().stored_reason(reason);
        let end = job.and_then(|mut job| job.attempts.pop()?.end);
        let kind = if state.is_rejected() { ErrorKind::Rejected } else { ErrorKind::Dependency };
        let error = Some(failure::error(kind, message));
        Verdict { state: StateName::Failed, error, output_tail: end.map(|end| end.output_tail).unwrap_or_default() }
    }
}
