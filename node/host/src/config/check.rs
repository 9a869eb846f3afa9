//! Parses and checks the merged settings. Each error has the value, its origin and what is allowed.

use super::address::{self, HostPort};
use super::file::FileError;
use super::layer::{Layer, Origin, RawSetting};
use super::names::{LABELS_MAX, NodeName, check_label};
use super::{JoinAddress, JoinTarget, JoinToken, LogFormat, SLOTS_MAX, StartConfig};
use crate::data_dir::Folders;
use relais_protocol::jobs::mount::Mount;
use relais_protocol::nodes::network::GATEWAY_PATH;
use relais_protocol::size;
use relais_protocol::time::parse_duration_ms;
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

const HTTP_DEFAULT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7700);
const LISTEN_DEFAULT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 7800);
const MIN_FREE_DEFAULT: u64 = 64 << 20;
const STOP_TIMEOUT_DEFAULT_MS: u64 = 600_000;
/// An ephemeral machine is about to disappear, whether or not its jobs have finished.
const EPHEMERAL_STOP_TIMEOUT_DEFAULT_MS: u64 = 5_000;
const PULL_TIMEOUT_DEFAULT_MS: u64 = 30 * 60_000;
/// The highest limit on processes that Linux takes.
const PROCESSES_MAX: u32 = 1 << 22;
const MIN_MAX_OUTPUT: u64 = 1 << 20;
const DATA_DIR_DEFAULT: &str = "./relais-data";

/// The reason why the settings are invalid.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The config file can't be used.
    #[error(transparent)]
    File(#[from] FileError),
    /// A value is invalid.
    #[error("{setting} `{value}` ({origin}) {reason}")]
    Value {
        /// The name of the setting.
        setting: &'static str,
        /// The value, but never a secret.
        value: String,
        /// The origin of the value.
        origin: Origin,
        /// The description of the error, with the allowed values.
        reason: String,
    },
    /// Valid values that can't be combined.
    #[error("{0}")]
    Conflict(String),
}

impl ConfigError {
    /// The error for an invalid value of `flag`.
    #[must_use]
    pub fn invalid_flag(setting: &'static str, value: &str, flag: &'static str, reason: &dyn fmt::Display) -> Self {
        Self::invalid(setting, value, Origin::Flag(flag), &reason.to_string())
    }

    pub(super) fn invalid(setting: &'static str, value: &str, origin: Origin, reason: &str) -> Self {
        Self::Value { setting, value: value.to_owned(), origin, reason: reason.to_owned() }
    }
}

