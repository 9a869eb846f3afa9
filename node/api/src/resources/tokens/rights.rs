//! The tokens that the admin of some queues manages: those whose grants all lie within its queues.

use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Caller;
use crate::queue_access::{check_cluster_admin, in_words};
use relais_core::ledger::Ledger;
use relais_protocol::access::token::{Grant, Token};
use relais_protocol::queues::queue::covers;
use relais_protocol::time::UnixMs;

/// A join token counts as one for all queues.
pub(super) fn manages(caller: &Caller, token: &Token) -> bool {
    caller.admin_queues().is_some_and(|own| covers(&own, &Grant::queues_of(&token.grants())))
}

/// Gives the caller's queues to the grants that name none, and refuses other queues. A join token has no grants.
pub(super) fn limit_grants(ledger: &Ledger, caller: &Caller, mut grants: Vec<Grant>) -> Result<Vec<Grant>, Problem> {
    if grants.is_empty() {
        check_cluster_admin(caller)?;
    }

    let own = caller.admin_queues().unwrap_or_default();
    // Whoever has lost all admin tokens should get back in with the documented command.
    let must_choose = own.is_empty() && !caller.details.owns_data_dir && !ledger.team_queues().is_empty();
    for grant in &mut grants {
        if grant.queues.is_empty() && must_choose {
            let detail = "this cluster has teams, so say which queues the token may use: add --queue NAME, or --queue '*' for \
                the whole cluster (in the API, set `queues`)";
            return Err(Problem::invalid_field("/queues", detail));
        }
        if grant.queues.is_empty() {
            grant.queues.clone_from(&own);
        } else if own.is_empty() && grant.queues.iter().any(|queue| queue.as_str() == "*") {
            grant.queues.clear();
        }
        if !covers(&own, &grant.queues) {
            let detail = format!(
                "the token only has admin rights for {}, so it can't grant access to other queues",
                in_words(&own)
            );
            return Err(Problem::of_field(ProblemKind::Forbidden, "/queues", detail));
        }
    }
    Ok(grants)
}

/// Approvals, jobs and the audit trail know a token by its name, so a team must not take the name of somebody else's.
pub(super) fn check_name(ledger: &Ledger, caller: &Caller, name: &str) -> Result<(), Problem> {
    if ledger.tokens().any(|token| token.name.eq_ignore_ascii_case(name) && !manages(caller, token)) {
        let detail = "is already used by a token that you can't manage; choose another name";
        return Err(Problem::of_field(ProblemKind::Forbidden, "/name", detail));
    }
    Ok(())
}

/// An admin token that expires must not outlive itself through another token. A login is short by design, so it sets no end.
pub(super) fn limit_end(ledger: &Ledger, caller: &Caller, wanted: Option<UnixMs>) -> Result<Option<UnixMs>, Problem> {
    if caller.is_cluster_admin() || caller.details.person.is_some() {
        return Ok(wanted);
    }

    let own = ledger.tokens().find(|token| Some(token.id) == caller.details.token).and_then(|token| token.expires_at);
    match own.zip(wanted) {
        Some((own, wanted)) if wanted > own => {
            let detail = format!(
                "would make the new token outlast your own token, which expires at {own}; choose a shorter duration"
            );
            Err(Problem::of_field(ProblemKind::Forbidden, "/ttl", detail))
        }
        _ => Ok(wanted.or(own)),
    }
}

/// Limits are set on single queues, and a team can use any name that its pattern matches.
pub(super) fn warning_for_pattern(caller: &Caller, token: &Token) -> Option<String> {
    let grants = token.grants();
    let mut of_admin = grants.iter().filter(|grant| grant.is_queue_admin()).flat_map(|grant| &grant.queues);
    let pattern = of_admin.find(|pattern| pattern.queue().is_none()).filter(|_| caller.is_cluster_admin())?;
    Some(format!(
        "the pattern `{}` lets the team create new queues, which won't have the limits that you set on existing queues; to \
         prevent this, list each queue by its full name",
        pattern.as_str()
    ))
}
