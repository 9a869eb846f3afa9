//! Groups: the jobs of an array, which are submitted, waited for and cancelled together.

use crate::shared::failure::{EXIT_CANCELLED, EXIT_FAILED, EXIT_INTERRUPTED, Failure, one_line};
use crate::shared::output::humanize::plural;
use crate::shared::output::progress::Progress;
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use crate::shared::signals::unless_interrupted;
use relais_client::types::{Group, GroupSubmitted};
use relais_client::{Client, LONG_POLL, Request, Response};
use relais_protocol::jobs::group::GroupId;
use serde_json::Value;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The poll interval while a progress bar is shown.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// A long poll that took less time than this returned at once.
const SHORT_POLL: Duration = Duration::from_millis(500);

/// Returns `None` if `response` is about a single job.
pub(crate) fn submitted(response: &Response) -> Option<GroupSubmitted> {
    response.json().ok().filter(|group: &GroupSubmitted| group.count > 0)
}

/// Prints the group's id.
///
/// # Errors
/// If the output is closed.
pub(crate) fn print_submitted(
    submitted: &GroupSubmitted,
    printer: Printer,
    response: &Response,
) -> Result<(), Failure> {
    match printer.format {
        Format::Json | Format::Jsonl => printer.json(response),
        Format::Table if printer.terminal => {
            let verb = if submitted.deduplicated { "was already submitted" } else { "submitted" };
            printer.line(&one_line(&format!(
                "group {} of {} {verb}",
                submitted.group,
                plural(submitted.count, "job")
            )))?;
            printer.note(&format!("relais wait {}", submitted.group));
            Ok(())
        }
        Format::Quiet | Format::Table => printer.line(&submitted.group),
    }
}

/// Returns true if `text` is the whole id of a group. Job ids never look like that.
pub(crate) fn is_group_id(text: &str) -> bool {
    text.parse::<GroupId>().is_ok()
}

