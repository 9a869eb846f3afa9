//! A step with `task`: a job for an external worker.

use super::Kind;
use crate::definition::job::{Draft, Expressions, Work};
use crate::expression::template::Place;
use relais_protocol::jobs::kind::JobKind;
use relais_spec::description::Field;
use relais_spec::description::types::{either, json_object, plain};
use relais_spec::json::Json;

pub(super) struct Task;

impl Kind for Task {
    fn field(&self) -> Field {
        let about = "Runs a task on an external worker. Accepts a task name, a map of `name`, `args` and `kwargs`, or \
            any other payload.";
        Field::new("task", either(vec![plain("string"), json_object()]), about)
    }

    fn work(&self) -> Work {
        Work::Worker(JobKind::External)
    }

    fn expressions(&self, path: &[&str]) -> Expressions {
        match path {
            // A map in one of these places could be the reference to a secret.
            ["env" | "headers" | "stdin" | "url"] | ["env" | "headers", _] => Expressions::Free(Place::Text),
            ["env" | "headers" | "stdin" | "url", _, ..] => Expressions::IN_SECRET,
            _ => Expressions::Free(Place::Json),
        }
    }

    fn pointer(&self, in_job: &str) -> Option<String> {
        (in_job == "/requires/task").then(|| "/task".to_owned())
    }
}

pub(crate) fn payload(work: &Json, job: &mut Draft<'_>) -> Json {
    let Some(name) = called_task(work) else { return work.clone() };

    let requires = job.fields.entry("requires").or_default();
    // Any other value stays, so that the checks of the job refuse it.
    if requires.is_null() || requires.is_map() {
        *requires = requires.with("task", name);
    }
    Json::map(work.members().filter(|(field, _)| field != "name"))
}

/// Returns the task that a step calls, as `task: NAME` or as `task: {name, args, kwargs}`. Any other map is a payload.
fn called_task(work: &Json) -> Option<Json> {
    let is_call = work.members().all(|(field, _)| ["name", "args", "kwargs"].contains(&&*field));
    let name = if work.is_map() && is_call { work.get("name") } else { work.clone() };
    name.is_string().then_some(name)
}
