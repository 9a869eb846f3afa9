//! Counts which features of the job model a simulation used.
//!
//! Each feature has a name in [`FEATURES`]. A sweep that never uses a feature proves nothing about it. This module also
//! records the facts about each entry that its events alone don't show.

use super::Simulation;
use relais_checkers::history::{EachNodeGroup, JobFacts, RetentionEvent, RetentionEventKind};
use relais_core::ledger::{Effects, Event as LedgerEvent, Ledger};
use relais_protocol::cluster::settings::Settings;
use relais_protocol::ids::{Index, JobId, NodeId};
use relais_protocol::jobs::group::{GroupId, GroupSize, GroupSubmit};
use relais_protocol::jobs::job::{AttemptOutcome, ErrorKind, Job};
use relais_protocol::jobs::lease::LeaseOutcome;
use relais_protocol::jobs::spec::{Condition, JobOptions, OnConflict, OnLost, Origin, Placement, StartTime};
use relais_protocol::jobs::state::StateName;
use relais_protocol::nodes::node::{NodeRow, NodeState};
use relais_protocol::queues::queue::{QueueChange, QueueCommand};
use relais_protocol::record::{Batch, Outcome, Record, Refusal};
use relais_protocol::schedules::schedule::{Missed, Overlap};
use std::collections::{BTreeMap, BTreeSet};

/// Every feature that a sweep must use.
pub const FEATURES: [&str; 83] = [
    "retry: failed and tried again",
    "retry: timed out",
    "retry: non_retryable",
    "retry: ended as non_retryable",
    "retry: lost",
    "retry: on_lost fail",
    "retry: lost too often",
    "retry: by wish",
    "retry: in bulk",
    "time: run_at",
    "time: delay",
    "time: expires_at",
    "time: expired",
    "time: timeout",
    "cancel: at once",
    "cancel: of what runs",
    "cancel: in bulk",
    "cancel: purge",
    "priority: aging set",
    "queue: limit",
    "queue: weight",
    "queue: rate",
    "queue: paused",
    "queue: resumed",
    "queue: retention",
    "key: concurrency",
    "key: idempotency",
    "key: repeat known",
    "unique: asked for",
    "unique: for a while",
    "unique: returned",
    "unique: rejected",
    "unique: replaced",
    "schedule: missed skip",
    "schedule: missed once",
    "schedule: missed all",
    "schedule: overlap allow",
    "schedule: overlap forbid",
    "schedule: overlap replace",
    "schedule: overlap queue",
    "schedule: fired",
    "schedule: slots missed",
    "schedule: skipped",
    "schedule: paused",
    "schedule: resumed",
    "schedule: triggered",
    "depends_on: succeeded",
    "depends_on: finished",
    "depends_on: failed",
    "depends_on: several",
    "depends_on: never met",
    "array: count",
    "array: inputs",
    "array: cancelled",
    "array: aborted",
    "array: every node",
    "array: no node matched",
    "array: max_failures",
    "on_complete: of a group",
    "on_complete: of a job",
    "placement: labels",
    "placement: several slots",
    "placement: cpu",
    "placement: memory",
    "placement: spread",
    "placement: pack",
    "node: slots set",
    "node: labels set",
    "node: drained",
    "progress",
    "result",
    "retention: forgotten by age",
    "retention: forgotten by count",
    "webhook: wanted",
    "webhook: told",
    "lease: granted",
    "lease: renewed",
    "lease: completed",
    "lease: failed",
    "lease: released",
    "lease: over",
    "setting: lease",
    "setting: retention",
];

/// The features that even a short sweep of a profile with workflows must use.
pub const WORKFLOW_FEATURES: &[&str] = &[
    "pipeline: follower started",
    "pipeline: wait succeeded",
    "pipeline: child continued",
    "run: by schedule",
    "run: by backfill",
    "run: by webhook",
    "run: by new file",
    "run: by changed file",
    "run: repeat known",
    "keep: passed on",
    "alert: failed",
    "alert: recovered",
    "alert: refused",
];

/// The same for a profile with services.
pub const SERVICE_FEATURES: &[&str] = &[
    "service: command changed",
    "service: count changed",
    "service: rolled back",
    "alert: failed",
    "alert: recovered",
    "alert: refused",
];

