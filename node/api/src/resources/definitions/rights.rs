//! Who may change a secret, a connection or a channel.

use super::exposure::open_store;
use super::uses::{User, Users};
use crate::auth::check_permission;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Caller;
use crate::http::route::Permission;
use crate::queue_access::{name_is_taken, why_not_managed};
use relais_core::ledger::Ledger;
use relais_protocol::access::document::{Document, DocumentId, DocumentKind};
use relais_protocol::access::guard::Premise;
use relais_protocol::queues::queue::{QueuePattern, covers, selects};

/// The rights of one caller.
pub(crate) struct Rights<'a> {
    pub(super) caller: &'a Caller,
    /// Only needed for the admin of some queues.
    pub(super) users: Users,
}

impl Rights<'_> {
    /// Returns the premises on which the caller may store `after`, or with `None` delete the definition.
    pub(crate) fn check(
        &self,
        ledger: &Ledger,
        id: &DocumentId,
        after: Option<&Document>,
    ) -> Result<Vec<Premise>, Problem> {
        check_permission(self.caller, Permission::Admin)?;
        let exposure = |stored: Option<&Document>| open_store(ledger, self.caller, id, stored?);
        if let Some(opened) = exposure(after)
            && exposure(ledger.document(id).map(|(_, before)| before)).is_none()
        {
            return Err(Problem::invalid_field(opened.pointer, opened.detail));
        }

        let Some(queues) = self.caller.admin_queues().filter(|queues| !queues.is_empty()) else {
            return Ok(Vec::new());
        };

        match ledger.document(id) {
            Some((_, before)) => self.check_stored(ledger, &queues, id, before)?,
            None => self.check_new_name(ledger, &queues, id)?,
        }
        if let Some(why) = after.and_then(|after| why_not_managed(ledger, &queues, id.kind, after)) {
            return Err(forbidden(format!(
                "only a cluster admin can create or update a {} that {why}",
                id.kind.as_str()
            )));
        }
        Ok(vec![Premise::DocumentWithin(id.clone(), queues)])
    }

    fn check_stored(
        &self,
        ledger: &Ledger,
        queues: &[QueuePattern],
        id: &DocumentId,
        before: &Document,
    ) -> Result<(), Problem> {
        if !before.is_visible_to(queues) {
            return Err(name_is_taken(&id.name));
        }
        if let Some(why) = why_not_managed(ledger, queues, id.kind, before) {
            return Err(forbidden(format!("the {id} {why}, so only a cluster admin can change it")));
        }

        // Jobs are checked against its queues whenever they start. Alerts and the cluster's own settings are not.
        let is_checked_on_use = |user: &User| id.kind != DocumentKind::Channel && !user.ignores_queues();
        if self.users.of(id).iter().any(|user| !is_checked_on_use(user) && is_foreign(ledger, queues, user)) {
            return Err(forbidden(format!(
                "the cluster or another team also uses the {id}, so only a cluster admin can change it"
            )));
        }
        Ok(())
    }

    /// Whoever still names a deleted definition would get the new one.
    fn check_new_name(&self, ledger: &Ledger, queues: &[QueuePattern], id: &DocumentId) -> Result<(), Problem> {
        let was_foreign_channel = id.kind == DocumentKind::Channel
            && ledger.queues_of_deleted_channel(&id.name).is_some_and(|former| !covers(queues, former));
        if was_foreign_channel || self.users.of(id).iter().any(|user| is_foreign(ledger, queues, user)) {
            return Err(name_is_taken(&id.name));
        }
        Ok(())
    }
}

fn is_foreign(ledger: &Ledger, queues: &[QueuePattern], user: &User) -> bool {
    match (user.document(ledger), user.job(ledger)) {
        (Some((row, channel)), _) if user.ignores_queues() => {
            why_not_managed(ledger, queues, row.id.kind, channel).is_some()
        }
        (_, Some(job)) => !job.queues().any(|queue| selects(queues, queue)),
        _ => !user.is_visible_to(ledger, queues),
    }
}

fn forbidden(detail: String) -> Problem {
    Problem::new(ProblemKind::Forbidden, detail)
}
