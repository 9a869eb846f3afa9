//! `relais run`: starts a stored workflow or a schedule, or tries a workflow from a file.

use super::trial::TrialOptions;
use super::workflow_name;
use crate::automation::schedules::trigger::Trigger;
use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::output::Format;
use crate::work::jobs::by_name::Definition;
use crate::work::jobs::last_submit::LastSubmit;
use crate::work::logs::steps;
use jiff::tz::TimeZone;
use relais_client::types::WorkflowRun;
use relais_client::{Client, Request};
use relais_host::clock::Clock;
use relais_protocol::time::{Day, parse_local};
use serde_json::{Map, Value, json};
use std::path::Path;

/// Start a run of a workflow or a schedule
#[derive(clap::Args)]
#[command(after_help = "\
If you pass a file, its workflow runs as a trial and isn't stored. To run a single command, use
`relais submit`.

Examples:
  relais run orders -p region=us --wait
  relais run orders --time 2026-12-24
  relais run orders.yaml --follow
  relais run orders.yaml --continue last --step load --follow")]
pub(crate) struct Run {
    /// The name of a workflow or schedule, or a YAML file that defines a workflow
    #[arg(value_name = "NAME|FILE")]
    workflow: String,
    #[command(flatten)]
    params: Params,
    /// The run's scheduled time, such as `2026-12-24` or `2026-12-24 02:30`, in the workflow's time zone [default: now]
    #[arg(long, value_name = "TIME")]
    time: Option<String>,
    #[command(flatten)]
    trial: TrialOptions,
    /// Set an idempotency key, so that repeating the command with the same key doesn't start a second run
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// Wait for the run to finish, and exit with code 3 if it fails
    #[arg(long)]
    wait: bool,
    /// Like --wait, but also show the steps and stream their output
    #[arg(short, long, conflicts_with = "wait")]
    follow: bool,
    #[command(flatten)]
    options: ClientOptions,
}

/// The values of parameters.
#[derive(clap::Args)]
pub(super) struct Params {
    /// Set a parameter; write a list as `a,b` or as JSON. Can be repeated
    #[arg(short = 'p', long = "param", value_name = "KEY=VALUE", value_parser = pair)]
    values: Vec<(String, String)>,
}

pub(super) fn pair(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or("expected KEY=VALUE")
}

impl Params {
    /// Returns the values with the types that a definition gives them. The server refuses those that don't fit.
    pub(super) fn typed(&self, definition: &Value) -> Map<String, Value> {
        let mut values = Map::new();
        for (name, text) in &self.values {
            let param = &definition["params"][name];
            let value = match param["type"].as_str() {
                Some("list") => {
                    let repeated = self.values.iter().filter(|(other, _)| other == name);
                    list_of(&repeated.map(|(_, text)| text.trim()).collect::<Vec<_>>(), param)
                }
                Some("integer" | "number" | "boolean") => {
                    serde_json::from_str(text).unwrap_or_else(|_| text.as_str().into())
                }
                _ => text.as_str().into(),
            };
            values.insert(name.clone(), value);
        }
        values
    }
}

/// Joins all texts given for a list. Each is JSON, or values between commas.
///
/// The default or the choices tell whether those values are strings. Without such an example, a list of plain integers has numbers.
fn list_of(texts: &[&str], param: &Value) -> Value {
    let mut words = texts.iter().filter(|text| !text.starts_with('[')).flat_map(|text| text.split(','));
    let is_integer = |word: &str| word.parse::<i64>().is_ok_and(|number| number.to_string() == word);
    let has_strings = match param["default"].get(0).or(param["choices"].get(0)) {
        Some(example) => example.is_string(),
        None => !words.all(|word| is_integer(word.trim())),
    };

    let mut items = Vec::new();
    for text in texts.iter().filter(|text| !text.is_empty()) {
        if has_strings && !text.starts_with('[') {
            items.extend(text.split(',').map(|word| Value::from(word.trim())));
            continue;
        }
        let json = if text.starts_with('[') { (*text).to_owned() } else { format!("[{text}]") };
        // The server rejects a string, and names the parameter.
        let Ok(more) = serde_json::from_str::<Vec<Value>>(&json) else { return (*text).into() };
        items.extend(more);
    }
    items.into()
}

/// Returns the definition of a stored workflow, or `None` if a schedule has this name.
pub(super) async fn stored(client: &Client, name: &str) -> Result<Option<Value>, Failure> {
    let name = workflow_name(name)
        .map_err(|why| Failure::Usage(format!("`{name}` is neither a YAML file nor a valid name: {why}")))?;
    let problem = match client.send(&Request::get(format!("/v1/workflows/{name}"))).await {
        Err(relais_client::Error::Refused(problem)) if [404, 409].contains(&problem.status) => problem,
        response => return Ok(Some(response?.json()?)),
    };

    if Definition::named(client, &name).await? == Some(Definition::Schedule) {
        Ok(None)
    } else if ["list", "ls", "history"].contains(&&*name) {
        Err(Failure::Local(format!("there is no workflow `{name}` to start; did you mean `relais runs {name}`?")))
    } else {
        Err(Failure::Refused(problem))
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

    async fn trigger(self, client: &Client) -> Result<u8, Failure> {
        let Self { workflow: name, time, wait, follow, key, .. } = self;
        if !self.params.values.is_empty() {
            return Err(Failure::Usage(format!("`{name}` is a schedule, which has no parameters; remove -p")));
        }
        if key.is_some() {
            return Err(Failure::Usage(format!("`{name}` is a schedule, and only workflows can be run with --key")));
        }
        Trigger { name, time, wait, follow }.run(self.options.printer(), client).await
    }

    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let (printer, client) = (self.options.printer(), self.options.client()?);
        let key = self.key.clone().map_or_else(crate::work::submit::random_key, Ok)?;
        let is_file =
            self.workflow.contains('/') || [".yaml", ".yml", ".json"].iter().any(|end| self.workflow.ends_with(end));

        let response = if is_file {
            let files = self.trial.read(Path::new(&self.workflow), &self.options).await?;
            let values = self.values(&files.definition)?;
            let Some(started) = self.trial.start(printer, &client, &files, &values, key).await? else { return Ok(0) };
            started
        } else {
            self.trial.refuse_any()?;
            let Some(definition) = stored(&client, &self.workflow).await? else { return self.trigger(&client).await };
            let values = self.values(&definition)?;
            let request = Request::post(format!("/v1/workflows/{}:run", self.workflow), values.to_string());
            client.send(&request.idempotency_key(key)).await?
        };

        let id = response.json::<WorkflowRun>()?.id;
        LastSubmit::job(&id).remember(&client);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_has_numbers_unless_something_suggests_strings() {
        for (texts, default, expected) in [
            (&["1, 2"][..], json!([]), json!([1, 2])),
            (&["1", "x"], json!([]), json!(["1", "x"])),
            (&["01067,10115"], json!([]), json!(["01067", "10115"])),
            (&["1,2"], json!(["a"]), json!(["1", "2"])),
            (&[r#"["1"]"#, "2"], json!(["a"]), json!(["1", "2"])),
            (&["1.5,x"], json!([0.5]), json!("1.5,x")),
            (&[""], json!([]), json!([])),
        ] {
            assert_eq!(list_of(texts, &json!({"default": default})), expected, "{texts:?}");
        }
    }
}