/// Returns the group with this id, or `None` if it is not the id of a group.
///
/// # Errors
/// If a node refuses the request, or no node responds.
pub(crate) async fn find(client: &Client, id: &str) -> Result<Option<Response>, Failure> {
    if !is_group_id(id) {
        return Ok(None);
    }
    match client.send(&Request::get(format!("/v1/groups/{id}"))).await {
        Ok(response) => Ok(Some(response)),
        Err(relais_client::Error::Refused(problem)) if problem.status == 404 => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Returns the ids of a group's jobs, in their order.
pub(crate) fn members(group: &Group) -> impl Iterator<Item = String> + use<> {
    let (id, total) = (group.id.parse::<GroupId>().ok(), u32::try_from(group.total).unwrap_or(u32::MAX));
    (0..total).filter_map(move |index| Some(id?.member(index).to_string()))
}

/// Prints the group in `response`.
///
/// # Errors
/// If the output is closed.
pub(crate) fn print(printer: Printer, response: &Response) -> Result<(), Failure> {
    match printer.format {
        Format::Json | Format::Jsonl => printer.json(response),
        Format::Quiet => printer.line(&response.json::<Group>()?.id),
        Format::Table => print_with_nodes(printer, &response.json()?),
    }
}

fn print_with_nodes(printer: Printer, group: &Group) -> Result<(), Failure> {
    printer.line(&one_line(&summary(group)))?;
    if group.nodes.is_empty() {
        return Ok(());
    }

    let mut table = Table::new(printer, &["NODE", "OUTCOME", "REASON"]);
    for one in &group.nodes {
        table.wrapped_row([one.node.as_str(), &one.outcome.replace('_', " "), one.reason.as_deref().unwrap_or("-")]);
    }
    table.print()
}

/// A script must hear of a node that was left out, too, although its group has succeeded.
fn tell_of_nodes_without_success(group: &Group) {
    for one in group.nodes.iter().filter(|one| one.outcome != "succeeded") {
        let mut text = format!("{}: {}", one.node, one.outcome.replace('_', " "));
        text.extend(one.reason.as_ref().map(|reason| format!(" ({reason})")));
        tell!("relais: {}", one_line(&text));
    }
}

/// Waits until a group has ended and prints its result. Returns the exit code.
///
/// # Errors
/// If a node refuses the request, or no node responds for a minute.
pub(crate) async fn wait(client: &Client, printer: Printer, id: &str, progress: bool) -> Result<u8, Failure> {
    let Some(result) = unless_interrupted(until_ended(client, printer, id, progress)).await else {
        tell!(
            "\nrelais: group {id} continues in the background; wait for it with `relais wait {id}`, or stop it with `relais \
             cancel {id}`"
        );
        return Ok(EXIT_INTERRUPTED);
    };
    let (response, group) = result?;
    match printer.format {
        Format::Json | Format::Jsonl => printer.json(&response)?,
        Format::Table if printer.terminal => print_with_nodes(printer, &group)?,
        Format::Table | Format::Quiet if group.state != "succeeded" => {
            tell!("relais: {}", one_line(&summary(&group)));
            tell_of_nodes_without_success(&group);
        }
        Format::Table | Format::Quiet => tell_of_nodes_without_success(&group),
    }
    Ok(match group.state.as_str() {
        "succeeded" => 0,
        "cancelled" => EXIT_CANCELLED,
        _ => EXIT_FAILED,
    })
}

async fn until_ended(
    client: &Client,
    printer: Printer,
    id: &str,
    progress: bool,
) -> Result<(Response, Group), Failure> {
    let show_progress = progress && printer.error_terminal;
    let wait = if show_progress { PROGRESS_INTERVAL } else { LONG_POLL };
    let request = Request::get(format!("/v1/groups/{id}?wait={}s", wait.as_secs()));
    let request = request.long_poll(client.retry_for_waiting());
    let mut bar = None;
    loop {
        let start = Instant::now();
        let (response, group) = client.poll(&request, has_ended).await?;
        if has_ended(&group) {
            return Ok((response, group));
        }
        if show_progress {
            let bar = bar.get_or_insert_with(|| Progress::bar(printer, group.total));
            bar.update(group.ended, &progress_text(&group));
        }
        if start.elapsed() < SHORT_POLL {
            sleep(SHORT_POLL).await;
        }
    }
}

/// Cancels a group and prints the result.
///
/// # Errors
/// If a node refuses the request, or no node responds.
pub(crate) async fn cancel(client: &Client, printer: Printer, id: &str, body: &Value) -> Result<(), Failure> {
    let response = client.send(&Request::post(format!("/v1/groups/{id}:cancel"), body.to_string())).await?;
    let sentence = match response.status {
        202 => format!("group {id}: running jobs are being stopped; run `relais wait {id}` to wait for them"),
        _ => format!("group {id} is cancelled"),
    };
    printer.changed(&response, id, &sentence)
}

fn has_ended(group: &Group) -> bool {
    matches!(group.state.as_str(), "succeeded" | "failed" | "cancelled")
}

fn count(group: &Group, state: &str) -> u64 {
    group.counts.get(state).copied().unwrap_or(0)
}

fn failed(group: &Group) -> u64 {
    count(group, "failed") + count(group, "expired")
}

/// The text beside the progress bar.
fn progress_text(group: &Group) -> String {
    format!("finished, {} running, {} failed", count(group, "running"), failed(group))
}

fn summary(group: &Group) -> String {
    let reason = group.reason.as_ref().map_or_else(String::new, |reason| format!(" ({reason})"));
    format!(
        "group {} {}: {} of {} jobs succeeded, {} failed, {} cancelled{reason}; list them with `relais jobs \
             --group {}`",
        group.id,
        group.state,
        count(group, "succeeded"),
        group.total,
        failed(group),
        count(group, "cancelled"),
        group.id
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn progress_counts_expired_jobs_as_failed() {
        let counts = json!({"succeeded": 30, "running": 2, "failed": 1, "expired": 2});
        let group: Group =
            serde_json::from_value(json!({"id": "x", "state": "running", "total": 60, "ended": 33, "counts": counts}))
                .expect("a group");
        assert_eq!((progress_text(&group).as_str(), has_ended(&group)), ("finished, 2 running, 3 failed", false));
    }

    #[test]
    fn group_ids_differ_from_job_ids() {
        assert!(is_group_id("01963a0c-7f1e-7abc-8def-012345600000"));
        assert!(!is_group_id("01963a0c-7f1e-7abc-8def-012345600001"));
    }
}
