//! An admin shows, changes and removes the settings of sign-on.

use super::settings::{Settings, Stored};
use super::{not_set_up, provider};
use crate::auth::logins::is_login;
use crate::commit::{commit_all, wait_until_applied};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::resources::grants::check_roles_are_known;
use crate::{Api, audit, read};
use relais_core::ledger::Ledger;
use relais_protocol::access::token::{SIGN_ON, Token, TokenRole};
use relais_protocol::record::{Outcome, Record};
use relais_spec::access::missing;
use relais_spec::json;
use serde::Serialize;
use utoipa::ToSchema;

#[derive(Serialize, ToSchema)]
#[schema(as = SignOn)]
pub(crate) struct SignOnView {
    settings: Settings,
    /// Issues that an admin should review, each with a suggested fix.
    warnings: Vec<String>,
}

/// `GET /v1/sign-on`.
pub(crate) async fn show(api: &Api) -> HandlerResult {
    let freshness = read::refresh(api, false).await;
    let stored = Stored::read(&api.backend.ledger()).ok_or_else(|| freshness.not_found(not_set_up()))?;
    respond(api, stored.settings)
}

/// `PUT /v1/sign-on`.
pub(crate) async fn set(api: &Api, request: &Request) -> HandlerResult {
    let settings: Settings = json::read(&request.body)?;
    let new = settings.check()?;
    check_roles_are_known(api, new.policy.rules.iter().flat_map(|rule| &rule.grants), "/rules")?;
    read::refresh(api, false).await.require_current()?;
    check_secrets(&api.backend.ledger(), &new.settings)?;

    // The rules must stay changeable while the provider is down.
    let old = Stored::read(&api.backend.ledger()).map(|old| old.settings);
    if old.as_ref().is_none_or(|old| old.issuer != new.settings.issuer || old.ca != new.settings.ca) {
        provider::check(api, &new.settings).await?;
    }

    let keeps_logins = old.is_some_and(|old| old.identifies_like(&new.settings));
    let text = serde_json::to_string(&new).map_err(|error| Problem::new(ProblemKind::Internal, error.to_string()))?;
    let mut records = revocations(api, |ledger, login| !keeps_logins || new.policy.apply(ledger, login).is_none());
    // A new rule also holds for the logins that exist, whose stored grants don't show it.
    let grants = new.policy.rules.iter().flat_map(|rule| &rule.grants);
    records.extend(api.backend.ledger().note_limited_queues(grants));
    store(api, text, records).await?;
    respond(api, new.settings)
}

/// `DELETE /v1/sign-on`.
pub(crate) async fn remove(api: &Api) -> HandlerResult {
    read::refresh(api, false).await.require_current()?;
    let is_on = Stored::read(&api.backend.ledger()).is_some();

    if is_on {
        let ended = revocations(api, |_, _| true);
        store(api, String::new(), ended).await?;
    } else if audit::changes_made(api).is_some() {
        audit::nothing_changed();
    } else {
        return Err(not_set_up());
    }
    Ok(Response::no_content())
}

fn revocations(api: &Api, ends: impl Fn(&Ledger, &Token) -> bool) -> Vec<Record> {
    let ledger = api.backend.ledger();
    let ended = ledger.tokens().filter(|token| is_login(token) && ends(&ledger, token));
    ended.map(|login| Record::TokenRevoked { id: login.id }).collect()
}

async fn store(api: &Api, text: String, mut records: Vec<Record>) -> Result<(), Problem> {
    // The document comes last. If only a part is committed, a repeated request still sees what it has to end.
    records.push(Record::put_state(SIGN_ON, text));
    let mut committed = commit_all(api, records).await?;

    // A revocation is refused only if its login has ended meanwhile.
    if let Some(Outcome::Refused(refusal)) = committed.outcomes.each.pop() {
        return Err(refusal.into());
    }
    wait_until_applied(api, committed.index).await;
    Ok(())
}

fn check_secrets(ledger: &Ledger, settings: &Settings) -> Result<(), Problem> {
    match settings.secrets().into_iter().find(|(_, id)| ledger.document(id).is_none()) {
        Some((pointer, id)) => Err(Problem::invalid_field(pointer, missing(ledger, &id, &[]))),
        None => Ok(()),
    }
}

fn respond(api: &Api, settings: Settings) -> HandlerResult {
    let warnings = warnings(&api.backend.ledger(), &settings);
    Response::json(&SignOnView { settings, warnings })
}

fn warnings(ledger: &Ledger, settings: &Settings) -> Vec<String> {
    let mut warnings = Vec::new();
    let api_tokens = || ledger.tokens().filter(|token| token.role != TokenRole::Join && !is_login(token));
    if api_tokens().all(|token| !token.is_cluster_admin()) {
        let warning = "there is no admin token to fall back on if the provider is down, and every request requires a \
            login or an API token; run `relais token create --role admin` on a machine that runs a node";
        warnings.push(warning.to_owned());
    }
    for Token { name, .. } in api_tokens().filter(|token| token.name.contains('@')) {
        warnings.push(format!(
            "an API token is named `{name}`, so a person with that name can't sign in; revoke the token"
        ));
    }

    if settings.redirect_uris.is_empty() {
        warnings.push("nobody can sign in to the web UI; add the web UI's address to `redirect_uris`".to_owned());
    }
    for (_, id) in settings.secrets() {
        match ledger.document(&id) {
            None => warnings.push(missing(ledger, &id, &[])),
            Some((_, secret)) if secret.queues.is_empty() => warnings.push(format!(
                "jobs in any queue can read the {id}; run `relais secrets limit {} --queue sign-on`",
                id.name
            )),
            Some(_) => {}
        }
    }
    warnings
}
