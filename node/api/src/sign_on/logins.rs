//! Creates, shows and ends the tokens of people who have signed in.

use super::refused;
use super::settings::Stored;
use crate::auth::hash_of;
use crate::auth::logins::is_login;
use crate::commit::{commit_all, commit_and_wait, wait_until_applied};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::Request;
use crate::http::response::{HandlerResult, Response};
use crate::schema::Time;
use crate::tokens::grants::GrantSpec;
use crate::tokens::{id_text, new_secret};
use crate::{Api, audit, read};
use actix_web::http::StatusCode;
use actix_web::http::header::CACHE_CONTROL;
use relais_protocol::fields::field;
use relais_protocol::record::{Outcome, Record, Refusal};
use relais_protocol::time::UnixMs;
use relais_protocol::token::{Grant, Person, Token, TokenRole};
use serde::Serialize;
use std::cmp::Reverse;
use utoipa::ToSchema;

/// Each tab of a browser can have a login. One more ends the oldest.
const LOGINS_OF_PERSON_MAX: usize = 50;
/// The expired logins that a new one removes.
const REMOVED_MAX: usize = 200;
const USED_TWICE: &str = "this code was already used; sign in again";

/// A person for whom the provider vouches, and whom a rule lets in.
pub(super) struct Proven {
    pub(super) name: String,
    pub(super) person: Person,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Login)]
pub(crate) struct LoginView {
    /// The id of its token.
    id: String,
    name: String,
    grants: Vec<GrantSpec>,
    created_at: Time,
    expires_at: Option<Time>,
    /// The secret. Only in the response that creates the login.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub(crate) struct LoginPage {
    logins: Vec<LoginView>,
}

/// The caller of a request.
#[derive(Serialize, ToSchema)]
pub(crate) struct Me {
    /// The name of the person or of the API token; null if the cluster needs no token.
    name: Option<String>,
    /// Whether the caller has signed in.
    is_person: bool,
    groups: Vec<String>,
    grants: Vec<GrantSpec>,
    expires_at: Option<Time>,
}

fn view(login: &Token) -> LoginView {
    LoginView {
        id: id_text(login.id),
        name: login.name.clone(),
        grants: login.grants().iter().map(GrantSpec::of).collect(),
        created_at: Time(login.created_at),
        expires_at: login.expires_at.map(Time),
        token: None,
    }
}

fn has_expired(token: &Token, now: UnixMs) -> bool {
    token.expires_at.is_some_and(|end| end <= now)
}

fn subject_of(token: &Token) -> Option<&str> {
    token.fields.person().map(|person| person.subject.as_str())
}

/// Stores a login, and responds with its secret.
///
/// Its id follows from the secret of the flow. The ledger has one token for an id, and remembers revoked ids. So a flow gives
/// one login, even if the provider accepts its code twice.
pub(super) async fn create(
    api: &Api,
    request: &Request,
    stored: &Stored,
    proven: Proven,
    flow_secret: &str,
) -> HandlerResult {
    let grants = stored.policy.grants(&proven.name, &proven.person);
    let secret = new_secret(&*api.backend);
    let flow_hash = hash_of(&format!("login.{flow_secret}"));
    let now = api.backend.now();
    let mut login = Token {
        id: u64::from_be_bytes(std::array::from_fn(|index| flow_hash[index])),
        name: proven.name,
        role: TokenRole::Read,
        hash: hash_of(&secret),
        created_at: now,
        expires_at: Some(now.plus(stored.ttl_ms)),
        fields: Default::default(),
    };
    login.fields.set(field::Person(Box::new(proven.person)));
    login.set_grants(grants);

    check_unique(api, &login)?;
    let removals = removals(api, &login);
    if !removals.is_empty() {
        commit_all(api, removals).await?;
    }

    let mut caller = request.caller.clone();
    caller.name.clone_from(&login.name);
    caller.details.token = Some(login.id);
    let action = audit::Action::of(request.route, "");
    audit::record(api, &caller, action, &request.query, store(api, login, secret)).await
}

async fn store(api: &Api, login: Token, secret: String) -> HandlerResult {
    let view = LoginView { token: Some(secret), ..view(&login) };
    let mut committed = commit_all(api, vec![Record::TokenCreated(Box::new(login))]).await?;
    match committed.outcomes.each.pop() {
        Some(Outcome::Refused(Refusal::TokenUnknown)) => return Err(refused(USED_TWICE)),
        Some(Outcome::Refused(refusal)) => return Err(refusal.into()),
        _ => {}
    }

    wait_until_applied(api, committed.index).await;
    Ok(Response::json_with_status(StatusCode::CREATED, &view)?.with_header(CACHE_CONTROL, "no-store"))
}

