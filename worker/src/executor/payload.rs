//! The payloads of the built-in job kinds, and their validation on submit.
//!
//! Validation only looks at the JSON. So a valid payload can still fail on a node, for example because a command or a
//! folder is missing there.

mod container;

pub use container::ContainerOptions;

use super::origin;
use relais_protocol::json_text::fields_of;
use relais_protocol::kind::JobKind;
use relais_protocol::time::parse_duration_ms;
use reqwest::Url;
use reqwest::header::{HeaderName, HeaderValue};
use serde_json::{Map, Value};

/// An error in a payload, with its position.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{pointer}: {message}")]
pub struct PayloadError {
    /// A JSON pointer into the job, such as `/payload/command/0`.
    pub pointer: String,
    /// The expected value.
    pub message: String,
}

/// The payload of an `exec` job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecPayload {
    /// The program and its arguments. If it is empty, the command of the image runs.
    pub command: Vec<String>,
    /// Additional environment variables.
    pub env: Vec<(String, String)>,
    /// The working folder. If there is none, the job gets a new private folder.
    pub cwd: Option<String>,
    /// The standard input.
    pub stdin: Option<String>,
    /// What happens to processes that the command leaves running.
    pub background: Background,
    /// The user that the command runs as; `None` for the one that the node chooses.
    pub user: Option<String>,
    /// The permissions that the command's new files don't get; `None` for all but those of their owner.
    pub umask: Option<u32>,
    /// The image of the container in which it runs, if any.
    pub image: Option<String>,
    /// What it asks of that container.
    pub container: ContainerOptions,
}

/// The variables of the command line that a job may set, although their names begin with `RELAIS_`.
pub const CLIENT_VARIABLES: [&str; 2] = ["RELAIS_ADDR", "RELAIS_TOKEN"];

/// What happens to the processes that a command leaves running when it ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Background {
    /// They are killed.
    #[default]
    Kill,
    /// They go on, and nothing controls them any more.
    Keep,
}

/// The payload of an `http` job.
#[derive(Debug, Clone)]
pub struct HttpPayload {
    /// The method; `GET` by default.
    pub method: reqwest::Method,
    /// The URL, with the scheme `http` or `https`.
    pub url: Url,
    /// The headers, in order.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// The body. A JSON text is sent without quotes, any other JSON value as JSON.
    pub body: Option<Body>,
    /// How the answer becomes the result of the job, if it does.
    pub result: Option<ResultForm>,
}

/// How the body of an answer is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResultForm {
    /// It must be JSON.
    Json,
    /// As one string.
    Text,
    /// As JSON if it is meant as such, and otherwise as a string.
    Detected,
}

/// The body of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Body {
    /// Sent without a default content type.
    Text(String),
    /// Sent with `Content-Type: application/json`, unless the headers set another type.
    Json(String),
}

/// The payload of a `noop` job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NoopPayload {
    /// How long each attempt takes.
    pub sleep_ms: u64,
    /// How many attempts fail before one succeeds.
    pub fail_times: u16,
}

const MISPLACED_SECRET: &str = "must be a string. Secrets can be used in `env`, `headers`, `stdin` and `url`, written as \
    {\"secret\": \"name\"} with the optional fields `prefix` and `file`";

fn invalid<T>(pointer: impl Into<String>, message: impl Into<String>) -> Result<T, PayloadError> {
    Err(PayloadError { pointer: pointer.into(), message: message.into() })
}

/// Escapes a key for use in a JSON pointer.
fn escaped(key: &str) -> String {
    key.replace('~', "~0").replace('/', "~1")
}

/// Returns how many bytes Linux takes in one argument, or in one variable with its name: 32 pages, with a final NUL.
#[must_use]
pub fn string_bytes_max() -> usize {
    let page = nix::unistd::sysconf(nix::unistd::SysconfVar::PAGE_SIZE).ok().flatten();
    page.map_or(4_096, |bytes| bytes as usize) * 32 - 1
}

/// Checks that the input of an array's job, as JSON text, fits into the variable that an `exec` job gets.
///
/// # Errors
/// Says what is wrong with it.
pub fn check_array_input(kind: JobKind, input: &str) -> Result<(), String> {
    // The program would get the quotes and escapes of such a text.
    if kind.runs_program() && input.starts_with('"') && serde_json::from_str::<String>(input).is_err() {
        return Err("is not valid Unicode; if it is a file name that is not UTF-8, rename that file".to_owned());
    }

    let room = string_bytes_max() - origin::INPUT.len() - 1;
    // Without its quotes and escapes, an input is never longer.
    if !kind.runs_program() || input.len() <= room {
        return Ok(());
    }
    fits(origin::input_text(input).len(), room, "a variable")
}

