//! The effective settings with their origins, for `relais config show`. They contain no secrets.

use super::layer::{Layer, RawSetting};
use super::{LogFormat, StartConfig};
use relais_protocol::time::duration_text;

/// The origin of default values.
pub const DEFAULT_ORIGIN: &str = "default";

/// A setting with its value and origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveSetting {
    /// The key in the config file, or `labels.KEY` for a label.
    pub setting: String,
    /// The value as in the config file. If the node derives it when it starts, a description in parentheses.
    pub value: String,
    /// `default`, a flag, a variable, or a file with its line.
    pub origin: String,
}

/// Returns the settings of `config`, which was created from the merged layers `all`.
pub(super) fn settings(all: &Layer, config: &StartConfig) -> Vec<EffectiveSetting> {
    let derived = |text: &str| format!("({text})");
    let or_derived = |value: Option<String>, text: &str| value.unwrap_or_else(|| derived(text));
    let settings: [(&str, &Option<RawSetting>, String); 31] = [
        ("name", &all.name, config.name.to_string()),
        ("data_dir", &all.data_dir, config.data_dir.display().to_string()),
        ("http", &all.http, config.http.to_string()),
        ("http_tls", &all.http_tls, config.http_tls.to_string()),
        ("listen", &all.listen, config.listen.to_string()),
        (
            "advertise",
            &all.advertise,
            or_derived(given(&all.advertise), "the local address used to reach the join address"),
        ),
        ("advertise_http", &all.advertise_http, or_derived(config.advertise_http.clone(), "derived from http")),
        ("slots", &all.slots, or_derived(given(&all.slots), "based on cores and memory")),
        ("cpu", &all.cpu, or_derived(given(&all.cpu), "all of the machine's cores")),
        ("memory", &all.memory, or_derived(given(&all.memory), "all of the machine's memory")),
        (
            "job_users",
            &all.job_users,
            or_derived(given(&all.job_users), "the node's own user, or any user if the node runs as root"),
        ),
        ("resources", &all.resources, or_derived(given(&all.resources), "none")),
        ("images", &all.images, or_derived(given(&all.images), "none")),
        (
            "container_runtime",
            &all.container_runtime,
            or_derived(given(&all.container_runtime), "podman if installed, otherwise docker"),
        ),
        ("container_options", &all.container_options, or_derived(given(&all.container_options), "none")),
        ("container_mounts", &all.container_mounts, or_derived(given(&all.container_mounts), "none")),
        ("pull_timeout", &all.pull_timeout, duration_text(config.pull_timeout_ms)),
        (
            "job_processes",
            &all.job_processes,
            or_derived(given(&all.job_processes), "a quarter of the machine's limit"),
        ),
        ("health_command", &all.health_command, or_derived(given(&all.health_command), "none")),
        ("witness", &all.witness, config.witness.to_string()),
        ("worker_only", &all.worker_only, config.worker_only.to_string()),
        ("ephemeral", &all.ephemeral, config.ephemeral.to_string()),
        ("join", &all.join, or_derived(given(&all.join), "none: starts a new cluster")),
        ("token", &all.token, derived(if all.token.is_some() { "a secret" } else { "none" })),
        ("min_free", &all.min_free, given(&all.min_free).unwrap_or_else(|| format!("{}MiB", config.min_free >> 20))),
        ("stop_timeout", &all.stop_timeout, duration_text(config.stop_timeout_ms)),
        ("max_output", &all.max_output, or_derived(given(&all.max_output), "a quarter of the disk")),
        ("max_artifacts", &all.max_artifacts, or_derived(given(&all.max_artifacts), "a quarter of the disk")),
        ("output_log", &all.output_log, or_derived(given(&all.output_log), "none")),
        ("insecure_http", &all.insecure_http, config.insecure_http.to_string()),
        ("log_format", &all.log_format, format_name(config.log_format).to_owned()),
    ];
    let labels = all.labels.iter().map(|(key, given)| EffectiveSetting {
        setting: format!("labels.{key}"),
        value: given.text.clone(),
        origin: given.origin.to_string(),
    });
    let settings = settings.into_iter().map(|(setting, given, value)| EffectiveSetting {
        setting: setting.to_owned(),
        value,
        origin: given.as_ref().map_or_else(|| DEFAULT_ORIGIN.to_owned(), |given| given.origin.to_string()),
    });
    settings.chain(labels).collect()
}

fn given(setting: &Option<RawSetting>) -> Option<String> {
    setting.as_ref().map(|given| given.text.clone())
}

fn format_name(format: LogFormat) -> &'static str {
    match format {
        LogFormat::Text => "text",
        LogFormat::Json => "json",
    }
}
