//! The options that describe an `exec` job, and the job spec that they make.
//!
//! Only the syntax of the values is checked here. The server checks the rest.

use super::start_time::StartTime;
use crate::alerts::AlertOptions;
use crate::args::label;
use crate::definitions::secret_for;
use crate::failure::Failure;
use relais_protocol::group::MEMBERS_MAX;
use relais_protocol::node::NODE_LABEL;
use relais_protocol::size::{bytes_text, parse_bytes, parse_cores};
use relais_protocol::time::{duration_text, parse_duration_ms};
use serde_json::{Map, Value, json};
use std::borrow::Cow;
use std::io::Read;
use std::path::{Path, PathBuf};

const MAX_STDIN_BYTES: u64 = 1 << 20;

/// The options of a job besides its command.
#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
#[group(id = "spec_flags", multiple = true)]
pub(crate) struct JobOptions {
    /// The queue, created on first use [default: default]
    #[arg(long)]
    queue: Option<String>,
    /// The priority, from 0 to 100; jobs with a higher priority start first
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u8).range(0..=100))]
    priority: Option<u8>,
    /// Stop each attempt after this time
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    timeout: Option<String>,
    /// The time between SIGTERM and SIGKILL when the job is cancelled, times out, or its node stops [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    grace: Option<String>,
    #[command(flatten)]
    retry: RetryOptions,
    /// What the command does while its node is unreachable: it pauses, and is killed if another node takes it over
    /// (stop), or it keeps running (continue) [default: stop]
    #[arg(long, value_name = "ACTION", value_parser = ["stop", "continue"])]
    on_disconnect: Option<String>,
    /// Set an environment variable of the command
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    env: Vec<(String, String)>,
    /// Set an environment variable to the value of a secret from `relais secrets`
    #[arg(long, value_name = "NAME=SECRET", value_parser = secret_for)]
    secret: Vec<(String, String)>,
    /// Like --secret, but the variable has the path of a file in memory with the value
    #[arg(long, value_name = "NAME=SECRET", value_parser = secret_for)]
    secret_file: Vec<(String, String)>,
    /// Add a label, by which you can find the job
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    label: Vec<(String, String)>,
    /// Run at most LIMIT jobs with this key at the same time [default LIMIT: 1]
    #[arg(long, value_name = "KEY[=LIMIT]", value_parser = concurrency)]
    concurrency: Option<(String, u32)>,
    /// If a job with this key has not ended yet, return that job instead of creating one
    #[arg(long, value_name = "KEY")]
    unique: Option<String>,
    /// How long the job holds its --unique key [default: until it has ended]
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "unique")]
    unique_for: Option<String>,
    /// Which jobs count for the --unique key: those of all queues, or of the same queue [default: cluster]
    #[arg(long, value_name = "SCOPE", value_parser = ["cluster", "queue"], requires = "unique")]
    unique_scope: Option<String>,
    /// Take turns with the other shares of the queue, such as other tenants
    #[arg(long, value_name = "NAME")]
    share: Option<String>,
    /// Replace the job with this key in the queue, unless that has begun
    #[arg(long, value_name = "KEY", requires = "debounce_delay")]
    debounce: Option<String>,
    /// How long the job waits for a newer one with its --debounce key
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "debounce")]
    debounce_delay: Option<String>,
    /// The longest wait, counted from the first of the replaced jobs
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "debounce")]
    debounce_max_wait: Option<String>,
    /// If another job has the --unique key: return that job, reject the new one, or replace the old one
    /// [default: return]
    #[arg(long, value_name = "ACTION", value_parser = ["return", "reject", "replace"], requires = "unique")]
    on_conflict: Option<String>,
    /// Run the job only on nodes with this label
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    require: Vec<(String, String)>,
    /// Run the job only on the node with this name
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// The number of slots that the job takes [default: 1]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..))]
    slots: Option<u16>,
    /// The number of cores to reserve for the job. It can't use more, unless its node can't enforce that
    #[arg(long, value_name = "CORES", value_parser = cores)]
    cpu: Option<f64>,
    /// Give the job so many units of a counted resource, such as gpu=1 [default NUMBER: 1]
    #[arg(long, value_name = "NAME[=NUMBER]", value_parser = resource)]
    resource: Vec<(String, u32)>,
    /// Run the command in a container of this image. Without a command, that of the image runs. The node must allow the image
    #[arg(long)]
    pub(super) image: Option<String>,
    /// A folder or file of the node that the container sees. The node must allow it. Can be repeated
    #[arg(long, value_name = "SOURCE[:TARGET][:ro]")]
    mount: Vec<String>,
    /// The size of /dev/shm in the container [default: 64MiB]
    #[arg(long, value_name = "SIZE", value_parser = size)]
    shm_size: Option<String>,
    /// The amount of memory to reserve for the job. If it uses more, it is stopped. Some nodes can't enforce that, so
    /// there it may take more; `relais doctor` lists them
    #[arg(long, value_name = "SIZE", value_parser = size)]
    memory: Option<String>,
    /// Where to run the job: on the least loaded node (spread), the most loaded one (pack), or once on each node
    /// (every). With every_or_fail, a matching node that is down or drained is a failure
    #[arg(long, value_name = "STRATEGY", value_parser = ["spread", "pack", "every", "every_or_fail"])]
    placement: Option<String>,
    /// Wait this long before the job may start
    #[arg(long, value_name = "DURATION", value_parser = duration, conflicts_with = "at")]
    delay: Option<String>,
    /// Do not start the job before this time, like `2026-11-23 02:00` or `02:00` in local time
    #[arg(long, value_name = "TIME")]
    at: Option<StartTime>,
    /// Give the job up if it has not started by this time, written as for --at
    #[arg(long, value_name = "TIME")]
    expires_at: Option<StartTime>,
    /// The working directory [default: a new private directory]
    #[arg(long, value_name = "FOLDER")]
    cwd: Option<String>,
    /// The user that the command runs as. The node must run as root [default: the user of the node]
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// The permissions that the command's new files don't get, like 022 [default: 077]
    #[arg(long, value_name = "MASK")]
    umask: Option<String>,
    /// What becomes of processes that the command leaves running [default: kill]
    #[arg(long, value_name = "ACTION", value_parser = ["kill", "keep"])]
    background: Option<String>,
    /// A name for people
    #[arg(long)]
    name: Option<String>,
    /// A JSON object to store with the job
    #[arg(long, value_name = "JSON", value_parser = object)]
    metadata: Option<Value>,
    /// Send a webhook to this URL when the job has ended
    #[arg(long, value_name = "URL")]
    notify: Option<String>,
    #[command(flatten)]
    pub(super) alert: AlertOptions,
    /// Create an array of jobs; each gets its number in RELAIS_ARRAY_INDEX
    #[arg(long, value_name = "FIRST-LAST|COUNT", value_parser = array, group = "members")]
    array: Option<(u32, u32)>,
    /// Create an array with a job for each line of this file; each gets its line in RELAIS_ARRAY_INPUT
    #[arg(long, value_name = "FILE", group = "members")]
    inputs: Option<PathBuf>,
    /// Cancel the rest of the array after more failures than this
    #[arg(long, value_name = "NUMBER", requires = "members")]
    max_failures: Option<u32>,
    /// File for the command's standard input; `-` passes on what is piped into this program
    #[arg(long, value_name = "FILE")]
    stdin: Option<PathBuf>,
}