/// Parses the URL of a request.
///
/// # Errors
/// Says why it is no URL.
pub fn parse_url(text: &str) -> Result<Url, String> {
    // No name server knows a longer part, and the time to convert one to or from Punycode is the square of its length.
    const PART_CHARS_MAX: usize = 63;
    let rest = text.split_once(':').unwrap_or_default().1.trim_start_matches(['/', '\\', '\t', '\n', '\r']);
    let authority = rest.split(['/', '\\', '?', '#']).next().unwrap_or_default();
    let host = authority.rsplit('@').next().unwrap_or_default().trim_end();
    if host.split(['.', ':', '\u{3002}']).any(|part| part.chars().count() > PART_CHARS_MAX) {
        return Err(format!("part of its host name is longer than {PART_CHARS_MAX} characters"));
    }
    Url::parse(text).map_err(|error| error.to_string())
}

fn fits(bytes: usize, room: usize, what: &str) -> Result<(), String> {
    match bytes > room {
        true => Err(format!(
            "is too long ({bytes} bytes; Linux allows only {room} in {what}); pass the data through `stdin` or in a file"
        )),
        false => Ok(()),
    }
}

fn fields<'a>(payload: &'a Value, known: &[&str]) -> Result<&'a Map<String, Value>, PayloadError> {
    let Some(fields) = payload.as_object() else {
        return invalid("/payload", format!("must be an object with {}", known.join(", ")));
    };
    match fields.keys().find(|key| !known.contains(&key.as_str())) {
        Some(key) => invalid(
            format!("/payload/{}", escaped(key)),
            format!("is not a field of this job kind; the valid fields are {}", known.join(", ")),
        ),
        None => Ok(fields),
    }
}

fn text<'a>(value: &'a Value, pointer: &str) -> Result<&'a str, PayloadError> {
    match value.as_str() {
        Some(text) if text.contains('\0') => invalid(pointer, "must not contain a NUL character"),
        Some(text) => Ok(text),
        None if value.is_number() || value.is_boolean() => {
            invalid(pointer, format!("must be a string; write it in quotes: \"{value}\""))
        }
        None if value.get("secret").is_some() => invalid(pointer, MISPLACED_SECRET),
        None => invalid(pointer, "must be a string"),
    }
}

/// Returns a field unless it is missing or null.
fn optional<'a>(fields: &'a Map<String, Value>, key: &str) -> Option<&'a Value> {
    fields.get(key).filter(|value| !value.is_null())
}

/// Returns a field that is an object with string values.
fn string_map(fields: &Map<String, Value>, key: &str) -> Result<Vec<(String, String)>, PayloadError> {
    let Some(value) = optional(fields, key) else { return Ok(Vec::new()) };
    let Some(entries) = value.as_object() else {
        return invalid(format!("/payload/{key}"), "must be an object whose values are strings");
    };
    entries
        .iter()
        .map(|(name, value)| Ok((name.clone(), text(value, &format!("/payload/{key}/{}", escaped(name)))?.to_owned())))
        .collect()
}

