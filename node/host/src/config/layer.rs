//! A layer of settings: the values of one source, before they are checked.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

/// The origin of a setting, for error messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A command-line flag, like `--slots`.
    Flag(&'static str),
    Variable(&'static str),
    /// A line of the config file, from 1.
    Line(PathBuf, usize),
}

/// The value of a setting, before it is checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawSetting {
    /// The value as text. Switches have `true` or `false`.
    pub text: String,
    pub origin: Origin,
}

/// The settings of one source. Settings that it does not contain are `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layer {
    pub name: Option<RawSetting>,
    pub data_dir: Option<RawSetting>,
    pub http: Option<RawSetting>,
    pub http_tls: Option<RawSetting>,
    pub listen: Option<RawSetting>,
    pub advertise: Option<RawSetting>,
    pub advertise_http: Option<RawSetting>,
    pub slots: Option<RawSetting>,
    pub cpu: Option<RawSetting>,
    pub memory: Option<RawSetting>,
    pub job_users: Option<RawSetting>,
    pub resources: Option<RawSetting>,
    pub images: Option<RawSetting>,
    pub container_runtime: Option<RawSetting>,
    pub container_options: Option<RawSetting>,
    pub container_mounts: Option<RawSetting>,
    pub pull_timeout: Option<RawSetting>,
    pub job_processes: Option<RawSetting>,
    pub health_command: Option<RawSetting>,
    pub labels: BTreeMap<String, RawSetting>,
    pub witness: Option<RawSetting>,
    pub worker_only: Option<RawSetting>,
    pub ephemeral: Option<RawSetting>,
    pub join: Option<RawSetting>,
    pub token: Option<RawSetting>,
    pub min_free: Option<RawSetting>,
    pub stop_timeout: Option<RawSetting>,
    pub max_output: Option<RawSetting>,
    pub max_artifacts: Option<RawSetting>,
    pub output_log: Option<RawSetting>,
    pub insecure_http: Option<RawSetting>,
    pub log_format: Option<RawSetting>,
    pub exit_with_stdin: Option<RawSetting>,
}

impl RawSetting {
    /// Creates a value from the flag `name`.
    #[must_use]
    pub fn flag(name: &'static str, text: impl Into<String>) -> Self {
        Self { text: text.into(), origin: Origin::Flag(name) }
    }
}

impl Layer {
    /// Replaces settings by those that `upper` contains. Labels are merged.
    pub fn override_with(&mut self, upper: Layer) {
        let replace = |own: &mut Option<RawSetting>, other: Option<RawSetting>| {
            if other.is_some() {
                *own = other;
            }
        };
        replace(&mut self.name, upper.name);
        replace(&mut self.data_dir, upper.data_dir);
        replace(&mut self.http, upper.http);
        replace(&mut self.http_tls, upper.http_tls);
        replace(&mut self.listen, upper.listen);
        replace(&mut self.advertise, upper.advertise);
        replace(&mut self.advertise_http, upper.advertise_http);
        replace(&mut self.slots, upper.slots);
        replace(&mut self.cpu, upper.cpu);
        replace(&mut self.memory, upper.memory);
        replace(&mut self.job_users, upper.job_users);
        replace(&mut self.resources, upper.resources);
        replace(&mut self.images, upper.images);
        replace(&mut self.container_runtime, upper.container_runtime);
        replace(&mut self.container_options, upper.container_options);
        replace(&mut self.container_mounts, upper.container_mounts);
        replace(&mut self.pull_timeout, upper.pull_timeout);
        replace(&mut self.job_processes, upper.job_processes);
        replace(&mut self.health_command, upper.health_command);
        self.labels.extend(upper.labels);
        replace(&mut self.witness, upper.witness);
        replace(&mut self.worker_only, upper.worker_only);
        replace(&mut self.ephemeral, upper.ephemeral);
        replace(&mut self.join, upper.join);
        replace(&mut self.token, upper.token);
        replace(&mut self.min_free, upper.min_free);
        replace(&mut self.stop_timeout, upper.stop_timeout);
        replace(&mut self.max_output, upper.max_output);
        replace(&mut self.max_artifacts, upper.max_artifacts);
        replace(&mut self.output_log, upper.output_log);
        replace(&mut self.insecure_http, upper.insecure_http);
        replace(&mut self.log_format, upper.log_format);
        replace(&mut self.exit_with_stdin, upper.exit_with_stdin);
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag(name) | Self::Variable(name) => f.write_str(name),
            Self::Line(path, line) => write!(f, "{} line {line}", path.display()),
        }
    }
}
