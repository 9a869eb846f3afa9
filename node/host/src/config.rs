//! The settings of a node, from defaults, the config file, the environment and flags.
//!
//! ```text
//! defaults < TOML file (--config) < environment (RELAIS_*) < flags ──► Layer ──check──► StartConfig
//! ```
//!
//! Each layer has its values as text, with their origin for error messages. They are checked once, here, so users of
//! [`StartConfig`] need no checks of their own. This module only reads the config file: it opens no socket, resolves no
//! name and creates no folder.

mod address;
mod check;
mod effective;
mod environment;
mod file;
mod http_tls;
mod layer;
mod names;

pub use address::{HostPort, InvalidAddress, JoinAddress};
pub use check::ConfigError;
pub use file::FileError;
pub use http_tls::HttpTls;
pub use layer::{Layer, Origin, RawSetting};

pub use effective::{DEFAULT_ORIGIN, EffectiveSetting};
pub use environment::is_variable;
pub use names::{InvalidLabel, InvalidNodeName, LABELS_MAX, NodeName, check_label, parse_label};

use relais_protocol::nodes::units::Units;
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The maximum number of slots of a node.
pub const SLOTS_MAX: u32 = 100_000;

/// The label for the failure domain of a node: the rack, power line or zone. Nodes with the same value may fail
/// together.
pub const FAILURE_DOMAIN_LABEL: &str = "failure_domain";

/// The checked settings of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartConfig {
    /// The name of the node, unique in the cluster.
    pub name: NodeName,
    /// The name was given by the user, not derived from the host name. If the data directory has another name, a given
    /// name is an error, while a derived name is ignored.
    pub name_given: bool,
    /// The folder for all data of the node. It need not exist yet.
    pub data_dir: PathBuf,
    /// The address on which the HTTP API listens.
    pub http: SocketAddr,
    /// The certificate of the HTTP API.
    pub http_tls: HttpTls,
    /// The UDP address on which QUIC listens.
    pub listen: SocketAddr,
    /// The QUIC address for other nodes. `None` means the local address that routes to the join address.
    pub advertise: Option<HostPort>,
    /// The URL of the HTTP API for clients, without a trailing slash. `None` means that it is derived from `http`.
    pub advertise_http: Option<String>,
    /// The number of slots, 0 to [`SLOTS_MAX`]. `None` means that it is derived from cores and memory.
    pub slots: Option<u32>,
    /// The cores that jobs can reserve, in thousandths. `None` means all cores of the machine.
    pub cpu_millis: Option<u32>,
    /// The memory that jobs can reserve, in bytes. `None` means all memory of the machine.
    pub memory_bytes: Option<u64>,
    /// The users that jobs may run as; jobs that name none run as the first. If it is empty, they run as the user of the
    /// node, or as any user that they name.
    pub job_users: Vec<String>,
    /// The counted resources, with the names of their units.
    pub resources: Units,
    /// The images that jobs may use: names, or their beginnings with a star. If it is empty, the node runs no containers.
    pub images: Vec<String>,
    /// The program that runs containers. `None` means podman, or else docker.
    pub container_runtime: Option<String>,
    /// More arguments for its command `run`.
    pub container_options: Vec<String>,
    /// The folders from which jobs may mount into their containers.
    pub container_mounts: Vec<relais_protocol::jobs::mount::Mount>,
    /// The time limit for the pull of an image.
    pub pull_timeout_ms: u64,
    /// The most processes and threads of a job; 0 is no limit. `None` means a share of what the machine can have.
    pub job_processes: Option<u32>,
    /// A command for `/bin/sh`. While it fails, the node is limited.
    pub health_command: Option<String>,
    /// At most [`LABELS_MAX`] labels, which jobs can require. [`FAILURE_DOMAIN_LABEL`] may be one of them.
    pub labels: BTreeMap<String, String>,
    /// The node votes and stores the journal, but runs no jobs and never becomes the dispatcher.
    pub witness: bool,
    /// The node only runs jobs: it never votes, and gets neither the journal nor the cluster's keys.
    pub worker_only: bool,
    /// The node leaves the cluster when it stops, and is removed when it is lost. This implies `worker_only`.
    pub ephemeral: bool,
    /// The cluster to join if the data directory has no state yet. Later, the node dials this address whenever it finds no
    /// dispatcher.
    pub join: Option<JoinTarget>,
    /// If less disk space than this is free, in bytes, the journal accepts no more entries. 0 turns this off.
    pub min_free: u64,
    /// How long a stopping node waits for its running jobs, in ms.
    pub stop_timeout_ms: u64,
    /// The maximum size of the stored output of all jobs, in bytes. `None` means a quarter of the disk.
    pub max_output: Option<u64>,
    /// The maximum size of the large artifacts that the node holds, in bytes. `None` means a quarter of the disk.
    pub max_artifacts: Option<u64>,
    /// The file that also gets the output of jobs, as JSON lines. `-` is standard output.
    pub output_log: Option<PathBuf>,
    /// Serve HTTP on addresses other than loopback even if there is no API token.
    pub insecure_http: bool,
    /// The format of the log.
    pub log_format: LogFormat,
    /// The node stops when its standard input is closed. The command line watches that and sends SIGTERM to the
    /// process. The node only uses this value to log the reason.
    pub exit_with_stdin: bool,
}