/// The same for the profile with sick nodes.
pub const SICK_FEATURES: &[&str] = &[
    "sick: attempt fails fast",
    "sick: attempt hangs",
    "sick: attempt is slow",
    "sick: node flaps",
    "sick: node reports it",
    "sick: on probation",
    "sick: suspended",
    "sick: trusted again",
    "sick: dispatcher hands over",
    "retry: on another node",
    "retry: on the same node",
    "setting: retry_elsewhere",
    "setting: lease",
    "lease: outlasts a cut",
];

/// How often each feature was used.
pub(crate) type FeatureCounts = BTreeMap<&'static str, u32>;

impl Simulation {
    /// Counts a feature.
    pub(crate) fn uses(&mut self, feature: &'static str) {
        *self.feature_counts.entry(feature).or_default() += 1;
    }

    pub(crate) fn uses_all(&mut self, features: impl IntoIterator<Item = &'static str>) {
        for feature in features {
            self.uses(feature);
        }
    }

    /// Records the facts about an entry that its events don't show.
    pub(crate) fn cover_entry(&mut self, id: NodeId, index: u64, batch: &Batch, applied: &Effects) {
        let Some(process) = self.nodes[id.0 as usize - 1].process.as_deref() else { return };
        self.history.stamps.push((Index(index), process.ledger.now()));
        for event in &applied.events {
            if let LedgerEvent::ClockCorrected(correction) = event {
                self.keep(index, RetentionEventKind::ClockCorrected(correction.error));
            }
        }
        for (record, outcome) in batch.records.iter().zip(&applied.outcomes.each) {
            self.done(record, outcome);
            self.mark_submitted(record, outcome);
            self.cover_queue(index, record, outcome);
            self.record_pauses(id, record, outcome);
            self.cover_retention(index, record, outcome);
            if let (Record::SubmitGroup(submit), Outcome::Grouped { count, deduplicated: false, .. }) =
                (record, outcome)
            {
                self.cover_each_node(id, submit, *count as usize, applied);
            }
            self.uses_all(features_of(record, outcome));
        }
    }

    fn cover_queue(&mut self, index: u64, record: &Record, outcome: &Outcome) {
        let (Record::Queue(change), Outcome::Done) = (record, outcome) else { return };
        let QueueChange { queue, act } = &**change;
        match act {
            QueueCommand::Set(config) => {
                self.history.queue_rates.push((Index(index), queue.clone(), config.rate));
                let (age_ms, count) = (config.retention.age_ms, config.retention.count);
                self.keep(index, RetentionEventKind::Set { queue: Some(queue.clone()), age_ms, count });
            }
            QueueCommand::Pause(on) => self.history.queue_pauses.push((Index(index), queue.clone(), *on)),
            QueueCommand::PauseByQueueAdmin => self.history.queue_pauses.push((Index(index), queue.clone(), true)),
            QueueCommand::Purge { .. } => {}
        }
    }

    fn cover_retention(&mut self, index: u64, record: &Record, outcome: &Outcome) {
        match (record, outcome) {
            (Record::Setting { key, .. }, Outcome::Done) if key.starts_with("retention") => {
                let set = self.retention_set();
                self.keep(index, set);
            }
            (Record::Delivered(noticed), Outcome::Done) => self.keep(index, RetentionEventKind::Notified(noticed.job)),
            _ => {}
        }
    }

    /// Returns the retention settings of the most advanced ledger.
    fn retention_set(&self) -> RetentionEventKind {
        let processes = self.nodes.iter().filter_map(|node| node.process.as_deref());
        let newest = processes.max_by_key(|process| process.ledger.applied());
        let set = newest.map_or_else(Settings::default, |process| process.ledger.settings().clone());
        RetentionEventKind::Set { queue: None, age_ms: Some(set.retention_ms), count: Some(set.retention_count) }
    }

    fn keep(&mut self, index: u64, what: RetentionEventKind) {
        let (at, steps) = (relais_checkers::history::At(self.now), self.history.steps.len());
        self.history.retention_events.push(RetentionEvent { index: Index(index), at, steps, what });
    }

