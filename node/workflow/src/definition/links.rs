//! The parts of a definition that name other workflows, and the steps that wait without a worker.

use crate::template::Place;
use relais_protocol::time::parse_duration_ms;
use relais_spec::json::Json;

/// The fields of a job that also mean something for a wait.
pub(crate) const OF_WAIT: [&str; 4] = ["name", "queue", "labels", "metadata"];

/// A step that needs no worker. A `wait` for a file is none of these, because a worker looks for the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wait {
    /// It starts a child of the workflow with this name.
    Child(String),
    /// It waits for a run of the workflow with this name.
    Run(String),
    /// It waits for a duration, or until a time.
    Time,
}

impl Wait {
    /// Reads the fields of a step.
    pub(crate) fn of(own: &Json) -> Option<Self> {
        let name_in = |field: &str| payload(own).get(field).as_str().unwrap_or_default().into_owned();
        if own.given("workflow").is_some() {
            return Some(Self::Child(name_in("name")));
        }

        let wait = own.given("wait")?;
        if wait.given("file").is_some() {
            return None;
        }
        Some(if wait.given("workflow").is_some() { Self::Run(name_in("workflow")) } else { Self::Time })
    }

    /// Returns the kind of its job.
    pub(crate) fn job_kind(&self) -> &'static str {
        if let Self::Child(_) = self { "child" } else { "wait" }
    }
}

/// Returns the payload of a wait, with the short forms `workflow: NAME` and `wait: DURATION` written out.
pub(crate) fn payload(own: &Json) -> Json {
    let (work, short_for) = own.given("workflow").map_or_else(|| (own.get("wait"), "duration"), |work| (work, "name"));
    if !work.is_map() {
        return Json::map([(short_for, work)]);
    }

    // A longer timeout does not make it other work.
    Json::map(work.members().filter(|(field, _)| field != "timeout"))
}

/// Returns the kind of a place in the job of a wait, if it is meant for values.
pub(crate) fn place(kind: &str, path: &[&str]) -> Option<Place> {
    match (kind, path) {
        ("workflow", ["payload", "params", ..]) => Some(Place::Json),
        ("wait", ["payload", "duration" | "until" | "time" | "shift"]) => Some(Place::Text),
        _ => None,
    }
}

/// Reads a duration. A plain number is in seconds.
pub(crate) fn duration_ms(value: &Json) -> Result<u64, String> {
    parse_duration_ms(&value.as_str().unwrap_or(value.text().into())).map_err(|why| why.to_string())
}

/// The field `on.after`.
#[derive(Debug, Default)]
pub(crate) struct After {
    pub(crate) workflows: Vec<String>,
    pub(crate) params: Json,
}

impl After {
    /// Also reads the short forms `after: NAME` and `after: [NAME]`.
    pub(crate) fn read(given: &Json) -> Self {
        let names = Self::names_in(given);
        let workflows = names.items().filter_map(|name| Some(name.as_str()?.into_owned())).collect();
        Self { workflows, params: given.get("params") }
    }

    pub(crate) fn names_in(given: &Json) -> Json {
        let names = if given.is_map() { given.get("workflows") } else { given.clone() };
        if names.is_string() { Json::list([names]) } else { names }
    }
}
