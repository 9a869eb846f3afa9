//! Settings from environment variables.
//!
//! Unknown `RELAIS_*` variables are ignored, because clients and jobs have some of their own. For example,
//! `RELAIS_TOKEN` is the API token of a client; the join token of a node is `RELAIS_JOIN_TOKEN`.

use super::check::ConfigError;
use super::layer::{Layer, Origin, RawSetting};
use super::names::parse_label;

/// Returns the settings in `variables`. Empty values are ignored.
///
/// # Errors
/// If `RELAIS_LABELS` is not a list of `key=value`.
pub(super) fn layer(variables: impl IntoIterator<Item = (String, String)>) -> Result<Layer, ConfigError> {
    let mut layer = Layer::default();
    for (variable, text) in variables {
        if text.is_empty() {
            continue;
        }
        let given = |name: &'static str| Some(RawSetting { text: text.clone(), origin: Origin::Variable(name) });
        match variable.as_str() {
            "RELAIS_NAME" => layer.name = given("RELAIS_NAME"),
            "RELAIS_DATA_DIR" => layer.data_dir = given("RELAIS_DATA_DIR"),
            "RELAIS_HTTP" => layer.http = given("RELAIS_HTTP"),
            "RELAIS_HTTP_TLS" => layer.http_tls = given("RELAIS_HTTP_TLS"),
            "RELAIS_LISTEN" => layer.listen = given("RELAIS_LISTEN"),
            "RELAIS_ADVERTISE" => layer.advertise = given("RELAIS_ADVERTISE"),
            "RELAIS_ADVERTISE_HTTP" => layer.advertise_http = given("RELAIS_ADVERTISE_HTTP"),
            "RELAIS_SLOTS" => layer.slots = given("RELAIS_SLOTS"),
            "RELAIS_CPU" => layer.cpu = given("RELAIS_CPU"),
            "RELAIS_MEMORY" => layer.memory = given("RELAIS_MEMORY"),
            "RELAIS_JOB_USERS" => layer.job_users = given("RELAIS_JOB_USERS"),
            "RELAIS_RESOURCES" => layer.resources = given("RELAIS_RESOURCES"),
            "RELAIS_IMAGES" => layer.images = given("RELAIS_IMAGES"),
            "RELAIS_CONTAINER_RUNTIME" => layer.container_runtime = given("RELAIS_CONTAINER_RUNTIME"),
            "RELAIS_CONTAINER_OPTIONS" => layer.container_options = given("RELAIS_CONTAINER_OPTIONS"),
            "RELAIS_CONTAINER_MOUNTS" => layer.container_mounts = given("RELAIS_CONTAINER_MOUNTS"),
            "RELAIS_PULL_TIMEOUT" => layer.pull_timeout = given("RELAIS_PULL_TIMEOUT"),
            "RELAIS_JOB_PROCESSES" => layer.job_processes = given("RELAIS_JOB_PROCESSES"),
            "RELAIS_HEALTH_COMMAND" => layer.health_command = given("RELAIS_HEALTH_COMMAND"),
            "RELAIS_LABELS" => insert_labels(&mut layer, &text)?,
            "RELAIS_WITNESS" => layer.witness = given("RELAIS_WITNESS"),
            "RELAIS_WORKER_ONLY" => layer.worker_only = given("RELAIS_WORKER_ONLY"),
            "RELAIS_EPHEMERAL" => layer.ephemeral = given("RELAIS_EPHEMERAL"),
            "RELAIS_JOIN" => layer.join = given("RELAIS_JOIN"),
            "RELAIS_JOIN_TOKEN" => layer.token = given("RELAIS_JOIN_TOKEN"),
            "RELAIS_MIN_FREE" => layer.min_free = given("RELAIS_MIN_FREE"),
            "RELAIS_STOP_TIMEOUT" => layer.stop_timeout = given("RELAIS_STOP_TIMEOUT"),
            "RELAIS_MAX_OUTPUT" => layer.max_output = given("RELAIS_MAX_OUTPUT"),
            "RELAIS_MAX_ARTIFACTS" => layer.max_artifacts = given("RELAIS_MAX_ARTIFACTS"),
            "RELAIS_OUTPUT_LOG" => layer.output_log = given("RELAIS_OUTPUT_LOG"),
            "RELAIS_INSECURE_HTTP" => layer.insecure_http = given("RELAIS_INSECURE_HTTP"),
            "RELAIS_LOG_FORMAT" => layer.log_format = given("RELAIS_LOG_FORMAT"),
            _ => {}
        }
    }
    Ok(layer)
}

/// Returns whether the environment variable `name` is a setting of a node.
#[must_use]
pub fn is_variable(name: &str) -> bool {
    !layer([(name.to_owned(), "given".to_owned())]).is_ok_and(|layer| layer == Layer::default())
}

fn insert_labels(layer: &mut Layer, text: &str) -> Result<(), ConfigError> {
    let origin = Origin::Variable("RELAIS_LABELS");
    for pair in text.split(',').map(str::trim).filter(|pair| !pair.is_empty()) {
        let (key, value) = parse_label(pair)
            .map_err(|reason| ConfigError::invalid("label", pair, origin.clone(), &reason.to_string()))?;
        layer.labels.insert(key, RawSetting { text: value, origin: origin.clone() });
    }
    Ok(())
}
