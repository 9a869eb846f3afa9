//! Who may answer an approval, and which work a continued run may repeat under it.

use crate::Api;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Caller;
use relais_core::ledger::Ledger;
use relais_formats::{ApprovalFields, Record as _};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_workflow::run::rounds::{Plan, Reason, Repetition};
use relais_workflow::run::state::{Progress, StepState};
use relais_workflow::{Need, Step, StepKind, Wait, Workflow};
use serde::Serialize;
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// Marks the name of a group in `by`.
const GROUP: &str = "group:";

/// An approval's question, and who can answer it.
#[derive(Serialize, ToSchema)]
pub(super) struct Approval {
    text: String,
    /// The tokens, people and groups (`group:NAME`) that can answer. Empty means anyone.
    by: Vec<String>,
    /// The names of the groups in `by`.
    groups: Vec<String>,
    /// The tokens and people that can't answer, because they started the run.
    not_by: Vec<String>,
}

/// Returns who has started or last continued a run, or the runs that have led to it.
fn starters(ledger: &Ledger, approval: &Job) -> Vec<String> {
    let mut names = BTreeSet::new();
    let mut seen = BTreeSet::new();
    let mut open = Vec::from_iter(approval.workflow_run_id());
    while let Some(id) = open.pop() {
        let Some(run) = ledger.job(id) else { continue };
        names.extend(run.spec.fields.continued_by().cloned());
        if let Some(origin) = run.spec.fields.started_by() {
            let causes = origin.parent.iter().map(|parent| parent.run).chain(origin.after.iter().copied());
            open.extend(causes.filter(|cause| seen.insert(*cause)));
        } else {
            names.insert(run.submitted_by);
        }
    }
    names.into_iter().collect()
}

impl Approval {
    pub(super) fn of(ledger: &Ledger, job: &Job) -> Self {
        let question = ApprovalFields::of_text(&job.spec.payload);
        let by: Vec<String> = question.by.items().map(|name| name.as_written()).collect();
        let excludes_starter = question.exclude_starter.get() != Ok(false);
        Self {
            text: question.text.as_written(),
            groups: by.iter().filter_map(|name| Some(name.strip_prefix(GROUP)?.trim().to_owned())).collect(),
            not_by: if excludes_starter { starters(ledger, job) } else { Vec::new() },
            by,
        }
    }

    /// Refuses a caller who may not answer the step with this name.
    pub(super) fn check(&self, caller: &Caller, step: &str) -> Result<(), Problem> {
        let refused = |detail: String| Err(Problem::new(ProblemKind::Forbidden, detail));
        if self.not_by.contains(&caller.name) {
            return refused(format!(
                "you started or retried this run, so you can't approve or reject `{step}`; ask someone with a different \
                 token or login"
            ));
        }

        let is_named = match &caller.details.person {
            Some(person) => {
                let has_own_name = !caller.name.starts_with(GROUP)
                    && self.by.iter().any(|name| name.eq_ignore_ascii_case(&caller.name));
                has_own_name || person.groups.iter().any(|group| self.groups.contains(group))
            }
            // A cluster without tokens knows no names.
            None => caller.details.token.is_none() || self.by.contains(&caller.name),
        };
        if is_named || self.by.is_empty() {
            Ok(())
        } else {
            refused(format!("only {} can approve or reject `{step}`; ask one of them", self.by.join(" or ")))
        }
    }
}

/// Returns whether a step is an approval, or calls a workflow that has one.
fn asks(api: &Api, step: &Step, seen: &mut BTreeSet<String>) -> bool {
    let Some(Wait::Child(name)) = step.wait() else { return step.kind() == StepKind::Approval };
    let stored = api.backend.ledger().workflow(&name).map(|child| child.job.clone());
    let child = stored.and_then(|run| super::definition(api, &run).ok());
    seen.insert(name) && child.is_some_and(|child| child.steps.iter().any(|step| asks(api, step, seen)))
}

