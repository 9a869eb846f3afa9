//! The options that describe an `exec` job, and the job spec that they make.
//!
//! Only the syntax of the values is checked here. The server checks the rest.

use crate::alerting::alerts::AlertOptions;
use crate::shared::args::label;
use crate::shared::definitions::secret_for;
use crate::shared::failure::Failure;
use crate::work::jobs::start_time::StartTime;
use relais_protocol::jobs::group::MEMBERS_MAX;
use relais_protocol::nodes::node::NODE_LABEL;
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
    /// The queue to use, which is created if it doesn't exist [default: default]
    #[arg(long)]
    queue: Option<String>,
    /// The priority, from 0 to 100; jobs with a higher priority start first
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u8).range(0..=100))]
    priority: Option<u8>,
    /// Stop an attempt if it runs for longer than this
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    timeout: Option<String>,
    /// The time between SIGTERM and SIGKILL when the job is cancelled or times out, or when its node stops [default: 5s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    grace: Option<String>,
    #[command(flatten)]
    retry: RetryOptions,
    /// What to do while the job's node is unreachable. `stop` kills the command when its lease ends, if other work could
    /// start in its place. `continue` always keeps the command running [default: stop]
    #[arg(long, value_name = "ACTION", value_parser = ["stop", "continue"])]
    on_disconnect: Option<String>,
    /// Set an environment variable for the command
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    env: Vec<(String, String)>,
    /// Set an environment variable to the value of a secret from `relais secrets`
    #[arg(long, value_name = "NAME=SECRET", value_parser = secret_for)]
    secret: Vec<(String, String)>,
    /// Like --secret, but set the variable to the path of an in-memory file that contains the value
    #[arg(long, value_name = "NAME=SECRET", value_parser = secret_for)]
    secret_file: Vec<(String, String)>,
    /// Add a label that you can use to find the job
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    label: Vec<(String, String)>,
    /// Run at most LIMIT jobs with this key at the same time [default LIMIT: 1]
    #[arg(long, value_name = "KEY[=LIMIT]", value_parser = concurrency)]
    concurrency: Option<(String, u32)>,
    /// If an unfinished job already has this key, return that job instead of creating a new one
    #[arg(long, value_name = "KEY")]
    unique: Option<String>,
    /// How long the job holds its --unique key [default: until it finishes]
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "unique")]
    unique_for: Option<String>,
    /// Whether the --unique key must be unique across the cluster or only within the queue [default: cluster]
    #[arg(long, value_name = "SCOPE", value_parser = ["cluster", "queue"], requires = "unique")]
    unique_scope: Option<String>,
    /// Assign the job to a fair-share group, such as a tenant; the queue starts jobs from each group in turn
    #[arg(long, value_name = "NAME")]
    share: Option<String>,
    /// Set a debounce key; the new job replaces any job in the same queue that has this key and hasn't started yet
    #[arg(long, value_name = "KEY", requires = "debounce_delay")]
    debounce: Option<String>,
    /// How long to delay the job, in case a newer job with the same --debounce key replaces it
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "debounce")]
    debounce_delay: Option<String>,
    /// The maximum total debounce delay, measured from when the first job was submitted
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "debounce")]
    debounce_max_wait: Option<String>,
    /// What to do if another job holds the --unique key: return that job, reject the new one, or replace the old one
    /// [default: return]
    #[arg(long, value_name = "ACTION", value_parser = ["return", "reject", "replace"], requires = "unique")]
    on_conflict: Option<String>,
    /// Run the job only on nodes with this label
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    require: Vec<(String, String)>,
    /// Run the job only on the node with this name
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// The number of slots that the job uses [default: 1]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..))]
    slots: Option<u16>,
    /// The number of cores to reserve for the job. This is also a hard limit on nodes that can enforce it
    #[arg(long, value_name = "CORES", value_parser = cores)]
    cpu: Option<f64>,
    /// Reserve this many units of a resource for the job, such as gpu=1 [default NUMBER: 1]
    #[arg(long, value_name = "NAME[=NUMBER]", value_parser = resource)]
    resource: Vec<(String, u32)>,
    /// Run the job in a container that uses this image. The node must allow the image. Omit the command to run the image's
    /// default command
    #[arg(long)]
    pub(super) image: Option<String>,
    /// Mount one of the node's directories or files inside the container; the node must allow the path. Can be repeated
    #[arg(long, value_name = "SOURCE[:TARGET][:ro]")]
    mount: Vec<String>,
    /// The size of /dev/shm in the container [default: 64MiB]
    #[arg(long, value_name = "SIZE", value_parser = size)]
    shm_size: Option<String>,
    /// The amount of memory to reserve for the job. The job is stopped if it uses more. `relais doctor` lists the nodes that
    /// can't enforce this limit
    #[arg(long, value_name = "SIZE", value_parser = size)]
    memory: Option<String>,
    /// Where to run the job: on the least loaded node (spread), on the most loaded node (pack), or once on each node (every).
    /// `every_or_fail` is like `every`, but reports a failure for each matching node that is down or drained
    #[arg(long, value_name = "STRATEGY", value_parser = ["spread", "pack", "every", "every_or_fail"])]
    placement: Option<String>,
    /// Delay the job's start by this long
    #[arg(long, value_name = "DURATION", value_parser = duration, conflicts_with = "at")]
    delay: Option<String>,
    /// Don't start the job before this time, such as `2026-11-23 02:00` or `02:00` in local time
    #[arg(long, value_name = "TIME")]
    at: Option<StartTime>,
    /// Let the job expire if it hasn't started by this time. Accepts the same formats as --at
    #[arg(long, value_name = "TIME")]
    expires_at: Option<StartTime>,
    /// The working directory [default: a new private directory]
    #[arg(long, value_name = "DIR")]
    cwd: Option<String>,
    /// Run the command as this user, which requires the node to run as root [default: the node's user]
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// The umask for files that the command creates, such as 022 [default: 077]
    #[arg(long, value_name = "MASK")]
    umask: Option<String>,
    /// What to do with background processes that are still running when the command exits [default: kill]
    #[arg(long, value_name = "ACTION", value_parser = ["kill", "keep"])]
    background: Option<String>,
    /// A display name for the job
    #[arg(long)]
    name: Option<String>,
    /// A JSON object to store with the job
    #[arg(long, value_name = "JSON", value_parser = object)]
    metadata: Option<Value>,
    /// Send a webhook to this URL when the job finishes
    #[arg(long, value_name = "URL")]
    notify: Option<String>,
    #[command(flatten)]
    pub(super) alert: AlertOptions,
    /// Create an array of jobs; each job receives its index in RELAIS_ARRAY_INDEX
    #[arg(long, value_name = "FIRST-LAST|COUNT", value_parser = array, group = "members")]
    array: Option<(u32, u32)>,
    /// Create an array with one job per line of this file; each job receives its line in RELAIS_ARRAY_INPUT
    #[arg(long, value_name = "FILE", group = "members")]
    inputs: Option<PathBuf>,
    /// Cancel the rest of the array if more than this many jobs fail
    #[arg(long, value_name = "NUMBER", requires = "members")]
    max_failures: Option<u32>,
    /// Send this file to the command's standard input; use `-` to forward piped input
    #[arg(long, value_name = "FILE")]
    stdin: Option<PathBuf>,
}

