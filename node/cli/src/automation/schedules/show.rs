//! `relais schedules list` and `relais schedules show`.

use crate::shared::definitions::lacking;
use crate::shared::failure::Failure;
use crate::shared::output::humanize::{format_ms, joined_or, or_dash, relative_time, time_in, times_in};
use crate::shared::output::table::Table;
use crate::shared::output::{Format, Printer};
use relais_client::types::{Firing, FiringCounts, JobTemplate, Schedule};
use relais_client::{Client, Request, Response};
use relais_formats::{CommandFields, Record};
use relais_protocol::jobs::kind::JobKind;
use relais_protocol::json_text::Json;
use relais_protocol::time::UnixMs;

pub(super) async fn list(printer: Printer, client: &Client) -> Result<(), Failure> {
    let response = client.send(&Request::get("/v1/schedules")).await?;
    let name = |schedule: &Schedule| schedule.name.clone();
    printer.list(&response, "schedules", name, |schedules| print_schedules(printer, &response, schedules))
}

pub(super) async fn one(printer: Printer, client: &Client, name: &str) -> Result<(), Failure> {
    let response = client.send(&Request::get(format!("/v1/schedules/{name}"))).await?;
    match printer.format {
        Format::Json | Format::Jsonl => return printer.json(&response),
        Format::Quiet => return printer.line(name),
        Format::Table => {}
    }
    let runs = client.send(&Request::get(format!("/v1/schedules/{name}/firings"))).await?;
    let alerts = crate::alerting::alerts::lines_about(client, "schedule", name).await?;
    print_schedule(printer, &response.json()?, &runs.rows("firings")?, &alerts, response.date)
}

/// Says why a schedule needs attention, if it does.
pub(crate) fn trouble(schedule: &Schedule) -> Option<String> {
    if !schedule.paused && !schedule.lacks.is_empty() {
        return lacking(&schedule.lacks);
    }
    Some(match schedule.status.as_str() {
        "failing" if schedule.consecutive_failures > 1 => {
            format!("its last {} runs failed", schedule.consecutive_failures)
        }
        "failing" if schedule.consecutive_failures == 0 => "an earlier failure is still unresolved".to_owned(),
        "failing" => "its last run failed".to_owned(),
        "late" => "a run didn't succeed by its deadline".to_owned(),
        "missed" => "its last run was missed, because no node could submit the job".to_owned(),
        _ => return None,
    })
}

fn times(schedule: &Schedule) -> String {
    schedule.every.as_ref().map_or_else(|| schedule.cron.clone(), |every| format!("every {every}"))
}

fn duration(ms: Option<u64>) -> String {
    ms.map_or_else(|| "-".to_owned(), |ms| format_ms(ms, true))
}

/// Returns the id of the job, or the reason why there is none.
fn job_or_reason(run: &Firing) -> String {
    match (run.outcome.as_str(), &run.job, &run.running, run.missed) {
        ("fired", Some(job), _, _) => job.clone(),
        ("skipped", _, Some(running), _) if run.key_held => format!("skipped: job {running} held the same unique key"),
        ("skipped", _, Some(running), _) => format!("skipped: job {running} hadn't finished"),
        ("skipped", ..) => format!("skipped: {}", or_dash(run.reason.as_deref())),
        ("missed", _, _, Some(count)) => format!("{count} missed: no node could submit the job"),
        (other, ..) => other.to_owned(),
    }
}

