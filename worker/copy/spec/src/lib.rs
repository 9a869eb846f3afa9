//! Connections and payloads of copy jobs. The API validates them with this crate, and the engine reads them with it.

pub mod statement;

mod bandwidth;
mod complete;
mod connection;
mod copy;
mod cursor;
mod files;
mod filter;
mod format;
mod increments;
mod json;
mod kept;
mod path;
mod payload;
mod receipt;
mod scan;
mod sql;
mod task;
#[cfg(test)]
mod tests;
mod unconsumed;
mod wait;

pub use bandwidth::Timetable;
pub use complete::{OwnFiles, QUIET_MS};
pub use connection::database::{Database, DatabaseServer, Tls};
pub use connection::{Azure, Connection, Http, KeyId, S3, Secret, Service, ServicePrincipal, Sftp};
pub use copy::table::{Direction, Export, Load, Relation, TableCopy};
pub use copy::{CopySpec, Delete, DeleteMax, End, Existing, Layout, Limits, Mode, Skip, SkipReason, Verify};
pub use cursor::{Commit, CursorSpec, CursorTask, Lookback, STAMP, Stamp, UNNAMED_PREFIX};
pub use files::{FileAction, FilesSpec};
pub use filter::{Filter, Moment, pin_window};
pub use format::{Compression, FileType, Format};
pub use increments::{FILES_REMEMBERED, increments_identity, increments_identity_with};
pub use json::Invalid;
pub use kept::{KeepPattern, KeptAction, KeptStore, KeptTask, LargeFile};
pub use path::check_name;
pub use payload::Payload;
pub use receipt::{ReceiptCheck, SQL_RECEIPT_DAYS};
pub use scan::{NewFile, QUIET_MS_MAX, ScanResult, ScanSpec};
pub use sql::{Expect, ResultRow, SqlResult, SqlSpec, SqlTask};
pub use task::{
    CopyTask, FarEnd, FilesTask, JOURNAL_DEVICE_VARIABLE, LastSeen, SEEN_VARIABLE, SOCKET_VARIABLE, ScanTask, Secrets,
    Task, TestTask, WaitTask,
};
pub use unconsumed::{Batch, Leftover, ambiguous_loss};
pub use wait::{PathPattern, WaitSpec};