/// The options for further attempts.
#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
struct RetryOptions {
    /// How many times to retry a failed job [default: 0]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(0..=10_000))]
    retries: Option<u16>,
    /// How long to wait before the first retry [default: 1s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    initial_interval: Option<String>,
    /// Multiply the delay by this factor after each retry [default: 2]
    #[arg(long, value_name = "NUMBER")]
    backoff_coefficient: Option<f64>,
    /// The maximum delay between retries [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    maximum_interval: Option<String>,
    /// Wait for a random fraction of each retry delay (full), or for the whole delay (none) [default: full]
    #[arg(long, value_name = "KIND", value_parser = ["full", "none"])]
    jitter: Option<String>,
    /// Don't retry after this error, such as `exit:2` or `timeout`. Can be repeated
    #[arg(long, value_name = "ERROR")]
    non_retryable: Vec<String>,
    /// Whether to retry or fail the job if its node is lost while it is running [default: retry]
    #[arg(long, value_name = "ACTION", value_parser = ["retry", "fail"])]
    on_lost: Option<String>,
    /// Fail the job if more than this many attempts are lost to node failures [default: 3]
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
    let bytes = std::fs::read(path).map_err(|error| unusable(format!("{error}; pass a readable file to --inputs")))?;
    let text = relais_protocol::text::decode(&bytes).map_err(|error| unusable(error.to_string()))?;
    Ok(text.lines().map(str::to_owned).collect())
}

/// Reads the text for the command's standard input. UTF-8 arrives unchanged, and UTF-16 as UTF-8.
fn read_stdin_file(path: &Path) -> Result<String, Failure> {
    let unreadable = |error: std::io::Error| {
        Failure::Usage(format!("can't read {} for --stdin: {error}; specify a readable file", path.display()))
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
        let text = "the input for --stdin is larger than 1 MiB; save it to a file and have the job read that instead";
        return Err(Failure::Usage(text.to_owned()));
    }
    match String::from_utf8(bytes) {
        Ok(text) => Ok(text),
        Err(error) => relais_protocol::text::decode(error.as_bytes()).map(Cow::into_owned).map_err(|invalid| {
            Failure::Usage(format!(
                "the input for --stdin is not text ({}); upload it with --file and have the job read that instead",
                invalid.cause()
            ))
        }),
    }
}

/// Parses `KEY` or `KEY=LIMIT`. The text after the last `=` is a limit only if it is a number.
fn concurrency(text: &str) -> Result<(String, u32), String> {
    let with_limit = text.rsplit_once('=').and_then(|(key, limit)| Some((key.to_owned(), limit.parse().ok()?)));
    match with_limit.unwrap_or_else(|| (text.to_owned(), 1)) {
        (key, _) if key.is_empty() => Err("the key is missing; use KEY or KEY=LIMIT".to_owned()),
        (_, 0) => Err("a limit of 0 would prevent any job from running; use 1 or more".to_owned()),
        key_and_limit => Ok(key_and_limit),
    }
}

fn resource(text: &str) -> Result<(String, u32), String> {
    let (name, number) = text.split_once('=').unwrap_or((text, "1"));
    relais_protocol::nodes::units::check_name(name)?;
    let number = number
        .parse()
        .map_err(|_| "specify a number of units, such as gpu=2; the node chooses which units to assign")?;
    Ok((name.to_owned(), number))
}

fn object(text: &str) -> Result<Value, String> {
    match serde_json::from_str(text) {
        Ok(value @ Value::Object(_)) => Ok(value),
        _ => Err("not a JSON object; expected something like {\"ticket\": 7}".to_owned()),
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
    let number = |text: &str| text.parse::<u32>().map_err(|_| "not a valid array; use FIRST-LAST or COUNT".to_owned());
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
        _ => Err("not a valid pair; use NAME=VALUE".to_owned()),
    }
}
