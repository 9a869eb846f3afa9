//! Judges whether the data of a copy has arrived. A run also succeeds if its merge was skipped, or was allowed to fail.
//!
//! If the text of some steps shows that they merge the staging table, those decide. Otherwise any later step may be the merge.

use crate::definition::params;
use crate::definition::{Need, Step, StepKind, Workflow};
use crate::expression::template::paths_in;
use crate::run::state::{Progress, Source, StepState, each_job_of};
use crate::run::versions::Versions;
use relais_protocol::job::Job;
use relais_spec::json::Json;

/// The kind of value that decides whether a step runs. Later variants weigh more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    None,
    /// A result, as in "if there are bad rows".
    Data,
    Other,
    /// A boolean parameter that does not have its default, such as `dry=true`.
    Switch,
}

/// A step after the copy, in the same run or in a child.
struct Later {
    name: String,
    progress: Progress,
    is_merge: bool,
    condition: Condition,
}

struct Search<'a, S> {
    source: &'a S,
    versions: &'a Versions,
    /// The steps that fill staging tables with the data.
    loads: Vec<&'a Step>,
    found: Vec<Later>,
}

impl<S: Source> Search<'_, S> {
    fn add(&mut self, workflow: &Workflow, run: &Job, step: &Step) -> Result<(), String> {
        if step.kind.is_for_people() || step.needs.iter().any(|(_, need)| *need == Need::Failed) {
            return Ok(());
        }

        let progress_of = |step: &Step| StepState::read(&self.source.ledger(), run, step).progress;
        let progress = progress_of(step);
        if step.kind == StepKind::Child && progress == Progress::Succeeded {
            let source = self.source;
            return each_job_of(source, run, step, |call| {
                let child = call.child_id().and_then(|id| source.ledger().job(id));
                let Some(child) = child else { return Ok(()) };
                let called = self.versions.of(source, &child.spec)?;
                called.steps.iter().try_for_each(|step| self.add(&called, &child, step))
            });
        }

        let is_merge = self.loads.iter().any(|load| step.merges_target_of(load));
        if step.cleans_up() && !is_merge {
            return Ok(());
        }

        // A step is also skipped by the condition of a step before it.
        let earlier =
            workflow.steps.iter().zip(&step.before).filter_map(|(other, is_before)| is_before.then_some(other));
        let skipped =
            earlier.filter(|other| other.has_condition() && matches!(progress_of(other), Progress::Skipped(_)));
        let conditions = skipped.chain([step]).map(|one| condition_of(workflow, run, one));
        let condition = conditions.max().unwrap_or(Condition::None);
        self.found.push(Later { name: step.name.clone(), progress, is_merge, condition });
        Ok(())
    }
}

fn condition_of(workflow: &Workflow, run: &Job, step: &Step) -> Condition {
    let Some(written) = step.own.given("if") else { return Condition::None };
    let values = params::stored(&run.spec);
    let is_switched = |name: &String| {
        let default = workflow.params.iter().find(|param| param.name == *name).and_then(|param| param.default.as_ref());
        values.get(name).as_bool().is_some_and(|value| default.and_then(Json::as_bool) != Some(value))
    };

    let of_path = |path: Vec<String>| match path[0].as_str() {
        "steps" => Condition::Data,
        "params" if path.get(1).is_some_and(is_switched) => Condition::Switch,
        _ => Condition::Other,
    };
    paths_in(&written).into_iter().map(of_path).max().unwrap_or(Condition::Other)
}

/// Says why the data of the copy at this position may not have arrived, although all steps of its run have ended well.
pub(super) fn doubt(
    source: &impl Source,
    versions: &Versions,
    workflow: &Workflow,
    run: &Job,
    at: usize,
) -> Result<Option<String>, String> {
    if run.role().scheduled().is_none() {
        return Ok(Some("this run has only tried a file".to_owned()));
    }

    let own_loads = workflow.staging_steps().into_iter().filter(|load| *load == at || workflow.steps[*load].before[at]);
    let mut search =
        Search { source, versions, loads: own_loads.map(|load| &workflow.steps[load]).collect(), found: Vec::new() };
    for step in workflow.order.iter().map(|later| &workflow.steps[*later]).filter(|step| step.before[at]) {
        search.add(workflow, run, step)?;
    }

    let mut steps = search.found;
    let knows_merges = steps.iter().any(|step| step.is_merge);
    let is_load = |step: &Later| search.loads.iter().any(|load| load.name == step.name);
    if let Some(failed) =
        steps.iter().find(|step| step.progress == Progress::Failed && (step.is_merge || !knows_merges || is_load(step)))
    {
        return Ok(Some(format!("`{}` has failed", failed.name)));
    }
    steps.retain(|step| step.is_merge || !knows_merges);

    let (done, skipped): (Vec<&Later>, Vec<&Later>) =
        steps.iter().partition(|step| step.progress == Progress::Succeeded);
    // One of two branches has run, such as the full or the daily merge.
    let has_other_branch = knows_merges && done.iter().any(|step| step.condition > Condition::Data);
    let is_missed = |step: &&&Later| match step.condition {
        _ if done.is_empty() => true,
        Condition::Data => false,
        Condition::Switch => !has_other_branch,
        Condition::None | Condition::Other => knows_merges && !has_other_branch,
    };
    Ok(skipped.iter().find(is_missed).map(|step| format!("`{}` was skipped", step.name)))
}
