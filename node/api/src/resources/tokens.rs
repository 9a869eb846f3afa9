//! API tokens and join tokens: creating, listing and revoking. A secret appears only in the response that creates the
//! token.

mod rights;

use crate::auth::logins;
use crate::auth::{hash_of, id_text, new_secret};
use crate::commit::{commit, commit_and_wait};
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, Request};
use crate::http::response::{HandlerResult, Response};
use crate::resources::definitions::scoping;
use crate::resources::grants::{self, GrantSpec};
use crate::resources::isolation::warning_for_token;
use crate::schema::{self, Time};
use crate::{Api, audit, read};
use actix_web::http::StatusCode;
use actix_web::http::header::{CACHE_CONTROL, LOCATION};
use relais_core::ledger::Ledger;
use relais_protocol::access::document::DocumentId;
use relais_protocol::access::token::{Grant, Token, TokenRole};
use relais_protocol::fields::{Fields, field, of};
use relais_protocol::jobs::spec::NAME_CHARS_MAX;
use relais_protocol::nodes::worker_limits::WorkerLimits;
use relais_protocol::queues::queue::QueuePattern;
use relais_protocol::queues::queue::overlaps;
use relais_protocol::record::Record;
use relais_protocol::time::{UnixMs, parse_duration_ms};
use relais_spec::json;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The warning in the response that creates the first API token.
const FIRST_TOKEN: &str = "this is the cluster's first API token. From now on, every request requires a token, even from the \
    nodes' own machines. Clients without one will get status 401";
/// What follows the warning if the token can't create others.
const NO_ADMIN_TOKEN: &str = ". There is no admin token yet; create one with `relais token create --role admin` on a \
    node's machine";
/// The warning for a join token that admits worker-only nodes without limits to a cluster without API tokens.
const OPEN_TO_WORKERS: &str = "the cluster has no API token yet, so anyone with a shell on the new worker can run jobs on \
    any node; to prevent this, run `relais token create --role admin`, or create the join token with --reserved";
/// The notice in the response that creates the first team.
const LIMITED_DEFINITIONS: &str = "the cluster now has teams, so each secret, connection and channel without a scope was \
    limited to the queues that use it. `relais secrets list` and `relais connections list` show the result";
/// The default lifetime of a join token.
const JOIN_TTL_MS: u64 = 24 * 3_600_000;
/// The maximum lifetime of a join token.
const JOIN_TTL_MS_MAX: u64 = 30 * JOIN_TTL_MS;
/// The text of a join token always has an end. This one is in the year 9999.
const NO_END: UnixMs = UnixMs(253_402_214_400_000);

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schema(as = TokenSpec)]
pub(crate) struct TokenBody {
    #[schema(value_type = Option<schema::TokenKind>)]
    kind: Option<String>,
    #[schema(value_type = Option<schema::TokenRoleWanted>)]
    role: Option<String>,
    #[schema(max_length = 200)]
    name: Option<String>,
    #[schema(value_type = Option<schema::Duration>)]
    ttl: Option<String>,
    /// Limits the token to these queues. If a team admin omits this, the token gets that admin's queues. Nodes that join with a
    /// worker-only or ephemeral token only run work from these queues.
    #[schema(value_type = Option<Vec<schema::QueuePattern>>, min_items = 1, max_items = 64)]
    queues: Option<Vec<String>>,
    /// Limits a token with the `submit` role to these job kinds.
    #[schema(min_items = 1, max_items = 64)]
    kinds: Option<Vec<String>>,
    /// A list of roles, each with the queues that it applies to. Use this instead of `role`, `queues` and `kinds`.
    #[schema(min_items = 1, max_items = 64)]
    grants: Option<Vec<GrantSpec>>,
    /// Limits a join token to nodes that start with `--worker-only`.
    worker_only: Option<bool>,
    /// Limits a join token to nodes that start with `--ephemeral`. Without `ttl`, it is valid until it is revoked.
    ephemeral: Option<bool>,
    /// With `worker_only` or `ephemeral`: reserves each node that joins, so that it only runs jobs that request it by name or
    /// label. This is the default for `worker_only` without `queues`.
    reserved: Option<bool>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = Token)]