    /// Records the nodes that match a group with one job for each node, as of the end of its entry.
    fn cover_each_node(&mut self, id: NodeId, submit: &GroupSubmit, count: usize, applied: &Effects) {
        let Some(process) = self.nodes[id.0 as usize - 1].process.as_deref() else { return };
        if submit.size != GroupSize::EveryNode {
            return;
        }
        let moved = applied.events.iter().any(|event| matches!(event, LedgerEvent::Node(_)));
        let matching = process.ledger.nodes().filter(|row| matches(row, submit)).map(|row| row.id);
        let nodes = (!moved).then(|| matching.collect());
        self.history.each_node_groups.push(EachNodeGroup { group: submit.id.as_job(), count, nodes, halted: false });
    }

    /// Records what an event says about a job, other than its state.
    pub(crate) fn cover_event(&mut self, id: NodeId, index: u64, batch: &Batch, event: &LedgerEvent) {
        let Some(process) = self.nodes[id.0 as usize - 1].process.as_deref() else { return };
        match event {
            LedgerEvent::State { job, state } => {
                if !self.history.facts.contains_key(job)
                    && let Some(job) = process.ledger.job(*job)
                {
                    self.uses_all(origin_of(&job));
                    self.history.facts.insert(job.id, facts(&job));
                }
                match state {
                    StateName::Expired => self.uses("time: expired"),
                    StateName::Retrying => self.uses("retry: failed and tried again"),
                    _ => {}
                }
            }
            LedgerEvent::AttemptLost { .. } => self.uses("retry: lost"),
            LedgerEvent::Forgotten(job) => {
                if let Some(facts) = self.history.facts.get_mut(job) {
                    // A small row can stand for the key.
                    facts.keyed &= process.ledger.deleted_job(*job).is_none();
                }
                self.cover_deletion(index, batch, *job);
            }
            LedgerEvent::Group(group) => {
                let Some(row) = process.ledger.group(*group).map(|view| view.row) else { return };
                let own = self.history.each_node_groups.iter_mut().find(|every| every.group == group.as_job());
                own.into_iter().for_each(|every| every.halted |= row.halt.is_some());
                if row.ended.is_some() {
                    self.keep(index, RetentionEventKind::GroupEnded(group.as_job()));
                }
                if row.halt.is_some_and(|halt| halt.aborted) {
                    self.uses("array: aborted");
                }
            }
            _ => {}
        }
    }

    /// Records a deleted job, together with the others of the same entry.
    fn cover_deletion(&mut self, index: u64, batch: &Batch, job: JobId) {
        // A new scan deletes an old one by its id. The rules of retention don't apply to that.
        if batch.records.contains(&Record::Delete { job }) {
            return;
        }

        let cleanup = batch.records.iter().find_map(|record| match record {
            Record::Cleanup(cleanup) => Some(cleanup),
            _ => None,
        });
        let Some(cleanup) = cleanup else { return };
        self.uses(if cleanup.surplus.contains(&job) {
            "retention: forgotten by count"
        } else {
            "retention: forgotten by age"
        });

        if let Some(RetentionEvent { index: at, what: RetentionEventKind::Deleted { jobs }, .. }) =
            self.history.retention_events.last_mut()
            && *at == Index(index)
        {
            jobs.insert(job);
            return;
        }
        self.keep(index, RetentionEventKind::Deleted { jobs: BTreeSet::from([job]) });
    }

    /// Returns the features that only the final record shows.
    pub(crate) fn features_of_final_state(ledger: &Ledger, jobs: &[Job]) -> FeatureCounts {
        let mut mix = FeatureCounts::new();
        let mut count = |feature, times: usize| *mix.entry(feature).or_default() += times as u32;
        let with =
            |kind: ErrorKind| jobs.iter().filter(|job| job.error.as_ref().is_some_and(|e| e.kind == kind)).count();
        count("retry: lost too often", with(ErrorKind::LostTooOften));
        count("depends_on: never met", with(ErrorKind::Dependency));
        count("unique: replaced", jobs.iter().filter(|job| job.replaced_by.is_some()).count());
        count("schedule: skipped", ledger.schedules().map(|(_, log)| log.counts.skipped as usize).sum());
        mix
    }
}

fn matches(row: &NodeRow, submit: &GroupSubmit) -> bool {
    let asked = &submit.spec.options().requires;
    row.node_state == NodeState::Online
        && !row.draining
        && row.slots() >= asked.slots
        && row.facts.cpu_millis >= asked.cpu_millis
        && row.facts.memory_bytes >= asked.memory_bytes
        && asked.labels.iter().all(|(key, value)| row.labels().get(key) == Some(value))
}

