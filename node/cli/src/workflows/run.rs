//! `relais run`: starts a stored workflow, or tries one from a file.

use super::trial::TrialOptions;
use super::workflow_name;
use crate::args::ClientOptions;
use crate::failure::Failure;
use crate::jobs::last_submit::LastSubmit;
use crate::logs::steps;
use crate::output::Format;
use jiff::tz::TimeZone;
use relais_client::types::WorkflowRun;
use relais_client::{Client, Request};
use relais_host::clock::Clock;
use relais_protocol::time::{Day, parse_local};
use serde_json::{Map, Value, json};
use std::path::Path;

/// Start a run of a workflow
#[derive(clap::Args)]
#[command(after_help = "\
A file is run as a trial, without being stored. To run a single command, use `relais submit`.

Examples:
  relais run orders -p region=us --wait
  relais run orders --time 2026-12-24
  relais run orders.yaml --follow
  relais run orders.yaml --continue last --step load --follow")]
pub(crate) struct Run {
    /// The name of a workflow, or a YAML file with one
    #[arg(value_name = "NAME|FILE")]
    workflow: String,
    #[command(flatten)]
    params: Params,
    /// The time for which it runs, like `2026-12-24` or `2026-12-24 02:30` in the time zone of the workflow [default: now]
    #[arg(long, value_name = "TIME")]
    time: Option<String>,
    #[command(flatten)]
    trial: TrialOptions,
    /// Start no second run if this command is repeated with the same key
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// Wait until the run has ended, and exit with 3 if it has failed
    #[arg(long)]
    wait: bool,
    /// Like --wait, and show the steps with their output
    #[arg(short, long, conflicts_with = "wait")]
    follow: bool,
    #[command(flatten)]
    options: ClientOptions,
}

/// The values of parameters.
#[derive(clap::Args)]
pub(super) struct Params {
    /// The value of a parameter; for a list, `a,b` or JSON. Can be repeated
    #[arg(short = 'p', long = "param", value_name = "KEY=VALUE", value_parser = pair)]
    values: Vec<(String, String)>,
}

pub(super) fn pair(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or("write KEY=VALUE")
}

impl Params {
    /// Returns the values with the types that a definition gives them. The server refuses those that don't fit.
    pub(super) fn typed(&self, definition: &Value) -> Map<String, Value> {
        let typed = |(name, text): &(String, String)| {
            if definition["params"][name]["type"] == "list" {
                return (name.clone(), list_of(text, &definition["params"][name]));
            }
            let is_text =
                !["integer", "number", "boolean"].iter().any(|kind| definition["params"][name]["type"] == *kind);
            (name.clone(), serde_json::from_str(text).ok().filter(|_| !is_text).unwrap_or_else(|| text.as_str().into()))
        };

        let mut values = Map::new();
        for (name, value) in self.values.iter().map(typed) {
            match (values.get_mut(&name), value) {
                (Some(Value::Array(earlier)), Value::Array(more)) => earlier.extend(more),
                (_, value) => drop(values.insert(name, value)),
            }
        }
        values
    }
}

/// Reads JSON, or values between commas. The default or the choices tell whether those are strings.
fn list_of(text: &str, param: &Value) -> Value {
    let has_other_items =
        ["default", "choices"].iter().any(|field| param[field].get(0).is_some_and(|one| !one.is_string()));
    let json = match text.trim() {
        whole if whole.starts_with('[') => whole.to_owned(),
        items if has_other_items || items.is_empty() => format!("[{items}]"),
        items => return items.split(',').map(str::trim).collect(),
    };
    // The server refuses a text, and names the parameter.
    serde_json::from_str(&json).unwrap_or_else(|_| text.into())
}

/// Returns the definition of a stored workflow.
pub(super) async fn stored(client: &Client, name: &str) -> Result<Value, Failure> {
    let name = workflow_name(name)
        .map_err(|why| Failure::Usage(format!("`{name}` is neither a YAML file nor a name: {why}")))?;
    match client.send(&Request::get(format!("/v1/workflows/{name}"))).await {
        Err(relais_client::Error::Refused(problem))
            if problem.status == 404 && ["list", "ls", "history"].contains(&&*name) =>
        {
            Err(Failure::Local(format!("there is no workflow `{name}` to start; did you mean `relais runs {name}`?")))
        }
        response => Ok(response?.json()?),
    }
}

impl Run {
    /// Returns the parameters and the time as a request has them.
    fn values(&self, definition: &Value) -> Result<Value, Failure> {
        let zone =
            TimeZone::get(definition["on"]["schedule"]["time_zone"].as_str().unwrap_or("UTC")).unwrap_or(TimeZone::UTC);
        let time =
            self.time.as_ref().map(|text| parse_local(text, &zone, Clock::from_env().unix(), Day::Last)).transpose();
        let time = time.map_err(|why| Failure::Usage(format!("--time: {why}")))?.map(|time| time.rfc3339());
        Ok(json!({"params": self.params.typed(definition), "time": time}))
    }

    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let (printer, client) = (self.options.printer(), self.options.client()?);
        let key = self.key.clone().map_or_else(crate::submit::random_key, Ok)?;
        let is_file =
            self.workflow.contains('/') || [".yaml", ".yml", ".json"].iter().any(|end| self.workflow.ends_with(end));

        let response = if is_file {
            let files = self.trial.read(Path::new(&self.workflow), &self.options).await?;
            let values = self.values(&files.definition)?;
            let Some(started) = self.trial.start(printer, &client, &files, &values, key).await? else { return Ok(0) };
            started
        } else {
            self.trial.refuse_any()?;
            let values = self.values(&stored(&client, &self.workflow).await?)?;
            let request = Request::post(format!("/v1/workflows/{}:run", self.workflow), values.to_string());
            client.send(&request.idempotency_key(key)).await?
        };

        let id = response.json::<WorkflowRun>()?.id;
        LastSubmit { job: id.clone(), group: None }.remember(&client);
        match printer.format {
            Format::Json | Format::Jsonl if self.wait || self.follow => {}
            Format::Json | Format::Jsonl => printer.json(&response)?,
            Format::Table | Format::Quiet => printer.line(&id)?,
        }
        if self.wait || self.follow {
            return steps::until_ended(&client, printer, &id, self.follow).await;
        }
        printer.note(&format!("relais logs -f {id}"));
        Ok(0)
    }
}
