//! A cursor as the API shows it.

use crate::schema::{self, Id, Time};
use relais_core::ledger::Ledger;
use relais_workflow::cursors::{Cursor, Status};
use serde::Serialize;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
pub(crate) struct CursorPage {
    pub(super) cursors: Vec<CursorView>,
}

/// How far an incremental copy has come. It describes the copy that has used the cursor last.
#[derive(Serialize, ToSchema)]
#[schema(as = Cursor)]
pub(crate) struct CursorView {
    /// Its name, or a label that begins with `unnamed-`.
    pub(super) name: String,
    /// Whether its copy gives it a name. Only then does it survive edits of the source and the target.
    named: bool,
    workflow: Option<String>,
    schedule: Option<String>,
    step: Option<String>,
    /// The queue that owns the cursor. Other queues can have cursors with the same name.
    pub(super) queue: String,
    source: String,
    target: String,
    /// The column of `since`; null for files.
    column: Option<String>,
    #[schema(value_type = schema::CursorCommit)]
    commit: &'static str,
    /// The step after which it moves, if the workflow names one. `commit` is then `run`.
    commit_after: Option<String>,
    /// The highest value of the column, or the time of the newest file; null if it has none yet.
    value: Option<String>,
    /// When it was last moved or set.
    moved_at: Option<Time>,
    /// The copy that has moved it.
    job: Option<Id>,
    /// The token or person that has set it, if no copy has moved it since; empty for a request without a token.
    set_by: Option<String>,
    pending: Option<PendingCursor>,
    /// Why no copy can use it.
    problem: Option<String>,
}

/// A run that has read further, but has not moved the cursor.
#[derive(Serialize, ToSchema)]
pub(crate) struct PendingCursor {
    run: Id,
    /// The value up to which it has read.
    value: Option<String>,
}

impl CursorView {
    /// A position that can't be read becomes the problem of its cursor, so that a list still shows the others.
    pub(super) fn read(ledger: &Ledger, cursor: Cursor) -> Self {
        match Status::of(ledger, &cursor) {
            Ok(status) => Self::new(cursor, status),
            Err(why) => Self { problem: Some(why), ..Self::new(cursor, Status::default()) },
        }
    }

    pub(super) fn new(cursor: Cursor, status: Status) -> Self {
        let named = cursor.is_named();
        let (workflow, schedule) =
            if cursor.step.is_some() { (cursor.definition, None) } else { (None, cursor.definition) };
        Self {
            name: cursor.name,
            named,
            workflow,
            schedule,
            step: cursor.step,
            queue: cursor.queue,
            source: cursor.source,
            target: cursor.target,
            column: cursor.column,
            commit: cursor.commit.as_str(),
            commit_after: cursor.commit_after,
            value: status.value,
            moved_at: status.moved_at.map(Time),
            job: status.job.map(Id),
            set_by: status.set_by,
            pending: status.pending.map(|(run, value)| PendingCursor { run: Id(run), value }),
            problem: cursor.problem,
        }
    }
}
