//! `relais audit`: lists and exports the audit trail.

use crate::shared::args::{ClientOptions, past_time};
use crate::shared::failure::Failure;
use crate::shared::output::csv;
use crate::shared::output::humanize::{or_dash, relative_time};
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use relais_client::url::Query;
use relais_client::{Client, Request, types};
use relais_protocol::time::UnixMs;
use serde::Deserialize;
use serde_json::value::RawValue;

/// The number of entries in a table, if the user names none.
const TABLE_ROWS: usize = 50;
/// The maximum number of entries that a node returns at once.
const PAGE_MAX: usize = 500;
const CSV_COLUMNS: [&str; 9] = ["time", "token", "token_id", "address", "action", "target", "result", "count", "id"];

/// Show who changed what, newest first
#[derive(clap::Args)]
#[command(after_help = "\
The audit trail records every request that changed something, such as a token, setting, node, queue
or schedule, or that cancelled, retried or deleted a job. Submissions are recorded on the job
itself. Requests that were denied for lack of permission have the result `refused`. Actions are
named after the API operations in /v1/docs.

Examples:
  relais audit --since 1d
  relais audit --action token
  relais audit --result refused --token ci
  relais audit --since 30d -o csv > audit.csv")]
pub(crate) struct Audit {
    /// Only entries whose action contains this text, such as `token` or `cancelJob`
    #[arg(long, value_name = "TEXT")]
    action: Option<String>,
    /// Only entries whose target contains this text, such as a name or an id
    #[arg(long, value_name = "TEXT")]
    target: Option<String>,
    /// Only entries for the token with this name
    #[arg(long, value_name = "NAME")]
    token: Option<String>,
    /// Only entries with this result
    #[arg(long, value_parser = ["done", "refused"])]
    result: Option<String>,
    /// Only entries at or after this time: either relative (`1h` means an hour ago) or local (`2026-11-23 02:00`)
    #[arg(long, value_name = "TIME", value_parser = past_time)]
    since: Option<String>,
    /// Only entries recorded before this time
    #[arg(long, value_name = "TIME", value_parser = past_time)]
    until: Option<String>,
    /// The maximum number of entries [default: 50 in a table, otherwise all]
    #[arg(long, value_name = "NUMBER")]
    limit: Option<usize>,
    #[command(flatten)]
    options: ClientOptions<AuditFormat>,
}

/// The format of the list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum AuditFormat {
    /// A human-readable table
    #[default]
    Table,
    /// One JSON object with all entries
    Json,
    /// One JSON object per line
    Jsonl,
    /// Comma-separated values, for spreadsheets
    Csv,
}

#[derive(Deserialize)]
struct Page {
    entries: Vec<Box<RawValue>>,
    next_cursor: Option<String>,
}

impl Audit {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let (printer, format) = (Printer::new(Format::Table), self.options.output);
        let client = self.options.client()?;
        let limit = self.limit.unwrap_or(if format == AuditFormat::Table { TABLE_ROWS } else { usize::MAX });
        if format == AuditFormat::Csv {
            printer.line(&csv::line(CSV_COLUMNS))?;
        }
        let (mut shown, mut cursor, mut now) = (Vec::new(), None, None);
        let mut left = limit;
        while left > 0 {
            let (page, date) = self.page(&client, cursor.as_deref(), left.min(PAGE_MAX)).await?;
            now = date;
            left = left.saturating_sub(page.entries.len());
            match format {
                AuditFormat::Jsonl => page.entries.iter().try_for_each(|entry| printer.line(entry.get()))?,
                AuditFormat::Csv => {
                    page.entries.iter().try_for_each(|entry| printer.line(&csv::line(fields(&parse(entry)?))))?;
                }
                AuditFormat::Table | AuditFormat::Json => shown.extend(page.entries),
            }
            cursor = page.next_cursor;
            if cursor.is_none() {
                break;
            }
        }
        match format {
            AuditFormat::Table => print(printer, &shown, now, cursor.is_some())?,
            AuditFormat::Json => {
                let entries: Vec<&str> = shown.iter().map(|entry| entry.get()).collect();
                printer.line(&format!("{{\"entries\":[{}]}}", entries.join(",")))?;
            }
            AuditFormat::Jsonl | AuditFormat::Csv => {}
        }
        Ok(0)
    }

    async fn page(
        &self,
        client: &Client,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<(Page, Option<UnixMs>), Failure> {
        let mut query = Query::default();
        query.append_pair("limit", &limit.to_string());
        let filters = [
            ("action", &self.action),
            ("target", &self.target),
            ("token", &self.token),
            ("result", &self.result),
            ("since", &self.since),
            ("until", &self.until),
        ];
        let filters = filters.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?)));
        for (name, value) in filters.chain(cursor.map(|cursor| ("cursor", cursor))) {
            query.append_pair(name, value);
        }
        let response = client.send(&Request::get(query.path("/v1/audit"))).await?;
        Ok((response.json()?, response.date))
    }
}

fn parse(entry: &RawValue) -> Result<types::AuditEntry, Failure> {
    Ok(serde_json::from_str(entry.get()).map_err(relais_client::Error::from)?)
}

/// Returns the values of [`CSV_COLUMNS`].
fn fields(entry: &types::AuditEntry) -> [String; 9] {
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    [
        entry.time.clone(),
        text(&entry.token),
        text(&entry.token_id),
        text(&entry.address),
        entry.action.clone(),
        text(&entry.target),
        entry.result.clone(),
        entry.count.to_string(),
        entry.id.clone(),
    ]
}

fn print(printer: Printer, entries: &[Box<RawValue>], now: Option<UnixMs>, has_more: bool) -> Result<(), Failure> {
    if entries.is_empty() {
        printer.note("no entries; either nothing has been recorded yet, or nothing matches the filter");
        return Ok(());
    }
    let mut table = Table::new(printer, &["TIME", "TOKEN", "ADDRESS", "ACTION", "TARGET", "RESULT", "COUNT"]);
    for entry in entries {
        let entry = parse(entry)?;
        table.row([
            relative_time(Some(&entry.time), now),
            or_dash(entry.token),
            or_dash(entry.address),
            entry.action,
            or_dash(entry.target),
            entry.result,
            entry.count.to_string(),
        ]);
    }
    table.print()?;
    if has_more {
        printer.note("older entries are not shown; raise --limit, or use -o csv to get all of them");
    }
    Ok(())
}