/// The options for further attempts.
#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
struct RetryOptions {
    /// How often a failed job is tried again [default: 0]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(0..=10_000))]
    retries: Option<u16>,
    /// How long to wait before the first retry [default: 1s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    initial_interval: Option<String>,
    /// The factor by which each wait is longer than the last one [default: 2]
    #[arg(long, value_name = "NUMBER")]
    backoff_coefficient: Option<f64>,
    /// The longest wait before a retry [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    maximum_interval: Option<String>,
    /// Wait for a random part of that time (full), or for all of it (none) [default: full]
    #[arg(long, value_name = "KIND", value_parser = ["full", "none"])]
    jitter: Option<String>,
    /// An error after which the job is not tried again, like `exit:2` or `timeout`. Can be repeated
    #[arg(long, value_name = "ERROR")]
    non_retryable: Vec<String>,
    /// What to do if the node of the running job is lost: run it again (retry), or let it fail [default: retry]
    #[arg(long, value_name = "ACTION", value_parser = ["retry", "fail"])]
    on_lost: Option<String>,
    /// Let the job fail if more attempts than this are lost [default: 3]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(0..=10_000))]
    max_lost: Option<u16>,
}

impl RetryOptions {
    fn to_json(&self) -> Map<String, Value> {
        let mut retry = Map::new();
        put(&mut retry, "max_attempts", self.retries.map(|count| u32::from(count) + 1));
        put(&mut retry, "initial_interval", self.initial_interval.as_deref());
        put(&mut retry, "backoff_coefficient", self.backoff_coefficient);
        put(&mut retry, "maximum_interval", self.maximum_interval.as_deref());
        put(&mut retry, "jitter", self.jitter.as_deref());
        put(&mut retry, "non_retryable", (!self.non_retryable.is_empty()).then(|| self.non_retryable.clone()));
        put(&mut retry, "on_lost", self.on_lost.as_deref());
        put(&mut retry, "max_lost", self.max_lost);
        retry
    }
}

impl JobOptions {
    /// Returns how a local time for `--at` was understood.
    pub(super) fn start_time(&self) -> Option<&str> {
        self.at.as_ref()?.understood.as_deref()
    }

