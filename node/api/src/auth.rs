//! Access control: the `Host` and `Origin` headers, encryption, and API tokens.
//!
//! Until the cluster gets an API token or sign-on, root, the node's user and its group may do everything from this machine. Other
//! requests are refused unless the node runs with `--insecure-http`. From then on, every request needs a token, even after all
//! tokens have expired or were revoked.
//!
//! There is one exception, so that nobody is locked out permanently: the owner of a trusted node's data directory may
//! manage tokens, with the secret in it. Loopback alone is not enough, because jobs send requests from there, too.

mod catch_up;
mod invalid_tokens;
mod local_user;
pub(crate) mod logins;
pub(crate) mod long_requests;
mod origin;
mod peer;
mod plain_http;
pub(crate) mod worker_nodes;

pub(crate) use catch_up::CatchUp;
pub(crate) use invalid_tokens::InvalidTokens;
pub(crate) use local_user::LocalUser;
pub(crate) use origin::{allowed_host, allowed_origin};
pub(crate) use peer::Peer;
pub(crate) use plain_http::{PlainClients, check_plain_http};

use crate::backend::Backend;
use crate::http::problem::{Problem, ProblemKind};
use crate::http::request::{Caller, CallerDetails};
use crate::http::route::{Permission, Route};
use crate::{Api, read};
use aws_lc_rs::digest::{SHA256, digest};
use relais_protocol::access::document::DocumentKind;
use relais_protocol::access::guard::Premise;
use relais_protocol::access::token::{SIGN_ON, Token, TokenRole};
use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use subtle::ConstantTimeEq;
use tokio::time::Instant;

/// How long tokens are cached before the ledger is read again.
const CACHE_TIME: Duration = Duration::from_millis(100);

/// The API tokens that were last read from the ledger.
#[derive(Default)]
pub(crate) struct TokenCache(parking_lot::Mutex<Option<(Instant, Arc<[Token]>)>>);

/// What allows the owner of the data directory to manage tokens.
pub(crate) struct LocalAccess {
    /// The hash of the secret.
    pub(crate) hash: [u8; 32],
    /// The absolute path of the directory that has the secret.
    pub(crate) data_dir: String,
}

/// The status of a token, and whether there are others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TokenStatus {
    /// `true` if the cluster has had an API token or sign-on.
    pub(crate) any_token: bool,
    /// `true` if there is a valid admin token for the whole cluster.
    pub(crate) any_admin: bool,
    /// The name and role of the requested token, if it is valid.
    #[serde(rename = "shown")]
    pub(crate) token: Option<(String, TokenRole)>,
    /// The id of this token, and the queues that it is limited to. Earlier versions don't send them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) details: Option<CallerDetails>,
}

impl TokenCache {
    /// Makes the next request read the ledger.
    pub(crate) fn forget(&self) {
        *self.0.lock() = None;
    }

    fn read(&self, api: &Api, again: bool) -> Arc<[Token]> {
        let now = Instant::now();
        let mut cached = self.0.lock();
        if let Some((read_at, tokens)) = &*cached
            && !again
            && now.duration_since(*read_at) < CACHE_TIME
        {
            return tokens.clone();
        }
        let ledger = api.backend.ledger();
        let is_api_token = |token: &&Token| token.role != TokenRole::Join && !logins::is_login(token);
        let tokens: Arc<[Token]> = ledger.tokens().filter(is_api_token).cloned().collect();
        drop(ledger);
        *cached = Some((now, tokens.clone()));
        tokens
    }
}

/// Returns a new secret of 256 random bits.
pub(crate) fn new_secret(backend: &dyn Backend) -> String {
    format!("rlt_{:032x}{:032x}", backend.random(), backend.random())
}

pub(crate) fn id_text(id: u64) -> String {
    format!("{id:016x}")
}

/// The SHA-256 hash of a token. Tokens themselves are never stored.
pub(crate) fn hash_of(token: &str) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, token.as_bytes()).as_ref());
    hash
}

