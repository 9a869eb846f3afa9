//! The structs that have optional fields, each with its [layout](Holder::LAYOUT). `Fields<of::Token>` are the fields of a token.

use super::Holder;

macro_rules! holders {
    ($($(#[$doc:meta])* $name:ident, since layout $layout:literal;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name {}

        impl Holder for $name {
            const LAYOUT: u8 = $layout;
        }
    )*};
}

holders! {
    /// An attempt of a job.
    Attempt, since layout 5;
    /// The values that a worker fetches before an attempt.
    AttemptInput, since layout 2;
    /// An entry of the audit trail.
    AuditEntry, since layout 6;
    /// The record that sets a document.
    DocumentChange, since layout 3;
    /// A stored document.
    DocumentRow, since layout 1;
    /// The end of an attempt, in its report and its record.
    Finish, since layout 6;
    /// A time of a schedule, in its record and in the log.
    Firing, since layout 4;
    /// The log of a schedule.
    FiringLog, since layout 4;
    /// The checkpoint of a job, in its record and in its row.
    JobCheckpoint, since layout 1;
    /// The options of a job.
    JobOptions, since layout 1;
    /// The spec of a job.
    JobSpec, since layout 2;
    /// A new node's request for a certificate.
    JoinRequest, since layout 1;
    /// The record that continues a run.
    NextRound, since layout 4;
    /// The properties that a node reports.
    NodeFacts, since layout 5;
    /// A stored node.
    NodeRow, since layout 5;
    /// The configuration of a queue.
    QueueConfig, since layout 4;
    /// A stored queue.
    QueueRow, since layout 1;
    /// The requirements of a job.
    Requires, since layout 5;
    /// The record that retries a job.
    Retry, since layout 3;
    /// A schedule, a workflow or a service.
    Schedule, since layout 4;
    /// A stored schedule.
    ScheduleRow, since layout 1;
    /// A stored setting.
    SettingRow, since layout 1;
    /// The order to start an attempt.
    StartOrder, since layout 2;
    /// A token.
    Token, since layout 3;
    /// The record that starts a run on request.
    Trigger, since layout 4;
    /// The webhook of a job.
    Webhook, since layout 1;
}
