//! The parts of a definition that name other workflows, and the steps that wait without a worker.

use relais_protocol::time::parse_duration_ms;
use relais_spec::json::Json;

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

/// Returns the payload of a wait. A value that is no map is short for the field `short_for`, as in `wait: 5m`.
pub(super) fn payload(work: &Json, short_for: &str) -> Json {
    if !work.is_map() {
        return Json::map([(short_for, work.clone())]);
    }

    // A longer timeout does not make it other work.
    Json::map(work.members().filter(|(field, _)| field != "timeout"))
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
