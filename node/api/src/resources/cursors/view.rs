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

/// The position that an incremental copy has reached. The details come from the copy job that last used the cursor.
#[derive(Serialize, ToSchema)]
#[schema(as = Cursor)]
pub(crate) struct CursorView {
    /// The cursor's name. A default name looks like `WORKFLOW~STEP~VALUE`.
    pub(super) name: String,
    /// Whether the cursor has an explicit name. Any other cursor is deleted with its workflow or schedule.
    named: bool,
    workflow: Option<String>,
    schedule: Option<String>,
    step: Option<String>,
    /// The queue that owns the cursor. Other queues can have cursors with the same name.
    pub(super) queue: String,
    source: String,
    target: String,
    /// The column specified in `since`, or null for file copies.
    column: Option<String>,
    #[schema(value_type = schema::CursorCommit)]
    commit: &'static str,
    /// The step that must succeed before the cursor moves, if the workflow specifies one. In that case, `commit` is `run`.
    commit_after: Option<String>,
    /// The column's highest value, or the timestamp of the newest file. Null if the cursor has no value yet.
    value: Option<String>,
    /// When the cursor was last moved or set.
    moved_at: Option<Time>,
    /// The copy job that last moved the cursor.
    job: Option<Id>,
    /// The token or person that manually set the cursor. Cleared when a copy next moves the cursor. Empty if no token was used.
    set_by: Option<String>,
    pending: Option<PendingCursor>,
    /// Why the cursor can't be used.
    problem: Option<String>,
}

/// A run that has read new data, but hasn't advanced the cursor yet.
#[derive(Serialize, ToSchema)]
pub(crate) struct PendingCursor {
    run: Id,
    /// The highest value that the run has read.
    value: Option<String>,
}

impl CursorView {
    /// A position that can't be read becomes the problem of its cursor, so that a list still shows the others.
    pub(super) fn read(ledger: &Ledger, cursor: Cursor) -> Self {
        match Status::of(ledger, &cursor) {
            Ok(status) => Self::new(ledger, cursor, status),
            Err(why) => Self { problem: Some(why), ..Self::new(ledger, cursor, Status::default()) },
        }
    }

    pub(super) fn new(ledger: &Ledger, cursor: Cursor, status: Status) -> Self {
        let named = cursor.is_named();
        let definition = cursor.definition.as_deref().map(|name| ledger.current_name(name).to_owned());
        let (workflow, schedule) = if cursor.step.is_some() { (definition, None) } else { (None, definition) };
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
