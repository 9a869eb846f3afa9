//! `relais token`: creates, lists and revokes join tokens and API tokens.

mod access;
pub(crate) mod grants;
mod left_behind;

use crate::shared::args;
use crate::shared::args::ClientOptions;
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::humanize::{relative_time, utc_time};
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use access::Access;
use relais_client::{BearerToken, Client, Request, Response, types};
use relais_protocol::time::{UnixMs, duration_text};
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

/// How long a join token is valid by default.
const JOIN_TTL: Duration = Duration::from_secs(24 * 3_600);
/// The length of the id of a token.
const ID_DIGITS: usize = 16;

/// Create, list and revoke join tokens and API tokens
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  relais token create                      # prints the join command for a new node
  relais token create --role submit --name ci
  relais token create --role admin --data-dir ./relais-data   # if all admin tokens are lost
  relais token list
  relais token revoke ci")]
pub(crate) struct Token {
    #[command(subcommand)]
    command: Option<Command>,
    /// Authenticate as the owner of a running node's data directory, instead of with an API token [default: the local node's
    /// directory, if you have no valid admin token]
    #[arg(long, value_name = "DIR", global = true)]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    options: ClientOptions,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Create a join token, or an API token with --role; the secret is shown only once
    #[command(after_help = "\
Once the first API token exists, every request requires one. In a terminal, this command asks for
confirmation before creating the first API token. If that token isn't a cluster admin token, the
command also creates a cluster admin token.

An admin who is limited to certain queues can only create tokens for those queues.

Examples:
  relais token create --ttl 1h
  relais token create --worker-only
  relais token create --worker-only --queue etl
  relais token create --ephemeral
  relais token create --role read --name grafana
  relais token create --role admin --name etl-admin --queue etl
  relais token create --role submit --name contractor --ttl 30d --queue etl --queue 'etl-*'
  relais token create --role admin --data-dir ./relais-data   # if all admin tokens are lost")]
    Create(Create),
    /// List the tokens without their secrets
    #[command(after_help = "Example:\n  relais token list -o json")]
    List,
    /// Revoke tokens, with immediate effect
    #[command(after_help = "Example:\n  relais token revoke grafana")]
    Revoke {
        /// The token names or ids, from `relais token list`. Pass a person's name to sign them out everywhere
        #[arg(required = true, value_name = "NAME|ID", value_parser = token_id)]
        ids: Vec<String>,
    },
}

#[derive(clap::Args)]
#[command(group(clap::ArgGroup::new("rights").args(["role", "grant"])))]
#[command(group(clap::ArgGroup::new("workers").args(["worker_only", "ephemeral"]).multiple(true)))]
#[command(group(clap::ArgGroup::new("limitable").args(["role", "worker_only", "ephemeral"]).multiple(true)))]
struct Create {
    /// Create an API token with this role instead of a join token
    #[arg(long, value_parser = ["admin", "submit", "operate", "run", "read", "work"])]
    role: Option<String>,
    /// A name for the API token, such as its purpose
    #[arg(long, requires = "rights")]
    name: Option<String>,
    /// Limit the token to this queue, or to a pattern such as `etl-*`. For a join token, the limit applies to the workers
    /// that join with it. Can be repeated
    #[arg(long, value_name = "QUEUE", requires = "limitable")]
    queue: Vec<String>,
    /// Limit the API token to jobs of this kind, such as `external`. Can be repeated
    #[arg(long, value_name = "KIND", requires = "role")]
    kind: Vec<String>,
    /// Grant a role on specific queues instead of using --role, such as `read`, `run:etl,etl-*` or `submit:mail:external`.
    /// Can be repeated
    #[arg(long, value_name = "ROLE[:QUEUES[:KINDS]]", value_parser = grants::parse, conflicts_with_all = ["queue", "kind"])]
    grant: Vec<serde_json::Value>,
    /// Restrict the join token to nodes started with --worker-only
    #[arg(long, conflicts_with = "rights")]
    worker_only: bool,
    /// Restrict the join token to nodes started with --ephemeral. Without --ttl, the token is valid until it is revoked
    #[arg(long, conflicts_with = "rights")]
    ephemeral: bool,
    /// Reserve the workers that join with this token. A reserved worker only runs jobs that request it by name or label.
    /// This is the default for --worker-only without --queue
    #[arg(long, requires = "workers")]
    reserved: bool,
    /// How long the token is valid [default: 24h for a join token, no expiry for an API token]
    #[arg(long, value_name = "DURATION", value_parser = args::duration)]
    ttl: Option<Duration>,
    /// Don't ask for confirmation before creating the first API token
    #[arg(long)]
    yes: bool,
}

