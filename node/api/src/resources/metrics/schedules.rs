//! The metrics of schedules. At most a thousand schedules have rows of their own, first those that need attention.

use crate::Api;
use crate::exposition::Page;
use crate::resources::definitions::uses;
use relais_core::ledger::ScheduleStatus;
use relais_protocol::schedules::run::Health;
use relais_protocol::schedules::schedule::ScheduleName;

const ROWS_MAX: usize = 1_000;

struct Row {
    name: ScheduleName,
    status: ScheduleStatus,
    health: Health,
    duration_ms: Option<u64>,
}

fn row(api: &Api, name: ScheduleName) -> Option<Row> {
    let lacks = api.uses.lacks(&*api.backend, &name);
    let ledger = api.backend.ledger();
    let (row, log) = ledger.schedule(&name).filter(|(row, _)| row.schedule.definition().has_runs())?;
    let mut ends = log.firings.iter().rev().filter_map(|firing| firing.fields.ended());
    let duration_ms = ends.find_map(|end| Some(end.finished_at.since(end.started_at?)));
    Some(Row {
        status: uses::status_with(ledger.schedule_status(row, log), &lacks),
        health: log.health(),
        duration_ms,
        name,
    })
}

pub(super) fn add(api: &Api, page: &mut Page) {
    let names: Vec<ScheduleName> = api.backend.ledger().schedules().map(|(_, log)| log.name.clone()).collect();
    // One by one, because the node can't apply journal entries while the ledger is held.
    let mut rows: Vec<Row> = names.into_iter().filter_map(|name| row(api, name)).collect();
    page.gauges("relais_schedules", "Schedules by status.", |add| {
        for status in ScheduleStatus::ALL {
            add(&[("status", status.as_str())], rows.iter().filter(|row| row.status == status).count() as f64);
        }
    });
    rows.sort_by_key(|row| !row.status.needs_attention());
    rows.truncate(ROWS_MAX);
    page.gauges("relais_schedule_status", "The schedule's status, as a label. The value is always 1.", |add| {
        rows.iter().for_each(|row| add(&[("schedule", row.name.as_str()), ("status", row.status.as_str())], 1.0));
    });
    let mut by_schedule = |name: &str, help: &str, value: fn(&Row) -> Option<f64>| {
        page.gauges(name, help, |add| {
            for (row, value) in rows.iter().filter_map(|row| Some((row, value(row)?))) {
                add(&[("schedule", row.name.as_str())], value);
            }
        });
    };
    by_schedule("relais_schedule_consecutive_failures", "The number of consecutive failed runs, by schedule.", |row| {
        Some(row.health.failures.into())
    });
    by_schedule(
        "relais_schedule_last_success_timestamp_seconds",
        "The time of the schedule's last successful run.",
        |row| row.health.succeeded_at.map(|at| at.0 as f64 / 1_000.0),
    );
    by_schedule("relais_schedule_last_duration_seconds", "How long the schedule's last finished run took.", |row| {
        row.duration_ms.map(|ms| ms as f64 / 1_000.0)
    });
}