pub(crate) struct TokenView<'a> {
    id: String,
    #[schema(value_type = schema::TokenKind)]
    kind: &'static str,
    #[schema(value_type = Option<schema::TokenRole>)]
    role: Option<&'static str>,
    name: Option<&'a str>,
    /// The queues that the token is limited to. Null means all queues.
    #[schema(value_type = Option<Vec<schema::QueuePattern>>)]
    queues: Option<Vec<&'a str>>,
    /// The job kinds that the token is limited to. Omitted if it allows all kinds, or has several grants.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    kinds: Vec<String>,
    /// All of the token's grants. `role` and `queues` describe the grant with the most powerful role.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    grants: Vec<GrantSpec>,
    /// Whether this is a join token that is only valid for worker-only nodes.
    worker_only: bool,
    /// Whether this is a join token that is only valid for ephemeral nodes.
    ephemeral: bool,
    /// Whether this is a join token for reserved nodes. A reserved node only runs jobs that request it by name or label.
    reserved: bool,
    created_at: Time,
    /// The token or person that created this token. Omitted if unknown.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    created_by: Option<&'a str>,
    expires_at: Option<Time>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<&'a str>,
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    join: Option<&'a str>,
    /// A side effect of creating this token, for example that every request now requires a token. Only included in the response
    /// that creates the token.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<&'a str>,
    /// A warning that the token's jobs could bypass the token's restrictions, or can't run at all. The last sentence suggests a
    /// fix.
    #[schema(nullable = false)]
    #[serde(skip_serializing_if = "Option::is_none")]
    isolation_warning: Option<String>,
}

#[derive(Serialize, ToSchema)]
#[schema(as = TokenPage)]
pub(crate) struct TokenPage<'a> {
    tokens: Vec<TokenView<'a>>,
    /// Present if single sign-on has ever been set up. If so, every request requires a token, even if this list is empty.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    sign_on: bool,
}

fn view(token: &Token) -> TokenView<'_> {
    let (join, limits) = (token.role == TokenRole::Join, token.fields.worker_limits());
    let queues = limits.map_or(token.queues(), |limits| &limits.queues);
    let grants = if join { Vec::new() } else { token.grants() };
    TokenView {
        kinds: if let [only] = &grants[..] { only.kinds.clone() } else { Vec::new() },
        grants: grants.iter().map(GrantSpec::of).collect(),
        id: id_text(token.id),
        kind: if join { "join" } else { "api" },
        role: (!join).then(|| token.role.as_str()),
        name: (!token.name.is_empty()).then_some(token.name.as_str()),
        queues: (!queues.is_empty()).then(|| queues.iter().map(QueuePattern::as_str).collect()),
        worker_only: token.fields.worker_only().is_some(),
        ephemeral: token.fields.ephemeral().is_some(),
        reserved: limits.is_some_and(|limits| limits.is_reserved),
        created_at: Time(token.created_at),
        created_by: token.fields.creator().map(String::as_str),
        expires_at: token.expires_at.map(Time),
        token: None,
        join: None,
        warning: None,
        isolation_warning: None,
    }
}

fn read_id(text: &str) -> Option<u64> {
    (text.len() == 16).then(|| u64::from_str_radix(text, 16).ok()).flatten()
}

/// `GET /v1/tokens`.
pub(crate) async fn list(api: &Api, request: &Request) -> HandlerResult {
    let freshness = read::refresh(api, request.query.is_local_read()?).await;
    let ledger = api.backend.ledger();
    let caller = &request.caller;
    let is_listed = |token: &&Token| !logins::is_login(token) && rights::manages(caller, token);
    let mut tokens: Vec<&Token> = ledger.tokens().filter(is_listed).collect();
    tokens.sort_by_key(|token| (token.created_at, token.id));
    let tokens = tokens
        .into_iter()
        .map(|token| TokenView { isolation_warning: isolation_warning(&ledger, caller, token), ..view(token) })
        .collect();
    let response = Response::json(&TokenPage { tokens, sign_on: logins::stored_text(&ledger).is_some() })?;
    drop(ledger);
    Ok(response.with_staleness(freshness.stale_ms))
}

