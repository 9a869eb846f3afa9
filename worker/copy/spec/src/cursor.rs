//! The fields `cursor` and `lookback` of an incremental copy, and the facts that an attempt gets about its cursor.

use crate::json::{Field, Parsed};
use crate::unconsumed::Batch;
use relais_protocol::document::check_name;
use relais_protocol::time::parse_duration_ms;
use serde::{Deserialize, Serialize};

/// A cursor without a name is listed under a label that begins with this.
pub const UNNAMED_PREFIX: &str = "unnamed-";

/// The field `cursor`.
#[derive(Clone, Debug)]
pub struct CursorSpec {
    /// Identifies the cursor in the whole cluster.
    pub name: String,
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
    pub(crate) fn parse(field: &Field) -> Parsed<Self> {
        if !field.value.is_object() {
            return Err(field.invalid("expected a map like {name: orders} or {name: orders, commit: run}"));
        }
        field.only(&["name", "commit"])?;

        Ok(Self {
            name: field.required("name", |f| f.parsed(name))?,
            commit: field.get("commit").choice_or_first(&[Commit::Step, Commit::Run].map(|one| (one.as_str(), one)))?,
        })
    }
}

fn name(text: &str) -> Result<String, String> {
    check_name(text).map_err(|rule| format!("\"{text:.80}\" is not a valid cursor name: {rule}"))?;
    if text.starts_with(UNNAMED_PREFIX) {
        return Err("this is a label that Relais generates for unnamed cursors; choose a different name (the cursor \
             will keep its position)"
            .into());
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