/// The cluster that a new node joins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinTarget {
    /// The address of any node of the cluster.
    pub addr: JoinAddress,
    /// The join token from a node of the cluster. A node that has joined needs none.
    pub token: Option<JoinToken>,
}

impl JoinTarget {
    /// The error for a new node without a token.
    pub const NEEDS_TOKEN: &str = "--join needs the cluster's join token; run `relais token create` on an existing \
        node, and pass the token with --token";
}

/// A join token, `rl1.…`. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken(String);

/// The format of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum LogFormat {
    /// Text for people.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

impl StartConfig {
    /// Reads, merges and checks the settings of all layers.
    ///
    /// `file` is the value of `--config`. If there is no name in any layer, it is derived from `host_name`.
    ///
    /// # Errors
    /// If the file can't be read or has an unknown key, or if a value is invalid.
    pub fn load(
        file: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: Layer,
        host_name: &str,
    ) -> Result<Self, ConfigError> {
        check::check(merged_layers(file, environment, flags)?, host_name)
    }

    /// Returns the settings that [`StartConfig::load`] would return without flags, each with its origin.
    ///
    /// # Errors
    /// See [`StartConfig::load`].
    pub fn effective_settings(
        file: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
        host_name: &str,
    ) -> Result<Vec<EffectiveSetting>, ConfigError> {
        let all = merged_layers(file, environment, Layer::default())?;
        Ok(effective::settings(&all, &check::check(all.clone(), host_name)?))
    }

    /// Parses and checks the text of a config file, without any other layer. `path` is only used in error messages.
    ///
    /// # Errors
    /// See [`StartConfig::load`].
    pub fn of_file(path: &Path, text: &str, host_name: &str) -> Result<Self, ConfigError> {
        check::check(file::parse(path, text)?, host_name)
    }

    /// Returns the failure domain of the node, if it is set.
    #[must_use]
    pub fn failure_domain(&self) -> Option<&str> {
        self.labels.get(FAILURE_DOMAIN_LABEL).map(String::as_str)
    }
}

/// Merges all layers. Flags override the environment, which overrides the file.
fn merged_layers(
    file: Option<&Path>,
    environment: impl IntoIterator<Item = (String, String)>,
    flags: Layer,
) -> Result<Layer, ConfigError> {
    let mut all = match file {
        Some(path) => file::read(path)?,
        None => Layer::default(),
    };
    all.override_with(environment::layer(environment)?);
    all.override_with(flags);
    Ok(all)
}

impl JoinToken {
    /// Checks the format of a join token. Only the cluster can tell whether the token is valid.
    ///
    /// # Errors
    /// Returns what is wrong with the text, and what to do.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        if text.starts_with("rlt_") {
            return Err("is an API token, not a join token; create a join token with `relais token create`");
        }
        let body =
            text.strip_prefix("rl1.").ok_or("is not a join token (rl1.…); create one with `relais token create`")?;
        let printable = body.bytes().all(|b| b.is_ascii_graphic());
        if body.is_empty() || !printable {
            return Err(
                "is an incomplete join token; copy the whole token, or create a new one with `relais token create`",
            );
        }
        Ok(Self(text.to_owned()))
    }

    /// Returns the secret. It must never be logged.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinToken(…)")
    }
}

#[cfg(test)]
mod tests;
