//! The formats that users write: copies, connections, channels, commands, HTTP requests, messages and SQL.
//!
//! Each is [defined once](written), as a struct whose name ends in `Fields`. The API, workflows, the CLI and the engine all use it.
//! A type such as [`CopySpec`] or [`Connection`] holds the values once they have been checked together.

pub mod channel;
pub mod description;
pub mod kind;
pub mod schema;
pub mod statement;
pub mod written;

mod approval;
mod artifacts;
mod bandwidth;
mod command;
mod complete;
mod connection;
mod copy;
mod cursor;
mod files;
mod filter;
mod format;
mod increments;
mod job_payload;
mod message;
mod noop;
mod outbox;
mod path;
mod payload;
mod reading;
mod receipt;
mod request;
mod scan;
mod sql;
mod task;
#[cfg(test)]
mod tests;
mod unconsumed;
mod wait;

pub use approval::ApprovalFields;
pub use artifacts::{ArtifactAction, ArtifactStore, ArtifactTask, KeepPattern, LargeFile};
pub use bandwidth::{BandwidthFields, Timetable};
pub use command::{
    ARRAY_INPUT, Background, CommandFields, ContainerOptions, ExecPayload, ProgramFields, array_input_text,
    check_array_input, string_bytes_max,
};
pub use complete::{OwnFiles, QUIET_MS};
pub use connection::database::{Database, DatabaseServer, SERVER_ZONE};
pub use connection::fields::{ConnectionFields, Tls};
pub use connection::outbox::Outbox;
pub use connection::{Azure, Connection, Http, KeyId, S3, Secret, Service, ServicePrincipal, Sftp};
pub use copy::added::Added;
pub use copy::fields::{CopyFields, EndFields, SourceFields, TargetFields};
pub use copy::options::{DeleteMax, Deleted, Existing, Layout, Mode, SkipReason, Verify};
pub use copy::table::{DELETED_AT, Direction, Export, Load, Relation, TableCopy};
pub use copy::{CopySpec, Delete, End, Limits, Skip};
pub use cursor::{Commit, CommitAfter, CursorFields, CursorSpec, CursorTask, Lookback, STAMP, Stamp, UNNAMED_PREFIX};
pub use files::{FileAction, FilesFields, FilesSpec};
pub use filter::{Filter, FilterFields, Moment, WindowFields};
pub use format::{Compression, FileType, Format};
pub use increments::{FILES_REMEMBERED, increments_identity, increments_identity_with};
pub use message::{MessageFields, MessagePayload};
pub use noop::NoopPayload;
pub use outbox::{OutboxKey, OutboxPage, OutboxTask};
pub use path::check_name;
pub use payload::{Payload, PayloadFields, pin_window};
pub use reading::{
    CopyReading, EarlierRead, FilingTask, InboxDelivery, InboxTask, KnownFile, ListReading, READING_VARIABLE, Readings,
};
pub use receipt::{ReceiptCheck, SQL_RECEIPT_DAYS};
pub use request::{Body, FORM, HttpPayload, RequestFields, ResultForm, parse_url};
pub use scan::{NewFile, QUIET_MS_MAX, ScanFields, ScanResult, ScanSpec};
pub use sql::{Expect, ResultRow, SqlFields, SqlResult, SqlSpec, SqlTask};
pub use task::{
    CopyTask, FarEnd, FilesTask, JOURNAL_DEVICE_VARIABLE, SEEN_VARIABLE, SOCKET_VARIABLE, ScanTask, Secrets, Task,
    TestTask, WaitTask,
};
pub use unconsumed::{Batch, Leftover, ambiguous_loss};
pub use wait::{PathFields, PathPattern, PollingFields, WaitFields, WaitSpec};
pub use written::{Answer, Input, Invalid, Record, Templated};
