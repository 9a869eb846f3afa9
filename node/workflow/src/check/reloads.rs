//! Checks whether a file that has started a run can start a second one: because a step puts it into the watched folder again, or
//! because the workflow now watches other files. A scan knows a file by its path below the root of the connection.

use super::watch::reads_param;
use crate::definition::inbox::as_folder;
use crate::definition::{Step, StepKind, Workflow, scan_of};
use crate::expression::template::{Place, Text};
use crate::expression::{Fuel, Scope};
use relais_formats::{Answer, CommandFields, FilterFields, Mode, Record, ScanSpec};
use relais_protocol::workflows::watch::Watch;
use relais_spec::FieldError;
use relais_spec::json::Json;
use std::collections::BTreeMap;

/// The words by which a script or a command shows that it moves or copies a file.
const MOVES: [&str; 5] = ["mv", "cp", "move", "moveto", "rename"];
const LEAVE_OUT_OLD_FILES: &str =
    "set `modified.since` to the current time to skip the existing files, or to an earlier time to include them";

/// Returns the root of the connection with a name, as a text that ends with `/`. The root of a local folder is its path.
type Roots<'a> = &'a dyn Fn(&str) -> String;

/// The folder that a workflow watches.
pub struct WatchedFolder<'a> {
    watch: &'a Watch,
    scan: ScanSpec,
    /// Its patterns, as they are written.
    patterns: FilterFields,
    root: String,
    /// The root and the path.
    place: String,
}

impl<'a> WatchedFolder<'a> {
    /// Reads what the ledger stores of `on.files`.
    #[must_use]
    pub fn of(watch: &'a Watch, roots: Roots<'_>) -> Option<Self> {
        let fields = scan_of(watch)?;
        let scan = ScanSpec::read(&fields).ok()?;
        let root = roots(&scan.connection);
        let place = format!("{root}{}", as_folder(&scan.path));
        Some(Self { watch, scan, patterns: fields.filter, root, place })
    }

    /// Returns an error for each step that puts files into it.
    #[must_use]
    pub fn errors_of_steps(&self, workflow: &Workflow, roots: Roots<'_>) -> Vec<FieldError> {
        let fuel = Fuel::default();
        let file = self.sample_file();
        let error = |step: &Step| match step.kind() {
            StepKind::Copy if self.takes(&self.target_of(step, &file, roots, &fuel)?) => {
                let detail = "this is inside the watched folder, so the copied file would trigger another run; choose \
                    another folder, or add `exclude` or `recursive: false` to `on.files`";
                Some(error_at(&step.pointer("/payload/to"), detail))
            }
            kind if kind.runs_program() && !workflow.has_chosen_folders && self.may_move_file(step) => {
                let detail = "if this step puts the file in a subfolder of the watched folder, the file will trigger \
                    another run; add `recursive: false` or `exclude` to `on.files`, or set `recursive: true` if \
                    the step doesn't do that";
                Some(error_at(&step.pointer("/payload/command"), detail))
            }
            _ => None,
        };
        workflow.steps.iter().filter_map(error).collect()
    }

    /// Returns an error if it has files that the stored version of its workflow has known under another path, or has left out.
    #[must_use]
    pub fn error_of_change(&self, before: &WatchedFolder<'_>) -> Option<FieldError> {
        if self.scan.since > before.scan.since {
            return None;
        }

        let excluded_before = before.patterns.exclude.json();
        let mut folders_left_out = excluded_before.items().filter_map(|pattern| Some(sample_name(&pattern.as_str()?)));
        let is_taken_now = |folder: String| !self.scan.filter.excludes_folder(folder.trim_matches('/'));

        let (field, cause) = if self.root != before.root {
            ("/connection", "changing the connection may cause existing files to count as new")
        } else if self.place != before.place && before.place.starts_with(&self.place) {
            (
                "/path",
                "the new path is above the previously watched folder, so more files count as new, including any \
                that were already processed and then moved here",
            )
        } else if self.place == before.place && folders_left_out.any(is_taken_now) {
            ("", "previously excluded files now count as new, even if they were already processed and then moved")
        } else {
            return None;
        };
        Some(error_at(
            &format!("/on/files{field}"),
            format!("{cause}. Each of these files would trigger a run; {LEAVE_OUT_OLD_FILES}"),
        ))
    }

