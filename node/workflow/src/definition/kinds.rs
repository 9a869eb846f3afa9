//! The kinds of steps. Each has a module with its fields, its places for expressions, and the job that it makes.
//!
//! A new kind does not compile until it implements [`Kind`], and each match here has an answer for it.

#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

pub(crate) mod approval;
pub(crate) mod copy;
pub(crate) mod file_wait;
pub(crate) mod http;
pub(crate) mod message;
pub(crate) mod task;

mod child;
mod command;
mod files;
mod run;
mod sql;
mod wait;

use super::job::{Expressions, Work};
use file_wait::FileWaitFields;
use relais_formats::{FileAction, Record};
use relais_protocol::jobs::kind::JobKind;
use relais_spec::description::Field;
use relais_spec::json::Json;

/// The kind of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepKind {
    /// Runs a script.
    Run,
    /// Runs a program with its arguments.
    Command,
    /// Sends a request.
    Http,
    /// Copies files or rows.
    Copy,
    /// Runs statements in a database.
    Sql,
    /// Calls an external worker.
    Task,
    /// Asks a person.
    Approval,
    /// Sends a message to channels.
    Message,
    /// Waits for a time, or for the run of another workflow.
    Wait,
    /// Waits for a file.
    FileWait,
    /// Starts the run of another workflow, and waits for it.
    Child,
    /// Lists the files of a connection.
    List,
    /// Deletes files of a connection.
    Delete,
}

/// What the module of a kind says about its steps.
pub(crate) trait Kind {
    /// Returns the field that makes a step one of this kind.
    fn field(&self) -> Field;

    /// Returns who does the work.
    fn work(&self) -> Work;

    /// Returns which expressions may stand at a path in the job's payload.
    fn expressions(&self, path: &[&str]) -> Expressions;

    /// Returns the place in the step for a place in its job. With `None`, the payload is the kind's field, and all else is where
    /// a job has it.
    fn pointer(&self, in_job: &str) -> Option<String>;
}

impl StepKind {
    /// All kinds. Of two kinds with the same name, the usual one is first.
    pub const ALL: [Self; 13] = [
        Self::Run,
        Self::Command,
        Self::Http,
        Self::Copy,
        Self::Sql,
        Self::Task,
        Self::Approval,
        Self::Message,
        Self::Wait,
        Self::FileWait,
        Self::Child,
        Self::List,
        Self::Delete,
    ];

    /// Returns the name of its field, which is also its name in the API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Run => "run",
            Self::Command => "command",
            Self::Http => "http",
            Self::Copy => "copy",
            Self::Sql => "sql",
            Self::Task => "task",
            Self::Approval => "approval",
            Self::Message => "message",
            Self::Wait | Self::FileWait => "wait",
            Self::Child => "workflow",
            Self::List => "list",
            Self::Delete => "delete",
        }
    }

    /// Returns the names of all kinds, each once.
    pub(crate) fn names() -> Vec<&'static str> {
        let mut names = Vec::from(Self::ALL.map(Self::name));
        names.dedup();
        names
    }

    /// Returns the usual kind with a name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// Reads the fields of a step.
    pub(crate) fn of(own: &Json) -> Option<Self> {
        let kind = Self::ALL.into_iter().find(|kind| own.given(kind.name()).is_some())?;
        let waits_for_file = kind == Self::Wait && FileWaitFields::of(own.get(kind.name())).file.is_given();
        Some(if waits_for_file { Self::FileWait } else { kind })
    }

    pub(crate) fn module(self) -> &'static dyn Kind {
        match self {
            Self::Run => &run::Run,
            Self::Command => &command::Command,
            Self::Http => &http::Http,
            Self::Copy => &copy::Copy,
            Self::Sql => &sql::Sql,
            Self::Task => &task::Task,
            Self::Approval => &approval::Approval,
            Self::Message => &message::Message,
            Self::Wait => &wait::Wait,
            Self::FileWait => &file_wait::FileWait,
            Self::Child => &child::Child,
            Self::List => &files::Files(FileAction::List),
            Self::Delete => &files::Files(FileAction::Delete),
        }
    }

    /// Returns the kind of its job, if a worker runs that.
    #[must_use]
    pub fn job_kind(self) -> Option<JobKind> {
        self.module().work().job_kind()
    }

    /// Returns whether a worker runs its job.
    #[must_use]
    pub fn needs_worker(self) -> bool {
        self.job_kind().is_some()
    }

    pub(crate) fn runs_program(self) -> bool {
        self.job_kind().is_some_and(JobKind::runs_program)
    }

    /// Returns whether it only waits for something outside of its run.
    #[must_use]
    pub fn is_waiting(self) -> bool {
        match self {
            Self::Approval | Self::Wait | Self::FileWait => true,
            Self::Run | Self::Command | Self::Http | Self::Copy | Self::Sql | Self::Task => false,
            Self::Message | Self::Child => false,
            Self::List | Self::Delete => false,
        }
    }

    /// Returns whether only people read its values. They see that `***` is a masked secret, and a program does not.
    pub(crate) fn is_for_people(self) -> bool {
        match self {
            Self::Approval | Self::Message => true,
            Self::Run | Self::Command | Self::Http | Self::Copy | Self::Sql | Self::Task => false,
            Self::Wait | Self::FileWait | Self::Child => false,
            Self::List | Self::Delete => false,
        }
    }

    /// Returns which expressions may stand at a path in its job.
    pub(crate) fn expressions(self, path: &[&str]) -> Expressions {
        match path {
            ["payload", in_payload @ ..] => self.module().expressions(in_payload),
            _ => Expressions::beside_payload(path),
        }
    }

    /// Returns the place in a step for a place in its job.
    pub(crate) fn pointer(self, in_job: &str) -> String {
        self.module().pointer(in_job).unwrap_or_else(|| match in_job.strip_prefix("/payload") {
            Some(rest) => format!("/{}{rest}", self.name()),
            None => in_job.to_owned(),
        })
    }
}
