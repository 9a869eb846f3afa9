//! The options that all client commands share, and parsers for the values of options.

use crate::shared::contexts::{ADDRESS_VARIABLE, Context, Contexts, name_in_variable, variable};
use crate::shared::failure::Failure;
use crate::shared::output::{Format, Printer};
use clap::ValueEnum;
use jiff::tz::TimeZone;
use relais_client::trust::Trust;
use relais_client::url::Address;
use relais_client::{BearerToken, Client};
use relais_host::clock::Clock;
use relais_protocol::time::{Day, UnixMs, is_plain_number, parse_duration_ms, parse_local};
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::Duration;

/// The label of jobs that a tool has submitted for itself. Its value is the tool: `drill` or `bench`. Lists can hide such
/// jobs by it.
pub(crate) const TOOL_LABEL: &str = "relais-tool";
const TOKEN_VARIABLE: &str = "RELAIS_TOKEN";
const DEFAULT_ADDRESS: &str = "127.0.0.1:7700";

/// A cluster, and what a client needs to use it.
pub(crate) struct Target {
    /// At least one.
    pub(crate) addresses: Vec<Address>,
    pub(crate) token: Option<BearerToken>,
    pub(crate) trust: Trust,
}

/// The cluster to connect to, and the format of the output. `F` has the formats of the command.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Cluster and output")]
pub(crate) struct ClientOptions<F = Format>
where
    F: ValueEnum + Default + Send + Sync + 'static,
{
    /// Comma-separated node addresses; if one isn't responding, the next is tried [default: RELAIS_ADDR, then the current
    /// context, then 127.0.0.1:7700]
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', global = true)]
    pub(crate) addr: Vec<Address>,
    /// Use the address, API token and CA that `relais login` saved under this name [default: RELAIS_CONTEXT]
    #[arg(long, value_name = "NAME", global = true)]
    pub(crate) context: Option<String>,
    /// Read the API token from this file [default: the token in RELAIS_TOKEN or the current context]
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) token_file: Option<PathBuf>,
    /// Verify https:// addresses with this CA certificate (PEM) [default: the context's CA, or the system's trusted CAs]
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) ca: Option<PathBuf>,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t, global = true)]
    pub(crate) output: F,
    /// How long to keep retrying if no node responds or the cluster has no dispatcher
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration, global = true)]
    pub(crate) retry_for: Duration,
}

impl<F: ValueEnum + Default + Send + Sync + 'static> ClientOptions<F> {
    /// Creates a client of the cluster.
    ///
    /// # Errors
    /// If a setting or a file that it names is invalid.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        let Target { addresses, token, trust } = self.target()?;
        let is_by_variable = self.context.is_none() && self.addr.is_empty() && variable(ADDRESS_VARIABLE).is_some();
        let origin = if is_by_variable { ", from RELAIS_ADDR" } else { "" };

        let client = Client::new(addresses.clone(), token, &trust, self.retry_for)?.on_outdated(warn_of_old_data);
        Ok(client.before_change(move || name_cluster_once(&addresses, origin)))
    }

    /// Like [`ClientOptions::client`], for a command that shows the lack of a dispatcher in its own way.
    ///
    /// # Errors
    /// See [`ClientOptions::client`].
    pub(crate) fn client_without_warning(&self) -> Result<Client, Failure> {
        Ok(self.client()?.on_outdated(|_| {}))
    }

    /// Creates a client for one of the addresses that the user gave, without retries. For other nodes, see [`crate::shared::peers`].
    ///
    /// # Errors
    /// See [`ClientOptions::client`].
    pub(crate) fn client_of(&self, node: Address) -> Result<Client, Failure> {
        let Target { addresses, token, trust } = self.target()?;
        let client = Client::new(vec![node], token, &trust, Duration::ZERO)?;
        Ok(client.before_change(move || name_cluster_once(&addresses, "")))
    }

    /// Returns the addresses of the cluster.
    ///
    /// # Errors
    /// See [`ClientOptions::client`].
    pub(crate) fn addresses(&self) -> Result<Vec<Address>, Failure> {
        self.target().map(|target| target.addresses)
    }

    /// Combines flags, variables and contexts, in this order. `--context` is a flag. The context in use only counts if no
    /// address is given, so that no other server gets its token.
    pub(crate) fn target(&self) -> Result<Target, Failure> {
        let named = match &self.context {
            None if self.addr.is_empty() => name_in_variable()?,
            given => given.clone(),
        };
        let context = match &named {
            Some(name) => Some(Contexts::load()?.find(name)?),
            None if self.addr.is_empty() && variable(ADDRESS_VARIABLE).is_none() => Contexts::load()?.in_use(),
            None => None,
        };
        let addresses = match &context {
            _ if !self.addr.is_empty() => self.addr.clone(),
            Some(context) => context.addresses()?,
            None => default_addresses()?,
        };
        let trust = match (&self.ca, &context) {
            (Some(file), _) => Trust::Authority(crate::shared::contexts::read_authority(file)?),
            (None, Some(context)) => context.trust()?,
            (None, None) => Trust::Machine,
        };
        Ok(Target { addresses, token: self.token(context, named.is_some())?, trust })
    }

    fn token(&self, context: Option<Context>, is_named: bool) -> Result<Option<BearerToken>, Failure> {
        if let Some(file) = &self.token_file {
            return bearer_token(&read_token(file)?, &file.display().to_string()).map(Some);
        }
        let variable = variable(TOKEN_VARIABLE).map(|token| (token, TOKEN_VARIABLE));
        let stored = context.and_then(|context| context.token).map(|token| (token, "the context"));
        let token = if is_named { stored.or(variable) } else { variable.or(stored) };
        token.map(|(token, origin)| bearer_token(&token, origin)).transpose()
    }
}

