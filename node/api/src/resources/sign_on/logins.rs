//! Creates, shows and ends the tokens of people who have signed in.

use super::refused;
use super::settings::Stored;
use crate::auth::hash_of;
use crate::auth::logins::{Profile, is_login, record_id};
use crate::auth::{id_text, new_secret};
use crate::commit::{commit_all, commit_and_wait, wait_until_applied};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::resources::grants::GrantSpec;
use crate::schema::Time;
use crate::{Api, audit, read};
use actix_web::http::StatusCode;
use actix_web::http::header::CACHE_CONTROL;
use relais_core::ledger::Ledger;
use relais_protocol::access::document::DocumentChange;
use relais_protocol::access::token::{Grant, Person, Token, TokenRole};
use relais_protocol::fields::field;
use relais_protocol::queues::queue::covers;
use relais_protocol::record::{Outcome, Record, Refusal};
use relais_protocol::time::UnixMs;
use serde::Serialize;
use serde_json::json;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use utoipa::ToSchema;

/// Each browser and each terminal can have a login. One more ends the oldest.
const LOGINS_OF_PERSON_MAX: usize = 50;
/// The expired logins that a new one removes.
const REMOVED_MAX: usize = 200;
const USED_TWICE: &str = "this authorization code was already used; sign in again";