/// The status of the token with this hash, from this node's ledger. All API tokens are compared, each in constant time.
pub(crate) fn local_token_status(api: &Api, hash: Option<[u8; 32]>) -> TokenStatus {
    let now = api.backend.now();
    let first = {
        let tokens = api.tokens.read(api, false);
        let status = token_status_in(&tokens, hash, now);
        let used =
            status.details.as_ref().and_then(|details| tokens.iter().find(|token| Some(token.id) == details.token));
        if let Some(token) = used.filter(|token| token.expires_soon(now)) {
            api.backend.note_expiring_token(token.id);
        }
        status
    };
    // A token that seems invalid may be newer than the cache.
    if first.token.is_some() || (hash.is_none() && first.any_token) {
        return first;
    }
    if let Some((login, [same_rules, same_person])) = hash.and_then(|hash| find_login(api, hash)) {
        let mut status = TokenStatus { any_admin: first.any_admin, ..token_status_in(&[login], hash, now) };
        if let Some(details) = &mut status.details {
            details.same_rules = Some(Box::new(same_rules));
            details.same_person = Some(Box::new(same_person));
        }
        return status;
    }

    let mut status = token_status_in(&api.tokens.read(api, true), hash, now);
    status.any_token = status.any_token || api.backend.ledger().needs_token();
    status
}

/// There can be thousands of logins, so the cache has no copies of them. The time of comparing hashes tells nothing of a secret.
fn find_login(api: &Api, hash: [u8; 32]) -> Option<(Token, [Premise; 2])> {
    let ledger = api.backend.ledger();
    let login = ledger.tokens().find(|token| token.hash == hash)?;
    let login = api.policy.read(&ledger).apply(&ledger, login)?;
    let sources = [DocumentKind::State.named(SIGN_ON), logins::record_id(&login.fields.person()?.subject)];
    Some((login, sources.map(|id| ledger.same_document(id))))
}

fn has_sign_on(api: &Api) -> bool {
    logins::stored_text(&api.backend.ledger()).is_some_and(|text| !text.is_empty())
}

fn token_status_in(tokens: &[Token], hash: Option<[u8; 32]>, now: UnixMs) -> TokenStatus {
    let is_valid = |token: &Token| token.expires_at.is_none_or(|end| end > now);
    let mut valid = None;
    for token in tokens {
        let same = hash.is_some_and(|hash| bool::from(token.hash.ct_eq(&hash)));
        if same && is_valid(token) {
            valid = Some(token);
        }
    }
    TokenStatus {
        any_token: !tokens.is_empty(),
        any_admin: tokens.iter().any(|token| token.is_cluster_admin() && is_valid(token)),
        token: valid.map(|token| (token.name.clone(), token.role)),
        details: valid.map(|token| CallerDetails {
            token: Some(token.id),
            queues: token.queues().to_vec(),
            grants: token.grants(),
            person: token.fields.person().map(|person| (**person).clone()),
            ..CallerDetails::default()
        }),
    }
}

/// The status of the token, required of another node if this one has no ledger.
async fn token_status(api: &Api, hash: Option<[u8; 32]>) -> Result<TokenStatus, Problem> {
    if api.backend.has_ledger() {
        api.catch_up.wait(&*api.backend).await;
        let status = local_token_status(api, hash);
        if hash.is_none() || status.token.is_some() {
            return Ok(status);
        }
        // The ledger may not have a new token yet. If that is the first one, its holder would pass as a local admin.
        read::refresh(api, false).await;
        return Ok(local_token_status(api, hash));
    }
    let body = api.backend.remote_token_status(hash.map(hex::encode).unwrap_or_default()).await?;
    serde_json::from_slice(&body).map_err(|error| {
        Problem::new(ProblemKind::NotReady, format!("another node sent an invalid token status: {error}"))
    })
}

