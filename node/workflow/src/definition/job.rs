//! The job of a step: puts it together from the step and the defaults, and knows how a value is put into each of its places.

use super::links::{self, Wait};
use super::script::Script;
use super::{data, file_wait};
use crate::template::Place;
use relais_protocol::spec::{COPY, MESSAGE};
use relais_protocol::workflow::APPROVAL;
use relais_spec::json::Json;
use serde_json::json;
use std::collections::{BTreeMap, HashSet};

/// The fields that say what a step does. It has exactly one of them.
pub(crate) const KINDS: [&str; 10] =
    ["run", "command", "http", "copy", "sql", "task", "approval", "message", "wait", "workflow"];
/// The fields that go into the payload of a process.
pub(crate) const OF_PROCESS: [&str; 9] =
    ["env", "cwd", "stdin", "user", "umask", "background", "image", "mounts", "shm_size"];
/// The fields of a job.
pub(crate) const OF_JOB: [&str; 20] = [
    "name",
    "queue",
    "labels",
    "metadata",
    "priority",
    "files",
    "delay",
    "run_at",
    "expires_at",
    "timeout",
    "grace",
    "retry",
    "on_disconnect",
    "unique",
    "share",
    "concurrency",
    "requires",
    "placement",
    "notify",
    "array",
];

/// So often a message is tried unless its step has `retry`.
const MESSAGE_ATTEMPTS: u16 = 6;

/// Returns whether a step of this kind can have a field.
pub(crate) fn fits(kind: &str, field: &str) -> bool {
    match field {
        "grace" => ["run", "command", "copy"].contains(&kind),
        _ if field == "files" || OF_PROCESS.contains(&field) => ["run", "command"].contains(&kind),
        _ => kind != APPROVAL || OF_JOB[..4].contains(&field),
    }
}

/// The job of a step, as a client would submit it.
pub(crate) struct WrittenJob {
    pub(crate) payload: Json,
    /// Their paths are names, whatever they look like. So they have no expressions.
    pub(crate) files: Option<Json>,
    /// The map of its other fields.
    pub(crate) rest: Json,
}

impl WrittenJob {
    pub(super) fn assemble(kind: &str, own: &Json, defaults: &Json) -> Self {
        let work = own.get(kind);
        let called = if kind == "task" { called_task(&work) } else { None };
        let wait = Wait::of(own);
        let mut payload = match kind {
            _ if wait.is_some() => links::payload(own),
            "run" => Json::map([("command", Script::read(own, defaults).command())]),
            "command" => Json::map([("command", work.clone())]),
            APPROVAL => approval_payload(&work),
            COPY => data::copy_payload(&work),
            "message" => message_payload(&work),
            "wait" if file_wait::is_one(own) => file_wait::payload(own),
            _ if called.is_some() => Json::map(work.members().filter(|(field, _)| field != "name")),
            _ => work.clone(),
        };

        let job_kind = match kind {
            "run" | "command" => "exec",
            "task" => "external",
            "message" => MESSAGE,
            "wait" if file_wait::is_one(own) => COPY,
            other => wait.as_ref().map_or(other, |wait| wait.job_kind()),
        };
        let mut fields = BTreeMap::from([("kind", Json::from(job_kind))]);
        fields.extend(own.given("alert").map(|rule| ("alert", rule)));
        if kind == APPROVAL {
            fields.insert("timeout", work.get("timeout"));
        }

        let is_of_job = |field: &&str| if wait.is_some() { links::OF_WAIT.contains(field) } else { fits(kind, field) };
        for field in OF_PROCESS.into_iter().chain(OF_JOB).filter(is_of_job) {
            // The files of a job are placed in its private folder.
            let has_no_folder = field == "files" && own.given("cwd").is_some();
            let default = if has_no_folder { None } else { defaults.given(field) };
            match merged(field, default, own.given(field)) {
                Some(value) if OF_PROCESS.contains(&field) => payload = payload.with(field, value),
                Some(value) => drop(fields.insert(field, value)),
                None => {}
            }
        }

        if file_wait::is_one(own) {
            fields.extend([("retry", file_wait::retry(own)), ("timeout", file_wait::LOOK_TIMEOUT.into())]);
        }
        if kind == "message" {
            let usual = Json::of(&json!({"max_attempts": MESSAGE_ATTEMPTS, "jitter": "none"}));
            let retry = merged("retry", Some(usual), fields.remove("retry"));
            fields.extend(retry.map(|retry| ("retry", retry)));
        }

        if let Some(name) = called {
            let requires = fields.entry("requires").or_default();
            if requires.is_null() || requires.is_map() {
                *requires = requires.with("task", name);
            }
        }
        Self { payload, files: fields.remove("files"), rest: Json::map(fields) }
    }

