//! What the definition of a workflow means.
//!
//! This module reads the stored versions of all releases, so it must never refuse more than it does today. It refuses only
//! a text that has no meaning: a need for an unknown step, or a cycle. All other rules are in [`mod@crate::check`], which
//! sees only new definitions.
//!
//! The stored text has the hashes of the files in place of their contents. So its own hash covers the whole version.

pub mod description;
pub mod params;
pub mod vars;

pub(crate) mod action;
pub(crate) mod allowed_names;
pub(crate) mod copy_step;
pub(crate) mod data;
mod expectation;
mod graph;
pub(crate) mod inbox;
pub(crate) mod job;
pub(crate) mod kinds;
pub(crate) mod links;
pub(crate) mod script;
pub(crate) mod shell_code;
mod sql_step;
pub(crate) mod staging;
mod starts;
mod step;
pub(crate) mod step_fields;

pub use expectation::{Expectation, FileHistory};
pub use graph::Need;
pub use kinds::StepKind;
pub use starts::Hook;
pub use step::Step;

use crate::definition::copy_step::{Values, Write};
use crate::definition::inbox::Inbox;
use crate::definition::params::Param;
use crate::names::{Ordered, unknown};
use relais_core::ledger::Ledger;
use relais_formats::CopyFields;
use relais_formats::{PayloadFields, ScanFields};
use relais_protocol::feature::Feature;
use relais_protocol::jobs::file::pieces_of;
use relais_protocol::workflows::watch::Watch;
use relais_protocol::workflows::workflow::Version;
use relais_spec::fields::FieldErrors;
use relais_spec::json::Json;
use serde::{Deserialize, Serialize};
use starts::Times;

/// A definition as it is written.
#[derive(Deserialize, Serialize)]
pub(crate) struct Written {
    pub(crate) workflow: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) description: Option<String>,
    #[serde(default, skip_serializing_if = "Json::is_null")]
    pub(crate) vars: Json,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) params: Option<Ordered>,
    #[serde(default, skip_serializing_if = "Json::is_null")]
    pub(crate) on: Json,
    #[serde(default, skip_serializing_if = "Json::is_null")]
    pub(crate) overlap: Json,
    #[serde(default, skip_serializing_if = "Json::is_null")]
    pub(crate) alert: Json,
    #[serde(default, skip_serializing_if = "Json::is_null")]
    pub(crate) timeout: Json,
    #[serde(default, skip_serializing_if = "Json::is_null")]
    pub(crate) result: Json,
    #[serde(default, skip_serializing_if = "Json::is_null")]
    pub(crate) keep_in: Json,
    #[serde(default, skip_serializing_if = "Json::is_null")]
    pub(crate) defaults: Json,
    pub(crate) steps: Option<Ordered>,
}

/// A version of a workflow.
#[derive(Debug)]
pub struct Workflow {
    /// Its name.
    pub name: String,
    /// Its parameters.
    pub params: Vec<Param>,
    /// Its variables, for the expressions that also read something of a run.
    pub(crate) vars: Json,
    /// Its steps, in the order of the definition.
    pub steps: Vec<Step>,
    /// The positions of the steps, each after those that it needs.
    pub order: Vec<usize>,
    /// Whether anything in `on` can start it.
    pub has_triggers: bool,
    /// The webhook that starts it.
    pub hook: Option<Hook>,
    /// When a new file must have come.
    pub expected_file: Option<Expectation>,
    /// Set if its file trigger moves each file out of the watched directory.
    pub(crate) inbox: Option<Inbox>,
    /// Where its large kept files are stored.
    pub(crate) keep_in: Json,
    pub(crate) times: Times,
    pub(crate) after: links::After,
    /// The value that its runs return to other workflows, with its expressions.
    pub(crate) result: Json,
    /// Whether `on.files` says which folders below the watched one count.
    pub(crate) has_chosen_folders: bool,
}

impl Workflow {
    /// Reads a definition as far as it has a meaning, and adds an error for each part that has none.
    pub(crate) fn read(written: &Written, errors: &mut FieldErrors) -> Self {
        let params = written.params.iter().flat_map(|params| &params.0);
        let params: Vec<Param> = params.map(|(name, fields)| Param::read(name, fields)).collect();
        let own = written.steps.as_ref().map_or(&[][..], |steps| &steps.0);
        let inbox = Inbox::read(&written.on.get("files"));
        let filings = inbox.as_ref().map(|inbox| inbox.steps(own, &written.defaults)).unwrap_or_default();
        let values = Values { params: &params, vars: &written.vars };
        let (mut steps, order) = step::read_all(own, &filings, &written.defaults, values, errors);

        let choices = Json::map(params.iter().filter_map(|param| Some((&param.name, param.listed_values()?))));
        for step in &mut steps {
            step.choices = choices.clone();
        }

        Self {
            name: written.workflow.clone().unwrap_or_default(),
            params,
            vars: written.vars.clone(),
            inbox,
            keep_in: written.keep_in.clone(),
            steps,
            order,
            has_triggers: written.on.members().any(|(_, trigger)| !trigger.is_null()),
            hook: Hook::read(&written.on, &written.vars),
            expected_file: Expectation::read(&written.on.get("files").get("expect")),
            after: links::After::read(&written.on.get("after")),
            result: written.result.clone(),
            times: Times::read(written.on.get("schedule")),
            has_chosen_folders: ["recursive", "exclude"]
                .iter()
                .any(|field| written.on.get("files").given(field).is_some()),
        }
    }

