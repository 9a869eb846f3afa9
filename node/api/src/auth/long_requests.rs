//! Ends requests that wait or stream when their token is revoked or expires. Those without a token end when the cluster
//! gets its first one.
//!
//! The node that answers does this, also for a forwarded request. It looks into its ledger after it has produced each
//! piece of a response, so nothing that follows a revocation in the journal gets out.

use super::logins::Profile;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, Request};
use crate::http::response::{Body, HandlerResult, Response};
use crate::http::route::{Permission, Waits};
use crate::{Api, read};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use relais_protocol::access::token::{Token, TokenRole};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// How long a check of a token holds while its request waits.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Refuses a caller who has lost the access that it had when its request began.
pub(crate) fn check(api: &Api, caller: &Caller) -> Result<(), Problem> {
    if has_access(api, caller) {
        return Ok(());
    }
    if !api.backend.has_ledger() {
        return Err(Problem::new(ProblemKind::NotReady, "this node no longer has a journal; send the request again"));
    }
    let why = match caller.name.as_str() {
        "" => "the cluster's first API token was created",
        _ if caller.details.person.is_some() => "your login ended or your permissions were reduced",
        _ => "the token was revoked or expired",
    };
    let detail = format!(
        "{why} while this request was in progress. Any jobs that were already submitted are kept; use a valid token"
    );
    Err(Problem::new(ProblemKind::Unauthorized, detail))
}

fn has_access(api: &Api, caller: &Caller) -> bool {
    let (now, ledger) = (api.backend.now(), api.backend.ledger());
    let mut tokens = ledger.tokens().filter(|token| token.role != TokenRole::Join);
    let is_valid = |token: &Token| token.expires_at.is_none_or(|end| end > now);
    if let Some(person) = &caller.details.person {
        let Profile { name, person } = Profile::current(&ledger, &caller.name, person);
        let present = api.policy.read(&ledger).grants(&name, &person);
        if !caller.details.grants.iter().all(|grant| present.contains(grant)) {
            return false;
        }
    }

    match caller.details.token {
        Some(id) => tokens.any(|token| token.id == id && is_valid(token)),
        None => caller.name.is_empty() && !ledger.needs_token(),
    }
}

/// Like [`check`], at the beginning of a request. The node that has forwarded it may know a token that this one does
/// not know yet.
async fn first_check(api: &Api, caller: &Caller) -> Result<(), Problem> {
    if has_access(api, caller) {
        return Ok(());
    }
    read::refresh(api, false).await;
    check(api, caller)
}

/// Waits for `work`, but drops it when the caller loses its access. Call [`check`] before the result leaves the node.
pub(crate) async fn unless_ended<T>(api: &Api, caller: &Caller, work: impl Future<Output = T>) -> Result<T, Problem> {
    let ended = async {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            if let Err(problem) = check(api, caller) {
                return problem;
            }
        }
    };
    tokio::select! {
        biased;
        done = work => Ok(done),
        problem = ended => Err(problem),
    }
}

/// Runs the handler of a request, and ends it or its stream when the caller loses its access.
pub(crate) async fn watch(
    api: &Arc<Api>,
    request: &Request,
    handler: impl Future<Output = HandlerResult>,
) -> HandlerResult {
    let caller = &request.caller;
    let waits = match request.route.waits {
        Waits::Always => true,
        // Its handler calls `unless_ended` and `check`.
        Waits::InHandler => {
            first_check(api, caller).await?;
            false
        }
        Waits::OnRequest => request.query.all("wait").next().is_some(),
    };
    // These routes don't ask for an API token.
    if request.route.permission < Permission::Read || request.route.manages_tokens() {
        return handler.await;
    }
    let response = if waits {
        first_check(api, caller).await?;
        let response = unless_ended(api, caller, handler).await??;
        check(api, caller)?;
        response
    } else {
        handler.await?
    };
    Ok(match response.body {
        Body::Complete(_) => response,
        Body::Stream(body) => Response { body: Body::Stream(watched(api.clone(), caller.clone(), body)), ..response },
    })
}

/// The stream breaks off with an error, so that no client takes it for complete.
fn watched(
    api: Arc<Api>,
    caller: Caller,
    body: BoxStream<'static, io::Result<Bytes>>,
) -> BoxStream<'static, io::Result<Bytes>> {
    stream::unfold(Some((api, caller, body)), |state| async move {
        let (api, caller, mut body) = state?;
        let next = unless_ended(&api, &caller, body.next()).await;
        match next.and_then(|piece| check(&api, &caller).map(|()| piece)) {
            Ok(piece) => piece.map(|piece| (piece, Some((api, caller, body)))),
            Err(_) => Some((Err(io::Error::other("the request's token is no longer valid")), None)),
        }
    })
    .boxed()
}
