//! Reads job specs from a file or standard input: JSON, one JSON object per line (NDJSON), YAML or TOML.
//!
//! The whole input is parsed before anything is sent, so that a syntax error in the last line submits no jobs. The
//! fields of each job are checked by the server.

pub(crate) mod pitfalls;
mod toml;
pub(crate) mod tree;
pub(crate) mod yaml;

use crate::shared::failure::Failure;
use serde_json::value::RawValue;
use std::io::Read;
use std::path::Path;

const NO_JOB: &str = "no job found; expected {\"kind\": …, \"payload\": …}";

/// The job specs of an input, as JSON objects.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Input {
    /// A single job.
    One(String),
    /// A list of jobs, or several jobs.
    Many(Vec<String>),
}

/// The formats besides JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Format {
    Json,
    Yaml,
    Toml,
}

impl Input {
    /// Reads `path`, or standard input if `path` is `-`.
    ///
    /// # Errors
    /// If the input can't be read or is not valid.
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let from_stdin = path == Path::new("-");
        let name = if from_stdin { "standard input".to_owned() } else { path.display().to_string() };
        let mut bytes = Vec::new();
        let read = if from_stdin {
            std::io::stdin().lock().read_to_end(&mut bytes).map(drop)
        } else {
            std::fs::read(path).map(|whole| bytes = whole)
        };
        read.map_err(|error| Failure::Usage(format!("can't read {name}: {error}; pass a readable job file to -f")))?;
        let text = relais_protocol::text::decode(&bytes)
            .map_err(|error| Failure::Usage(format!("{name}: {error}; nothing was submitted")))?;
        let extension = path.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
        let input = Self::parse(&text, extension).map_err(|reason| Failure::Usage(format!("{name}: {reason}")))?;

        // The first test spares a long JSON file another pass.
        if !text.starts_with(['{', '[']) && Format::of(&text, extension) == Format::Yaml {
            pitfalls::check(&name.to_string(), &text).map_err(Failure::Usage)?;
        }
        Ok(input)
    }

    /// Returns all jobs.
    pub(crate) fn into_jobs(self) -> Vec<String> {
        match self {
            Self::One(job) => vec![job],
            Self::Many(jobs) => jobs,
        }
    }

    /// Parses the text of a file with this extension. JSON is recognised in all files.
    fn parse(text: &str, extension: &str) -> Result<Self, String> {
        let error = match json_values(text) {
            Ok(values) => return Self::from_json(text, &values),
            Err(error) => error,
        };
        let invalid = |format: &str, reason: String| format!("invalid {format}: {reason}; nothing was submitted");
        let (name, documents) = match Format::of(text, extension) {
            Format::Yaml => ("YAML", yaml::read(text)),
            Format::Toml => ("TOML", toml::read(text)),
            Format::Json => return Err(invalid("JSON", format!("{error}{}", comment_hint(text, &error)))),
        };
        Self::from_documents(&documents.map_err(|reason| invalid(name, reason))?)
    }

    fn from_json(text: &str, values: &[&RawValue]) -> Result<Self, String> {
        for (index, value) in values.iter().enumerate() {
            if !value.get().starts_with('{') {
                let start: String = value.get().chars().take(30).collect();
                return Err(format!(
                    "item {index} (counting from 0) is `{start}`, not a job spec; expected {{\"kind\": …, \"payload\": …}}"
                ));
            }
        }
        Self::new(values.iter().map(|value| value.get().to_owned()).collect(), is_array(text))
    }

    /// Returns the jobs of YAML or TOML documents. A document can be a list of jobs.
    fn from_documents(documents: &[std::rc::Rc<tree::Node>]) -> Result<Self, String> {
        let mut jobs = Vec::new();
        let mut has_list = false;
        for document in documents {
            let items = match &**document {
                tree::Node::List(items) => {
                    has_list = true;
                    items.as_slice()
                }
                _ => std::slice::from_ref(document),
            };
            for item in items {
                let index = jobs.len();
                jobs.push(item.to_job().map_err(|reason| format!("item {index} (counting from 0) is {reason}"))?);
            }
        }
        Self::new(jobs, has_list)
    }

    fn new(mut jobs: Vec<String>, is_list: bool) -> Result<Self, String> {
        match jobs.len() {
            0 => Err(NO_JOB.to_owned()),
            1 if !is_list => Ok(Self::One(jobs.remove(0))),
            _ => Ok(Self::Many(jobs)),
        }
    }
}

impl Format {
    /// Returns the format of a text that is not valid JSON.
    fn of(text: &str, extension: &str) -> Self {
        match extension.to_ascii_lowercase().as_str() {
            "yaml" | "yml" => return Self::Yaml,
            "toml" => return Self::Toml,
            _ => {}
        }
        let mut lines = text.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
        let line = lines.find(|line| !line.is_empty() && !line.starts_with("//")).unwrap_or_default();
        let is_name = |name: &str| name.chars().all(|c| c.is_alphanumeric() || "-_. \"'[]".contains(c));
        if line.starts_with('[') && line.ends_with(']') && is_name(line) {
            return Self::Toml;
        }
        if line.starts_with(['{', '[']) {
            return Self::Json;
        }
        if line.split_once('=').is_some_and(|(key, _)| is_name(key)) { Self::Toml } else { Self::Yaml }
    }
}

/// Returns advice if the JSON parser stopped at a comment.
fn comment_hint(text: &str, error: &serde_json::Error) -> &'static str {
    let line = text.lines().nth(error.line().saturating_sub(1)).unwrap_or_default();
    match line.as_bytes().get(error.column().saturating_sub(1)) {
        Some(b'/' | b'#') => "; JSON can't contain comments, so remove them or use YAML",
        _ => "",
    }
}

fn is_array(text: &str) -> bool {
    text.trim_start().starts_with('[')
}

/// Returns the items of a JSON array, or the values of a text with one or more JSON values.
fn json_values(text: &str) -> Result<Vec<&RawValue>, serde_json::Error> {
    if is_array(text) {
        return serde_json::from_str(text);
    }
    serde_json::Deserializer::from_str(text).into_iter::<&RawValue>().collect()
}

#[cfg(test)]
mod tests;
