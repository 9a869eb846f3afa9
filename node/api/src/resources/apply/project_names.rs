//! Keeps two teams from using the same name for their projects. They would share its environment, and prune each other's objects.

use super::kinds::DOCUMENTS;
use super::owners;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Caller;
use relais_core::ledger::Ledger;
use relais_protocol::queues::queue::{covers, overlaps};

/// The stored objects of a project, as a caller finds them.
pub(super) struct StoredProject<'a> {
    name: &'a str,
    /// The number of objects in the caller's queues.
    own: usize,
    /// The number of objects in other queues.
    foreign: usize,
    /// Whether its stored owner is another team.
    has_foreign_owner: bool,
}

impl<'a> StoredProject<'a> {
    pub(super) fn of(ledger: &Ledger, caller: &Caller, name: &'a str) -> Self {
        let owner = owners::stored(ledger, name);
        let has_foreign_owner = owner.is_some_and(|queues| !overlaps(&queues, &caller.details.queues));
        let mut project = Self { name, own: 0, foreign: 0, has_foreign_owner };
        let mut count = |owner: Option<&String>, is_own: bool| {
            if owner.is_some_and(|owner| owner == name) {
                *if is_own { &mut project.own } else { &mut project.foreign } += 1;
            }
        };

        for (row, _) in ledger.schedules() {
            count(row.schedule.fields.project(), caller.may_use_job(&row.schedule.job));
        }
        for row in ledger.queue_rows() {
            count(row.config.fields.project(), caller.may_use(row.name.as_str()));
        }
        for (row, stored) in DOCUMENTS.into_iter().flat_map(|(_, kind)| ledger.documents(kind)) {
            // What several teams share says nothing about the owner.
            let is_own = covers(&caller.details.queues, &stored.queues);
            if is_own || !stored.is_visible_to(&caller.details.queues) {
                count(row.fields.project(), is_own);
            }
        }
        project
    }

    pub(super) fn has_foreign_objects(&self) -> bool {
        self.foreign > 0
    }

    pub(super) fn check_name(&self) -> Result<(), Problem> {
        if (self.has_foreign_owner || self.has_foreign_objects()) && self.own == 0 {
            let detail = format!(
                "a project named `{}` already exists, and uses queues that the token can't access; choose another name",
                self.name
            );
            return Err(Problem::of_field(ProblemKind::Conflict, "/project", detail));
        }
        Ok(())
    }
}
