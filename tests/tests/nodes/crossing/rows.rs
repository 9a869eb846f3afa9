//! The table of work. A row begins its work, waits until that is half done, and returns what must hold in the end.
//!
//! Each effect says [how often](super::expect::Times) it may happen:
//!
//! | effect | times |
//! |---|---|
//! | a commit in the database; a script that had ended before the disturbance | `Once` |
//! | any other script, a request, a message of a step | `OncePerHistory` |
//! | the webhook of a job, the message of an alert | `AtLeastOnce` |
//! | a job that was cancelled or replaced | `Never` |

mod jobs;
mod operations;
mod workflows;

use super::expect::HalfDone;
use super::work::{Outcome, Work};
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::role::JobRole;
use relais_protocol::workflows::link::WaitFor;

pub(super) type Begin = fn(&Work) -> Outcome<HalfDone>;

/// Makes the enum and the list from one table, so that each row that a match can name is also run.
macro_rules! table {
    ($($row:ident => $begin:path,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum Row { $($row,)* }

        pub(super) const ROWS: &[(Row, Begin)] = &[$((Row::$row, $begin),)*];
    };
}

table! {
    Script => jobs::script,
    FileSet => jobs::file_set,
    Http => jobs::http,
    Sql => jobs::sql,
    Export => jobs::export,
    External => jobs::external,
    Array => jobs::array,
    Webhook => jobs::webhook,
    Scheduled => jobs::scheduled,
    Debounced => jobs::debounced,
    Cancelled => jobs::cancelled,
    Steps => workflows::steps,
    SqlSteps => workflows::sql_steps,
    Staging => workflows::staging,
    Message => workflows::message,
    Approval => workflows::approval,
    Children => workflows::children,
    Trial => workflows::trial,
    Follower => workflows::follower,
    Waits => workflows::waits,
    FileWait => workflows::file_wait,
    Scan => workflows::scan,
    Deploy => operations::deploy,
    Alert => operations::alert,
    Login => operations::login,
}

fn row_of_kind(kind: JobKind) -> Row {
    match kind {
        JobKind::Exec => Row::Script,
        JobKind::Http => Row::Http,
        JobKind::Noop => Row::Webhook,
        JobKind::Copy => Row::Export,
        JobKind::FileWait => Row::FileWait,
        JobKind::Sql => Row::Sql,
        JobKind::Message => Row::Message,
        JobKind::External => Row::External,
        // A run has this kind. So has the job of a handler, but the programs under test have no handler.
        JobKind::Custom => Row::Steps,
    }
}

fn row_of_role(role: JobRole<'_>) -> Row {
    match role {
        JobRole::Plain(None) => Row::Script,
        JobRole::Plain(Some(_)) => Row::Scheduled,
        JobRole::Run(_) | JobRole::Step(_) => Row::Steps,
        JobRole::Approval(_) => Row::Approval,
        JobRole::Wait(_, WaitFor::Child { .. }) => Row::Children,
        JobRole::Wait(_, WaitFor::Run | WaitFor::Time) => Row::Waits,
        JobRole::Instance(_) => Row::Deploy,
        JobRole::Scan(_) => Row::Scan,
    }
}

/// The compiler does most of this: the two matches need an arm for each new kind and role.
#[test]
fn each_kind_and_role_has_a_row() {
    let rows = JobKind::ALL.map(row_of_kind);
    for (index, row) in rows.iter().enumerate() {
        assert!(!rows[..index].contains(row), "{:?} needs a row of its own", JobKind::ALL[index]);
    }
    assert_eq!(row_of_role(JobRole::Plain(None)), row_of_kind(JobKind::Exec));
}
