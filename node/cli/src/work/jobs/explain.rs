//! `relais explain`: the reason why a job waits or ended, and its events.

use crate::shared::args::ClientOptions;
use crate::shared::failure::{Failure, one_line};
use crate::shared::output::humanize::{relative_time, utc_time};
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use crate::work::jobs::job_ref::JobRef;
use crate::work::jobs::{group, list};
use relais_client::{Client, Request, Response, types};
use serde_json::Value;

/// Explain why a job is waiting, or how it finished
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  relais explain last
  relais explain 01963a0c..456789ab -o json")]
pub(crate) struct Explain {
    /// The job: its id, its short id, `last`, or RUN/STEP
    id: JobRef,
    #[command(flatten)]
    options: ClientOptions,
}

impl Explain {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let client = self.options.client()?;
        let mut id = self.id.resolve(&client).await?;
        if let Some(response) = group::find(&client, &id).await? {
            if printer.format == Format::Table {
                group::print(printer, &response)?;
            }
            id = telling_member(&client, &response.json()?).await?;
        }
        let response = client.send(&Request::get(format!("/v1/jobs/{id}/explain"))).await?;
        match printer.format {
            Format::Json | Format::Jsonl => printer.json(&response)?,
            Format::Quiet => printer.line(&one_line(text(&response.json()?, "why")))?,
            Format::Table => {
                let job: Value = response.json()?;
                let why = one_line(text(&job, "why"));
                printer.line(&format!("{} {}: {why}", text(&job, "id"), text(&job, "state")))?;
                let events = client.send(&Request::get(format!("/v1/jobs/{id}/events"))).await?;
                print_events(printer, &events)?;
            }
        }
        Ok(0)
    }
}

/// Returns the job that says most about its group: one that has failed, or else one that has not ended, or else the first.
async fn telling_member(client: &Client, group: &types::Group) -> Result<String, Failure> {
    for states in ["failed,expired", "running,retrying", "blocked,scheduled,queued", "cancelled"] {
        if states.split(',').any(|state| group.counts.get(state).is_some_and(|count| *count > 0)) {
            let page = list::newest(client, &format!("group={}&state={states}", group.id), 1..=1).await?;
            if let Some(job) = page.rows::<types::Job>("jobs")?.pop() {
                return Ok(job.id);
            }
        }
    }
    Ok(group.first_id.clone())
}

fn text<'a>(value: &'a Value, name: &str) -> &'a str {
    value[name].as_str().unwrap_or_default()
}

fn print_events(printer: Printer, response: &Response) -> Result<(), Failure> {
    let body: Value = response.json()?;
    let mut table = Table::new(printer, &["TIME", "EVENT", "ATTEMPT", "NODE", "DETAILS"]);
    for event in body["events"].as_array().into_iter().flatten() {
        let attempt = event["attempt"].as_u64().map_or_else(|| "-".to_owned(), |number| number.to_string());
        let node = event["node"].as_str().unwrap_or("-");
        let time = relative_time(event["at"].as_str(), response.date);
        table.row([&time, text(event, "event"), &attempt, node, &details(event)]);
    }
    table.print()
}

/// Returns the outcome of an event, the state that it led to, and the reason, as far as the event has them.
fn details(event: &Value) -> String {
    let due = event["due_at"].as_str().map(|at| format!("due at {}", utc_time(at)));
    let error = event["error"]["message"].as_str().map(str::to_owned);
    let fields = ["outcome", "state", "reason"].map(|name| event[name].as_str().map(str::to_owned));
    let parts: Vec<String> = fields.into_iter().chain([due, error]).flatten().collect();
    parts.join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn event_details_have_outcome_state_and_reason() {
        let ended = json!({"outcome": "failed", "error": {"type": "exit", "message": "exit code 3"}});
        assert_eq!(details(&ended), "failed: exit code 3");
        assert_eq!(
            details(&json!({"state": "retrying", "due_at": "2026-11-22T10:00:00Z"})),
            "retrying: due at 2026-11-22 10:00 UTC"
        );
        assert_eq!(details(&json!({"event": "submitted"})), "");
    }
}
