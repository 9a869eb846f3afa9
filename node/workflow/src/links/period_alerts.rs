//! Decides the alerts that depend on periods, which the ledger can't calculate: a follower is late, or another run has done the
//! work of a failed one.

use crate::links::awaited;
use crate::links::run_times::redone_by;
use crate::links::same_work::Catalog;
use crate::run::state::Source;
use crate::run::versions::Versions;
use relais_core::ledger::Ledger;
use relais_protocol::alerts::alert_state::{AlertState, WorkKind};
use relais_protocol::ids::JobId;
use relais_protocol::record::Record;
use relais_protocol::schedules::schedule::{FiringLog, Schedule, ScheduleName, ScheduleRow};
use relais_protocol::time::UnixMs;
use std::collections::BTreeSet;

/// One call looks at so many followers and failed runs, since each look evaluates schedules.
const LOOKS_MAX: usize = 20;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Look {
    Follower(ScheduleName),
    FailedRun(JobId),
}

/// Goes round the followers and the failed runs. A new dispatcher can begin with an empty one.
#[derive(Default)]
pub struct PeriodAlerts {
    versions: Versions,
    /// The rest of the current round.
    round: BTreeSet<Look>,
}

impl PeriodAlerts {
    /// Returns the records for the trouble that has begun or ended. If they are lost, the next round finds the same.
    pub fn check(&mut self, source: &impl Source, now: UnixMs) -> Vec<Record> {
        if self.round.is_empty() {
            self.round = next_round(&source.ledger());
        }

        let mut records = Vec::new();
        for _ in 0..LOOKS_MAX {
            let Some(look) = self.round.pop_first() else { break };
            let ledger = source.ledger();
            let catalog = Catalog { ledger: &ledger, versions: &self.versions };
            match look {
                Look::FailedRun(run) => records.extend(review_failure(catalog, run)),
                Look::Follower(name) => {
                    if let Some((row, log)) = ledger.schedule(&name) {
                        records.extend(review_follower(catalog, row, log, now));
                    }
                }
            }
        }
        records
    }
}

/// Returns how long a workflow may wait for those that it follows, if it follows any.
fn late_ms_of(ledger: &Ledger, workflow: &Schedule) -> Option<u64> {
    if workflow.job.fields.links()?.follows.is_empty() { None } else { ledger.late_ms_of(workflow) }
}

fn next_round(ledger: &Ledger) -> BTreeSet<Look> {
    let mut round = BTreeSet::new();
    for (row, log) in ledger.schedules().filter(|(row, _)| row.schedule.definition().version().is_some()) {
        if late_ms_of(ledger, &row.schedule).is_some() {
            round.insert(Look::Follower(log.name.clone()));
        }
        for alert in ledger.open_alerts_of(&Ledger::subject_of_definition(&row.schedule)) {
            let may_be_redone = log.health().succeeded_at >= Some(alert.failed_at) && ledger.ends_if_redone(alert);
            if alert.work.kind == WorkKind::Follower {
                round.insert(Look::Follower(log.name.clone()));
            } else if may_be_redone {
                round.extend(alert.facts.whole.map(Look::FailedRun));
            }
        }
    }
    round
}

fn review_failure(catalog: Catalog<'_>, failed: JobId) -> Option<Record> {
    let run = catalog.ledger.job(failed)?;
    let workflow = catalog.ledger.workflow(run.schedule()?)?;
    Some(Record::WorkRedone(failed, redone_by(catalog, workflow, failed)?))
}

fn review_follower(catalog: Catalog<'_>, row: &ScheduleRow, log: &FiringLog, now: UnixMs) -> Vec<Record> {
    let Catalog { ledger, versions } = catalog;
    let subject = Ledger::subject_of_definition(&row.schedule);
    let alert = ledger.alerts().find(|state| state.work.kind == WorkKind::Follower && state.alert.subject == subject);
    let open = alert.filter(|state| state.is_open());
    let condition = |why| Record::AlertCondition(Box::new(subject.clone()), WorkKind::Follower, why);

    let (Some(late_ms), false) = (late_ms_of(ledger, &row.schedule), row.paused) else {
        return open.map(dismissal).into_iter().collect();
    };
    let until = UnixMs(now.0.saturating_sub(late_ms));
    let mut overdue = awaited::successes(ledger, versions, row, until);
    overdue.retain(|missing| missing.due.is_some_and(|due| due >= row.created_at && due <= until));

    if let Some(open) = open {
        // The log does not list the runs of a backfill.
        let last_run_at = log.firings.last().map(|firing| firing.at).max(log.health().succeeded_at);
        let has_started = overdue.is_empty() && last_run_at >= Some(open.failed_at);
        return if has_started { vec![condition(None)] } else { Vec::new() };
    }

    // A time that became late before a dismissal, or during a pause, is no news.
    let closed_at = alert.and_then(|state| state.closure.as_ref()).map(|closure| closure.at);
    let known_until = closed_at.max(row.fields.set_at().copied());
    overdue.retain(|missing| missing.due.map(|due| due.plus(late_ms)) > known_until);
    if overdue.is_empty() {
        return Vec::new();
    }

    // The text names no runs, because its readers may lack the queues of the other workflows.
    let names: Vec<String> =
        overdue.iter().map(|missing| format!("`{}` for {}", missing.workflow, missing.time)).collect();
    // The first record ends trouble that was dismissed.
    vec![
        condition(None),
        condition(Some(format!("it is still waiting for a successful run of {}", names.join(" and of ")))),
    ]
}

/// A recovery would say that the follower has started.
fn dismissal(alert: &AlertState) -> Record {
    let note = "the workflow was paused, or is no longer monitored for late upstream workflows".to_owned();
    Record::AlertsDismissed { ids: vec![alert.id()], by: String::new(), note }
}