impl ExecPayload {
    /// Parses and validates a payload.
    ///
    /// # Errors
    /// Returns the first error.
    pub fn parse(payload: &Value) -> Result<Self, PayloadError> {
        if payload.get("files").is_some() {
            return invalid("/payload/files", "belongs next to `payload`, not inside it");
        }
        let fields = fields(
            payload,
            &["command", "env", "cwd", "stdin", "background", "user", "umask", "image", "mounts", "shm_size"],
        )?;
        let has_command = optional(fields, "command").is_some_and(|words| !words.as_array().is_some_and(Vec::is_empty));
        let is_up_to_image = !has_command && optional(fields, "image").is_some();
        let command = if is_up_to_image { Vec::new() } else { Self::command(fields.get("command"))? };
        let env = string_map(fields, "env")?;
        for (key, value) in &env {
            let pointer = format!("/payload/env/{}", escaped(key));
            if key.is_empty() || key.contains(['=', '\0']) {
                return invalid(pointer, "is not a valid environment variable name");
            }
            if key.starts_with("RELAIS_") && !CLIENT_VARIABLES.contains(&key.as_str()) {
                return invalid(pointer, "is reserved; choose a name that does not start with RELAIS_");
            }
            if let Err(message) = fits(value.len(), string_bytes_max().saturating_sub(key.len() + 1), "a variable") {
                return invalid(pointer, message);
            }
        }
        let cwd = match optional(fields, "cwd") {
            Some(value) => {
                let cwd = text(value, "/payload/cwd")?;
                if !cwd.starts_with('/') {
                    return invalid("/payload/cwd", "must be an absolute path; omit it to use a private directory");
                }
                Some(cwd.to_owned())
            }
            None => None,
        };
        let stdin = match optional(fields, "stdin") {
            Some(Value::String(stdin)) => Some(stdin.clone()),
            Some(_) => return invalid("/payload/stdin", "must be a string"),
            None => None,
        };
        let background = match optional(fields, "background").map(Value::as_str) {
            None | Some(Some("kill")) => Background::Kill,
            Some(Some("keep")) => Background::Keep,
            Some(_) => return invalid("/payload/background", "must be `kill` or `keep`"),
        };
        let user = optional(fields, "user").map(|value| text(value, "/payload/user")).transpose()?;
        if user.is_some_and(|name| name.is_empty() || name.contains([':', '/']) || name.contains(char::is_control)) {
            return invalid("/payload/user", "must be a user name, such as `backup`");
        }
        let (stdin, user) = (stdin.filter(|text| !text.is_empty()), user.map(str::to_owned));
        let umask = optional(fields, "umask").map(Self::umask).transpose()?;
        let image = optional(fields, "image").map(Self::image).transpose()?;
        if image.is_some() && background == Background::Keep {
            return invalid(
                "/payload/background",
                "can't be `keep` with an image, because the container stops when the command exits",
            );
        }
        Ok(Self {
            command,
            env,
            cwd,
            stdin,
            background,
            user,
            umask,
            image,
            container: ContainerOptions::parse(fields)?,
        })
    }

    fn image(value: &Value) -> Result<String, PayloadError> {
        let name = text(value, "/payload/image")?;
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-/:@".contains(c);
        let is_valid =
            name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.len() <= 500 && name.chars().all(is_plain);
        // With `..`, a name could lead out of what a node's pattern allows.
        if !is_valid || name.contains("..") {
            return invalid("/payload/image", "must be an image name, such as docker.io/library/python:3.13");
        }
        Ok(name.to_owned())
    }

    fn umask(value: &Value) -> Result<u32, PayloadError> {
        let digits = value.as_str().filter(|text| (3..=4).contains(&text.len()) && !text.starts_with('+'));
        match digits.and_then(|digits| u32::from_str_radix(digits, 8).ok()) {
            Some(mask @ ..=0o777) => Ok(mask),
            _ => invalid("/payload/umask", "must be three octal digits in quotes, such as \"022\""),
        }
    }

    fn command(value: Option<&Value>) -> Result<Vec<String>, PayloadError> {
        let shape = "must be an array of strings, such as [\"python3\", \"report.py\"]";
        let Some(value) = value else {
            return invalid("/payload/command", format!("is required, and {shape}"));
        };
        let Some(items) = value.as_array() else {
            return invalid("/payload/command", format!("{shape}; for a shell command, use [\"sh\", \"-c\", \"…\"]"));
        };
        let command = items
            .iter()
            .enumerate()
            .map(|(index, item)| {
                let pointer = format!("/payload/command/{index}");
                let item = text(item, &pointer)?;
                fits(item.len(), string_bytes_max(), "an argument").or_else(|message| invalid(pointer, message))?;
                Ok(item.to_owned())
            })
            .collect::<Result<Vec<_>, _>>()?;
        match command.first().map(String::as_str) {
            None => invalid("/payload/command", "must name a program"),
            Some("") => invalid("/payload/command/0", "must name a program"),
            Some(_) => Ok(command),
        }
    }
}

