//! What a `copy` step reads and writes. Names and paths are kept as written, with their expressions.

use super::params::Param;
use crate::expression::template::{OPEN, paths_in};
use relais_formats::{
    Answer, Commit, CommitAfter, CopyFields, EndFields, Input, Layout, Mode, Moment, Record, Templated,
};
use relais_spec::json::Json;

/// A `copy` step, and what follows from its fields.
#[derive(Debug)]
pub(crate) struct CopyStep {
    pub(crate) fields: CopyFields,
    pub(crate) source: End,
    pub(crate) target: End,
    /// Whether the source is a table or a query.
    pub(crate) reads_rows: bool,
    pub(crate) write: Write,
    /// If this is unknown, the step is treated as incremental where that protects data, and otherwise as a full copy.
    pub(crate) incremental: Answer,
    /// Set for a copy that may be incremental.
    pub(crate) cursor: Option<StepCursor>,
    pub(crate) is_dry_run: bool,
    /// The fields that say what is copied and where to. A cursor's default name depends on the values that these read.
    pub(crate) ends: Json,
}

/// The values of a workflow that a step's expressions can read.
#[derive(Clone, Copy)]
pub(crate) struct Values<'a> {
    pub(crate) params: &'a [Param],
    pub(crate) vars: &'a Json,
}

/// The source or the destination of a copy. Absent fields are empty.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct End {
    pub(crate) connection: String,
    pub(crate) path: String,
    /// With a dot after its schema.
    pub(crate) table: String,
    /// Whether it refers to the run's artifacts: it has a relative path and no connection.
    pub(crate) is_artifact: bool,
}

/// How a load treats the rows that are already in its table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Write {
    Append,
    Replace,
    Upsert,
}

#[derive(Debug)]
pub(crate) struct StepCursor {
    pub(crate) name: Option<String>,
    /// The column of `since`. It is empty for files.
    pub(crate) column: String,
    pub(crate) has_lookback: bool,
    pub(crate) commit: CommitPoint,
}

/// The field `cursor.commit`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CommitPoint {
    /// The default if the copied data outlasts its run. Like `Step`, but a load tracks its rows until its consumers succeed.
    Unset,
    /// The default if the next run discards the copied data: the cursor waits for the steps that could use it.
    Consumers,
    Step,
    Run,
    After(String),
}

impl End {
    fn read(end: &EndFields) -> Self {
        let parts: Vec<String> = end.table.items().map(|part| part.as_written()).collect();
        let is_relative = end.path.as_str().is_some_and(|path| !path.starts_with('/'));
        Self {
            connection: end.connection.as_written(),
            path: end.path.as_written(),
            table: if end.table.json().is_list() { parts.join(".") } else { end.table.as_written() },
            is_artifact: is_relative && !end.connection.is_given(),
        }
    }
}

impl CommitPoint {
    pub(super) fn read(commit: &Templated<Commit>) -> Self {
        let merge = CommitAfter::of(commit.json().clone()).after.get();
        match (merge, commit.optional()) {
            (Ok(step), _) if commit.json().count() == 1 => Self::After(step),
            (_, Ok(Some(Commit::Run))) => Self::Run,
            (_, Ok(None)) => Self::Unset,
            // The checks reject any other value.
            _ => Self::Step,
        }
    }
}

/// Returns whether the expression in `modified.since` can give `last_success`. If not, [`CopyStep::check_window`] makes sure of that.
fn may_give_last_success(since: &Input, step: &Json, values: Values<'_>) -> bool {
    let has_the_word =
        |json: &Json| json.text().split(Moment::LAST_SUCCESS).skip(1).any(|after| !after.starts_with('_'));
    let of_params = values.params.iter().flat_map(|param| param.default.iter().chain(&param.item_choices));
    let is_written = [step, values.vars].into_iter().chain(of_params).any(has_the_word);

    let allows_it = |param: &Param| param.require(&Moment::LAST_SUCCESS.into()).is_ok();
    let may_give_it = |path: &Vec<String>| match path[0].as_str() {
        "run" | "index" => false,
        "params" => {
            values.params.iter().any(|param| path.get(1).is_none_or(|name| *name == param.name) && allows_it(param))
        }
        _ => is_written,
    };
    let is_whole = since.as_str().is_some_and(|text| text.starts_with(OPEN) && text.ends_with("}}"));
    is_whole && (has_the_word(since.json()) || paths_in(since.json()).iter().any(may_give_it))
}

