//! Says which queues an entry of the audit trail is about. An admin who has all of them can read it.

use relais_core::ledger::Ledger;
use relais_protocol::access::document::DocumentKind;
use relais_protocol::access::token::{Grant, Token};
use relais_protocol::alerts::alert::Subject;
use relais_protocol::fields::{Fields, field, of};
use relais_protocol::ids::JobId;
use relais_protocol::jobs::spec::JobSpec;
use relais_protocol::queues::queue::QueuePattern;
use relais_protocol::record::Record;
use relais_protocol::schedules::schedule::ScheduleName;
use std::collections::BTreeSet;

/// An entry must fit beside its records. With more queues, it counts as one about the whole cluster.
const QUEUES_MAX: usize = 32;

/// The queues of one change; none if it is about all of them.
type Queues = Vec<QueuePattern>;

/// Returns the fields of an entry about these queues.
pub(super) fn stored(queues: Queues) -> Fields<of::AuditEntry> {
    let has_scope = (1..=QUEUES_MAX).contains(&queues.len());
    has_scope.then_some(field::Scope(queues)).into_iter().collect()
}

/// Returns `None` if no record tells its queues. The entry then keeps those of its caller.
pub(super) fn of_records(ledger: &Ledger, records: &[Record]) -> Option<Queues> {
    together(records.iter().filter_map(|record| of_record(ledger, record)))
}

fn together(parts: impl IntoIterator<Item = Queues>) -> Option<Queues> {
    let mut all = BTreeSet::new();
    for queues in parts {
        if queues.is_empty() {
            return Some(queues);
        }
        all.extend(queues);
    }
    (!all.is_empty()).then(|| all.into_iter().collect())
}

/// What a change moves from one queue to another concerns both.
fn of_record(ledger: &Ledger, record: &Record) -> Option<Queues> {
    match record {
        Record::Queue(change) => Some(vec![change.queue.clone().into()]),
        Record::DocumentChanged(change) if !change.id.kind.is_own() => {
            let before = ledger.document(&change.id).map(|(_, before)| before);
            together(before.into_iter().chain(&change.content).map(|definition| definition.queues.clone()))
        }
        Record::TokenCreated(token) => Some(of_token(token)),
        Record::TokenRevoked { id } => ledger.tokens().find(|token| token.id == *id).map(of_token),
        Record::ScheduleSet(set) => {
            together(of_schedule(ledger, &set.schedule.name).into_iter().chain([of_spec(&set.schedule.job)]))
        }
        Record::ScheduleTriggered { name, .. }
        | Record::SchedulePaused { name, .. }
        | Record::ScheduleRemoved(name)
        | Record::ScheduleRenamed { from: name, .. }
        | Record::ServiceRestarted(name)
        | Record::ServiceRolledBack(name, _) => of_schedule(ledger, name),
        Record::Cancel { job, .. }
        | Record::Retry { job, .. }
        | Record::Delete { job }
        | Record::StartNow(job)
        | Record::Rescheduled(job, _)
        | Record::PrioritySet(job, _) => of_job(ledger, *job),
        Record::SharePaused(queue, ..) => Some(vec![queue.clone().into()]),
        Record::CancelGroup { group, .. } => Some(of_spec(&ledger.group_spec(*group)?.spec)),
        Record::Run(record) => of_job(ledger, record.run),
        Record::Approval(answer) => of_job(ledger, answer.job),
        Record::Silenced(silence) => of_subject(ledger, &silence.target),
        Record::AlertsDismissed { ids, .. } => {
            let dismissed = ledger.alerts().filter(|state| ids.contains(&state.id()));
            together(dismissed.map(|state| of_subject(ledger, &state.alert.subject).unwrap_or_default()))
        }
        other => other.new_job().map(of_spec),
    }
}

fn of_token(token: &Token) -> Queues {
    Grant::queues_of(&token.grants())
}

fn of_spec(spec: &JobSpec) -> Queues {
    spec.queues().filter_map(|queue| QueuePattern::parse(queue).ok()).collect()
}

fn of_job(ledger: &Ledger, id: JobId) -> Option<Queues> {
    Some(of_spec(&ledger.job(id)?.spec))
}

fn of_schedule(ledger: &Ledger, name: &ScheduleName) -> Option<Queues> {
    Some(of_spec(&ledger.schedule(name)?.0.schedule.job))
}

fn of_subject(ledger: &Ledger, subject: &Subject) -> Option<Queues> {
    match subject {
        Subject::Job { queue, .. } | Subject::Queue(queue) => Some(vec![QueuePattern::parse(queue).ok()?]),
        Subject::Schedule(name) | Subject::Workflow(name) | Subject::Service(name) => {
            of_schedule(ledger, &ScheduleName::parse(name).ok()?)
        }
        Subject::Outbox(name) => Some(ledger.document(&DocumentKind::Connection.named(name))?.1.queues.clone()),
        Subject::Node(_)
        | Subject::Majority
        | Subject::Backup
        | Subject::Channel(_)
        | Subject::Certificate(_)
        | Subject::Token(_) => None,
    }
}