/// Refuses a login whose flow has already made one, or whose name somebody else is using.
fn check_unique(api: &Api, login: &Token) -> Result<(), Problem> {
    let ledger = api.backend.ledger();
    if ledger.tokens().any(|token| token.id == login.id) {
        return Err(refused(USED_TWICE));
    }

    let valid = ledger.tokens().filter(|token| token.role != TokenRole::Join && !has_expired(token, login.created_at));
    let mut namesakes = valid.filter(|token| token.name.eq_ignore_ascii_case(&login.name));
    match namesakes.find(|token| subject_of(token) != subject_of(login)) {
        Some(Token { name, .. }) => Err(refused(format!(
            "an API token or another account is using the name {name}; ask an admin to run `relais token revoke {name}`"
        ))),
        None => Ok(()),
    }
}

/// Returns the records that remove expired logins, and those that the person has too many. Only a new login makes the table
/// grow, so it needs no timer.
fn removals(api: &Api, new: &Token) -> Vec<Record> {
    let ledger = api.backend.ledger();
    let logins = ledger.tokens().filter(|token| is_login(token));
    let (mut expired, mut open): (Vec<&Token>, Vec<&Token>) =
        logins.partition(|login| has_expired(login, new.created_at));
    expired.truncate(REMOVED_MAX);

    open.retain(|login| subject_of(login) == subject_of(new));
    open.sort_by_key(|login| Reverse(login.created_at));
    let surplus = open.into_iter().skip(LOGINS_OF_PERSON_MAX - 1);
    surplus.chain(expired).map(|login| Record::TokenRevoked { id: login.id }).collect()
}

/// `GET /v1/logins`.
pub(crate) async fn list(api: &Api) -> HandlerResult {
    read::refresh(api, false).await;
    let now = api.backend.now();
    let ledger = api.backend.ledger();
    let policy = api.policy.read(&ledger);
    let mut open: Vec<Token> = ledger.tokens().filter(|token| !has_expired(token, now)).cloned().collect();
    drop(ledger);

    open.sort_by_key(|login| login.created_at);
    let logins = open.iter().filter_map(|token| policy.apply(token)).map(|login| view(&login)).collect();
    Response::json(&LoginPage { logins })
}

/// `DELETE /v1/logins/{name}`.
pub(crate) async fn revoke(api: &Api, name: &str) -> HandlerResult {
    read::refresh(api, false).await.require_current()?;
    let records = revocations(api, name);

    if !records.is_empty() {
        let committed = commit_all(api, records).await?;
        wait_until_applied(api, committed.index).await;
    } else if audit::changes_made(api).is_some() {
        audit::nothing_changed();
    } else {
        let detail = "nobody with this name has a login; `relais sign-on logins` lists them";
        return Err(Problem::new(ProblemKind::NotFound, detail));
    }
    Ok(Response::no_content())
}

/// Includes the logins that the person has made under an earlier name.
fn revocations(api: &Api, name: &str) -> Vec<Record> {
    let ledger = api.backend.ledger();
    let named = ledger.tokens().filter(|token| token.name.eq_ignore_ascii_case(name));
    let subjects: Vec<&str> = named.filter_map(subject_of).collect();

    let logins = ledger.tokens().filter(|token| subject_of(token).is_some_and(|subject| subjects.contains(&subject)));
    logins.map(|login| Record::TokenRevoked { id: login.id }).collect()
}

/// `DELETE /v1/login`.
pub(crate) async fn log_out(api: &Api, request: &Request) -> HandlerResult {
    let details = &request.caller.details;
    let (Some(id), Some(_)) = (details.token, &details.person) else {
        let detail = "this request has no login to end; an admin ends an API token with `relais token revoke`";
        return Err(Problem::new(ProblemKind::Conflict, detail));
    };
    commit_and_wait(api, Record::TokenRevoked { id }).await?;
    Ok(Response::no_content())
}

/// `GET /v1/me`.
pub(crate) fn me(api: &Api, request: &Request) -> HandlerResult {
    let caller = &request.caller;
    let details = &caller.details;
    let expires_at =
        api.backend.ledger().tokens().find(|token| Some(token.id) == details.token).and_then(|token| token.expires_at);

    // A caller without a token has no grants, and a node of version 0.6.0 forwards none.
    let mut grants = details.grants.clone();
    if grants.is_empty() {
        grants.push(Grant { role: caller.role, queues: details.queues.clone(), kinds: Vec::new() });
    }

    Response::json(&Me {
        name: (!caller.name.is_empty()).then(|| caller.name.clone()),
        is_person: details.person.is_some(),
        groups: details.person.as_ref().map(|person| person.groups.clone()).unwrap_or_default(),
        grants: grants.iter().map(GrantSpec::of).collect(),
        expires_at: expires_at.map(Time),
    })
}
