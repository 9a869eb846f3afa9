//! `relais queues`: lists and configures queues.

use crate::shared::args::{ClientOptions, duration};
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::humanize::{format_ms, joined_or, or_dash};
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use relais_client::{Client, Request, Response, types};
use relais_protocol::time::duration_text;
use serde_json::{Map, Value, json};
use std::time::Duration;

const PATH: &str = "/v1/queues";
const SETTINGS: [&str; 12] = [
    "concurrency",
    "rate",
    "share_concurrency",
    "share_rate",
    "weight",
    "retention_age",
    "retention_count",
    "alert_to",
    "alert_late",
    "user",
    "trusted",
    "service_slots",
];
const COLUMNS: [&str; 9] = ["QUEUE", "STATE", "QUEUED", "RUNNING", "DELAYED", "OLDEST", "LIMIT", "RATE", "WEIGHT"];
const TEAM_COLUMNS: [&str; 2] = ["USER", "SERVICE SLOTS"];

/// List and configure queues
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  relais queues
  relais queues set reports concurrency=4 rate=100/1s weight=2
  relais queues set reports concurrency=none
  relais queues pause reports
  relais queues purge reports")]
pub(crate) struct Queues {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    options: ClientOptions,
}

#[derive(clap::Subcommand)]
enum Command {
    /// List the queues
    #[command(after_help = "Example:\n  relais queues list -o json")]
    List,
    /// Show a queue's statistics and settings
    #[command(after_help = "Example:\n  relais queues show reports -o json")]
    Show {
        /// The name of the queue
        name: String,
    },
    /// Change some of a queue's settings, leaving the rest unchanged
    #[command(after_help = "\
Settings (the value `none` removes a limit):
  concurrency=N             run at most N jobs at a time across the cluster
  rate=N/DURATION           start at most N jobs in any period of this length
  share_concurrency=N       like concurrency, but for each --share separately
  share_rate=N/DURATION     like rate, but for each --share separately
  weight=N                  relative share of the slots when several queues are busy, 1 to 1000
  retention_age=DURATION    delete finished jobs after this long
  retention_count=N         keep only the newest N finished jobs
  alert_to=CHANNEL,...      alert these channels when a job or schedule in the queue fails
  alert_late=DURATION       also alert if a job hasn't succeeded within this time
  user=USER                 run the queue's jobs as this user; no other queue can use that user
  trusted=true              let jobs run on nodes without isolation, even with isolation=required
  service_slots=N           limit services to N slots; each instance counts as at least one slot

A queue admin can lower the limits that a cluster admin has set, but can't exceed them. Only a
cluster admin can change weight, user, trusted or service_slots.

Examples:
  relais queues set reports concurrency=4 rate=100/1s weight=2
  relais queues set reports rate=none")]
    Set {
        /// The name of the queue, which doesn't have to exist yet
        name: String,
        /// The settings to change
        #[arg(required = true, value_name = "KEY=VALUE")]
        settings: Vec<String>,
    },
    /// Pause queues so that no new jobs start; running jobs continue
    #[command(
        after_help = "Examples:\n  relais queues pause reports\n  relais queues pause reports --share acme --for 5m"
    )]
    Pause {
        /// Pause only the jobs with this share, such as one customer's
        #[arg(long, value_name = "NAME", requires = "time")]
        share: Option<String>,
        /// How long to pause the share
        #[arg(long = "for", value_name = "DURATION", value_parser = duration, requires = "share")]
        time: Option<Duration>,
        /// The names of the queues
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Resume paused queues
    #[command(after_help = "Example:\n  relais queues resume reports")]
    Resume {
        /// End the pause of this share instead
        #[arg(long, value_name = "NAME")]
        share: Option<String>,
        /// The names of the queues
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Cancel every job that is still waiting to start in these queues
    #[command(after_help = "Example:\n  relais queues purge reports")]
    Purge {
        /// The names of the queues
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Delete an empty queue and its settings
    #[command(after_help = "Example:\n  relais queues delete reports")]
    Delete {
        /// The name of the queue
        name: String,
    },
}

impl Queues {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let client = self.options.client()?;
        match self.command.unwrap_or(Command::List) {
            Command::List => list(printer, &client).await?,
            Command::Show { name } => {
                print_queue(printer, &client.send(&Request::get(format!("{PATH}/{}", check_name(&name)?))).await?)?;
            }
            Command::Set { name, settings } => set(printer, &client, &name, &settings).await?,
            Command::Pause { names, share, time } => {
                let time = time.map(|time| duration_text(time.as_millis() as u64));
                let (body, done) = match share.zip(time) {
                    Some((share, time)) => {
                        (json!({"share": share, "for": time}), format!("holds back share {share} for {time}"))
                    }
                    None => (json!({}), "is paused".to_owned()),
                };
                for_each(printer, &client, &names, "pause", &body, |_| done.clone()).await?;
            }
            Command::Resume { names, share } => {
                let (body, done) = match share {
                    Some(share) => (json!({"share": share}), format!("no longer holds back share {share}")),
                    None => (json!({}), "was resumed".to_owned()),
                };
                for_each(printer, &client, &names, "resume", &body, |_| done.clone()).await?;
            }
            Command::Purge { names } => {
                let describe = |body: &Value| match body["cancelled"].as_u64() {
                    Some(1) => "was purged; 1 job was cancelled".to_owned(),
                    count => format!("was purged; {} jobs were cancelled", count.unwrap_or(0)),
                };
                for_each(printer, &client, &names, "purge", &json!({}), describe).await?;
            }
            Command::Delete { name } => {
                client.send(&Request::delete(format!("{PATH}/{}", check_name(&name)?))).await?;
                match printer.format {
                    Format::Table => printer.line(&format!("queue {name} was deleted"))?,
                    Format::Quiet => printer.line(&name)?,
                    Format::Json | Format::Jsonl => {}
                }
            }
        }
        Ok(0)
    }
}

async fn list(printer: Printer, client: &Client) -> Result<(), Failure> {
    let response = client.send(&Request::get(PATH)).await?;
    let name = |queue: &types::Queue| one_line(&queue.name);
    printer.list(&response, "queues", name, |queues| table(printer, queues).print())
}

/// Creates the table of queues.
pub(crate) fn table(printer: Printer, queues: &[types::Queue]) -> Table {
    let has_teams = queues.iter().any(|queue| queue.user.is_some() || queue.service_slots.is_some());
    let has_ceilings = queues.iter().any(|queue| queue.ceiling.is_some());
    let more = if has_teams { &TEAM_COLUMNS[..] } else { &[] };
    let last = if has_ceilings { &["CEILING"][..] } else { &[] };

    let mut table = Table::new(printer, &[&COLUMNS[..], more, last].concat());
    for queue in queues {
        let of_team = [or_dash(queue.user.as_deref()), or_dash(queue.service_slots)];
        let ceiling = has_ceilings.then(|| or_dash(queue.ceiling.as_ref().map(ceiling_text)));
        table.row(cells(queue).into_iter().chain(of_team.into_iter().take(more.len())).chain(ceiling));
    }
    table
}

/// Returns the limits of the cluster's admin, as `relais queues set` takes them.
fn ceiling_text(ceiling: &types::Ceiling) -> String {
    let rate_text = |rate: &types::ShareRate| format!("{}/{}", rate.count, rate.per);
    let per_share = ceiling.per_share.clone().unwrap_or_default();
    let limits = [
        ("concurrency", ceiling.concurrency.map(|most| most.to_string())),
        ("rate", ceiling.rate.as_ref().map(rate_text)),
        ("share_concurrency", per_share.concurrency.map(|most| most.to_string())),
        ("share_rate", per_share.rate.as_ref().map(rate_text)),
        ("retention_age", ceiling.retention.age.clone()),
        ("retention_count", ceiling.retention.count.map(|most| most.to_string())),
    ];
    let set: Vec<String> = limits.into_iter().filter_map(|(key, value)| Some(format!("{key}={}", value?))).collect();
    joined_or(&set, "none")
}

fn with_limit_of_shares<T: std::fmt::Display>(of_queue: Option<T>, of_share: Option<T>) -> String {
    match (of_queue, of_share) {
        (Some(of_queue), Some(of_share)) => format!("{of_queue}, {of_share} per share"),
        (None, Some(of_share)) => format!("{of_share} per share"),
        (of_queue, None) => or_dash(of_queue),
    }
}

fn cells(queue: &types::Queue) -> [String; COLUMNS.len()] {
    let per_share = queue.per_share.clone().unwrap_or_default();
    let state = match (queue.paused, queue.held_by.as_deref()) {
        (true, _) => "paused",
        (false, Some("concurrency")) => "at its limit",
        (false, Some("rate")) => "at its rate limit",
        (false, _) => "open",
    };
    [
        queue.name.clone(),
        state.to_owned(),
        queue.queued.to_string(),
        queue.running.to_string(),
        (queue.scheduled + queue.retrying).to_string(),
        or_dash(queue.oldest_age_ms.map(|ms| format_ms(ms, true))),
        with_limit_of_shares(queue.concurrency, per_share.concurrency),
        with_limit_of_shares(
            queue.rate.as_ref().map(|rate| format!("{}/{}", rate.count, rate.per)),
            per_share.rate.map(|rate| format!("{}/{}", rate.count, rate.per)),
        ),
        queue.weight.to_string(),
    ]
}

/// Posts `/v1/queues/NAME:action` for each queue and prints the results.
async fn for_each(
    printer: Printer,
    client: &Client,
    names: &[String],
    action: &str,
    body: &Value,
    describe: impl Fn(&Value) -> String,
) -> Result<(), Failure> {
    for name in names {
        let path = format!("{PATH}/{}:{action}", check_name(name)?);
        let response = client.send(&Request::post(path, body.to_string())).await?;
        match printer.format {
            Format::Json | Format::Jsonl => printer.json(&response)?,
            Format::Quiet => printer.line(name)?,
            Format::Table => printer.line(&format!("queue {name} {}", describe(&response.json()?)))?,
        }
        print_warnings(printer, &response)?;
    }
    Ok(())
}

fn print_warnings(printer: Printer, response: &Response) -> Result<(), Failure> {
    let body: Value = response.json()?;
    for detail in body["warnings"].as_array().into_iter().flatten().filter_map(|each| each["detail"].as_str()) {
        printer.error_bytes(format!("relais: warning: {}\n", one_line(detail)).as_bytes())?;
    }
    Ok(())
}

async fn set(printer: Printer, client: &Client, name: &str, settings: &[String]) -> Result<(), Failure> {
    let path = format!("{PATH}/{}", check_name(name)?);
    let changes = settings.iter().map(|text| parse_setting(text)).collect::<Result<Vec<_>, _>>()?;

    let response = client.send(&Request::patch(&path, body_of(&changes))).await?;
    print_warnings(printer, &response)?;
    print_queue(printer, &response)
}

fn body_of(changes: &[(&str, Value)]) -> String {
    let mut body = Map::new();
    for (key, value) in changes.iter().cloned() {
        match key.split_once('_') {
            Some(("share", field)) => body.entry("per_share").or_insert_with(|| json!({}))[field] = value,
            Some((object, field)) if key != "service_slots" => {
                body.entry(object).or_insert_with(|| json!({}))[field] = value
            }
            _ => drop(body.insert(key.to_owned(), value)),
        }
    }
    Value::Object(body).to_string()
}

fn print_queue(printer: Printer, response: &Response) -> Result<(), Failure> {
    match printer.format {
        Format::Json | Format::Jsonl => return printer.json(response),
        Format::Quiet => return printer.line(&one_line(&response.json::<types::Queue>()?.name)),
        Format::Table => {}
    }
    table(printer, &[response.json()?]).print()
}

/// Refuses names that are invalid and could change the meaning of a path.
fn check_name(name: &str) -> Result<&str, Failure> {
    relais_protocol::jobs::spec::QueueName::parse(name)
        .map(|_| name)
        .map_err(|error| Failure::Usage(format!("`{name}`: {error}")))
}

/// Parses `KEY=VALUE` and returns the value as the API accepts it.
fn parse_setting(text: &str) -> Result<(&'static str, Value), Failure> {
    let usage = |message: String| Failure::Usage(format!("`{text}`: {message}"));
    let (key, value) = text.split_once('=').ok_or_else(|| usage("expected KEY=VALUE".to_owned()))?;
    let key = SETTINGS.into_iter().find(|known| *known == key.trim());
    let key = key.ok_or_else(|| usage(format!("unknown setting; the settings are {}", SETTINGS.join(", "))))?;
    let value = value.trim();
    if value == "none" {
        return Ok((key, Value::Null));
    }
    let value = match key {
        "rate" | "share_rate" => {
            let invalid = || usage("expected a rate such as 100/1s, or none".to_owned());
            let (count, per) = value.split_once('/').ok_or_else(invalid)?;
            let count: u64 = count.parse().map_err(|_| invalid())?;
            json!({ "count": count, "per": per })
        }
        "trusted" => value.parse::<bool>().map(Value::from).map_err(|_| usage("must be true or false".to_owned()))?,
        "retention_age" | "alert_late" | "user" => Value::from(value),
        "alert_to" => value.split(',').map(str::trim).filter(|name| !name.is_empty()).collect(),
        _ => value.parse::<u64>().map(Value::from).map_err(|_| usage("must be a whole number or none".to_owned()))?,
    };
    Ok((key, value))
}