/// Checks the merged layers.
pub(super) fn check(all: Layer, host_name: &str) -> Result<StartConfig, ConfigError> {
    let name_given = all.name.is_some();
    let name = parsed("name", all.name, |text| text.parse::<NodeName>().map_err(|e| e.to_string()))?;
    let witness = switch("witness", all.witness)?;
    let ephemeral = switch("ephemeral", all.ephemeral)?;
    if witness && ephemeral {
        let why = "a witness must be a voter, but ephemeral nodes can't vote; use --witness or --ephemeral, not both";
        return Err(ConfigError::Conflict(why.to_owned()));
    }
    let worker_only = switch("worker_only", all.worker_only)? || ephemeral;
    if witness && worker_only {
        let why =
            "a witness must be a voter, but worker-only nodes can't vote; use --witness or --worker-only, not both";
        return Err(ConfigError::Conflict(why.to_owned()));
    }
    let listen_address = |text: &str| address::parse_listen(text).map_err(|e| e.to_string());
    let http = parsed("http", all.http, listen_address)?.unwrap_or(HTTP_DEFAULT);
    let listen = parsed("listen", all.listen, listen_address)?.unwrap_or(LISTEN_DEFAULT);
    let http_tls = parsed("http_tls", all.http_tls, |text| text.parse().map_err(str::to_owned))?.unwrap_or_default();
    let about_jobs = [
        (&all.slots, "--slots"),
        (&all.cpu, "--cpu"),
        (&all.memory, "--memory"),
        (&all.job_users, "--job-users"),
        (&all.resources, "--resource"),
        (&all.images, "--images"),
    ];
    for (given, flag) in about_jobs {
        if witness && given.is_some() {
            return Err(ConfigError::Conflict(format!(
                "a witness doesn't run jobs, so {flag} and --witness can't be combined"
            )));
        }
    }
    let data_dir = parsed("data_dir", all.data_dir, |text| match text {
        "" => Err("is empty; specify a directory".to_owned()),
        _ => Ok(PathBuf::from(text)),
    })?;
    let data_dir = data_dir.unwrap_or_else(|| PathBuf::from(DATA_DIR_DEFAULT));
    let was_used = Folders::of(data_dir.clone()).identity().exists();
    Ok(StartConfig {
        name: name.unwrap_or_else(|| NodeName::from_host_name(host_name)),
        name_given,
        data_dir,
        http,
        http_tls,
        listen,
        advertise: parsed("advertise", all.advertise, advertised)?,
        advertise_http: parsed("advertise_http", all.advertise_http, advertised_url)?,
        slots: parsed("slots", all.slots, slots)?,
        cpu_millis: parsed("cpu", all.cpu, size::parse_cores)?,
        memory_bytes: parsed("memory", all.memory, size::parse_bytes)?,
        job_users: parsed("job_users", all.job_users, job_users)?.unwrap_or_default(),
        resources: parsed("resources", all.resources, relais_protocol::nodes::units::parse)?.unwrap_or_default(),
        images: parsed("images", all.images, images)?.unwrap_or_default(),
        container_runtime: parsed("container_runtime", all.container_runtime, not_blank)?,
        container_options: all
            .container_options
            .iter()
            .flat_map(|given| given.text.split_whitespace())
            .map(str::to_owned)
            .collect(),
        container_mounts: parsed("container_mounts", all.container_mounts, container_mounts)?.unwrap_or_default(),
        pull_timeout_ms: parsed("pull_timeout", all.pull_timeout, pull_timeout)?.unwrap_or(PULL_TIMEOUT_DEFAULT_MS),
        job_processes: parsed("job_processes", all.job_processes, job_processes)?,
        health_command: parsed("health_command", all.health_command, not_blank)?,
        labels: labels(all.labels)?,
        witness,
        worker_only,
        ephemeral,
        join: join(all.join, all.token, was_used)?,
        min_free: parsed("min_free", all.min_free, size::parse_bytes)?.unwrap_or(MIN_FREE_DEFAULT),
        stop_timeout_ms: parsed("stop_timeout", all.stop_timeout, duration)?.unwrap_or(if ephemeral {
            EPHEMERAL_STOP_TIMEOUT_DEFAULT_MS
        } else {
            STOP_TIMEOUT_DEFAULT_MS
        }),
        max_output: parsed("max_output", all.max_output, max_output)?,
        max_artifacts: parsed("max_artifacts", all.max_artifacts, size::parse_bytes)?,
        output_log: parsed("output_log", all.output_log, output_log)?,
        insecure_http: switch("insecure_http", all.insecure_http)?,
        log_format: parsed("log_format", all.log_format, log_format)?.unwrap_or_default(),
        exit_with_stdin: switch("exit_with_stdin", all.exit_with_stdin)?,
    })
}

