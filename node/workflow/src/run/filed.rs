//! Lets a retry find its file after an earlier round moved it to the trigger's `done` or `failed` directory.
//!
//! The file isn't moved back, because a newer file may have its name, and a scan could take it for a new one. The parameter keeps
//! its value wherever it names or routes something, so that a retry writes to the same places as the first round.

use crate::definition::inbox::{Filing, Inbox};
use crate::definition::{Step, StepKind, Workflow};
use relais_core::ledger::Ledger;
use relais_formats::{CopyFields, FilingTask, Record};
use relais_protocol::jobs::job::Job;
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::jobs::state::JobState;
use relais_protocol::time::UnixMs;
use relais_spec::json::Json;

/// Returns when and with which result the rounds of a run filed its file, oldest first.
pub(crate) fn filings(ledger: &Ledger, run: &Job) -> Vec<(Option<UnixMs>, Json)> {
    let filing = |job: Job| {
        let name = &job.role().step()?.name;
        let is_filing = Filing::ALL.iter().any(|filing| filing.step_name() == name);
        let result = job.result.as_deref().filter(|_| is_filing && job.state == JobState::Succeeded)?;
        let result = Json::parse(result).ok()?;
        result.given(FilingTask::PATH).is_some().then_some((job.finished_at, result))
    };
    let mut all: Vec<_> = ledger.step_jobs(run.id, JobKind::Copy).filter_map(filing).collect();
    all.sort_by_key(|(time, _)| *time);
    all
}

/// Returns whether a run has moved its file out of the inbox.
#[must_use]
pub fn has_filed(ledger: &Ledger, run: &Job) -> bool {
    !filings(ledger, run).is_empty()
}

/// A run's file that is no longer in the inbox.
pub(crate) struct FiledFile<'a> {
    inbox: &'a Inbox,
    path: Json,
}

impl<'a> FiledFile<'a> {
    pub(crate) fn of(ledger: &Ledger, workflow: &'a Workflow, run: &Job) -> Option<Self> {
        let inbox = workflow.inbox.as_ref().filter(|_| run.rerun > 0)?;
        let path = filings(ledger, run).pop()?.1.get(FilingTask::PATH);
        Some(Self { inbox, path })
    }

    /// Returns the parameters for a step's job. Code opens the file itself, so it needs the new path.
    pub(crate) fn params_for(&self, step: &Step, params: &Json) -> Json {
        let runs_code = step.kind().runs_program() || matches!(step.kind(), StepKind::Task | StepKind::Child);
        if runs_code { params.with(&self.inbox.param, self.path.clone()) } else { params.clone() }
    }

    /// Points a copy at the new path, if its source is the run's file.
    pub(crate) fn redirect(&self, step: &Step, params: &Json, payload: Json) -> Json {
        let source = CopyFields::of(payload.clone()).from.end;
        let reads_file = step.kind() == StepKind::Copy
            && source.connection.as_str().is_some_and(|name| name == self.inbox.connection)
            && source.path.as_str() == params.get(&self.inbox.param).as_str();
        if reads_file { source.path.replaced_in(&payload, self.path.clone()) } else { payload }
    }
}
