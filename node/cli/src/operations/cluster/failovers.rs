//! `relais cluster failovers`: the duration of each phase, and the effect on running jobs.

use crate::shared::failure::Failure;
use crate::shared::output::Printer;
use crate::shared::output::humanize::{format_ms, or_dash, relative_time};
use crate::shared::output::table::Table;
use relais_client::{Client, Request, Response, types};

const COLUMNS: [&str; 13] = [
    "EPOCH",
    "FROM",
    "TO",
    "CAUSE",
    "TIME",
    "UNAVAILABLE",
    "CONFIRMED",
    "DISPATCHED",
    "RECONCILED",
    "KEPT",
    "ADOPTED",
    "RETRIED",
    "DUPLICATE",
];

/// Lists the failovers. `-o json` also has each affected job.
pub(super) async fn run(printer: Printer, client: &Client) -> Result<(), Failure> {
    let response = client.send(&Request::get("/v1/cluster/failovers")).await?;
    let epoch = |failover: &types::Failover| failover.epoch.to_string();
    printer.list(&response, "failovers", epoch, |failovers| print(printer, &response, failovers))
}

fn print(printer: Printer, response: &Response, failovers: &[types::Failover]) -> Result<(), Failure> {
    if failovers.is_empty() {
        printer.note("no failovers yet");
        return Ok(());
    }
    let ms = |ms: Option<u64>| or_dash(ms.map(|ms| format_ms(ms, true)));
    let mut table = Table::new(printer, &COLUMNS);
    for failover in failovers {
        let (phases, jobs) = (&failover.phases_ms, &failover.jobs);
        table.row([
            failover.epoch.to_string(),
            or_dash(failover.from.as_deref()),
            failover.to.clone(),
            failover.cause.clone(),
            relative_time(Some(&failover.elected_at), response.date),
            format_ms(failover.unavailable_ms, true),
            ms(phases.confirmed),
            ms(phases.first_dispatch),
            ms(phases.reconciled),
            jobs.kept.to_string(),
            jobs.adopted.to_string(),
            jobs.retried.to_string(),
            jobs.duplicate.to_string(),
        ]);
    }
    table.print()
}
