//! `relais jobs`: lists jobs, newest first.

use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::output::Printer;
use crate::shared::output::humanize::{elapsed, relative_time};
use crate::shared::output::table::Table;
use crate::work::jobs::filter::Filter;
use relais_client::url::Query;
use relais_client::{Client, Request, Response, types};
use relais_protocol::time::UnixMs;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use std::ops::RangeInclusive;

/// Longer titles are cut off.
const MAX_TITLE_LENGTH: usize = 40;

/// List jobs, newest first
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  relais jobs list --state failed --queue reports
  relais jobs list --label team=data --limit 500 -o jsonl")]
pub(crate) struct List {
    #[command(flatten)]
    filter: Filter,
    /// The maximum number of jobs to list
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=500))]
    limit: u16,
    /// Show the next page, using the cursor printed with the previous page
    #[arg(long)]
    cursor: Option<String>,
    #[command(flatten)]
    options: ClientOptions,
}

#[derive(Serialize, Deserialize)]
struct Page {
    jobs: Vec<Box<RawValue>>,
    next_cursor: Option<String>,
}

impl List {
    pub(crate) fn has_filter(&self) -> bool {
        !self.filter.is_empty()
    }

    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let response = self.fetch().await?;
        let print_table = |jobs: &[types::Job]| {
            if jobs.is_empty() && self.has_filter() {
                printer.note("no jobs match");
                return Ok(());
            }
            print(printer, &response, jobs)
        };
        printer.list(&response, "jobs", |job: &types::Job| job.id.clone(), print_table)?;
        Ok(0)
    }

    async fn fetch(&self) -> Result<Response, Failure> {
        let (client, limit) = (self.options.client()?, usize::from(self.limit));
        self.filter.warn_of_unknown_names(&client).await?;

        let first = client.send(&Request::get(self.path(limit, self.cursor.as_deref()))).await?;
        read_on(&client, first, limit, |missing, cursor| self.path(missing, Some(cursor))).await
    }

    fn path(&self, limit: usize, cursor: Option<&str>) -> String {
        let mut query = Query::default();
        query.append_pair("limit", &limit.to_string());
        self.filter.append(&mut query);
        if let Some(cursor) = cursor {
            query.append_pair("cursor", cursor);
        }
        query.path("/v1/jobs")
    }
}

/// Adds further pages to `response` until it has `wanted` jobs or the list is complete: a node ends a page early when it
/// has searched for long. `path` gets the number of missing jobs and the cursor.
async fn read_on(
    client: &Client,
    mut response: Response,
    wanted: usize,
    path: impl Fn(usize, &str) -> String,
) -> Result<Response, Failure> {
    let Ok(mut all) = response.json::<Page>() else { return Ok(response) };
    while all.jobs.len() < wanted
        && let Some(cursor) = &all.next_cursor
    {
        let next: Page = client.send(&Request::get(path(wanted - all.jobs.len(), cursor))).await?.json()?;
        all.jobs.extend(next.jobs);
        all.next_cursor = next.next_cursor;
        response.body = serde_json::to_vec(&all).map_err(relais_client::Error::from)?.into();
    }
    Ok(response)
}

/// Returns a page with the newest jobs that match `filter`, a query string. `count` is the least and the most that it
/// has. It has fewer only if no more jobs match.
pub(crate) async fn newest(client: &Client, filter: &str, count: RangeInclusive<usize>) -> Result<Response, Failure> {
    let path = |limit: usize| format!("/v1/jobs?limit={limit}&{filter}").trim_end_matches('&').to_owned();
    let first = client.send(&Request::get(path(*count.end()))).await?;
    read_on(client, first, *count.start(), |missing, cursor| format!("{}&cursor={cursor}", path(missing))).await
}

/// Reads all pages of the jobs that match `filter`, a query string. Returns what `keep` takes from each job.
pub(crate) async fn all_matching<T>(
    client: &Client,
    filter: &str,
    keep: fn(types::Job) -> T,
) -> Result<Vec<T>, Failure> {
    let (mut kept, mut cursor) = (Vec::new(), String::new());
    loop {
        let path = format!("/v1/jobs?{filter}&limit=500{cursor}");
        let page: types::JobPage = client.send(&Request::get(path)).await?.json()?;
        kept.extend(page.jobs.into_iter().map(keep));
        match page.next_cursor {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return Ok(kept),
        }
    }
}

fn print(printer: Printer, response: &Response, jobs: &[types::Job]) -> Result<(), Failure> {
    if jobs.is_empty() {
        printer.note("no jobs; submit one: relais submit -- echo hello");
        return Ok(());
    }
    table(printer, jobs, response.date).print()?;
    let next_cursor = response.json::<Value>()?.get("next_cursor").and_then(Value::as_str).map(str::to_owned);
    if let Some(cursor) = next_cursor {
        printer.note(&format!("more: relais jobs --cursor {cursor}"));
    }
    Ok(())
}

/// Creates the table of jobs. Times are relative to `now`.
pub(crate) fn table(printer: Printer, jobs: &[types::Job], now: Option<UnixMs>) -> Table {
    let mut table = Table::new(printer, &["ID", "JOB", "QUEUE", "STATE", "NODE", "ATTEMPT", "CREATED", "DURATION"]);
    for job in jobs {
        table.row([
            printer.id(&job.id).as_str(),
            &(truncate(&job.title()) + if job.trial { " (trial)" } else { "" }),
            &job.queue,
            &job.state,
            job.node.as_deref().unwrap_or("-"),
            &job.attempt.to_string(),
            &relative_time(Some(&job.created_at), now),
            &elapsed(job.started_at.as_deref(), job.finished_at.as_deref(), now),
        ]);
    }
    table
}

fn truncate(title: &str) -> String {
    if title.chars().count() <= MAX_TITLE_LENGTH {
        return title.to_owned();
    }
    let kept: String = title.chars().take(MAX_TITLE_LENGTH - 1).collect();
    format!("{kept}…")
}
