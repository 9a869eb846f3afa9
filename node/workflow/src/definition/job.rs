//! The job of a step, as far as it is the same for all kinds: its fields come from the step and from the defaults.

use super::step_fields::{JobFields, StepFields};
use crate::expression::template::Place;
use relais_formats::{ProgramFields, Record};
use relais_protocol::jobs::file::JobFile;
use relais_protocol::jobs::kind::JobKind;
use relais_spec::description::{Change, Context, Field, job};
use relais_spec::json::Json;
use std::collections::{BTreeMap, HashSet};

/// Returns the fields of jobs and programs that a step or the defaults can have.
pub(crate) fn fields_in(context: Context) -> impl Iterator<Item = &'static Field> {
    ProgramFields::fields().iter().chain(job::FIELDS.iter()).filter(move |field| field.refusal(context).is_none())
}

/// The part of the cluster that does the work of a step.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Work {
    /// A worker runs a job of this kind.
    Worker(JobKind),
    /// The dispatcher ends a job whose kind has this name.
    Dispatcher(&'static str),
}

impl Work {
    pub(super) fn job_kind(self) -> Option<JobKind> {
        if let Self::Worker(kind) = self { Some(kind) } else { None }
    }
}

/// Which expressions may stand at a place in a job. A free value must not choose what runs, where, or with which rights.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Expressions {
    /// Any.
    Free(Place),
    /// Those whose values the author has listed, in `vars` or in the `choices` of parameters.
    Listed(Place),
    /// None, for this reason.
    Refused(&'static str),
}

impl Expressions {
    pub(super) const NONE: Self = Self::Refused(
        "can't contain an expression, because this field controls what runs, where it runs, or what permissions it has",
    );
    pub(super) const IN_SECRET: Self = Self::Refused("a secret reference can't contain an expression");

    pub(super) fn beside_payload(path: &[&str]) -> Self {
        match path {
            ["name" | "share"] | ["labels", _] | ["concurrency" | "unique", "key"] => Self::Free(Place::Text),
            ["metadata", _, ..] => Self::Free(Place::Json),
            ["timeout" | "priority"] | ["requires", "memory" | "cpu" | "slots" | "resources", ..] => {
                Self::Listed(Place::Json)
            }
            ["requires", "labels", ..] => Self::Listed(Place::Text),
            _ => Self::NONE,
        }
    }

    /// Returns how a run puts a value there. A stored version may have an expression that today's checks refuse.
    pub(crate) fn place(self) -> Place {
        match self {
            Self::Free(place) | Self::Listed(place) => place,
            Self::Refused(_) => Place::Text,
        }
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
    /// Takes a whole job apart.
    pub(crate) fn from_json(job: &Json) -> Self {
        let rest = Json::map(job.members().filter(|(field, _)| field != "payload" && field != "files"));
        Self { payload: job.get("payload"), files: job.member("files"), rest }
    }

    /// Returns its fields beside the payload.
    pub(crate) fn fields(&self) -> JobFields {
        JobFields::of(self.rest.clone())
    }

    /// Returns the whole job.
    pub(crate) fn into_json(self) -> Json {
        let files = self.files.map(|files| ("files".into(), files));
        Json::map(self.rest.members().chain(files).chain([("payload".into(), self.payload)]))
    }
}

/// A job that still lacks its payload.
pub(crate) struct Draft<'a> {
    /// The fields of the step.
    pub(super) own: &'a StepFields,
    defaults: &'a StepFields,
    /// The fields of the job so far.
    pub(super) fields: BTreeMap<&'static str, Json>,
}

impl<'a> Draft<'a> {
    pub(super) fn new(own: &'a StepFields, defaults: &'a StepFields, done_by: Work) -> Self {
        let kind = match done_by {
            Work::Worker(kind) => kind.name(),
            Work::Dispatcher(name) => name,
        };
        let mut draft = Self { own, defaults, fields: BTreeMap::from([("kind", kind.into())]) };

        for field in job::FIELDS.iter().filter(|field| field.fits(done_by.job_kind())) {
            let value = draft.value_of(field);
            draft.fields.extend(value.map(|value| (field.name, value)));
        }
        draft
    }

    fn value_of(&self, field: &Field) -> Option<Json> {
        let given = |fields: &StepFields, context| {
            if field.refusal(context).is_none() { fields.json().given(field.name) } else { None }
        };
        // The files of a job are placed in its private folder.
        let has_no_folder = field.name == self.own.job.files.name() && self.own.job.cwd.is_given();
        let default = if has_no_folder { None } else { given(self.defaults, Context::Defaults) };

        match (default, given(self.own, Context::Step)) {
            (Some(default), Some(own)) if field.is_merged_by(Change::Step) => Some(merged(&default, &own)),
            (default, own) => own.or(default),
        }
    }

    /// Returns the payload that runs a command.
    pub(super) fn program(&self, command: Json) -> Json {
        let others = ProgramFields::fields().iter().filter_map(|field| Some((field.name, self.value_of(field)?)));
        Json::map(others.chain([("command", command)]))
    }

    pub(super) fn finish(mut self, payload: Json) -> WrittenJob {
        WrittenJob { payload, files: self.fields.remove("files"), rest: Json::map(self.fields) }
    }
}

/// Joins two maps, or two lists of files. Of two members or files with one name, the step's own counts.
pub(super) fn merged(default: &Json, own: &Json) -> Json {
    if default.is_map() && own.is_map() {
        Json::map(default.members().chain(own.members()))
    } else if default.is_list() && own.is_list() {
        // All sets have the same path. The node that places their files lets the later ones win.
        let paths =
            own.items().map(|file| file.get("path")).filter(|path| path.as_str().as_deref() != Some(JobFile::SET_PATH));
        let replaced: HashSet<String> = paths.map(|path| path.to_string()).collect();
        Json::list(default.items().filter(|file| !replaced.contains(file.get("path").text())).chain(own.items()))
    } else {
        own.clone()
    }
}