impl Token {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let access = &mut Access::new(&self.options, self.data_dir.as_deref())?;
        match self.command.unwrap_or(Command::List) {
            Command::Create(wanted) => {
                let role = wanted.role.as_deref().or_else(|| wanted.grant.first()?["role"].as_str());
                let warned = role.is_some() && printer.can_ask() && is_first(access).await?;
                if warned {
                    let is_limited = !wanted.queue.is_empty()
                        || wanted.grant.first().is_some_and(|grant| grant.get("queues").is_some());
                    let needs_admin = role != Some("admin") || is_limited;
                    prepare_first(printer, &mut access.client, role, needs_admin, wanted.yes).await?;
                }
                create(printer, access, wanted, warned).await?;
            }
            Command::List => list(printer, access).await?,
            Command::Revoke { ids } => {
                // A token that revokes itself can't ask afterwards.
                let mut tokens: Vec<types::Token> = access.send(&Request::get("/v1/tokens")).await?.rows("tokens")?;
                let mut names = Vec::new();
                for text in &ids {
                    names.extend(revoke(printer, access, &mut tokens, text).await?);
                }
                left_behind::report(&tokens, &names);
            }
        }
        Ok(0)
    }
}

/// Returns whether the cluster has no API token yet.
async fn is_first(access: &mut Access) -> Result<bool, Failure> {
    match access.send(&Request::get("/v1/tokens")).await {
        Ok(response) => {
            let page: types::TokenPage = response.json()?;
            Ok(!page.sign_on && page.tokens.iter().all(|token| token.kind == "join"))
        }
        // The request that creates the token will report this.
        Err(Failure::Refused(_)) => Ok(false),
        Err(failure) => Err(failure),
    }
}

/// Warns of the effect of the first API token, and asks. If it will not be an admin token, creates an admin token first,
/// because without one nobody could manage the cluster from then on.
async fn prepare_first(
    printer: Printer,
    client: &mut Client,
    role: Option<&str>,
    needs_admin: bool,
    yes: bool,
) -> Result<(), Failure> {
    let more = if needs_admin { " An admin token will also be created for you." } else { "" };
    tell!(
        "This is the cluster's first API token. Once it exists, every request requires a token, even from this machine, and \
         clients without one get a 401 error.{more}"
    );
    if !yes && !printer.confirm("Continue?")? {
        return Err(Failure::Usage("nothing was created".to_owned()));
    }
    if needs_admin {
        let body = json!({ "role": "admin", "name": "first-admin" }).to_string();
        let token: types::Token = client.send(&Request::post("/v1/tokens", body)).await?.json()?;
        let secret = token.token.unwrap_or_default();
        tell!("admin token for RELAIS_TOKEN (save it now, because it won't be shown again):\n{}", one_line(&secret));
        let token = BearerToken::new(&secret);
        tell!("token with the role {}:", role.unwrap_or_default());
        client.set_token(
            token.ok_or_else(|| Failure::Local("the node didn't return a valid token; check its log".to_owned()))?,
        );
    }
    Ok(())
}

/// Returns the body of a request for a join token.
pub(crate) fn join_token_body(ttl: Duration) -> String {
    json!({ "kind": "join", "ttl": ttl_text(ttl) }).to_string()
}