/// `POST /v1/tokens`.
pub(crate) async fn create(api: &Api, request: &Request) -> HandlerResult {
    let body: TokenBody = json::read(&request.body)?;
    let caller = &request.caller;
    let grants = rights::limit_grants(&api.backend.ledger(), caller, grants_of(&body)?)?;
    grants::check_roles_are_known(api, grants.iter(), "/role")?;
    let role = TokenRole::strongest(&grants).unwrap_or(TokenRole::Join);
    let worker_limits = worker_limits_of(&body, role)?.map(field::WorkerLimits);
    let name = body.name.unwrap_or_default();
    if name.chars().count() > NAME_CHARS_MAX || name.chars().any(char::is_control) {
        return Err(Problem::invalid_field("/name", "must be at most 200 characters long, with no control characters"));
    }
    if name.contains('@') && logins::stored_text(&api.backend.ledger()).is_some() {
        return Err(Problem::invalid_field(
            "/name",
            "contains `@`, which is reserved for the names of people who sign in; choose another name",
        ));
    }
    rights::check_name(&api.backend.ledger(), caller, &name)?;
    let ttl_ms = body.ttl.as_deref().map(parse_duration_ms).transpose();
    let ttl_ms = ttl_ms.map_err(|why| Problem::invalid_field("/ttl", why))?;
    if ttl_ms == Some(0) {
        return Err(Problem::invalid_field("/ttl", "must be greater than 0"));
    }

    let worker_only = body.worker_only.unwrap_or(false);
    let ephemeral = body.ephemeral.unwrap_or(false);
    match role {
        // An autoscaler needs its token for years, and such a node gets neither the journal nor the keys.
        TokenRole::Join if ephemeral => {
            let limits = Fields::of(field::WorkerOnly(())).with(field::Ephemeral(())).with_optional(worker_limits);
            create_join_token(api, caller, name, ttl_ms, limits).await
        }
        TokenRole::Join if ttl_ms > Some(JOIN_TTL_MS_MAX) => {
            Err(Problem::invalid_field("/ttl", "is longer than 30d, the maximum for a join token"))
        }
        TokenRole::Join => {
            let limits = Fields::default()
                .with_optional(worker_only.then_some(field::WorkerOnly(())))
                .with_optional(worker_limits);
            create_join_token(api, caller, name, ttl_ms.or(Some(JOIN_TTL_MS)), limits).await
        }
        _ if ephemeral => Err(Problem::invalid_field("/ephemeral", "is only valid for a join token; remove it")),
        _ if worker_only => Err(Problem::invalid_field("/worker_only", "is only valid for a join token; remove it")),
        role => create_api_token(api, caller, role, name, ttl_ms, grants).await,
    }
}

/// Returns the limits for the nodes that a join token admits, if the request has any.
fn worker_limits_of(body: &TokenBody, role: TokenRole) -> Result<Option<WorkerLimits>, Problem> {
    let is_join = role == TokenRole::Join;
    let queues =
        if is_join { grants::items(body.queues.as_deref(), "/queues", QueuePattern::parse)? } else { Vec::new() };
    // An autoscaler adds its nodes for whatever work is waiting.
    let is_remote = is_join && body.worker_only == Some(true) && body.ephemeral != Some(true);
    let limits = WorkerLimits { is_reserved: body.reserved.unwrap_or(is_remote && queues.is_empty()), queues };

    if limits == WorkerLimits::default() {
        return Ok(None);
    }
    if is_join && (body.worker_only == Some(true) || body.ephemeral == Some(true)) {
        return Ok(Some(limits));
    }
    // A node that can vote has the journal and the keys, so no limit would hold.
    let pointer = if limits.is_reserved { "/reserved" } else { "/queues" };
    Err(Problem::invalid_field(
        pointer,
        "only applies to a join token for worker-only nodes; add `worker_only`, or remove this field",
    ))
}

/// Returns no grants for a join token.
fn grants_of(body: &TokenBody) -> Result<Vec<Grant>, Problem> {
    let refuse_limits = |why: &str| match (&body.queues, &body.kinds) {
        (Some(_), _) => Err(Problem::invalid_field("/queues", why)),
        (_, Some(_)) => Err(Problem::invalid_field("/kinds", why)),
        (None, None) => Ok(()),
    };

    match (body.kind.as_deref(), body.role.as_deref(), &body.grants) {
        (None | Some("api"), None, Some(all)) => {
            refuse_limits("must be set inside each grant")?;
            grants::read(all, "/grants")
        }
        (_, _, Some(_)) => {
            Err(Problem::invalid_field("/grants", "is only valid for an API token, and can't be combined with `role`"))
        }
        (Some("join"), None, _) | (None, Some("join"), _) => match body.kinds {
            Some(_) => Err(Problem::invalid_field("/kinds", "is not valid for a join token; remove it")),
            None => Ok(Vec::new()),
        },
        (Some("join"), Some(_), _) => Err(Problem::invalid_field("/role", "is not valid for a join token; remove it")),
        (None | Some("api"), Some(role), _) => {
            let only = GrantSpec { role: role.to_owned(), queues: body.queues.clone(), kinds: body.kinds.clone() };
            Ok(vec![only.check()?])
        }
        (None | Some("api"), None, _) => Err(Problem::invalid_field(
            "/role",
            "is missing; use admin, submit, operate, run, read or work, or create a join token with `\"kind\": \"join\"`",
        )),
        (Some(_), ..) => Err(Problem::invalid_field("/kind", "must be `join` or `api`")),
    }
}

