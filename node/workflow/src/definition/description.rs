//! Describes the fields of a workflow and of its steps. See [`relais_spec::description`].

use crate::definition::StepKind;
use crate::definition::job::fields_in;
use crate::definition::step_fields::{StepFields, condition};
use relais_formats::{Record, ScanFields};
use relais_spec::description::types::{
    duration, either, flag, json, json_object, like, list, map, name, or_secret, plain, record, text,
};
use relais_spec::description::{Context, Field, Type, documents, job};
use relais_spec::schema;
use std::sync::LazyLock;

/// A workflow.
pub static WORKFLOW: LazyLock<Type> = LazyLock::new(|| {
    let store = record(vec![
        Field::new("connection", text(), "The storage connection.").required(),
        Field::new("path", text(), "The folder within the connection."),
    ]);
    let shell = StepFields::visible_fields().into_iter().filter(|field| field.name == "shell");
    let defaults = record(job_fields(Context::Defaults).chain(shell).collect());

    record(vec![
        Field::new("workflow", name(), "The workflow's name."),
        Field::new("description", text(), "What the workflow is for."),
        Field::new(
            "vars",
            plain("object"),
            "Variables, available as `vars.NAME`. `relais apply` adds the variables \
            from relais.yaml.",
        ),
        Field::new("params", by_name(like::<schema::ParamSpec>(), "_"), "The parameters that can be set for each run."),
        Field::new("on", starts(), "The triggers that start the workflow automatically."),
        documents::overlap(),
        job::alert(),
        Field::new("timeout", duration(), "The time limit for each run."),
        Field::new("result", json(), "The value that a run returns to other workflows."),
        Field::new("keep_in", either(vec![text(), store]), "Where to store large artifacts."),
        Field::new(
            "defaults",
            defaults,
            "Default values for step fields. Each default applies to every step that \
            supports that field.",
        ),
        Field::new("steps", by_name(step(), "_-"), "The steps, by name.").required(),
    ])
    .named("WorkflowSpec", "A workflow definition. See the documentation for details.")
    .with("example", serde_json::json!({"steps": {"hello": {"run": "echo hello"}}}))
});

/// Returns the names of the fields at a path in a workflow.
pub(crate) fn names_at(path: &[&str]) -> Vec<&'static str> {
    WORKFLOW.at(path).into_iter().flat_map(Type::fields).map(|field| field.name).collect()
}

fn by_name(value: Type, separators: &str) -> Type {
    let pattern = format!("^[a-z][a-z0-9{separators}]{{0,63}}$");
    map(value).with("propertyNames", serde_json::json!({"type": "string", "pattern": pattern}))
}

/// Returns the fields of jobs that a step or the defaults can have. There, `retry` can also be a number.
fn job_fields(context: Context) -> impl Iterator<Item = Field> {
    fields_in(context).cloned().map(|mut field| {
        if field.name == "retry" {
            field.value = either(vec![plain("integer").with("minimum", 0), field.value]);
            field.about = "The number of retries after a failed attempt, or a full retry policy.";
        }
        field
    })
}

/// Returns the fields that say what a step does. Kinds with the same name share one.
fn of_kinds() -> Vec<Field> {
    let mut fields: Vec<Field> = Vec::new();
    for field in StepKind::ALL.map(|kind| kind.module().field()) {
        match fields.iter_mut().find(|known| known.name == field.name) {
            Some(known) => known.value = either(vec![known.value.clone(), field.value]),
            None => fields.push(field),
        }
    }
    fields
}

fn step() -> Type {
    let mut fields = [of_kinds(), StepFields::visible_fields()].concat();
    fields.extend(job_fields(Context::Step));

    record(fields).named("StepSpec", &format!("A step. It has exactly one of `{}`.", StepKind::names().join("`, `")))
}

fn params() -> Field {
    Field::new("params", json_object(), "The parameter values for the triggered runs.")
}

fn starts() -> Type {
    let schedule = record([documents::timing(), vec![params()]].concat());
    let webhook = record(vec![
        Field::new("secret", or_secret(text()), "The secret that signs the requests."),
        Field::new(
            "if",
            condition(),
            "An expression that can read `body` and `headers`. If it is false, no run starts.",
        ),
        params(),
    ]);
    let followed = record(vec![
        Field::new("workflow", text(), "The workflow's name.").required(),
        Field::new(
            "shift",
            plain("string"),
            "A time offset that selects which upstream run to match. For example, `-1d` matches the previous day's run.",
        ),
        Field::new(
            "params",
            either(vec![json_object(), plain("string")]),
            "The parameters that the upstream run must \
            have, or `any`.",
        ),
    ]);
    let workflows = either(vec![text(), list(either(vec![text(), followed]))]);
    let after = record(vec![Field::new("workflows", workflows.clone(), "The upstream workflows."), params()]);

    record(vec![
        Field::new("schedule", either(vec![like::<schema::Cron>(), schedule]), "Starts runs on a schedule."),
        Field::new("webhook", webhook, "Starts a run for each signed request to `/v1/hooks/NAME`."),
        Field::new("files", watched_folder(), "Starts a run for each new file in a folder."),
        Field::new("after", either(vec![workflows, after]), "Starts a run once all of these workflows have succeeded."),
    ])
}

fn watched_folder() -> Type {
    let deadlines = vec![
        Field::new("by", like::<schema::Cron>(), "The recurring deadline by which a new file must arrive."),
        Field::new(
            "within",
            duration(),
            "The maximum time between new files. If `by` is set, this is instead the length of the arrival window that \
             ends at the deadline.",
        ),
    ];
    let expect = record([deadlines, documents::calendar()].concat());

    let own = vec![
        Field::new("recursive", flag(), "Whether to watch subfolders too; `true` by default."),
        Field::new("every", duration(), "The interval between scans; 1m by default."),
        Field::new("expect", expect, "Raises an alert if no new file arrives in time."),
        Field::new("done", text(), "The folder in the connection to which a file is moved when its run succeeds."),
        Field::new("failed", text(), "The folder to which a file is moved when its run fails. A retry reads it there."),
        Field::new("param", text(), "The parameter that receives the file's path; `file` by default."),
        params(),
    ];
    record([ScanFields::visible_fields(), own].concat())
}
