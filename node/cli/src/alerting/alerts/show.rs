//! Prints alerts and silences.

use crate::shared::failure::{Failure, one_line};
use crate::shared::output::humanize::{joined_or, relative_time, utc_time};
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use relais_client::types::{Alert, AlertPage, Silence};
use relais_client::{Client, Request, Response};
use relais_protocol::time::UnixMs;

/// The `show` of a workflow or a schedule names so many alerts.
const NAMED_MAX: usize = 10;

/// Says in one line what is wrong, and why.
pub(crate) fn headline(alert: &Alert) -> String {
    let separator = if alert.error.is_empty() { "" } else { ": " };
    one_line(&format!("{}{separator}{}", alert.local_summary, error_of(alert)))
}

/// An exit code is seldom the cause, so this adds the line of output that is.
fn error_of(alert: &Alert) -> String {
    match alert.error_line.as_ref().filter(|line| !alert.error.contains(*line)) {
        Some(line) => format!("{}: {line}", alert.error),
        None => alert.error.clone(),
    }
}

/// Returns a line for each open alert of a workflow or a schedule.
pub(crate) async fn lines_about(client: &Client, kind: &str, name: &str) -> Result<Vec<String>, Failure> {
    let request = Request::get(format!("/v1/alerts?target={kind}/{name}&limit={NAMED_MAX}"));
    let page: AlertPage = client.send(&request).await?.json()?;

    let mut lines: Vec<String> = page.alerts.iter().map(|alert| format!("{} {}", alert.id, headline(alert))).collect();
    if left_out(&page) > 0 {
        lines.push(format!("and {} more; see `relais alerts list --{kind} {name}`", left_out(&page)));
    }
    Ok(lines)
}

fn left_out(page: &AlertPage) -> u64 {
    page.total.saturating_sub(page.alerts.len() as u64)
}

pub(super) fn list(printer: Printer, response: &Response, are_dismissed: bool) -> Result<(), Failure> {
    let page: AlertPage = response.json()?;
    let summary = |alert: &Alert| alert.summary.clone();
    let print = if are_dismissed { print_dismissed } else { print_open };
    printer.list(response, "alerts", summary, |alerts| print(printer, alerts, response.date))?;
    if left_out(&page) > 0 {
        tell!("relais: {} more not shown; see `relais alerts list --help` for filters", left_out(&page));
    }
    if printer.format != Format::Table || page.undelivered.is_empty() {
        return Ok(());
    }

    let mut table = Table::new(printer, &["UNDELIVERED", "SINCE", "CHANNEL", "ERROR"]);
    for message in page.undelivered {
        let since = relative_time(Some(&message.created_at), response.date);
        table.wrapped_row([message.summary, since, message.channel, message.error.unwrap_or_default()]);
    }
    printer.line("")?;
    table.print()
}

fn print_open(printer: Printer, alerts: &[Alert], now: Option<UnixMs>) -> Result<(), Failure> {
    if alerts.is_empty() {
        printer.note("no open alerts");
        return Ok(());
    }

    let mut table = Table::new(printer, &["ID", "ALERT", "SINCE", "COUNT", "CHANNELS", "ERROR"]);
    for alert in alerts {
        let since = relative_time(Some(&alert.since), now);
        let mut channels = joined_or(&alert.channels, "-");
        if alert.silenced_until.is_some() {
            channels += " (silenced)";
        }
        table.wrapped_row([
            &alert.id,
            &alert.local_summary,
            &since,
            &alert.count.to_string(),
            &channels,
            &error_of(alert),
        ]);
    }
    table.print()
}

fn print_dismissed(printer: Printer, alerts: &[Alert], now: Option<UnixMs>) -> Result<(), Failure> {
    if alerts.is_empty() {
        printer.note("no dismissed alerts");
        return Ok(());
    }

    let mut table = Table::new(printer, &["ID", "ALERT", "DISMISSED", "NOTE"]);
    for alert in alerts {
        let when = relative_time(alert.closed_at.as_deref(), now);
        table.wrapped_row([&alert.id, &alert.local_summary, &when, &alert.note.clone().unwrap_or_default()]);
    }
    table.print()
}

pub(super) fn one(printer: Printer, response: &Response) -> Result<(), Failure> {
    let alert: Alert = response.json()?;
    match printer.format {
        Format::Json | Format::Jsonl => return printer.json(response),
        Format::Quiet => return printer.line(&alert.id),
        Format::Table => {}
    }

    let mut table = Table::key_values(printer);
    table.field("id", &alert.id);
    table.field("alert", &alert.local_summary);
    table.field("error", &alert.error);
    table.field("cause", alert.error_line.as_deref().unwrap_or_default());
    table.field("since", &utc_time(&alert.since));
    table.field("count", &alert.count.to_string());
    table.field("no success for", &alert.times_without_success.join(", "));
    if alert.jobs_without_success.len() > 1 {
        table.field("affected jobs", &alert.jobs_without_success.join(", "));
    }
    table.field("goes to", &joined_or(&alert.channels, "nobody"));
    let in_utc = |time: &Option<String>| time.as_deref().map(utc_time);
    for (name, value) in [
        ("time", &alert.local_time.clone().or_else(|| in_utc(&alert.time))),
        ("parameters", &alert.params),
        ("job", &alert.job),
        ("queue", &alert.queue),
        ("node", &alert.node),
        ("silenced until", &in_utc(&alert.silenced_until)),
        ("closed", &in_utc(&alert.closed_at)),
        ("note", &alert.note),
        ("next step", &alert.command),
    ] {
        table.field(name, value.as_deref().unwrap_or_default());
    }
    table.print()?;

    alert.output.unwrap_or_default().lines().try_for_each(|line| printer.line(&format!("> {}", one_line(line))))
}

pub(super) fn silences(printer: Printer, response: &Response) -> Result<(), Failure> {
    let target = |silence: &Silence| silence.target.clone();
    printer.list(response, "silences", target, |silences| {
        if silences.is_empty() {
            printer.note("no silences");
            return Ok(());
        }

        let mut table = Table::new(printer, &["TARGET", "ENDS", "BY", "NOTE"]);
        for Silence { target, until, by, note } in silences {
            table.wrapped_row([target, &relative_time(Some(until), response.date), by, note]);
        }
        table.print()
    })
}
