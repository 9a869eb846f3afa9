//! The filter options of `relais runs` and its subcommands.

use super::run::pair;
use super::workflow_name;
use crate::shared::args::past_time;
use crate::shared::failure::Failure;
use crate::shared::output::{Format, Printer};
use crate::work::jobs::by_name::Definition;
use relais_client::url::Query;
use relais_client::{Client, Request};
use relais_protocol::time::UnixMs;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// The most runs that one request asks for.
const PAGE_MAX: usize = 200;

/// Selects runs that match all given options.
#[derive(Default, PartialEq, clap::Args)]
pub(super) struct RunFilter {
    /// Only runs of this workflow. When listing runs, you can also pass a schedule name
    #[arg(long, visible_alias = "schedule", value_name = "NAME", value_parser = workflow_name)]
    workflow: Option<String>,
    /// Only runs in these states, separated by commas
    #[arg(long, value_name = "STATES")]
    state: Option<String>,
    /// Only runs scheduled at or after this time: an age such as `30d`, or a date such as `2026-11-23` in the workflow's time
    /// zone
    #[arg(long, value_name = "TIME", value_parser = date_or_time)]
    since: Option<String>,
    /// Only runs scheduled before this time
    #[arg(long, value_name = "TIME", value_parser = date_or_time)]
    until: Option<String>,
    /// Only runs with this parameter value. Can be repeated
    #[arg(short = 'p', long = "param", value_name = "KEY=VALUE", value_parser = pair)]
    params: Vec<(String, String)>,
    /// Only child runs of this run, given by its full id
    #[arg(long, value_name = "RUN")]
    parent: Option<String>,
}

/// A date stays a date, since only the cluster knows the time zones of the workflows.
fn date_or_time(text: &str) -> Result<String, String> {
    let is_date = !text.contains(':') && UnixMs::bounds_of_date(text, "UTC").is_some();
    if is_date { Ok(text.to_owned()) } else { past_time(text) }
}

/// The runs of one or more pages.
#[derive(Default, Deserialize, Serialize)]
pub(super) struct Listed {
    runs: Vec<Box<RawValue>>,
    pub(super) next_cursor: Option<String>,
    /// The time of the node.
    #[serde(skip)]
    pub(super) now: Option<UnixMs>,
}

impl RunFilter {
    pub(super) async fn warn_of_unknown_names(&self, client: &Client) -> Result<(), Failure> {
        crate::shared::unknown_names::warn(client, &["workflow"], self.workflow.as_deref()).await
    }

    /// If it names a schedule, whose runs are plain jobs, returns the query string for those jobs.
    pub(super) async fn of_schedule(&self, client: &Client) -> Result<Option<String>, Failure> {
        let Some(name) = &self.workflow else { return Ok(None) };
        if Definition::named(client, name).await? != Some(Definition::Schedule) {
            return Ok(None);
        }
        if !self.params.is_empty() || self.parent.is_some() {
            return Err(Failure::Usage(format!(
                "`{name}` is a schedule, so its runs have no parameters and no parent"
            )));
        }

        let mut query = Query::default();
        query.append_pair("schedule", name);
        if let Some(state) = &self.state {
            query.append_pair("state", state);
        }
        for (key, time) in [("since", &self.since), ("until", &self.until)] {
            if let Some(time) = time {
                query.append_pair(key, &past_time(time).map_err(Failure::Usage)?);
            }
        }
        Ok(Some(query.path("").trim_start_matches('?').to_owned()))
    }

    pub(super) fn query(&self) -> Query {
        let mut query = Query::default();
        for (name, value) in [
            ("workflow", &self.workflow),
            ("state", &self.state),
            ("since", &self.since),
            ("until", &self.until),
            ("parent", &self.parent),
        ] {
            if let Some(value) = value {
                query.append_pair(name, value);
            }
        }
        for (name, value) in &self.params {
            query.append_pair("param", &format!("{name}={value}"));
        }
        query
    }

    /// Reads up to `limit` matching runs. A page can be short, or even empty, although more runs follow.
    pub(super) async fn list(&self, client: &Client, path: &str, limit: usize) -> Result<Listed, Failure> {
        self.warn_of_unknown_names(client).await?;

        let mut all = Listed::default();
        loop {
            let mut query = self.query();
            query.append_pair("limit", &(limit - all.runs.len()).min(PAGE_MAX).to_string());
            if let Some(cursor) = &all.next_cursor {
                query.append_pair("cursor", cursor);
            }

            let response = client.send(&Request::get(query.path(path))).await?;
            let page: Listed = response.json()?;
            all.runs.extend(page.runs);
            all.next_cursor = page.next_cursor;
            all.now = response.date;
            if all.next_cursor.is_none() || all.runs.len() >= limit {
                return Ok(all);
            }
        }
    }
}

impl Listed {
    pub(super) fn parsed<T: DeserializeOwned>(&self) -> Result<Vec<T>, Failure> {
        let runs: serde_json::Result<Vec<T>> = self.runs.iter().map(|run| serde_json::from_str(run.get())).collect();
        Ok(runs.map_err(relais_client::Error::from)?)
    }

    pub(super) fn print_json(&self, printer: Printer) -> Result<(), Failure> {
        if printer.format == Format::Jsonl {
            return self.runs.iter().try_for_each(|run| printer.json_text(run.get()));
        }
        printer.json_text(&serde_json::to_string(self).map_err(relais_client::Error::from)?)
    }
}
