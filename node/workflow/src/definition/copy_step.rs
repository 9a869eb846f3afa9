//! What a `copy` step reads and writes. Names and paths are kept as written, with their expressions.

use crate::expression::template::OPEN;
use relais_spec::json::Json;

/// The typed fields of a `copy` step.
#[derive(Debug)]
pub(crate) struct CopyStep {
    pub(crate) source: End,
    pub(crate) target: End,
    /// Whether the source is a table or a query.
    pub(crate) reads_rows: bool,
    /// Whether an expression selects the data, so that each run may read something else.
    pub(crate) has_variable_source: bool,
    pub(crate) write: Write,
    /// Set for an incremental copy.
    pub(crate) cursor: Option<CursorFields>,
    pub(crate) is_dry_run: bool,
    /// The fields that say what is copied and where to. A cursor without a name belongs to these.
    pub(crate) ends: Json,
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
pub(crate) struct CursorFields {
    pub(crate) name: Option<String>,
    /// The column of `since`. It is empty for files.
    pub(crate) column: String,
    pub(crate) has_lookback: bool,
    pub(crate) commit: CommitPoint,
}

/// The field `cursor.commit`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CommitPoint {
    /// Like `Step`, but a load tracks its rows until its consumers succeed.
    Unset,
    Step,
    Run,
    After(String),
}

/// Returns a string without its quotes, a number as its digits, and nothing for null.
pub(super) fn text_of(value: &Json) -> String {
    match value.as_str() {
        Some(text) => text.into_owned(),
        None if value.is_null() => String::new(),
        None => value.to_string(),
    }
}

impl End {
    pub(super) fn read(end: &Json) -> Self {
        let table = end.get("table");
        let parts: Vec<String> = table.items().map(|part| text_of(&part)).collect();
        let is_relative = end.get("path").as_str().is_some_and(|path| !path.starts_with('/'));
        Self {
            connection: text_of(&end.get("connection")),
            path: text_of(&end.get("path")),
            table: if table.is_list() { parts.join(".") } else { text_of(&table) },
            is_artifact: is_relative && end.given("connection").is_none(),
        }
    }
}

impl CommitPoint {
    pub(super) fn read(commit: &Json) -> Self {
        match commit.get("after").as_str() {
            Some(step) if commit.count() == 1 => Self::After(step.into_owned()),
            _ if *commit == "run".into() => Self::Run,
            _ if commit.is_null() => Self::Unset,
            // The job's own checks reject any other value.
            _ => Self::Step,
        }
    }
}

impl CopyStep {
    pub(super) fn read(copy: &Json) -> Self {
        let [from, to, cursor] = ["from", "to", "cursor"].map(|field| copy.get(field));
        let since = from.get("since");
        let is_incremental = !since.is_null() || from.get("modified").get("since") == "last_success".into();
        let write = match (to.get("replace").as_bool(), to.given("upsert")) {
            (Some(true), _) => Write::Replace,
            (_, Some(_)) => Write::Upsert,
            _ => Write::Append,
        };

        let mut ends =
            Vec::from(["connection", "path", "url", "table", "query", "params"].map(|field| from.get(field)));
        ends.extend(["column", "after"].map(|field| since.get(field)));
        ends.extend(["connection", "path", "table"].map(|field| to.get(field)));
        if copy.get("layout") == "merge".into() {
            ends.extend(["include", "exclude", "modified"].map(|field| from.get(field)));
        }

        Self {
            source: End::read(&from),
            target: End::read(&to),
            reads_rows: from.given("table").or(from.given("query")).is_some(),
            has_variable_source: from.text().contains(OPEN),
            write,
            cursor: is_incremental.then(|| CursorFields {
                name: cursor.given("name").map(|name| text_of(&name)),
                column: text_of(&since.get("column")),
                has_lookback: since.given("lookback").is_some(),
                commit: CommitPoint::read(&cursor.get("commit")),
            }),
            is_dry_run: copy.get("dry_run").as_bool() == Some(true),
            ends: Json::list(ends),
        }
    }

    /// Returns whether it writes to a table.
    pub(crate) fn is_load(&self) -> bool {
        !self.target.table.is_empty() && !self.is_dry_run
    }

    /// Returns whether it is a load that adds the same rows again each time it is repeated.
    pub(crate) fn only_appends(&self) -> bool {
        self.is_load() && self.write == Write::Append && self.cursor.is_none()
    }

    pub(crate) fn commit(&self) -> Option<&CommitPoint> {
        self.cursor.as_ref().map(|cursor| &cursor.commit)
    }

    /// Returns whether its cursor moves later in the run, rather than with the copy.
    pub(crate) fn defers_commit(&self) -> bool {
        matches!(self.commit(), Some(CommitPoint::Run | CommitPoint::After(_)))
    }

    pub(crate) fn cursor_name(&self) -> Option<&str> {
        self.cursor.as_ref()?.name.as_deref()
    }
}
