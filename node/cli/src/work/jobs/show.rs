//! `relais job`: shows a job and its attempts.

use crate::shared::args::ClientOptions;
use crate::shared::failure::Failure;
use crate::shared::output::humanize::{elapsed, format_ms, relative_time, utc_time};
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use crate::work::jobs::group;
use crate::work::jobs::job_ref::JobRef;
use relais_client::{Request, Response, types};
use relais_protocol::size::rough_bytes_text;
use relais_protocol::time::UnixMs;
use serde_json::Value;
use serde_json::value::RawValue;

/// Longer arguments of a task are cut off.
const ARGUMENTS_CHARS_MAX: usize = 2_000;

/// Show a job and its attempts
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  relais job last
  relais job 01963a0c..456789ab
  relais job 01963a0c..456789ab -o json")]
pub(crate) struct Job {
    /// The job: its id, its short id, `last`, or RUN/STEP
    id: JobRef,
    #[command(flatten)]
    options: ClientOptions,
}

impl Job {
    pub(crate) async fn run(self) -> Result<u8, Failure> {
        let printer = self.options.printer();
        let client = self.options.client()?;
        let id = self.id.resolve(&client).await?;
        if let Some(response) = group::find(&client, &id).await? {
            return group::print(printer, &response).map(|()| 0);
        }
        let response = client.send(&Request::get(format!("/v1/jobs/{id}"))).await?;
        print_job(printer, &response)?;
        Ok(0)
    }
}

/// Prints the job in `response`.
pub(crate) fn print_job(printer: Printer, response: &Response) -> Result<(), Failure> {
    match printer.format {
        Format::Json | Format::Jsonl => printer.json(response),
        Format::Quiet => printer.line(&response.json::<types::Job>()?.id),
        Format::Table => print_table(printer, response),
    }
}

fn print_table(printer: Printer, response: &Response) -> Result<(), Failure> {
    let job: types::Job = response.json()?;
    let now = response.date;
    let mut table = Table::key_values(printer);
    table.field("id", &job.id);
    table.field("job", &job.title());
    table.field("kind", &job.kind);
    if let Some(task) = &job.requires.task {
        table.field("task", task);
        table.field("arguments", &arguments(&job.payload));
    }
    table.field("state", &job.state);
    if let Some(mark) = &job.marked_done {
        table.field("marked as done", &format!("by {}: {}", mark.by.as_deref().unwrap_or("hand"), mark.note));
    }
    table.field("queue", &job.queue);
    table.field("namespace", job.namespace.as_deref().unwrap_or_default());
    table.field("share", job.share.as_deref().unwrap_or_default());
    table.field("priority", &job.priority.to_string());
    let labels: Vec<String> = job.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    table.field("labels", &labels.join(", "));
    table.field("group", job.group.as_deref().unwrap_or_default());
    let time = job.scheduled_at.as_ref().map_or_else(String::new, |time| format!(", for {}", utc_time(time)));
    table.field("trial", if job.trial { "yes" } else { "" });
    table.field("schedule", &job.schedule.as_ref().map_or_else(String::new, |name| format!("{name}{time}")));
    table.field("submitted by", job.submitted_by.as_deref().unwrap_or_default());
    table.field("created", &relative_time(Some(&job.created_at), now));
    if job.run_at.is_some() && !job.is_terminal() {
        table.field("due", &relative_time(job.run_at.as_deref(), now));
    }
    if job.started_at.is_some() {
        table.field("started", &relative_time(job.started_at.as_deref(), now));
        table.field("duration", &elapsed(job.started_at.as_deref(), job.finished_at.as_deref(), now));
    }
    table.field("node", job.node.as_deref().unwrap_or_default());
    table.field("exit code", &job.exit_code.map(|n| n.to_string()).unwrap_or_default());
    table.field("error", &job.error.as_ref().map(ToString::to_string).unwrap_or_default());
    if let Some(node) = job.cancel_requested.as_ref().and_then(|cancel| cancel.unreachable_node.as_ref()) {
        table.field("cancel", &format!("requested, but node {node} is unreachable, so the job may still be running"));
    } else if job.cancel_requested.is_some() && !job.is_terminal() {
        table.field("cancel", "requested, but the job is still running");
    }
    table.field("progress", job.progress.as_deref().unwrap_or_default());
    table.field("checkpoint", job.checkpoint.as_deref().unwrap_or_default().trim());
    match response.json::<WithResult>()?.result {
        Some(written) if !job.result.is_string() => table.field("result", written.get()),
        _ => table.field("result", &text(&job.result)),
    }
    table.field("webhook", &job.notify.as_ref().map(|notify| webhook(&notify.webhook, now)).unwrap_or_default());
    table.print()?;
    if !job.attempts.is_empty() {
        printer.line("")?;
        print_attempts(printer, &job, response)?;
    }
    Ok(())
}