#[derive(Serialize, ToSchema)]
#[schema(as = Login)]
pub(crate) struct LoginView {
    /// The id of the login's token.
    id: String,
    name: String,
    grants: Vec<GrantSpec>,
    created_at: Time,
    expires_at: Option<Time>,
    /// The secret token. Only included in the response that creates the login.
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
    /// The name of the person or API token. Null if the cluster doesn't require a token.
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

fn person_of(token: &Token) -> Option<&Person> {
    token.fields.person().map(Box::as_ref)
}

fn subject_of(token: &Token) -> Option<&str> {
    person_of(token).map(|person| person.subject.as_str())
}

fn logins_of<'a>(ledger: &'a Ledger, subject: &'a str) -> impl Iterator<Item = &'a Token> {
    ledger.tokens().filter(move |token| subject_of(token) == Some(subject))
}

fn revocation(login: &Token) -> Record {
    Record::TokenRevoked { id: login.id }
}

/// The admin of some queues manages the people of its team: those who can't change anything in other queues.
fn manages(caller: &Caller, grants: &[Grant]) -> bool {
    let own = caller.admin_queues().unwrap_or_default();
    let is_own = |grant: &Grant| covers(&own, &grant.queues);
    own.is_empty()
        || grants.iter().any(is_own) && grants.iter().all(|grant| is_own(grant) || grant.role == TokenRole::Read)
}

/// Stores a login, and responds with its secret.
///
/// Its id follows from the secret of the flow. The ledger has one token for an id, and remembers revoked ids. So a flow gives
/// one login, even if the provider accepts its code twice.
pub(super) async fn create(
    api: &Api,
    request: &Request,
    stored: &Stored,
    profile: Profile,
    flow_secret: &str,
) -> HandlerResult {
    let grants = stored.policy.grants(&profile.name, &profile.person);
    let secret = new_secret(&*api.backend);
    let flow_hash = hash_of(&format!("login.{flow_secret}"));
    let now = api.backend.now();
    let mut login = Token {
        id: u64::from_be_bytes(std::array::from_fn(|index| flow_hash[index])),
        name: profile.name.clone(),
        role: TokenRole::Read,
        hash: hash_of(&secret),
        created_at: now,
        expires_at: Some(now.plus(stored.ttl_ms)),
        fields: Default::default(),
    };
    login.fields.set(field::Person(Box::new(profile.person.clone())));
    login.set_grants(grants);

    // A code that is sent again must not bring back the groups of an earlier answer.
    if api.backend.ledger().has_ever_had_token(login.id) {
        return Err(refused(USED_TWICE));
    }
    let mut records = removals(api, &login);
    records.extend(news_of(api, &profile));
    if !records.is_empty() {
        commit_all(api, records).await?;
    }
    check_name(api, &login)?;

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

/// Returns the records that make the provider's last answer count for all logins of a person.
fn news_of(api: &Api, profile: &Profile) -> Vec<Record> {
    let ledger = api.backend.ledger();
    let subject = &profile.person.subject;

    if Profile::stored(&ledger, subject).as_ref() == Some(profile) {
        return Vec::new();
    }
    let change = DocumentChange::put(record_id(subject), json!(profile).to_string(), None);
    vec![Record::DocumentChanged(Box::new(change))]
}

/// Ends the logins of a person whom the provider's last answer no longer lets in. A stranger leaves nothing in the journal.
pub(super) async fn shut_out(api: &Api, person: Person) -> Result<(), Problem> {
    let (mut records, known) = {
        let ledger = api.backend.ledger();
        let ended: Vec<Record> = logins_of(&ledger, &person.subject).map(revocation).collect();
        (ended, Profile::stored(&ledger, &person.subject))
    };
    // The other side of a split may have more logins. No rule matches a record without a name and groups.
    if known.is_some() {
        let person = Person { groups: Vec::new(), ..person };
        records.extend(news_of(api, &Profile { name: String::new(), person }));
    }

    if !records.is_empty() {
        wait_until_applied(api, commit_all(api, records).await?.index).await;
    }
    Ok(())
}

/// Refuses a login whose name somebody else is using.
fn check_name(api: &Api, login: &Token) -> Result<(), Problem> {
    let ledger = api.backend.ledger();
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
    surplus.chain(expired).map(revocation).collect()
}

/// `GET /v1/logins`.
pub(crate) async fn list(api: &Api, caller: &Caller) -> HandlerResult {
    read::refresh(api, false).await;
    let now = api.backend.now();
    let ledger = api.backend.ledger();
    let policy = api.policy.read(&ledger);
    let open = ledger.tokens().filter(|token| !has_expired(token, now));
    let mut open: Vec<Token> = open.filter_map(|token| policy.apply(&ledger, token)).collect();
    drop(ledger);

    open.sort_by_key(|login| login.created_at);
    let logins = open.iter().filter(|login| manages(caller, &login.grants())).map(view).collect();
    Response::json(&LoginPage { logins })
}

/// `DELETE /v1/logins/{name}`.
pub(crate) async fn revoke(api: &Api, caller: &Caller, name: &str) -> HandlerResult {
    read::refresh(api, false).await.require_current()?;
    let records = revocations(api, caller, name)?;

    if !records.is_empty() {
        let committed = commit_all(api, records).await?;
        wait_until_applied(api, committed.index).await;
    } else if audit::changes_made(api).is_some() {
        audit::nothing_changed();
    } else {
        let detail = "nobody with this name has a login; `relais sign-on logins` lists all active logins";
        return Err(Problem::new(ProblemKind::NotFound, detail));
    }
    Ok(Response::no_content())
}

/// Includes the logins that the person has made under an earlier name.
fn revocations(api: &Api, caller: &Caller, name: &str) -> Result<Vec<Record>, Problem> {
    let ledger = api.backend.ledger();
    let named = ledger.tokens().filter(|token| token.name.eq_ignore_ascii_case(name));
    let subjects: BTreeSet<&str> = named.filter_map(subject_of).collect();
    let logins: Vec<&Token> = subjects.into_iter().flat_map(|subject| logins_of(&ledger, subject)).collect();

    let policy = api.policy.read(&ledger);
    let mut present = logins.iter().filter_map(|login| policy.apply(&ledger, login));
    if present.any(|login| !manages(caller, &login.grants())) {
        let detail = format!("{name} has access outside this team; ask that person's team admin or a cluster admin");
        return Err(Problem::new(ProblemKind::Forbidden, detail));
    }
    Ok(logins.into_iter().map(revocation).collect())
}

/// `DELETE /v1/login`.
pub(crate) async fn log_out(api: &Api, request: &Request) -> HandlerResult {
    let details = &request.caller.details;
    let (Some(id), Some(_)) = (details.token, &details.person) else {
        let detail = "can't sign out, because you aren't signed in; to revoke an API token, ask an admin to run `relais token revoke`";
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

    // A caller without a token has no grants.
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