/// Finds out who sends a request. `token` is the value after `Bearer`. [`authorize`] must follow.
pub(crate) async fn identify(api: &Api, peer: Peer, token: Option<&str>, route: &Route) -> Result<Caller, Problem> {
    let permission = route.permission;
    let is_local = peer.is_local();
    let unnamed = || Caller::unnamed(peer.address);
    if peer.is_proxy {
        api.has_proxy.store(true, Ordering::Relaxed);
    }
    if permission == Permission::None {
        return Ok(unnamed());
    }
    if permission == Permission::Metrics && is_local {
        // Metrics name every team's schedules, and a team's jobs are local users too.
        let has_teams = !api.backend.ledger().team_queues().is_empty();
        if !has_teams || (token.is_none() && peer.user.is_trusted().await) {
            return Ok(unnamed());
        }
    }
    if route.manages_tokens() && token.is_some_and(|token| is_local_access(api, token)) {
        if api.backend.is_worker_only() {
            let detail = "this is a worker-only node, so you can't use its data directory to manage tokens; run this command on \
             a voter, or use an admin token without --data-dir";
            return Err(Problem::new(ProblemKind::Forbidden, detail));
        }
        tracing::warn!("allowing a token management request from the user who owns the data directory");
        let mut owner = unnamed();
        owner.details.owns_data_dir = true;
        return Ok(owner);
    }
    let token_status = token_status(api, token.map(hash_of)).await?;
    // Without an admin, `relais token` needs the secret of the data directory, and learns here where that is.
    let names_data_dir = is_local && !token_status.any_admin && route.manages_tokens() && !api.backend.is_worker_only();
    let refused = |problem: Problem| match api.local_access.lock().as_ref().filter(|_| names_data_dir) {
        Some(access) => problem.data_dir(access.data_dir.clone()),
        None => problem,
    };
    match (token, token_status.token) {
        (Some(_), Some((name, role))) => {
            let details = CallerDetails { address: Some(peer.address), ..token_status.details.unwrap_or_default() };
            Ok(Caller { name, role, details })
        }
        (Some(_), None) if token_status.any_token || !is_local => Err(refused(invalid_token(api, peer.address))),
        _ if !token_status.any_token && api.config.insecure => Ok(unnamed()),
        _ if !token_status.any_token && is_local => match peer.user.is_trusted().await {
            true => Ok(unnamed()),
            false => Err(refused(Problem::new(
                ProblemKind::Unauthorized,
                "without an API token, only root, the user that the node runs as and the members of that user's group may use \
                 this node. Ask one of them to run `relais token create --role submit`, and set RELAIS_TOKEN to the result",
            ))),
        },
        _ if peer.is_proxy && !token_status.any_token => Err(Problem::new(
            ProblemKind::Unauthorized,
            "requests that come through a proxy require an API token, and the cluster has none yet. Run `relais token create \
             --role admin` on the machine that runs the node",
        )),
        _ if has_sign_on(api) => Err(refused(Problem::new(
            ProblemKind::Unauthorized,
            "this request requires a login or an API token; sign in with `relais login ADDRESS`, or send an API token",
        ))),
        _ => Err(refused(Problem::token_required(
            "this request requires an API token. Send `Authorization: Bearer TOKEN`. To create a token, run `relais token create \
             --role admin|submit|run|read` on the machine that runs the node. If you have lost all admin tokens, add \
             `--data-dir` with the node's data directory, and run the command as root or as the user that the node runs as",
        ))),
    }
}

/// The warning for the operator if there is a proxy in front of a cluster without tokens. `node` is the name of this
/// node.
pub(crate) fn proxy_warning(api: &Api, node: &str) -> Option<String> {
    let has_no_token = || !api.backend.ledger().needs_token();
    (api.has_proxy.load(Ordering::Relaxed) && has_no_token()).then(|| {
        format!(
            "node `{node}` is receiving requests through a proxy, but the cluster has no API token. Unless the proxy adds a \
             header such as X-Forwarded-For, anyone who can reach the proxy can run commands. Run `relais token create --role \
             admin`"
        )
    })
}

