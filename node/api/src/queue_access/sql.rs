//! Who may send SQL through a connection. A copy can only read and load, so the right to copy is not enough.

use super::why_not_managed;
use crate::Api;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Caller;
use relais_formats::Connection;
use relais_protocol::access::document::DocumentKind;
use relais_protocol::jobs::spec::JobSpec;
use relais_spec::access::Planned;
use relais_spec::job::sql;

/// Checks an authorized job. Whoever manages a connection may send SQL, since they could change the connection anyway.
pub(crate) fn check_sql(api: &Api, caller: &Caller, spec: &JobSpec, planned: &Planned) -> Result<(), Problem> {
    if caller.is_cluster_admin() {
        return Ok(());
    }

    for name in spec.with_follow_up().filter_map(sql::of).map(|sql| sql.connection) {
        let ledger = api.backend.ledger();
        let id = DocumentKind::Connection.named(&name);
        let stored = planned.get(&id).map_or_else(|| ledger.document(&id).map(|(_, stored)| stored), Option::as_ref);
        let is_managed = |queues: &[_]| {
            stored.is_some_and(|stored| why_not_managed(&ledger, queues, DocumentKind::Connection, stored).is_none())
        };
        if caller.admin_queues().is_some_and(|queues| is_managed(&queues)) {
            continue;
        }

        let connection = stored.and_then(|stored| Connection::stored(&stored.text).ok());
        if connection.is_none_or(|connection| connection.sql != Some(true)) {
            let detail = format!(
                "only a cluster admin can run SQL on the connection `{name}`; to allow this for everyone who can use the connection, \
                 ask them to add `sql=true` to the connection's settings"
            );
            return Err(Problem::of_field(ProblemKind::Forbidden, String::new(), detail));
        }
    }
    Ok(())
}