/// Returns whether a step may have had its effect already. One that was cancelled while it ran may have had it, too.
fn repeats_effect(api: &Api, run: &Job, step: &Step, repeated: &Repetition) -> bool {
    let state = StepState::read(&api.backend.ledger(), run, step);
    let was_interrupted =
        state.progress == Progress::Cancelled && state.job.is_none_or(|job| job.executes() && !job.attempts.is_empty());
    let follows_failure = matches!(repeated.reason, Reason::After(_))
        && step.needs.iter().any(|(_, need)| matches!(need, Need::Failed | Need::Finished));

    // A new child would repeat the steps that have succeeded in the failed one.
    let replaces_child = matches!(step.wait(), Some(Wait::Child(_)))
        && state.progress == Progress::Failed
        && !repeated.continues_children;
    (repeated.repeats_success || was_interrupted || replaces_child) && !follows_failure
}

/// One approval allows its work once. Only a caller who could submit that work anyway may repeat it without asking again.
pub(super) fn check_repetitions(
    api: &Api,
    caller: &Caller,
    run: &Job,
    workflow: &Workflow,
    plan: &Plan,
) -> Result<(), Problem> {
    if run.spec.queues().all(|queue| caller.may_describe(JobKind::Exec.name(), queue)) {
        return Ok(());
    }

    let is_repeated = |step: &Step| plan.repeated.iter().any(|repeated| repeated.step == step.name);
    for repeated in &plan.repeated {
        let Some(step) = workflow.steps.iter().find(|step| step.name == repeated.step) else { continue };
        if step.kind() == StepKind::Approval || !repeats_effect(api, run, step, repeated) {
            continue;
        }

        let staying = given_before(api, run, workflow, step).into_iter().find(|approval| !is_repeated(approval));
        if let Some((id, approval)) = staying.map(|step| (run.id, step.name.clone())).or_else(|| given_above(api, run))
        {
            let detail = format!(
                "`{}` already ran after `{approval}` was approved, so running it again requires a new approval; to request one, \
                 use `relais retry {id} --from {approval}`",
                step.name
            );
            return Err(Problem::new(ProblemKind::Forbidden, detail));
        }
    }
    Ok(())
}

/// Returns the approvals before a step that were given, the earliest first.
fn given_before<'a>(api: &Api, run: &Job, workflow: &'a Workflow, step: &Step) -> Vec<&'a Step> {
    let earlier = workflow.order.iter().filter(|at| step.comes_after(**at)).map(|at| &workflow.steps[*at]);
    let has_succeeded =
        |other: &&Step| StepState::read(&api.backend.ledger(), run, other).progress == Progress::Succeeded;
    earlier.filter(|other| asks(api, other, &mut BTreeSet::new())).filter(has_succeeded).collect()
}

/// Returns a run above a child, and the approval there under which the child was started.
fn given_above(api: &Api, child: &Job) -> Option<(relais_protocol::ids::JobId, String)> {
    let parent = child.parent()?;
    let run = api.backend.ledger().job(parent.run)?;
    let workflow = super::definition(api, &run.spec).ok()?;
    let step = &workflow.steps[workflow.position(&parent.step).ok()?];

    let own = given_before(api, &run, &workflow, step).first().map(|approval| (run.id, approval.name.clone()));
    own.or_else(|| given_above(api, &run))
}

#[cfg(test)]
mod tests {
    use super::*;
    use relais_protocol::access::token::Person;

    #[test]
    fn a_person_answers_by_name_or_by_group() {
        let by = vec!["audit".to_owned(), "group:finance".to_owned()];
        let approval = Approval {
            text: String::new(),
            by,
            groups: vec!["finance".to_owned()],
            not_by: vec!["starter".to_owned()],
        };
        let may_answer = |name: &str, group: &str| {
            let mut caller = Caller { name: name.to_owned(), ..Caller::unnamed([127, 0, 0, 1].into()) };
            caller.details.person = Some(Person { subject: String::new(), groups: vec![group.to_owned()] });
            approval.check(&caller, "sign").is_ok()
        };

        assert!(may_answer("member", "finance") && may_answer("audit", "sales"));
        assert!(
            !may_answer("member", "audit")
                && !may_answer("group:finance", "sales")
                && !may_answer("starter", "finance")
        );
    }
}
