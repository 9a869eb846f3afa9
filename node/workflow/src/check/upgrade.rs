//! Finds the parts of a definition that version 0.6.0 would refuse, or would ignore in silence.

use super::choices::Variants;
use super::places::JobPlaces;
use crate::definition::{Need, Step, Workflow, Written, data};
use crate::expression::Expr;
use crate::template::each_expression;
use relais_spec::json::Json;

/// The pointers of those parts.
#[derive(Debug)]
pub struct NewerParts {
    /// The first field that needs [`relais_protocol::feature::Feature::WorkflowOptions`].
    pub field: Option<String>,
    /// The first field that needs [`relais_protocol::feature::Feature::Pipelines`].
    pub of_pipelines: Option<String>,
    /// The scripts whose line with `#!` that version takes for a comment.
    pub scripts: Vec<String>,
}

impl NewerParts {
    pub(super) fn of(workflow: &Workflow, written: &Written) -> Self {
        let steps = workflow.steps.iter();
        let not_for_sh = steps.filter(|step| step.script().is_some_and(|script| script.program() != "sh"));
        let scripts = not_for_sh.map(|step| format!("/steps/{}/run", step.name)).collect();
        Self { field: first_field(workflow, written), of_pipelines: first_of_pipelines(workflow, written), scripts }
    }
}

fn first_field(workflow: &Workflow, written: &Written) -> Option<String> {
    let of_workflow = [
        ("/overlap", !written.overlap.is_null()),
        ("/on/schedule/overlap", workflow.times.has_only_overlap()),
        ("/on/webhook/if", written.on.get("webhook").given("if").is_some()),
        ("/on/webhook/params", workflow.hook.as_ref().is_some_and(|hook| hook.reads_headers())),
        ("/on/files/recursive", written.on.get("files").given("recursive").is_some()),
        ("/on/files/expect", workflow.expected_file.is_some()),
        ("/defaults/shell", written.defaults.given("shell").is_some()),
        ("/defaults/mounts", written.defaults.given("mounts").is_some()),
        ("/defaults/shm_size", written.defaults.given("shm_size").is_some()),
    ];
    if let Some((pointer, _)) = of_workflow.into_iter().find(|(_, is_used)| *is_used) {
        return Some(pointer.to_owned());
    }

    workflow.steps.iter().find_map(|step| {
        let needs_ran = step.needs.iter().any(|(_, need)| *need == Need::Ran);
        let given = ["shell", "without_approval", "mounts", "shm_size", "alert"]
            .into_iter()
            .find(|field| step.own.given(field).is_some());
        let is_up_to_image = step.own.given("command").is_some_and(|words| words.items().next().is_none());
        let given = given.or(is_up_to_image.then_some("command"));
        given.or(needs_ran.then_some("needs")).map(|field| format!("/steps/{}/{field}", step.name))
    })
}

fn first_of_pipelines(workflow: &Workflow, written: &Written) -> Option<String> {
    let of_workflow = [
        ("/vars", !written.vars.is_null()),
        ("/timeout", !written.timeout.is_null()),
        ("/result", !written.result.is_null()),
        ("/on/after", written.on.given("after").is_some()),
        ("/keep_in", !written.keep_in.is_null()),
        ("/on/webhook", has_newer_expression(&written.on)),
        ("/defaults", has_newer_expression(&written.defaults)),
    ];
    if let Some((pointer, _)) = of_workflow.into_iter().find(|(_, is_used)| *is_used) {
        return Some(pointer.to_owned());
    }
    workflow.steps.iter().find(|step| needs_pipelines(step)).map(|step| format!("/steps/{}", step.name))
}

fn needs_pipelines(step: &Step) -> bool {
    ["message", "wait", "sql", "workflow"].contains(&step.kind)
        || step.own.get("http").member("result").is_some()
        || step.own.get("approval").given("exclude_starter").is_some()
        || step.written_job().rest.given("share").is_some()
        || data::newer_field(&step.own).is_some()
        || has_newer_expression(&step.own)
        || Variants::of(step).first_pointer().is_some()
        || JobPlaces::of(step, &step.written_job().payload).has_chosen_argument
}

fn has_newer_expression(value: &Json) -> bool {
    let is_newer = |inner: &Expr| {
        inner.is_date_filter() || inner.is_name("vars") || inner.path().is_some_and(|path| path == ["run", "time_zone"])
    };
    let mut is_found = false;
    each_expression(value, &mut |expression| is_found |= expression.has(is_newer));
    is_found
}