fn facts(job: &Job) -> JobFacts {
    let options = job.spec.options();
    let unique = options.unique.as_ref().and_then(|unique| Some((unique.key.clone(), unique.for_ms?)));
    let is_member = matches!(options.origin, Some(Origin::Member { .. }));
    JobFacts {
        queue: job.spec.queue.clone(),
        created_at: job.created_at,
        keyed: options.idempotency_key.is_some(),
        unique_for: unique,
        parents: options.depends_on.iter().map(|one| one.job).collect(),
        group: is_member.then(|| GroupId::of(job.id).as_job()),
        node: options.requires.node,
        is_scheduled: job.schedule().is_some(),
        notified: options.notify.is_some(),
        by: job.submitted_by.clone(),
    }
}

/// Returns the feature that created a job.
fn origin_of(job: &Job) -> Option<&'static str> {
    match job.spec.options().origin {
        Some(Origin::Completion { of, .. }) if GroupId::of(of).as_job() == of => Some("on_complete: of a group"),
        Some(Origin::Completion { .. }) => Some("on_complete: of a job"),
        _ => None,
    }
}

/// Returns the features that a record used.
pub(crate) fn features_of(record: &Record, outcome: &Outcome) -> Vec<&'static str> {
    match (record, outcome) {
        (Record::Submit(submit), _) => features_of_submit(submit.id, submit.spec.options(), outcome),
        (Record::Finish(finish), Outcome::Done) => {
            let timed_out = finish.outcome == AttemptOutcome::TimedOut;
            let all = [("retry: timed out", timed_out), ("progress", finish.progress.is_some())];
            chosen(all.into_iter().chain([("result", finish.result.is_some())]))
        }
        (Record::Cancel { .. }, Outcome::Cancelled { now: true }) => vec!["cancel: at once"],
        (Record::Cancel { .. }, Outcome::Cancelled { now: false }) => vec!["cancel: of what runs"],
        (Record::Retry { .. }, Outcome::Done) => vec!["retry: by wish"],
        (Record::Queue(change), Outcome::Done | Outcome::Purged(_)) => features_of_queue(&change.act),
        (Record::Setting { key, .. }, Outcome::Done) => match key.as_str() {
            "priority_aging" => vec!["priority: aging set"],
            "retry_elsewhere" => vec!["setting: retry_elsewhere"],
            "lease" => vec!["setting: lease"],
            "retention" | "retention_count" => vec!["setting: retention"],
            _ => Vec::new(),
        },
        (Record::NodeSet(change), Outcome::Done) => {
            chosen([("node: slots set", change.slots.is_some()), ("node: labels set", !change.labels.is_empty())])
        }
        (Record::NodeUp { facts, .. }, Outcome::Done) if facts.fields.unhealthy().is_some() => {
            vec!["sick: node reports it"]
        }
        (Record::Drain { on: true, .. }, Outcome::Done) => vec!["node: drained"],
        (Record::Delivered(_), Outcome::Done) => vec!["webhook: told"],
        (Record::CancelGroup { .. }, Outcome::Cancelled { .. }) => vec!["array: cancelled"],
        (Record::SubmitGroup(submit), Outcome::Grouped { deduplicated: false, .. }) => {
            let size = match submit.size {
                GroupSize::Count(_) => "array: count",
                GroupSize::Inputs(_) => "array: inputs",
                GroupSize::EveryNode => "array: every node",
            };
            chosen([(size, true), ("array: max_failures", submit.max_failures.is_some())])
        }
        (Record::SubmitGroup(_), Outcome::Refused(Refusal::NoNodeMatches)) => vec!["array: no node matched"],
        (Record::Lease(_), Outcome::Leased(granted)) if !granted.is_empty() => vec!["lease: granted"],
        (Record::LeaseEnd(end), Outcome::LeaseEnded(_)) => match &end.how {
            LeaseOutcome::Completed { .. } => vec!["lease: completed"],
            LeaseOutcome::Failed(_) | LeaseOutcome::FailedWithResult(..) => vec!["lease: failed"],
            LeaseOutcome::Released => vec!["lease: released"],
            LeaseOutcome::Expired => vec!["lease: over"],
        },
        _ => features_of_schedule(record, outcome),
    }
}

