//! `relais cluster recover --lost`: continues without the majority of the voters, which is lost for good.
//!
//! Before it changes anything, it shows the state of the remaining journals and the affected jobs, and asks.

use crate::shared::failure::{Failure, one_line};
use crate::shared::output::humanize::or_dash;
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use relais_client::types::RecoveryPlan;
use relais_client::{Client, Request, Response};
use serde_json::{Value, json};
use std::io::{self, BufRead, IsTerminal, Write};

const PATH: &str = "/v1/cluster:recover";

/// Recovers the cluster without the voters in `lost`. Shows the plan first, and asks unless `yes` is set.
pub(super) async fn run(printer: Printer, client: &Client, lost: &[String], yes: bool) -> Result<(), Failure> {
    let request = |dry_run: bool| Request::post(PATH, json!({ "lost": lost, "dry_run": dry_run }).to_string());
    let response = client.send(&request(true)).await?;
    let plan: RecoveryPlan = response.json()?;
    if printer.format == Format::Table {
        print_plan(printer, &plan)?;
    }
    if let Some(reason) = &plan.refused {
        return Err(Failure::Local(format!("refused: {reason}")));
    }
    let question = format!(
        "recover the cluster without {}? This starts a new cluster generation. Data stored only on those nodes will be \
         unavailable until they return.",
        lost.join(", ")
    );
    if !yes && !confirmed(&question)? {
        return Err(Failure::Local("nothing was changed".to_owned()));
    }
    let response = client.send(&request(false)).await?;
    print_result(printer, &response)
}

fn print_plan(printer: Printer, plan: &RecoveryPlan) -> Result<(), Failure> {
    let columns = ["REMAINING NODE", "GENERATION", "TERM", "LAST ENTRY", "COMMITTED", "APPLIED", ""];
    let mut table = Table::new(printer, &columns);
    for journal in &plan.journals {
        let is_best = plan.most_complete.as_deref() == Some(journal.node.as_str());
        table.row([
            journal.node.clone(),
            or_dash(journal.generation),
            journal.last_log.term.to_string(),
            journal.last_log.index.to_string(),
            or_dash(journal.committed),
            or_dash(journal.applied),
            if is_best { "most complete".to_owned() } else { String::new() },
        ]);
    }
    table.print()?;
    printer.line(&format!("entries that may not have been committed: {} (they are kept)", plan.uncommitted_entries))?;
    printer
        .line(&format!("jobs that were running on the lost nodes (result unknown): {}", plan.jobs_in_doubt_total))?;
    for job in &plan.jobs_in_doubt {
        printer.line(&format!("  {} attempt {} on {}", job.id, job.attempt, one_line(&job.node)))?;
    }
    Ok(())
}

/// Asks a yes-or-no question.
///
/// # Errors
/// If there is no terminal.
pub(super) fn confirmed(question: &str) -> Result<bool, Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::Usage(
            "can't ask for confirmation without a terminal; review the plan, then run the command again with --yes"
                .to_owned(),
        ));
    }
    crate::shared::terminal::write_error(&format!("{question} [y/N] "));
    io::stderr().flush()?;
    let mut line = String::new();
    io::stdin().lock().read_line(&mut line)?;
    Ok(matches!(line.trim(), "y" | "Y" | "yes"))
}

fn print_result(printer: Printer, response: &Response) -> Result<(), Failure> {
    match printer.format {
        Format::Json | Format::Jsonl => return printer.json(response),
        Format::Quiet | Format::Table => {}
    }
    let body: Value = response.json()?;
    let dispatcher = body["dispatcher"].as_str().map(one_line);
    if printer.format == Format::Quiet {
        return printer.line(dispatcher.as_deref().unwrap_or("nobody yet"));
    }
    let Some(dispatcher) = dispatcher else {
        return printer.line("recovered, but no dispatcher has been elected yet; see `relais cluster status`");
    };
    printer.line(&format!(
        "recovered; {dispatcher} is the dispatcher and is currently the only node running. Add new nodes, or restart the \
         existing ones, which will rejoin automatically"
    ))
}
