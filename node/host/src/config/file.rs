//! Settings from the config file: TOML, with keys named like the flags. Unknown keys are errors.

use super::layer::{Layer, Origin, RawSetting};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use toml::de::{DeTable, DeValue};
use toml::{Spanned, Value};

/// No setting needs more than one level. The parser allows thousands, by dotted keys in inline tables.
const DEPTH_MAX: usize = 16;

/// The reason why a config file can't be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// It can't be read.
    #[error("can't read the config file {path}: {source}; pass a readable TOML file to --config", path = .path.display())]
    Unreadable {
        /// The value of `--config`.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// It is not valid TOML, or has an unknown key or a value of the wrong type.
    #[error("{path} line {line}: {reason}; correct or remove this line", path = .path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The number of the line, from 1.
        line: usize,
        /// The description of the error.
        reason: String,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Keys {
    name: Option<Spanned<String>>,
    data_dir: Option<Spanned<String>>,
    http: Option<Spanned<String>>,
    http_tls: Option<Spanned<String>>,
    listen: Option<Spanned<String>>,
    advertise: Option<Spanned<String>>,
    advertise_http: Option<Spanned<String>>,
    slots: Option<Spanned<Value>>,
    cpu: Option<Spanned<Value>>,
    memory: Option<Spanned<String>>,
    job_users: Option<Spanned<String>>,
    resources: Option<Spanned<String>>,
    images: Option<Spanned<String>>,
    container_runtime: Option<Spanned<String>>,
    container_options: Option<Spanned<String>>,
    container_mounts: Option<Spanned<String>>,
    pull_timeout: Option<Spanned<String>>,
    job_processes: Option<Spanned<Value>>,
    health_command: Option<Spanned<String>>,
    #[serde(default)]
    labels: BTreeMap<String, Spanned<Value>>,
    witness: Option<Spanned<bool>>,
    worker_only: Option<Spanned<bool>>,
    ephemeral: Option<Spanned<bool>>,
    join: Option<Spanned<String>>,
    token: Option<Spanned<String>>,
    min_free: Option<Spanned<String>>,
    stop_timeout: Option<Spanned<String>>,
    max_output: Option<Spanned<String>>,
    max_artifacts: Option<Spanned<String>>,
    output_log: Option<Spanned<String>>,
    insecure_http: Option<Spanned<bool>>,
    log_format: Option<Spanned<String>>,
}

/// Reads the file at `path`.
///
/// # Errors
/// If the file can't be read or is invalid.
pub(super) fn read(path: &Path) -> Result<Layer, FileError> {
    let bytes = std::fs::read(path).map_err(|source| FileError::Unreadable { path: path.to_owned(), source })?;
    let text = relais_protocol::text::decode(&bytes).map_err(|source| {
        let source = io::Error::new(io::ErrorKind::InvalidData, source);
        FileError::Unreadable { path: path.to_owned(), source }
    })?;
    parse(path, &text)
}

/// Parses the text of the file at `path`.
///
/// # Errors
/// If the text is invalid.
pub(super) fn parse(path: &Path, text: &str) -> Result<Layer, FileError> {
    let malformed = |start: usize, reason: String| FileError::Malformed {
        path: path.to_owned(),
        line: line_of(text, start),
        reason,
    };
    let of_parser = |error: toml::de::Error| {
        malformed(
            error.span().map_or(0, |span| span.start),
            relais_protocol::decode_error::reworded(error.message()).replace('\n', " "),
        )
    };
    let table = DeTable::parse(text).map_err(of_parser)?;
    if let Some((key, _)) = table.get_ref().iter().find(|(_, value)| is_deeper(value.get_ref(), DEPTH_MAX)) {
        return Err(malformed(key.span().start, format!("the value is nested deeper than {DEPTH_MAX} levels")));
    }
    let keys: Keys = toml::from_str(text).map_err(of_parser)?;
    let given = |value: String, start: usize| RawSetting {
        text: value,
        origin: Origin::Line(path.to_owned(), line_of(text, start)),
    };
    let string = |value: Option<Spanned<String>>| {
        value.map(|v| {
            let start = v.span().start;
            given(v.into_inner(), start)
        })
    };
    let switch = |value: Option<Spanned<bool>>| value.map(|v| given(v.get_ref().to_string(), v.span().start));
    // Numbers may have quotes, and labels may lack them. The label `1.10` stays as it is written.
    let scalar = |value: Spanned<Value>| {
        let written = match value.get_ref() {
            Value::String(string) => string.clone(),
            Value::Array(_) | Value::Table(_) => {
                let (path, line) = (path.to_owned(), line_of(text, value.span().start));
                let reason = "expected a single value; put a key in quotes if it has a dot".to_owned();
                return Err(FileError::Malformed { path, line, reason });
            }
            _ => text.get(value.span()).unwrap_or_default().to_owned(),
        };
        Ok(given(written, value.span().start))
    };
    let number = |value: Spanned<Value>| match value.get_ref() {
        Value::Integer(number) => Ok(given(number.to_string(), value.span().start)),
        Value::Float(number) => Ok(given(number.to_string(), value.span().start)),
        _ => scalar(value),
    };
    let labels = keys.labels.into_iter().map(|(key, value)| Ok((key, scalar(value)?)));
    Ok(Layer {
        name: string(keys.name),
        data_dir: string(keys.data_dir),
        http: string(keys.http),
        http_tls: string(keys.http_tls),
        listen: string(keys.listen),
        advertise: string(keys.advertise),
        advertise_http: string(keys.advertise_http),
        slots: keys.slots.map(number).transpose()?,
        cpu: keys.cpu.map(number).transpose()?,
        memory: string(keys.memory),
        job_users: string(keys.job_users),
        resources: string(keys.resources),
        images: string(keys.images),
        container_runtime: string(keys.container_runtime),
        container_options: string(keys.container_options),
        container_mounts: string(keys.container_mounts),
        pull_timeout: string(keys.pull_timeout),
        job_processes: keys.job_processes.map(number).transpose()?,
        health_command: string(keys.health_command),
        labels: labels.collect::<Result<_, FileError>>()?,
        witness: switch(keys.witness),
        worker_only: switch(keys.worker_only),
        ephemeral: switch(keys.ephemeral),
        join: string(keys.join),
        token: string(keys.token),
        min_free: string(keys.min_free),
        stop_timeout: string(keys.stop_timeout),
        max_output: string(keys.max_output),
        max_artifacts: string(keys.max_artifacts),
        output_log: string(keys.output_log),
        insecure_http: switch(keys.insecure_http),
        log_format: string(keys.log_format),
        exit_with_stdin: None,
    })
}

fn is_deeper(value: &DeValue<'_>, levels: usize) -> bool {
    let is_too_deep = |inner: &Spanned<DeValue<'_>>| levels == 0 || is_deeper(inner.get_ref(), levels - 1);
    match value {
        DeValue::Array(items) => items.iter().any(is_too_deep),
        DeValue::Table(entries) => entries.values().any(is_too_deep),
        _ => false,
    }
}

/// Returns the number of the line, from 1, that contains the byte at `offset`.
fn line_of(text: &str, offset: usize) -> usize {
    let before = text.as_bytes().iter().take(offset);
    1 + before.filter(|byte| **byte == b'\n').count()
}
