//! Makes sure that a deploy commits only if nobody has deployed its project since its plan.

use crate::Api;
use crate::http::problem::{Problem, ProblemKind};
use crate::resources::project_deploys::StoredDeploy;
use relais_protocol::access::guard::Premise;
use relais_protocol::record::Record;

const COMMIT_CHARS_MAX: usize = 100;

/// A project's last deploy, as a request found it before planning.
pub(super) struct Revision<'a> {
    project: &'a str,
    stored: Option<StoredDeploy>,
    pub(super) premise: Premise,
}

impl<'a> Revision<'a> {
    pub(super) fn of(api: &Api, project: &'a str) -> Self {
        let ledger = api.backend.ledger();
        Self { project, stored: StoredDeploy::of(&ledger, project), premise: StoredDeploy::stays(&ledger, project) }
    }

    pub(super) fn text(&self) -> &str {
        self.stored.as_ref().map_or("none", |stored| &stored.revision)
    }

    /// Fails if the project was deployed after the plan with this revision.
    pub(super) fn require(&self, planned: &str) -> Result<(), Problem> {
        if planned == self.text() {
            return Ok(());
        }
        let by = self.stored.iter().filter(|stored| !stored.by.is_empty()).map(|stored| format!(" by `{}`", stored.by));
        let detail = format!(
            "the project `{}` was deployed{} in the meantime, so nothing was changed; check which files are newer, then apply \
             again",
            self.project,
            by.collect::<String>()
        );
        Err(Problem::new(ProblemKind::Conflict, detail))
    }

    /// Returns the record of a new deploy, unless there is nothing new to record.
    pub(super) fn record(&self, api: &Api, by: &str, commit: Option<String>, has_changes: bool) -> Option<Record> {
        let is_other_commit = commit.is_some() && self.stored.as_ref().is_none_or(|stored| stored.commit != commit);
        let deploy = StoredDeploy { revision: format!("{:032x}", api.backend.random()), by: by.to_owned(), commit };
        (has_changes || is_other_commit).then(|| deploy.record(self.project))
    }
}

pub(super) fn check_commit(commit: &str) -> Result<(), Problem> {
    if commit.len() <= COMMIT_CHARS_MAX && commit.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(());
    }
    Err(Problem::invalid_field("/commit", format!("must be a commit id of at most {COMMIT_CHARS_MAX} characters")))
}