impl CopyStep {
    /// `step` is the whole step, whose items may also supply values.
    pub(super) fn read(fields: CopyFields, step: &Json, values: Values<'_>) -> Self {
        let CopyFields { from, to, cursor, .. } = &fields;
        let incremental = match fields.is_incremental() {
            Answer::Unknown if !may_give_last_success(&from.filter.modified.since, step, values) => Answer::No,
            // A job that names its cursor is rejected unless it is incremental.
            Answer::Unknown if cursor.name.is_given() => Answer::Yes,
            answer => answer,
        };
        let write = match (to.replace.literal(), to.upsert.is_given()) {
            (Some(true), _) => Write::Replace,
            (_, true) => Write::Upsert,
            _ => Write::Append,
        };

        let mut ends: Vec<&Input> = vec![&from.end.connection, &from.end.path, &from.url, &from.end.table, &from.query];
        ends.extend::<[&Input; 3]>([&from.params, &from.since.column, &from.since.after]);
        ends.extend::<[&Input; 3]>([&to.end.connection, &to.end.path, &to.end.table]);
        if fields.layout.is(&Layout::Merge) != Answer::No {
            ends.extend::<[&Input; 3]>([&from.filter.include, &from.filter.exclude, &from.filter.modified]);
        }

        Self {
            source: End::read(&from.end),
            target: End::read(&to.end),
            reads_rows: from.end.table.is_given() || from.query.is_given(),
            write,
            incremental,
            cursor: (incremental != Answer::No).then(|| StepCursor {
                name: cursor.name.is_given().then(|| cursor.name.as_written()),
                column: from.since.column.as_written(),
                has_lookback: from.since.lookback.is_given(),
                commit: CommitPoint::read(&cursor.commit),
            }),
            is_dry_run: fields.dry_run.is(&true) == Answer::Yes,
            ends: Json::list(ends.into_iter().map(|field| field.json().clone())),
            fields,
        }
    }

    /// Rejects a job that an expression has made incremental, although its workflow was checked as a full copy.
    pub(crate) fn check_window(&self, payload: &str) -> Result<(), String> {
        let is_surprise = self.incremental == Answer::No
            && self.fields.is_incremental() == Answer::Unknown
            && CopyFields::of_text(payload).is_incremental() == Answer::Yes;
        if is_surprise {
            return Err("`modified.since` can't get `last_success` from this expression; write it in the step, or pass it as a \
                parameter"
                .to_owned());
        }
        Ok(())
    }

    /// Returns whether an expression selects the data, so that each run may read something else.
    pub(crate) fn has_variable_source(&self) -> bool {
        self.fields.from.has_expression()
    }

    /// Returns whether a run may copy everything again.
    pub(crate) fn may_be_full(&self) -> bool {
        self.incremental != Answer::Yes
    }

    /// Returns whether it writes to a table.
    pub(crate) fn is_load(&self) -> bool {
        !self.target.table.is_empty() && !self.is_dry_run
    }

    /// Returns whether it is a load that adds the same rows again each time it is repeated.
    pub(crate) fn only_appends(&self) -> bool {
        self.is_load() && self.write == Write::Append && self.may_be_full()
    }

    pub(crate) fn commit(&self) -> Option<&CommitPoint> {
        self.cursor.as_ref().map(|cursor| &cursor.commit)
    }

    /// Returns whether its cursor moves later in the run, rather than with the copy.
    pub(crate) fn defers_commit(&self) -> bool {
        matches!(self.commit(), Some(CommitPoint::Run | CommitPoint::After(_) | CommitPoint::Consumers))
    }

    /// Returns whether `commit` is left out, and could be anything but `step`.
    pub(super) fn could_defer_by_default(&self) -> bool {
        let CopyFields { mode, shards, .. } = &self.fields;
        let keeps_source = [Mode::Move, Mode::Check].iter().all(|other| mode.is(other) == Answer::No);
        self.commit() == Some(&CommitPoint::Unset) && keeps_source && !shards.is_given() && !self.is_dry_run
    }

    /// Returns the parameters and the parts of the item that get a cursor for each of their values by default.
    pub(crate) fn values_in_default_name(&self) -> Vec<Vec<String>> {
        let is_chosen = |path: &Vec<String>| ["params", "item", "index"].contains(&path[0].as_str());
        paths_in(&self.ends).into_iter().filter(is_chosen).collect()
    }

    /// Returns whether each run may read or fill a different table, so that runs can't share a position by default.
    pub(crate) fn has_table_per_run(&self) -> bool {
        let CopyFields { from, to, .. } = &self.fields;
        let names: [&Input; 4] = [&from.end.table, &from.query, &from.since.column, &to.end.table];
        names.iter().flat_map(|field| paths_in(field.json())).any(|path| path[0] == "run" || path[0] == "steps")
    }

    pub(crate) fn cursor_name(&self) -> Option<&str> {
        self.cursor.as_ref()?.name.as_deref()
    }
}
