//! The filter options of `relais jobs` and its verbs.

use crate::shared::args::{label, past_time};
use crate::shared::failure::Failure;
use crate::shared::output::humanize::plural;
use crate::shared::unknown_names;
use crate::work::jobs::last_submit::LastSubmit;
use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser};
use relais_client::Client;
use relais_client::url::Query;
use relais_protocol::jobs::group::GroupId;

const STATES: [&str; 9] =
    ["blocked", "scheduled", "queued", "running", "retrying", "succeeded", "failed", "cancelled", "expired"];

/// The parameter for the whole name of a job.
pub(crate) const EXACT_NAME: &str = "name_is";

/// Selects jobs that match all given options.
#[derive(Default, clap::Args)]
pub(crate) struct Filter {
    /// Only jobs in one of these states, separated by commas
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(STATES))]
    state: Vec<String>,
    /// Only jobs in this queue
    #[arg(long)]
    queue: Option<String>,
    /// Only jobs with this label
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    label: Vec<(String, String)>,
    /// Only jobs with this name; `relais jobs` also matches part of a name
    #[arg(long)]
    name: Option<String>,
    /// Only jobs that ran on this node or are running there now
    #[arg(long)]
    node: Option<String>,
    /// Only jobs created at or after this time, such as `1h` (an hour ago) or `2026-11-23 02:00` (local time)
    #[arg(long, value_name = "TIME", value_parser = past_time)]
    since: Option<String>,
    /// Only jobs in this group
    #[arg(long, value_name = "ID")]
    group: Option<String>,
    /// Only jobs started by this schedule
    #[arg(long, value_name = "NAME")]
    schedule: Option<String>,
    /// Only tasks with this name
    #[arg(long, value_name = "NAME")]
    task: Option<String>,
    /// Only external jobs in this namespace
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    /// Only jobs that currently hold this unique key
    #[arg(long, value_name = "KEY")]
    unique_key: Option<String>,
    /// Only jobs with this text in their name, command, labels, arguments or error
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    search: Option<String>,
    /// Only jobs created before this time
    #[arg(long, value_name = "TIME", value_parser = past_time)]
    until: Option<String>,
}

impl Filter {
    pub(crate) fn names_group(&self) -> bool {
        self.group.is_some()
    }

    pub(crate) async fn warn_of_unknown_names(&self, client: &Client) -> Result<(), Failure> {
        unknown_names::warn(client, &["queue"], self.queue.as_deref()).await?;
        unknown_names::warn(client, &["schedule", "workflow"], self.schedule.as_deref()).await
    }

    /// Returns what `last` stands for after `count` jobs were retried with this filter.
    pub(crate) fn as_last(&self, count: u64) -> LastSubmit {
        match self.group.as_ref().and_then(|id| id.parse::<GroupId>().ok()) {
            Some(group) => LastSubmit::group(&group.to_string(), &group.member(0).to_string()),
            None => LastSubmit::several(format!("retried {} with a filter", plural(count, "job"))),
        }
    }

    /// Selects the jobs of a group.
    pub(crate) fn of_group(id: String) -> Self {
        Self { group: Some(id), ..Self::default() }
    }

    /// Returns the options that can be given once, with their names in the query string.
    fn single_values(&self) -> [(&'static str, &Option<String>); 11] {
        [
            ("queue", &self.queue),
            ("name", &self.name),
            ("node", &self.node),
            ("group", &self.group),
            ("schedule", &self.schedule),
            ("task", &self.task),
            ("namespace", &self.namespace),
            ("unique_key", &self.unique_key),
            ("search", &self.search),
            ("since", &self.since),
            ("until", &self.until),
        ]
    }

    /// Returns true if no option is given.
    pub(crate) fn is_empty(&self) -> bool {
        self.state.is_empty() && self.label.is_empty() && self.single_values().iter().all(|(_, value)| value.is_none())
    }

    /// Appends the filter to a query string. Names that contain the given one match, too.
    pub(crate) fn append(&self, query: &mut Query) {
        self.append_with_name(query, "name");
    }

    /// Like [`Filter::append`], but only the whole name matches.
    pub(crate) fn append_exact(&self, query: &mut Query) {
        self.append_with_name(query, EXACT_NAME);
    }

    fn append_with_name(&self, query: &mut Query, name: &str) {
        if !self.state.is_empty() {
            query.append_pair("state", &self.state.join(","));
        }
        for (key, value) in self.single_values() {
            if let Some(value) = value {
                query.append_pair(if key == "name" { name } else { key }, value);
            }
        }
        for (key, value) in &self.label {
            query.append_pair("label", &format!("{key}:{value}"));
        }
    }
}
