//! Which records the dispatcher accepts when disk space runs out.

use relais_protocol::record::Record;
use relais_protocol::workflows::workflow::RunChange;

/// The disk space of a majority of the voters. New jobs are rejected first, so that there is space for the records that
/// end jobs and delete them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Space {
    /// All records are accepted.
    #[default]
    Enough,
    /// New jobs are rejected.
    Low,
    /// All records are rejected.
    Out,
}

impl Space {
    /// Returns whether these records can be written.
    #[must_use]
    pub fn takes(self, records: &[Record]) -> bool {
        match self {
            Self::Enough => true,
            Self::Low => !records.iter().any(adds_work),
            Self::Out => false,
        }
    }
}

fn adds_work(record: &Record) -> bool {
    // The steps of a run are work that was accepted before.
    matches!(record, Record::Run(run) if matches!(run.change, RunChange::Continue(_)))
        || matches!(
            record,
            Record::Submit(_)
                | Record::SubmitGroup(_)
                | Record::Retry { .. }
                | Record::RetryFromStart { .. }
                | Record::ScheduleSet(_)
                | Record::ScheduleTriggered { .. }
                | Record::ScheduleFired(_)
                | Record::Merge(_)
                | Record::FilePiece(_)
        )
}