fn warn_of_old_data(node: &Address) {
    tell!(
        "warning: {node} can't reach a dispatcher, so its data may be stale; anything shown as running or healthy may \
         have since stopped. Run `relais cluster status` to find the cause"
    );
}

/// A command can have several clients, and make many changes.
fn name_cluster_once(addresses: &[Address], origin: &str) {
    static NAMED: Once = Once::new();
    NAMED.call_once(|| {
        // A command that has its own address must also work if the contexts can't be read.
        if let Ok(contexts) = Contexts::load()
            && let Some(cluster) = contexts.describe(addresses)
        {
            tell!("relais: cluster {cluster}{origin}");
        }
    });
}

/// Returns the addresses in the environment, or the default one.
fn default_addresses() -> Result<Vec<Address>, Failure> {
    let text = variable(ADDRESS_VARIABLE).unwrap_or_else(|| DEFAULT_ADDRESS.to_owned());
    let addresses = text.split(',').map(str::parse).collect::<Result<_, String>>();
    addresses.map_err(|why| Failure::Usage(format!("{ADDRESS_VARIABLE} `{text}` is invalid: {why}")))
}

/// Reads an API token from a file.
///
/// # Errors
/// If the file can't be read, or is empty.
pub(crate) fn read_token(file: &Path) -> Result<String, Failure> {
    let unreadable = |error: &dyn Display| {
        let file = file.display();
        Failure::Usage(format!("can't read the token file {file}: {error}; pass a readable file to --token-file"))
    };
    let bytes = std::fs::read(file).map_err(|error| unreadable(&error))?;
    let text = relais_protocol::text::decode(&bytes).map_err(|error| unreadable(&error))?;
    match text.trim() {
        "" => Err(Failure::Usage(format!("{} is empty; it must contain an API token", file.display()))),
        token => Ok(token.to_owned()),
    }
}

/// Checks a token. `origin` says where it comes from.
///
/// # Errors
/// If it has characters that no token has.
pub(crate) fn bearer_token(token: &str, origin: &str) -> Result<BearerToken, Failure> {
    Some(token.trim()).filter(|token| !token.is_empty()).and_then(BearerToken::new).ok_or_else(|| {
        Failure::Usage(format!(
            "{origin} does not contain a valid API token; create one with `relais token create --role submit`"
        ))
    })
}

impl ClientOptions {
    /// Creates a printer for the chosen format.
    pub(crate) fn printer(&self) -> Printer {
        Printer::new(self.output)
    }
}

/// Parses a duration like `90s`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    parse_duration_ms(text).map(Duration::from_millis)
}

/// Parses a time in the past: a time as a person writes it, or how long ago it was, like `1h`. Without an offset from
/// UTC, it is local time. Returns it as the API expects it.
pub(crate) fn past_time(text: &str) -> Result<String, String> {
    let now = Clock::from_env().unix();
    if let Ok(ms) = parse_duration_ms(text)
        && !is_plain_number(text)
    {
        return Ok(UnixMs(now.0.saturating_sub(ms)).rfc3339());
    }
    let time = parse_local(text, &TimeZone::system(), now, Day::Last);
    time.map(UnixMs::rfc3339).map_err(|reason| format!("{reason}, or a relative time, such as 1h for an hour ago"))
}

/// Parses `KEY=VALUE` or `KEY:VALUE`.
pub(crate) fn label(text: &str) -> Result<(String, String), String> {
    match text.split_once(['=', ':']) {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("not a valid label; use KEY=VALUE".to_owned()),
    }
}
