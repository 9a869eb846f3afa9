//! `relais services set` and `update`: make the definition of a service from the options of a job, and its own.

use super::{Change, service_name};
use crate::shared::failure::Failure;
use crate::shared::unset::unset;
use crate::work::submit::work::Work;
use relais_client::Client;
use serde_json::{Map, Value, json};

/// The options of a job that an instance can't have.
const ONLY_OF_JOBS: &str = "priority timeout retries initial-interval backoff-coefficient maximum-interval jitter \
    non-retryable on-lost max-lost concurrency unique unique-for unique-scope on-conflict placement delay at expires-at \
    background name metadata notify array inputs max-failures share debounce debounce-delay debounce-max-wait";

fn for_service(option: clap::Arg) -> clap::Arg {
    match option.get_long() {
        Some(name) if ONLY_OF_JOBS.split(' ').any(|other| other == name) => option.hide(true),
        Some("slots") => option.help("The number of slots that each instance uses [default: none]"),
        Some("on-disconnect") => option.help(
            "With `continue`, an instance keeps running while its node is unreachable, so two copies may run at once \
                [default: stop]",
        ),
        Some("late") => option.help("Alert if an instance is unhealthy for this long [default: 1m]"),
        Some("file") => option.help("Upload a file or directory to the service's working directory. Can be repeated"),
        _ => option,
    }
}

#[derive(clap::Args)]
#[command(mut_args = for_service)]
pub(super) struct Set {
    #[command(flatten)]
    pub(super) change: Change,
    /// The number of instances, or `every` for one on each suitable node [default: 1]
    #[arg(long, value_name = "NUMBER|every")]
    count: Option<String>,
    /// The port that the service listens on
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Run the service on the same node as the named service
    #[arg(long, value_name = "SERVICE", value_parser = service_name)]
    with: Option<String>,
    /// Check health by requesting this path on the service's port; any status below 400 is healthy
    #[arg(long, value_name = "PATH", group = "probe")]
    health_http: Option<String>,
    /// Check health by opening a TCP connection to the service's port
    #[arg(long, group = "probe")]
    health_tcp: bool,
    /// Check health by running this shell command, which must succeed
    #[arg(long, value_name = "COMMAND", group = "probe")]
    health_command: Option<String>,
    /// Consider an instance healthy once it sends READY=1 to its NOTIFY_SOCKET, as with systemd
    #[arg(long, group = "probe")]
    health_notify: bool,
    /// The interval between health checks [default: 5s]
    #[arg(long, value_name = "DURATION")]
    health_every: Option<String>,
    /// The timeout for each health check [default: the check interval, but at least 1s and at most 5s]
    #[arg(long, value_name = "DURATION")]
    health_timeout: Option<String>,
    /// Replace an instance after this many consecutive failed checks [default: 3]
    #[arg(long, value_name = "NUMBER")]
    health_failures: Option<u16>,
    /// Give a new instance this much extra time to pass its first check
    #[arg(long, value_name = "DURATION")]
    health_start_period: Option<String>,
    /// How long a new instance must stay healthy before the deploy continues [default: 10s]
    #[arg(long, value_name = "DURATION")]
    healthy_for: Option<String>,
    #[command(flatten)]
    work: Work,
}

impl Set {
    pub(super) fn body(&self) -> Result<Value, Failure> {
        self.check_files()?;
        if !self.work.has_command() && !self.work.has_image() {
            let text = "nothing to run; specify a script, or a command after `--`. To define a service in a file, use `relais \
                apply FILE`";
            return Err(Failure::Usage(text.to_owned()));
        }
        if self.port.is_none() && (self.health_http.is_some() || self.health_tcp) {
            return Err(Failure::Usage("this health check requires --port".to_owned()));
        }
        let has_probe =
            self.health_http.is_some() || self.health_tcp || self.health_command.is_some() || self.health_notify;
        let body = self.given_with(self.work.read_one()?);
        if !has_probe && !body["health"].is_null() {
            let text =
                "health check options require one of --health-http, --health-tcp, --health-command or --health-notify";
            return Err(Failure::Usage(text.to_owned()));
        }
        Ok(body)
    }

    /// Without a command, the option would name a job file.
    fn check_files(&self) -> Result<(), Failure> {
        if self.work.has_files() && !self.work.has_command() {
            let text =
                "--file also requires a command after `--`. To define a service in a file, use `relais apply FILE`";
            return Err(Failure::Usage(text.to_owned()));
        }
        Ok(())
    }

    /// Returns the fields of the options that were given. A `null` would say that a value should go.
    fn given_with(&self, job: Value) -> Value {
        let health = members(json!({
            "http": self.health_http,
            "tcp": self.health_tcp.then_some(true),
            "command": self.health_command.as_deref().map(|line| ["sh", "-c", line]),
            "notify": self.health_notify.then_some(true),
            "every": self.health_every,
            "timeout": self.health_timeout,
            "failures": self.health_failures,
            "start_period": self.health_start_period,
        }));
        let own = members(json!({
            "count": self.count.as_ref().map(|count| count.parse::<u64>().map_or_else(|_| json!(count), Value::from)),
            "port": self.port,
            "with": self.with,
            "healthy_for": self.healthy_for,
            "health": (!health.is_empty()).then_some(health),
        }));

        let mut body = members(job);
        body.remove("kind");
        let payload = body.remove("payload").unwrap_or_default();
        body.into_iter().chain(members(payload)).chain(own).collect()
    }
}

/// Returns the members of an object that are not `null`.
fn members(object: Value) -> Map<String, Value> {
    let Value::Object(mut members) = object else { return Map::new() };
    members.retain(|_, value| !value.is_null());
    members
}

#[derive(clap::Args)]
pub(super) struct Update {
    /// Reset a field to its default, such as `health` or `env.DEBUG`. Can be repeated
    #[arg(long, value_name = "FIELD")]
    unset: Vec<String>,
    #[command(flatten)]
    pub(super) settings: Set,
}

impl Update {
    pub(super) async fn body(&self, client: &Client) -> Result<Value, Failure> {
        self.settings.check_files()?;
        let mut body = self.settings.given_with(self.settings.work.read_changes()?);
        if !self.unset.is_empty() {
            let before: Value = self.settings.change.name.get(client).await?.json()?;
            self.unset.iter().try_for_each(|field| unset("service", &mut body, &before, field))?;
        }

        if body == json!({}) {
            return Err(Failure::Usage(
                "nothing to change; pass any of the options that `relais services set` accepts".to_owned(),
            ));
        }
        Ok(body)
    }
}