    /// Returns the stored text of a version.
    #[must_use]
    pub fn stored_text(ledger: &Ledger, version: &Version) -> Option<Vec<u8>> {
        let pieces = (0..pieces_of(version.size)).map(|index| ledger.file_piece(version.sha256, index));
        Some(pieces.collect::<Option<Vec<_>>>()?.concat())
    }

    /// Returns whether two versions differ in more than the workflow's name.
    #[must_use]
    pub fn has_changed(ledger: &Ledger, old: &Version, new: &Version) -> bool {
        // The stored text begins with the name, which can't contain a comma.
        let after_name =
            |version| Some(Self::stored_text(ledger, version)?.splitn(2, |byte| *byte == b',').nth(1)?.to_vec());
        old != new && (old.workflow == new.workflow || after_name(old) != after_name(new))
    }

    /// Reads the stored text of a version. It applies none of the checks for new definitions.
    ///
    /// # Errors
    /// If the text has no meaning.
    pub fn load(text: &[u8]) -> Result<Self, String> {
        let unreadable = |why: String| format!("its definition can't be read: {why:.1000}");
        let written = serde_json::from_slice(text).map_err(|error| unreadable(error.to_string()))?;

        let mut errors = Vec::new();
        let workflow = Self::read(&written, &mut errors);
        if errors.is_empty() { Ok(workflow) } else { Err(unreadable(summary(errors))) }
    }

    /// Returns a field that the previous release would reject or ignore, so that it must wait for the end of an upgrade.
    #[must_use]
    pub fn newer_field(&self) -> Option<(Feature, String)> {
        let newer = |step: &Step| {
            let limits = [&step.own.parallel, &step.own.max_failures];
            let limit = limits.into_iter().find(|limit| limit.is_given() && !step.has_list());
            let of_cursor = step.copy().is_some_and(|copy| {
                let replaces_rows = copy.reads_rows && copy.write == Write::Replace && copy.has_default_commit();
                replaces_rows || copy.fields.cursor.is_given() && copy.cursor_name().is_none()
            });
            let of_table = step.copy().is_some_and(|copy| {
                let CopyFields { to, mode, .. } = &copy.fields;
                to.deleted.is_given() || to.allow_empty.is_given() || (copy.is_load() && mode.is_given())
            });
            let of_load = step.copy().and_then(|copy| copy.fields.newer_load_field());
            limit
                .map(|limit| format!("/steps/{}/{}", step.name, limit.name()))
                .or(of_table.then(|| step.pointer("/payload/to")))
                .or(of_cursor.then(|| step.pointer("/payload/cursor")))
                .or(of_load.map(|pointer| step.pointer(&format!("/payload{pointer}"))))
                .or(step.filing.map(inbox::Filing::pointer))
        };
        Some((Feature::SafeSteps, self.steps.iter().find_map(newer)?))
    }

    /// Returns whether code runs after the step at this position when nothing fails.
    pub(crate) fn has_steps_after(&self, at: usize) -> bool {
        self.steps.iter().any(|step| step.before[at] && step.needs_locks() && !step.handles_failure)
    }

    /// Returns the position of a step.
    ///
    /// # Errors
    /// Says which step may be meant.
    pub fn position(&self, name: &str) -> Result<usize, String> {
        let names = || self.steps.iter().map(|step| step.name.as_str());
        names().position(|known| known == name).ok_or_else(|| unknown("step", name, names()))
    }
}

/// Returns the folder that a stored workflow watches.
pub(crate) fn scan_of(watch: &Watch) -> Option<Box<ScanFields>> {
    let job = job::WrittenJob::from_json(&Json::parse(&watch.job).ok()?);
    if let PayloadFields::Scan(scan) = PayloadFields::of(job.payload) { Some(scan) } else { None }
}

/// Returns the first errors as one sentence.
pub(crate) fn summary(errors: FieldErrors) -> String {
    errors.iter().take(3).map(|error| format!("{}: {}", error.pointer, error.detail)).collect::<Vec<_>>().join("; ")
}