    /// Returns an error for a new workflow that may be a renamed copy of the workflow `name`, which watches `other`.
    #[must_use]
    pub fn error_of_twin(&self, other: &WatchedFolder<'_>, name: &str) -> Option<FieldError> {
        let has_same_files = self.place == other.place && self.patterns.include.json() == other.patterns.include.json();
        (has_same_files && self.scan.since <= other.scan.since).then(|| {
            let cause =
                format!("this new workflow would also run for files that were already processed by workflow `{name}`");
            error_at("/on/files", format!("{cause}. If you are renaming that workflow, add `renamed_from: {name}`. Otherwise, {LEAVE_OUT_OLD_FILES}"))
        })
    }

    fn takes(&self, place: &str) -> bool {
        place.strip_prefix(&self.place).is_some_and(|name| self.scan.filter.takes(name))
    }

    /// Returns the path of a file that could start a run.
    fn sample_file(&self) -> String {
        let pattern = self.patterns.include.json().item(0).unwrap_or_default();
        let name = sample_name(&pattern.as_str().unwrap_or("*.x".into()));
        format!("{}{}", as_folder(&self.scan.path), name.trim_start_matches('/'))
    }

    /// Returns where a copy step writes in the run for a file.
    fn target_of(&self, step: &Step, file: &str, roots: Roots<'_>, fuel: &Fuel) -> Option<String> {
        let copy = &step.copy()?.fields;
        let to = &copy.to.end;
        if copy.mode.is(&Mode::Check) == Answer::Yes || to.table.is_given() {
            return None;
        }

        let params = Json::parse(&self.watch.params).ok()?.with(&self.watch.param, file.into());
        let scope = Scope { names: &[("params", params)], steps: &BTreeMap::new(), item: None, fuel };
        let text = Text::parse(&to.path.as_str().unwrap_or_default(), Place::Text).ok()?;
        let path = text.render(Some(scope)).or_else(|_| text.render(None)).ok()?;

        let root = to.connection.as_str().map_or_else(|| "/".to_owned(), |name| roots(&name));
        let target = format!("{root}{}", path.as_str()?.trim_start_matches('/'));
        if target.rsplit('/').next()?.contains('.') {
            return Some(target);
        }
        Some(format!("{}/{}", target.trim_end_matches('/'), file.rsplit('/').next()?))
    }

    fn may_move_file(&self, step: &Step) -> bool {
        let payload = step.written_job().payload;
        let moves =
            |text: &str| text.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| MOVES.contains(&word));
        let command = CommandFields::of(payload.clone()).command;
        command.json().items().any(|word| moves(&word.as_str().unwrap_or_default()))
            && reads_param(&payload, &self.watch.param)
    }
}

fn error_at(pointer: &str, detail: impl Into<String>) -> FieldError {
    FieldError { pointer: pointer.to_owned(), detail: detail.into() }
}

/// Returns a name that a usual pattern matches.
fn sample_name(pattern: &str) -> String {
    let mut name = String::new();
    let mut rest = pattern;
    while let Some((before, after)) = rest.split_once(['{', '[']) {
        let (choices, after) = after.split_once(['}', ']']).unwrap_or((after, ""));
        name += before;
        if rest[before.len()..].starts_with('[') {
            name.extend(choices.chars().next());
        } else {
            name.extend(choices.split(',').next());
        }
        rest = after;
    }
    (name + rest).replace("**/", "").replace(['*', '?'], "x")
}