/// A job's result as it was written, since a parsed one has sorted keys.
#[derive(serde::Deserialize)]
struct WithResult {
    result: Option<Box<RawValue>>,
}

/// Describes the delivery of a webhook, such as `pending, 2 tries failed, the next try is due in 8s: …`.
fn webhook(webhook: &types::Webhook, now: Option<UnixMs>) -> String {
    let mut text = webhook.state.clone().unwrap_or_default();
    if let Some(tries) = webhook.tries.filter(|tries| *tries > 0) {
        text.push_str(&format!(", {tries} {} failed", if tries == 1 { "try" } else { "tries" }));
    }
    if let Some(next) = &webhook.next_try_at {
        text.push_str(&format!(", next retry due {}", relative_time(Some(next), now)));
    }
    if let Some(error) = &webhook.error {
        text.push_str(&format!(": {error}"));
    }
    text
}

fn print_attempts(printer: Printer, job: &types::Job, response: &Response) -> Result<(), Failure> {
    let columns = [
        "ATTEMPT",
        "NODE",
        "EPOCH",
        "OUTCOME",
        "EXIT",
        "STARTED",
        "DURATION",
        "CPU",
        "MEMORY",
        "ERROR",
        "RESUMED FROM",
    ];
    let shown = columns.len() - usize::from(job.attempts.iter().all(|attempt| attempt.resumed_from.is_none()));
    let mut table = Table::new(printer, &columns[..shown]);
    for attempt in &job.attempts {
        let cells = [
            attempt.number.to_string(),
            attempt.node.clone().unwrap_or_else(|| "-".to_owned()),
            attempt.epoch.to_string(),
            attempt.outcome.clone().unwrap_or_else(|| "running".to_owned()),
            exit_status(attempt),
            relative_time(Some(&attempt.started_at), response.date),
            elapsed(Some(&attempt.started_at), attempt.finished_at.as_deref(), response.date),
            attempt.cpu_ms.map_or_else(|| "-".to_owned(), |ms| format_ms(ms, true)),
            attempt.peak_memory_bytes.map_or_else(|| "-".to_owned(), rough_bytes_text),
            attempt.error.as_ref().map(ToString::to_string).unwrap_or_default(),
            attempt.resumed_from.as_deref().unwrap_or("-").trim().to_owned(),
        ];
        table.row(&cells[..shown]);
    }
    table.print()
}

fn exit_status(attempt: &types::Attempt) -> String {
    match (attempt.exit_code, &attempt.signal) {
        (Some(code), _) => code.to_string(),
        (None, None) => "-".to_owned(),
        (None, Some(signal)) => format!("signal {signal}"),
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Writes the payload of a task like the arguments of a call: `7, lang="de"`.
fn arguments(payload: &Value) -> String {
    let is_argument =
        |(key, value): (&String, &Value)| (key == "args" && value.is_array()) || (key == "kwargs" && value.is_object());
    let is_call = payload.as_object().is_some_and(|members| members.iter().all(is_argument));

    let positional = payload["args"].as_array().into_iter().flatten().map(Value::to_string);
    let named = payload["kwargs"].as_object().into_iter().flatten().map(|(name, value)| format!("{name}={value}"));
    let all = if is_call { positional.chain(named).collect::<Vec<_>>().join(", ") } else { text(payload) };

    match all.char_indices().nth(ARGUMENTS_CHARS_MAX) {
        Some((end, _)) => format!("{}… (use `-o json` to see everything)", &all[..end]),
        None => all,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn arguments_look_like_a_call_and_other_payloads_stay_json() {
        assert_eq!(arguments(&json!({"args": [7, "a"], "kwargs": {"lang": "de"}})), r#"7, "a", lang="de""#);
        assert_eq!(arguments(&json!({"customer": 7})), r#"{"customer":7}"#);
        assert!(arguments(&json!({"args": ["é".repeat(9_000)]})).ends_with("é… (use `-o json` to see everything)"));
    }
}