fn ttl_text(ttl: Duration) -> String {
    duration_text(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX))
}

/// Creates a token and prints it. `warned` means that the user knows the effect of the first API token.
async fn create(printer: Printer, access: &mut Access, wanted: Create, warned: bool) -> Result<(), Failure> {
    let body = match wanted.role {
        None if !wanted.grant.is_empty() => {
            json!({"grants": wanted.grant, "name": wanted.name, "ttl": wanted.ttl.map(ttl_text)}).to_string()
        }
        None if wanted.ephemeral || wanted.worker_only => {
            let mut body = match wanted.ephemeral {
                true => json!({ "kind": "join", "ttl": wanted.ttl.map(ttl_text), "ephemeral": true }),
                false => {
                    json!({ "kind": "join", "ttl": ttl_text(wanted.ttl.unwrap_or(JOIN_TTL)), "worker_only": true })
                }
            };
            if wanted.reserved {
                body["reserved"] = true.into();
            }
            if !wanted.queue.is_empty() {
                body["queues"] = wanted.queue.into();
            }
            body.to_string()
        }
        None => join_token_body(wanted.ttl.unwrap_or(JOIN_TTL)),
        Some(role) => {
            let mut body = json!({ "role": role });
            let fields = [("name", wanted.name), ("ttl", wanted.ttl.map(ttl_text))];
            for (key, value) in fields.into_iter().filter_map(|(key, value)| Some((key, value?))) {
                body[key] = value.into();
            }
            if !wanted.queue.is_empty() {
                body["queues"] = wanted.queue.into();
            }
            if !wanted.kind.is_empty() {
                body["kinds"] = wanted.kind.into();
            }
            body.to_string()
        }
    };
    let response = access.send(&Request::post("/v1/tokens", body)).await?;
    let token: types::Token = response.json()?;
    if let Some(warning) = token.warning.filter(|_| !warned) {
        tell!("relais: warning: {}", one_line(&warning));
    }
    if let Some(warning) = &token.isolation_warning {
        tell!("relais: warning: {}", one_line(warning));
    }
    match printer.format {
        Format::Json | Format::Jsonl => return printer.json(&response),
        Format::Quiet | Format::Table => {}
    }
    let secret = token.token.unwrap_or_default();
    match token.join {
        Some(join) if printer.format == Format::Table => {
            let role = if token.ephemeral {
                "--ephemeral "
            } else if token.worker_only {
                "--worker-only "
            } else {
                ""
            };
            printer.line(&format!("relais start {role}--join {join} --token {secret}"))?;
            printer.note(&format!(
                "run this on the new machine; the token is valid until {}; revoke it with `relais token revoke {}`",
                token.expires_at.as_deref().map_or_else(|| "it is revoked".to_owned(), utc_time),
                token.id
            ));
            if token.reserved {
                printer.note(
                    "add the node's labels to the command, such as `--label site=plant`; once the node has started, only \
                     an admin can change its labels",
                );
            }
        }
        _ => {
            printer.line(&secret)?;
            printer.note(&format!(
                "save this secret now, because it won't be shown again; clients read it from RELAIS_TOKEN; the token's id is {}",
                token.id
            ));
        }
    }
    Ok(())
}

async fn list(printer: Printer, access: &mut Access) -> Result<(), Failure> {
    let response = access.send(&Request::get("/v1/tokens")).await?;
    printer.list(&response, "tokens", |token: &types::Token| token.id.clone(), |rows| print(printer, &response, rows))
}

