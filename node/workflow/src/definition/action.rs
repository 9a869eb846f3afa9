//! What a step does, with the fields of its kind.

#![deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]

use super::copy_step::{CopyStep, Values};
use super::job::Draft;
use super::kinds::file_wait::FileWaitFields;
use super::kinds::{StepKind, approval, copy, file_wait, message, task};
use super::links::{self, ChildFields, WaitStepFields};
use super::script::Script;
use super::sql_step::SqlStep;
use super::step_fields::StepFields;
use relais_formats::{ApprovalFields, FileAction, FilesFields, MessageFields, Record, RequestFields};
use relais_spec::json::Json;

/// The work of a step. [`StepKind`] has the same variants without their fields.
#[derive(Debug)]
pub(crate) enum Action {
    Run(Script),
    /// The program and its arguments.
    Command(Json),
    Http(Box<RequestFields>),
    Copy(Box<CopyStep>),
    Sql(Box<SqlStep>),
    /// A task's name, its call, or the user's own payload.
    Task(Json),
    Approval(Box<ApprovalFields>),
    Message(Box<MessageFields>),
    Wait(Box<WaitStepFields>),
    FileWait(Box<FileWaitFields>),
    Child(Box<ChildFields>),
    List(Box<FilesFields>),
    Delete(Box<FilesFields>),
}

impl Action {
    pub(super) fn read(own: &StepFields, defaults: &StepFields, values: Values<'_>) -> Self {
        // The checks reject a step without a kind.
        let kind = StepKind::of(own.json()).unwrap_or(StepKind::Run);
        let work = own.json().get(kind.name());
        match kind {
            StepKind::Run => Self::Run(Script::read(&work, own, defaults)),
            StepKind::Command => Self::Command(work),
            StepKind::Http => Self::Http(Box::new(Record::of(work))),
            StepKind::Copy => Self::Copy(Box::new(CopyStep::read(Record::of(work), own.json(), values))),
            StepKind::Sql => Self::Sql(Box::new(SqlStep::read(Record::of(work)))),
            StepKind::Task => Self::Task(work),
            StepKind::Approval => Self::Approval(Box::new(Record::of(work))),
            StepKind::Message => Self::Message(Box::new(Record::of(work))),
            StepKind::Wait => Self::Wait(Box::new(WaitStepFields::read(&work))),
            StepKind::FileWait => Self::FileWait(Box::new(Record::of(work))),
            StepKind::Child => Self::Child(Box::new(ChildFields::read(&work))),
            StepKind::List => Self::List(Box::new(Record::of(work))),
            StepKind::Delete => Self::Delete(Box::new(Record::of(work))),
        }
    }

    pub(crate) fn kind(&self) -> StepKind {
        match self {
            Self::Run(_) => StepKind::Run,
            Self::Command(_) => StepKind::Command,
            Self::Http(_) => StepKind::Http,
            Self::Copy(_) => StepKind::Copy,
            Self::Sql(_) => StepKind::Sql,
            Self::Task(_) => StepKind::Task,
            Self::Approval(_) => StepKind::Approval,
            Self::Message(_) => StepKind::Message,
            Self::Wait(_) => StepKind::Wait,
            Self::FileWait(_) => StepKind::FileWait,
            Self::Child(_) => StepKind::Child,
            Self::List(_) => StepKind::List,
            Self::Delete(_) => StepKind::Delete,
        }
    }

    /// Returns the payload of the step's job, and changes the other fields of that job as the kind needs them.
    pub(super) fn payload(&self, job: &mut Draft<'_>, rules: u16) -> Json {
        match self {
            Self::Run(script) => job.program(script.command(rules)),
            Self::Command(words) => job.program(words.clone()),
            Self::Http(request) => request.json().clone(),
            Self::Copy(step) => copy::payload(step, rules),
            Self::Sql(step) => step.fields.json().clone(),
            Self::Task(work) => task::payload(work, job),
            Self::Approval(question) => approval::payload(question, job),
            Self::Message(fields) => message::payload(fields, job),
            Self::Wait(wait) => links::payload(wait, &wait.timeout),
            Self::FileWait(wait) => file_wait::payload(wait, job),
            Self::Child(call) => links::payload(call, &call.timeout),
            Self::List(files) => Json::map([(FileAction::List.name(), files.json().clone())]),
            Self::Delete(files) => Json::map([(FileAction::Delete.name(), files.json().clone())]),
        }
    }

    /// Returns whether it needs the artifacts of earlier steps.
    pub(super) fn takes_artifacts(&self, has_folder: bool) -> bool {
        match self {
            Self::Run(_) | Self::Command(_) => has_folder,
            Self::Copy(copy) => copy.source.is_artifact,
            Self::Message(message) => message.attach.is_given(),
            Self::Http(_) | Self::Sql(_) | Self::Task(_) | Self::Approval(_) => false,
            Self::Wait(_) | Self::FileWait(_) | Self::Child(_) | Self::List(_) | Self::Delete(_) => false,
        }
    }
}
