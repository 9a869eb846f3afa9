//! `relais failures`: lists the failed jobs in groups.

use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::output::humanize::{plural, relative_time};
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use crate::work::jobs::filter::Filter;
use relais_client::Request;
use relais_client::types::{FailureGroup, FailurePage};
use relais_client::url::Query;
use relais_protocol::time::UnixMs;

/// Group failed jobs by task and error
#[derive(clap::Args)]
#[command(after_help = "\
Errors that differ only in ids and numbers are grouped together. To retry a group, pass its id and
the same filters to `relais retry`.

Examples:
  relais failures --since 12h
  relais retry --failure 5d1c09e2b7a4f630 --since 12h")]
pub(crate) struct Failures {
    #[command(flatten)]
    filter: Filter,
    /// The maximum number of groups to list, largest first
    #[arg(long, value_name = "NUMBER", default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=500))]
    limit: u16,
    #[command(flatten)]
    options: ClientOptions,
}

impl Failures {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let mut query = Query::default();
        self.filter.append_exact(&mut query);
        query.append_pair("limit", &self.limit.to_string());

        let client = self.options.client()?;
        self.filter.warn_of_unknown_names(&client).await?;
        let response = client.send(&Request::get(query.path("/v1/jobs:failures"))).await?;
        let page: FailurePage = response.json()?;
        match printer.format {
            Format::Json => printer.json(&response)?,
            Format::Jsonl => printer.json_rows(&response, "groups")?,
            Format::Quiet => page.groups.iter().try_for_each(|group| printer.line(&group.id))?,
            Format::Table if page.groups.is_empty() => printer.note("no failed jobs to group"),
            Format::Table => print_groups(printer, &page.groups, response.date)?,
        }

        if page.more_groups > 0 {
            tell!("relais: {} not shown; raise --limit, or add a filter", plural(page.more_groups, "smaller group"));
        }
        if page.left_out > 0 {
            tell!(
                "relais: this list excludes {} from workflows and services; see `relais runs --state failed`",
                plural(page.left_out, "job")
            );
        }
        if page.truncated {
            tell!("relais: only the most recent failures were counted; use a filter such as --until to see older ones");
        }
        Ok(0)
    }
}

fn print_groups(printer: Printer, groups: &[FailureGroup], now: Option<UnixMs>) -> Result<(), Failure> {
    let mut table = Table::new(printer, &["ID", "JOBS", "NAME", "QUEUE", "LAST", "ERROR"]);
    for group in groups {
        let last = relative_time(Some(&group.last_failed_at), now);
        let name =
            group.namespace.as_ref().map_or(group.name.clone(), |namespace| format!("{} ({namespace})", group.name));
        table.row([&group.id, &group.count.to_string(), &name, &group.queue, &last, &group.error]);
    }
    table.print()?;
    printer.note("to retry a group, run `relais retry --failure ID` with the filters that you used here");
    Ok(())
}
