//! Finds out what a continued run does with its children, for the preview. The dispatcher decides that anew for each child.

use crate::Api;
use relais_protocol::jobs::job::Job;
use relais_workflow::run::children;
use relais_workflow::run::rounds::{Plan, Repetition};
use relais_workflow::run::state::unfinished_children;
use relais_workflow::trials;

/// A preview looks at so many children of one step, and at so many in all. The items of a step mostly fail alike.
const OF_STEP_MAX: usize = 20;
const CHILDREN_MAX: usize = 200;

/// The next round of the children of a run, and of their children.
#[derive(Default)]
pub(super) struct ChildRounds {
    /// Each is named like `STEP.STEP_OF_CHILD`.
    pub(super) steps: Vec<Repetition>,
    pub(super) warnings: Vec<String>,
    /// The workflows of children that keep their version although a newer one is stored.
    pub(super) outdated: Vec<String>,
    children_seen: usize,
}

fn push_once(list: &mut Vec<String>, text: String) {
    if !list.contains(&text) {
        list.push(text);
    }
}

impl ChildRounds {
    pub(super) fn of(api: &Api, run: &Job, plan: &Plan, latest: Option<bool>) -> Self {
        let mut rounds = Self::default();
        rounds.add_children(api, run, plan, latest, "");
        rounds
    }

    fn add_children(&mut self, api: &Api, run: &Job, plan: &Plan, latest: Option<bool>, prefix: &str) {
        let Ok(workflow) = super::definition(api, &run.spec) else { return };
        let continuing = plan.repeated.iter().filter(|step| step.continues_children);
        for position in continuing.filter_map(|repeated| workflow.position(&repeated.step).ok()) {
            let step = &workflow.steps[position];
            for child in unfinished_children(&|| api.backend.ledger(), run, step, OF_STEP_MAX) {
                if self.children_seen == CHILDREN_MAX {
                    return;
                }
                self.children_seen += 1;
                self.add_child(api, &child, latest, &format!("{prefix}{}", step.name));
            }
        }
    }

    fn add_child(&mut self, api: &Api, child: &Job, latest: Option<bool>, path: &str) {
        let source = || api.backend.ledger();
        let plan = match children::next_round(&source, &api.versions, child, latest) {
            Ok((_, plan)) => plan,
            Err(why) => {
                return push_once(&mut self.warnings, format!("a child run of `{path}` can't be retried: {why}"));
            }
        };
        if latest.is_none()
            && !child.is_trial()
            && let Some(own) = child.role().workflow_run().map(|run| run.version)
            && api
                .backend
                .ledger()
                .workflow(&own.workflow)
                .and_then(|stored| stored.definition().version())
                .is_some_and(|stored| relais_workflow::Workflow::has_changed(&api.backend.ledger(), own, stored))
        {
            push_once(&mut self.outdated, own.workflow.clone());
        }

        let twice = api.versions.of(&source, &child.spec);
        let twice = twice.and_then(|workflow| trials::repeated_commit(&source, &api.versions, child, &workflow, &plan));
        for warning in plan.warnings.iter().chain(&twice.map_or_else(Some, |commit| Some(commit?.message))) {
            push_once(&mut self.warnings, format!("in a child run of `{path}`: {warning}"));
        }
        for repeated in &plan.repeated {
            let step = format!("{path}.{}", repeated.step);
            match self.steps.iter_mut().find(|known| known.step == step) {
                Some(known) => known.repeats_success |= repeated.repeats_success,
                None => self.steps.push(Repetition { step, ..repeated.clone() }),
            }
        }
        self.add_children(api, child, &plan, latest, &format!("{path}."));
    }
}
