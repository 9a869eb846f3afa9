//! What has really failed and succeeded, and the two promises about it: each failure is named or counted in a message, and each
//! "recovered" follows the table of the manual. It reads only jobs, so it shares no rule with the ledger.

use crate::simulator::workload::pipeline;
use relais_checkers::Violation;
use relais_core::ledger::Ledger;
use relais_protocol::alerts::alert::Subject;
use relais_protocol::alerts::alert_message::AlertMessage;
use relais_protocol::alerts::alert_state::{AlertState, ClosedBy, WorkKind};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::job::{AttemptOutcome, ErrorKind, Job};
use relais_protocol::jobs::state::StateName;
use relais_protocol::record::Record;
use relais_protocol::schedules::schedule::{Missed, Overlap, Schedule, ScheduleName};
use relais_protocol::time::UnixMs;
use std::collections::{BTreeMap, BTreeSet};

/// What a run works on.
#[derive(Debug, PartialEq, Eq)]
enum Input {
    Scheduled(UnixMs),
    Backfilled(UnixMs),
    Params(String),
}

#[derive(Default)]
pub(super) struct Truth {
    /// The failed jobs of each group of alerts, each with its round.
    failures: BTreeMap<String, BTreeSet<(JobId, u16)>>,
    inputs: BTreeMap<JobId, Input>,
    /// The jobs that have succeeded, and the instances that have stayed healthy.
    good: BTreeSet<JobId>,
}

fn input_of(job: &Job) -> Option<Input> {
    let run = job.role().workflow_run()?;
    let time = run.scheduled()?.time;
    Some(match run.params() {
        _ if run.is_backfill() => Input::Backfilled(time),
        Some(params) if params != "{}" && !job.submitted_by.starts_with("schedule/") => {
            Input::Params(params.to_owned())
        }
        _ => Input::Scheduled(time),
    })
}

/// Checks that the messages have counted each scheduled time that got no run. Failed runs are checked by [`Truth::check_counts`].
pub(super) fn check_missed_times(ledger: &Ledger, messages: &[&AlertMessage], channel: &str) -> Vec<Violation> {
    let mut violations = Vec::new();
    // Of the times that a short outage delays, these schedules run only the newest, on purpose.
    let drops_on_purpose = |schedule: &Schedule| {
        schedule.missed == Missed::Skip && matches!(schedule.overlap, Overlap::Forbid | Overlap::Replace)
    };
    let is_checked = |schedule: &Schedule| schedule.fields.alert().is_some() && !drops_on_purpose(schedule);

    for (row, log) in ledger.schedules().filter(|(row, _)| is_checked(&row.schedule)) {
        let subject = Ledger::subject_of_definition(&row.schedule);
        let is_about_it =
            |state: &&AlertState| state.alert.subject == subject && state.work.kind == WorkKind::MissedRuns;
        let sent = messages.iter().filter(|message| message.channel == channel);
        let named = sent.flat_map(|message| &message.contents.named);
        let counted: u64 = named.chain(ledger.alerts()).filter(is_about_it).map(|state| state.told.untold).sum();

        if counted < log.counts.missed {
            let seen =
                format!("{} missed {} times, but `{channel}` was told of {counted}", log.name, log.counts.missed);
            violations.push(Violation { property: "missed-times-are-alerted", seen });
        }
    }
    violations
}

