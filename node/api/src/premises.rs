//! Collects the premises of a request for the [guard](relais_protocol::access::guard) of its records.
//!
//! Each handler runs with the premises of its caller's access, and the functions that commit find them here. So no route can
//! forget them. A handler that decides by other data of the ledger adds premises with [`with`].

use crate::Api;
use crate::http::problem::Problem;
use crate::http::request::Request;
use crate::http::route::Permission;
use relais_host::failure::OperationFailed;
use relais_protocol::access::guard::{Guard, Premise};
use std::time::Duration;
use tokio::task::futures::TaskLocalFuture;
use tokio::time::{Instant, sleep};

/// How long [`confirm`] waits for the end of an election.
const HOLD_TIME: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

tokio::task_local! {
    /// The premises of the handler that runs.
    static CURRENT: Vec<Premise>;
}

/// Returns the premises on which the caller was let in.
pub(crate) fn of_access(request: &Request) -> Vec<Premise> {
    let details = &request.caller.details;
    if request.route.permission < Permission::Read || details.owns_data_dir {
        return Vec::new();
    }

    let access = details.token.map_or(Premise::NoTokenNeeded, Premise::TokenValid);
    let of_login = [&details.same_rules, &details.same_person].into_iter().flatten();
    std::iter::once(access).chain(of_login.map(|premise| (**premise).clone())).collect()
}

fn current() -> Vec<Premise> {
    CURRENT.try_with(Vec::clone).unwrap_or_default()
}

/// Runs `work` with further premises for all that it commits.
pub(crate) fn with<F: Future>(mut more: Vec<Premise>, work: F) -> TaskLocalFuture<Vec<Premise>, F> {
    more.extend(current());
    CURRENT.scope(more, work)
}

/// Runs `work` without premises. The node must clean up after a request even if its token has ended.
pub(crate) fn without<F: Future>(work: F) -> TaskLocalFuture<Vec<Premise>, F> {
    CURRENT.scope(Vec::new(), work)
}

/// Returns the guard for records of the current request, which have `more` premises of their own.
pub(crate) fn guard(more: Vec<Premise>) -> Guard {
    let mut premises = current();
    premises.extend(more);
    Guard { premises, request: None }
}

/// Checks the premises with a current ledger. This is for operations that the dispatcher carries out, and that the request
/// commits no record for. `failed` makes the problem if there is no dispatcher.
pub(crate) async fn confirm(api: &Api, failed: fn(OperationFailed) -> Problem) -> Result<(), Problem> {
    // Such a node has just asked another one about the token.
    if !api.backend.has_ledger() {
        return Ok(());
    }

    let deadline = Instant::now() + api.backend.limit(HOLD_TIME);
    while let Err(why) = api.backend.wait_until_current().await {
        if Instant::now() >= deadline {
            return Err(failed(OperationFailed::Unavailable(why.to_string())));
        }
        sleep(RETRY_INTERVAL).await;
    }

    let guard = Guard { premises: current(), request: None };
    api.backend.ledger().check_guard(&guard).map_err(Problem::from)
}