impl HttpPayload {
    /// Parses and validates the JSON text of a payload. A JSON body is sent as it is written: a parsed number could lose
    /// digits.
    ///
    /// # Errors
    /// Returns the first error.
    pub fn parse_text(text: &str) -> Result<Self, PayloadError> {
        let Some(written) = fields_of(text) else { return Self::parse(&Value::Null) };

        // The tree of a body could take a hundred times the memory of its text.
        let mut fields = Map::new();
        let mut json_body = None;
        for (name, json) in written {
            if name == "body" {
                json_body = (json != "null" && !json.starts_with('"')).then_some(json);
            }
            if name != "body" || json_body.is_none() {
                fields.insert(name.into_owned(), serde_json::from_str(json).unwrap_or_default());
            }
        }

        let mut payload = Self::parse(&fields.into())?;
        if let Some(json) = json_body {
            payload.body = Some(Body::Json(json.to_owned()));
        }
        Ok(payload)
    }

    /// Parses and validates a payload.
    ///
    /// # Errors
    /// Returns the first error.
    pub fn parse(payload: &Value) -> Result<Self, PayloadError> {
        let fields = fields(payload, &["method", "url", "headers", "body", "result"])?;
        let method = match optional(fields, "method") {
            Some(value) => Self::method(text(value, "/payload/method")?)?,
            None => reqwest::Method::GET,
        };
        let Some(url) = fields.get("url") else {
            return invalid("/payload/url", "is required, and must be an http or https URL");
        };
        let url = Self::url(text(url, "/payload/url")?)?;
        let headers = string_map(fields, "headers")?
            .into_iter()
            .map(|(name, value)| Self::header(&name, &value))
            .collect::<Result<_, _>>()?;
        let body = optional(fields, "body").map(|value| match value {
            Value::String(text) => Body::Text(text.clone()),
            other => Body::Json(other.to_string()),
        });
        let result = match optional(fields, "result") {
            None | Some(Value::Bool(false)) => None,
            Some(Value::Bool(true)) => Some(ResultForm::Detected),
            Some(form) if form == "json" => Some(ResultForm::Json),
            Some(form) if form == "text" => Some(ResultForm::Text),
            Some(_) => return invalid("/payload/result", "must be `json`, `text`, true or false"),
        };
        Ok(Self { method, url, headers, body, result })
    }

    fn method(name: &str) -> Result<reqwest::Method, PayloadError> {
        let known = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];
        match reqwest::Method::from_bytes(name.as_bytes()) {
            Ok(method) if known.contains(&method.as_str()) => Ok(method),
            _ => invalid("/payload/method", format!("must be one of {}", known.join(", "))),
        }
    }

    fn url(text: &str) -> Result<Url, PayloadError> {
        match parse_url(text) {
            Ok(url) if matches!(url.scheme(), "http" | "https") && url.has_host() => Ok(url),
            Ok(_) => invalid("/payload/url", "must be an http or https URL"),
            Err(error) => invalid("/payload/url", format!("must be an http or https URL: {error}")),
        }
    }

    fn header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), PayloadError> {
        let pointer = format!("/payload/headers/{}", escaped(name));
        let Ok(header) = HeaderName::from_bytes(name.as_bytes()) else {
            return invalid(pointer, "is not a valid HTTP header name");
        };
        // `from_str` accepts only ASCII. Other text is sent as UTF-8.
        match HeaderValue::from_bytes(value.as_bytes()) {
            Ok(value) => Ok((header, value)),
            Err(_) => invalid(pointer, "contains a character that is not allowed in an HTTP header"),
        }
    }
}

impl NoopPayload {
    /// Parses and validates a payload. `null` means an empty object.
    ///
    /// # Errors
    /// Returns the first error.
    pub fn parse(payload: &Value) -> Result<Self, PayloadError> {
        if payload.is_null() {
            return Ok(Self { sleep_ms: 0, fail_times: 0 });
        }
        let fields = fields(payload, &["sleep", "fail_times"])?;
        let sleep_ms = match optional(fields, "sleep") {
            Some(value) => match parse_duration_ms(text(value, "/payload/sleep")?) {
                Ok(ms) => ms,
                Err(message) => return invalid("/payload/sleep", message),
            },
            None => 0,
        };
        let fail_times = match optional(fields, "fail_times") {
            Some(value) => match value.as_u64().and_then(|count| u16::try_from(count).ok()) {
                Some(count) => count,
                None => return invalid("/payload/fail_times", "must be a whole number from 0 to 65535"),
            },
            None => 0,
        };
        Ok(Self { sleep_ms, fail_times })
    }
}

#[cfg(test)]
mod tests;