    /// Returns the whole job.
    pub(crate) fn into_json(self) -> Json {
        let files = self.files.map(|files| ("files".into(), files));
        Json::map(self.rest.members().chain(files).chain([("payload".into(), self.payload)]))
    }
}

fn approval_payload(work: &Json) -> Json {
    let always = ["text", "by"].map(|field| (field, work.get(field)));
    Json::map(always.into_iter().chain(work.given("exclude_starter").map(|value| ("exclude_starter", value))))
}

/// A single file to attach needs no list.
fn message_payload(work: &Json) -> Json {
    let attach = work.get("attach");
    if attach.is_string() { work.with("attach", Json::list([attach])) } else { work.clone() }
}

/// Returns the task that a step calls, as `task: NAME` or as `task: {name, args, kwargs}`. Any other map is a payload.
fn called_task(work: &Json) -> Option<Json> {
    let is_call = work.members().all(|(field, _)| ["name", "args", "kwargs"].contains(&&*field));
    let name = if work.is_map() && is_call { work.get("name") } else { work.clone() };
    name.is_string().then_some(name)
}

/// A step adds its own files, variables and labels to the defaults, and changes single fields of `retry` and `requires`.
fn merged(field: &str, default: Option<Json>, own: Option<Json>) -> Option<Json> {
    let (Some(default), Some(own)) = (&default, &own) else { return own.or(default) };
    Some(match field {
        "files" if default.is_list() && own.is_list() => {
            let replaced: HashSet<String> = own.items().map(|file| file.get("path").to_string()).collect();
            Json::list(default.items().filter(|file| !replaced.contains(file.get("path").text())).chain(own.items()))
        }
        "env" | "labels" | "retry" | "requires" if default.is_map() && own.is_map() => {
            Json::map(default.members().chain(own.members()))
        }
        _ => own.clone(),
    })
}

/// Returns the place in the step for a place in its job.
pub(super) fn pointer_in_step(kind: &str, pointer: &str) -> String {
    let Some(rest) = pointer.strip_prefix("/payload") else {
        return if kind == APPROVAL && pointer == "/timeout" {
            format!("/{kind}{pointer}")
        } else if kind == "task" && pointer == "/requires/task" {
            "/task".to_owned()
        } else {
            pointer.to_owned()
        };
    };
    match kind {
        "run" if rest.starts_with("/command") => "/run".to_owned(),
        "run" | "command" => rest.to_owned(),
        "wait" if rest.starts_with("/wait") => file_wait::pointer_in_step(&rest["/wait".len()..]),
        _ => format!("/{kind}{rest}"),
    }
}

/// Returns the kind of a place in a job, if it is meant for values.
pub(crate) fn place(kind: &str, path: &[&str]) -> Option<Place> {
    if let Some(place) = data::place(kind, path).or_else(|| links::place(kind, path)) {
        return Some(place);
    }
    match (kind, path) {
        ("command", ["payload", "command", _]) => Some(Place::Text),
        ("http", ["payload", "url"]) | ("copy", ["payload", "from" | "to", "url"]) => Some(Place::Url),
        ("copy", ["payload", "from" | "to", "path"]) => Some(Place::Path),
        ("copy", ["payload", "from", "include" | "exclude", _]) => Some(Place::Pattern),
        ("wait", ["payload", "wait", "path"]) | ("message", ["payload", "attach", _]) => Some(Place::PathPattern),
        ("message", ["payload", "text" | "subject"]) => Some(Place::Text),
        // A map in one of these places could be the name of a secret.
        (_, ["payload", "env" | "headers", _] | ["payload", "stdin"])
        | ("task", ["payload", "env" | "headers" | "url"]) => Some(Place::Text),
        (_, ["payload", "env" | "headers" | "stdin" | "url", _, ..]) => None,
        ("http", ["payload", "body", ..]) | ("task", ["payload", ..]) | (_, ["metadata", _, ..]) => Some(Place::Json),
        (APPROVAL, ["payload", "text"])
        | (_, ["name" | "share"] | ["labels", _] | ["concurrency" | "unique", "key"]) => Some(Place::Text),
        _ => None,
    }
}

/// Returns the kind of any place in a job, also of one that only parameters with `choices` may decide.
pub(crate) fn place_at_run(kind: &str, path: &[&str]) -> Place {
    match (kind, path) {
        (_, ["timeout" | "priority"] | ["requires", "memory" | "cpu" | "slots" | "resources", ..])
        | ("message", ["payload", "to"]) => Place::Json,
        _ => place(kind, path).unwrap_or(Place::Text),
    }
}