    /// Returns true if the command gets this program's standard input.
    pub(super) fn reads_stdin(&self) -> bool {
        self.stdin.as_deref() == Some(Path::new("-"))
    }

    /// Returns the job spec for `command`.
    ///
    /// # Errors
    /// If the file for standard input can't be read, is longer than 1 MiB, or is not UTF-8 text. If the file with inputs
    /// can't be read.
    pub(crate) fn to_json(&self, command: &[String]) -> Result<Value, Failure> {
        let mut payload = Map::new();
        payload.insert("command".to_owned(), json!(command));
        let mut env: Map<String, Value> = self.env.iter().map(|(name, value)| (name.clone(), json!(value))).collect();
        env.extend(self.secret.iter().map(|(name, secret)| (name.clone(), json!({ "secret": secret }))));
        env.extend(
            self.secret_file.iter().map(|(name, secret)| (name.clone(), json!({ "secret": secret, "file": true }))),
        );
        put_object(&mut payload, "env", env);
        put(&mut payload, "cwd", self.cwd.as_deref());
        put(&mut payload, "user", self.user.as_deref());
        put(&mut payload, "image", self.image.as_deref());
        put(&mut payload, "mounts", (!self.mount.is_empty()).then(|| self.mount.clone()));
        put(&mut payload, "shm_size", self.shm_size.as_deref());
        put(&mut payload, "umask", self.umask.as_deref());
        put(&mut payload, "background", self.background.as_deref());
        if let Some(path) = &self.stdin {
            payload.insert("stdin".to_owned(), Value::String(read_stdin_file(path)?));
        }
        let mut job = Map::new();
        job.insert("kind".to_owned(), json!("exec"));
        job.insert("payload".to_owned(), Value::Object(payload));
        put(&mut job, "name", self.name.as_deref());
        put(&mut job, "queue", self.queue.as_deref());
        put(&mut job, "priority", self.priority);
        put(&mut job, "timeout", self.timeout.as_deref());
        put(&mut job, "grace", self.grace.as_deref());
        put(&mut job, "delay", self.delay.as_deref());
        put(&mut job, "run_at", self.at.as_ref().map(|time| time.text.as_str()));
        put(&mut job, "expires_at", self.expires_at.as_ref().map(|time| time.text.as_str()));
        put(&mut job, "on_disconnect", self.on_disconnect.as_deref());
        put(&mut job, "metadata", self.metadata.clone());
        put(&mut job, "notify", self.notify.as_ref().map(|url| json!({ "webhook": { "url": url } })));
        put_pairs(&mut job, "labels", &self.label);
        let concurrency = self.concurrency.as_ref().map(|(key, limit)| json!({ "key": key, "limit": limit }));
        put(&mut job, "concurrency", concurrency);
        put(&mut job, "share", self.share.as_deref());
        if let Some(key) = &self.debounce {
            job.insert(
                "debounce".to_owned(),
                json!({"key": key, "delay": self.debounce_delay, "max_wait": self.debounce_max_wait}),
            );
        }
        if let Some(key) = &self.unique {
            let mut unique = Map::from_iter([("key".to_owned(), json!(key))]);
            put(&mut unique, "for", self.unique_for.as_deref());
            put(&mut unique, "scope", self.unique_scope.as_deref());
            put(&mut unique, "on_conflict", self.on_conflict.as_deref());
            job.insert("unique".to_owned(), Value::Object(unique));
        }
        let mut array = Map::new();
        if let Some((first, count)) = self.array {
            array.extend([("count".to_owned(), json!(count)), ("first".to_owned(), json!(first))]);
        }
        put(&mut array, "inputs", self.inputs.as_deref().map(read_inputs).transpose()?);
        put(&mut array, "max_failures", self.max_failures);
        put_object(&mut job, "array", array);
        put_object(&mut job, "retry", self.retry.to_json());
        let mut requires = Map::new();
        put(&mut requires, "slots", self.slots);
        put(&mut requires, "cpu", self.cpu);
        put(&mut requires, "memory", self.memory.as_deref());
        let node = self.node.iter().map(|name| (NODE_LABEL.to_owned(), name.clone()));
        put_pairs(&mut requires, "labels", &self.require.iter().cloned().chain(node).collect::<Vec<_>>());
        put_object(
            &mut requires,
            "resources",
            self.resource.iter().map(|(name, n)| (name.clone(), json!(n))).collect(),
        );
        put_object(&mut job, "requires", requires);
        put(&mut job, "placement", self.placement.as_deref());
        let mut job = Value::Object(job);
        self.alert.add_to(&mut job);
        Ok(job)
    }
}

fn put(object: &mut Map<String, Value>, key: &str, value: Option<impl Into<Value>>) {
    if let Some(value) = value {
        object.insert(key.to_owned(), value.into());
    }
}

