//! The fields `cursor` and `lookback` of an incremental copy, and the facts that an attempt gets about its cursor.

use crate::description::types::{self, either};
use crate::record;
use crate::unconsumed::Batch;
use crate::written::syntax::{choice, parsed, text};
use crate::written::{Parsed, Record, Templated};
use relais_protocol::access::document::check_name;
use relais_protocol::time::parse_duration_ms;
use serde::{Deserialize, Serialize};

/// Before 0.10.0, a cursor without a name was stored under a label that begins with this.
pub const UNNAMED_PREFIX: &str = "unnamed-";

record! {
    /// The field `cursor`, as it is written.
    pub struct CursorFields {
        /// The cursor's name, which is unique within its queue. By default, it comes from the workflow and step, or the schedule.
        name: Templated<String> = parsed(types::text(), name),
        /// What must succeed before the cursor advances: the copy (`step`), the whole run (`run`), or a given step (`after`).
        commit: Templated<Commit> = choice(&[Commit::Step, Commit::Run].map(|commit| (commit.as_str(), commit)))
            .or(Commit::Step)
            .adjusted(|field| {
                let words = field.value.clone();
                field.with_type(either(vec![words, CommitAfter::describe()]))
            }),
    }
}

record! {
    /// The form of `cursor.commit` that only a workflow understands.
    pub struct CommitAfter {
        /// The step that merges the data.
        after: Templated<String> = text().required(),
    }
}

/// The field `cursor`.
#[derive(Clone, Debug)]
pub struct CursorSpec {
    /// The name that the author has chosen.
    pub name: Option<String>,
    /// The success with which it moves.
    pub commit: Commit,
}

/// The field `cursor.commit`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Commit {
    /// The cursor moves with the copy.
    #[default]
    Step,
    /// The cursor moves later in the run: at its end, or after the step that the workflow names.
    Run,
}

impl Commit {
    /// Returns the word for it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Step => "step",
            Self::Run => "run",
        }
    }
}

impl CursorSpec {
    pub(crate) fn read(fields: &CursorFields) -> Parsed<Self> {
        if !fields.json().is_map() {
            return Err(fields.invalid("expected a map like {name: orders} or {commit: run}"));
        }
        fields.check_names()?;
        Ok(Self { name: fields.name.optional()?, commit: fields.commit.get()? })
    }
}

fn name(text: &str) -> Result<String, String> {
    check_name(text).map_err(|rule| format!("\"{text:.80}\" is not a valid cursor name: {rule}"))?;
    if text.starts_with(UNNAMED_PREFIX) {
        return Err(
            "this prefix is reserved for the labels that earlier versions generated; choose a different name (the \
             cursor will keep its position)"
                .into(),
        );
    }
    Ok(text.to_owned())
}

/// The field `since.lookback`: how far below its cursor a copy begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookback {
    /// So many seconds, for a column of times.
    Seconds(u32),
    /// So many values, for a column of whole numbers.
    Values(u64),
}

impl Lookback {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if let Ok(count) = text.trim().parse() {
            return Ok(Self::Values(count));
        }
        let seconds = parse_duration_ms(text)?.div_ceil(1_000);
        seconds
            .try_into()
            .map(Self::Seconds)
            .map_err(|_| "this duration is too long; use a shorter one, like 10m".to_owned())
    }
}

/// The cursor of an attempt. The position itself is in other fields of the task.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct CursorTask {
    /// The name or label.
    pub name: String,
    /// The success with which it moves.
    pub commit: Commit,
    /// The key of its rows in a target database.
    pub target_key: String,
    /// The mark at which a copy begins if the target database has none.
    pub mark: Option<String>,
    /// The source's path, if it is the same in each run.
    pub path: Option<String>,
    /// The path before an edit. The files may have moved along.
    pub former_path: Option<String>,
    /// The time of the newest file that earlier runs have taken.
    pub newest_file: Option<String>,
    /// The round of the attempt's run.
    pub round: u16,
    /// The version of the position at which the attempt begins.
    pub version: u64,
    /// Set for a load whose rows are tracked until later steps have processed them.
    pub batch: Option<Batch>,
    /// Whether an earlier load read beyond the cursor without moving it, so that this one reads the same rows again.
    #[serde(default)]
    pub reads_again: bool,
    /// Whether a later step of the run could read the loaded table.
    #[serde(default)]
    pub has_consumers: bool,
    /// Whether somebody has set the cursor since a copy last moved it.
    #[serde(default)]
    pub was_set: bool,
    /// Its key in a target database before that, if its position stayed the same.
    pub former_target_key: Option<String>,
    /// Added to the warnings in the attempt's result.
    pub warning: Option<String>,
}

/// The field of a load's result that holds its [`Stamp`].
pub const STAMP: &str = "destination";

/// Identifies the state of the database that a load has left behind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The key of the cursor.
    pub cursor: String,
    /// A hash of the database's address.
    pub database: String,
    /// How many loads have moved the cursor.
    pub loads: u64,
}