fn parsed<T>(
    setting: &'static str,
    given: Option<RawSetting>,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<Option<T>, ConfigError> {
    given
        .map(|RawSetting { text, origin }| {
            parse(&text).map_err(|reason| ConfigError::Value { setting, value: text.clone(), origin, reason })
        })
        .transpose()
}

fn switch(setting: &'static str, given: Option<RawSetting>) -> Result<bool, ConfigError> {
    let on = parsed(setting, given, |text| match text {
        "true" | "1" | "yes" => Ok(true),
        "false" | "0" | "no" => Ok(false),
        _ => Err("is neither `true` nor `false`".to_owned()),
    })?;
    Ok(on.unwrap_or(false))
}

fn slots(text: &str) -> Result<u32, String> {
    match text.parse::<u32>() {
        Ok(n) if n <= SLOTS_MAX => Ok(n),
        _ => Err(format!("is not a number from 0 to {SLOTS_MAX}")),
    }
}

fn job_users(text: &str) -> Result<Vec<String>, String> {
    let names: Vec<String> = text.split(',').map(|name| name.trim().to_owned()).collect();
    match names.iter().any(String::is_empty) {
        true => Err("is not a list of users; use a comma-separated list, such as jobs,backup".to_owned()),
        false => Ok(names),
    }
}

fn images(text: &str) -> Result<Vec<String>, String> {
    let patterns: Vec<String> = text.split(',').map(|pattern| pattern.trim().to_owned()).collect();
    let is_valid = |pattern: &String| {
        let start = pattern.strip_suffix('*').unwrap_or(pattern);
        (1..=500).contains(&pattern.len()) && !start.contains(|c: char| c == '*' || c.is_whitespace())
    };
    match patterns.len() <= 64 && patterns.iter().all(is_valid) {
        true => Ok(patterns),
        false => Err("is not a list of up to 64 images; use a comma-separated list such as \
                `python:3.13,registry.example/*`, or `*` to allow all images"
            .to_owned()),
    }
}

fn container_mounts(text: &str) -> Result<Vec<Mount>, String> {
    let folder = |entry: &str| Mount::parse(entry.trim()).ok().filter(|mount| mount.source == mount.target);
    let folders: Option<Vec<Mount>> = text.split(',').map(folder).collect();
    folders.ok_or_else(|| {
        "is not a list of directories; use a comma-separated list, such as /srv/data,/srv/models:ro".to_owned()
    })
}

fn pull_timeout(text: &str) -> Result<u64, String> {
    match duration(text)? {
        0 => Err("must be greater than zero, such as 30m".to_owned()),
        ms => Ok(ms),
    }
}

fn job_processes(text: &str) -> Result<u32, String> {
    match text.parse() {
        Ok(most @ ..=PROCESSES_MAX) => Ok(most),
        _ => Err(format!("is not a number from 0 to {PROCESSES_MAX}")),
    }
}

fn not_blank(text: &str) -> Result<String, String> {
    if text.trim().is_empty() {
        Err("is empty; specify a command, or omit the setting".to_owned())
    } else {
        Ok(text.to_owned())
    }
}

fn duration(text: &str) -> Result<u64, String> {
    parse_duration_ms(text).map_err(|_| "is not a duration; use a value such as 30s or 1h30m".to_owned())
}

fn output_log(text: &str) -> Result<PathBuf, String> {
    if text.is_empty() {
        Err("is empty; specify a file path, or `-` for standard output".to_owned())
    } else {
        Ok(text.into())
    }
}

fn max_output(text: &str) -> Result<u64, String> {
    match size::parse_bytes(text)? {
        bytes if bytes < MIN_MAX_OUTPUT => Err("is too small for even one job's output; use at least 1MiB".to_owned()),
        bytes => Ok(bytes),
    }
}

fn advertised(text: &str) -> Result<HostPort, String> {
    let address: HostPort = text.parse().map_err(|e: address::InvalidAddress| e.to_string())?;
    let unspecified = address.host().parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    if unspecified {
        return Err("is not reachable from other nodes; use one of this machine's addresses".to_owned());
    }
    Ok(address)
}

fn join_address(text: &str) -> Result<JoinAddress, String> {
    if !text.contains("://") {
        return advertised(text).map(JoinAddress::Udp);
    }

    let url = reqwest::Url::parse(text).map_err(|error| format!("is not a valid URL ({error}); use https://HOST"))?;
    if url.scheme() != "https" {
        return Err("must begin with https:// (every node also accepts HTTPS on its HTTP port)".to_owned());
    }
    if url.query().is_some() || url.fragment().is_some() || !url.username().is_empty() {
        return Err("can't contain a query, a fragment or a user name; use https://HOST".to_owned());
    }
    Ok(JoinAddress::Https(url.as_str().trim_end_matches('/').trim_end_matches(GATEWAY_PATH).to_owned()))
}

fn advertised_url(text: &str) -> Result<String, String> {
    let valid = reqwest::Url::parse(text)
        .is_ok_and(|url| ["http", "https"].contains(&url.scheme()) && url.has_host() && url.query().is_none());
    if !valid {
        return Err("is not a valid URL; use http://HOST:PORT".to_owned());
    }
    Ok(text.trim_end_matches('/').to_owned())
}

fn log_format(text: &str) -> Result<LogFormat, String> {
    match text {
        "text" => Ok(LogFormat::Text),
        "json" => Ok(LogFormat::Json),
        _ => Err("is neither `text` nor `json`".to_owned()),
    }
}

fn labels(given: BTreeMap<String, RawSetting>) -> Result<BTreeMap<String, String>, ConfigError> {
    if given.len() > LABELS_MAX {
        let reason = format!("there are {} labels, but a node can have at most {LABELS_MAX}; remove some", given.len());
        return Err(ConfigError::Conflict(reason));
    }
    let checked = given.into_iter().map(|(key, RawSetting { text, origin })| {
        check_label(&key, &text)
            .map_err(|e| ConfigError::invalid("label", &format!("{key}={text}"), origin, &e.to_string()))?;
        Ok((key, text))
    });
    checked.collect()
}

fn join(
    address: Option<RawSetting>,
    token: Option<RawSetting>,
    was_used: bool,
) -> Result<Option<JoinTarget>, ConfigError> {
    let conflict = |text: &str| Err(ConfigError::Conflict(text.to_owned()));
    match (address, token) {
        (None, None) => Ok(None),
        (Some(address), None) if was_used => {
            Ok(parsed("join", Some(address), join_address)?.map(|addr| JoinTarget { addr, token: None }))
        }
        (Some(_), None) => conflict(JoinTarget::NEEDS_TOKEN),
        (None, Some(_)) => {
            conflict("a join token needs --join ADDR, where ADDR is the QUIC address of any node in the cluster")
        }
        (Some(address), Some(token)) => {
            let addr = parsed("join", Some(address), join_address)?;
            let secret = JoinToken::parse(&token.text)
                .map_err(|reason| ConfigError::invalid("token", "…", token.origin, reason))?;
            Ok(addr.map(|addr| JoinTarget { addr, token: Some(secret) }))
        }
    }
}