fn print(printer: Printer, response: &Response, tokens: &[types::Token]) -> Result<(), Failure> {
    if tokens.is_empty() {
        printer.note("no tokens; create one: relais token create");
        return Ok(());
    }
    let mut table = Table::new(printer, &["ID", "ROLE", "NAME", "CREATED", "EXPIRES", "STATE", "QUEUES", "CREATED BY"]);
    for token in tokens {
        let expires = token.expires_at.as_deref();
        let reserved = if token.reserved { ", reserved" } else { "" };
        let role = &if token.ephemeral {
            format!("join (ephemeral{reserved})")
        } else if token.worker_only {
            format!("join (worker-only{reserved})")
        } else {
            token.role.clone().unwrap_or_else(|| token.kind.clone())
        };
        table.row([
            token.id.as_str(),
            role,
            token.name.as_deref().unwrap_or("-"),
            &relative_time(Some(&token.created_at), response.date),
            &expires.map_or_else(|| "never".to_owned(), |time| relative_time(Some(time), response.date)),
            state(token, response.date),
            &grants::limits_of(token),
            token.created_by.as_deref().unwrap_or("-"),
        ]);
    }
    table.print()
}

/// Returns whether a token works at the time `now`.
pub(crate) fn state(token: &types::Token, now: Option<UnixMs>) -> &'static str {
    let end = token.expires_at.as_deref().and_then(|text| UnixMs::parse_rfc3339(text).ok());
    match end.zip(now) {
        Some((end, now)) if end <= now => "expired",
        _ => "valid",
    }
}

/// Returns the id of the token with this name. An id stays as it is.
fn id_of(tokens: &[types::Token], text: &str) -> Result<String, Failure> {
    if text.len() == ID_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(text.to_owned());
    }
    let named: Vec<String> =
        tokens.iter().filter(|token| token.name.as_deref() == Some(text)).map(|token| token.id.clone()).collect();
    match &named[..] {
        // It may be the beginning of an id.
        [] if text.bytes().all(|byte| byte.is_ascii_alphanumeric()) => Ok(text.to_owned()),
        [] => Err(Failure::Local(format!("there is no token `{text}`; `relais token list` lists all tokens"))),
        [id] => Ok(id.clone()),
        _ => Err(Failure::Local(format!(
            "several tokens are named `{text}`; specify one of their ids: {}",
            named.join(", ")
        ))),
    }
}

/// Revokes a token, and takes it out of `tokens`, or ends the logins of a person. Returns the name that has lost its access.
async fn revoke(
    printer: Printer,
    access: &mut Access,
    tokens: &mut Vec<types::Token>,
    text: &str,
) -> Result<Option<String>, Failure> {
    if text.contains('@') && access.end_logins(printer, text).await? {
        return Ok(Some(text.to_owned()));
    }

    let is_token = tokens.iter().any(|token| token.name.as_deref() == Some(text));
    if text.contains('@') && !is_token && !left_behind::made_by(tokens, &[text.to_owned()]).is_empty() {
        printer.note(&format!("{text} has no active logins"));
        return Ok(Some(text.to_owned()));
    }

    let id = id_of(tokens, text)?;
    let response = access.send(&Request::delete(format!("/v1/tokens/{id}"))).await?;
    printer.changed(&response, &id, &format!("{id} was revoked"))?;
    let revoked = tokens.extract_if(.., |token| token.id.starts_with(&id)).next();
    Ok(revoked.map(|token| token.name.unwrap_or(token.id)))
}

fn token_id(text: &str) -> Result<String, String> {
    if text.starts_with("rl1.") || text.starts_with("rlt_") {
        return Err("this is the secret, not the id; list the ids with `relais token list`".to_owned());
    }
    if text.is_empty() {
        return Err("the value is empty; list the names and ids with `relais token list`".to_owned());
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expired_tokens_are_not_valid() {
        let now = UnixMs::parse_rfc3339("2026-11-22T10:00:00Z").ok();
        let ends = |at: &str| types::Token { expires_at: Some(at.to_owned()), ..types::Token::default() };
        assert_eq!(state(&ends("2026-11-22T10:00:01Z"), now), "valid");
        assert_eq!(state(&ends("2026-11-22T10:00:00Z"), now), "expired");
        assert_eq!(state(&types::Token::default(), now), "valid");
    }
}