fn chosen(all: impl IntoIterator<Item = (&'static str, bool)>) -> Vec<&'static str> {
    all.into_iter().filter(|(_, is_there)| *is_there).map(|(feature, _)| feature).collect()
}

fn features_of_queue(act: &QueueCommand) -> Vec<&'static str> {
    match act {
        QueueCommand::Set(config) => chosen([
            ("queue: limit", config.concurrency.is_some()),
            ("queue: weight", config.weight != 1),
            ("queue: rate", config.rate.is_some()),
            ("queue: retention", config.retention.age_ms.is_some() || config.retention.count.is_some()),
        ]),
        QueueCommand::Pause(true) | QueueCommand::PauseByQueueAdmin => vec!["queue: paused"],
        QueueCommand::Pause(false) => vec!["queue: resumed"],
        QueueCommand::Purge { .. } => vec!["cancel: purge"],
    }
}

fn features_of_schedule(record: &Record, outcome: &Outcome) -> Vec<&'static str> {
    match (record, outcome) {
        (Record::ScheduleSet(set), Outcome::Done) => {
            let missed = match set.schedule.missed {
                Missed::Skip => "schedule: missed skip",
                Missed::Once => "schedule: missed once",
                Missed::All => "schedule: missed all",
            };
            let overlap = match set.schedule.overlap {
                Overlap::Allow => "schedule: overlap allow",
                Overlap::Forbid => "schedule: overlap forbid",
                Overlap::Replace => "schedule: overlap replace",
                Overlap::Queue => "schedule: overlap queue",
            };
            vec![missed, overlap]
        }
        (Record::ScheduleFired(_), Outcome::Submitted { .. }) => vec!["schedule: fired"],
        (Record::ScheduleMissed(..), Outcome::Done) => vec!["schedule: slots missed"],
        (Record::SchedulePaused { on, .. }, Outcome::Done) => {
            vec![if *on { "schedule: paused" } else { "schedule: resumed" }]
        }
        (Record::ScheduleTriggered { .. }, Outcome::Submitted { .. }) => vec!["schedule: triggered"],
        _ => Vec::new(),
    }
}

fn features_of_submit(sent_as: JobId, options: &JobOptions, outcome: &Outcome) -> Vec<&'static str> {
    let unique = options.unique.as_ref();
    match outcome {
        Outcome::Refused(Refusal::UniqueHeld(_)) => vec!["unique: rejected"],
        Outcome::Submitted { id, deduplicated: true, .. } if *id != sent_as => match unique {
            Some(unique) if unique.on_conflict == OnConflict::Return => vec!["unique: returned"],
            _ => vec!["key: repeat known"],
        },
        Outcome::Submitted { deduplicated: false, .. } => {
            let on = |condition| options.depends_on.iter().any(|one| one.on == condition);
            let asks = &options.requires;
            chosen([
                ("retry: non_retryable", !options.retry.non_retryable.is_empty()),
                ("retry: on_lost fail", options.retry.on_lost == OnLost::Fail),
                ("time: run_at", matches!(options.start, StartTime::At(_))),
                ("time: delay", matches!(options.start, StartTime::After(_))),
                ("time: expires_at", options.expires_at.is_some()),
                ("time: timeout", options.timeout_ms.is_some()),
                ("key: concurrency", options.concurrency.is_some()),
                ("key: idempotency", options.idempotency_key.is_some()),
                ("unique: asked for", unique.is_some()),
                ("unique: for a while", unique.is_some_and(|unique| unique.for_ms.is_some())),
                ("depends_on: succeeded", on(Condition::Succeeded)),
                ("depends_on: finished", on(Condition::Finished)),
                ("depends_on: failed", on(Condition::Failed)),
                ("depends_on: several", options.depends_on.len() > 1),
                ("placement: labels", !asks.labels.is_empty()),
                ("placement: several slots", asks.slots > 1),
                ("placement: cpu", asks.cpu_millis > 0),
                ("placement: memory", asks.memory_bytes > 0),
                ("placement: spread", options.placement == Placement::Spread),
                ("placement: pack", options.placement == Placement::Pack),
                ("webhook: wanted", options.notify.is_some()),
            ])
        }
        _ => Vec::new(),
    }
}