fn print_schedules(printer: Printer, response: &Response, schedules: &[Schedule]) -> Result<(), Failure> {
    if schedules.is_empty() {
        printer.note("no schedules; create one: relais schedules set NAME --cron '0 30 2 * * *' -- COMMAND");
        return Ok(());
    }
    let columns = [
        "NAME",
        "STATUS",
        "CRON",
        "NEXT",
        "LAST SUCCESS",
        "TOOK",
        "FAILURES",
        "TIME ZONE",
        "RUNS",
        "SKIPPED",
        "MISSED",
    ];
    let shown = if Table::terminal_fits(printer, 130) { columns.len() } else { 7 };
    let mut table = Table::new(printer, &columns[..shown]);
    for schedule in schedules {
        let next = schedule.next.first().map(|next| {
            if printer.terminal { relative_time(Some(next), response.date) } else { time_in(&schedule.time_zone, next) }
        });
        let cells = [
            schedule.name.clone(),
            schedule.status.clone(),
            times(schedule),
            next.unwrap_or_else(|| if schedule.paused { "paused" } else { "never" }.to_owned()),
            relative_time(schedule.last_success_at.as_deref(), response.date),
            duration(schedule.runs.iter().find_map(|run| run.duration_ms)),
            schedule.consecutive_failures.to_string(),
            schedule.time_zone.clone(),
            schedule.counts.fired.to_string(),
            schedule.counts.skipped.to_string(),
            schedule.counts.missed.to_string(),
        ];
        table.row(&cells[..shown]);
    }
    table.print()?;
    for schedule in schedules.iter().filter(|schedule| !schedule.warnings.is_empty()) {
        printer.note(&format!("{} has a warning; see `relais schedules show {}`", schedule.name, schedule.name));
    }
    Ok(())
}

/// Returns the command of a job, or its kind and payload.
fn work(job: &JobTemplate) -> String {
    let CommandFields { command, program, .. } = CommandFields::of(Json::of(&job.payload));
    match command.get().ok().filter(|_| JobKind::named(&job.kind).runs_program()) {
        Some(words) if words.is_empty() => program.image.as_written(),
        Some(words) => words.join(" "),
        None => format!("{} {}", job.kind, job.payload),
    }
}

fn print_schedule(
    printer: Printer,
    schedule: &Schedule,
    runs: &[Firing],
    alerts: &[String],
    now: Option<UnixMs>,
) -> Result<(), Failure> {
    let mut table = Table::key_values(printer);
    table.field("name", &schedule.name);
    table.field(
        "status",
        &trouble(schedule).map_or_else(|| schedule.status.clone(), |why| format!("{}: {why}", schedule.status)),
    );
    for alert in alerts {
        table.field("alert", alert);
    }
    if schedule.paused {
        table.field("lacks", &schedule.lacks.join(", "));
    }
    table.field("last success", &relative_time(schedule.last_success_at.as_deref(), now));
    table.field("cron", &format!("{} ({})", times(schedule), schedule.time_zone));
    table.field("times", &schedule.description);
    for warning in &schedule.warnings {
        table.field("warning", &warning.detail);
    }
    table.field("job", &work(&schedule.job));
    table.field("then", &schedule.job.on_complete.as_deref().map(work).unwrap_or_default());
    table.field("queue", &schedule.job.queue);
    table.field("missed", &schedule.missed);
    table.field("overlap", &schedule.overlap);
    table.field("start deadline", schedule.start_deadline.as_deref().unwrap_or_default());
    table.field("random delay", schedule.random_delay.as_deref().unwrap_or_default());
    table.field("alerts go to", &joined_or(&schedule.channels, "nobody"));
    table.field("late after", schedule.alert.as_ref().and_then(|rule| rule.late.as_deref()).unwrap_or_default());
    table.field(
        "next",
        &if schedule.paused { "paused".to_owned() } else { times_in(&schedule.time_zone, &schedule.next) },
    );
    let FiringCounts { fired, triggered, skipped, missed, .. } = &schedule.counts;
    table.field("runs", &format!("{fired} on time, {triggered} triggered, {skipped} skipped, {missed} missed"));
    table.print()?;
    if runs.is_empty() {
        return Ok(());
    }
    printer.line("")?;
    let mut table = Table::new(printer, &["SCHEDULED AT", "STATE", "TOOK", "JOB", "TRIGGERED BY"]);
    for run in runs {
        let triggered_by = run.triggered_by.as_deref().unwrap_or(if run.triggered { "a user" } else { "-" });
        let time = time_in(&schedule.time_zone, &run.time);
        table.row([&time, &run.state, &duration(run.duration_ms), &job_or_reason(run), triggered_by]);
    }
    table.print()
}
