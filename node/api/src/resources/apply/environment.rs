//! Remembers for which environment a project was applied, so that a forgotten or mistaken `--env` deploys no wrong values.

use crate::http::problem::{Problem, ProblemKind};
use relais_core::ledger::Ledger;
use relais_protocol::access::document::{DocumentChange, DocumentId, DocumentKind};
use relais_protocol::record::Record;
use relais_spec::Warning;
use relais_spec::project::DEFAULT_ENVIRONMENT;

/// The environment of a project in the cluster, and that of a request.
pub(super) struct Environments<'a> {
    id: DocumentId,
    project: &'a str,
    stored: Option<String>,
    wanted: Option<&'a str>,
}

impl<'a> Environments<'a> {
    pub(super) fn of(ledger: &Ledger, project: &'a str, wanted: Option<&'a str>) -> Self {
        let id = DocumentKind::State.named(&format!("environment_of_{project}"));
        Self { stored: ledger.document(&id).map(|(_, stored)| stored.text.clone()), id, project, wanted }
    }

    /// Judges a request that changes objects. A dry run only warns, so that it can show those changes.
    pub(super) fn check(&self, dry_run: bool, may_switch: bool) -> Result<Option<Warning>, Problem> {
        let Some(stored) = &self.stored else { return Ok(None) };
        let fact =
            format!("project `{}` was last applied to this cluster with the `{stored}` environment", self.project);
        let detail = match self.wanted {
            Some(wanted) if wanted == stored || may_switch => return Ok(None),
            Some(wanted) => {
                format!(
                    "{fact}, but you are now applying it with `{wanted}`; check that you are using the right cluster. \
                     To switch its environment, add `--yes`, or `switch_environment` in the API"
                )
            }
            None => {
                format!("{fact}; add `--env {stored}`, or `--env {DEFAULT_ENVIRONMENT}` to use the top-level `vars`")
            }
        };

        if !dry_run {
            return Err(Problem::new(ProblemKind::Conflict, detail));
        }
        Ok(Some(Warning::new("/environment", detail)))
    }

    /// Returns the record that notes another environment.
    pub(super) fn record(self) -> Option<Record> {
        let wanted = self.wanted?;
        if wanted == self.stored.as_deref().unwrap_or(DEFAULT_ENVIRONMENT) {
            return None;
        }

        let mut change = DocumentChange::put(self.id, wanted.to_owned(), None);
        if wanted == DEFAULT_ENVIRONMENT {
            change.content = None;
        }
        Some(Record::DocumentChanged(Box::new(change)))
    }
}