/// Returns whether this is the secret from the data directory.
fn is_local_access(api: &Api, token: &str) -> bool {
    api.local_access.lock().as_ref().is_some_and(|access| access.hash.ct_eq(&hash_of(token)).into())
}

/// Checks the role of the caller, and limits it to the queues in which it has this permission.
pub(crate) fn authorize(caller: &mut Caller, permission: Permission) -> Result<(), Problem> {
    if caller.narrow_to(permission) {
        return Ok(());
    }

    let required = match permission {
        Permission::Admin => "admin",
        Permission::Submit => "submit or admin",
        Permission::Operate => "operate, submit or admin",
        Permission::Run => "run, operate, submit or admin",
        Permission::Work => "work, submit (for `external` jobs) or admin",
        _ => "read, run, operate, submit or admin",
    };
    let role = caller.role.as_str();
    Err(Problem::new(
        ProblemKind::Forbidden,
        format!("the token has the role {role}; this request requires the role {required}"),
    ))
}

/// Checks that the caller has a permission in some queue.
pub(crate) fn check_permission(caller: &Caller, permission: Permission) -> Result<(), Problem> {
    authorize(&mut caller.clone(), permission)
}

/// Returns the error for an invalid token. Valid tokens keep working for the same address: behind a proxy or on one
/// machine, clients share it and must not lock out each other.
fn invalid_token(api: &Api, peer: IpAddr) -> Problem {
    let penalty = api.invalid_tokens.lock().count(peer, Instant::now());
    if let Some(count) = penalty.to_log {
        tracing::warn!(%peer, count, "requests with invalid API tokens");
    }
    match penalty.retry_after_s {
        None if has_sign_on(api) => Problem::new(
            ProblemKind::Unauthorized,
            "the token is unknown, revoked or expired; sign in again (`relais login`), or use another token",
        ),
        None => Problem::new(ProblemKind::Unauthorized, "the token is unknown, revoked or expired; use another token"),
        Some(seconds) => Problem::new(
            ProblemKind::TooManyGuesses,
            "too many invalid tokens from this address; fix the token, then wait before trying again",
        )
        .retry_after(seconds),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(name: &str, role: TokenRole, expires_at: Option<UnixMs>) -> Token {
        let (id, hash, created_at) = (1, hash_of(name), UnixMs(0));
        Token { id, name: name.into(), role, hash, created_at, expires_at, fields: Default::default() }
    }

    #[test]
    fn expired_tokens_are_invalid() {
        let tokens = [token("a", TokenRole::Admin, Some(UnixMs(10))), token("b", TokenRole::Read, None)];
        let at = |hash: &str, now| token_status_in(&tokens, Some(hash_of(hash)), UnixMs(now));
        assert_eq!(at("a", 9).token, Some(("a".to_owned(), TokenRole::Admin)));
        assert_eq!(at("a", 10), TokenStatus { any_token: true, any_admin: false, token: None, details: None });
        assert_eq!(at("b", 99).token, Some(("b".to_owned(), TokenRole::Read)));
        assert_eq!(at("c", 1).token, None);
    }

    #[test]
    fn roles_include_the_lower_permissions() {
        let caller = |role| Caller { role, ..Caller::unnamed(IpAddr::from([127, 0, 0, 1])) };
        let may = |role, permission| check_permission(&caller(role), permission).is_ok();
        assert!(may(TokenRole::Read, Permission::Read) && !may(TokenRole::Read, Permission::Submit));
        assert!(may(TokenRole::Submit, Permission::Submit) && !may(TokenRole::Submit, Permission::Admin));
        assert!(may(TokenRole::Admin, Permission::Admin) && !may(TokenRole::Join, Permission::Read));
    }
}