/// Returns whose problem a job is: a failed run of a stored workflow or a schedule, or an instance that ended by itself.
fn subject_in_trouble(ledger: &Ledger, job: &Job) -> Option<Subject> {
    if let Some(run) = job.role().workflow_run() {
        let has_failed = job.state.name() == StateName::Failed && job.error.as_ref()?.kind != ErrorKind::Rejected;
        let name = &run.scheduled()?.schedule;
        let has_channels = !pipeline::WORKFLOWS.contains(&name.as_str());
        return (has_failed && has_channels).then(|| Subject::Workflow(name.clone()));
    }

    if let Some(run) = job.role().scheduled() {
        let (row, _) = ledger.schedule(&ScheduleName::parse(&run.schedule).ok()?)?;
        let has_failed = matches!(job.state.name(), StateName::Failed | StateName::Expired);
        return (has_failed && row.schedule.fields.alert().is_some()).then(|| Subject::Schedule(run.schedule.clone()));
    }

    let service = &job.spec.role().instance()?.service;
    let outcome = job.attempts.last()?.end.as_ref()?.outcome;
    let has_exited = matches!(outcome, AttemptOutcome::Succeeded | AttemptOutcome::Failed);
    let is_wanted = job.cancel.is_none() && ledger.service(service).is_some();
    (has_exited && is_wanted).then(|| Subject::Service(service.clone()))
}

impl Truth {
    pub(super) fn observe_job(&mut self, ledger: &Ledger, job: &Job) {
        self.inputs.extend(input_of(job).map(|input| (job.id, input)));
        if let Some(subject) = subject_in_trouble(ledger, job) {
            self.failures.entry(subject.group()).or_default().insert((job.id, job.rerun));
        } else if job.state.name() == StateName::Succeeded {
            self.good.insert(job.id);
        }
    }

    pub(super) fn observe_record(&mut self, record: &Record) {
        if let Record::InstanceProven(job, _) = record {
            self.good.insert(*job);
        }
    }

    /// The count of repeated failures can follow minutes after the simulation has ended, so what is stored for it counts, too.
    pub(super) fn check_counts(&self, ledger: &Ledger, messages: &[&AlertMessage], channel: &str) -> Vec<Violation> {
        let check = |(group, failures): (&String, &BTreeSet<_>)| {
            let is_about_it = |state: &AlertState| {
                let is_failure = !matches!(state.work.kind, WorkKind::Approval | WorkKind::MissedRuns);
                state.alert.subject.group() == *group && is_failure
            };
            let sent = messages
                .iter()
                .filter(|message| message.channel == channel && message.contents.named.iter().any(is_about_it));
            let told: u64 = sent.map(|message| message.contents.new_failures).sum();

            let will_be_told = |state: &&AlertState| {
                is_about_it(state) && (state.told.is_news || state.told.channels.contains(channel))
            };
            let pending: u64 = ledger.alerts().filter(will_be_told).map(|state| state.told.untold).sum();

            let seen = format!(
                "{group} has failed {} times, but `{channel}` has heard of {told}, and {pending} wait",
                failures.len()
            );
            (told + pending < failures.len() as u64).then_some(Violation { property: "failures-are-alerted", seen })
        };
        self.failures.iter().filter_map(check).collect()
    }

    pub(super) fn check_recoveries(&self, messages: &[&AlertMessage]) -> Vec<Violation> {
        let check = |state: &AlertState| {
            let ClosedBy::Recovery(by) = state.closure.as_ref()?.reason else { return None };
            let is_true = match state.work.kind {
                WorkKind::MissedRuns => by.is_some_and(|job| self.good.contains(&job)),
                _ => self.mends(by, state.alert.cause.job),
            };
            let seen = format!("{}, but {by:?} does not mend {:?}", state.summary(), state.alert.cause.job);
            (!is_true).then_some(Violation { property: "recoveries-are-true", seen })
        };
        messages.iter().flat_map(|message| &message.contents.named).filter_map(check).collect()
    }

    fn mends(&self, success: Option<JobId>, failure: Option<JobId>) -> bool {
        let Some(success) = success.filter(|job| self.good.contains(job)) else { return false };
        match (failure.and_then(|job| self.inputs.get(&job)), self.inputs.get(&success)) {
            (Some(Input::Scheduled(failed)), Some(Input::Scheduled(later))) => later >= failed,
            (Some(Input::Scheduled(failed)), Some(Input::Backfilled(time))) => time == failed,
            (failed, succeeded) => failed == succeeded,
        }
    }
}