/// Adds an object unless it is empty.
fn put_object(object: &mut Map<String, Value>, key: &str, value: Map<String, Value>) {
    put(object, key, (!value.is_empty()).then_some(value));
}

fn put_pairs(object: &mut Map<String, Value>, key: &str, pairs: &[(String, String)]) {
    put_object(object, key, pairs.iter().map(|(k, v)| (k.clone(), json!(v))).collect());
}

/// Reads the inputs of an array: the lines of a file.
fn read_inputs(path: &Path) -> Result<Vec<String>, Failure> {
    let unusable = |reason: String| Failure::Usage(format!("can't use {} for --inputs: {reason}", path.display()));
    let bytes = std::fs::read(path).map_err(|error| unusable(format!("{error}; give --inputs a readable file")))?;
    let text = relais_protocol::text::decode(&bytes).map_err(|error| unusable(error.to_string()))?;
    Ok(text.lines().map(str::to_owned).collect())
}

/// Reads the text for the command's standard input. UTF-8 arrives unchanged, and UTF-16 as UTF-8.
fn read_stdin_file(path: &Path) -> Result<String, Failure> {
    let unreadable = |error: std::io::Error| {
        Failure::Usage(format!("can't read {} for --stdin: {error}; give --stdin a readable file", path.display()))
    };
    let mut bytes = Vec::new();
    let limit = MAX_STDIN_BYTES + 1;
    if path == Path::new("-") {
        std::io::stdin().lock().take(limit).read_to_end(&mut bytes).map_err(unreadable)?;
    } else {
        let file = std::fs::File::open(path).map_err(unreadable)?;
        file.take(limit).read_to_end(&mut bytes).map_err(unreadable)?;
    }
    if bytes.len() as u64 > MAX_STDIN_BYTES {
        let text = "the standard input is longer than 1 MiB; store it in a file and let the job read that";
        return Err(Failure::Usage(text.to_owned()));
    }
    match String::from_utf8(bytes) {
        Ok(text) => Ok(text),
        Err(error) => relais_protocol::text::decode(error.as_bytes()).map(Cow::into_owned).map_err(|_| {
            Failure::Usage(
                "the standard input is not text; send it as a file with --file, and let the job read that".to_owned(),
            )
        }),
    }
}

/// Parses `KEY` or `KEY=LIMIT`. The text after the last `=` is a limit only if it is a number.
fn concurrency(text: &str) -> Result<(String, u32), String> {
    let with_limit = text.rsplit_once('=').and_then(|(key, limit)| Some((key.to_owned(), limit.parse().ok()?)));
    match with_limit.unwrap_or_else(|| (text.to_owned(), 1)) {
        (key, _) if key.is_empty() => Err("the key is missing; write KEY or KEY=LIMIT".to_owned()),
        (_, 0) => Err("with a limit of 0 no job could run; give 1 or more".to_owned()),
        key_and_limit => Ok(key_and_limit),
    }
}

fn resource(text: &str) -> Result<(String, u32), String> {
    let (name, number) = text.split_once('=').unwrap_or((text, "1"));
    relais_protocol::units::check_name(name)?;
    let number = number.parse().map_err(|_| "a job asks for a number of units, like gpu=2; the node chooses which")?;
    Ok((name.to_owned(), number))
}

fn object(text: &str) -> Result<Value, String> {
    match serde_json::from_str(text) {
        Ok(value @ Value::Object(_)) => Ok(value),
        _ => Err("not a JSON object; write it like {\"ticket\": 7}".to_owned()),
    }
}

fn cores(text: &str) -> Result<f64, String> {
    parse_cores(text).map(|millis| f64::from(millis) / 1_000.0)
}

fn size(text: &str) -> Result<String, String> {
    parse_bytes(text).map(bytes_text)
}

/// Parses `FIRST-LAST`, both inclusive, or `COUNT`, which starts at 0. Returns the first number and the count.
fn array(text: &str) -> Result<(u32, u32), String> {
    let number =
        |text: &str| text.parse::<u32>().map_err(|_| "not a valid array; write FIRST-LAST or COUNT".to_owned());
    let (first, count) = match text.split_once('-') {
        Some((first, last)) => {
            let (first, last) = (number(first)?, number(last)?);
            (first, last.checked_sub(first).map_or(0, |more| more.saturating_add(1)))
        }
        None => (0, number(text)?),
    };
    if (1..=MEMBERS_MAX).contains(&count) {
        Ok((first, count))
    } else {
        Err(format!("an array can have 1 to {MEMBERS_MAX} jobs"))
    }
}

fn duration(text: &str) -> Result<String, String> {
    parse_duration_ms(text).map(duration_text)
}

fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("not a valid pair; write NAME=VALUE".to_owned()),
    }
}