async fn create_api_token(
    api: &Api,
    caller: &Caller,
    role: TokenRole,
    name: String,
    ttl_ms: Option<u64>,
    grants: Vec<Grant>,
) -> HandlerResult {
    let secret = new_secret(&*api.backend);
    let mut token = token(api, caller, role, name, hash_of(&secret), ttl_ms);
    token.set_grants(grants);
    token.expires_at = rights::limit_end(&api.backend.ledger(), caller, token.expires_at)?;

    let is_first = !api.backend.ledger().needs_token();
    let next = if token.is_cluster_admin() { "" } else { NO_ADMIN_TOKEN };
    let notice =
        is_first.then(|| format!("{FIRST_TOKEN}{next}")).or_else(|| rights::warning_for_pattern(caller, &token));
    commit_and_wait(api, Record::TokenCreated(Box::new(token.clone()))).await?;
    api.tokens.forget();

    // The first team must not get a head start. If this fails, the dispatcher catches up within seconds.
    let limited = scoping::limit_unscoped(api).await.unwrap_or_default();
    let of_scopes = (!limited.is_empty() && caller.is_cluster_admin()).then(|| describe_scopes(&limited, &token));
    let notices: Vec<String> = notice.into_iter().chain(of_scopes).collect();
    let warning = (!notices.is_empty()).then(|| notices.join(". "));
    let isolation_warning = isolation_warning(&api.backend.ledger(), caller, &token);
    created(&TokenView { token: Some(&secret), warning: warning.as_deref(), isolation_warning, ..view(&token) })
}

/// Names what the new team can use, because a single job from before it existed is enough for that.
fn describe_scopes(limited: &[(DocumentId, Vec<QueuePattern>)], token: &Token) -> String {
    let own_queues = Grant::queues_of(&token.grants());
    let open = limited.iter().filter(|(_, queues)| overlaps(queues, &own_queues)).map(|(id, _)| format!("the {id}"));
    match open.collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => LIMITED_DEFINITIONS.to_owned(),
        some => format!(
            "{LIMITED_DEFINITIONS}. Work in this token's queues has used {some}, so the token has access to that"
        ),
    }
}

async fn create_join_token(
    api: &Api,
    caller: &Caller,
    name: String,
    ttl_ms: Option<u64>,
    limits: Fields<of::Token>,
) -> HandlerResult {
    let ends_at = ttl_ms.map(|ms| api.backend.now().plus(ms));
    let (secret, hash, address) = api.backend.create_join_token(ends_at.unwrap_or(NO_END)).map_err(|why| {
        Problem::new(ProblemKind::Conflict, format!("this node can't create a join token: {why}. Try another node"))
    })?;
    let mut token = token(api, caller, TokenRole::Join, name, hash, ttl_ms);
    token.expires_at = ends_at;
    token.fields.inherit(&limits);
    commit(api, Record::TokenCreated(Box::new(token.clone()))).await?;

    let is_unlimited_worker = limits.worker_only().is_some() && limits.worker_limits().is_none();
    let warning = (is_unlimited_worker && !api.backend.ledger().needs_token()).then_some(OPEN_TO_WORKERS);
    created(&TokenView { token: Some(&secret), join: Some(&address), warning, ..view(&token) })
}

/// Only the cluster's admin can mend that, and the warning names nodes and the queues of others.
fn isolation_warning(ledger: &Ledger, caller: &Caller, token: &Token) -> Option<String> {
    warning_for_token(ledger, token).filter(|_| caller.is_cluster_admin())
}

fn token(api: &Api, caller: &Caller, role: TokenRole, name: String, hash: [u8; 32], ttl_ms: Option<u64>) -> Token {
    let now = api.backend.now();
    let id = api.backend.random() as u64;
    // The name is never empty, because jobs show it as `submitted_by`.
    let name = if name.is_empty() { format!("{}-{:08x}", role.as_str(), id >> 32) } else { name };
    let names_creator = !caller.name.is_empty();
    Token {
        id,
        name,
        role,
        hash,
        created_at: now,
        expires_at: ttl_ms.map(|ms| now.plus(ms)),
        fields: names_creator.then(|| field::Creator(caller.name.clone())).into_iter().collect(),
    }
}

fn created(view: &TokenView<'_>) -> HandlerResult {
    let location = format!("/v1/tokens/{}", view.id);
    let response = Response::json_with_status(StatusCode::CREATED, view)?;
    Ok(response.with_header(LOCATION, &location).with_header(CACHE_CONTROL, "no-store"))
}

/// `DELETE /v1/tokens/{id}`.
pub(crate) async fn revoke(api: &Api, request: &Request) -> HandlerResult {
    let (text, caller) = (&request.object, &request.caller);
    let not_found =
        || Problem::new(ProblemKind::NotFound, format!("there is no token `{text}`; GET /v1/tokens lists all tokens"));
    let id = read_id(text).ok_or_else(not_found)?;

    if !caller.is_cluster_admin() {
        read::refresh(api, false).await.require_current()?;
        let is_managed = |token: &Token| token.id == id && !logins::is_login(token) && rights::manages(caller, token);
        let is_known = api.backend.ledger().tokens().any(is_managed);
        if !is_known && audit::changes_made(api).is_none() {
            return Err(not_found());
        }
    }
    commit_and_wait(api, Record::TokenRevoked { id }).await?;
    api.tokens.forget();
    Ok(Response::no_content())
}
