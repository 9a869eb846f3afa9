//! Describes the fields of a workflow and of its steps. See [`relais_spec::description`].

use crate::definition::StepKind;
use crate::definition::job::fields_in;
use crate::definition::script::SHELLS;
use relais_protocol::group::MEMBERS_MAX;
use relais_spec::description::types::{
    choice, duration, either, flag, integer, json, json_object, like, list, map, name, one_or_more, or_secret, plain,
    record, text, texts,
};
use relais_spec::description::{Context, Field, Type, copy, documents, job};
use relais_spec::schema;
use std::sync::LazyLock;

/// A workflow.
pub static WORKFLOW: LazyLock<Type> = LazyLock::new(|| {
    let store = record(vec![
        Field::new("connection", text(), "The connection of the store.").required(),
        Field::new("path", text(), "The folder in it."),
    ]);
    let defaults = record(job_fields(Context::Defaults).chain([shell()]).collect());

    record(vec![
        Field::new("workflow", name(), "Its name."),
        Field::new("description", text(), "What it is for."),
        Field::new("vars", plain("object"), "The values of `vars.NAME`. `relais apply` adds those of relais.yaml."),
        Field::new("params", by_name(like::<schema::ParamSpec>(), "_"), "The values that each run can choose."),
        Field::new("on", starts(), "The triggers, which start it without a person."),
        documents::overlap(),
        job::alert(),
        Field::new("timeout", duration(), "A run is stopped after this time."),
        Field::new("result", json(), "The value that a run returns to other workflows."),
        Field::new("keep_in", either(vec![text(), store]), "The store for large artifacts."),
        Field::new("defaults", defaults, "Fields for all steps that can have them."),
        Field::new("steps", by_name(step(), "_-"), "The steps, by name.").required(),
    ])
    .named("WorkflowSpec", "A workflow: see the manual.")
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
            field.about = "The number of retries after a failed attempt, or a whole retry policy.";
        }
        field
    })
}

fn condition() -> Type {
    either(vec![plain("string"), flag()])
}

fn shell() -> Field {
    Field::new(
        "shell",
        choice(&SHELLS),
        "The program for `run`; `sh` by default. Only `bash` notices a failure before a pipe.",
    )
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
    let need = choice(&["succeeded", "failed", "finished", "not_failed", "ran"]);
    let items = either(vec![plain("string"), list(json())]);

    let mut fields = of_kinds();
    fields.extend([
        Field::new("description", text(), "What the step is for."),
        Field::new("needs", either(vec![one_or_more(), map(need)]), "The steps before it, and how each must end."),
        Field::new("if", condition(), "An expression. If it is false, the step is skipped."),
        Field::new("for_each", items, "A list. The step has a job for each `item`."),
        Field::new("parallel", integer(1..=MEMBERS_MAX), "How many items run at a time."),
        Field::new("max_failures", integer(0..=MEMBERS_MAX), "How many items may fail; none by default."),
        Field::new("allow_failure", flag(), "The run can succeed although this step fails."),
        Field::new("keep", one_or_more(), "The artifacts: files, folders and patterns that later steps get."),
        Field::new("allowed_names", texts(), "The tables and columns that its expressions may name, like `sales.*`."),
        shell(),
        Field::new(
            "without_approval",
            flag(),
            "The step is meant to start also if an approval before it is not given.",
        ),
    ]);
    fields.extend(job_fields(Context::Step));

    record(fields).named("StepSpec", &format!("A step. It has exactly one of `{}`.", StepKind::names().join("`, `")))
}

fn params() -> Field {
    Field::new("params", json_object(), "The values of the parameters in these runs.")
}

fn starts() -> Type {
    let schedule = record([documents::timing(), vec![params()]].concat());
    let webhook = record(vec![
        Field::new("secret", or_secret(text()), "The secret that signs the requests."),
        Field::new("if", condition(), "An expression on `body` and `headers`. If it is false, no run starts."),
        params(),
    ]);
    let followed = record(vec![
        Field::new("workflow", text(), "Its name.").required(),
        Field::new("shift", plain("string"), "With `-1d`, its run of the day before counts."),
        Field::new("params", either(vec![json_object(), plain("string")]), "The parameters of that run, or `any`."),
    ]);
    let workflows = either(vec![text(), list(either(vec![text(), followed]))]);
    let after = record(vec![Field::new("workflows", workflows.clone(), "The workflows to follow."), params()]);

    record(vec![
        Field::new("schedule", either(vec![like::<schema::Cron>(), schedule]), "Its times, as those of a schedule."),
        Field::new("webhook", webhook, "Signed requests to `/v1/hooks/NAME` start it."),
        Field::new("files", watched_folder(), "Each new file in this folder starts a run."),
        Field::new("after", either(vec![workflows, after]), "It starts when all of these workflows have succeeded."),
    ])
}

fn watched_folder() -> Type {
    let deadlines = vec![
        Field::new("by", like::<schema::Cron>(), "A new file must have come by each of these times."),
        Field::new("within", duration(), "A new file must come within this time after the last one, or before `by`."),
    ];
    let expect = record([deadlines, documents::calendar()].concat());

    let own = vec![
        Field::new("connection", text(), "The connection of the store.").required(),
        Field::new("path", text(), "The folder in it."),
        Field::new("recursive", flag(), "Whether the folders in it count, too; by default they do."),
        Field::new("every", duration(), "The pause between two scans; 1m by default."),
        Field::new("quiet", duration(), "A file must stay unchanged so long: 30s by default, 10m at most."),
        Field::new("expect", expect, "Alerts if no new file has come."),
        Field::new("param", text(), "The parameter that gets the path of the file; `file` by default."),
        params(),
    ];
    record([own, copy::filter()].concat())
}
